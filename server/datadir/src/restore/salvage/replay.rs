//! Applies the readable entries of a damaged member's log to the readable part of its checkpoint.
//!
//! The replay is *exact* as long as each command sees the same state as it did in the member. It
//! stops being exact at a lost entry, at a lost value that a command needs, or at a command that
//! names a *doubtful* key, whose value may be outdated.
//!
//! Laws:
//!  1. Once the replay is not exact, a command changes keys only if its outcome does not depend on the
//!     state. Those are puts without a lease, deletes, and transactions of these without conditions.
//!  2. Each key that any other command may have changed becomes doubtful, until a command that law
//!     1 allows changes it.
//!
//! Worked example: entry 91 is lost. Entry 92 puts `a`, and entry 93 puts `b` if `c` has version 4.
//! `a` gets its new value, and `b` is doubtful.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::request::{Identity, Op, Put, Txn, TxnOp};
use holdfast_core::entry::codec;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Index, LeaseId, Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{self, Applied, Machine};
use holdfast_core::store::{Batch, Cause, Mark, Store, View};
use holdfast_storage::engine::Inspection;

use super::log::ReadableLog;
use crate::restore::stopped::commands_of;

/// Why the last readable value of a key may not be its newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// The key's row in the index is lost, and a later record may be lost, too.
    Index,
    /// This entry names the key, and cannot be applied.
    Entry(Index),
}

/// What a replay could not do.
#[derive(Default)]
pub(super) struct Replayed {
    pub doubts: BTreeMap<Bytes, Doubt>,
    /// The first and the last entry of each gap in the log.
    pub lost: Vec<(Index, Index)>,
    /// If the end of the log is lost: the last known entry, and the revision once it is applied.
    pub lost_after: Option<(Index, Revision)>,
    /// The last revision whose number is certain. `None` if no revision follows it.
    pub renumbered_after: Option<Revision>,
}

/// Applies the log.
///
/// # Errors
/// An entry is of a newer release.
pub(super) fn replay(state: &mut Inspection, mut log: ReadableLog) -> Result<Replayed, Cause> {
    let doubts = std::mem::take(&mut state.doubtful).into_iter().map(|key| (key, Doubt::Index));
    let out = Replayed { doubts: doubts.collect(), ..Replayed::default() };
    let is_exact = state.has_mark && state.has_tables && !state.may_lack_keys;
    let mut next = state.mark().applied.index.next();
    if !state.has_mark {
        next = log.entries.keys().next().copied().unwrap_or(log.last.next());
    }
    let machine = Machine::load(&Limits::default(), state);
    let exact_upto = (!is_exact).then(|| state.mark().revision);
    let mut replay = Replay { state, machine, exact_upto, ended: BTreeMap::new(), out };
    for (index, entry) in std::mem::take(&mut log.entries) {
        replay.skip(next..index, &log);
        for command in commands_of(&entry)? {
            replay.apply(entry.at, &command);
        }
        replay.machine.skip(entry.at, replay.state);
        next = index.next();
    }
    replay.skip(next..log.last.next(), &log);
    let last = log.last.max(Index(next.0 - 1));
    replay.out.lost_after = (!log.has_end).then(|| (last, replay.state.mark().revision));
    Ok(replay.finish())
}

struct Replay<'a> {
    state: &'a mut Inspection,
    machine: Machine,
    /// The last revision that was replayed exactly. `None` while the replay is still exact.
    exact_upto: Option<Revision>,
    /// The leases that have ended after `exact_upto`, each with the entry that ended it.
    ended: BTreeMap<LeaseId, Index>,
    out: Replayed,
}

