//! Checks the quota for stored bytes, and raises and clears this member's NOSPACE alarm.
//!
//! The quota is a flag of each member, so applying an entry must not depend on it. As in etcd, a
//! member refuses requests over its quota before it proposes them, and raises the alarm through the
//! log. From then on all members refuse requests that need space. A request may pass the first
//! check, and exceed the quota only when it is applied. It then takes effect, but is answered
//! "database space exceeded". etcd does the same: clients must expect that a write with this answer
//! may have taken effect.
//!
//! A member with a full disk refuses the same requests. But it causes the alarm only if the
//! majority needs that member (`space/full_disks.rs`). A disk also counts as full if a checkpoint
//! cannot be written while writers wait for it (`checkpoints/unsaved.rs`).
//!
//! Laws:
//!  1. A request over the quota is answered "database space exceeded" when the alarm is raised, or
//!     at its deadline.
//!  2. A member clears the alarm that it has raised itself, when an eighth of the quota is free
//!     again and its disk is not full. It never clears an operator's alarm, and clears none with
//!     `--sticky-nospace-alarm`. The leader clears the alarms of members that are gone, or that
//!     cannot follow the log (`space/full_disks.rs`).
//!  3. While the disk is full, a failed checkpoint is retried, even if a checkpoint that does less
//!     work has succeeded. Space that an operator frees may suffice for a checkpoint, but not for
//!     the log's next segment. The backoff doubles from one election timeout to
//!     [`RETRY_PAUSE_MAX`], because an attempt may rewrite files until the disk is full.
//!  4. During an alarm, a member with free space refuses writes without proposing them, because
//!     their entries would fill the log of a member whose disk is full. Each write first waits for
//!     a read index, because the alarm may have been cleared in entries that this member lacks.
//!     A write that has another error first, such as the CORRUPT alarm, is still proposed.
//!  5. The first alarm for a full disk is proposed at once, even if another alarm has just ended.
//!     Each further put would use log space on that member which the deletes need.
//!
//! Worked example, a quota of 1,000 bytes of which 900 are stored: a put that costs 300 raises the
//! alarm and is refused. A compaction leaves 500, and the next tick proposes to clear the alarm.

pub(super) mod full_disks;

use std::collections::BTreeSet;
use std::time::Duration;

use super::proposer::Proposer;
use super::requests::Requests;
use super::requests::held::HeldWrites;
use super::{NodeConfig, NodeContext};
use crate::api::alarm::{AlarmOp, crosses};
use crate::api::rejection::Rejection;
use crate::api::request::Op;
use crate::api::response::{Alarm, AlarmKind};
use crate::api::status::Role;
use crate::id::{MemberId, RequestId};
use crate::limits::Limits;
use crate::machine::{self, Machine};
use crate::store::View;
use crate::time::Instant;
use full_disks::FullDisks;

/// The longest pause between two attempts at a checkpoint on a full disk (law 3).
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Space {
    member: MemberId,
    /// The disk has no room for the log to grow, or for a superblock.
    pub has_no_room: bool,
    /// Writers wait for a checkpoint that cannot be written.
    pub is_checkpoint_stuck: bool,
    /// The member has discarded its state, and keeps the room for a snapshot.
    pub awaits_snapshot: bool,
    full_disks: FullDisks,
    /// The time at which a failed checkpoint is tried again, and the pause before it (law 3).
    retry_at: Option<Instant>,
    retry_pause: Duration,
    /// No alarm is proposed or cleared before this time, because the last proposal may be in flight. Nor
    /// is anything proposed without a leader: proposals would pile up, and be stale when applied.
    quiet_until: Instant,
    /// This member has proposed an alarm, and has seen none raised since.
    awaits_alarm: bool,
    is_alarm_wanted: bool,
    /// Requests whose "no space" answer waits until the alarm is raised.
    refused: BTreeSet<u64>,
    /// Writes that have arrived during an alarm (law 4).
    pub held: HeldWrites,
    /// The held writes whose read index is applied.
    pub decidable: Vec<RequestId>,
}

