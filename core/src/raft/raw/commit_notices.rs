//! Keeps a follower from answering an append that only brings a new commit index.
//!
//! A leader sends such a *notice* after each commit, and the crate answers it with an acknowledgement
//! that the follower has sent before. At a moderate rate each of these answers wakes the leader, so they
//! would be a third of its turns.
//!
//! Laws:
//!  1. An append stays unanswered only if it has no entries, follows an entry of the leader's own term,
//!     and raises the follower's commit index.
//!  2. If the first acknowledgement was lost, each answer to a heartbeat makes the leader send another
//!     append after the same entry. These cannot raise the commit index beyond that entry, so one of them
//!     is answered.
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
