//! Keeps a leader from sending entries again that are still on their way.
//!
//! The crate stops sending to a follower after the first append of a probe, and when its window of
//! appends is full. Each answer to a heartbeat lifts that stop. But such an answer may be older than the
//! appends, so a slow link would get them again for each heartbeat and each read.
//!
//! Laws:
//!  1. While sending is stopped, an answer to a heartbeat causes only an append without entries. That
//!     append follows the others on the connection, so its answer shows whether they have arrived.
//!  2. If that answer shows that the first append of a probe is lost, the probe ends, because the logs
//!     are known to match. The window then has one append until the follower acknowledges a new entry.
//!     So a follower that drops entries does not get a whole window of them each time.
//!
//! Worked example: n3 has the entries up to 9. The leader sends 10 to 20, which takes two seconds. Five
//! answers to earlier heartbeats cause five empty appends after entry 9. n3 acknowledges 20 first.

use raft::eraftpb::Message;
use raft::{ProgressState, StateRole};

use super::Raw;

impl Raw {
    /// Handles an answer to a heartbeat. If sending is stopped, only an empty append follows (law 1).
    pub(super) fn step_heartbeat_response(&mut self, message: Message) -> raft::Result<()> {
        let peer = message.from;
        // A follower that has refused entries which it had acknowledged needs entries, not an empty
        // append.
        let is_stopped = |it: &&raft::Progress| it.is_paused() && it.next_idx > it.matched;
        let Some(before) = self.0.raft.prs().get(peer).filter(is_stopped).cloned() else {
            return self.0.step(message);
        };
        self.log_mut().withholds_entries = true;
        let stepped = self.0.step(message);
        self.log_mut().withholds_entries = false;
        let leads = self.state() == StateRole::Leader;
        if let Some(progress) = self.0.raft.mut_prs().get_mut(peer)
            && leads
            && (progress.state, progress.next_idx) == (before.state, before.next_idx)
        {
            (progress.paused, progress.ins) = (before.paused, before.ins);
        }
        stepped
    }

    /// Handles an answer to an append. Ends a probe whose first append is lost (law 2).
    pub(super) fn step_append_response(&mut self, message: Message) -> raft::Result<()> {
        let (raft, peer) = (&mut self.0.raft, message.from);
        let is_accepted =
            !message.reject && message.term == raft.term && raft.state == StateRole::Leader;
        let window = raft.max_inflight;
        let Some(progress) = raft.mut_prs().get_mut(peer).filter(|_| is_accepted) else {
            return self.0.step(message);
        };
        let is_lost = progress.state == ProgressState::Probe
            && progress.paused
            && (progress.matched, progress.next_idx) == (message.index, message.index + 1);
        if is_lost {
            progress.become_replicate();
            progress.ins.set_cap(1);
            raft.send_append(peer);
        } else if message.index > progress.matched {
            progress.ins.set_cap(window);
        }
        self.0.step(message)
    }
}
