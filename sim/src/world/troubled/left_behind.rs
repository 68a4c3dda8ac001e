//! C5: the member whose disk has filled first serves again after the operator has deleted and compacted.
//!
//! The data outgrow the smallest of three disks, and the other two members go on. The operator deletes most
//! keys. The rest fits on the small disk, but not beside the member's outdated state. The disk never grows.
//! In half of the runs, members lose their power while the member returns.
//!
//! Worked example: m2 has room for 1 MiB of the 1.5 MiB that are written. 0.3 MiB are left after the
//! compaction. A Go client that knows only m2 must be able to put again.

use std::time::Duration;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{DeleteRange, KeyRange, Op};
use holdfast_core::support::rng::Rng;

use super::{BALLAST_BYTES, Run, config};
use crate::world::RunOptions;
use crate::world::scenario::{PATIENCE, REPEAT, Verdict, put_of};

pub(super) const LAW: &str = "C5";

const VOTERS: usize = 3;
const FREE_BYTES: usize = 1 << 20;

/// The number of keys that are written, and the number that the operator keeps.
const KEYS: usize = FREE_BYTES * 3 / 2 / BALLAST_BYTES;
const KEPT_KEYS: usize = KEYS / 5;

/// The number of puts that the member must serve at the end.
const PUTS: usize = 8;

pub(super) fn play(options: &RunOptions, rng: Rng) -> Run {
    let mut config = config(options.seed, VOTERS, 0);
    // A real member derives these sizes from its volume.
    config.storage.segment_bytes = 64 << 10;
    let limits = &mut config.limits;
    (limits.checkpoint_bytes, limits.snapshot_log_bytes) = (128 << 10, 128 << 10);
    (limits.catchup_bytes, limits.snapshot_garbage_bytes) = (Some(128 << 10), Some(32 << 10));
    limits.garbage_bytes = limits.garbage_bytes.min(32 << 10);
    Run::play(options, config, rng, LAW, |run| {
        let small = run.rng.below(VOTERS as u64) as usize;
        let writer = (small + 1) % VOTERS;
        run.scenario.limit_disk(small, FREE_BYTES as u64);
        (0..KEYS).try_for_each(|_| run.must_put(writer, BALLAST_BYTES))?;
        if run.scenario.world.cx.counts.refused == 0 {
            return Err(format!("the disk of m{small} has refused nothing"));
        }
        run.free_space(writer)?;
        if run.rng.chance(50) {
            run.cut_power(small);
        }
        run.must_serve_again(small, writer)
    })
}

impl Run {
    fn free_space(&mut self, writer: usize) -> Verdict {
        let first = format!("key/{KEPT_KEYS:05}");
        let keys = KeyRange::from_wire(first.into(), "key0".into());
        let client = self.add_client([writer]);
        let delete = Write::DeleteRange(DeleteRange { keys, prev_kv: false });
        let revision = self.call(client, Query::Write(delete), PATIENCE)?;
        let compact = Write::Compact { revision, physical: true };
        self.call(client, Query::Write(compact), PATIENCE).map(drop)
    }

    /// Cuts the power of one machine at a time: mostly the one with the small disk, and often while
    /// it has no state.
    fn cut_power(&mut self, small: usize) {
        for _ in 0..3 {
            let pause = Duration::from_millis(self.rng.below(4_000));
            self.wait(pause, |run| run.scenario.world.cluster[small].has_discarded_state);
            let pause = Duration::from_millis(self.rng.below(100));
            self.pause(pause);
            let member = self.choose(&[small, small, small, 0, 1, 2]);
            self.scenario.crash(member, true, REPEAT / 5);
            self.pause(REPEAT);
        }
    }

    /// Requires that the member with the small disk serves again, while other clients keep writing.
    fn must_serve_again(&mut self, small: usize, writer: usize) -> Verdict {
        let (client, end) = (self.add_client([small]), self.now().after(PATIENCE * 2));
        let mut taken = 0;
        while taken < PUTS {
            self.scenario.propose(writer, Op::Put(put_of("busy", "v")));
            let query = Query::Write(Write::Put(put_of("again", "v")));
            match self.call(client, query, REPEAT) {
                Ok(_) => {
                    self.count(LAW);
                    taken += 1;
                }
                Err(why) if self.now() >= end => {
                    let disk = &self.scenario.world.cluster[small].disk;
                    let (used, capacity) = (disk.used(), disk.capacity());
                    return Err(format!(
                        "m{small} uses {used} of {capacity} bytes, and a put still fails: {why}"
                    ));
                }
                Err(_) => self.pause(REPEAT / 5),
            }
        }
        Ok(())
    }
}
