//! Applies an archive's log to the state of a snapshot, up to a wanted moment.
//!
//! Laws:
//!  1. Every request has the same outcome as in the old cluster.
//!  2. An entry is applied once, even if several log objects have it. A gap is an error. So is a
//!     log object of another history, unless the caller allows that.
//!  3. No request after the wanted moment is applied, not even one from the same entry.
//!
//! Requests that concern only the old cluster are skipped: changes of its members, their versions,
//! and comparisons of their data.
//!
//! Worked example: revision 700 is wanted. Entry 90 has ten puts, and the fourth one leads to
//! revision 700. The other six are not applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_archive::chain::Chain;
use holdfast_archive::inventory::{Object, Plan};
use holdfast_archive::log_object::{Dated, LogObject};
use holdfast_archive::time::Time;
use holdfast_core::api::request::{LeaseNote, Op};
use holdfast_core::api::response::Event;
use holdfast_core::entry::{EntryKind, codec};
use holdfast_core::id::{Index, LeaseId, Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::mvcc::skipped::Skipped;
use holdfast_core::store::{Cause, FaultKind, Store, View};
use holdfast_etcdfile::State;

use super::applier::Applier;
use super::{Progress, damaged};

/// The log of an archive after a snapshot.
pub struct Logs<'a> {
    pub segment: &'a dyn Fn(&Object) -> Result<LogObject, Cause>,
    /// The log objects, and the snapshot.
    pub plan: &'a Plan,
    pub until: Until,
    pub observer: &'a Observer<'a>,
}

/// Is called for each new revision, with its changes and the state after them. An error ends the replay.
pub type Observer<'a> = dyn Fn(Origin, &[Event], &dyn View) -> Result<(), Cause> + 'a;

/// When, by whom and why a revision was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub time: Time,
    /// Empty while authentication is off, and for the cluster's own requests.
    pub user: Bytes,
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A client's put, delete or transaction.
    Write,
    LeaseRevoked(LeaseId),
    LeaseExpired(LeaseId),
    /// A forced start has put keys again ([`machine::raise`]).
    Raise,
}

impl Reason {
    fn of(op: &Op) -> Reason {
        match *op {
            Op::LeaseRevoke { id } => Reason::LeaseRevoked(id),
            Op::LeaseExpire { id, .. } => Reason::LeaseExpired(id),
            Op::Raise(_) => Reason::Raise,
            _ => Reason::Write,
        }
    }
}

impl Logs<'_> {
    /// Applies the log to the state restored from the snapshot. Returns the last applied entry and
    /// its time. Without `is_strict`, entries from a diverged history are applied, too, and the
    /// third result is the revision before the first such entry.
    pub fn replay(
        &self,
        (limits, at, is_strict): (&Limits, Position, bool),
        state: &State,
        store: &mut impl Store,
        progress: &mut Progress<'_>,
    ) -> Result<(Position, Time, Option<Revision>), ReplayError> {
        let Logs { segment: read_log_object, plan, until, observer } = *self;
        let base = plan.base.name.end();
        if (state.consistent_index, state.term) != (base.at.index.0, base.at.term.0) {
            let why = format!("{}: its index and term do not match its name", plan.base.name);
            return Err(damaged(why).into());
        }
        let mut applier = Applier::new(limits, at, store);
        applier.raise_alarms(state)?;
        let mut replay = LogReplay {
            until,
            observer,
            last: base.at,
            time: base.time,
            granted: BTreeMap::new(),
            chain: Chain::new(base),
            is_strict,
            forked_after: None,
        };
        let (mut done, total) = (0, plan.logs.iter().map(|log| log.bytes).sum());
        for log in &plan.logs {
            let is_reached = replay.apply(&read_log_object(log)?, &mut applier);
            if is_reached.map_err(|why| why.under(log.name))? {
                break;
            }
            done += log.bytes;
            progress(done, total);
        }
        if let Until::Revision(wanted) = until {
            check_reached(wanted, applier.store()).map_err(ReplayError::Absent)?;
        }
        applier.clear_alarms()?;
        applier.end()?;
        Ok((replay.last, replay.time, replay.forked_after))
    }
}

/// Checks that the replay has passed `wanted`. The names of the log objects do not always show that.
fn check_reached(wanted: Revision, store: &impl Store) -> Result<(), Cause> {
    let reached = store.mark().revision;
    let why = if reached < wanted {
        format!("the log ends with revision {}, before {}", reached.0, wanted.0)
    } else if Skipped::load(store).first_after(wanted).is_some() {
        format!("a forced start has skipped revision {}", wanted.0)
    } else {
        return Ok(());
    };
    Err(FaultKind::Setting.because(why))
}

#[derive(Debug)]
pub enum ReplayError {
    /// The archive lacks the wanted revision.
    Absent(Cause),
    /// A log object is damaged, there is a gap, or the disk has failed.
    Other(Cause),
}

impl From<Cause> for ReplayError {
    fn from(why: Cause) -> ReplayError {
        ReplayError::Other(why)
    }
}

