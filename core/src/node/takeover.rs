//! What a node does differently while its cluster may have members of etcd (`core/src/takeover.rs`).
//!
//! Laws:
//!  1. An entry has one command and no time, because etcd's entries have no room for more.
//!  2. The node publishes no birth, notes no remaining times of leases, clears no alarm, replaces no
//!     member, and answers no question of a repair.
//!  3. A learner raises no alarm, and tells no hash to a peer. So it cannot stop its cluster. Beside an
//!     etcd no voter raises an alarm either. The etcds keep the quota, because they count bytes differently.
//!  4. A command that Holdfast's rules refuse stays out of the log. The refusal waits for a read index,
//!     because this member may lack the entry that has allowed the command.
//!
//! A member that has lost the end of its log catches up after the next change of the leader. An
//! etcd that leads during its own removal can end before the others learn of the commit. They count
//! it as a failed voter until the next election, which therefore needs all three of them.
//!
//! Worked example: 40 puts arrive in one turn, and become 40 entries in one log batch. After the switch
//! they would be one entry.

pub(super) mod pace;
pub(super) mod stall;
pub(super) mod yielding;

use super::{IndexWaiter, Node};
use crate::api::rejection::Rejection;
use crate::api::request::{Ask, Op, Request, TakeoverOp};
use crate::api::status::Role;
use crate::entry::command::Command;
use crate::entry::{Entry, codec};
use crate::history::lineage::Lineage;
use crate::id::{MemberId, Position};
use crate::limits::Limits;
use crate::message::repair::Repair;
use crate::message::{Extension, Message, RaftKind, RaftMessage};
use crate::store::{Store, View};
use crate::takeover::{self, Rules};
use crate::time::Instant;

/// Whether a node acts as a member of a mixed cluster. The mode follows the [`Rules`] of the state only
/// when a whole entry is applied, because the only voter applies commands before their commit.
pub(super) enum Mode {
    Plain,
    /// The node has narrower limits, and gets the configured ones back at the switch.
    Mixed {
        configured: Box<Limits>,
        has_etcd: bool,
    },
}

impl Mode {
    fn follow(&mut self, rules: Rules, limits: &mut Limits) {
        if let Mode::Mixed { configured, .. } = std::mem::replace(self, Mode::Plain) {
            *limits = *configured;
        }
        if let Rules::Etcd(_) = rules {
            *self = Mode::Mixed { configured: Box::new(limits.clone()), has_etcd: true };
            limits.entry_commands_max = 1;
            limits.sticky_no_space = true;
            limits.auto_replace = false;
        }
    }
}

impl Node {
    /// Whether the cluster may have members of etcd.
    #[doc(hidden)]
    pub fn is_mixed(&self) -> bool {
        matches!(self.mode, Mode::Mixed { .. })
    }

    /// Whether a peer counts as a member of etcd: it has not connected over Holdfast's protocol.
    #[doc(hidden)]
    pub fn is_etcd(&self, peer: MemberId) -> bool {
        self.is_mixed() && !self.members.is_of_holdfast(peer)
    }

    pub(super) fn is_beside_etcd(&self) -> bool {
        matches!(self.mode, Mode::Mixed { has_etcd: true, .. })
    }

    /// Follows a change of the rules, of the members, or of their greetings.
    pub(super) fn look_for_etcds(&mut self) {
        if let Mode::Mixed { has_etcd, .. } = &mut self.mode {
            let mut all = self.raft.voters().into_iter().chain(self.raft.learners());
            // A member that joins knows no members yet.
            *has_etcd = !self.raft.is_member()
                || all.any(|id| id != self.config.member && !self.members.is_of_holdfast(id));
        }
        self.leases.pace.is_on = self.is_beside_etcd();
        self.space.quota_bytes = self.config.limits.quota_bytes.filter(|_| !self.is_beside_etcd());
        self.raft.log_mut().withholds_snapshots = self.differs_from_etcd();
    }

    pub(super) fn note_difference(&mut self) {
        self.yielding.differs = true;
        self.raft.log_mut().withholds_snapshots = self.differs_from_etcd();
    }

    /// A leader sends the missing entries again for each answer to a heartbeat, and each of its reads
    /// causes a heartbeat. A full member would cost an etcd that work for nothing.
    pub(super) fn invites_entries_in_vain(&self, message: &RaftMessage) -> bool {
        message.kind == RaftKind::HeartbeatResponse && self.is_full_beside_etcd()
    }

    /// Whether further revocations wait until the etcds have applied the committed ones.
    pub fn awaits_etcds(&self) -> bool {
        self.leases.pace.room() == 0 && self.leases.lessor.reported() == 0
    }

