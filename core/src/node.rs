//! The core of one member: takes inputs, runs consensus and the state machine, and returns effects.
//!
//! Only [`Node::step`] changes a node. Most [`Input`]s are only stored. [`Input::Drained`], the last input
//! of each turn, does the work: it proposes the queued commands, handles the `Ready`s of the crate `raft`,
//! applies committed entries, publishes, answers, and orders checkpoints. All that arrives in one turn
//! therefore normally becomes one log entry, one flush and one published snapshot. A turn applies only a
//! bounded part of the committed entries. A turn that has written to the log or sent messages leaves those
//! entries to the next turn. [`Input::Idle`] lets the only voter apply an entry before it is committed
//! (`node/applier/ahead.rs`). Nothing is published or answered then.
//!
//! The node consists of parts. Each part owns its state, and borrows other parts only for a call. A
//! part that needs many others has a *handler*, a struct whose fields list them. `node/queries.rs`
//! computes what follows from several parts.
//!
//! | part | decides |
//! |---|---|
//! | `turn::plan` | whether a turn compacts, proposes and applies |
//! | [`Proposer`] | which commands go into a log entry |
//! | [`Applier`] | how much of an entry a turn applies |
//! | [`Reads`] | which readers share a read index |
//! | [`Leases`] | when leases expire, and how renewals are answered |
//! | [`Members`] | when a membership change is proposed or refused |
//! | [`Fencing`] | when a member is fenced or halts, because an assumption is broken |
//! | [`Replacements`] | when the leader replaces a member that has lost its data |
//! | [`Requests`] | which requests still need an answer |
//! | [`Appends`] | up to where the log is durable |
//! | [`Checkpoints`] | when the state is saved, and which log entries are dropped |
//! | [`Unsaved`] | when writes and entries wait for a checkpoint |
//! | [`Space`] | when the NOSPACE alarm is raised and cleared, and what a full disk stops |
//! | [`Health`] | when a member that cannot follow the log sends its clients away |
//! | [`Repairs`] | what a member with a damaged disk asks of its peers |
//! | [`Takeover`] | what a member does differently in a cluster with etcd members |
//! | [`Auditor`] | when the CORRUPT alarm is raised and cleared |
//! | [`Leadership`] | when a leader whose process has ended is replaced, and when a slow or far leader hands over |
//! | [`Distances`] | how far the peers are, and whether announcements pay |
//!
//! Laws:
//!  1. A `Publish` precedes every `Reply` of its turn.
//!  2. Each request to this member is answered exactly once, with its result or with an error, and
//!     at the first tick after its deadline at the latest.
//!  3. A message that depends on durable state, such as a vote, leaves only after the log batch
//!     with that state is durable.
//!  4. A leader renews a lease only if it has applied an entry of its own term, and has confirmed
//!     after the request arrived that it still leads (thesis 6.4 applied to leases).
//!
//! Worked example, one voter: `Request(put)`, `Drained` → `Append(w7)`; `Synced(w7)`, `Drained` →
//! `Publish`, `Reply`.

use crate::api::membership::{Advertised, Membership, PeerRefusal, Started};
use crate::api::request::Raise;
use crate::api::response::{Body, Response};
use crate::api::status::Role;
use crate::entry::{Entry, EntryKind, codec};
use crate::fencing::Fencing;
use crate::fencing::disputes::{Disputes, Verdict};
pub use crate::fencing::disputes::{
    is_old_copy, is_rebirth, is_removal, old_copy, reborn, removed,
};
use crate::id::{Incarnation, Index, MemberId, Position, RequestId};
use crate::limits::Limits;
use crate::machine::{self, Machine};
use crate::message::{ChangeRefused, Message, PeerHello, RaftKind, RaftMessage, SnapshotMeta};
use crate::raft::duties::Duty;
use crate::raft::reads::Reads;
use crate::raft::{Boot, NodeContext, Raft};
use crate::store::{Fault, Mark, Store};
use crate::support::ageing::Ageing;
use crate::support::rng::Rng;
use crate::time::Instant;
use fact::Fact;
use input::Input;
use output::{Effect, Output};

