//! Lets a read index lie above the leader's commit index, and lets a leader answer without heartbeats.
//!
//! Leaves out when that is right (`raft/announcements.rs`, `raft/confirmations.rs`).
//!
//! Worked example: the leader has committed 6, and has announced 7. The crate queues a read with the index
//! 6, and this file raises it to 7. The follower that gets the answer does not commit 7 because of it.

use raft::eraftpb::{Message, MessageType};

use super::Raw;
use crate::id::Index;

impl Raw {
    /// Passes a request to the crate. A leader gives it a read index of at least `least`.
    pub(crate) fn queue_read(&mut self, request: Message, least: Index) {
        let context = request.entries[0].data.clone();
        drop(self.0.step(request));
        if let Some(queued) = self.0.raft.read_only.pending_read_index.get_mut(&context[..]) {
            queued.index = queued.index.max(least.0);
        }
    }

    /// Answers a peer's request at once.
    pub(crate) fn answer_read(&mut self, request: Message, index: Index) {
        let raft = &mut self.0.raft;
        let (from, to, term) = (raft.id, request.from, raft.term);
        let (msg_type, index, entries) = (MessageType::MsgReadIndexResp, index.0, request.entries);
        raft.msgs.push(Message { msg_type, from, to, term, index, entries, ..Message::default() });
    }

    /// Takes the leader's answer. The crate would commit up to its index.
    pub(super) fn step_read_response(&mut self, mut response: Message) -> raft::Result<()> {
        let (index, before) = (std::mem::take(&mut response.index), self.0.raft.read_states.len());
        self.0.step(response)?;
        if let Some(state) = self.0.raft.read_states.get_mut(before) {
            state.index = index;
        }
        Ok(())
    }
}
