//! A short run in which some clients flood a member with writes, for law F1.
//!
//! Three connections each send many writes at
//! once to one member. A quiet client writes right after them, in one of three ways. The revisions of
//! the keys show how many writes of the flood it has waited for, so the law needs no clock.
//!
//! Worked example: the flood has 375 puts of 16,000 bytes below `/flood/events/`. A put below
//! `/flood/leases/` follows on one of the same connections. At most 184 puts of the flood may be
//! applied before it, and no put of the flood may be refused.

pub(super) mod hoarders;

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::KeyRange;
use holdfast_core::limits::Limits;
use holdfast_core::store::View;
use holdfast_member::edge::Arrival;
use holdfast_net::call::ConnectionId;
use holdfast_storage::engine::Sizes;

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, Scenario, Verdict, bare, put_of};
use crate::config::{SeedConfig, StorageMix};
use crate::hardware::disk::Latency;

pub(super) const LAW: &str = "F1";
const MEMBERS: usize = 3;
const CONNECTIONS: u64 = 3;

/// The size of the flood, and the most bytes of it that may go before the quiet client's write.
/// Each write counts as the size of its value plus [`WRITE_BYTES`].
const FLOOD_BYTES: usize = 6 << 20;
const AHEAD_BYTES_MAX: usize = 3 << 20;
const WRITE_BYTES: usize = 1 << 10;

/// The connection, key and value size for each kind of quiet client. The last value is too large
/// for the capacity that the edge reserves for small writes.
const QUIET: [(u64, &str, usize); 3] = [
    (CONNECTIONS + 1, "/flood/events/quiet", 100),
    (1, "/flood/leases/quiet", 100),
    (CONNECTIONS + 1, "/flood/events/quiet-and-large", 100_000),
];

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    let drawn = bare(options.seed, MEMBERS, 0);
    // The small sizes of other runs would make this one slow.
    let config = SeedConfig {
        limits: Limits {
            unsaved_bytes_max: 16 << 20,
            checkpoint_bytes: 4 << 20,
            ..Limits::default()
        },
        storage: StorageMix { sizes: Sizes::default(), segment_bytes: 4 << 20, ..drawn.storage },
        latency: Latency { spread: Duration::from_millis(1), ..drawn.latency },
        ..drawn
    };
    let scenario = Scenario::play(LAW, options, config, Scenario::flood);
    scenario.finish("the run with a flood of writes", report);
}

impl Scenario {
    fn flood(&mut self) -> Verdict {
        let mut rng = self.world.cx.chance.fork(1);
        let member = rng.below(MEMBERS as u64) as usize;
        let value_bytes = [2_000, 16_000, 300_000][rng.below(3) as usize];
        let writes = FLOOD_BYTES / (value_bytes + WRITE_BYTES);
        self.know_births(0..MEMBERS)?;
        self.write(member, "before")?;
        let before = self.revision_of(member, "before")?;
        let value = Bytes::from(vec![7; value_bytes]);
        for number in 0..writes as u64 {
            let key = format!("/flood/events/{number}");
            self.put_over(member, 1 + number % CONNECTIONS, &key, value.clone());
        }
        for (connection, key, bytes) in QUIET {
            self.put_over(member, connection, key, vec![7; bytes].into());
        }
        let all = KeyRange::from_wire("/flood/".into(), "/flood0".into());
        self.wait(PATIENCE, "all writes of the flood", |scenario| {
            let keys = scenario.driver(member).map(|it| it.engine().snapshot().count(&all));
            keys == Some((writes + QUIET.len()) as u64)
        })?;
        let most = AHEAD_BYTES_MAX / (value_bytes + WRITE_BYTES) + QUIET.len();
        for (_, key, _) in QUIET {
            let ahead = self.revision_of(member, key)? - before - 1;
            if ahead > most as i64 {
                return Err(format!("{key} has waited for {ahead} of {writes} writes of a flood"));
            }
        }
        Ok(())
    }

    fn put_over(&mut self, member: usize, connection: u64, key: &str, value: Bytes) {
        let connection = ConnectionId { number: connection, client: None };
        let arrival = Arrival { connection, ..Arrival::default() };
        self.query(member, Query::Write(Write::Put(put_of(key, value))), arrival);
    }

    fn revision_of(&self, member: usize, key: &str) -> Result<i64, String> {
        let row = self.driver(member).and_then(|it| it.engine().snapshot().row(key.as_bytes()));
        row.map(|row| row.modified.main.0).ok_or(format!("m{member} lacks {key}"))
    }
}