mod applier;
mod auditor;
mod checkpoints;
pub mod fact;
pub mod input;
mod leadership;
mod leases;
mod members;
pub mod output;
mod proposer;
mod queries;
mod ready;
pub mod repair;
mod requests;
#[cfg(test)]
mod scripts;
mod space;
mod takeover;
mod turn;

use applier::{Applier, StagedSnapshot};
use auditor::Auditor;
use checkpoints::Checkpoints;
pub use checkpoints::KeptLog;
use checkpoints::unsaved::Unsaved;
use leadership::Leadership;
use leadership::distances::Distances;
pub use leases::lessor;
use leases::{Leases, WaitingQuestion};
use members::Members;
use members::health::Health;
pub use members::replacements::Replacement;
use members::replacements::Replacements;
use proposer::{Proposer, is_of_term};
use ready::appends::Appends;
use repair::{Losses, RepairHandler, Repairs};
use requests::Requests;
use space::Space;
use space::full_disks::FullDiskHandler;
use takeover::Takeover;
use takeover::stall::check_forced_start;
use turn::{LastTurn, NextPublication};

#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub member: MemberId,
    pub incarnation: Incarnation,
    pub limits: Limits,
    pub seed: u64,
    /// The birth (id of the data directory) and version that the member publishes to the cluster;
    /// `None` publishes nothing.
    pub started: Option<Started>,
    /// Adds each applied entry to [`Output::applied`], for the archive.
    pub tells_entries: bool,
    /// The name and URLs from this process's flags. If `None`, they cannot mark it as a clone.
    pub advertised: Option<Advertised>,
}

pub struct Recovered {
    pub boot: Boot,
    pub losses: Losses,
    pub kept: KeptLog,
    /// The log begins after a checkpoint, as it does after a restore. A restore by 0.1.0 may have left
    /// no other sign.
    pub log_began_late: bool,
    /// The births (ids of data directories) and the removed ids of a state that cannot be loaded.
    pub lost_membership: Option<Membership>,
    /// For a forced start that may lack revisions which its cluster has given out.
    pub raise: Option<Raise>,
    /// For files that are a copy, if their original may have given out later revisions.
    pub raise_of_copy: Option<Raise>,
}

impl Recovered {
    pub fn intact(boot: Boot) -> Recovered {
        let (losses, kept, lost_membership, raise, raise_of_copy) = Default::default();
        Recovered {
            boot,
            losses,
            kept,
            log_began_late: false,
            lost_membership,
            raise,
            raise_of_copy,
        }
    }
}

#[derive(Clone, Debug)]
enum IndexWaiter {
    Request(RequestId),
    /// A write during a NOSPACE alarm. It waits for a read index, because the alarm may be cleared
    /// already (`node/space.rs`, law 4).
    Write(RequestId),
    /// A request for the list of leases at a leader. It waits for the announced entries.
    Leases(RequestId),
    /// The archive ([`Input::Confirm`]).
    Archive,
    /// A lease renewal or time-to-live request, from this member's client or forwarded by a peer.
    Lease(WaitingQuestion),
}

