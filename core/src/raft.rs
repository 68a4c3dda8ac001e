//! Wraps the crate `raft`, and enforces the rules for calling it. The rules avoid bugs of the
//! crate, or speed it up:
//!
//!  1. After each call that may change the role, the term or the leader, this file chooses the
//!     election timeout. Followers of one leader get different timeouts, so that their votes are
//!     not split. Any other member draws its timeout from its own seeded generator. The crate would
//!     use a thread-local generator, which makes runs impossible to repeat.
//!  2. While a snapshot is being installed, the crate gets no ticks and no messages. It would panic
//!     if it started an election then, and Raft tolerates lost messages.
//!  3. A batch is reported as persisted only when every earlier one is.
//!  4. A leader sends no messages in a term that is not durable ([`Raft::is_term_durable`]).
//!  5. A leader sends an entry before its own disk has written it. Followers answer after their
//!     disks have.
//!  6. PreVote and CheckQuorum are always on.
//!  7. The crate is told the end of every snapshot transfer, also after a timeout.
//!  8. Entries that are no longer in memory are read from the log, on a thread of the disk
//!     (`Effect::Fetch`, `Input::Fetched`).
//!  9. The crate never decodes bytes from the network. `raft/validation.rs` drops the messages at
//!     which it would panic.
//! 10. A snapshot is also used if its sender no longer leads. It contains only committed entries,
//!     which every later leader has.
//! 11. Entries are sent again only when a follower has shown that it lacks them
//!     (`raft/raw/resending.rs`).
//! 12. A follower does not answer an append that only brings a new commit index
//!     (`raft/raw/commit_notices.rs`).
//! 13. The appends in flight are bounded by their bytes (`raft/raw/window.rs`).
//!
//! The followers' timeouts (rule 1) follow the order of the members' ids. The longest is less than
//! twice the shortest, so in large clusters the longest timeouts can be equal.
//!
//! Two additions to Raft save a follower one round trip: `raft/confirmations.rs` for reads, and
//! `raft/announcements.rs` for writes.
//!
//! Only `raft/raw.rs` can reach the inner fields of the crate.
//! `raft/reads.rs` has the rules for read indexes, and `raft/older_copy.rs` those for a member that
//! has lost entries. `fencing/proofs.rs` compares logs by their content. `raft/fitness.rs` decides which
//! members work, and `raft/slow_disks.rs` what waits for a flush. `node/leadership.rs` says what happens when the leader fails.
//!
//! Leaves out the meaning of entries, and the requests that wait for them; see [`crate::node`].

use std::collections::VecDeque;

use raft::{Config, Ready, SnapshotStatus, StateRole, eraftpb};

use crate::api::status::Role;
use crate::entry::{EntryKind, HardState};
use crate::fencing::lineage::Lineage;
use crate::id::{Index, MemberId, Position, Term, WalSeq};
use crate::limits::Limits;
use crate::message::{RaftKind, RaftMessage, SnapshotMeta};
use crate::store::Fault;
use crate::support::rng::Rng;
use crate::time::Instant;
use duties::{Condition, Conditions, Duty};

mod announcements;
mod confirmations;
pub mod duties;
mod fingerprints;
mod fitness;
pub(crate) mod log;
mod membership;
pub mod message;
mod older_copy;
mod raw;
mod read_requests;
pub(crate) mod reads;
mod repair;
mod slow_disks;
mod validation;

use announcements::Announcements;
use fitness::Fitness;
use log::Log;
pub(crate) use older_copy::Loss;
use older_copy::OlderCopies;
use raw::Raw;
use read_requests::ReadRequests;
use slow_disks::SlowDisks;
pub(crate) use validation::is_possible;

/// The recovered checkpoint and log, for [`Raft`].
#[derive(Clone, Debug)]
pub struct Boot {
    /// The checkpoint that the store was loaded from.
    pub checkpoint: SnapshotMeta,
    /// From the log; the default when the log is empty.
    pub hard_state: HardState,
    /// The entries after the checkpoint, without gaps.
    pub entries: Vec<crate::entry::Entry>,
    /// The log's last batch.
    pub last_seq: WalSeq,
    /// `--force-new-cluster`: this member becomes the only one.
    pub force_new: bool,
}

