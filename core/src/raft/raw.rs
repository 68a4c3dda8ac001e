//! Only this module can reach the inner fields of the crate `raft`. Check both tables against each
//! new release of the crate, because its documented interface promises none of this.
//!
//! | writes | in | reason |
//! |---|---|---|
//! | `randomized_election_timeout` | `set_timeout` | The crate draws it from a thread-local generator, so runs could not be repeated. |
//! | the role, by `become_follower` | `become_follower` | A removed leader must step down. A follower whose leader has ended must grant votes at once. |
//! | `leader_id` | `forget_leader` | The crate takes the sender of any snapshot for the leader. It forgets a silent leader only by campaigning. |
//! | `election_elapsed` | `set_elapsed` | The crate has no voter that votes and never campaigns. Its timers also run during flushes. |
//! | `recent_active` of a peer | `set_active` | The crate notices a peer only when a message is complete. |
//! | `vote` | `vote_for_leader` | A member that has lost entries may have lost its vote of this term, too. |
//! | `matched`, `next_idx` and `state` of a peer | `lower_matched`, `send_after` | The crate assumes that no member loses an acknowledged entry. |
//! | `state` and `pending_snapshot` of a peer | `pause`, `resume` | The crate stops sending entries only while it waits for the end of a snapshot. |
//! | `paused`, `ins` and `state` of a peer | `raw/resending.rs` | The crate takes each answer to a heartbeat for a sign that entries were lost. |
//! | `ins` of a peer | `raw/window.rs` | The crate bounds the number of appends in flight, and not their bytes. |
//! | `msgs` | `raw/commit_notices.rs` | The crate answers an append that only brings a new commit index. |
//! | `read_only`, `read_states` and `msgs` | `raw/read_indexes.rs` | The crate confirms each read by heartbeats, and takes a read index for committed. |
//! | the entries of `raft_log` | `append` | A repair gets entries from members that do not lead. |
//! | `raft_log.committed` | `commit_to`, `commit_ahead` | A repair learns from the same members what is committed. A follower commits announced entries. |
//!
//! | reads | reason |
//! |---|---|
//! | `id`, `term`, `vote`, `state`, `leader_id`, `promotable` | Each request needs some of them, and `RawNode::status` would collect all. |
//! | `randomized_election_timeout`, `election_elapsed` | They show that the crate has drawn a timeout, and that the next tick begins an election. |
//! | `pending_conf_index`, `lead_transferee` | The crate discards a membership change during another one, and any proposal during a handover. |
//! | the voters and learners of `prs` | `RawNode::status` has them only on a leader. |
//! | `matched`, `next_idx`, `state` and `recent_active` of a peer | They decide who leads next, what is announced, and whether a learner has caught up. |
//! | the entries and terms of `raft_log` | [`Log`] gets new entries only with the next `Ready`. |
//! | `committed`, `persisted` and `applied` of `raft_log` | The crate panics if a candidate wins with a log that is not durable. Repairs and membership changes wait for these indexes. |
//!
//! Leaves out when a call is safe ([`super`]).

use raft::eraftpb::{self, ConfChange, ConfChangeType};
use raft::{
    Config, GetEntriesContext, INVALID_ID, ProgressState, RawNode, Ready, SnapshotStatus, StateRole,
};

use super::log::Log;
use super::message;
use crate::entry::Entry;
use crate::id::{Index, MemberId, Position, Term};

mod commit_notices;
mod read_indexes;
mod resending;
mod window;

/// A dummy `pending_snapshot` index that pauses a peer. No acknowledgement reaches this index, so
/// only [`Raw::resume`] ends the pause.
const PAUSED: u64 = u64::MAX;

/// The crate, and the commit index that the leader has told, while this member has committed more.
pub(super) struct Raw(RawNode<Log>, Option<u64>);

/// What a leader knows of a member's log.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub matched: Index,
    pub state: ProgressState,
}

/// Calls of the crate's documented interface.
impl Raw {
    pub(super) fn new(config: &Config, log: Log) -> raft::Result<Raw> {
        RawNode::new(config, log, &slog::Logger::root(slog::Discard, slog::o!()))
            .map(|node| Raw(node, None))
    }

    pub(super) fn tick(&mut self) {
        self.0.tick();
    }

    pub(super) fn step(&mut self, message: eraftpb::Message) -> raft::Result<()> {
        let stepped = match message.get_msg_type() {
            eraftpb::MessageType::MsgHeartbeatResponse => self.step_heartbeat_response(message),
            eraftpb::MessageType::MsgAppendResponse => self.step_append_response(message),
            eraftpb::MessageType::MsgAppend => self.step_append(message),
            eraftpb::MessageType::MsgReadIndexResp => self.step_read_response(message),
            _ => self.0.step(message),
        };
        self.free_unused_slots();
        stepped
    }

    pub(super) fn campaign(&mut self) -> raft::Result<()> {
        self.0.campaign()
    }