impl<'a> NodeContext<'a> {
    fn new(now: Instant, config: &'a NodeConfig, raft: &Raft) -> NodeContext<'a> {
        let (limits, member) = (&config.limits, config.member);
        NodeContext { now, limits, member, role: raft.role(), leader: raft.leader() }
    }
}

/// The deterministic state machine of one member: consensus and the replicated state.
pub struct Node {
    config: NodeConfig,
    raft: Raft,
    machine: Machine,
    requests: Requests,
    proposer: Proposer,
    applier: Applier,
    reads: Reads<IndexWaiter>,
    leases: Leases,
    members: Members,
    fencing: Fencing,
    replacements: Replacements,
    appends: Appends,
    checkpoints: Checkpoints,
    unsaved: Unsaved,
    /// Tells which log entries are too old to stay in memory.
    log_ageing: Ageing<Index>,
    leadership: Leadership,
    distances: Distances,
    space: Space,
    health: Health,
    auditor: Auditor,
    repairs: Repairs,
    /// The last entry that was in the log at startup, and has not been overwritten since. Logins up
    /// to this entry yield no tokens: simple tokens live only in memory, so they ended with the
    /// previous process.
    replayed: Index,
    /// The last entry that the node has considered applying before its commit.
    tried_ahead: Index,
    next_tick: Instant,
    last_turn: LastTurn,
    publication: NextPublication,
    takeover: Takeover,
}

impl Node {
    /// Starts a node. `store` holds the state at the recovered checkpoint.
    pub fn start(
        config: NodeConfig,
        recovered: Recovered,
        store: &impl Store,
        now: Instant,
    ) -> Result<Node, Fault> {
        let Recovered { boot, losses, kept, log_began_late, lost_membership, raise, .. } =
            recovered;
        check_forced_start(&boot)?;
        let rng = Rng::new(config.seed).fork(config.member.0);
        let last_seq = boot.last_seq;
        let mut checkpoints = Checkpoints::new(boot.checkpoint.clone());
        let appends = Appends::new(last_seq, boot.last(), boot.hard_state.commit);
        let (boot, forced) =
            boot.forced(config.member, config.incarnation, config.started.is_some(), raise);
        let birth = config.started.map_or(0, |started| started.birth);
        let disputes = Disputes::load(config.member, birth, &boot, store);
        let mut raft = Raft::open(config.member, &config.limits, rng, boot)?;
        checkpoints.resume(&kept, &config.limits, &mut raft);
        raft.start(losses.tail, losses.lacks_state)?;
        let discarded = losses.has_discarded_state.then(|| raft.log().checkpoint().at.index);
        let retry_after = config.limits.election_timeout / 2;
        let mut node = Node {
            machine: Machine::load(&config.limits, store),
            requests: Requests::new(&config),
            proposer: Proposer::new(&config),
            applier: Applier::new(&config, store.mark()),
            reads: Reads::new(config.member, config.incarnation, retry_after),
            leases: Leases::new(&config),
            members: Members::load(&config, store, forced, last_seq.next()),
            fencing: Fencing::new(now, disputes, config.advertised.as_ref()),
            replacements: Replacements::default(),
            appends,
            checkpoints,
            unsaved: Unsaved::new(&config.limits),
            log_ageing: Ageing::new(config.limits.ageing_period / 4),
            leadership: Leadership::new(now),
            distances: Distances::default(),
            space: Space::new(&config),
            health: Health::default(),
            auditor: Auditor::default(),
            repairs: Repairs::new(losses, raft.log().checkpoint().at.index),
            replayed: raft.log().last().index,
            tried_ahead: Index(0),
            next_tick: now + config.limits.heartbeat,
            last_turn: LastTurn::default(),
            publication: NextPublication::default(),
            takeover: Takeover::default(),
            raft,
            config,
        };
        node.proposer.set_raise_of_copy(recovered.raise_of_copy);
        node.follow_rules(store);
        let context = NodeContext::new(now, &node.config, &node.raft);
        node.fencing.defer_to_peers(&context, &mut node.raft);
        if let Some(checkpoint) = discarded {
            node.await_state_after(checkpoint);
        }
        if log_began_late {
            node.fencing.disputes.log_began_late();
        }
        if let Some(lost) = lost_membership {
            node.fencing.disputes.recall(lost);
        }
        Ok(node)
    }

