//! Applies committed entries to the state, one *slice* (a bounded amount of work) in each turn.
//!
//! The [`Applier`] keeps the committed entries that are not applied yet, and the one that is
//! applied in part. A turn applies one slice of them
//! ([`Limits::apply_slice_keys`](crate::limits::Limits)), and may end in the middle of an entry. So
//! the member handles messages, heartbeats and disk completions in between. The events and answers
//! of an entry, and the new applied index, are held back until the whole entry is applied.
//!
//! Laws:
//!  1. Between two turns the store may be ahead of the published state. Everything except apply
//!     uses [`Applier::published`]: the state after the last whole entry, which is the published
//!     one.
//!  2. Within an entry nothing is published, compacted, saved in a checkpoint, or replaced by a
//!     snapshot. So an entry that may need several turns begins only in a turn that has nothing to
//!     publish.
//!  3. Commands take effect in the order of the log. While committed entries wait, at least every
//!     second turn applies a part of them.
//!
//! Price: if a huge command shares its entry with others, all of them are answered together with
//! it.
//!
//! Worked example, slices of 100 keys, of which a deletion counts as four: the first entry has a
//! put and a DeleteRange of 60 keys, the second one a put. Turn 1 applies the put and 25 deletions.
//! Turn 2 applies 25 more. Turn 3 applies the rest. The second entry fits into what is left of that
//! slice, so turn 3 publishes both.
//!
//! Leaves out what the node does with the results, and entries that change the members
//! (`applier/results.rs`).

pub(super) mod ahead;
pub(super) mod results;
mod revocations;

use std::collections::VecDeque;
use std::vec::IntoIter;

use super::NodeConfig;
use super::requests::Answer;
use crate::api::auth::TokenChange;
use crate::api::response::Event;
use crate::entry::command::Command;
use crate::entry::{Entry, codec};
use crate::id::{LeaseId, MemberId, Position, Revision, Term};
use crate::machine::{self, Applied, LeaseChange, Machine};
use crate::message::SnapshotMeta;
use crate::mvcc::Budget;
use crate::store::{Fault, Mark, Store};
use revocations::Revocations;

/// The committed entries that are not completely applied yet.
pub(super) struct Applier {
    /// If an entry has more events, its turn publishes none. Watchers then read them from the
    /// store.
    events_max: usize,
    committed: VecDeque<Entry>,
    bytes: u64,
    /// The first entry that is not fully applied, once it is decoded. It may be uncommitted.
    begun: Option<DecodedEntry>,
    /// The state after the last fully applied entry.
    published: Mark,
    /// A snapshot that has arrived. It is offered to raft once no committed entry waits to be applied.
    staged: Option<StagedSnapshot>,
    /// The partly applied entry waits while the store reads a value from the disk.
    pub awaits_value: bool,
    revocations: Revocations,
}

/// A snapshot from a peer that is complete on this member's disk.
#[derive(Clone, Debug)]
pub(super) struct StagedSnapshot {
    pub from: MemberId,
    /// The sender's term when it sent the snapshot.
    pub term: Term,
    pub meta: SnapshotMeta,
}

/// A decoded entry of commands, and its results so far.
pub(super) struct DecodedEntry {
    at: Position,
    bytes: usize,
    is_under_way: bool,
    /// The maximum cost of the entry, in keys of the turn's budget; `None` if that depends on the state.
    keys_max: Option<usize>,
    rest: IntoIter<Command>,
    current: Option<BegunCommand>,
    events_max: usize,
    /// Results of the command that was applied last.
    pub applied: Applied,
    pub results: EntryResults,
}

pub(super) struct BegunCommand {
    pub command: Command,
    pub stored_before: u64,
}

pub(super) enum Progress {
    /// This command is applied. Its results are in [`DecodedEntry::applied`].
    Command(BegunCommand),
    /// The budget is spent, or the command waits while the store loads a value.
    Paused,
    /// The command needs a damaged value.
    Blocked,
    Done,
}

pub(super) enum Schedule {
    /// In this turn, as a whole.
    Whole,
    /// In this turn, as far as the budget allows.
    InSlices,
    /// From a later turn on. The entry may need several turns, and this turn already has something
    /// to publish (law 2).
    Later,
}

/// Results of an entry that are held back until its end.
#[derive(Default)]
pub(super) struct EntryResults {
    pub events: Vec<Event>,
    /// There were too many events to publish. Watchers read them from the store.
    pub events_omitted: bool,
    pub tokens: Vec<TokenChange>,
    pub leases: Vec<LeaseChange>,
    /// Leases whose revocation was applied or refused, or whose noted remaining time has changed.
    pub concluded_leases: Vec<LeaseId>,
    pub answers: Vec<Answer>,
    pub compactions: Vec<Revision>,
}

