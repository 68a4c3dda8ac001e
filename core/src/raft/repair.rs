//! Changes the crate's log and configuration for a repair, without a message from a leader.
//!
//! Leaves out when that is safe (`node/repair.rs`).
//!
//! Worked example: the log ends at 4@2, and peers have sent 5@2 and 6@2. After
//! [`Raft::continue_log`] the next `Ready` has both entries, and no acknowledgement.

use std::collections::BTreeSet;

use raft::eraftpb::{ConfChangeType, EntryType};

use super::{Raft, message};
use crate::api::membership::MemberChange;
use crate::api::request::Op;
use crate::entry::{Entry, codec};
use crate::id::{MemberId, Position, Term};
use crate::message::SnapshotMeta;
use crate::raft::duties::Condition;

impl Raft {
    /// Whether the files of the state are damaged or discarded.
    pub(crate) fn lacks_state(&self) -> bool {
        self.conditions.has(Condition::LacksState)
    }

    pub(crate) fn continue_log(&mut self, entries: Vec<Entry>) {
        self.raw.append(entries);
        self.follow_log();
        // A leader proposes a membership change only when the previous one is committed, so all
        // changes but the last are committed. Without this commit, the member could be elected by a
        // configuration that is two changes behind.
        if let [.., committed, _] = &self.unapplied_changes()[..] {
            self.raw.commit_to(committed.at.index);
        }
    }

    pub(crate) fn is_log_durable(&self) -> bool {
        self.raw.persisted() == self.raw.last_index()
    }

    /// Commits up to `at`, which a peer knows to be committed.
    pub(crate) fn advance_commit_to(&mut self, at: Position) {
        if self.has_entry(at) {
            self.raw.commit_to(at.index);
        }
    }

    pub(crate) fn last_committed(&self) -> Position {
        self.raw.last_committed()
    }

    /// The other voters, plus the members that unapplied changes in the log would make voters.
    /// `None` if these changes may leave this member as the only voter.
    pub(crate) fn possible_other_voters(&self) -> Option<BTreeSet<MemberId>> {
        let mut others: BTreeSet<_> = self.voters().into_iter().collect();
        let (mut removals, own) = (0, self.raw.id());
        let staying = others.len() - usize::from(others.contains(&own));
        for change in self.unapplied_changes() {
            let Op::Member(change) = codec::decode_change(&change.data).ok()?.op else { continue };
            match change {
                MemberChange::Add { id, is_learner: false, .. } | MemberChange::Promote { id } => {
                    others.insert(id);
                }
                MemberChange::Remove { id } => {
                    removals += usize::from(id != own && others.contains(&id));
                }
                MemberChange::ForceNew { .. } => return None,
                MemberChange::Add { .. }
                | MemberChange::Update { .. }
                | MemberChange::BeginHistory(_) => {}
            }
        }
        others.remove(&own);
        (removals < staying).then_some(others)
    }

    pub(super) fn unapplied_changes(&self) -> Vec<Entry> {
        let entries = self.raw.entries_after(self.raw.applied());
        let changes =
            entries.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        changes.map(message::entry_from_raft).collect()
    }

    /// Whether the log has this entry, or begins directly after it.
    pub(crate) fn has_entry(&self, at: Position) -> bool {
        at.term.0 > 0 && self.raw.position(at.index) == at
    }

    /// Commits up to `at`, an entry that a snapshot includes. Returns whether the log is durable up
    /// to `at`.
    pub(crate) fn commit_if_durable(&mut self, at: Position) -> bool {
        self.advance_commit_to(at);
        self.raw.persisted() >= at.index
    }

    /// Like [`Raft::staged`], for a snapshot whose sender may never have led.
    pub(crate) fn staged_by_any_member(
        &mut self,
        from: MemberId,
        term: Term,
        meta: &SnapshotMeta,
    ) -> bool {
        let leader = self.leader().filter(|_| term <= self.term());
        let is_taken = self.staged(leader.unwrap_or(from), term.max(self.term()), meta);
        if leader.is_none() {
            self.call(|raw| raw.forget_leader());
        }
        is_taken
    }

    /// A snapshot has replaced the state, and the log stays. The entries up to the snapshot count as
    /// applied, so their changes of the members take effect now.
    pub(crate) fn state_replaced(&mut self, meta: &SnapshotMeta) {
        self.log_mut().set_checkpoint(meta.clone());
        self.raw.advance_apply_to(meta.at.index);
        let (voters, learners) = (self.voters(), self.learners());
        for id in meta.voters.iter().filter(|id| !voters.contains(id)) {
            self.reconfigure(ConfChangeType::AddNode, *id);
        }
        for id in meta.learners.iter().filter(|id| !learners.contains(id)) {
            self.reconfigure(ConfChangeType::AddLearnerNode, *id);
        }
        let is_gone = |id: &MemberId| !meta.voters.contains(id) && !meta.learners.contains(id);
        for id in voters.into_iter().chain(learners).filter(is_gone) {
            self.reconfigure(ConfChangeType::RemoveNode, id);
        }
    }
}