    /// Takes one input, and adds effects to `out`: most of them at [`Input::Drained`].
    pub fn step(&mut self, now: Instant, input: Input, store: &mut impl Store, out: &mut Output) {
        let node = NodeContext::new(now, &self.config, &self.raft);
        match input {
            Input::Arriving { peer } if self.listens_to(peer) => self.raft.arriving(peer),
            Input::Wake | Input::Arriving { .. } => {}
            Input::WallClock { unix_ms } => self.take_wall_clock(unix_ms),
            Input::Request(request) if !self.raft.may(Duty::Serve) => self.refuse(&request),
            Input::Request(request) if self.is_mixed() => self.admit_mixed(now, request, store),
            Input::Request(request) => self.admit(now, request),
            Input::Message { from, message } => self.receive(now, from, message, out),
            Input::Claimed(claim) => self.replacements.claimed(&node, claim, store),
            Input::Met(intro) => {
                self.replacements.heard(intro.peer);
                self.fencing.met(&node, intro, &mut self.raft);
            }
            Input::Refused { why: PeerRefusal::Twin, .. } => self.fencing.meet_clone(now),
            Input::Refused { peer, why } => self.fencing.disputes.refused(now, peer, why),
            Input::Connected { peer, hello } => self.connected(now, peer, &hello, out),
            Input::Routed { peer, route } => self.fencing.routes.set(peer, route),
            Input::Ended { peer } => self.leadership.peer_ended(&node, peer, &mut self.raft),
            // The sole voter ignores removal notices, because nobody else can have removed it. Such
            // notices come from a cluster that an operator has abandoned with `--force-new-cluster`.
            Input::Removed if self.members.is_alone() => {}
            Input::Removed => self.members.leave(&node),
            Input::Disconnected { peer } => self.disconnected(peer),
            Input::Synced { seq } => {
                self.appends.synced(now, seq);
                let released = self.raft.synced(seq);
                self.send(released, out);
            }
            Input::Checkpointed { at } => self.checkpointed(now, at, store, out),
            Input::CheckpointFailed => self.checkpoint_failed(now),
            Input::CheckpointPostponed => self.checkpoints.postponed(),
            Input::CheckpointWanted => self.checkpoints.want(),
            Input::EntriesNeeded { after } => self.checkpoints.kept_after = after,
            Input::EtcdsCaughtUp => self.leases.pace.open_window(now),
            Input::DiffersFromEtcd => self.takeover.note_difference(&mut self.raft),
            Input::DiskFailed(fault) => self.disk_failed(fault, out),
            Input::Damage { is_unrepaired } => {
                self.repairs.damage_changed(now, is_unrepaired, &self.config.limits)
            }
            Input::Fetched { number, entries } => self.raft.fetched(number, entries),
            Input::Unreadable { number, upto } => {
                self.raft.log_mut().unreadable(number, upto);
                self.checkpoints.want();
            }
            Input::Staged { from, term, meta } => {
                self.staged(StagedSnapshot { from, term, meta }, out);
            }
            Input::Installed { meta } => self.installed(now, meta, store, out),
            Input::Space { full } => self.set_full(full),
            Input::NoRoomForSnapshot { fits_in_place } => {
                self.snapshot_lacks_room(now, fits_in_place);
            }
            Input::StateDiscarded => self.state_discarded(out),
            Input::LogVolume { free_bytes } => self.checkpoints.receivers.free_bytes = free_bytes,
            Input::Shipped { to, complete } => self.shipped(to, complete),
            Input::Folder { misplacement } => self.fencing.findings.set_misplacement(misplacement),
            Input::Confirm => self.reads.join(IndexWaiter::Archive),
            Input::Drained => self.drain(now, store, out).unwrap_or_else(|why| out.halt(why)),
            Input::Idle => self.apply_ahead(now, store, out).unwrap_or_else(|why| out.halt(why)),
        }
    }

    fn repair_handler(&mut self) -> RepairHandler<'_> {
        RepairHandler {
            is_fenced: self.fencing.fence().is_some(),
            may_save_state: self.may(Duty::SaveState),
            config: &self.config,
            members: &self.members,
            repairs: &mut self.repairs,
            raft: &mut self.raft,
            applier: &mut self.applier,
            proposer: &mut self.proposer,
            checkpoints: &mut self.checkpoints,
        }
    }

