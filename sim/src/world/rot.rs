//! Tests that three members find a wrong value on one of them by comparing hashes.
//!
//! While this member is down, the shipped engine opens its disk, changes the newest value of the
//! last checkpoint, and saves it. All checksums are right, and no digest in the log shows the
//! change. Only a comparison of the data can find it. Nobody writes the key again, so it stays
//! wrong.
//!
//! Leaves out faults and clients. In every seed, A2 checks that equal data cause no alarm.
//!
//! Worked example: the newest value of m1 is `sound`, and after its restart `soune`. At the next
//! comparison the leader raises the alarm CORRUPT for m1 and no other member, also if m1 leads.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::Query;
use holdfast_core::api::request::{Op, Put};
use holdfast_core::api::response::Alarm;
use holdfast_core::api::status::Role;
use holdfast_core::id::{LeaseId, MemberId, RevSub};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Change, Record, Row, Store, View};
use holdfast_core::time::Instant;
use holdfast_member::auth::Credential;
use holdfast_member::driver::DriverInput;
use holdfast_member::edge::{CallQuery, Edge, HashChecks};
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{Engine, EngineOptions};

use super::{RunOptions, World, member_id};
use crate::cluster::member::OWN_CALL;
use crate::config::{SeedConfig, WorkMix};
use crate::hardware::clock::RATE_TRUE;
use crate::hardware::disk::{Latency, SimDisk};
use crate::hardware::network::Quality;

/// The result of the test.
#[derive(Clone, Debug)]
pub struct Found {
    /// The member with the wrong value.
    pub rotten: MemberId,
    /// All alarms.
    pub alarms: BTreeSet<Alarm>,
    /// The time from the member's restart to the first alarm.
    pub after: Duration,
    /// Whether the member led at the first alarm.
    pub led: bool,
}

/// Corrupts the data of a member, and waits until the leader finds that by comparing hashes as
/// `checks` says. With `leads`, the corrupt member becomes the leader, unless it is found first.
///
/// # Panics
/// If a member panics, if there is an alarm before the data are corrupt, or if there is none within
/// `patience`.
pub fn compared(seed: u64, checks: HashChecks, leads: bool, patience: Duration) -> Found {
    let (mut world, rotten) = World::calm(seed, checks);
    world.write_for(Duration::from_secs(3));
    assert!(world.model.alarms().is_empty(), "nothing is wrong yet: {:?}", world.model.alarms());
    world.restart(rotten, true);
    let since = world.now;
    while world.model.alarms().is_empty() {
        assert!(world.now.since(since) < patience, "nobody notices that m{rotten} has rotted");
        if leads && world.leader() != Some(rotten) {
            world.let_lead(rotten);
        }
        world.write_for(Duration::from_millis(100));
    }
    let (after, led) = (world.now.since(since), world.leader() == Some(rotten));
    // Later comparisons could raise alarms for other members.
    world.write_for(patience);
    Found { rotten: member_id(rotten), alarms: world.model.alarms().clone(), after, led }
}

/// The results of a member that compares its hash with the others before it serves clients: first
/// with right data, and then with corrupt data.
///
/// # Panics
/// If a member panics, or gets no result.
pub fn compared_at_start(seed: u64) -> [Result<(), String>; 2] {
    let (mut world, member) = World::calm(seed, HashChecks::default());
    world.write_for(Duration::from_secs(3));
    [false, true].map(|rots| {
        world.restart(member, rots);
        world.ask(Some(member), |edge, _, _| edge.check_initially());
        for _ in 0..100 {
            world.pass(Duration::from_millis(100));
            let mut concluded = None;
            world.ask(Some(member), |edge, _, _| concluded = edge.take_conclusion());
            if let Some(concluded) = concluded {
                return concluded;
            }
        }
        panic!("member {member} comes to no conclusion")
    })
}

