//! The checks of a membership change before it is proposed.
//!
//! Most checks apply only with `--strict-reconfig-check`. They keep an operator from removing or
//! adding members in an order that would cost the cluster its quorum. The member that gets the
//! request counts its connections, as etcd does. The leader then counts the voters that can
//! acknowledge a put, because a fenced member or one with a full disk stays connected.
//!
//! Worked example: of three voters one is down. Removing a running one is refused, because only one
//! of the two that are left would be running. Removing the one that is down is allowed.
//!
//! Leaves out what every member checks when it applies the change, such as unknown ids.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::NodeConfig;
use crate::api::membership::{MemberChange, Membership};
use crate::api::rejection::Rejection;
use crate::api::response::Member;
use crate::id::{Index, MemberId};
use crate::machine;
use crate::raft::Raft;
use crate::store::View;
use crate::time::Instant;

/// How long a member must have been connected to count as healthy (etcd's health interval).
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct ChangeError {
    pub rejection: Rejection,
    /// The reason, with the relevant counts, for the operator's log.
    pub reason: String,
}

/// The members before a change, and their connections to this member.
pub(super) struct Checks<'a> {
    pub known: &'a Membership,
    pub own: MemberId,
    /// The connected members, and since when.
    pub connected: &'a BTreeMap<MemberId, Instant>,
    pub now: Instant,
}

impl Checks<'_> {
    /// Checks that enough voters are started and connected to add another one.
    pub(super) fn add_voter(&self) -> Result<(), ChangeError> {
        let (voters, started) = (self.known.voters().count(), started(self.known.voters()));
        // A sole started voter may always add a second voter, so that a restored cluster can grow.
        let is_alone = started == 1 && voters == 1;
        if !is_alone && started < quorum(voters + 1) {
            return Err(not_enough_started(started, quorum(voters + 1)));
        }
        self.add_learner()
    }

    /// Checks that the connected voters would be a quorum of a cluster with one more voter. A
    /// cluster with a single voter always passes.
    ///
    /// # Errors
    /// Too few voters are connected.
    pub(super) fn add_learner(&self) -> Result<(), ChangeError> {
        let voters = self.known.voters().count();
        let (healthy, needed) = (self.healthy(), quorum(voters + 1));
        if voters != 1 && healthy < needed { Err(unhealthy(healthy, needed)) } else { Ok(()) }
    }

    /// Checks that enough started and connected voters are left without this member.
    ///
    /// # Errors
    /// Too few started or connected voters would be left.
    pub(super) fn remove(&self, id: MemberId) -> Result<(), ChangeError> {
        if self.known.members.get(&id).is_some_and(|member| member.is_learner) {
            return Ok(());
        }
        let left = || self.known.voters().filter(|member| member.id != id);
        let (started, needed) = (started(left()), quorum(left().count()));
        if started < needed {
            return Err(not_enough_started(started, needed));
        }
        if id != self.own && !self.connected.contains_key(&id) {
            return Ok(()); // the member is not part of the working quorum
        }
        let healthy = self.healthy().saturating_sub(1);
        let needed = quorum(self.known.voters().count().saturating_sub(1));
        if healthy < needed { Err(unhealthy(healthy, needed)) } else { Ok(()) }
    }

    /// The number of voters that have been connected for long enough, including this member.
    fn healthy(&self) -> usize {
        let is_healthy = |member: &&Member| {
            let since = self.connected.get(&member.id);
            member.id == self.own
                || since.is_some_and(|since| self.now.since(*since) > HEALTHY_AFTER)
        };
        self.known.voters().filter(is_healthy).count()
    }
}

/// The checks of a promotion that only the leader can make. A learner must have nine tenths of the
/// leader's log.
///
/// # Errors
/// The learner is unknown or too far behind, or too few members are started.
pub(super) fn promotion(
    id: MemberId,
    config: &NodeConfig,
    raft: &Raft,
    view: &dyn View,
) -> Result<(), ChangeError> {
    let Some(learner) = raft.matched(id) else {
        let reason = format!("{id} is not a member");
        return Err(ChangeError { rejection: Rejection::MemberNotFound, reason });
    };
    let own = raft.matched(config.member).unwrap_or(Index(0));
    if u128::from(learner.0) * 10 < u128::from(own.0) * 9 {
        let reason = format!("{id} has {learner} of {own} entries, nine tenths are needed");
        return Err(ChangeError { rejection: Rejection::LearnerNotReady, reason });
    }
    if !config.limits.strict_reconfig_check {
        return Ok(());
    }
    let known = machine::membership(view);
    let (started, needed) = (started(known.voters()) + 1, quorum(known.voters().count() + 1));
    if started < needed { Err(not_enough_started(started, needed)) } else { Ok(()) }
}

/// Checks on the leader that the working voters are still a quorum after a change. A new member
/// counts as not working. A new learner counts towards the number of voters, as in etcd.
///
/// # Errors
/// Too few voters would work.
pub(super) fn working_majority(change: &MemberChange, raft: &Raft) -> Result<(), ChangeError> {
    let mut voters = raft.voters();
    let mut rejection = Rejection::Unhealthy;
    let added = match change {
        MemberChange::Add { .. } if voters.len() > 1 => 1,
        MemberChange::Promote { id } if !voters.contains(id) => {
            voters.push(*id);
            if !raft.works(*id) {
                rejection = Rejection::LearnerNotReady;
            }
            0
        }
        MemberChange::Remove { id } if voters.len() > 1 && voters.contains(id) => {
            voters.retain(|voter| voter != id);
            0
        }
        _ => return Ok(()),
    };
    let needed = quorum(voters.len() + added);
    let (working, idle): (Vec<_>, Vec<_>) = voters.into_iter().partition(|id| raft.works(*id));
    if working.len() >= needed {
        return Ok(());
    }
    let idle: Vec<String> = idle.into_iter().map(|id| raft.why_idle(id)).collect();
    let (working, idle) = (working.len(), idle.join(", "));
    let reason = format!("{working} voters could acknowledge a put, {needed} are needed: {idle}");
    Err(ChangeError { rejection, reason })
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn started<'a>(members: impl Iterator<Item = &'a Member>) -> usize {
    members.filter(|member| !member.name.is_empty()).count()
}

fn not_enough_started(started: usize, needed: usize) -> ChangeError {
    let reason = format!("{started} started members would be left, {needed} are needed");
    ChangeError { rejection: Rejection::NotEnoughStarted, reason }
}

fn unhealthy(healthy: usize, needed: usize) -> ChangeError {
    let seconds = HEALTHY_AFTER.as_secs();
    let reason = format!(
        "{healthy} members would be connected for {seconds} s and more, {needed} are needed"
    );
    ChangeError { rejection: Rejection::Unhealthy, reason }
}
