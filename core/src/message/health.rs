//! The messages of a member that cannot follow the log (`node/members/health.rs`), and those with which it
//! may give up its state (`node/members/health/discarding.rs`).
//!
//! Worked example: n3 sends a `Report` of its full disk to n1 and n2 once per heartbeat. The leader n1
//! answers each with a `Verdict`.

use crate::api::withdrawal::Trouble;
use crate::fencing::lineage::Point;
use crate::id::{Index, MemberId, Term};

/// A report, a question or an answer. Each may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthNote {
    Report(HealthReport),
    /// The leader's answer to a report of trouble.
    Verdict {
        /// Whether the voters that work and serve clients are a majority.
        has_majority: bool,
        commit: Index,
    },
    /// Asks the leader whether the sender may discard its state. `state` is the last applied entry.
    AskToDiscard {
        number: u64,
        state: Point,
    },
    MayDiscard {
        number: u64,
    },
    /// The leader asks whether the receiver has an intact state that includes the entry `state`.
    AskWhole {
        number: u64,
        state: Point,
    },
    IsWhole {
        number: u64,
    },
    /// The sender has voted, and is still saving its vote.
    SavesVote {
        term: Term,
        candidate: MemberId,
    },
}

/// A member's report on its health. The default says that all is well again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    pub trouble: Option<Trouble>,
    /// The sender has dropped entries of its leader, and would drop them again.
    pub drops_entries: bool,
    /// The bytes of the records in the sender's state, readable or not.
    pub kept_bytes: u64,
}
