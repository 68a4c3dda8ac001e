//! Keeps a follower from answering an append that only brings a new commit index.
//!
//! A leader sends such a *notice* after each commit, and the crate answers it with an acknowledgement
//! that the follower has sent before. At a moderate rate each of these answers wakes the leader, so they
//! would be a third of its turns.
//!
//! Laws:
//!  1. An append stays unanswered only if it has no entries, follows an entry of the leader's own term,
//!     and raises the follower's commit index. A new leader probes after an entry of an earlier term, and
//!     needs that answer.
//!  2. The leader may have missed the follower's acknowledgement of that entry. Then each answer to a
//!     heartbeat makes it send another append after the same entry. The follower's commit index stops
//!     rising at that entry, so the follower answers one of these appends.
//!
//! Worked example: n2 acknowledges 7@2, and the leader commits it. n2 takes the notice silently. A second
//! empty append after 7@2 raises nothing, and n2 acknowledges 7@2 again.

use raft::eraftpb::{Message, MessageType};

use super::Raw;

impl Raw {
    pub(super) fn step_append(&mut self, message: Message) -> raft::Result<()> {
        let may_be_notice = message.entries.is_empty() && message.log_term == message.term;
        let committed = self.0.raft.raft_log.committed;
        self.0.step(message)?;
        let raft = &mut self.0.raft;
        if may_be_notice && raft.raft_log.committed > committed {
            raft.msgs.pop_if(|answer| answer.get_msg_type() == MessageType::MsgAppendResponse);
        }
        Ok(())
    }
}