impl Replay<'_> {
    /// Skips entries that are lost.
    fn skip(&mut self, lost: std::ops::Range<Index>, log: &ReadableLog) {
        if lost.is_empty() {
            return;
        }
        self.end_exactness();
        self.out.lost.push((lost.start, Index(lost.end.0 - 1)));
        for (index, data) in log.unverified.range(lost) {
            for command in codec::decode_entry(data).unwrap_or_default() {
                self.doubt(*index, &Access::of(&command.op));
            }
        }
    }

    fn apply(&mut self, at: Position, command: &Command) {
        let access = Access::of(&command.op);
        let is_on_keys = matches!(command.op, Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_));
        if is_on_keys && access.written.is_empty() {
            return;
        }
        if access
            .written
            .iter()
            .chain(&access.compared)
            .any(|keys| self.doubted(keys).next().is_some())
        {
            self.end_exactness();
        }
        if self.exact_upto.is_none() {
            if self.run(at, command).is_none() {
                self.doubt(at.index, &access);
            }
            return;
        }
        match command.op {
            Op::LeaseGrant { .. } | Op::Auth(_) | Op::Alarm(_) | Op::Raise(_) => {
                _ = self.run(at, command)
            }
            _ if is_on_keys
                && !access.is_conditional
                && self.knows_rights_of(&command.identity) =>
            {
                match self.run(at, command) {
                    Some(true) => self.mark_current(&access),
                    _ => self.doubt(at.index, &access),
                }
            }
            _ => self.doubt(at.index, &access),
        }
    }

    /// Applies a command. Returns whether it has succeeded, or `None` if it needs a lost value.
    fn run(&mut self, at: Position, command: &Command) -> Option<bool> {
        let mut applied = Applied::default();
        let before = self.state.mark().revision;
        if self.machine.apply(at, command, self.state, &mut applied).is_ok() {
            return Some(applied.result.is_ok());
        }
        self.exact_upto.get_or_insert(before);
        // The command may have written part of its changes, so count its revision as used.
        let revision = Revision(before.0 + 1);
        self.state.absorb(&mut Batch::new(Mark { revision, ..self.state.mark() }));
        self.machine = Machine::load(&Limits::default(), self.state);
        None
    }

    fn end_exactness(&mut self) {
        self.exact_upto.get_or_insert(self.state.mark().revision);
    }

    /// Whether the state has the users and roles against which the command of `who` was checked.
    fn knows_rights_of(&self, who: &Identity) -> bool {
        let is_current = who.auth_revision <= machine::auth_state(self.state).revision;
        who.user.is_empty() || self.state.has_tables && is_current
    }

    /// Marks each key that the entry may have changed as possibly outdated (law 2).
    fn doubt(&mut self, entry: Index, access: &Access) {
        self.ended.extend(access.ended.map(|lease| (lease, entry)));
        let doubts = &mut self.out.doubts;
        for keys in &access.written {
            if keys.end == RangeEnd::Single {
                doubts.insert(keys.start.clone(), Doubt::Entry(entry));
                continue;
            }
            self.state.scan(keys, &mut |key, row| {
                if !row.is_tombstone() {
                    doubts.insert(Bytes::copy_from_slice(key), Doubt::Entry(entry));
                }
                ControlFlow::Continue(())
            });
        }
    }

    /// Clears the doubt about the written keys, which have their newest values again.
    fn mark_current(&mut self, access: &Access) {
        let settled = access.written.iter().flat_map(|keys| self.doubted(keys)).cloned();
        for key in settled.collect::<Vec<_>>() {
            self.out.doubts.remove(&key);
        }
    }

    fn doubted<'s>(&'s self, keys: &'s KeyRange) -> impl Iterator<Item = &'s Bytes> {
        let from = self.out.doubts.range(keys.start.clone()..).map(|(key, _)| key);
        from.take_while(|key| keys.contains(key))
    }

    fn finish(self) -> Replayed {
        let Replay { state, exact_upto, ended, mut out, .. } = self;
        if !ended.is_empty() {
            super::each_key(state, &mut |key, row| {
                let entry = ended.get(&row.lease).map(|entry| Doubt::Entry(*entry));
                out.doubts.extend(entry.map(|entry| (Bytes::copy_from_slice(key), entry)));
            });
        }
        // Lease expiry or revocation may have deleted a key that was in doubt. Drop that doubt.
        let exists = |key: &[u8]| state.row(key).is_some_and(|row| !row.is_tombstone());
        out.doubts.retain(|key, doubt| *doubt != Doubt::Index || exists(key));
        Replayed {
            renumbered_after: exact_upto.filter(|upto| *upto < state.mark().revision),
            ..out
        }
    }
}

/// The keys that a command may touch, in any of its branches.
#[derive(Default)]
struct Access {
    written: Vec<KeyRange>,
    compared: Vec<KeyRange>,
    ended: Option<LeaseId>,
    /// Whether the command's writes depend on the state.
    is_conditional: bool,
}

impl Access {
    fn of(op: &Op) -> Access {
        let mut access = Access::default();
        match op {
            Op::Put(put) => access.put(put),
            Op::DeleteRange(delete) => access.written.push(delete.keys.clone()),
            Op::Txn(txn) => access.txn(txn),
            Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. } if *id != LeaseId::NONE => {
                access.ended = Some(*id);
            }
            _ => {}
        }
        access
    }

    fn put(&mut self, put: &Put) {
        self.written.push(KeyRange::single(put.key.clone()));
        self.is_conditional |= put.ignore_value || put.ignore_lease || put.lease != LeaseId::NONE;
    }

    fn txn(&mut self, txn: &Txn) {
        self.compared.extend(txn.compares.iter().map(|compare| compare.keys.clone()));
        // Without conditions the second branch never runs.
        let has_conditions = !txn.compares.is_empty();
        self.is_conditional |= has_conditions;
        for op in txn.success.iter().chain(txn.failure.iter().filter(|_| has_conditions)) {
            match op {
                TxnOp::Put(put) => self.put(put),
                TxnOp::DeleteRange(delete) => self.written.push(delete.keys.clone()),
                TxnOp::Txn(inner) => self.txn(inner),
                // A read of another revision than the newest can make the transaction fail.
                TxnOp::Range(range) => self.is_conditional |= range.revision > 0,
            }
        }
    }
}