/// A `Ready` whose log batch `seq` is not durable yet. Once that batch is durable, `vote` is
/// durable too, and `messages` may be sent.
#[derive(Debug)]
struct UnsyncedReady {
    number: u64,
    seq: WalSeq,
    vote: (Term, Option<MemberId>),
    messages: Vec<RaftMessage>,
}

/// What the parts of a node need to know about the node. `role` and `leader` are copies: make a new
/// value after each call that may change them.
#[derive(Clone, Copy)]
pub(crate) struct NodeContext<'a> {
    pub now: Instant,
    pub limits: &'a Limits,
    pub member: MemberId,
    pub role: Role,
    pub leader: Option<MemberId>,
}

pub struct Raft {
    raw: Raw,
    rng: Rng,
    election_ticks: usize,
    timeout: usize,
    /// Role, term and leader when the election timeout was chosen.
    seen: (StateRole, Term, Option<MemberId>),
    waiting: VecDeque<UnsyncedReady>,
    synced: WalSeq,
    /// The term and the vote that the disk has.
    durable_vote: (Term, Option<MemberId>),
    installing: Option<Installing>,
    /// The conditions that the node has set.
    conditions: Conditions,
    /// A candidate's log must reach this entry, which a peer has committed.
    least_candidate: Position,
    lineage: Option<Lineage>,
    older_copies: OlderCopies,
    fitness: Fitness,
    slow_disks: SlowDisks,
    change_to_pair: membership::ChangeToPair,
    stand_aside: membership::StandAside,
    read_requests: ReadRequests,
    announcements: Announcements,
}

/// A snapshot that is being installed, and the messages that may leave only after that.
#[derive(Debug)]
struct Installing {
    number: u64,
    meta: SnapshotMeta,
    messages: Vec<RaftMessage>,
}

impl Raft {
    /// Loads the checkpoint and the log. [`Raft::start`] must follow.
    pub(crate) fn open(
        member: MemberId,
        limits: &Limits,
        rng: Rng,
        boot: Boot,
    ) -> Result<Raft, Fault> {
        let at = boot.checkpoint.at;
        let last = boot.entries.last().map_or(at, |entry| entry.at);
        let config = Config {
            id: member.0,
            election_tick: limits.election_ticks(),
            heartbeat_tick: 1,
            applied: at.index.0,
            max_size_per_msg: limits.entry_bytes_max as u64,
            max_inflight_msgs: limits.append_messages_in_flight_max,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: limits.uncommitted_bytes_max,
            max_committed_size_per_ready: limits.turn_bytes_max as u64,
            ..Config::default()
        };
        let hard_state = eraftpb::HardState {
            term: boot.hard_state.term.0.max(last.term.0),
            vote: boot.hard_state.vote.map_or(0, |member| member.0),
            commit: boot.hard_state.commit.0.clamp(at.index.0, last.index.0),
            ..Default::default()
        };
        let durable_vote = (Term(hard_state.term), boot.hard_state.vote);
        let entries = boot.entries.into_iter().map(message::entry_to_raft).collect();
        let log = Log::new(boot.checkpoint, hard_state, entries);
        let raw = Raw::new(&config, log)
            .map_err(|error| Fault::new("cannot start consensus", "the log", error))?;
        let mut raft = Raft {
            raw,
            rng,
            election_ticks: limits.election_ticks(),
            timeout: 0,
            seen: (StateRole::Follower, Term(0), None),
            waiting: VecDeque::new(),
            synced: boot.last_seq,
            durable_vote,
            installing: None,
            conditions: Conditions::default(),
            least_candidate: Position::default(),
            lineage: None,
            older_copies: OlderCopies::default(),
            fitness: Fitness::default(),
            slow_disks: SlowDisks::new(limits),
            change_to_pair: membership::ChangeToPair::default(),
            stand_aside: membership::StandAside::default(),
            read_requests: ReadRequests::default(),
            announcements: Announcements::default(),
        };
        raft.draw_timeout();
        Ok(raft)
    }