impl Space {
    pub(super) fn new(config: &NodeConfig) -> Space {
        Space { member: config.member, ..Space::default() }
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.has_no_room || self.is_checkpoint_stuck || self.awaits_snapshot
    }

    /// Whether this member raises the alarm for its own full disk.
    pub(crate) fn is_raising_alarm(&self) -> bool {
        self.full_disks.is_raising()
    }

    /// Whether this member drops the entries that need space.
    pub(crate) fn refuses_growth(&self) -> bool {
        self.full_disks.refuses_growth()
    }

    /// Plans the next attempt after a failed checkpoint, unless one is planned (law 3).
    pub(super) fn plan_retry(&mut self, now: Instant, first_pause: Duration) {
        if self.retry_at.is_none() {
            self.retry_pause = (self.retry_pause * 2).max(first_pause).min(RETRY_PAUSE_MAX);
            self.retry_at = Some(now + self.retry_pause);
        }
    }

    /// A checkpoint is durable, or a snapshot has replaced the state.
    pub(crate) fn state_is_durable(&mut self) {
        self.is_checkpoint_stuck = false;
    }

    /// Whether a failed checkpoint is to be retried now. That is needed only while the disk is
    /// full. If another checkpoint is under way, the pause starts again, so that slow checkpoints
    /// do not run back to back.
    pub(crate) fn take_retry(&mut self, now: Instant, is_under_way: bool) -> bool {
        if !self.has_no_room {
            self.retry_pause = Duration::ZERO;
        }
        let is_due = self.has_no_room && self.retry_at.take_if(|at| *at <= now).is_some();
        if is_due && is_under_way {
            self.retry_at = Some(now + self.retry_pause);
        }
        is_due && !is_under_way
    }

    pub(crate) fn is_alarm_wanted(&self) -> bool {
        self.is_alarm_wanted
    }

    /// Whether there is no space for an operation, on the disk or within the quota. Its request is
    /// then refused with [`Space::refuse`].
    pub(crate) fn has_no_room_for(&self, op: &Op, machine: &Machine, quota: Option<u64>) -> bool {
        (self.is_disk_full() && op.needs_space()) || crosses(op, machine.stored_bytes(), quota)
    }

    /// Whether only the alarm forbids an operation. It then waits for a read index to confirm that
    /// (law 4).
    pub(crate) fn must_confirm_alarm(
        &self,
        op: &Op,
        machine: &Machine,
        quota: Option<u64>,
    ) -> bool {
        machine.raised().no_space && op.needs_space() && !self.has_no_room_for(op, machine, quota)
    }

    /// Answers "no space" once the alarm is raised, or at once if this member raises no alarm.
    pub(super) fn refuse(&mut self, id: RequestId, machine: &Machine, requests: &mut Requests) {
        if self.is_alarm_raised(machine) || self.refuses_without_alarm() {
            return requests.answer(id, Err(Rejection::NoSpace));
        }
        self.is_alarm_wanted = true;
        self.refused.insert(id.sequence);
    }

    /// Proposes the alarm if it is needed. Called in every turn, before commands are proposed.
    pub(super) fn raise_alarm(
        &mut self,
        node: &NodeContext<'_>,
        may_raise: bool,
        machine: &Machine,
        proposer: &mut Proposer,
    ) {
        let is_wanted = std::mem::take(&mut self.is_alarm_wanted)
            || !self.refused.is_empty()
            || self.is_disk_full();
        let may_raise = may_raise && !self.refuses_without_alarm();
        self.awaits_alarm &= !machine.raised().no_space;
        if !is_wanted || !may_raise || self.is_alarm_raised(machine) {
            return;
        }
        let is_urgent = self.is_disk_full() && node.leader.is_some() && self.lacks_alarm(machine);
        if is_urgent || !self.is_quiet(node) {
            self.propose_alarm(self.member, node.now + node.limits.election_timeout, proposer);
        }
    }

    /// Whether no NOSPACE alarm is active, and this member has not proposed one (law 5).
    fn lacks_alarm(&self, machine: &Machine) -> bool {
        !machine.raised().no_space && !self.awaits_alarm
    }

