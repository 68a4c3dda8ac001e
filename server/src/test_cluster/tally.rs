//! Counts the faults that were played, and prints them.
//!
//! Law: a fault counts only if it has struck. So the summary shows what a passing run has not tested.
//!
//! Worked example: a command that only reads gets `never played: lose_answer, …`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use holdfast_fault_relay::schedule::Kind;

use super::say;

/// Lost answers and broken streams are frequent, and would bury the other lines.
const TRAP_LINES_MAX: usize = 3;

pub(super) struct Tally {
    began: Cell<Instant>,
    /// How often each fault has struck in this run, and in which second it last did.
    played: RefCell<BTreeMap<Kind, (usize, f64)>>,
    /// The chosen faults that have struck in no run.
    unplayed: RefCell<BTreeSet<Kind>>,
}

impl Tally {
    pub(super) fn new(chosen: BTreeSet<Kind>) -> Tally {
        Tally {
            began: Cell::new(Instant::now()),
            played: RefCell::default(),
            unplayed: chosen.into(),
        }
    }

    pub(super) fn start_clock(&self) {
        self.began.set(Instant::now());
    }

    pub(super) fn strike(&self, kind: Kind, what: &str) {
        match self.count(kind) {
            TRAP_LINES_MAX if kind.is_trap() => {
                self.tell(kind, &format!("{what}; further ones are only counted"));
            }
            TRAP_LINES_MAX.. if kind.is_trap() => {}
            _ => self.tell(kind, what),
        }
    }

    /// Counts one more occurrence of the fault, and returns its total for this run.
    fn count(&self, kind: Kind) -> usize {
        let played = &mut *self.played.borrow_mut();
        let (count, last) = played.entry(kind).or_default();
        (*count, *last) = (*count + 1, self.seconds());
        *count
    }

    /// Removes the fault's last occurrence from the count, because it has tested nothing.
    pub(super) fn take_back(&self, kind: Kind, why: &str) {
        self.played.borrow_mut().entry(kind).and_modify(|(count, _)| *count -= 1);
        self.tell(kind, &format!("does not count: {why}"));
    }

    fn tell(&self, kind: Kind, what: &str) {
        say(format_args!("{:6.1} s  {}: {what}", self.seconds(), kind.name()));
    }

    pub(super) fn end_run(&self, seed: u64) {
        let mut played = self.played.take();
        played.retain(|_, (count, _)| *count > 0);
        self.unplayed.borrow_mut().retain(|kind| !played.contains_key(kind));
        if played.is_empty() {
            return say("warning: skipped all faults: none has struck before the end of the run");
        }
        let counts = played.iter().map(|(kind, (count, last))| match kind.is_trap() {
            true => format!("{} {count} (last at {last:.1} s)", kind.name()),
            false => format!("{} {count}", kind.name()),
        });
        let counts = Vec::from_iter(counts).join(", ");
        say(format_args!("faults played: {counts}; --seed {seed} repeats them"));
    }

    pub(super) fn end(self) {
        let names = Vec::from_iter(self.unplayed.take().into_iter().map(Kind::name));
        if !names.is_empty() {
            say(format_args!("never played: {}", names.join(", ")));
        }
    }

    fn seconds(&self) -> f64 {
        self.began.get().elapsed().as_secs_f64()
    }
}
