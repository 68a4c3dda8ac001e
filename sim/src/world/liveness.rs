//! V1 to V5: after the faults have ended, the cluster must recover within certain times.
//!
//! | id | law |
//! |---|---|
//! | V1 | All members know the same leader after four election timeouts and a second. |
//! | V2 | A write succeeds within a second and a client's patience after that. |
//! | V3 | At the end, all members have applied the whole log. |
//! | V4 | At the end, no member has owed an answer for longer than a second. |
//! | V5 | At the end, each watcher has all its events, and progress requests are answered. |
//!
//! V1 also requires that a member that is told to campaign does so at once. The time of V2 starts
//! again with each chunk of a snapshot.

use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::id::Term;
use holdfast_core::machine;
use holdfast_core::node::fact::Fact;

use super::{Event, Phase, SETTLE, SNAPSHOT_MAX, SNAPSHOT_PAUSE, World, member_id, place_of};
use crate::cluster::member::{Process, Slot};
use crate::cluster::open_requests::PROMPT;
use crate::hardware::clock::{Moment, RATE_TRUE};

/// The most progress requests that may be open at the end. A client sends one every second.
const UNHEARD_MAX: u32 = 4;

/// The times at which the cluster recovered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Liveness {
    healed: Option<Moment>,
    /// The arrival of the last chunk of a snapshot. A majority may need snapshots before it can
    /// commit a write.
    last_chunk: Option<Moment>,
    leader: Option<Moment>,
    write: Option<Moment>,
}

impl Liveness {
    pub(crate) fn healed(&mut self, now: Moment) {
        self.healed = Some(now);
    }

    pub(crate) fn last_chunk(&mut self, now: Moment) {
        self.last_chunk = Some(now);
    }

    /// Whether no write has succeeded since the end of the faults.
    pub(crate) fn owes_a_write(&self) -> bool {
        self.healed.is_some() && self.write.is_none()
    }

    pub(crate) fn answered(&mut self, now: Moment, write: bool) {
        if write && self.healed.is_some() && self.leader.is_some() {
            self.write.get_or_insert(now);
        }
    }
}

impl World {
    /// Whether a member is still receiving a snapshot.
    pub(crate) fn brings_snapshot(&self) -> bool {
        self.is_recent(self.liveness.last_chunk)
    }

    /// Whether a watching client is behind for a reason of its own. A connection with a small
    /// window can need longer than [`SETTLE`] for a long history. A client that picks members at
    /// random can pick a learner again and again.
    pub(crate) fn awaits_watcher(&self) -> bool {
        (0..self.watchers.len()).filter(|client| !self.has_stopped_reading(*client)).any(|client| {
            let process = self.members[self.watchers[client].member].process.as_ref();
            let refused = process.is_some_and(|process| process.is_learner()).then_some(self.now);
            self.is_recent(refused.or(self.streams[client].last_events))
                && self.missing_events(client).is_some()
        })
    }

    /// Whether the archive is catching up without pauses. Simulated objects are small, so a backlog
    /// of large values can take longer than [`SETTLE`].
    pub(crate) fn fills_archive(&self) -> bool {
        self.is_recent(self.archive.is_written_without_pauses(self.now).then_some(self.now))
    }

    /// Whether a transfer that last advanced at this time may delay the end of the run.
    fn is_recent(&self, advanced: Option<Moment>) -> bool {
        let healed = self.liveness.healed;
        let is_late = healed.is_none_or(|healed| self.now.since(healed) > SETTLE + SNAPSHOT_MAX);
        !is_late && advanced.is_some_and(|advanced| self.now.since(advanced) < SNAPSHOT_PAUSE)
    }

    /// Checks V1 and V2.
    pub(crate) fn probe(&mut self) {
        if self.agrees_on_leader() {
            self.liveness.leader.get_or_insert(self.now);
        }
        let Some(healed) = self.liveness.healed else { return };
        let timeout = self.swarm.limits.election_timeout;
        // The time on the slowest clock, and a second for starts and connections.
        let slowest = timeout * RATE_TRUE as u32 / (RATE_TRUE as u32 * 5 / 6);
        let bound = slowest * 4 + Duration::from_secs(1);
        if self.liveness.leader.is_none() && self.now.since(healed) > bound {
            return self.broke("V1", format!("no leader that all know {bound:?} after healing"));
        }
        let bound = bound + PROMPT + self.swarm.work.patience;
        let since = self.liveness.last_chunk.map_or(healed, |last_chunk| last_chunk.max(healed));
        if self.liveness.write.is_none() && self.now.since(since) > bound {
            return self.broke("V2", format!("no write was answered {bound:?} after healing"));
        }
        if self.phase == Phase::Heal || self.liveness.write.is_none() {
            self.after(Duration::from_millis(50), Event::Probe);
        }
    }

    /// Whether all members know the same leader. An added member that was never started is left
    /// out: the operator starts it only when it has heard of the addition.
    fn agrees_on_leader(&self) -> bool {
        let members = self.model.members().keys().filter_map(|id| place_of(*id));
        let running = members
            .filter(|place| !self.is_given_up(*place) && !self.is_kept_apart(*place))
            .filter(|place| self.members.get(*place).is_none_or(|slot| slot.started));
        let statuses = running.map(|place| {
            let process = self.members.get(place)?.process.as_ref()?;
            Some(process.driver.output.status)
        });
        let statuses: Option<Vec<_>> = statuses.collect();
        statuses.is_some_and(|all| {
            let leaders = all.iter().filter(|status| status.role == Role::Leader).count();
            let first = all.first().and_then(|status| status.leader);
            leaders == 1 && first.is_some() && all.iter().all(|status| status.leader == first)
        })
    }