    fn propose_alarm(&mut self, member: MemberId, quiet_until: Instant, proposer: &mut Proposer) {
        (self.quiet_until, self.awaits_alarm) = (quiet_until, true);
        let kind = AlarmKind::NoSpace;
        proposer.push(Op::Alarm(AlarmOp::Raise { member, kind, automatic: true }));
    }

    /// Proposes the alarm for the first of `peers` that has no alarm yet. Their disks are full.
    fn raise_for(
        &mut self,
        peers: &[MemberId],
        now: Instant,
        limits: &Limits,
        machine: &Machine,
        proposer: &mut Proposer,
    ) {
        let due = peers.iter().find(|peer| !has_alarm(machine, **peer));
        if let Some(&member) = due.filter(|_| now >= self.quiet_until || self.lacks_alarm(machine))
        {
            self.propose_alarm(member, now + limits.election_timeout, proposer);
        }
    }

    /// Once per heartbeat: alarms that are not needed any more are cleared, one at a time.
    pub(super) fn clear_alarms(
        &mut self,
        node: &NodeContext<'_>,
        machine: &Machine,
        view: &dyn View,
        quota: Option<u64>,
        proposer: &mut Proposer,
    ) {
        if node.limits.sticky_no_space || self.is_quiet(node) {
            return;
        }
        let leads = node.role == Role::Leader;
        let gone = |member| !machine::members(view).iter().any(|known| known.id == member);
        let automatic = machine.alarms().iter().filter(|active| active.is_automatic);
        let mut members = automatic
            .filter(|active| active.alarm.kind == AlarmKind::NoSpace)
            .map(|active| active.alarm.member);
        let (stored, below) = (machine.stored_bytes(), clear_below_bytes(quota, node.limits));
        let due = members.find(|member| match *member == self.member {
            true => !self.is_disk_full() && stored < below,
            false => leads && (gone(*member) || self.full_disks.may_clear(*member, stored, below)),
        });
        if let Some(member) = due {
            self.quiet_until = node.now + node.limits.election_timeout;
            proposer.push(Op::Alarm(AlarmOp::Clear { member, kind: AlarmKind::NoSpace }));
        }
    }

    /// Answers the requests that have waited for the alarm, if it is raised.
    pub(crate) fn answer_refused(&mut self, machine: &Machine, requests: &mut Requests) {
        if self.refused.is_empty()
            || !(self.is_alarm_raised(machine) || self.refuses_without_alarm())
        {
            return;
        }
        for sequence in std::mem::take(&mut self.refused) {
            requests.answer(requests.id(sequence), Err(Rejection::NoSpace));
        }
    }

    /// Whether the request with this number waits for the alarm, to be answered "no space".
    pub(super) fn refuses(&self, sequence: u64) -> bool {
        self.refused.contains(&sequence)
    }

    /// Forgets a request whose deadline has passed. Returns whether it has waited for the alarm.
    pub(super) fn forget(&mut self, sequence: u64) -> bool {
        self.refused.remove(&sequence)
    }

    pub(crate) fn drop_late(&mut self, requests: &Requests) {
        self.held.drop_late(requests);
        self.decidable.retain(|id| requests.is_open(id.sequence));
    }

    fn is_quiet(&self, node: &NodeContext<'_>) -> bool {
        node.now < self.quiet_until || node.leader.is_none()
    }

    fn refuses_without_alarm(&self) -> bool {
        self.is_disk_full() && !self.full_disks.is_raising()
    }

    fn is_alarm_raised(&self, machine: &Machine) -> bool {
        has_alarm(machine, self.member)
    }
}

/// The number of stored bytes below which this member's alarm may be cleared (law 2).
fn clear_below_bytes(quota: Option<u64>, limits: &Limits) -> u64 {
    match limits.sticky_no_space {
        true => 0,
        false => quota.map_or(u64::MAX, |quota| quota - quota / 8),
    }
}

fn has_alarm(machine: &Machine, member: MemberId) -> bool {
    let alarm = Alarm { member, kind: AlarmKind::NoSpace };
    machine.alarms().iter().any(|active| active.alarm == alarm)
}
