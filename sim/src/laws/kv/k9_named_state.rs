//! K9: an answer from a member's own state shows exactly the revision in its header.
//!
//! The member must have had that state between the request and the answer.
//!
//! This checker compares lists of leases and members, the keys of a lease, and the alarms in a
//! status. K1, K3 and K4 compare ranges at the same revision, K7 compares hashes, and K1 checks the
//! answers of commands. Calls that consist of several requests are left out.
//!
//! Worked example: m2 is at revision 17 when a client asks for the keys of lease 7, and at revision
//! 19 when the answer arrives. An answer at revision 18 must have the keys of that revision. An
//! answer at revision 16 or 20 is wrong, whatever the keys are.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::query::{AnswerBody, Query, lease_status};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Alarm;
use holdfast_core::api::withdrawal::{Trouble, Withdrawal};
use holdfast_core::fencing::advice::Finding;
use holdfast_core::id::LeaseId;
use holdfast_core::mvcc::Pairs;
use holdfast_core::support::rng::Rng;

use crate::clients::history::{OpId, Outcome, Record};
use crate::laws::possible_states::{Newest, PossibleStates};
use crate::laws::{Checker, Scene, Seen, Verdict};

#[derive(Default)]
pub(in crate::laws) struct NamedState {
    newest: Newest,
    asked: BTreeMap<OpId, PossibleStates>,
    /// A hash of each set of leases that has existed, with the number of commands that led to it.
    /// The hash is the xor of `mark` over all leases in the set.
    leases: Vec<(usize, u64)>,
    /// The members whose disks the simulator has filled. Only their status may report a full disk.
    filled: BTreeSet<usize>,
    /// The members in `filled` whose disks were filled before a take-over switched to Holdfast's log.
    filled_beside_etcd: BTreeSet<usize>,
    /// The members whose files the simulator has damaged. They may have lost their state.
    damaged: BTreeSet<usize>,
}

impl Checker for NamedState {
    const ID: &'static str = "K9";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        self.newest.see(seen, self.asked.values_mut());
        match seen {
            Seen::Committed {
                op: Op::LeaseGrant { id, .. } | Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. },
                step,
                ..
            } if scene.is_done(*step) => self.turn(*id, step + 1),
            Seen::Full { member } => {
                self.filled.insert(*member);
                self.filled_beside_etcd.extend(scene.model.is_mixed().then_some(*member));
            }
            Seen::Damaged { member } => drop(self.damaged.insert(*member)),
            Seen::Asked { op } => {
                let record = scene.history.record(*op);
                if is_local(&record.query) && !record.multi_step {
                    self.asked.insert(*op, self.newest.open(record.member));
                }
            }
            Seen::Returned { op } => {
                let Some(span) = self.asked.remove(op) else { return Ok(()) };
                let record = scene.history.record(*op);
                return self.check_state(scene, record, span).map_err(|what| {
                    format!("request {} to member {}: {what}", op.0, record.member)
                });
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether a member answers from its own state, with a revision in the header.
fn is_local(query: &Query) -> bool {
    match query {
        Query::Txn(txn) => txn.is_read_only(),
        Query::Range(_)
        | Query::LeaseKeepAlive { .. }
        | Query::LeaseTimeToLive { .. }
        | Query::LeaseLeases
        | Query::MemberList { .. }
        | Query::HashKv { .. }
        | Query::Hash
        | Query::Status => true,
        _ => false,
    }
}

/// A hash of a lease's status.
fn mark(status: &[u8]) -> u64 {
    status.iter().fold(0, |mark, byte| Rng::new(mark ^ u64::from(*byte)).next())
}

impl NamedState {
    /// Toggles a lease in the set: adds it if it is absent, and removes it otherwise.
    fn turn(&mut self, id: LeaseId, steps: usize) {
        let before = self.leases.last().map_or(0, |(_, leases)| *leases);
        self.leases.push((steps, before ^ mark(&lease_status(id))));
    }

    fn check_state(&self, scene: &Scene<'_>, record: &Record, span: PossibleStates) -> Verdict {
        let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
        let revision = answer.header.revision;
        // As in etcd, member lists have no revision.
        if revision.0 == 0 && matches!(record.query, Query::MemberList { .. }) {
            return Ok(());
        }
        scene.compared();
        let (since, until) = self.newest.close(scene, span).into_inner();
        let (first, last) = scene.model.steps_at(revision);
        let (first, last) = (first.max(since), last.min(until));
        if first > last {
            return Err(format!(
                "{:?} is answered at {revision}, where the member was neither after {since} nor after {until} commands, \
                 nor in between",
                record.query
            ));
        }
        let model = scene.model;
        let is_right = match &answer.body {
            AnswerBody::LeaseTimeToLive { id, granted: 1.., keys, .. }
                if matches!(record.query, Query::LeaseTimeToLive { keys: true, .. }) =>
            {
                let received: Vec<&[u8]> = keys.iter().collect();
                model.lease_keys_after(last, id.0) == received
            }
            AnswerBody::LeaseLeases(leases) => self.lived(leases, first, last),
            AnswerBody::MemberList(received) => {
                model.members_between(first, last).any(|members| members.values().eq(received))
            }
            AnswerBody::Status(status) => {
                let others = self.own_errors(scene, record.member);
                let alarms = |text: &&String| !others.contains(text);
                let received = || status.errors.iter().filter(alarms).cloned();
                model
                    .alarms_between(first, last)
                    .any(|up| up.iter().map(Alarm::to_string).eq(received()))
            }
            _ => true,
        };
        match is_right {
            true => Ok(()),
            false => Err(format!("{:?} at {revision} is told {:?}", record.query, answer.body)),
        }
    }

    /// The errors that a member's status may report in addition to the alarms.
    fn own_errors(&self, scene: &Scene<'_>, member: usize) -> Vec<String> {
        use Trouble::{CatchesUp, DiskFull, LacksState, NoRoomForSnapshot};
        let mut errors = vec![Rejection::NoLeader.text().to_owned()];
        if scene.model.removed().contains(&scene.history.member_id(member)) {
            errors.push(Finding::Removed.message().to_owned());
        }
        if self.filled_beside_etcd.contains(&member) {
            errors.push(Finding::FullBesideEtcd.message().to_owned());
        }
        if self.filled.contains(&member) {
            let troubles = [DiskFull, NoRoomForSnapshot, LacksState, CatchesUp];
            errors.extend(troubles.map(|trouble| Withdrawal::Trouble(trouble).message()));
        }
        if self.damaged.contains(&member) {
            errors.extend([LacksState, CatchesUp].map(|it| Withdrawal::Trouble(it).message()));
        }
        errors
    }

    /// Whether `leases` was the set of all leases at some point after `first` to `last` commands.
    fn lived(&self, leases: &Pairs, first: usize, last: usize) -> bool {
        let listed = leases.iter().fold(0, |listed, lease| listed ^ mark(lease));
        let later = self.leases.partition_point(|(since, _)| *since <= first);
        let then = self.leases[..later].last().map_or(0, |(_, lived)| *lived);
        let mut among = self.leases[later..].iter().take_while(|(since, _)| *since <= last);
        then == listed || among.any(|(_, lived)| *lived == listed)
    }
}
