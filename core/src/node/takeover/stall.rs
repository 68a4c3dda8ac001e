//! Lets a member go on voting and replicating when it cannot apply an entry of etcd's log.
//!
//! The member *stalls*: its state stays before that entry, until a snapshot replaces the state.
//!
//! Laws:
//!  1. A stalled member goes on storing and acknowledging entries, because the etcds may need it for
//!     their majority. It reports committed entries to Raft as applied, so that the log cache can evict them.
//!  2. A member that has left a change of the voters unapplied never leads, because it would count
//!     majorities among the old voters.
//!
//! Price: no checkpoint shortens the log of a stalled member, and a start reads that whole log.
//!
//! Worked example: entry 7 has 200 nested transactions. n1 stays at entry 6, and acknowledges 8 and 9.

use super::Takeover;
use crate::api::membership::MemberChange;
use crate::api::request::Op;
use crate::api::status::Role;
use crate::entry::{Entry, EntryKind, codec};
use crate::id::{Index, Position};
use crate::machine::Machine;
use crate::raft::duties::Condition;
use crate::raft::{Boot, Raft};
use crate::store::{Fault, View};

#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    /// The entry that cannot be applied.
    pub at: Position,
    /// The last entry left unapplied. Raft counts it as applied.
    passed: Index,
}

impl Takeover {
    /// The last entry that this member has left unapplied, if it is stalled.
    pub(crate) fn passed(&self) -> Option<Index> {
        self.stall.map(|stall| stall.passed)
    }

    /// Whether `entry` is one of etcd's that this member cannot apply.
    pub(crate) fn cannot_apply(
        &self,
        entry: &Entry,
        machine: &mut Machine,
        view: &dyn View,
    ) -> bool {
        self.is_mixed()
            && codec::translated_command(&entry.data)
                .is_some_and(|it| machine.cannot_apply(view, &it))
    }

    /// Leaves `entry` unapplied, because this member cannot apply it or an earlier one.
    pub(crate) fn pass_over(&mut self, entry: &Entry, raft: &mut Raft) {
        let at = self.stall.map_or(entry.at, |stall| stall.at);
        self.stall = Some(Stall { at, passed: entry.at.index });
        if entry.kind != EntryKind::Normal && may_change_voters(entry, raft) {
            raft.set(Condition::MissesChange, true);
            if !matches!(raft.role(), Role::Follower | Role::Learner) {
                raft.resign(entry.at.index);
            }
        }
        raft.applied(entry.at.index);
    }

    /// Ends the stall, because a snapshot has replaced the state.
    pub(crate) fn state_replaced(&mut self) {
        self.stall = None;
    }
}

fn may_change_voters(entry: &Entry, raft: &Raft) -> bool {
    match codec::decode_change(&entry.data).map(|command| command.op) {
        Ok(Op::Member(
            MemberChange::Add { is_learner: true, .. } | MemberChange::Update { .. },
        )) => false,
        Ok(Op::Member(MemberChange::Remove { id })) => raft.voters().contains(&id),
        _ => true,
    }
}

/// Refuses `--force-new-cluster` if the log has an entry of etcd that Holdfast cannot read. The
/// member might stall there, and never apply the entries that the flag appends.
pub(in crate::node) fn check_forced_start(boot: &Boot) -> Result<(), Fault> {
    let is_unreadable = |entry: &&Entry| {
        codec::translated_command(&entry.data).is_some_and(|it| it.op.is_unreadable())
    };
    let Some(entry) = boot.entries.iter().filter(|_| boot.force_new).find(is_unreadable) else {
        return Ok(());
    };
    let cause = "Holdfast cannot read this entry of etcd: use the flag on an etcd. If etcd has refused the \
        entry, `util snapshot restore` makes a new cluster from this directory";
    Err(Fault::new("cannot start with --force-new-cluster", entry.at.to_string(), cause))
}
