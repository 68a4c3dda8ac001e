//! Runs a cluster without clients and without a schedule of faults. A script sends the requests,
//! causes the faults, and waits for their effects.

mod distance;
pub mod runs;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::Query;
use holdfast_core::api::request::{Op, Put};
use holdfast_core::api::response::Member;
use holdfast_core::api::status::Role;
use holdfast_core::id::Position;
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::{Store, View};
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::auth::Credential;
use holdfast_member::driver::{Driver, DriverInput};
use holdfast_member::edge::{Arrival, CallQuery, Edge, HashChecks};
use holdfast_member::restore::{NewState, copy};

use super::report::Report;
use super::{RunOptions, World};
use crate::cluster::endpoint::Endpoint;
use crate::cluster::slot::{OWN_CALL, Slot};
use crate::config::{SeedConfig, WorkMix, member_id};
use crate::faults::links_around;
use crate::hardware::clock::RATE_TRUE;
use crate::hardware::disk::Latency;
use crate::hardware::network::Quality;
pub(super) use crate::laws::Verdict;

/// The longest wait for something that a healthy cluster does.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

pub(super) const STEP: Duration = Duration::from_millis(50);

/// The pause after which the operator repeats a request.
pub(super) const REPEAT: Duration = Duration::from_millis(500);

/// The settings of a seed, without clients and with good links and clocks.
pub fn quiet(seed: u64, members: usize, spares: usize) -> SeedConfig {
    let (mut drawn, places) = (SeedConfig::draw(seed), members + spares);
    // Scenarios limit the retained log only by its number of entries.
    drawn.limits.catchup_bytes = None;
    SeedConfig {
        members,
        spares,
        chaos: Duration::from_secs(3600),
        peers: Quality::calm(),
        clients: Quality::calm(),
        latency: Latency { stalls: 0, ..drawn.latency },
        rates: vec![RATE_TRUE; places],
        quotas: vec![None; places],
        edges: vec![1; places],
        work: WorkMix { clients: 0, watchers: 0, places, ..drawn.work },
        transport: None,
        hash_checks: HashChecks::default(),
        ..drawn
    }
}

/// As [`quiet`], and without an archive.
pub(super) fn bare(seed: u64, members: usize, spares: usize) -> SeedConfig {
    SeedConfig { archives: false, ..quiet(seed, members, spares) }
}

pub(super) struct Scenario {
    pub world: World,
}

pub fn put(key: &str) -> Op {
    Op::Put(put_of(key, "v"))
}

pub(crate) fn put_of(key: &str, value: impl Into<Bytes>) -> Put {
    Put { key: key.to_owned().into(), value: value.into(), ..Put::default() }
}

/// A value that cannot be compressed.
pub(super) fn noise(bytes: usize, rng: &mut Rng) -> Bytes {
    (0..bytes).map(|_| rng.below(256) as u8).collect()
}

/// The log position that a restored state gets.
const RESTORED_AT: Position = Position::new(1, 1);

fn import(from: &dyn View, into: &mut dyn Store, members: &[Member]) {
    let target = NewState { at: RESTORED_AT, members, removed: &[], bump: None };
    copy::import(from, &target, into, &mut |_, _| ()).expect("the disks work");
}

pub(super) fn backup_of(state: &dyn View, founders: &[Member]) -> MemoryStore {
    let mut backup = MemoryStore::default();
    import(state, &mut backup, founders);
    backup
}

/// Restores a backup onto the empty disk of one of the founders.
pub(super) fn restore_onto(
    slot: &mut Slot,
    backup: &MemoryStore,
    config: &SeedConfig,
    founders: &[Member],
) {
    let mut store = slot.begin_restored(config, RESTORED_AT);
    import(backup, &mut store, founders);
    machine::mark_restored(&mut store);
    let voters = founders.iter().map(|member| member.id).collect();
    store
        .finish(SnapshotMeta { at: RESTORED_AT, voters, learners: Vec::new() })
        .expect("the disk works");
}

impl Scenario {
    pub(super) fn start(options: RunOptions, config: SeedConfig) -> Scenario {
        let mut world = World::of(options, config, Vec::new());
        world.prepare();
        Scenario { world }
    }

    /// Plays a script while only `law` is checked. An error of the script breaks that law.
    pub(super) fn play(
        law: &'static str,
        options: &RunOptions,
        config: SeedConfig,
        script: impl FnOnce(&mut Scenario) -> Verdict,
    ) -> Scenario {
        let mut scenario =
            Scenario::start(RunOptions { only: Some(law), ..options.clone() }, config);
        if let Err(what) = script(&mut scenario) {
            scenario.world.cx.broke(law, what);
        }
        *scenario.world.cx.counts.compared.entry("scripts:verdicts").or_default() += 1;
        scenario
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.world.cx.now().after(time);
        while let Some(event) = self.world.cx.next_event(end) {
            self.world.handle(event);
        }
    }

    /// Adds the trace, the comparisons and the violations to the report of the seed's main run. `name`
    /// names this run in messages.
    pub(super) fn finish(self, name: &str, report: &mut Report) {
        report.add_scripted(name, self.world.finish());
    }

