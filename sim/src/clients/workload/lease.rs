//! Requests for leases: grants, renewals, revocations, keys with leases, and leases that expire.
//!
//! In some seeds all clients also share one lease id. When a client learns that this lease has less
//! than a second left, it revokes the lease, and all others grant it again. So the log may contain
//! the new lease before the leader proposes the end of the old one.

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::Put;
use holdfast_core::id::LeaseId;
use holdfast_core::support::rng::Rng;

use super::Client;
use crate::config::{RngPurpose, SeedConfig, WorkMix};

/// The prefix of keys that are attached to leases.
pub(crate) const PREFIX: &str = "lease/";

/// The lease id that all clients share.
const SHARED: LeaseId = LeaseId(1);

/// Draws a client's requests for the shared lease, in seeds that have one. It has its own random
/// generator, so that other seeds are not affected.
#[derive(Debug)]
pub(super) struct Shared(Option<Rng>);

impl Shared {
    pub(super) fn new(swarm: &SeedConfig, number: usize) -> Shared {
        let rng = RngPurpose::Workload.rng(swarm.seed);
        let used = rng.fork(4_000).chance(30);
        Shared(used.then(|| rng.fork(4_001 + number as u64)))
    }
}

pub(crate) fn is_shared(id: i64) -> bool {
    id == SHARED.0
}

/// Draws a request for the shared lease, or `None`. Renewals are rare, so the lease mostly expires.
pub(super) fn draw_shared(client: &mut Client, mix: &WorkMix) -> Option<Query> {
    let rng = client.shared.0.as_mut()?;
    if !rng.chance(20) {
        return None;
    }
    let (id, what, ttl) = (SHARED, rng.below(100), rng.between(1, 2) as i64);
    Some(match what {
        0..=59 => Query::Write(Write::LeaseGrant { id, ttl }),
        60..=63 => Query::Write(Write::LeaseRevoke { id }),
        64..=65 => Query::LeaseKeepAlive { id },
        66..=79 => attach(client, mix, id),
        _ => Query::LeaseTimeToLive { id, keys: true },
    })
}

/// The next request of a client when the shared lease is about to expire.
pub(super) fn at_the_end(revokes: bool) -> Query {
    match revokes {
        true => Query::Write(Write::LeaseRevoke { id: SHARED }),
        false => Query::Write(Write::LeaseGrant { id: SHARED, ttl: 1 }),
    }
}

pub(super) fn draw(client: &mut Client, mix: &WorkMix) -> Query {
    let newest = client.leases.len().saturating_sub(4);
    let held = client.leases[newest..].to_vec();
    let Some(id) = held.get(client.rng.below(held.len().max(1) as u64) as usize).copied() else {
        return grant(client, mix);
    };
    let id = LeaseId(id);
    match client.rng.below(100) {
        0..=14 => grant(client, mix),
        15..=44 => Query::LeaseKeepAlive { id },
        45..=79 => attach(client, mix, id),
        80..=86 => Query::LeaseTimeToLive { id, keys: client.rng.chance(50) },
        87..=90 => Query::LeaseLeases,
        91..=93 => Query::Write(Write::LeaseRevoke { id }),
        // Reuses a lease id. The earlier lease may still exist, be about to expire, or have ended.
        94 => Query::Write(Write::LeaseGrant { id, ttl: mix.lease_ttl.0 }),
        _ => {
            // Nobody renews this lease from now on, so it must expire.
            client.lease_gone(id.0);
            Query::LeaseTimeToLive { id, keys: true }
        }
    }
}

fn grant(client: &mut Client, mix: &WorkMix) -> Query {
    client.grants += 1;
    let (low, high) = mix.lease_ttl;
    let ttl = client.rng.between(low as u64, high as u64) as i64;
    let own = (client.number as i64 + 1) * 1_000_000 + client.grants;
    let id = if client.rng.chance(20) { LeaseId::NONE } else { LeaseId(own) };
    Query::Write(Write::LeaseGrant { id, ttl })
}

fn attach(client: &mut Client, mix: &WorkMix, lease: LeaseId) -> Query {
    let key = format!("{PREFIX}{}/{}", lease.0, client.rng.below(4));
    let value = client.value(mix.value_bytes_max.min(64));
    Query::Write(Write::Put(Put { key: key.into(), value, lease, ..Put::default() }))
}