    /// Starts Raft. `tail` is the last entry that this member may have acknowledged, if the log has
    /// lost entries.
    pub(crate) fn start(&mut self, tail: Option<Position>, lacks_state: bool) -> Result<(), Fault> {
        self.older_copies = OlderCopies::new(tail);
        self.set(Condition::LacksState, lacks_state);
        self.forget_durable_tail();
        if self.raw.has_one_voter() && self.raw.is_voter() && self.may(Duty::Lead) {
            // The only voter wins its election in any case. Waiting for the election timeout would
            // only delay the start.
            let campaigned = self.call(|raw| raw.campaign());
            campaigned.map_err(|error| Fault::new("cannot start an election", "the log", error))?;
        }
        Ok(())
    }

    /// Advances the crate's clock by one heartbeat period. If no leader was heard for the election
    /// timeout, the crate then begins an election, with PreVote first. A member that has become the
    /// only voter wins its election at once. The crate allows that only if the whole log is
    /// durable, so such a member gets no ticks while log batches are in flight.
    pub fn tick(&mut self) {
        self.tick_fitness();
        let alone = self.raw.has_one_voter() && self.role() != Role::Leader;
        let early = alone && (!self.waiting.is_empty() || self.is_appending());
        let waits = self.waits_for_disks();
        if self.may(Duty::TakePart) && !early && !waits && !self.must_not_campaign() {
            self.call(|raw| raw.tick());
        }
    }

    /// Whether entries wait for the next log batch, so that further entries can join that batch.
    pub(crate) fn is_appending(&self) -> bool {
        !self.raw.new_entries().is_empty()
    }

    /// Handles a message from a peer. Messages that the crate cannot use are dropped, since Raft
    /// tolerates lost messages.
    pub fn receive(&mut self, mut received: RaftMessage) {
        if !validation::is_sound(&received, self.log().last().index) || !self.may_heed(&received) {
            return;
        }
        if received.kind == RaftKind::ReadIndex && !self.takes_read(&received) {
            return;
        }
        if self.is_unrequested_vote(&received) || self.is_outdated_candidate(&received) {
            return;
        }
        if received.kind == RaftKind::Heartbeat {
            self.check_heartbeat(&mut received);
        }
        if !self.may(Duty::TakePart) || received.kind == RaftKind::Snapshot {
            return; // `staged` handles a snapshot once its files have arrived
        }
        match received.kind {
            RaftKind::ReadIndex => self.receive_read(received),
            RaftKind::Durable => self.receive_announcement(&received),
            _ => self.step(received),
        }
    }

    fn step(&mut self, received: RaftMessage) {
        let is_answer =
            matches!(received.kind, RaftKind::AppendResponse | RaftKind::HeartbeatResponse);
        let peer = received.from;
        let matched = (is_answer && received.term == self.term()).then(|| self.matched(peer));
        let received = message::to_raft(received);
        self.call(|raw| drop(raw.step(received)));
        self.keep_vote();
        if let Some(before) = matched.flatten() {
            self.note_answer(peer, before);
        }
    }

    /// Whether a peer grants a vote that this member cannot have requested yet. A candidate asks
    /// for votes only when its whole log is durable. The crate `raft` panics if a candidate wins
    /// before that.
    fn is_unrequested_vote(&self, received: &RaftMessage) -> bool {
        received.kind == RaftKind::RequestVoteResponse && !received.reject && !self.is_log_durable()
    }

    /// Whether a message asks for a vote that [`Raft::defer_to`] forbids.
    fn is_outdated_candidate(&self, received: &RaftMessage) -> bool {
        matches!(received.kind, RaftKind::RequestVote | RaftKind::RequestPreVote)
            && received.log < self.least_candidate
    }

    /// Whether another member's request for a read index is new, and not a duplicate.
    fn takes_read(&mut self, received: &RaftMessage) -> bool {
        let mut contexts = received.entries.iter().map(|entry| &entry.data);
        contexts.all(|context| self.read_requests.take(received.from, context))
    }

