//! V1 to V5: after the faults have ended, the cluster must recover within certain times.
//!
//! | id | law |
//! |---|---|
//! | V1 | All members know the same leader after four election timeouts and a second. |
//! | V2 | A write succeeds within a second and a client's timeout after that. |
//! | V3 | At the end, all members have applied the whole log. |
//! | V4 | At the end, no member has owed an answer for longer than a second. |
//! | V5 | At the end, each watcher has all its events, and progress requests are answered. |
//!
//! D5 is checked here, too: at the end, no member has damage that a start would notice.
//!
//! V1 also requires that a member that is told to campaign does so at once. The time of V2 starts
//! again with each chunk of a snapshot.

use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::id::Term;
use holdfast_core::machine;
use holdfast_core::node::fact::Fact;
use holdfast_member::driver::Driver;

use super::{HEAL, SETTLE, TRANSFER_MAX, TRANSFER_PAUSE};
use crate::cluster::Cluster;
use crate::cluster::open_requests::PROMPT;
use crate::config::{member_id, place_of};
use crate::context::Context;
use crate::context::event::{Event, Phase};
use crate::faults::Faults;
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::traffic::Traffic;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Liveness {
    healed: Option<Moment>,
    /// The number of answered writes when all members first knew the same leader.
    writes_at_leader: Option<u64>,
}

impl Liveness {
    /// The state at the end of the faults.
    pub(super) fn healed_at(now: Moment) -> Liveness {
        Liveness { healed: Some(now), writes_at_leader: None }
    }

    /// Whether the last fault has ended less than [`HEAL`] ago.
    pub(super) fn is_healing(&self, now: Moment) -> bool {
        self.healed.is_some_and(|healed| now.since(healed) < HEAL)
    }

    /// Whether the faults have ended, and no write has succeeded since all members agreed on a leader.
    pub(super) fn owes_a_write(&self, traffic: &Traffic) -> bool {
        let has_written =
            self.writes_at_leader.is_some_and(|then| traffic.writes_answered() > then);
        self.healed.is_some() && !has_written
    }

    /// Whether a transfer that has last advanced at the time `advanced` may delay the end of the run.
    pub(super) fn waits_for(&self, advanced: Moment, now: Moment) -> bool {
        let is_late = self.healed.is_none_or(|healed| now.since(healed) > SETTLE + TRANSFER_MAX);
        !is_late && now.since(advanced) < TRANSFER_PAUSE
    }
}

/// Borrows the parts of a run that the checks of liveness need.
pub(super) struct LivenessHandler<'a> {
    pub liveness: &'a mut Liveness,
    pub cluster: &'a Cluster,
    pub traffic: &'a Traffic,
    pub faults: &'a Faults,
    pub cx: &'a mut Context,
}

