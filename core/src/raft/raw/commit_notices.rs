//! Keeps a follower from answering an append that only brings a new commit index.
//!
//! A leader sends such a *notice* after each commit, and the crate answers it with an acknowledgement
//! that the follower has sent before. At a moderate rate each of these answers wakes the leader, so they
//! would be a third of its turns.
//!
//! Laws:
//!  1. An append stays unanswered only if it has no entries, follows an entry of the leader's own term,
//!     and raises the commit index that the follower was told. A new leader probes after an entry of an earlier term, and
//!     needs that answer.
//!  2. The leader may have missed the follower's acknowledgement of that entry. Then each answer to a
//!     heartbeat makes it send another append after the same entry. The told commit index stops
//!     rising at that entry, so the follower answers one of these appends.
//!
//! Worked example: n2 acknowledges 7@2, and the leader commits it. n2 takes the notice silently. A second
//! empty append after 7@2 raises nothing, and n2 acknowledges 7@2 again.

use raft::eraftpb::{Message, MessageType};

use super::Raw;
use crate::id::Index;

impl Raw {
    /// Commits entries before their notice has arrived.
    pub(crate) fn commit_ahead(&mut self, index: Index) {
        self.1.get_or_insert(self.0.raft.raft_log.committed);
        self.commit_to(index);
    }

    pub(super) fn step_append(&mut self, message: Message) -> raft::Result<()> {
        let may_be_notice = message.entries.is_empty() && message.log_term == message.term;
        let named = message.commit.min(message.index + message.entries.len() as u64);
        let told = self.1.unwrap_or(self.0.raft.raft_log.committed);
        let answers = self.0.raft.msgs.len();
        self.0.step(message)?;
        let raft = &mut self.0.raft;
        let is_accepted =
            |it: &Message| it.get_msg_type() == MessageType::MsgAppendResponse && !it.reject;
        if told < named
            && named <= raft.raft_log.committed
            && raft.msgs[answers..].last().is_some_and(is_accepted)
        {
            self.1 = Some(named).filter(|named| *named < raft.raft_log.committed);
            raft.msgs.pop_if(|_| may_be_notice);
        }
        Ok(())
    }
}
