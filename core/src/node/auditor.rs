//! Compares the digests of the members' data, and raises and clears the CORRUPT alarm.
//!
//! Laws:
//!  1. A member whose data differ from those of most voters raises the CORRUPT alarm for itself. It
//!     proposes the alarm until it is raised. After an operator has cleared it, the next difference
//!     raises it again.
//!  2. A member whose data are equal to those of most voters does not raise the alarm. Each member that
//!     notices a difference publishes its own digests, so that all members can find the majority.
//!  3. If neither side is known to have a majority after an election timeout, each side raises the
//!     alarm. Nobody can say which side is wrong, and writes have to stop.
//!  4. The leader clears the alarm of a removed member, unless an operator has raised it. The
//!     alarms of the other members stay, so writes remain stopped if both sides raised one (law 3).
//!     A member whose data differ from no voter's raises no alarm, because it may only have
//!     replayed the digests of a removed member.
//!
//! Worked example: n3 applies entry 4 differently from n1 and n2. It notices that when n1's digests
//! arrive in entry 6, and publishes its own. n1 and n2 notice the difference, and n2 publishes its
//! own digests. n3 then differs from two of three voters, and raises the alarm.

use std::collections::BTreeMap;

use super::NodeContext;
use super::proposer::Proposer;
use crate::api::alarm::AlarmOp;
use crate::api::audit::{Audit, Trail};
use crate::api::request::Op;
use crate::api::response::{Alarm, AlarmKind};
use crate::api::status::Role;
use crate::id::{Index, MemberId};
use crate::limits::Limits;
use crate::machine::{self, ActiveAlarm};
use crate::store::View;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Auditor {
    trail: Trail,
    /// For each member that has published digests: whether its data differ from this member's.
    differs: BTreeMap<MemberId, bool>,
    /// When a difference was noticed. Cleared once another member is known to be wrong, or once
    /// this member's own alarm is raised.
    differs_since: Option<Instant>,
    /// No alarm is raised or cleared before this time.
    quiet_until: Instant,
}

impl Auditor {
    pub(super) fn note(&mut self, at: Index, digest: u64, limits: &Limits) {
        self.trail.push(at, digest, limits.audit_trail);
    }

    pub(crate) fn take_unpublished(&mut self) -> Option<Audit> {
        self.trail.take_unsent()
    }

    /// Compares another member's digests with this one's. Returns the first entry after which they
    /// differ, unless that member was already known to differ.
    pub(super) fn compare(&mut self, now: Instant, by: MemberId, audit: &Audit) -> Option<Index> {
        if !self.trail.knows_some_of(audit) {
            return None;
        }
        let parted = self.trail.parted(audit);
        let known = self.differs.insert(by, parted.is_some());
        let at = parted?;
        self.differs_since.get_or_insert(now);
        (known != Some(true)).then_some(at)
    }

    pub(crate) fn knows_difference(&self) -> bool {
        self.differs.values().any(|differs| *differs)
    }

    /// Proposes the alarm, if it is needed and not raised yet. Called in every turn. `voters`
    /// returns the members with a vote.
    pub(super) fn raise_alarm(
        &mut self,
        node: &NodeContext<'_>,
        voters: impl Fn() -> Vec<MemberId>,
        alarms: &[ActiveAlarm],
        proposer: &mut Proposer,
    ) {
        let Some(since) = self.differs_since else { return };
        if node.now < self.quiet_until || node.leader.is_none() {
            return;
        }
        let has_waited = node.now >= since + node.limits.election_timeout;
        let Some(is_wrong) = self.is_wrong(node.member, &voters(), has_waited) else {
            return;
        };
        let (member, kind) = (node.member, AlarmKind::Corrupt);
        let is_up = |active: &ActiveAlarm| active.alarm == Alarm { member, kind };
        if !is_wrong || alarms.iter().any(is_up) {
            self.differs_since = None;
            return;
        }
        self.quiet_until = node.now + node.limits.election_timeout;
        proposer.push(Op::Alarm(AlarmOp::Raise { member, kind, automatic: true }));
    }

    /// Clears one alarm of a removed member (law 4). Called once per heartbeat. A leader whose own
    /// data may be wrong waits, so that no write passes before its own alarm is raised.
    pub(crate) fn clear_alarm(
        &mut self,
        node: &NodeContext<'_>,
        alarms: &[ActiveAlarm],
        view: &dyn View,
        proposer: &mut Proposer,
    ) {
        if node.role != Role::Leader || node.now < self.quiet_until || self.differs_since.is_some()
        {
            return;
        }
        let mut automatic =
            alarms.iter().filter(|active| active.is_automatic).map(|active| active.alarm);
        let is_due = |alarm: &Alarm| {
            alarm.kind == AlarmKind::Corrupt && machine::is_removed(view, alarm.member)
        };
        if let Some(Alarm { member, kind }) = automatic.find(is_due) {
            self.quiet_until = node.now + node.limits.election_timeout;
            proposer.push(Op::Alarm(AlarmOp::Clear { member, kind }));
        }
    }

    /// Whether this member's data count as wrong (laws 1 to 4). `None` while other voters can still
    /// settle that.
    fn is_wrong(&self, own: MemberId, voters: &[MemberId], has_waited: bool) -> Option<bool> {
        let unlike = |id: &&MemberId| self.differs.get(id) == Some(&true);
        let silent = |id: &&MemberId| **id != own && !self.differs.contains_key(id);
        let (against, silent) =
            (voters.iter().filter(unlike).count(), voters.iter().filter(silent).count());
        let most = voters.len() / 2 + 1;
        if against == 0 || voters.len() - against - silent >= most {
            return Some(false);
        }
        (against >= most || silent == 0 || has_waited).then_some(true)
    }
}