    /// Offers the crate a snapshot from `from` that is complete on disk. Returns whether it is to
    /// be installed.
    ///
    /// If the sender no longer leads, the snapshot is treated as one of the current leader. It
    /// contains only committed entries, and every later leader has them too (thesis 3.6.3, leader
    /// completeness).
    pub fn staged(&mut self, from: MemberId, term: Term, meta: &SnapshotMeta) -> bool {
        if self.is_installing() || self.role() == Role::Leader {
            return false;
        }
        let (from, term) = match self.leader() {
            _ if term >= self.term() => (from, term),
            Some(leader) => (leader, self.term()),
            None => return false,
        };
        let to = self.raw.id();
        self.call(|raw| drop(raw.step(message::install(from, to, term, meta))));
        self.raw.snapshot().is_some_and(|at| at.index == meta.at.index)
    }

    /// The snapshot from [`Raft::ready`] has replaced the state. Returns the messages that waited
    /// for it. Messages that waited for earlier log batches are dropped with these batches.
    pub fn installed(&mut self, meta: &SnapshotMeta) -> Vec<RaftMessage> {
        let Some(pending) = self.installing.take() else { return Vec::new() };
        assert_eq!(pending.meta.at, meta.at, "one install is under way at a time");
        self.log_mut().restart(meta);
        self.waiting.clear();
        self.durable_vote = self.own_vote();
        self.call(|raw| raw.on_persist_ready(pending.number));
        self.raw.advance_apply_to(meta.at.index);
        self.forget_durable_tail();
        pending.messages
    }

    /// Proposes an entry, for this term only. Returns `false` if the crate drops it: there is no
    /// leader, the leader is handing over, or too many bytes are uncommitted.
    pub fn propose(&mut self, data: bytes::Bytes) -> bool {
        let propose = message::proposal(self.raw.id(), self.term(), EntryKind::Normal, data);
        !self.awaits_change() && self.call(|raw| raw.step(propose).is_ok())
    }

    /// Every batch up to `seq` is durable. Returns the messages that waited for it.
    pub fn synced(&mut self, seq: WalSeq) -> Vec<RaftMessage> {
        self.synced = seq;
        let mut released = Vec::new();
        let mut number = None;
        while self.waiting.front().is_some_and(|waiting| waiting.seq <= seq) {
            let waiting = self.waiting.pop_front().expect("there is a front");
            released.extend(waiting.messages);
            self.durable_vote = waiting.vote;
            number = Some(waiting.number);
        }
        if let Some(number) = number {
            self.call(|raw| raw.on_persist_ready(number));
            self.forget_durable_tail();
            self.commit_announced();
        }
        released
    }

    /// The next `Ready` of the crate, if there is one. There is none while a snapshot is being
    /// installed.
    pub fn ready(&mut self) -> Option<Ready> {
        if self.installing.is_none() { self.raw.ready() } else { None }
    }

    /// Tells the crate that a `Ready` was handled. Its entries are readable from here on, and
    /// `messages` may leave once batch `seq` is durable. Returns the messages that may leave at
    /// once.
    pub fn accept(
        &mut self,
        ready: Ready,
        seq: WalSeq,
        messages: Vec<RaftMessage>,
    ) -> Vec<RaftMessage> {
        let number = ready.number();
        let snapshot = ready.snapshot().clone();
        self.raw.accept(ready);
        if snapshot.get_metadata().index != 0 {
            let meta = message::meta_from_raft(&snapshot);
            self.installing = Some(Installing { number, meta, messages });
            return Vec::new();
        }
        self.waiting.push_back(UnsyncedReady { number, seq, vote: self.own_vote(), messages });
        self.synced(self.synced)
    }

    /// Everything up to `index` is applied.
    pub fn applied(&mut self, index: Index) {
        self.raw.advance_apply_to(index);
    }