    pub(super) fn ping(&mut self) {
        self.0.ping();
    }

    pub(crate) fn transfer_leader(&mut self, to: MemberId) {
        self.0.transfer_leader(to.0);
    }

    pub(crate) fn reconfigure(
        &mut self,
        change_type: ConfChangeType,
        id: MemberId,
    ) -> raft::Result<()> {
        let change = ConfChange { change_type, node_id: id.0, ..ConfChange::default() };
        self.0.apply_conf_change(&change).map(drop)
    }

    pub(super) fn ready(&mut self) -> Option<Ready> {
        self.0.has_ready().then(|| self.0.ready())
    }

    pub(super) fn accept(&mut self, ready: Ready) {
        self.0.mut_store().append(ready.entries());
        self.0.advance_append_async(ready);
    }

    pub(super) fn on_persist_ready(&mut self, number: u64) {
        self.0.on_persist_ready(number);
    }

    pub(crate) fn on_entries_fetched(&mut self, context: GetEntriesContext) {
        self.0.on_entries_fetched(context);
    }

    pub(crate) fn advance_apply_to(&mut self, index: Index) {
        self.0.advance_apply_to(index.0);
    }

    pub(crate) fn report_snapshot(&mut self, to: MemberId, status: SnapshotStatus) {
        if self.0.raft.prs().get(to.0).is_some_and(|it| it.pending_snapshot != PAUSED) {
            self.0.report_snapshot(to.0, status);
        }
    }

    pub(crate) fn report_unreachable(&mut self, peer: MemberId) {
        self.0.report_unreachable(peer.0);
    }

    /// The last entry of the snapshot that the next `Ready` will have.
    pub(super) fn snapshot(&self) -> Option<Position> {
        let metadata = self.0.snap()?.get_metadata();
        Some(Position::new(metadata.index, metadata.term))
    }

    pub(super) fn log(&self) -> &Log {
        self.0.store()
    }

    pub(crate) fn log_mut(&mut self) -> &mut Log {
        self.0.mut_store()
    }
}

/// Writes to the crate's inner fields (first table at the top of this file).
impl Raw {
    pub(crate) fn set_timeout(&mut self, ticks: usize) {
        self.0.raft.set_randomized_election_timeout(ticks);
    }

    /// Becomes a follower in the same term, without a leader.
    pub(crate) fn become_follower(&mut self) {
        self.0.raft.become_follower(self.0.raft.term, INVALID_ID);
    }

    pub(crate) fn forget_leader(&mut self) {
        self.0.raft.leader_id = INVALID_ID;
    }

    pub(crate) fn set_elapsed(&mut self, ticks: usize) {
        self.0.raft.election_elapsed = ticks;
    }

    pub(super) fn set_active(&mut self, peer: MemberId) {
        if let Some(progress) = self.0.raft.mut_prs().get_mut(peer.0) {
            progress.recent_active = true;
        }
    }

    pub(crate) fn vote_for_leader(&mut self) {
        self.0.raft.vote = self.0.raft.leader_id;
    }

    /// Forgets a peer's acknowledgements above `known`, and probes its log at `last`. Returns the
    /// highest forgotten one.
    pub(crate) fn lower_matched(
        &mut self,
        peer: MemberId,
        known: Index,
        last: Index,
    ) -> Option<Index> {
        let progress = self.0.raft.mut_prs().get_mut(peer.0).filter(|it| it.matched > known.0)?;
        let acknowledged = std::mem::replace(&mut progress.matched, known.0);
        // A snapshot transfer to the peer continues, since the peer needs it even more.
        if progress.state != ProgressState::Snapshot {
            progress.become_probe();
            progress.next_idx = last.0 + 1;
        }
        Some(Index(acknowledged))
    }

    /// Sends a peer the entries after `last` at once, unless it is paused or gets a snapshot.
    pub(super) fn send_after(&mut self, peer: MemberId, last: Index) {
        let progress = self.0.raft.mut_prs().get_mut(peer.0);
        if let Some(progress) = progress.filter(|it| it.state != ProgressState::Snapshot) {
            progress.become_probe();
            progress.next_idx = last.0 + 1;
            self.0.raft.send_append(peer.0);
        }
    }

    /// Pauses a peer, so that it gets only heartbeats. During a snapshot transfer the peer is
    /// paused anyway.
    pub(super) fn pause(&mut self, peer: MemberId) {
        let Some(progress) = self.0.raft.mut_prs().get_mut(peer.0) else { return };
        if progress.state == ProgressState::Replicate {
            progress.become_probe();
        }
        if progress.state == ProgressState::Probe {
            progress.become_snapshot(PAUSED);
        }
    }

