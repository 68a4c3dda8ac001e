//! Passes membership changes to the crate `raft`, one at a time (thesis 4.1). A change takes effect
//! when its entry is applied. In the thesis it does so when the entry is appended.
//!
//! Laws:
//!  1. While a change that leaves two voters is unapplied, the leader appends no command. The former
//!     voters could commit that command without one of the two remaining voters. If the second one then
//!     lost its log, it would conclude that the command never had a majority (`node/repair/log.rs`).
//!  2. A member with its own removal in its log *stands aside* when a voter refuses it as removed: it
//!     neither leads nor campaigns. Otherwise the refusing voter would have no leader, and would get no
//!     votes from the member's followers. The member stands aside for three election timeouts at most,
//!     because the refusing voter may be damaged or cut off, and nobody else may be able to lead.
//!
//! Leaves out the effect of a change on the replicated tables, and the permission to ask for one.

use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::ConfChangeType;

use super::raw::{Progress, Raw};
use super::{Boot, Raft, message};
use crate::api::membership::MemberChange;
use crate::api::request::{Op, Raise};
use crate::api::status::Role;
use crate::entry::command::Command;
use crate::entry::{Entry, EntryKind, codec};
use crate::fencing::marker::Marker;
use crate::id::{Incarnation, Index, MemberId, Position, Term};
use crate::raft::duties::Condition;

impl Boot {
    /// The end of the log.
    pub(crate) fn last(&self) -> Position {
        self.entries.last().map_or(self.checkpoint.at, |entry| entry.at)
    }

    /// Handles `--force-new-cluster`: appends the entry that makes this member the only one, and
    /// counts the whole log as committed. Returns the entries that are not on disk yet.
    ///
    /// If the member publishes a birth (data directory id), an earlier entry has the [`Marker`]
    /// that identifies the new history. A later entry has `raise`.
    ///
    /// Uncommitted entries stay, because the other members may have committed them and answered
    /// their clients. Only an uncommitted removal of this member is replaced by an empty entry,
    /// because it would leave a cluster without members.
    ///
    /// Without data the option has no effect, as with etcd: the member begins a cluster or joins
    /// one.
    pub(crate) fn forced(
        mut self,
        member: MemberId,
        incarnation: Incarnation,
        has_birth: bool,
        raise: Option<Raise>,
    ) -> (Boot, Vec<Entry>) {
        let is_forced = self.force_new && self.last().index > Index(0);
        if !is_forced {
            return (self, Vec::new());
        }
        let force = Op::Member(MemberChange::ForceNew { id: member });
        let command = Command::own(member, incarnation, force);
        let commit = self.hard_state.commit;
        let first_changed = self.entries.iter_mut().filter_map(|entry| {
            let undecided = entry.at.index > commit && removes(entry, member);
            undecided.then(|| {
                (entry.kind, entry.data) = (EntryKind::Normal, Bytes::new());
                entry.at.index
            })
        });
        let first_changed = first_changed.min();
        let last = self.last();
        let term = self.hard_state.term.max(last.term).max(Term(1));
        let marker = has_birth.then(|| add_marker(member, incarnation));
        let changes = marker.into_iter().chain([command]);
        let changes = changes.map(|it| (EntryKind::ConfChange, codec::encode_entry(&[it])));
        let raise = raise.map(|raise| {
            let data = codec::encode_entry(&[Command::own(member, incarnation, Op::Raise(raise))]);
            let is_dated = raise.unix_ms > 0;
            (
                EntryKind::Normal,
                if is_dated { codec::with_time(&data, raise.unix_ms) } else { data },
            )
        });
        for (kind, data) in changes.chain(raise) {
            let at = Position { term, index: self.last().index.next() };
            self.entries.push(Entry { at, kind, data });
        }
        self.hard_state.term = term;
        self.hard_state.commit = self.last().index;
        let first_new = first_changed.unwrap_or(last.index.next());
        let new = self.entries.iter().filter(|entry| entry.at.index >= first_new).cloned();
        let new = new.collect();
        (self, new)
    }
}

fn add_marker(member: MemberId, incarnation: Incarnation) -> Command {
    let begin = MemberChange::BeginHistory(Marker::of_forced_start(incarnation));
    Command::own(member, incarnation, Op::Member(begin))
}

fn removes(entry: &Entry, member: MemberId) -> bool {
    let decoded = || codec::decode_change(&entry.data);
    entry.kind == EntryKind::ConfChange
        && matches!(decoded(), Ok(Command { op: Op::Member(MemberChange::Remove { id }), .. }) if id == member)
}

/// The last membership change in a leader's log, if it leaves two voters (law 1).
#[derive(Debug, Default)]
pub(super) struct ChangeToPair {
    /// The term and [`Raw::last_change`] at the last search.
    searched: (Term, Index),
    index: Option<Index>,
}

/// A member that is refused as removed neither leads nor campaigns for a while (law 2).
#[derive(Debug, Default)]
pub(super) struct StandAside {
    /// The total of ticks for which this member has stood aside since the process started.
    ticks: usize,
}

const STAND_ASIDE_TIMEOUTS: usize = 3;

impl Raft {
    /// Whether commands must wait for an unapplied change that leaves two voters (law 1).
    pub(crate) fn awaits_change(&self) -> bool {
        self.change_to_pair.index > Some(self.raw.applied()) && self.role() == Role::Leader
    }

