//! The one table of what a member may do.
//!
//! A member is in any number of [`Condition`]s. It may do a [`Duty`] unless one of its conditions
//! forbids that. Each part of the node keeps the state from which its conditions follow.
//!
//! Leaves out that a member which lacks entries votes only for candidates that have them
//! (`raft/older_copy.rs`), and the refusals of a learner (`server/member/src/services/learner.rs`).
//!
//! Worked example: a member has lost its key index. It votes and acknowledges entries. It is no
//! candidate, makes no checkpoint, and writes nothing to the archive.

/// Something that a healthy member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// It votes, and acknowledges entries.
    TakePart,
    /// It asks for votes, and leads.
    Lead,
    /// It applies committed entries.
    Apply,
    /// It compacts its state, saves it, and sends it to peers.
    SaveState,
    /// It tells its clients who leads.
    NameLeader,
    /// It tells its clients its role in Raft. A member without this duty reports itself as a follower.
    NameRole,
    /// The member publishes its birth (data directory id), and replaces other members.
    ManageMembers,
    Serve,
    Archive,
    /// The member writes times to the log: the timestamp of each entry, and the remaining TTLs of leases.
    RecordTimes,
    /// It raises the NOSPACE alarm even while it has no vote.
    AlarmAsLearner,
    /// It sends records to a peer that repairs its files.
    LendRecords,
    /// It confirms its leader by requests, announces entries, and hands over to a nearer member.
    SaveRoundTrips,
}

/// Something that keeps a member from some of its duties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Its store is empty, or has no values, because the files are damaged or discarded
    /// (`node/repair/state.rs`).
    LacksState,
    /// A snapshot is replacing the member's damaged state.
    ReplacesState,
    /// Its log ends before an entry that it may have acknowledged (`raft/older_copy.rs`).
    LacksEntries,
    /// A peer has committed entries that this member's log lacks (`fencing/comparisons.rs`).
    Defers,
    /// It installs a snapshot in place of its log.
    Installs,
    /// The member's log has its own removal, and a voter refuses it as removed (`raft/membership.rs`).
    StandsAside,
    /// It was removed, and halts soon (`node/members.rs`).
    Leaves,
    /// It was removed some time ago, and runs on because the remaining voter may need it.
    OnlyVotes,
    /// The entries of `--force-new-cluster` are not durable yet.
    Forces,
    /// Its cluster may have members of etcd (`node/takeover.rs`).
    Mixed,
    /// It has found that an assumption of Holdfast does not hold (`fencing/findings.rs`).
    Fenced,
    /// It leaves the leadership to others if it can (`node/takeover/yielding.rs`).
    Yields,
    /// It cannot follow the log, and sends its clients to other members (`node/members/health.rs`).
    Withdrawn,
    /// It has not applied a committed change of the voters (`node/takeover/stall.rs`).
    MissesChange,
    /// Its state was restored or copied, and the revision is not raised yet (`node/proposer/raiser.rs`).
    OwesRaise,
}

const FORBIDDEN: [(Condition, &[Duty]); 14] = {
    use Duty::*;
    [
        // An empty store must not be archived. Nor can it show whether the cluster has etcds.
        (Condition::LacksState, &[Lead, Apply, SaveState, ManageMembers, Archive, AlarmAsLearner]),
        (Condition::ReplacesState, &[Lead, Apply, SaveState]),
        (Condition::LacksEntries, &[Lead]),
        (Condition::Defers, &[Lead]),
        (Condition::Installs, &[TakePart, Lead]),
        (Condition::StandsAside, &[Lead]),
        // Raft counts a removed member as a learner, but its clients must not get a learner's errors.
        (Condition::Leaves, &[NameRole]),
        // The member's clients must move to another member.
        (Condition::OnlyVotes, &[NameLeader]),
        (Condition::Withdrawn, &[Serve]),
        (Condition::MissesChange, &[Lead]),
        (Condition::Forces, &[Apply]),
        // The new timeline would seem to have the skipped revisions, and hide the old one's.
        (Condition::OwesRaise, &[Archive]),
        // No archiving, because a restore would apply etcd's entries by Holdfast's rules. No alarm
        // from a learner, because it would stop the writes of the etcds.
        (
            Condition::Mixed,
            &[ManageMembers, Archive, RecordTimes, AlarmAsLearner, LendRecords, SaveRoundTrips],
        ),
        (
            Condition::Fenced,
            &[TakePart, Lead, SaveState, NameLeader, ManageMembers, Serve, Archive, SaveRoundTrips],
        ),
    ]
};

/// For each duty, the conditions that forbid it. Precomputed, because every turn looks them up.
const FORBIDDING: [u16; 16] = {
    let (mut sets, mut row) = ([0; 16], 0);
    while row < FORBIDDEN.len() {
        let (condition, mut duties) = FORBIDDEN[row];
        while let [duty, rest @ ..] = duties {
            sets[*duty as usize] |= 1 << condition as u16;
            duties = rest;
        }
        row += 1;
    }
    sets
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions(u16);

impl Conditions {
    #[must_use]
    pub(crate) fn with(self, condition: Condition, holds: bool) -> Conditions {
        let others = self.0 & !(1 << condition as u16);
        Conditions(others | u16::from(holds) << condition as u16)
    }

    pub(crate) fn has(self, condition: Condition) -> bool {
        self.0 & 1 << condition as u16 != 0
    }

    pub(crate) fn allow(self, duty: Duty) -> bool {
        self.0 & FORBIDDING[duty as usize] == 0
    }
}