    /// Ends a peer's pause, and probes its log at the index where the pause began.
    pub(super) fn resume(&mut self, peer: MemberId) {
        let progress = self.0.raft.mut_prs().get_mut(peer.0);
        if let Some(progress) = progress.filter(|it| it.pending_snapshot == PAUSED) {
            (progress.state, progress.pending_snapshot) = (ProgressState::Probe, 0);
            progress.resume();
            self.0.raft.send_append(peer.0);
        }
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        let entries: Vec<_> = entries.into_iter().map(message::entry_to_raft).collect();
        self.0.raft.raft_log.append(&entries);
    }

    pub(crate) fn commit_to(&mut self, index: Index) {
        self.0.raft.raft_log.commit_to(index.0);
    }
}

/// Reads of the crate's inner fields (second table at the top of this file).
impl Raw {
    pub(super) fn id(&self) -> MemberId {
        MemberId(self.0.raft.id)
    }

    pub(super) fn term(&self) -> Term {
        Term(self.0.raft.term)
    }

    pub(super) fn vote(&self) -> Option<MemberId> {
        (self.0.raft.vote != INVALID_ID).then_some(MemberId(self.0.raft.vote))
    }

    pub(super) fn state(&self) -> StateRole {
        self.0.raft.state
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        (self.0.raft.leader_id != INVALID_ID).then_some(MemberId(self.0.raft.leader_id))
    }

    pub(super) fn is_voter(&self) -> bool {
        self.0.raft.promotable()
    }

    pub(super) fn timeout(&self) -> usize {
        self.0.raft.randomized_election_timeout()
    }

    pub(super) fn elapsed(&self) -> usize {
        self.0.raft.election_elapsed
    }

    /// A leader's log has no membership change after this index.
    pub(crate) fn last_change(&self) -> Index {
        Index(self.0.raft.pending_conf_index)
    }

    /// The member to which this leader hands over.
    pub(super) fn heir(&self) -> Option<MemberId> {
        self.0.raft.lead_transferee.map(MemberId)
    }

    pub(super) fn has_one_voter(&self) -> bool {
        self.0.raft.prs().is_singleton()
    }

    pub(crate) fn has_learners(&self) -> bool {
        !self.0.raft.prs().conf().learners().is_empty()
    }

    pub(super) fn voters(&self) -> Vec<MemberId> {
        sorted(self.0.raft.prs().conf().voters().ids().iter())
    }

    pub(super) fn learners(&self) -> Vec<MemberId> {
        sorted(self.0.raft.prs().conf().learners().iter().copied())
    }

    /// `None` if the member is neither a voter nor a learner.
    pub(super) fn progress(&self, member: MemberId) -> Option<Progress> {
        let progress = self.0.raft.prs().get(member.0)?;
        let is_paused = progress.pending_snapshot == PAUSED;
        let state = if is_paused { ProgressState::Probe } else { progress.state };
        Some(Progress { matched: Index(progress.matched), state })
    }

    /// The last entry that was sent to a peer that takes a stream of entries, or 0.
    pub(super) fn streamed(&self, peer: MemberId) -> Index {
        let progress =
            self.0.raft.prs().get(peer.0).filter(|it| it.state == ProgressState::Replicate);
        Index(progress.map_or(0, |it| it.next_idx - 1))
    }

    pub(crate) fn active_members(&self) -> impl Iterator<Item = MemberId> {
        self.0.raft.prs().iter().filter(|(_, it)| it.recent_active).map(|(id, _)| MemberId(*id))
    }

    /// The entries that the next `Ready` will have.
    pub(crate) fn new_entries(&self) -> &[eraftpb::Entry] {
        self.0.raft.raft_log.unstable_entries()
    }

    pub(super) fn entries_after(&self, applied: Index) -> Vec<eraftpb::Entry> {
        let log = &self.0.raft.raft_log;
        let entries = log.entries(applied.0 + 1, None, GetEntriesContext::empty(false));
        entries.expect("the entries above the applied index are in memory")
    }

    /// The position of the entry at `index`. Its term is 0 if the log has no such entry.
    pub(super) fn position(&self, index: Index) -> Position {
        Position::new(index.0, self.0.raft.raft_log.term(index.0).unwrap_or(0))
    }

    pub(super) fn last(&self) -> Position {
        Position::new(self.last_index().0, self.0.raft.raft_log.last_term())
    }

    pub(crate) fn last_committed(&self) -> Position {
        let (index, term) = self.0.raft.raft_log.commit_info();
        Position::new(index, term)
    }

    pub(crate) fn last_index(&self) -> Index {
        Index(self.0.raft.raft_log.last_index())
    }

    pub(super) fn committed(&self) -> Index {
        Index(self.0.raft.raft_log.committed)
    }

    pub(crate) fn persisted(&self) -> Index {
        Index(self.0.raft.raft_log.persisted)
    }

    pub(super) fn applied(&self) -> Index {
        Index(self.0.raft.raft_log.applied)
    }
}

fn sorted(ids: impl Iterator<Item = u64>) -> Vec<MemberId> {
    let mut ids: Vec<_> = ids.map(MemberId).collect();
    ids.sort_unstable();
    ids
}