impl From<ReplayError> for Cause {
    fn from((ReplayError::Absent(why) | ReplayError::Other(why)): ReplayError) -> Cause {
        why
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    End,
    /// After this entry.
    Entry(Index),
    /// Right after this revision.
    Revision(Revision),
}

struct LogReplay<'a> {
    until: Until,
    observer: &'a Observer<'a>,
    /// The last entry that is applied, or that the snapshot contains.
    last: Position,
    /// The time of the entry `last`.
    time: Time,
    /// Leases that the log has granted, with the indexes of those entries in the old log.
    granted: BTreeMap<LeaseId, Index>,
    chain: Chain,
    /// Whether an entry from a diverged history is an error.
    is_strict: bool,
    /// The revision before the first entry from a diverged history.
    forked_after: Option<Revision>,
}

impl LogReplay<'_> {
    /// Applies a log object. Returns whether the wanted moment is reached.
    ///
    /// # Errors
    /// The log object does not follow what was applied, or cannot be read, or the disk fails.
    fn apply(
        &mut self,
        log_object: &LogObject,
        applier: &mut Applier<'_, impl Store>,
    ) -> Result<bool, Cause> {
        let (mut before, joint) = (log_object.before, self.last);
        for dated in &log_object.entries {
            let at = dated.entry.at;
            if at.index > self.last.index {
                if before != self.last {
                    let (has, last) = (before, self.last);
                    return Err(damaged(format!(
                        "it follows entry {has}, but the restored log ends with entry {last}"
                    )));
                }
                if self.is_reached(dated, applier.store()) {
                    return Ok(true);
                }
                if before == joint && !self.chain.joins(log_object, joint.index) {
                    self.found_other_history(applier.store())?;
                }
                self.last = at;
                // Prefer the time inside the entry. In archives of earlier releases, `dated.time`
                // is the time at which the entry was applied.
                self.time = codec::time_of(&dated.entry.data).map_or(dated.time, Time);
                let applied = self.apply_entry(dated, applier);
                if applied.map_err(|why| why.under(format!("entry {at} cannot be applied")))? {
                    return Ok(true);
                }
            }
            before = at;
        }
        Ok(false)
    }

    fn found_other_history(&mut self, store: &impl Store) -> Result<(), Cause> {
        self.forked_after.get_or_insert(store.mark().revision);
        if self.is_strict { Err(other_history(store)) } else { Ok(()) }
    }

    /// Whether the wanted moment is before this entry.
    fn is_reached(&self, next: &Dated, store: &impl Store) -> bool {
        match self.until {
            Until::End => false,
            Until::Entry(last) => next.entry.at.index > last,
            Until::Revision(revision) => store.mark().revision >= revision,
        }
    }

    /// Applies an entry. Returns whether the wanted moment is within it.
    fn apply_entry(
        &mut self,
        dated: &Dated,
        applier: &mut Applier<'_, impl Store>,
    ) -> Result<bool, Cause> {
        let entry = &dated.entry;
        // Entries of the other kinds change members.
        if entry.kind != EntryKind::Normal || entry.data.is_empty() {
            return Ok(false);
        }
        self.chain.push(entry);
        for command in codec::decode_entry(&entry.data).map_err(damaged)? {
            if let Until::Revision(revision) = self.until
                && applier.store().mark().revision >= revision
            {
                return Ok(true);
            }
            if !self.chain.admits(&command) {
                self.found_other_history(applier.store())?;
            }
            let Some(op) = self.translated(command.op, applier.store()) else { continue };
            let lease = match op {
                Op::LeaseGrant { id, .. } => Some(id),
                _ => None,
            };
            let user = command.identity.user.clone();
            let origin = Origin { time: self.time, user, reason: Reason::of(&op) };
            let is_done = applier.apply(command.identity, op)?;
            if !applier.events().is_empty() {
                (self.observer)(origin, applier.events(), applier.store())?;
            }
            if let Some(lease) = lease.filter(|_| is_done) {
                self.granted.insert(lease, entry.at.index);
            }
        }
        Ok(false)
    }

    /// The request as the new state needs it. `None` if it concerns only the old cluster, or a
    /// lease that is gone.
    fn translated(&self, mut op: Op, store: &impl Store) -> Option<Op> {
        match &mut op {
            Op::Audit(_)
            | Op::Takeover(_)
            | Op::Publish { .. }
            | Op::Member(_)
            | Op::Started { .. }
            | Op::ClusterVersion(_) => return None,
            Op::LeaseExpire { id, granted } => {
                *granted = self.granted_here(*id, *granted, store)?
            }
            Op::LeaseCheckpoint(notes) => {
                let known = notes.iter().filter_map(|note| {
                    let granted = self.granted_here(note.id, note.granted, store)?;
                    Some(LeaseNote { granted, ..*note })
                });
                *notes = known.collect();
            }
            _ => {}
        }
        Some(op)
    }

    /// The lease's grant index in the new state. `None` if the lease is gone, or if the old log
    /// granted it at another index than `granted`. The old index of a lease from the snapshot is
    /// unknown, so any `granted` matches.
    fn granted_here(&self, id: LeaseId, granted: Index, store: &impl Store) -> Option<Index> {
        let is_same = self.granted.get(&id).is_none_or(|known| *known == granted);
        machine::lease_granted(store, id).filter(|_| is_same)
    }
}

/// The error for entries that do not continue the state in `store`.
fn other_history(store: &impl Store) -> Cause {
    damaged(format!(
        "it belongs to another history than the entries before it, as after a rollback of a disk. \
         Restore with --to-revision {} or an earlier one. With --skip-hash-check, a restore mixes \
         both histories",
        store.mark().revision.0
    ))
}
