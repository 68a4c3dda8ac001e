//! The commands of the applier's scripts:
//!
//! ```text
//! entry a=1 -b ..    a committed entry with these commands of clients
//! turn KEYS          a turn that applies at most so many keys; prints what it applies
//! ```

use super::super::applier::{Applier, Progress, Schedule};
use super::runner::Printed;
use super::{command, config, show_op, text};
use crate::entry::{Entry, EntryKind, codec};
use crate::id::Position;
use crate::limits::Limits;
use crate::machine::{self, Machine};
use crate::mvcc::Budget;
use crate::mvcc::memory_store::MemoryStore;
use crate::store::{Store, View};

struct World {
    applier: Applier,
    machine: Machine,
    store: MemoryStore,
    entries: u64,
}

pub(super) fn script() -> impl FnMut(&str) -> Printed {
    let mut store = MemoryStore::default();
    store.absorb(&mut machine::genesis(&[]));
    let applier = Applier::new(&config(), store.mark());
    let machine = Machine::load(&Limits::default(), &store);
    let mut world = World { applier, machine, store, entries: 0 };
    move |line| world.run(line)
}

impl World {
    fn run(&mut self, line: &str) -> Printed {
        let (verb, rest) = line.split_once(' ').ok_or("a word is missing")?;
        match verb {
            "entry" => {
                self.entries += 1;
                let commands = rest.split(' ').map(|word| command(self.entries, word));
                let data = codec::encode_entry(&commands.collect::<Result<Vec<_>, _>>()?);
                let at = Position::new(self.entries, 1);
                self.applier.push(Entry { at, kind: EntryKind::Normal, data });
                Ok(Vec::new())
            }
            "turn" => {
                let keys = rest.parse().map_err(|error| format!("{rest}: {error}"))?;
                Ok(self.turn(Budget::new(keys, usize::MAX)))
            }
            _ => Err(format!("`{verb}` is no command")),
        }
    }

    fn turn(&mut self, mut budget: Budget) -> Vec<String> {
        let mut printed = Vec::new();
        let mut has_publication = false;
        while !budget.is_spent()
            && let Some(entry) = self.applier.first().cloned()
        {
            let mut begun = self.applier.begin(&entry).expect("the entry is valid");
            let mut whole = Budget::unbounded();
            let budget = match begun.schedule(&mut budget, has_publication) {
                Schedule::Whole => &mut whole,
                Schedule::InSlices => &mut budget,
                Schedule::Later => {
                    self.applier.pause(begun);
                    printed.push(format!("{} begins in a later turn", entry.at));
                    break;
                }
            };
            let is_done = loop {
                let progress = begun.advance(&mut self.machine, &mut self.store, budget);
                match progress.expect("memory can be read") {
                    Progress::Command(applied) => {
                        printed.push(format!("{} applied", show_op(&applied.command.op)));
                    }
                    Progress::Paused => break false,
                    Progress::Blocked => unreachable!("memory has no damage"),
                    Progress::Done => break true,
                }
            };
            if !is_done {
                self.applier.pause(begun);
                break;
            }
            self.machine.end_entry(entry.at, &mut self.store);
            self.applier.finish(self.store.mark());
            let events = begun.results.events.iter().map(|event| text(&event.key));
            let events = events.collect::<Vec<_>>().join(" ");
            printed.push(format!("{} is whole, with events of {events}", entry.at));
            has_publication = true;
        }
        let within = if self.applier.is_within_entry() { ", within an entry" } else { "" };
        printed.push(format!("published: {}{within}", self.applier.published().revision));
        printed
    }
}
