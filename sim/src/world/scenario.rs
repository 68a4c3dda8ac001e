//! Runs a cluster without clients and without a schedule of faults. A script sends the requests,
//! causes the faults, and waits for their effects.

pub mod runs;

use std::ops::Range;
use std::time::Duration;

use holdfast_core::api::request::{Op, Put};
use holdfast_core::api::response::Member;
use holdfast_core::id::{LeaseId, Position};
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::mvcc::memory_store::MemoryStore;
use holdfast_core::store::{Store, View};
use holdfast_core::time::Instant;
use holdfast_member::driver::DriverInput;
use holdfast_member::edge::{Edge, HashChecks};
use holdfast_member::restore::{NewState, copy};

use super::report::Report;
use super::{RunOptions, World};
use crate::cluster::endpoint::Endpoint;
use crate::cluster::slot::{OWN_CALL, Slot};
use crate::config::{SeedConfig, WorkMix, member_id};
use crate::hardware::clock::RATE_TRUE;
use crate::hardware::disk::Latency;
use crate::hardware::network::Quality;

/// `Err` says how a law was broken.
pub(super) type Verdict = Result<(), String>;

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

pub(super) struct Scenario {
    pub world: World,
}

pub fn put(key: &str) -> Op {
    Op::Put(Put {
        key: key.to_owned().into(),
        value: "v".into(),
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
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

    pub(super) fn write(&mut self, member: usize, key: &str) -> Verdict {
        self.repeat_until(member, &put(key), |scenario| scenario.has(member, key))
    }

    pub(super) fn has(&self, member: usize, key: &str) -> bool {
        let process = self.world.cluster[member].process.as_ref();
        process
            .is_some_and(|process| process.driver.engine().snapshot().row(key.as_bytes()).is_some())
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
            self.ask(Some(member), |edge, now, inbox| {
                edge.propose(now, OWN_CALL, op.clone(), inbox)
            });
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
