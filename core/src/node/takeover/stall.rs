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

use crate::api::duties::Condition;
use crate::api::membership::MemberChange;
use crate::api::request::Op;
use crate::api::status::Role;
use crate::entry::{Entry, EntryKind, codec};
use crate::id::{Index, Position};
use crate::node::Node;
use crate::raft::Boot;
use crate::store::{Fault, View};

#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct Stall {
    /// The entry that cannot be applied.
    pub at: Position,
    /// The last entry that Raft counts as applied.
    pub passed: Index,
}

impl Node {
    /// Returns true if `entry` stays unapplied, because this member cannot apply it or an earlier one.
    pub(in crate::node) fn passes_over(&mut self, entry: &Entry, view: &dyn View) -> bool {
        if self.stall.is_none() && !self.cannot_apply(entry, view) {
            return false;
        }
        let at = self.stall.map_or(entry.at, |stall| stall.at);
        if self.stall.replace(Stall { at, passed: entry.at.index }).is_none() {
            (self.fencing.findings.is_due, self.last_turn.has_follow_up) = (true, true);
            self.leases.lessor.demote();
        }
        if entry.kind != EntryKind::Normal && self.may_change_voters(entry) {
            self.raft.set(Condition::MissesChange, true);
            if !matches!(self.raft.role(), Role::Follower | Role::Learner) {
                self.raft.resign(entry.at.index);
            }
        }
        self.applier.finish(self.applier.published());
        self.raft.applied(entry.at.index);
        true
    }

    fn may_change_voters(&self, entry: &Entry) -> bool {
        match codec::decode_change(&entry.data).map(|command| command.op) {
            Ok(Op::Member(
                MemberChange::Add { is_learner: true, .. } | MemberChange::Update { .. },
            )) => false,
            Ok(Op::Member(MemberChange::Remove { id })) => self.raft.voters().contains(&id),
            _ => true,
        }
    }

    fn cannot_apply(&mut self, entry: &Entry, view: &dyn View) -> bool {
        self.is_mixed()
            && !self.applier.is_within_entry()
            && codec::translated_command(&entry.data)
                .is_some_and(|it| self.machine.cannot_apply(view, &it))
    }
}

/// Refuses `--force-new-cluster` on a member that may stall before the entries of that flag.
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