    /// Whether a member has an older copy of its disk, and may still be cut off from some members.
    fn is_kept_apart(&self, place: usize) -> bool {
        self.members.get(place).is_some_and(Slot::is_restored)
    }

    /// Whether a member has lost its data and has stopped. It cannot return, and the operator may
    /// have failed to replace it.
    fn is_given_up(&self, place: usize) -> bool {
        self.members.get(place).is_some_and(|slot| slot.wiped && slot.over)
    }

    /// V1: a member that is told to campaign does so before its turn ends, unless one of the
    /// reasons below excuses it. Otherwise each transfer of the leadership would take an election
    /// timeout.
    pub(crate) fn check_campaign(
        &mut self,
        member: usize,
        (process, term): (&Process, Term),
        facts: &[Fact],
    ) {
        let (status, node) = (process.driver.output.status, process.driver.node());
        // It must not campaign while it has entries to apply, because these may remove its vote.
        let applies = facts.iter().any(|fact| matches!(fact, Fact::Applied { .. }))
            || status.applied.index != status.commit;
        // It ignores the order while it asks for votes itself.
        let asked = facts.iter().any(
            |fact| matches!(fact, Fact::BecameRole { role: Role::Follower, term: at } if *at == term),
        );
        // A learner or a removed member has no vote.
        let state = process.driver.engine().snapshot();
        let voteless =
            status.role == Role::Learner || machine::is_removed(&state, member_id(member));
        let excused = applies || asked || node.is_installing() || voteless;
        if status.term == term && status.role == Role::Follower && !excused {
            self.broke("V1", format!("member {member} is told to campaign in {term} and does not"));
        }
    }

    /// Checks V2 to V5 at the end of the run.
    pub(crate) fn final_checks(&mut self) {
        if self.liveness.write.is_none() {
            self.broke("V2", "no write was answered after healing");
        }
        let members: Vec<usize> =
            self.model.members().keys().filter_map(|id| place_of(*id)).collect();
        for member in
            members.into_iter().filter(|member| !self.is_given_up(*member)).collect::<Vec<_>>()
        {
            let Some(process) = &self.members[member].process else {
                self.broke("V3", format!("member {member} is down"));
                continue;
            };
            let (status, open_requests) = (process.driver.output.status, process.open_requests);
            let (applied, log) = (status.applied.index.0, self.log.len());
            if applied as usize != log {
                self.broke("V3", format!("member {member} has applied {applied} of {log}"));
            }
            if open_requests.is_overdue(self.now) {
                let pending = status.pending;
                self.broke("V4", format!("member {member} owes {pending} answers"));
            }
        }
        let listening =
            (0..self.watchers.len()).filter(|client| !self.has_stopped_reading(*client));
        for client in listening.collect::<Vec<_>>() {
            if let Some(what) = self.missing_events(client) {
                self.broke("V5", what);
            }
        }
    }

    /// What a watching client still waits for.
    fn missing_events(&self, client: usize) -> Option<String> {
        let owed = self.watchers[client].watchers().find_map(|(spec, next)| {
            let mut changes = self.model.changes_from(next).iter();
            let missed = changes.find(|change| spec.wants(&change.key, change.delete))?;
            (next.0 > 0).then(|| (spec.id, next, missed.at, missed.key.clone()))
        });
        if let Some((id, next, at, key)) = owed {
            return Some(format!("watcher {id:?} waits at {next} for {key:?} at {at}"));
        }
        let watching = &self.watchers[client];
        let times = watching.unheard;
        (times > UNHEARD_MAX && watching.is_current(self.model.revision()))
            .then(|| format!("watching client {client} has asked {times} times how far it is"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SeedConfig;
    use crate::hardware::network::Quality;
    use crate::model::Model;
    use crate::world::RunOptions;

    #[test]
    fn only_who_was_started_must_know_the_leader() {
        let mut swarm = SeedConfig::draw(1);
        let spare = swarm.members;
        swarm.spares = 1;
        swarm.transport = None;
        swarm.peers = Quality::calm();
        swarm.rates = vec![RATE_TRUE; spare + 1];
        swarm.edges = vec![1; spare + 1];
        swarm.quotas.resize(spare + 1, None);
        let mut world = World::of(RunOptions::default(), swarm, Vec::new());
        world.prepare();
        while world.now < Moment(0).after(Duration::from_secs(5)) {
            let (when, event) = world.queue.pop().expect("the world goes on");
            world.now = when;
            world.handle(event);
        }
        assert!(world.agrees_on_leader());

        let mut all = world.genesis.clone();
        all.push(holdfast_core::api::response::Member { id: member_id(spare), ..all[0].clone() });
        world.model = Model::with_members(&all);
        assert!(world.agrees_on_leader(), "the added member waits for the operator");
        world.members[spare].started = true;
        assert!(!world.agrees_on_leader(), "it was started, and has not come up");
    }
}
