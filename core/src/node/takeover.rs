//! What a node does differently while its cluster may have members of etcd (`core/src/takeover.rs`).
//!
//! Laws:
//!  1. An entry has one command and no time, because etcd's entries have no room for more.
//!  2. The node publishes no birth (data directory id), records no remaining times of leases,
//!     clears no alarm, replaces no member, and answers no repair request.
//!  3. A learner raises no alarm, and sends no hash to a peer. So it cannot stop its cluster. While
//!     an etcd is a member, no voter raises an alarm either. The etcds enforce the quota, because
//!     they count bytes differently.
//!  4. A command that Holdfast's rules refuse stays out of the log. The refusal waits for a read
//!     index, because this member may not yet have an entry that allows the command.
//!
//! A member that has lost the end of its log catches up after the next change of the leader. An etcd that
//! leads during its own removal can exit before the other members learn of the commit. They count it as a
//! failed voter until the next election, which therefore needs all three of them.
//!
//! Worked example: 40 puts arrive in one turn, and become 40 entries in one log batch. After the
//! switch to Holdfast's own log they would be one entry.

pub(super) mod pace;
pub(super) mod stall;
pub(super) mod yielding;

use super::members::Members;
use crate::api::request::{Op, TakeoverOp};
use crate::api::status::Role;
use crate::entry::{Entry, codec};
use crate::id::{MemberId, Position};
use crate::limits::Limits;
use crate::message::repair::Repair;
use crate::message::{Extension, Message, RaftKind, RaftMessage};
use crate::raft::Raft;
use crate::raft::duties::Condition;
use crate::takeover::Rules;
use stall::Stall;
use yielding::Yielding;

/// The part of a node's state that only a mixed cluster (one with etcds) needs.
#[derive(Default)]
pub(super) struct Takeover {
    /// The configured limits, saved while the node uses the narrower limits of a cluster with
    /// etcds. The limits follow the [`Rules`] of the state only after a whole entry is applied,
    /// because a sole voter applies commands before their commit.
    configured: Option<Box<Limits>>,
    yielding: Yielding,
    stall: Option<Stall>,
}

impl Takeover {
    /// Whether the cluster may have members of etcd.
    pub(super) fn is_mixed(&self) -> bool {
        self.configured.is_some()
    }

    /// Whether a peer counts as a member of etcd: it has not connected over Holdfast's protocol.
    pub(super) fn is_etcd(&self, peer: MemberId, members: &Members) -> bool {
        self.is_mixed() && !members.is_of_holdfast(peer)
    }

    /// Whether any peer counts as a member of etcd. A joining member knows no peers yet, so in a
    /// mixed cluster it assumes that one does.
    pub(super) fn is_beside_etcd(&self, own: MemberId, raft: &Raft, members: &Members) -> bool {
        let all = || raft.voters().into_iter().chain(raft.learners());
        self.is_mixed()
            && (!raft.is_member() || all().any(|id| id != own && self.is_etcd(id, members)))
    }

    /// Enters or leaves the mode for a cluster with etcds, as `rules` demand.
    pub(super) fn follow(&mut self, rules: Rules, limits: &mut Limits, raft: &mut Raft) {
        if let Some(configured) = self.configured.take() {
            *limits = *configured;
        }
        if let Rules::Etcd(_) = rules {
            self.configured = Some(Box::new(limits.clone()));
            limits.entry_commands_max = 1;
            limits.sticky_no_space = true;
            limits.auto_replace = false;
        }
        raft.set(Condition::Mixed, self.is_mixed());
        self.guard_snapshots(raft);
    }

    /// Whether an operation is a switch to Holdfast's own log that would leave an etcd, or wrong
    /// data, in the cluster.
    pub(crate) fn is_unfit_switch(&self, op: &Op, own: MemberId, members: &Members) -> bool {
        let Op::Takeover(TakeoverOp::Switch { members: listed }) = op else { return false };
        self.differs_from_etcd() || listed.iter().any(|id| *id != own && self.is_etcd(*id, members))
    }

    /// Adapts a peer's message to a cluster with etcds. `None` if the message is dropped.
    #[inline]
    pub(crate) fn adapt_message(
        &self,
        from: MemberId,
        message: Message,
        raft: &Raft,
        members: &Members,
    ) -> Option<Message> {
        match message {
            _ if !self.is_mixed() => Some(message),
            Message::Repair(Repair::AskEntries { .. } | Repair::AskState { .. }) => None,
            Message::HashAsk(_) if raft.role() == Role::Learner => None,
            // A leader that cannot apply an entry takes no proposals. It only brings its successor
            // up to date.
            Message::Raft(it) if it.kind == RaftKind::Propose && self.stall.is_some() => None,
            Message::Raft(mut proposal) if proposal.kind == RaftKind::Propose => {
                proposal.entries = proposal.entries.into_iter().flat_map(single_commands).collect();
                Some(Message::Raft(proposal))
            }
            Message::Raft(it) if self.is_etcd(from, members) => {
                name_lost_entry(it, raft).map(Message::Raft)
            }
            message => Some(message),
        }
    }
}

/// Detects lost entries from an etcd leader's commit index. That index covers only entries that
/// this member has acknowledged, so an index beyond this log shows a loss (`raft/older_copy.rs`).
/// Only a snapshot or the next leader repairs the log. Until then this drops appends beyond the
/// log's end: etcd would answer each refusal with the same append.
fn name_lost_entry(mut message: RaftMessage, raft: &Raft) -> Option<RaftMessage> {
    let last = raft.last().index;
    if message.kind == RaftKind::Heartbeat && message.commit > last && message.commit_term.0 == 0 {
        let index = std::mem::take(&mut message.commit);
        message.extend(Extension::LostEntry(Position { term: message.term, index }));
    }
    let named = raft.named_loss();
    let is_futile = named.term == message.term && last < named.index.min(message.log.index);
    (message.kind != RaftKind::Append || !is_futile).then_some(message)
}

/// Splits a forwarded entry into entries of one command each (law 1). Its sender may have switched
/// to Holdfast's own log before this leader.
fn single_commands(entry: Entry) -> Vec<Entry> {
    match codec::decode_entry(&entry.data) {
        Ok(commands) if commands.len() > 1 => {
            let single = |command| Entry { data: codec::encode_entry(&[command]), ..entry };
            commands.into_iter().map(single).collect()
        }
        _ => vec![entry],
    }
}