    /// Ends a snapshot transfer, so that the peer is not stuck in the snapshot state for ever.
    pub fn shipped(&mut self, to: MemberId, complete: bool) {
        let status = if complete { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(to, status);
    }

    /// The connection to a peer is lost. A leader then probes the peer instead of streaming to it.
    /// A follower does nothing, even if the peer is its leader: see [`Raft::leader_ended`].
    pub fn unreachable(&mut self, peer: MemberId) {
        self.raw.report_unreachable(peer);
        self.forget_fitness(peer);
    }

    /// Records that a long message from a peer is arriving, which delays heartbeats and their
    /// answers. A leader counts the peer as active. A follower of the peer acts as if a heartbeat
    /// had come, three times per election timeout. Neither confirms a read or an entry.
    pub(crate) fn arriving(&mut self, peer: MemberId) {
        if self.role() == Role::Leader {
            self.raw.set_active(peer);
        } else if self.leader() == Some(peer) && self.raw.elapsed() >= self.election_ticks / 3 {
            self.receive(RaftMessage::new(RaftKind::Heartbeat, peer, self.raw.id(), self.term()));
        }
    }

    /// The leader's process has ended. A follower stops counting on it, so it grants votes to others
    /// at once. Returns whether this member may ask for votes itself.
    pub(crate) fn leader_ended(&mut self) -> bool {
        if self.role() == Role::Leader || self.is_installing() {
            return false;
        }
        self.call(Raw::become_follower);
        self.voters().contains(&self.raw.id())
    }

    /// Asks for votes at once. PreVote comes first, so a leader that the majority still hears is
    /// not deposed. The crate does not check that this member is a voter. It also panics if the
    /// only voter wins before its whole log is durable.
    pub fn campaign(&mut self) {
        let early = self.raw.has_one_voter() && !self.is_log_durable();
        if !early && self.raw.is_voter() && self.may(Duty::Lead) {
            self.call(|raw| drop(raw.campaign()));
        }
    }

    /// The log has returned the entries of fetch `number`.
    pub fn fetched(&mut self, number: u64, entries: Vec<crate::entry::Entry>) {
        let entries = entries.into_iter().map(message::entry_to_raft).collect();
        for context in self.log_mut().fetched(number, entries) {
            self.raw.on_entries_fetched(context);
        }
        self.log_mut().forget_fetched();
    }

    /// Transfers the leadership to the working voter with the highest match index, which must be at
    /// least `least`. Returns that voter. Picks a voter in `tried` only if there is no other.
    pub(crate) fn hand_over(&mut self, least: Index, tried: &[MemberId]) -> Option<MemberId> {
        let heirs = self.heirs(least).into_iter().filter(|id| self.works(*id));
        let heir = heirs.max_by_key(|id| (!tried.contains(id), self.matched(*id), *id))?;
        self.move_leader(heir);
        Some(heir)
    }

    /// Like [`Raft::hand_over`], for a leader that must go. If no other voter works, any voter that
    /// answers is better than an election timeout without a leader.
    pub(crate) fn abdicate(&mut self, least: Index) -> Option<MemberId> {
        self.hand_over(least, &[]).or_else(|| {
            let answers = |id: &MemberId| self.raw.active_members().any(|active| active == *id);
            let heirs = self.heirs(least).into_iter().filter(answers);
            let heir =
                heirs.max_by_key(|id| (self.trouble(*id).is_none(), self.matched(*id), *id))?;
            self.move_leader(heir);
            Some(heir)
        })
    }

    /// The other voters whose logs reach `least`. Empty unless this member leads.
    pub(crate) fn heirs(&self, least: Index) -> Vec<MemberId> {
        let mut voters = self.voters();
        voters.retain(|id| *id != self.raw.id() && self.matched(*id) >= Some(least));
        voters
    }

    /// Hands leadership to `to`, if it has a vote. The crate waits for the log of `to` to catch up,
    /// and gives up after an election timeout.
    pub fn move_leader(&mut self, to: MemberId) {
        if self.role() == Role::Leader && self.voters().contains(&to) && to != self.raw.id() {
            self.call(|raw| raw.transfer_leader(to));
        }
    }

    pub fn term(&self) -> Term {
        self.raw.term()
    }

    /// Whether the current term and this member's vote in it are durable. A candidate asks the
    /// others for their votes only after that. The only voter asks nobody, so it can lead in a term
    /// that is not durable yet.
    pub(crate) fn is_term_durable(&self) -> bool {
        self.durable_vote.0 == self.term()
    }

    pub fn role(&self) -> Role {
        match self.raw.state() {
            StateRole::Follower if !self.raw.is_voter() => Role::Learner,
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        }
    }

    pub fn leader(&self) -> Option<MemberId> {
        self.raw.leader()
    }

    pub fn commit(&self) -> Index {
        self.raw.committed()
    }

    pub(crate) fn conditions(&self) -> Conditions {
        // Avoids `last()` if possible: it searches for a term, and this function runs for each request.
        let defers =
            self.least_candidate != Position::default() && self.least_candidate > self.last();
        self.conditions
            .with(Condition::LacksEntries, self.missing().is_some())
            .with(Condition::Defers, defers)
            .with(Condition::Installs, self.is_installing())
    }

    pub(crate) fn may(&self, duty: Duty) -> bool {
        self.conditions().allow(duty)
    }

    /// Keeps any log that ends before `committed` from winning an election, including this member's log.
    pub(crate) fn defer_to(&mut self, committed: Position) {
        self.least_candidate = committed;
    }

    /// Sets or clears a condition that is not derived from the log.
    pub(crate) fn set(&mut self, condition: Condition, holds: bool) {
        let is_new = self.conditions.has(condition) != holds;
        self.conditions = self.conditions.with(condition, holds);
        if is_new && condition == Condition::Yields {
            self.draw_timeout();
        }
    }

    /// Whether a snapshot install is pending, from the moment raft has accepted the snapshot.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some() || self.raw.snapshot().is_some()
    }

