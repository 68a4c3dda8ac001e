//! C3: a full member stays reachable while no majority can serve without it. Only deletes free its disk.
//!
//! Laws, from [`Run::grace`] after the majority is gone, for a new Go client that knows only this member:
//!  1. The client's deletes succeed if the member is alone, or was needed for the majority when its
//!     disk filled.
//!  2. The client's serializable reads succeed if the majority was lost after the disk filled. The
//!     member has missed entries then, and may have no room for them.
//!
//! Worked example: m0 is dead, and the disk of m1 fills. `etcdctl --endpoints m1 del` must succeed.

use std::time::Duration;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{DeleteRange, KeyRange, Range};
use holdfast_core::support::rng::Rng;

use super::trouble::Trouble;
use super::{Run, config};
use crate::world::RunOptions;
use crate::world::scenario::Verdict;

pub(super) const LAW: &str = "C3";

/// The time that `etcdctl` gives a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

/// The calls to each full member.
const CALLS: usize = 6;

pub(super) fn play(options: &RunOptions, mut rng: Rng) -> Run {
    let voters = if rng.chance(20) { 1 } else { 3 };
    let mut config = config(options.seed, voters, 0);
    // The deletes must fit into the rest of the log segment, and on some disks into the log's
    // reserved space. So both are made to hold many batches, as on a real member.
    (config.storage.segment_bytes, config.storage.reserve_bytes) = (512 << 10, 512 << 10);
    config.storage.segments_grow = false;
    Run::play(options, config, rng, LAW, |run| {
        (0..3 * CALLS).try_for_each(|_| run.must_put(0, 100))?;
        let first = run.rng.below(3) as usize;
        let [a, b, c] = [0, 1, 2].map(|offset| (first + offset) % voters);
        match (voters, run.rng.below(5)) {
            (1, _) => run.delete_at(&[a], a),
            (_, 0) => run.delete_at(&[a, b, c], a),
            (_, 1) => run.delete_at(&[a, b], c),
            (_, 2) => {
                let trouble = [Trouble::Dead, Trouble::Fenced, Trouble::Stalled];
                let trouble = trouble[run.rng.below(3) as usize];
                run.afflict(b, trouble, c)?;
                run.pause(run.grace());
                run.delete_at(&[a], c)
            }
            _ => run.read_after_majority_has_ended([a, b, c]),
        }
    })
}

impl Run {
    fn delete_at(&mut self, full: &[usize], writer: usize) -> Verdict {
        self.fill(full, writer)?;
        self.pause(self.grace());
        for (nth, member) in full.iter().enumerate() {
            self.must_reach(*member, |call| {
                let keys = KeyRange::single(format!("key/{:05}", 1 + nth * CALLS + call));
                Query::Write(Write::DeleteRange(DeleteRange { keys, prev_kv: false }))
            })?;
        }
        Ok(())
    }

    fn read_after_majority_has_ended(&mut self, [full, dying, writer]: [usize; 3]) -> Verdict {
        self.afflict(full, Trouble::Full, writer)?;
        self.pause(self.grace());
        self.afflict(dying, Trouble::Dead, writer)?;
        self.pause(self.grace());
        let read = Range { serializable: true, ..Range::of(KeyRange::single("key/00001")) };
        self.must_reach(full, |_| Query::Range(read.clone()))
    }

    fn must_reach(&mut self, member: usize, query: impl Fn(usize) -> Query) -> Verdict {
        let client = self.add_client([member]);
        for call in 0..CALLS {
            self.count(LAW);
            self.call(client, query(call), COMMAND_TIMEOUT).map_err(|why| {
                format!("the full m{member} is needed, and {:?} fails: {why}", query(call))
            })?;
        }
        Ok(())
    }
}