impl LivenessHandler<'_> {
    /// Checks V1 and V2.
    pub(super) fn probe(&mut self) {
        if self.agrees_on_leader() {
            self.liveness.writes_at_leader.get_or_insert(self.traffic.writes_answered());
        }
        let Some(healed) = self.liveness.healed else { return };
        let timeout = self.cx.config.limits.election_timeout;
        // Allows four election timeouts on the slowest clock, and a second for starts and connections.
        let slowest = timeout * RATE_TRUE as u32 / (RATE_TRUE as u32 * 5 / 6);
        let bound = slowest * 4 + Duration::from_secs(1);
        if self.liveness.writes_at_leader.is_none() && self.cx.now().since(healed) > bound {
            return self.cx.broke("V1", format!("no leader that all know {bound:?} after healing"));
        }
        let bound = bound + PROMPT + self.cx.config.work.patience;
        // A majority may need snapshots before it can commit a write.
        let since = self.cluster.last_chunk().map_or(healed, |last_chunk| last_chunk.max(healed));
        if self.liveness.owes_a_write(self.traffic) && self.cx.now().since(since) > bound {
            return self.cx.broke("V2", format!("no write was answered {bound:?} after healing"));
        }
        if self.cx.phase() == Phase::Heal || self.liveness.owes_a_write(self.traffic) {
            self.cx.after(Duration::from_millis(50), Event::Probe);
        }
    }

    /// Whether all members know the same leader. An added member that was never started is left
    /// out: the operator starts it only when it has heard of the addition.
    fn agrees_on_leader(&self) -> bool {
        let members = self.cx.model().members().keys().filter_map(|id| place_of(*id));
        let running = members
            .filter(|place| !self.is_given_up(*place) && !self.is_kept_apart(*place))
            .filter(|place| self.cluster.get(*place).is_none_or(|slot| slot.started));
        let statuses = running.map(|place| self.cluster.get(place)?.status());
        let statuses: Option<Vec<_>> = statuses.collect();
        statuses.is_some_and(|all| {
            let leaders = all.iter().filter(|status| status.role == Role::Leader).count();
            let first = all.first().and_then(|status| status.leader);
            leaders == 1 && first.is_some() && all.iter().all(|status| status.leader == first)
        })
    }

    /// Whether a member has an older copy of its disk, and may still be cut off from some members.
    fn is_kept_apart(&self, place: usize) -> bool {
        self.faults.member_on_older_copy() == Some(place)
    }

    /// Whether a member has lost its data and has stopped. It cannot return, and the operator may
    /// have failed to replace it.
    fn is_given_up(&self, place: usize) -> bool {
        self.cluster.get(place).is_some_and(|slot| slot.wiped && slot.over)
    }

    /// Checks V2 to V5 at the end of the run.
    pub(super) fn final_checks(&mut self) {
        if self.liveness.owes_a_write(self.traffic) {
            self.cx.broke("V2", "no write was answered after healing");
        }
        let members: Vec<usize> =
            self.cx.model().members().keys().filter_map(|id| place_of(*id)).collect();
        for member in
            members.into_iter().filter(|member| !self.is_given_up(*member)).collect::<Vec<_>>()
        {
            let Some(status) = self.cluster[member].status() else {
                self.cx.broke("V3", format!("member {member} is down"));
                continue;
            };
            let (applied, log) = (status.applied.index.0, self.cx.log().len());
            if applied as usize != log {
                self.cx.broke("V3", format!("member {member} has applied {applied} of {log}"));
            }
            if self.cluster[member].is_damaged {
                self.cx.broke("D5", format!("member {member} has not repaired its files"));
            }
            let process = self.cluster[member].process.as_ref();
            if process.is_some_and(|process| process.open_requests.is_overdue(self.cx.now())) {
                let pending = status.pending;
                self.cx.broke("V4", format!("member {member} owes {pending} answers"));
            }
        }
        for (client, what) in self.traffic.waiting_watchers(self.cx) {
            // A removed member may keep running for minutes only to vote. Its watchers count as cut off.
            let member = self.traffic.watched_member(client);
            let only_votes = self.cx.model().removed().contains(&member_id(member))
                && self.cluster[member].status().is_some_and(|status| status.leader.is_none());
            if !only_votes {
                self.cx.broke("V5", what);
            }
        }
    }
}

/// V1: a member that is told to campaign does so before its turn ends, unless one of the
/// reasons below excuses it. Otherwise each transfer of the leadership would take an election
/// timeout.
pub(super) fn check_campaign(
    member: usize,
    driver: &Driver,
    term: Term,
    facts: &[Fact],
    cx: &mut Context,
) {
    let (status, node) = (driver.output.status, driver.node());
    // A member must not campaign while it has entries to apply, because these may remove its vote.
    let applies = facts.iter().any(|fact| matches!(fact, Fact::Applied { .. }))
        || status.applied.index != status.commit;
    // A member ignores the order to campaign while it is already asking for votes.
    let asked = facts.iter().any(
        |fact| matches!(fact, Fact::BecameRole { role: Role::Follower, term: at } if *at == term),
    );
    // A learner or a removed member has no vote.
    let state = driver.engine().snapshot();
    let voteless = status.role == Role::Learner || machine::is_removed(&state, member_id(member));
    let is_unfit = match node.stands_aside() {
        true => cx.model().removed().contains(&member_id(member)),
        false => node.is_unfit_to_lead(),
    };
    let excused = applies || asked || node.is_installing() || voteless || is_unfit;
    if status.term == term && status.role == Role::Follower && !excused {
        cx.broke("V1", format!("member {member} is told to campaign in {term} and does not"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SeedConfig;
    use crate::hardware::network::Quality;
    use crate::model::Model;
    use crate::world::RunOptions;
    use crate::world::scenario::Scenario;

    #[test]
    fn only_members_that_were_started_must_know_the_leader() {
        let mut swarm = SeedConfig::draw(1);
        let spare = swarm.members;
        swarm.spares = 1;
        swarm.transport = None;
        swarm.peers = Quality::calm();
        swarm.rates = vec![RATE_TRUE; spare + 1];
        swarm.edges = vec![1; spare + 1];
        swarm.quotas.resize(spare + 1, None);
        let mut scenario = Scenario::start(RunOptions::default(), swarm);
        scenario.run_for(Duration::from_secs(5));
        let world = &mut scenario.world;
        assert!(world.liveness().agrees_on_leader());

        let mut all = world.cx.genesis.clone();
        all.push(holdfast_core::api::response::Member { id: member_id(spare), ..all[0].clone() });
        world.cx.verifier.set_model(Model::with_members(&all));
        assert!(world.liveness().agrees_on_leader(), "the added member waits for the operator");
        world.cluster[spare].started = true;
        assert!(!world.liveness().agrees_on_leader(), "it was started, and has not come up");
    }
}