    /// Takes the rules of the state: at a start, after a snapshot, and after the switch.
    pub(super) fn follow_rules(&mut self, view: &dyn View) {
        self.raft.log_mut().switched = takeover::switched_at(view).unwrap_or_default();
        let at =
            if self.lacks_state() { self.raft.log().checkpoint().at } else { view.mark().applied };
        self.mode.follow(self.machine.rules(), &mut self.config.limits);
        let lineage = (!self.is_mixed()).then(|| Lineage::load(view, at));
        self.raft.set_lineage(lineage, at.index);
        if self.is_mixed() {
            self.proposer.dater = Default::default();
        }
        self.look_for_etcds();
    }

    /// Leaves the mixed mode, if the applied entry at `at` was the switch.
    pub(super) fn follow_switch(&mut self, now: Instant, at: Position, store: &impl Store) {
        if self.is_mixed() && self.machine.rules() == Rules::Holdfast {
            self.follow_rules(store);
            self.members.save_commit();
            self.members_changed(now, at, store);
        }
    }

    /// Takes a client's request, by law 4.
    #[inline]
    pub(super) fn take_request(&mut self, now: Instant, request: Request, view: &dyn View) {
        match self.mode {
            Mode::Plain => self.admit(now, request),
            Mode::Mixed { .. } => self.admit_mixed(now, request, view),
        }
    }

    fn admit_mixed(&mut self, now: Instant, request: Request, view: &dyn View) {
        let Request { id, identity, ask: Ask::Propose(op), deadline } = request else {
            return self.admit(now, request);
        };
        let command = Command::new(id, identity, op);
        let is_unfit_switch = matches!(&command.op, Op::Takeover(TakeoverOp::Switch { members })
            if self.yielding.differs || !members.iter().all(|id| *id == self.config.member || self.members.is_of_holdfast(*id)));
        if !is_unfit_switch && self.machine.admits(view, &command).is_ok() {
            let Command { identity, op, .. } = command;
            return self.admit(now, Request { id, identity, ask: Ask::Propose(op), deadline });
        }
        if !self.open_request(id, deadline, true) {
            return;
        }
        let held = match is_unfit_switch {
            true => Err(Rejection::Unhealthy),
            false => self.space.held.hold(command, &self.config.limits),
        };
        match held {
            Ok(()) => self.reads.join(IndexWaiter::Write(id)),
            Err(rejection) => self.requests.answer(id, Err(rejection)),
        }
    }

    /// Adapts a peer's message to a mixed cluster. `None` if it is dropped.
    #[inline]
    pub(super) fn adapt_message(&self, from: MemberId, message: Message) -> Option<Message> {
        match message {
            _ if !self.is_mixed() => Some(message),
            Message::Repair(Repair::AskEntries { .. } | Repair::AskState { .. }) => None,
            Message::HashAsk(_) if self.raft.role() == Role::Learner => None,
            // A stalled leader only brings its successor up to date.
            Message::Raft(it) if it.kind == RaftKind::Propose && self.stall.is_some() => None,
            Message::Raft(mut proposal) if proposal.kind == RaftKind::Propose => {
                proposal.entries = proposal.entries.into_iter().flat_map(single_commands).collect();
                Some(Message::Raft(proposal))
            }
            Message::Raft(raft) if self.is_etcd(from) => self.heed_loss(raft).map(Message::Raft),
            message => Some(message),
        }
    }

    /// A leader of etcd commits only entries that the receiver has acknowledged. So a higher commit index
    /// shows that this log has lost entries (`raft/older_copy.rs`). That leader never sends them again,
    /// and would answer each refused append with the same append. A snapshot or the next leader helps.
    fn heed_loss(&self, mut message: RaftMessage) -> Option<RaftMessage> {
        let last = self.raft.last().index;
        if message.kind == RaftKind::Heartbeat
            && message.commit > last
            && message.commit_term.0 == 0
        {
            let index = std::mem::take(&mut message.commit);
            message.extend(Extension::LostEntry(Position { term: message.term, index }));
        }
        let named = self.raft.named_loss();
        let is_futile = named.term == message.term && last < named.index.min(message.log.index);
        (message.kind != RaftKind::Append || !is_futile).then_some(message)
    }
}

/// Divides a forwarded entry by law 1. Its sender may have applied the switch before this leader.
fn single_commands(entry: Entry) -> Vec<Entry> {
    match codec::decode_entry(&entry.data) {
        Ok(commands) if commands.len() > 1 => {
            let single = |command| Entry { data: codec::encode_entry(&[command]), ..entry };
            commands.into_iter().map(single).collect()
        }
        _ => vec![entry],
    }
}