    fn full_disk_handler(&mut self) -> FullDiskHandler<'_> {
        FullDiskHandler {
            is_beside_etcd: self.is_beside_etcd(),
            quota: self.quota(),
            config: &self.config,
            machine: &self.machine,
            members: &self.members,
            space: &mut self.space,
            raft: &mut self.raft,
            proposer: &mut self.proposer,
        }
    }

    /// The replicated table of members has changed, by the entry at `at` or by a snapshot.
    fn members_changed(&mut self, now: Instant, at: Position, store: &impl Store) {
        let node = NodeContext::new(now, &self.config, &self.raft);
        self.members.table_changed(&node, at, store, &mut self.raft);
        self.fencing.disputes.set_membership(machine::membership(store));
        // Treat a removed leader as ended: its messages are dropped, so its TimeoutNow would be lost.
        let is_gone = |id: &MemberId| *id != node.member && self.members.is_removed(*id);
        if let Some(leader) = node.leader.filter(is_gone) {
            self.leadership.peer_ended(&node, leader, &mut self.raft);
        }
    }

    /// Halts this member, or lets it leave, if its peers' reports require that.
    ///
    /// # Errors
    /// The member must halt.
    fn obey_disputes(&mut self, now: Instant) -> Result<(), Fault> {
        let node = NodeContext::new(now, &self.config, &self.raft);
        let (state, durable) = (self.applier.published(), self.appends.durable().index);
        match self.fencing.disputes.verdict(&node, &self.raft, state, durable) {
            Some(Verdict::Halt(fault)) => return Err(fault),
            Some(Verdict::Leave) => self.members.leave(&node),
            None => {}
        }
        self.members.linger(&node);
        if self.members.is_leaving() && self.fencing.disputes.is_removal_known_to_all(&node) {
            self.members.leave_early(now);
        }
        Ok(())
    }

    fn installed(
        &mut self,
        now: Instant,
        meta: SnapshotMeta,
        store: &mut impl Store,
        out: &mut Output,
    ) {
        let mut released = Vec::new();
        if self.raft.is_installing() {
            released = self.raft.installed(&meta);
            self.appends.restart(meta.at);
            // With a full disk, free the old log at once instead of at the next checkpoint.
            let purge = Effect::Purge { upto: meta.at.index };
            out.effects.extend(self.space.is_disk_full().then_some(purge));
        } else {
            self.raft.state_replaced(&meta);
        }
        self.repairs.state_is_usable(&mut self.raft);
        self.machine = Machine::load(&self.config.limits, store);
        self.follow_rules(store);
        released.retain_mut(|message| self.raft.prove(message));
        self.send(released, out);
        self.state_replaced(meta.at, store.mark());
        out.facts.push(Fact::SnapshotInstalled { at: meta.at });
        if !self.machine.compaction_pending() {
            let revision = store.mark().compacted;
            out.facts.push(Fact::CompactionFinished { revision });
        }
        self.members_changed(now, meta.at, store);
    }

    /// Resets what each part knew of the state that a snapshot has replaced. The pattern below has
    /// no `..`, so a new field of the node does not compile until it is handled here.
    fn state_replaced(&mut self, at: Position, mark: Mark) {
        #[rustfmt::skip]
        let Node {
            applier, leases, checkpoints, unsaved, space, members, proposer, publication,
            takeover, health, reads,
            // `installed` updates these in a fixed order, because they depend on each other.
            raft: _, appends: _, repairs: _, machine: _, config: _, fencing: _,
            // These parts know only of clients, peers, the log and the time, which a snapshot does
            // not change.
            requests: _, replacements: _,
            leadership: _, auditor: _, replayed: _, tried_ahead: _, next_tick: _, last_turn: _,
            log_ageing: _, distances: _,
        } = self;
        applier.state_replaced(mark);
        leases.state_replaced();
        reads.ask_again(at.index);
        checkpoints.restart(at);
        unsaved.state_replaced();
        space.state_is_durable();
        space.awaits_snapshot = false;
        health.no_room_at = None;
        members.state_replaced();
        proposer.state_replaced();
        publication.is_due = true;
        takeover.state_replaced();
    }

    fn disk_failed(&mut self, fault: Fault, out: &mut Output) {
        if self.raft.role() == Role::Leader {
            self.proposer.propose_gathered(&mut self.raft);
        }
        if self.raft.abdicate(Index(0)).is_none() {
            out.halt(fault);
        }
    }

    fn shipped(&mut self, to: MemberId, is_complete: bool) {
        self.repairs.set_shipping(to, false);
        // A transfer can look incomplete after the follower has acknowledged the snapshot, so ask Raft.
        if !is_complete && self.raft.needs_snapshot(to) {
            self.checkpoints.receivers.forget(to);
        }
        self.raft.shipped(to, is_complete);
        self.checkpoints.has_transfer_failed = !is_complete;
    }

    fn checkpointed(&mut self, now: Instant, at: Position, store: &impl Store, out: &mut Output) {
        let state = self.checkpoint_context(now, &self.config.limits, store);
        self.checkpoints.saved(at, &state, &mut self.raft, out);
        self.unsaved.saved();
        self.space.state_is_durable();
    }

    pub(crate) fn take_wall_clock(&mut self, unix_ms: u64) {
        if self.may(Duty::RecordTimes) {
            self.proposer.dater.set(unix_ms);
        }
    }

    fn set_full(&mut self, is_full: bool) {
        self.space.has_no_room = is_full;
        self.fencing.findings.is_due |= self.is_beside_etcd();
        // A checkpoint frees log entries that are kept for slow followers, and records that nobody can read.
        if is_full {
            self.checkpoints.want();
            // A log segment is freed only when a checkpoint includes all its entries. The log stops
            // growing now, so no later checkpoint would become due.
            self.checkpoints.wanted_entry = self.raft.log().last().index;
        }
    }

    fn connected(&mut self, now: Instant, peer: MemberId, hello: &PeerHello, out: &mut Output) {
        let node = NodeContext::new(now, &self.config, &self.raft);
        if self.members.connect(peer, now, hello, self.raft.term()) {
            self.leadership.peer_ended(&node, peer, &mut self.raft);
        }
        if !hello.knows_raise {
            self.proposer.set_raise_of_copy(None);
        }
        let summary = self.fencing.begin_comparison(now, peer, hello.incarnation, &self.raft);
        summary.into_iter().for_each(|summary| out.send(peer, summary));
        self.distances.forget(peer);
        self.ask_distance(now, peer, out);
        // An etcd member does not report the end of its log.
        if !self.is_etcd(peer) && self.raft.connected(peer, hello) {
            out.facts.push(Fact::MatchedLowered { peer, last: hello.last });
        }
    }

    fn disconnected(&mut self, peer: MemberId) {
        self.members.disconnect(peer, self.raft.term());
        self.raft.unreachable(peer);
        self.distances.forget(peer);
    }

    fn receive(&mut self, now: Instant, from: MemberId, message: Message, out: &mut Output) {
        self.replacements.heard(from);
        self.fencing.note_arrival(from);
        // Accept repair messages from unknown peers: the entries that added them may be lost.
        let is_repair =
            matches!(message, Message::Repair(_)) && self.repairs.lost_tail(&self.raft).is_some();
        let is_ignored =
            if is_repair { self.members.is_removed(from) } else { self.members.is_ignored(from) };
        if let Message::Summary(summary) = &message
            && !is_ignored
        {
            let node = NodeContext::new(now, &self.config, &self.raft);
            let answer = self.fencing.take_summary(&node, from, summary, &mut self.raft);
            return answer.into_iter().for_each(|answer| out.send(from, answer));
        }
        if !is_ignored {
            self.overhear_verdict(now, &message);
        }
        if !self.listens_to(from) || !self.fencing.disputes.heard(now, from, &message) || is_ignored
        {
            return;
        }
        let Some(message) = self.takeover.adapt_message(from, message, &self.raft, &self.members)
        else {
            return;
        };
        match message {
            Message::Raft(received)
                if !self.fencing.passes_comparison(now, from, &received, &self.raft) => {}
            Message::Raft(received) if self.has_no_memory_for(&received) => {
                self.note_dropped(&received);
            }
            Message::Raft(received) => self.receive_raft(now, from, received),
            Message::LeaseAsk(ask) => {
                let node = NodeContext::new(now, &self.config, &self.raft);
                let confirmed = self.raft.confirmed_index(from, ask.term);
                match (
                    WaitingQuestion::of_peer(&node, from, ask).map(IndexWaiter::Lease),
                    confirmed,
                ) {
                    (Ok(waiter), Some(index)) => self.reads.join_at(index, waiter),
                    (Ok(waiter), None) => self.reads.join(waiter),
                    (Err(refusal), _) => out.send(from, Message::LeaseAnswer(refusal)),
                }
            }
            // This member may have helped to elect another leader since it asked.
            Message::LeaseAnswer(_) if self.raft.leader() != Some(from) => {}
            Message::LeaseAnswer(answer) => self.leases.take_peer_answer(answer),
            // A leader has refused a change that this member has forwarded.
            Message::ChangeRefused(ChangeRefused { sequence, incarnation, why }) => {
                let id = RequestId { member: self.config.member, incarnation, sequence };
                if self.members.is_refusal_valid(id, from) {
                    self.requests.answer(id, Err(why));
                }
            }
            // An edge answers these: it has a snapshot to hash, and a budget for such work.
            Message::HashAsk(ask) => out.facts.push(Fact::HashAsked { by: from, ask }),
            Message::HashAnswer(answer) => out.facts.push(Fact::HashTold { by: from, answer }),
            Message::Repair(message) => self.repair_handler().receive(from, message, out),
            Message::Space(note) => self.full_disk_handler().receive(now, from, note, out),
            Message::Health(note) => self.receive_health_note(now, from, note, out),
            Message::Distance(note) => self.receive_distance_note(now, from, note, out),
            Message::Summary(_) => {}
            Message::Transfer(_) => {} // the driver passes these to the storage engine
        }
    }

    /// Passes a raft message to consensus. Commands that a follower has forwarded are first buffered until
    /// the next log batch (`node/proposer/gathering.rs`). Drops messages in another member's name, and
    /// proposals that cannot be decoded: such an entry would halt every member that applies it.
    fn receive_raft(&mut self, now: Instant, from: MemberId, mut received: RaftMessage) {
        if let Some(first) = self.space.first_refused(&received, &self.raft) {
            self.note_dropped(&received);
            received.entries.truncate(first);
            if first == 0 {
                return;
            }
        }
        if received.kind == RaftKind::Propose && !is_of_term(&received, self.raft.term()) {
            return;
        }
        let entries = &received.entries;
        if let (RaftKind::Propose, [entry]) = (received.kind, &entries[..])
            && entry.kind == EntryKind::ConfChange
        {
            if received.from == from && self.raft.role() == Role::Leader {
                let (term, limits) = (received.sender_term(), &self.config.limits);
                self.members.forwarded_change(now, entry, term, limits);
            }
            return;
        }
        // Only a leader can use these messages. A follower would forward them under the original
        // sender's id, and the leader would drop them.
        let for_leaders = matches!(
            received.kind,
            RaftKind::Propose | RaftKind::ReadIndex | RaftKind::TransferLeader
        );
        if received.from != from || (for_leaders && self.raft.role() != Role::Leader) {
            return;
        }
        if received.kind != RaftKind::Propose {
            return self.raft.receive(received);
        }
        let commands = |entry: &Entry| match entry.kind {
            EntryKind::Normal => {
                codec::decode_entry(&entry.data).ok().map(|commands| commands.len())
            }
            EntryKind::ConfChange | EntryKind::ConfChangeV2 => None,
        };
        if let Some(commands) = entries.iter().map(commands).sum() {
            self.proposer.gather(received, commands);
        }
    }

    fn send(&self, messages: Vec<RaftMessage>, out: &mut Output) {
        let send =
            |message: RaftMessage| Effect::Send { to: message.to, message: Message::Raft(message) };
        // A leader resends missing entries after each heartbeat response, and each read causes a
        // heartbeat. A member with a full disk would drop those entries, so beside etcd it does not
        // respond.
        let is_in_vain = |kind| kind == RaftKind::HeartbeatResponse && self.is_full_beside_etcd();
        // A fenced member sends only TimeoutNow, so that a leader can still hand over.
        let may_leave = |it: &RaftMessage| {
            (self.fencing.fence().is_none() || it.kind == RaftKind::TimeoutNow)
                && !is_in_vain(it.kind)
        };
        out.effects.extend(messages.into_iter().filter(may_leave).map(send));
    }

    /// An answer whose header has the revision of the published state.
    fn response(&self, body: Body) -> Response {
        let revision = self.applier.published().revision;
        Response { revision, term: self.raft.term(), body }
    }
}
