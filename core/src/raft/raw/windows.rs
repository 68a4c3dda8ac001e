//! Lets a follower have many small appends in flight, and only few large ones.
//!
//! The crate counts appends, and each forwarded proposal is one. A far follower, or one with a slow disk, would
//! use up the usual window with a few kilobytes, and later entries would wait for a second round.
//!
//! Laws:
//!  1. A window becomes *wide* when the follower acknowledges an entry, and the leader has sent it all entries.
//!  2. It becomes narrow again before the leader sends a large entry, or entries that have waited. So the
//!     bytes in flight stay below twice those of a narrow window.
//!
//! Worked example: a follower needs 3 s for a flush. It has 90 appends of 1 KiB in flight. An entry of 1 MiB
//! waits until fewer than 64 are left.

use raft::eraftpb::Message;

use super::Raw;

/// A wide window has this many times the appends of a narrow one, and each has at most that part of the bytes.
const WIDE: usize = 32;

impl Raw {
    pub(super) fn step_proposal(&mut self, message: Message) -> raft::Result<()> {
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        if bytes > self.0.raft.max_msg_size as usize / WIDE {
            for peer in std::mem::take(&mut self.1) {
                self.set_window(peer, self.0.raft.max_inflight);
            }
        }
        self.0.step(message)
    }

    /// Chooses the window of a follower that acknowledges a new entry.
    pub(super) fn fit_window(&mut self, peer: u64) {
        let raft = &self.0.raft;
        let has_all =
            raft.prs().get(peer).is_some_and(|it| it.next_idx > raft.raft_log.last_index());
        self.set_window(peer, raft.max_inflight * if has_all { WIDE } else { 1 });
    }

    pub(super) fn set_window(&mut self, peer: u64, appends: usize) {
        self.1.retain(|other| *other != peer);
        if let Some(progress) = self.0.raft.mut_prs().get_mut(peer) {
            progress.ins.set_cap(appends);
            self.1.extend((appends > self.0.raft.max_inflight).then_some(peer));
        }
    }
}
