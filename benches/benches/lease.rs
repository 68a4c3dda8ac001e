//! Measures the expiry of very many leases at the same time, each with a key, while one client
//! puts. It prints the time until all are revoked, and the times of the puts. Both include the disk
//! operations, which run between the turns.
//!
//! `cargo bench -p holdfast-benches --bench lease [-- LEASES]`; by default a hundred thousand
//! leases. The goal is 2 s, and no put slower than 50 ms, on a quiet machine.

#[expect(dead_code, reason = "shared with another bench")]
mod rig;

use std::time::{Duration, Instant};

use holdfast_core::api::query::{Query, Write};
use holdfast_core::id::LeaseId;
use holdfast_core::limits::Limits;
use holdfast_core::node::fact::Fact;
use holdfast_net::call::StreamId;

use rig::{Pieces, Rig, Times, put};

/// The number of requests in one turn.
const BATCH: i64 = 500;

/// The TTL of the leases in seconds. All leases are renewed once after the last grant.
const TTL: i64 = 60;
const VALUE_BYTES: usize = 64;

fn main() {
    let leases = std::env::args().filter_map(|word| word.parse().ok()).next().unwrap_or(100_000);
    let mut rig = Rig::new("bench-lease", Limits::default());
    for from in (0..leases).step_by(BATCH as usize) {
        let ids = from + 1..=(from + BATCH).min(leases);
        batch(
            &mut rig,
            ids.clone().map(|id| Query::Write(Write::LeaseGrant { id: LeaseId(id), ttl: TTL })),
        );
        batch(&mut rig, ids.map(|id| put(format!("/leased/{id}"), VALUE_BYTES, LeaseId(id))));
    }
    for from in (0..leases).step_by(BATCH as usize) {
        let ids = from + 1..=(from + BATCH).min(leases);
        batch(&mut rig, ids.map(|id| Query::LeaseKeepAlive { id: LeaseId(id) }));
    }
    println!("{leases} leases of {TTL} s with a key each, which end while the member stands still");
    std::thread::sleep(Duration::from_secs(TTL as u64 + 1));
    rig.pieces = Pieces::default();
    expire(&mut rig, leases as usize);
    rig.pieces.show("processor time of the turns");
}

fn expire(rig: &mut Rig, leases: usize) {
    rig.facts();
    let (mut puts, mut reported, mut began) = (Times::default(), 0, None);
    let mut under_way: Option<(StreamId, Instant)> = None;
    while reported < leases || left(rig) > 0 {
        let (call, since) = *under_way.get_or_insert_with(|| {
            (rig.ask(put("/other".into(), VALUE_BYTES, LeaseId::NONE)), Instant::now())
        });
        rig.turn();
        if let Some(answered) = rig.answers.remove(&call) {
            answered.expect("a put is not refused");
            under_way = None;
            if began.is_some() {
                puts.push(since.elapsed());
            }
        }
        let expired =
            rig.facts().iter().filter(|fact| matches!(fact, Fact::LeaseExpired { .. })).count();
        if expired > 0 {
            began.get_or_insert_with(Instant::now);
        }
        reported += expired;
    }
    let took = began.map_or(Duration::ZERO, |began| began.elapsed());
    println!("  from the first expiry to the last revocation: {took:.2?}");
    println!("  puts meanwhile, median / p99 / longest: {}", puts.show());
}

/// The number of leases in the published state. Read only after all expiries were reported.
fn left(rig: &Rig) -> usize {
    holdfast_core::machine::leases(rig.edge.snapshot()).len()
}

fn batch(rig: &mut Rig, queries: impl Iterator<Item = Query>) {
    let calls: Vec<StreamId> = queries.map(|query| rig.ask(query)).collect();
    for call in calls {
        rig.wait(call).expect("it is not refused");
    }
}
