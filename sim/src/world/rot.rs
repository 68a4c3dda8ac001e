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
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Alarm;
use holdfast_core::id::{MemberId, RevSub};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Change, Record, Row, Store, View};
use holdfast_member::edge::HashChecks;
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{Engine, EngineOptions};

use super::RunOptions;
use super::scenario::{Scenario, put_of, quiet};
use crate::config::{SeedConfig, member_id};
use crate::hardware::disk::SimDisk;

#[derive(Clone, Debug)]
pub struct Found {
    pub rotten: MemberId,
    pub alarms: BTreeSet<Alarm>,
    /// The time from the member's restart to the first alarm.
    pub after: Duration,
    /// Whether the member led at the first alarm.
    pub led: bool,
}

/// Corrupts a member's data, and waits until the leader detects that with the hash comparisons in
/// `checks`. With `leads`, the corrupt member becomes the leader, unless it is detected first.
///
/// # Panics
/// If a member panics, if there is an alarm before the data are corrupt, or if there is none within
/// `patience`.
pub fn compared(seed: u64, checks: HashChecks, leads: bool, patience: Duration) -> Found {
    let (mut scenario, rotten) = Scenario::calm(seed, checks);
    scenario.write_for(Duration::from_secs(3));
    let alarms = scenario.world.cx.model().alarms();
    assert!(alarms.is_empty(), "nothing is wrong yet: {alarms:?}");
    scenario.restart(rotten, true);
    let since = scenario.world.cx.now();
    while scenario.world.cx.model().alarms().is_empty() {
        let waited = scenario.world.cx.now().since(since);
        assert!(waited < patience, "nobody notices that m{rotten} has rotted");
        if leads && scenario.leader() != Some(rotten) {
            scenario.move_leader(rotten);
        }
        scenario.write_for(Duration::from_millis(100));
    }
    let (after, led) = (scenario.world.cx.now().since(since), scenario.leader() == Some(rotten));
    // Keeps running, to see whether later comparisons raise alarms for other members.
    scenario.write_for(patience);
    let alarms = scenario.world.cx.model().alarms().clone();
    Found { rotten: member_id(rotten), alarms, after, led }
}

/// Starts a member that compares its hash with its peers before it serves clients. Returns the
/// results with intact data and with corrupt data.
///
/// # Panics
/// If a member panics, or gets no result.
pub fn compared_at_start(seed: u64) -> [Result<(), String>; 2] {
    let (mut scenario, member) = Scenario::calm(seed, HashChecks::default());
    scenario.write_for(Duration::from_secs(3));
    [false, true].map(|rots| {
        scenario.restart(member, rots);
        scenario.ask(Some(member), |edge, _, _| edge.check_initially());
        for _ in 0..100 {
            scenario.pass(Duration::from_millis(100));
            let mut concluded = None;
            scenario.ask(Some(member), |edge, _, _| concluded = edge.take_conclusion());
            if let Some(concluded) = concluded {
                return concluded;
            }
        }
        panic!("member {member} comes to no conclusion")
    })
}

impl Scenario {
    /// Starts three members, waits for a leader, and selects the member to corrupt. The seed
    /// determines the storage sizes and the work per turn.
    fn calm(seed: u64, hash_checks: HashChecks) -> (Scenario, usize) {
        let mut swarm = SeedConfig { hash_checks, ..quiet(seed, 3, 0) };
        swarm.limits.checkpoint_entries = 20;
        // Laws that compare data would end the run, so only P0 is checked.
        let options = RunOptions { seed, only: Some("P0"), ..RunOptions::default() };
        let mut scenario = Scenario::start(options, swarm);
        while scenario.leader().is_none() {
            scenario.pass(Duration::from_millis(100));
        }
        (scenario, (seed % 3) as usize)
    }

    fn pass(&mut self, time: Duration) {
        self.run_for(time);
        assert_eq!(self.world.cx.verifier.violation(), None);
    }

    /// Writes new keys for some time. Compacts only if the members compare hashes at compactions.
    /// Otherwise a compaction could break the check at a start: the peers cannot hash a state from
    /// before their last compaction.
    fn write_for(&mut self, time: Duration) {
        let end = self.world.cx.now().after(time);
        while self.world.cx.now() < end {
            let revision = self.world.cx.model().revision();
            let compacts = self.world.cx.config.hash_checks.compactions_every.is_some();
            let op = match revision.0 % 10 {
                9 if compacts && self.world.cx.model().compacted() < revision => {
                    Op::Compact { revision }
                }
                _ => Op::Put(put_of(&format!("k/{}", self.world.cx.now().0), "sound")),
            };
            self.propose(self.leader(), op);
            self.pass(Duration::from_millis(20));
        }
    }

    /// Restarts a member, and corrupts its data in between if `rots`.
    fn restart(&mut self, member: usize, rots: bool) {
        self.crash(member, false, Duration::from_millis(500));
        if rots {
            rot(&self.world.cluster[member].disk);
        }
        while self.world.cluster[member].process.is_none() || self.leader().is_none() {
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