    /// Looks for an unapplied change that leaves two voters. This function runs after every call
    /// into the crate `raft`, so it reads the log only after an election or a new change.
    pub(super) fn find_change_to_pair(&mut self) {
        let searched = (self.term(), self.raw.last_change());
        if self.role() != Role::Leader || self.change_to_pair.searched == searched {
            return;
        }
        let voters = self.voters();
        let leaves_two = |change: &Entry| match codec::decode_change(&change.data).map(|it| it.op) {
            Ok(Op::Member(MemberChange::Remove { id })) => {
                voters.len() == 3 && voters.contains(&id)
            }
            Ok(Op::Member(
                MemberChange::Add { is_learner: false, .. } | MemberChange::Promote { .. },
            )) => voters.len() == 1,
            _ => false,
        };
        let index = self.unapplied_changes().pop().filter(leaves_two).map(|change| change.at.index);
        self.change_to_pair = ChangeToPair { searched, index };
    }

    /// Proposes the entry of a membership change. Returns `false` if the crate drops it, see
    /// [`Raft::propose`]. On a leader no other change may be pending.
    pub(crate) fn propose_change(&mut self, data: Bytes) -> bool {
        let propose = message::proposal(self.raw.id(), self.term(), EntryKind::ConfChange, data);
        self.call(|raw| raw.step(propose).is_ok())
    }

    /// Whether an earlier change may still be unapplied. The crate would then replace the next
    /// change by an empty entry.
    pub(crate) fn change_pending(&self) -> bool {
        self.raw.last_change() > self.raw.applied()
    }

    /// Whether this member is one of the voters or learners.
    pub fn is_member(&self) -> bool {
        self.raw.progress(self.raw.id()).is_some()
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.raw.heir().is_some()
    }

    /// Ends the leadership of a leader that was removed. It first hands over to a voter whose log
    /// reaches `removed_at`, if it can. A leader that has applied its removal cannot go on: with each
    /// acknowledgement the crate looks up the leader's own progress, which the removal has deleted.
    pub fn resign(&mut self, removed_at: Index) {
        self.abdicate(removed_at);
        self.call(Raw::become_follower);
    }

    /// Keeps this member from leading and campaigning while `is_refused`, which means that a voter
    /// refuses it as a removed member (law 2). Called once per tick.
    pub(crate) fn stand_aside_if_refused(&mut self, is_refused: bool) {
        let own = self.raw.id();
        let stands_aside = is_refused
            && self.stand_aside.ticks < STAND_ASIDE_TIMEOUTS * self.election_ticks
            && !self.is_installing()
            && self.unapplied_changes().iter().any(|change| removes(change, own));
        self.set(Condition::StandsAside, stands_aside);
        self.stand_aside.ticks += usize::from(stands_aside);
        if stands_aside && !matches!(self.role(), Role::Follower | Role::Learner) {
            self.resign(self.last().index);
        }
    }

    /// The last entry up to which a member's log is known to equal the leader's. `None` if this
    /// member does not lead, or does not know `member`.
    pub fn matched(&self, member: MemberId) -> Option<Index> {
        if self.role() != Role::Leader {
            return None;
        }
        self.raw.progress(member).map(|progress| progress.matched)
    }

    /// Whether `member` needs a snapshot before this leader can send it entries.
    pub(crate) fn needs_snapshot(&self, member: MemberId) -> bool {
        let progress = self.raw.progress(member);
        progress.is_some_and(|progress| progress.state == ProgressState::Snapshot)
    }

    /// Whether this member leads, and `member` has not answered the first append yet.
    pub(crate) fn awaits_first_answer(&self, member: MemberId) -> bool {
        let progress = self.raw.progress(member);
        let is_asked = |it: Progress| it.matched == Index(0) && it.state == ProgressState::Probe;
        self.role() == Role::Leader && progress.is_some_and(is_asked)
    }

    /// Applies to Raft a membership change that the state machine has accepted.
    pub fn apply_change(&mut self, change: &MemberChange) {
        let id = change.id();
        match change {
            MemberChange::Add { is_learner: true, .. } => {
                self.reconfigure(ConfChangeType::AddLearnerNode, id);
            }
            MemberChange::Add { .. } | MemberChange::Promote { .. } => {
                self.reconfigure(ConfChangeType::AddNode, id);
            }
            MemberChange::Update { .. } => {}
            MemberChange::Remove { .. } => self.reconfigure(ConfChangeType::RemoveNode, id),
            MemberChange::BeginHistory(marker) => self.apply_change(&marker.stored_change()),
            MemberChange::ForceNew { .. } => {
                self.reconfigure(ConfChangeType::AddNode, id);
                let others = self.voters().into_iter().chain(self.learners());
                for other in others.filter(|other| *other != id).collect::<Vec<_>>() {
                    self.reconfigure(ConfChangeType::RemoveNode, other);
                }
            }
        }
    }

    pub(super) fn reconfigure(&mut self, kind: ConfChangeType, id: MemberId) {
        let applied = self.call(|raw| raw.reconfigure(kind, id));
        self.read_requests.retain(|member| self.raw.progress(member).is_some());
        applied.expect("the state machine has accepted the change: a voter is left");
        // The election timeout depends on the number of voters (rule 1).
        self.draw_timeout();
    }
}
