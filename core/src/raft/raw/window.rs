//! Bounds the appends in flight to a follower by their bytes.
//!
//! The crate counts them: each append takes one slot of the follower's window until it is acknowledged.
//! Over a long distance, small appends would fill that window, and further entries would wait.
//!
//! Laws:
//!  1. A full window keeps only the slots that its entries would need as appends of the largest size.
//!  2. An entry counts as at least a part of a slot, so the number of entries in flight is bounded, too.
//!  3. Entries that were read back from the disk keep their slots. Their appends are large anyway.
//!
//! Worked example: 64 appends with one put each fill the 64 slots. They fit into one append, so 63 slots
//! become free.

use raft::{Progress, ProgressState};

use super::Raw;
use crate::id::Index;

/// A slot has room for this many empty entries (law 2).
const SLOT_ENTRIES: usize = 1024;

impl Raw {
    /// Frees the slots that full windows do not need, and sends the entries that have waited for them.
    pub(super) fn free_unused_slots(&mut self) {
        let is_full = |it: &Progress| it.state == ProgressState::Replicate && it.ins.full();
        let full = self.0.raft.prs().iter().filter(|(_, it)| is_full(it));
        let needs = full.filter_map(|(peer, it)| Some((*peer, self.needed_slots(it)?)));
        for (peer, needed) in needs.collect::<Vec<_>>() {
            let last = self.last_index();
            let Some(progress) = self.0.raft.mut_prs().get_mut(peer) else { continue };
            while progress.ins.count() > needed {
                progress.ins.free_first_one();
            }
            if progress.next_idx <= last.0 {
                self.0.raft.send_append(peer);
            }
        }
    }

    fn needed_slots(&self, progress: &Progress) -> Option<usize> {
        let (log, slot_bytes) = (self.log(), self.0.raft.max_msg_size as usize);
        let (first, next) = (Index(progress.matched + 1), Index(progress.next_idx));
        let older = log.bytes_from(first)?.saturating_sub(log.bytes_from(next)?);
        let sent = self.new_entries().iter().filter(|entry| entry.index < next.0);
        let bytes = older + sent.map(|entry| entry.data.len()).sum::<usize>();
        let entries = next.0.saturating_sub(first.0) as usize;
        Some(bytes.div_ceil(slot_bytes).max(entries.div_ceil(SLOT_ENTRIES)))
    }
}