impl Applier {
    /// Creates the applier of a starting member whose state is at `published`.
    pub(super) fn new(config: &NodeConfig, published: Mark) -> Applier {
        Applier {
            events_max: config.limits.publication_events_max,
            committed: VecDeque::new(),
            bytes: 0,
            begun: None,
            published,
            staged: None,
            awaits_value: false,
            revocations: Revocations::default(),
        }
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.data.len() as u64;
        self.committed.push_back(entry);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn has_committed(&self) -> bool {
        !self.committed.is_empty()
    }

    pub(super) fn first(&self) -> Option<&Entry> {
        self.committed.front()
    }

    /// The decoded entry in progress. It may be partly applied.
    pub(super) fn begun(&self) -> Option<&DecodedEntry> {
        self.begun.as_ref()
    }

    /// Takes the decoded entry, to continue it. Return it with [`Applier::pause`] unless it is done.
    pub(crate) fn take_begun(&mut self) -> Option<DecodedEntry> {
        self.begun.take()
    }

    /// Takes a committed entry of commands, to begin or to continue it. [`Applier::pause`] must
    /// follow unless it is done.
    ///
    /// # Errors
    /// This version cannot decode the entry, or a different entry at its index was applied before
    /// the commit.
    pub(super) fn begin(&mut self, entry: &Entry) -> Result<DecodedEntry, Fault> {
        let begun = match self.begun.take() {
            Some(begun) => begun,
            None => self.decode(entry)?,
        };
        if begun.at != entry.at {
            let other = format!("{} was begun in its place", begun.at);
            return Err(Fault::new("cannot apply a log entry", entry.at.to_string(), other));
        }
        Ok(begun)
    }

    /// Decodes an entry of commands.
    ///
    /// # Errors
    /// This version cannot decode it.
    pub(super) fn decode(&self, entry: &Entry) -> Result<DecodedEntry, Fault> {
        let commands = codec::decode_entry(&entry.data)
            .map_err(|error| Fault::new("cannot read a log entry", entry.at.to_string(), error))?;
        let mut results = EntryResults::default();
        results.events.reserve(commands.len());
        results.answers.reserve(commands.len());
        Ok(DecodedEntry {
            at: entry.at,
            bytes: entry.data.len(),
            is_under_way: false,
            keys_max: commands.iter().map(|command| machine::keys_max(&command.op)).sum(),
            rest: commands.into_iter(),
            current: None,
            events_max: self.events_max,
            applied: Applied::default(),
            results,
        })
    }

    pub(super) fn pause(&mut self, begun: DecodedEntry) {
        self.begun = Some(begun);
    }

    /// The first committed entry is fully applied, and the store has the state after it.
    pub(super) fn finish(&mut self, published: Mark) {
        if let Some(entry) = self.committed.pop_front() {
            self.bytes -= entry.data.len() as u64;
        }
        self.set_published(published);
    }

    /// A snapshot has replaced the state. The entries that it includes are not applied any more, and
    /// an entry that was applied in part is lost with the old state.
    pub(crate) fn state_replaced(&mut self, published: Mark) {
        let is_included = |entry: &mut Entry| entry.at.index <= published.applied.index;
        while let Some(entry) = self.committed.pop_front_if(is_included) {
            self.bytes -= entry.data.len() as u64;
        }
        self.begun = None;
        self.revocations = Revocations::default();
        self.set_published(published);
    }

    fn set_published(&mut self, mark: Mark) {
        assert!(!self.is_within_entry(), "an entry is applied as a whole (law 2)");
        self.published = mark;
    }

    pub(super) fn is_within_entry(&self) -> bool {
        self.begun.as_ref().is_some_and(|begun| begun.is_under_way)
    }

    /// The published state: the one after the last whole entry (law 1).
    pub(super) fn published(&self) -> Mark {
        self.published
    }

    /// Keeps a snapshot until no committed entry waits. Returns the snapshot that it replaces.
    pub(super) fn stage(&mut self, snapshot: StagedSnapshot) -> Option<StagedSnapshot> {
        self.staged.replace(snapshot)
    }

    pub(super) fn take_staged(&mut self) -> Option<StagedSnapshot> {
        self.staged.take()
    }
}

impl DecodedEntry {
    pub(super) fn at(&self) -> Position {
        self.at
    }

    pub(super) fn rest(&self) -> &[Command] {
        self.rest.as_slice()
    }

    /// Whether all commands are applied. Their results may still be held back.
    pub(super) fn is_done(&self) -> bool {
        self.current.is_none() && self.rest.as_slice().is_empty()
    }

    /// Decides how the entry is applied in this turn. If the whole entry certainly fits into the
    /// budget, its cost is subtracted at once. `has_publication` tells whether the turn already has
    /// something to publish.
    pub(super) fn schedule(&mut self, budget: &mut Budget, has_publication: bool) -> Schedule {
        if self.is_under_way {
            return Schedule::InSlices;
        }
        let fits = |keys: &usize| *keys <= budget.keys() && self.bytes <= budget.bytes();
        let whole = self.keys_max.filter(fits);
        if whole.is_none() && has_publication {
            return Schedule::Later;
        }
        self.is_under_way = true;
        match whole {
            Some(keys) => {
                budget.spend(keys, self.bytes);
                Schedule::Whole
            }
            None => Schedule::InSlices,
        }
    }

    /// Applies the next command, or a part of it. Begins no command if the budget is already spent.
    pub(super) fn advance(
        &mut self,
        machine: &mut Machine,
        store: &mut impl Store,
        budget: &mut Budget,
    ) -> Result<Progress, Fault> {
        let begun = match self.current.take() {
            Some(begun) => begun,
            None if !self.rest.as_slice().is_empty() && budget.is_spent() => {
                return Ok(Progress::Paused);
            }
            None => {
                let Some(command) = self.rest.next() else { return Ok(Progress::Done) };
                BegunCommand { command, stored_before: machine.stored_bytes() }
            }
        };
        let done = machine.advance((self.at, &begun.command), store, &mut self.applied, budget);
        self.results.take_events(&mut self.applied, self.events_max);
        if done == Ok(true) {
            return Ok(Progress::Command(begun));
        }
        self.current = Some(begun);
        match done {
            Err(fault) if fault.is_damage() => Ok(Progress::Blocked),
            done => done.map(|_| Progress::Paused),
        }
    }
}

impl EntryResults {
    /// Collects the events of this turn's part of the entry. If the entry has more than `max`, all
    /// its events are dropped.
    fn take_events(&mut self, applied: &mut Applied, max: usize) {
        self.events_omitted |= self.events.len() + applied.events.len() > max;
        match self.events_omitted {
            true => {
                self.events.clear();
                applied.events.clear();
            }
            false => self.events.append(&mut applied.events),
        }
    }
}
