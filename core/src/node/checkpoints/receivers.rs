//! Keeps the leader's log for followers that get a snapshot, so that one snapshot is enough.
//!
//! Laws:
//!  1. The log keeps what such a follower lacks, from the offer until the follower needs no more than
//!     the entries that are kept for any follower.
//!  2. These entries take at most `snapshot_log_bytes`, and less than the disk had free at the last
//!     checkpoint. A follower that lacks more needs another snapshot anyway, so nothing is kept for it.
//!  3. Nothing is kept after a failed transfer, because the next one has the newest checkpoint.
//!
//! Worked example: n3 gets the snapshot at 1,000. The checkpoints at 2,000 and 3,000 drop no entry after
//! 1,000. When n3 has reached 2,500, the next tick drops the entries up to there.

use std::collections::BTreeMap;

use super::recent::RecentEntries;
use crate::id::{Index, MemberId};
use crate::limits::Limits;

/// The log leaves disk room for this many checkpoints, since only a checkpoint reads the free space.
const SPARED_CHECKPOINTS: u64 = 8;

#[derive(Debug, Default)]
pub(in crate::node) struct SnapshotReceivers {
    /// The last entry that each follower has, or will have with its snapshot.
    reached: BTreeMap<MemberId, Index>,
    pub(super) recent: RecentEntries,
    /// The free space of the log's volume, if it is known.
    pub free_bytes: Option<u64>,
}

impl SnapshotReceivers {
    pub(crate) fn offered(&mut self, to: MemberId, snapshot: Index) {
        self.reached.insert(to, snapshot);
    }

    pub(crate) fn forget(&mut self, follower: MemberId) {
        self.reached.remove(&follower);
    }

    /// The index after which the log must be kept for followers that get a snapshot, if any. `matched`
    /// gives the end of a follower's log, or `None` if nothing is to be kept for that follower.
    pub(super) fn needed_after(
        &mut self,
        commit: Index,
        limits: &Limits,
        matched: impl Fn(MemberId) -> Option<Index>,
    ) -> Option<Index> {
        let spared = limits.checkpoint_bytes.saturating_mul(SPARED_CHECKPOINTS);
        let room = self.free_bytes.map_or(u64::MAX, |free| free.saturating_sub(spared));
        let caught_up = Index(commit.0.saturating_sub(limits.catchup_entries));
        self.reached.retain(|follower, reached| {
            let Some(matched) = matched(*follower) else { return false };
            *reached = matched.max(*reached);
            let fits = self.recent.bytes_after(*reached).is_some_and(|bytes| bytes <= room);
            fits && matched < caught_up.max(*reached)
        });
        self.reached.values().copied().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each step (commit index, end of the follower's log), returns the index after which the log is
    /// kept; 0 if nothing is kept. The snapshot is at 10, each entry has a byte, and 50 bytes may be kept.
    fn needed<const N: usize>(free_bytes: Option<u64>, steps: [(u64, u64); N]) -> [u64; N] {
        let limits = Limits { checkpoint_bytes: 1, catchup_entries: 5, ..Limits::default() };
        let (mut receivers, mut applied) =
            (SnapshotReceivers { free_bytes, ..Default::default() }, 0);
        receivers.offered(MemberId(3), Index(10));
        steps.map(|(commit, matched)| {
            (applied + 1..=commit).for_each(|index| receivers.recent.push(Index(index), 1, 50));
            applied = commit;
            receivers
                .needed_after(Index(commit), &limits, |_| Some(Index(matched)))
                .unwrap_or_default()
                .0
        })
    }

    #[test]
    fn the_log_stays_until_the_follower_has_caught_up() {
        assert_eq!(
            needed(None, [(10, 9), (30, 10), (70, 25), (80, 75), (90, 75)]),
            [10, 10, 25, 0, 0]
        );
    }

    #[test]
    fn no_log_is_kept_for_a_follower_beyond_the_byte_limit_or_the_free_space() {
        assert_eq!(needed(None, [(50, 0), (70, 0), (71, 40)]), [10, 0, 0]);
        assert_eq!(needed(Some(30), [(30, 0), (35, 0)]), [10, 0]);
    }
}
