//! The steps between two states of a cluster. Numbers name machines.

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// A client of this machine puts a new key.
    Put(u8),
    /// The election timeouts of both members pass. The candidate then asks the voter for its vote.
    Campaign {
        candidate: u8,
        voter: u8,
        lost: Lost,
    },
    /// The leader sends heartbeats, and entries or a snapshot.
    Replicate {
        leader: u8,
        follower: u8,
        lost: Lost,
    },
    /// The forwarded proposal with this index in the network arrives.
    Deliver(usize),
    /// The leader saves its state, and drops its log up to there.
    Checkpoint(u8),
    Restart(u8),
    /// The log loses its last entries, and recovery notices it.
    Damage {
        machine: u8,
        entries: usize,
        knows_end: bool,
    },
    /// A member with a damaged log asks a peer for the lost entries.
    Repair {
        machine: u8,
        peer: u8,
    },
    /// Somebody copies the disk.
    Copy(u8),
    /// The copy takes the place of the disk, and the member starts from it.
    Restore,
    /// The machine loses its data directory.
    Wipe(u8),
    /// A machine without data asks one peer, or all, and starts under the id that it learns.
    Join {
        machine: u8,
        only: Option<u8>,
    },
    /// An operator asks the leader for the next change that replaces the member of this machine.
    Operate {
        leader: u8,
        machine: u8,
    },
}

/// After these steps n1 leads, and all members have committed its first entry.
pub(super) const FOUNDING: [Step; 3] =
    [Step::elect(1, 2), Step::replicate(1, 2), Step::replicate(1, 3)];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Lost {
    Nothing,
    /// The requests for a vote, or the entries, are lost. PreVote and heartbeats arrive.
    Requests,
    /// The votes, or the acknowledgements of entries, are lost.
    Answers,
}

impl Step {
    /// The same step without its loss of messages; `None` if it loses none.
    pub(super) fn lossless(self) -> Option<Step> {
        let step = match self {
            Step::Campaign { candidate, voter, .. } => Step::elect(candidate, voter),
            Step::Replicate { leader, follower, .. } => Step::replicate(leader, follower),
            _ => self,
        };
        (step != self).then_some(step)
    }

    pub(super) const fn elect(candidate: u8, voter: u8) -> Step {
        Step::Campaign { candidate, voter, lost: Lost::Nothing }
    }

    pub(super) const fn replicate(leader: u8, follower: u8) -> Step {
        Step::Replicate { leader, follower, lost: Lost::Nothing }
    }
}