/// The settings of a seed, without clients and with good links and clocks.
pub(crate) fn quiet(seed: u64, members: usize, spares: usize) -> SeedConfig {
    let (drawn, places) = (SeedConfig::draw(seed), members + spares);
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

impl World {
    /// Starts three members, and waits for a leader. Also selects the member to corrupt. Sizes and
    /// slices come from the seed.
    fn calm(seed: u64, hash_checks: HashChecks) -> (World, usize) {
        let mut swarm = SeedConfig { hash_checks, ..quiet(seed, 3, 0) };
        swarm.limits.checkpoint_entries = 20;
        // Laws that compare data would end the run, so only P0 is checked.
        let options = RunOptions { seed, only: Some("P0"), ..RunOptions::default() };
        let mut world = World::of(options, swarm, Vec::new());
        world.prepare();
        while world.leader().is_none() {
            world.pass(Duration::from_millis(100));
        }
        (world, (seed % 3) as usize)
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now.after(time);
        while let Some((when, event)) = self.queue.pop_until(end) {
            self.now = when;
            self.handle(event);
            assert!(self.violation.is_none(), "{:?}", self.violation);
        }
        self.now = end;
    }

    fn leader(&self) -> Option<usize> {
        let leads = |place: &usize| {
            let process = self.members[*place].process.as_ref();
            process.is_some_and(|process| process.driver.output.status.role == Role::Leader)
        };
        (0..self.members.len()).find(leads)
    }

    /// Calls `ask` with the first edge of a member.
    pub(crate) fn ask(
        &mut self,
        member: Option<usize>,
        ask: impl FnOnce(&mut Edge, Instant, &mut Vec<DriverInput>),
    ) {
        let Some(member) = member else { return };
        let slot = &mut self.members[member];
        let now = slot.clock.read(self.now);
        if let Some(process) = &mut slot.process {
            let inbox = &mut process.inbox;
            process.edges.first.with_edge(|edge| ask(edge, now, inbox));
            self.wake_soon(member);
        }
    }

    /// Asks the leader to transfer the leadership to a member.
    fn let_lead(&mut self, member: usize) {
        let query = Query::MoveLeader { to: member_id(member) };
        let asked = CallQuery { call: OWN_CALL, query, by: Credential::None };
        self.ask(self.leader(), |edge, now, inbox| edge.ask(now, asked, inbox));
    }

    /// Writes new keys for some time. It also compacts if the members compare hashes of
    /// compactions, and only then: a starting member may have a state from before the last
    /// compaction, and the others could not tell it a hash of that state.
    fn write_for(&mut self, time: Duration) {
        let end = self.now.after(time);
        while self.now < end {
            let revision = self.model.revision();
            let compacts = self.swarm.hash_checks.compactions_every.is_some();
            let op = match revision.0 % 10 {
                9 if compacts && self.model.compacted() < revision => Op::Compact { revision },
                _ => Op::Put(Put {
                    key: format!("k/{}", self.now.0).into(),
                    value: Bytes::from_static(b"sound"),
                    lease: LeaseId::NONE,
                    prev_kv: false,
                    ignore_value: false,
                    ignore_lease: false,
                }),
            };
            self.ask(self.leader(), |edge, now, inbox| edge.propose(now, OWN_CALL, op, inbox));
            self.pass(Duration::from_millis(20));
        }
    }

    /// Restarts a member, and corrupts its data in between if `rots`.
    fn restart(&mut self, member: usize, rots: bool) {
        self.crash(member, false, Duration::from_millis(500));
        if rots {
            rot(&self.members[member].disk);
        }
        while self.members[member].process.is_none() || self.leader().is_none() {
            self.pass(Duration::from_millis(100));
        }
    }
}

/// Changes the last byte of the newest value in the last checkpoint.
fn rot(disk: &Arc<SimDisk>) {
    let identity = Engine::identity(&**disk).expect("a member that was stopped has its superblock");
    let opened = Engine::open(disk.clone(), identity, EngineOptions::default());
    let mut engine = opened.expect("it has a whole checkpoint");
    let (mark, mut newest) = (engine.mark(), None);
    let visited = engine.records(RevSub { main: mark.revision, sub: 0 }, &mut |record| {
        newest = Some(record.clone());
        ControlFlow::Continue(())
    });
    visited.expect("what was written can be read");
    let old = newest.expect("something was written before the checkpoint");
    let pair = KeyValue::decode(&old.kv).expect("a record holds a pair");
    let mut value = pair.value.to_vec();
    *value.last_mut().expect("no value is empty here") ^= 1;
    let (key, kv) = (Bytes::copy_from_slice(pair.key), KeyValue { value: &value, ..pair }.encode());
    // The engine never changes an existing record. So a new record with the next sub-revision
    // replaces it.
    let at = RevSub { sub: old.at.sub + 1, ..old.at };
    let row = Row { modified: at, ..engine.row(&key).expect("its newest record is that of a row") };
    let mut batch = Batch::new(mark);
    batch.push(Change::Write {
        key,
        row,
        record: Record { at, prev: Some(old.at), tombstone: false, kv },
    });
    engine.absorb(&mut batch);
    drop(engine.publish());
    let (meta, mut ops) = (engine.checkpoint().0, Vec::new());
    assert!(engine.begin_checkpoint(meta, Reclaim::Nothing, &mut ops), "nothing else runs");
    while !ops.is_empty() {
        for (token, op) in std::mem::take(&mut ops) {
            engine.completed(token.number, disk.perform(op), &mut ops);
        }
    }
    assert_eq!(engine.fault(), None, "the disk works");
}