    /// The last entry of the snapshot that is being installed.
    pub fn installing(&self) -> Option<Position> {
        self.raw.snapshot().or(self.installing.as_ref().map(|installing| installing.meta.at))
    }

    pub fn leads_alone(&self) -> bool {
        self.role() == Role::Leader && self.raw.has_one_voter()
    }

    /// Whether this member is the only one, so that no other member needs applied entries.
    pub fn is_alone(&self) -> bool {
        self.raw.has_one_voter() && !self.raw.has_learners()
    }

    /// Members with a vote, in order.
    pub fn voters(&self) -> Vec<MemberId> {
        self.raw.voters()
    }

    /// Members without a vote, in order.
    pub fn learners(&self) -> Vec<MemberId> {
        self.raw.learners()
    }

    pub fn log(&self) -> &Log {
        self.raw.log()
    }

    pub(crate) fn log_mut(&mut self) -> &mut Log {
        self.raw.log_mut()
    }

    /// Raft's persistent state. It must be durable before any message that depends on it leaves.
    pub fn hard_state(&self) -> HardState {
        HardState { term: self.term(), vote: self.raw.vote(), commit: self.commit() }
    }

    /// Calls the crate, and then chooses the election timeout again if necessary (rule 1).
    fn call<R>(&mut self, call: impl FnOnce(&mut Raw) -> R) -> R {
        let result = call(&mut self.raw);
        if self.basis() != self.seen || self.raw.timeout() != self.timeout {
            self.draw_timeout();
        }
        self.find_change_to_pair();
        self.follow_log();
        result
    }

    fn basis(&self) -> (StateRole, Term, Option<MemberId>) {
        (self.raw.state(), self.term(), self.leader())
    }

    fn draw_timeout(&mut self) {
        let low = self.election_ticks as u64;
        let drawn = self.rng.between(low, 2 * low - 1);
        let (own, leader) = (self.raw.id(), self.leader());
        let follows = self.role() == Role::Follower && leader.is_some();
        let timeout = match follows {
            true if self.conditions.has(Condition::Yields) => 2 * low - 1,
            // The shortest timeout is one tick longer than the time for which the peers refuse
            // votes, because members do not tick in phase. Each follower with a lower id adds two
            // ticks, so that it can campaign first.
            true => {
                let voters = self.voters();
                let before =
                    voters.iter().filter(|id| **id < own && Some(**id) != leader).count() as u64;
                (low + 1 + 2 * before).min(2 * low - 1)
            }
            false => drawn,
        };
        self.timeout = timeout as usize;
        self.raw.set_timeout(self.timeout);
        self.seen = self.basis();
    }
}
