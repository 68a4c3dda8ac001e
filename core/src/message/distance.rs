//! The messages with which members measure their round trips (`node/leadership/distances.rs`), and those
//! that say why a leader hands over (`node/leadership/nearest.rs`).
//!
//! Worked example: n1 sends `Ask` with the time 5.000 s. The `Answer` repeats it, and arrives at 5.040 s.

use std::time::Duration;

use crate::time::Instant;

/// Each note may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DistanceNote {
    Ask {
        /// The time on the sender's clock.
        sent: Instant,
    },
    Answer {
        /// The time in the question.
        sent: Instant,
        /// How long the sender's disk takes for a log batch.
        flush: Duration,
        /// The sender's round trip to a majority. `None` if it does not want to lead.
        to_majority: Option<Duration>,
    },
    /// The leader hands over to the receiver because of an operator or a slow disk.
    Stay,
    /// The leader hands over to the receiver because that is nearer to a majority.
    Nearer,
}
