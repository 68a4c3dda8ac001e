//! Handles the `Ready`s of the crate `raft`: log writes, messages, and committed entries.

pub(super) mod appends;

use raft::Ready;

use super::Node;
use crate::entry::Entry;
use crate::id::Index;
use crate::message::{RaftKind, RaftMessage};
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output};
use crate::raft::{Loss, message};
use crate::time::Instant;

impl Node {
    /// Handles one `Ready`. The log write comes first, so that the disk works in the meantime. Then
    /// the messages leave that need not wait for the disk: a leader writes and replicates in
    /// parallel (thesis 10.2.1). The applier gets the committed entries.
    pub(super) fn handle_ready(&mut self, now: Instant, mut ready: Ready, out: &mut Output) {
        for state in ready.take_read_states() {
            self.reads.answered(&state.request_ctx, Index(state.index));
        }
        out.facts.extend(self.raft.take_lost().map(|Loss { upto, is_certain }| match is_certain {
            true => Fact::EntriesLost { upto },
            false => Fact::AwaitsAnnounced { upto },
        }));
        let before = self.raft.commit();
        let mut at_once = self.outgoing(ready.take_messages(), out);
        let persisted = self.outgoing(ready.take_persisted_messages(), out);
        let (asks, mut after_sync): (Vec<_>, Vec<_>) =
            persisted.into_iter().partition(|message| self.raft.promises_nothing(message));
        if !self.raft.is_term_durable() {
            // Hold all messages back: a sole voter leads before its term is durable. After a power
            // failure it could reuse the term, and write other entries at indexes that its learners
            // already have.
            after_sync.append(&mut at_once);
        }
        at_once.extend(asks);
        let committed = ready.take_committed_entries();
        if ready.snapshot().get_metadata().index != 0 {
            let meta = message::meta_from_raft(ready.snapshot());
            out.effects.push(Effect::Install { meta, hard_state: self.raft.hard_state() });
        } else if ready.must_sync() {
            self.append(now, &ready, out);
        }
        self.send(at_once, out);
        let seq = self.appends.newest();
        let released = self.raft.accept(ready, seq, after_sync);
        self.send(released, out);
        if let Some(last) = committed.last() {
            out.facts.push(Fact::Committed { index: Index(last.index.max(before.0)) });
        }
        for entry in &committed {
            self.applier.push(message::entry_from_raft(entry));
        }
    }

    fn append(&mut self, now: Instant, ready: &Ready, out: &mut Output) {
        let hard_state = self.raft.hard_state();
        let entries: Vec<Entry> = ready.entries().iter().map(message::entry_from_raft).collect();
        if let Some(first) = entries.first() {
            self.replayed = self.replayed.min(Index(first.at.index.0 - 1));
        }
        if let Some(last) = entries.last() {
            self.proposer.batch_leaves(now, last.at.index);
        }
        out.effects.push(Effect::Append(self.appends.order(now, hard_state, entries)));
        if self.appends.is_slow(&self.config.limits) {
            // The next member's turn to campaign comes before the next heartbeat.
            self.tell_of_vote(out);
        }
    }

    /// Tells far followers which entries are durable on this leader's disk.
    pub(super) fn announce(&mut self, out: &mut Output) {
        let distances = &self.distances;
        let mut announcements = self.raft.announce(|to| distances.gains_by_announcements(to));
        announcements.retain_mut(|message| self.raft.prove(message));
        self.send(announcements, out);
    }

    /// Converts messages for the network. Appends to the same member are joined up to the size
    /// limit, because each message costs an answer. A snapshot does not travel as a message: its
    /// files are sent, and the receiver installs them when all have arrived.
    fn outgoing(
        &mut self,
        messages: Vec<raft::eraftpb::Message>,
        out: &mut Output,
    ) -> Vec<RaftMessage> {
        let bytes_max = self.config.limits.entry_bytes_max;
        let mut outgoing: Vec<RaftMessage> = Vec::with_capacity(messages.len());
        for mut message in messages.into_iter().map(message::from_raft) {
            if message.kind == RaftKind::Heartbeat {
                self.raft.add_lost_entry(&mut message);
            }
            // An older release would commit up to the read index. It asks again.
            let is_misleading = message.kind == RaftKind::ReadIndexResponse
                && message.log.index > self.raft.commit()
                && !self.distances.has_answered(message.to);
            if is_misleading || !self.raft.prove(&mut message) {
                continue;
            }
            match message.snapshot {
                Some(meta) if message.kind == RaftKind::Snapshot => {
                    // Uses the message's term, because this member may have stepped down later in
                    // the same turn.
                    let (to, term) = (message.to, message.term);
                    self.repairs.set_shipping(to, true);
                    self.checkpoints.receivers.offered(to, meta.at.index);
                    out.effects.push(Effect::Ship { to, meta, term });
                }
                _ => {
                    let before = outgoing.iter_mut().rfind(|before| before.to == message.to);
                    let alone = match before {
                        Some(before) => before.join(message, bytes_max),
                        None => Some(message),
                    };
                    outgoing.extend(alone);
                }
            }
        }
        outgoing
    }
}