    /// Calls `ask` with the first edge of a member.
    pub(super) fn ask(
        &mut self,
        member: Option<usize>,
        ask: impl FnOnce(&mut Edge, Instant, &mut Vec<DriverInput>),
    ) {
        let Some(member) = member else { return };
        let slot = &mut self.world.cluster[member];
        let now = slot.clock.read(self.world.cx.now());
        if let Some(process) = slot.process.as_mut().filter(|process| process.has_state()) {
            let inbox = &mut process.inbox;
            // The driver needs an edge's requests in order, so those that its services still hold
            // go first.
            if let Endpoint::Grpc(server) = &mut process.edges.first {
                server.collect(inbox, self.world.cx.verifier.requests_mut());
            }
            process.edges.first.with_edge(|edge| ask(edge, now, inbox));
            self.world.cluster.wake_soon(member, &mut self.world.cx);
        }
    }

    /// Passes a request directly to a member's edge, even if the member accepts no new connections.
    pub(super) fn propose(&mut self, member: impl Into<Option<usize>>, op: Op) {
        self.ask(member.into(), |edge, now, inbox| edge.propose(now, OWN_CALL, op, inbox));
    }

    pub(super) fn query(
        &mut self,
        member: impl Into<Option<usize>>,
        query: Query,
        arrival: Arrival,
    ) {
        let asked = CallQuery { call: OWN_CALL, query, by: Credential::None };
        self.ask(member.into(), |edge, now, inbox| edge.take_query(now, asked, arrival, inbox));
    }

    pub(super) fn move_leader(&mut self, to: usize) {
        self.query(self.leader(), Query::MoveLeader { to: member_id(to) }, Arrival::default());
    }

    pub(super) fn crash(&mut self, member: usize, power: bool, lasts: Duration) {
        self.world.faults().crash(member, power, lasts);
    }

    /// Leaves a disk only this much free space.
    pub(super) fn limit_disk(&mut self, member: usize, free_bytes: u64) {
        self.world.faults().limit_disk(member, free_bytes);
    }

    /// Cuts all links of a member, and returns them.
    pub(super) fn cut_off(&mut self, member: usize) -> Vec<(usize, usize)> {
        let links = links_around(member, &self.world.cluster);
        self.world.cluster.cut(&links);
        links
    }

    /// The driver of a member that runs.
    pub(super) fn driver(&self, member: usize) -> Option<&Driver> {
        self.world.cluster[member].process.as_ref().map(|process| &process.driver)
    }

    pub(super) fn leads(&self, member: usize) -> bool {
        self.world.cluster[member].status().is_some_and(|status| status.role == Role::Leader)
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..self.world.cluster.len()).find(|member| self.leads(*member))
    }

    /// The membership changes that were accepted after the first `seen` commands. Advances `seen`.
    pub(super) fn changes_since(&self, seen: &mut usize) -> Vec<MemberChange> {
        let steps = &self.world.cx.model().steps()[*seen..];
        *seen += steps.len();
        let changes = steps.iter().filter_map(|step| match &step.op {
            Op::Member(change) if step.verdict.is_ok() => Some(change.clone()),
            _ => None,
        });
        changes.collect()
    }

    pub(super) fn write(&mut self, member: usize, key: &str) -> Verdict {
        self.repeat_until(member, &put(key), |scenario| scenario.has(member, key))
    }

    pub(super) fn has(&self, member: usize, key: &str) -> bool {
        self.driver(member).is_some_and(|it| it.engine().snapshot().row(key.as_bytes()).is_some())
    }

    pub(super) fn know_births(&mut self, members: Range<usize>) -> Verdict {
        let knows = |scenario: &Scenario, member: usize| {
            let slot = &scenario.world.cluster[member];
            let births = &slot.admission.membership().births;
            slot.process.is_some() && members.clone().all(|of| births.contains_key(&member_id(of)))
        };
        self.wait(PATIENCE, "the births", |scenario| {
            members.clone().all(|one| knows(scenario, one))
        })
    }

    /// Requires that these members have never stopped by themselves, and that they receive `key`.
    pub(super) fn must_continue(&mut self, members: Range<usize>, key: &str) -> Verdict {
        let have = |scenario: &Scenario| members.clone().all(|member| scenario.has(member, key));
        let waited = self.wait(PATIENCE, &format!("{key:?} on the members {members:?}"), have);
        let mut slots = members.map(|member| &self.world.cluster[member]);
        match slots.find(|slot| slot.halt.is_some() || slot.failures > 0) {
            Some(slot) => Err(format!("m{} must go on, and ends: {:?}", slot.number, slot.halt)),
            None => waited,
        }
    }

    /// Repeats a request until it has had its effect.
    pub(super) fn repeat_until(
        &mut self,
        member: usize,
        op: &Op,
        is_done: impl Fn(&Scenario) -> bool,
    ) -> Verdict {
        let end = self.world.cx.now().after(PATIENCE);
        while !is_done(self) {
            if self.world.cx.now() >= end {
                let halt = &self.world.cluster[member].halt;
                return Err(format!("m{member} does not carry out {op:?}; its end: {halt:?}"));
            }
            self.propose(member, op.clone());
            drop(self.wait(REPEAT, "", &is_done));
        }
        Ok(())
    }

    pub(super) fn wait(
        &mut self,
        most: Duration,
        what: &str,
        is_done: impl Fn(&Scenario) -> bool,
    ) -> Verdict {
        let end = self.world.cx.now().after(most);
        while !is_done(self) {
            if self.world.cx.now() >= end {
                return Err(format!("the operator has waited {most:?} for {what}"));
            }
            self.run_for(STEP);
        }
        Ok(())
    }
}
