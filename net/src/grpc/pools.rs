//! Shares a worker's memory for requests and for unsent messages among its connections.
//!
//! There are two pools. `http2/connection/sharing.rs` defines the terms, and holds the clients back.
//!
//! | pool | has | when it is full |
//! |---|---|---|
//! | grants | large requests, from their grant to their answer | further ones wait in their clients |
//! | unsent | messages that clients have not taken | a watch gets only what its client takes |
//!
//! A request that fits into its stream's window cannot be held back. The services refuse it if they
//! lack the memory. What the pools cannot limit meets the ceiling of the process ([`super::ceiling`]).
//!
//! Laws:
//!  1. No client gets an error because a pool is full.
//!  2. Connections get equal shares of the granted bytes.
//!  3. A pool can be exceeded: by one request for the grants, and by one response for each stream for
//!     the unsent messages.
//!  4. A connection whose calls are refused pauses between its reads, for [`PAUSE_MAX`] at most.
//!     Otherwise clients that repeat their calls at once would take all of the worker's time. Such
//!     connections take turns, so that their reads do not come together.
//!  5. A connection that has granted or renewed leases waits for no turn, and its pauses are shorter.
//!
//! Price: a renewal behind refused calls of its own connection waits for their pauses. This is about a
//! second for 100,000 calls.
//!
//! Worked example: the pools have 16 MiB. Eight connections each begin 50 puts of 1 MB. 17 of these
//! arrive completely, and the first 64 KiB of the others. Each answer lets one more arrive.

use std::time::Duration;

use holdfast_core::support::fair_queue::{FairQueue, Ticket};
use holdfast_core::time::Instant;

use crate::http2::{LargeRequest, MemoryUse};

/// The least bytes that a stream may be given at a time.
const MESSAGE_MIN: usize = 1 << 10;

/// The part of a pause for each refusal (laws 4 and 5).
const REFUSAL_TIME: Duration = Duration::from_micros(40);
const RENEWING_REFUSAL_TIME: Duration = Duration::from_micros(10);
/// A timer cannot keep a shorter pause. Such a pause is added to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// How often the transport has held clients back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct TransportDelays {
    /// Large requests that have waited a millisecond or more for their grants.
    pub large_requests: u64,
    /// Times that a connection has paused, because its calls were refused.
    pub backlogs: u64,
    /// Times that a stream was parked.
    pub slow_readers: u64,
    /// Streams that were reset near the ceiling, because their clients did not read.
    pub stalled: u64,
}

impl TransportDelays {
    /// The sum of the counters of two workers.
    pub fn with(self, other: TransportDelays) -> TransportDelays {
        TransportDelays {
            large_requests: self.large_requests + other.large_requests,
            backlogs: self.backlogs + other.backlogs,
            slow_readers: self.slow_readers + other.slow_readers,
            stalled: self.stalled + other.stalled,
        }
    }
}

#[derive(Debug)]
pub(super) struct Pools {
    /// The size of the pool for grants, and of that for unsent messages.
    bytes: usize,
    unsent_bytes: usize,
    granted: usize,
    unsent: usize,
    /// The end of the last pause of the connections that take turns.
    last_turn: Instant,
    /// Large requests by the number of their connection.
    waiting: FairQueue<u64, (), (u64, LargeRequest)>,
    pub delays: TransportDelays,
}

impl Pools {
    pub fn new(bytes: usize, unsent_bytes: usize) -> Pools {
        Pools {
            bytes,
            unsent_bytes,
            granted: 0,
            unsent: 0,
            last_turn: Instant(0),
            waiting: FairQueue::default(),
            delays: TransportDelays::default(),
        }
    }

    /// Counts a change of one connection's use.
    pub fn count(&mut self, before: MemoryUse, now: MemoryUse) {
        self.granted = self.granted - before.granted + now.granted;
        self.unsent = self.unsent - before.unsent + now.unsent;
    }

    /// The end of a connection's pause after this many refusals (laws 4 and 5).
    pub fn pause_after(&mut self, now: Instant, refusals: u32, renews: bool) -> Option<Instant> {
        let own = refusals * if renews { RENEWING_REFUSAL_TIME } else { REFUSAL_TIME };
        if own < PAUSE_MIN {
            return None;
        }
        if renews {
            return Some(now + own.min(PAUSE_MAX));
        }
        self.last_turn = (self.last_turn.max(now) + own).min(now + PAUSE_MAX);
        Some(self.last_turn)
    }

    /// A connection asks for no further grant while its incomplete requests have this many bytes.
    pub fn incomplete_max(&self) -> usize {
        self.bytes / 4
    }

    pub fn want(&mut self, connection: u64, request: LargeRequest) -> Ticket {
        self.waiting.push((connection, ()), request.bytes as u64, (connection, request))
    }

    /// Removes a request that has ended, so that it does not use up its connection's turn.
    pub fn withdraw(&mut self, ticket: Ticket) {
        self.waiting.remove(ticket);
    }

    /// The next large request that may have a grant, with its connection.
    pub fn next_grant(&mut self) -> Option<(u64, LargeRequest)> {
        (self.granted < self.bytes).then(|| self.waiting.pop())?
    }

    /// The most bytes that each of `streams` streams may be given at a time. `None` while the pool for
    /// unsent messages has room.
    pub fn message_max(&self, streams: usize) -> Option<usize> {
        let is_full = self.unsent >= self.unsent_bytes;
        is_full.then(|| (self.unsent_bytes / streams.max(1)).max(MESSAGE_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_take_turns_within_a_bound_and_renewals_wait_for_none() {
        let mut pools = Pools::new(1, 1);
        let mut pause = |(refusals, renews)| {
            pools.pause_after(Instant(0), refusals, renews).map(|until| until.0 / 1_000_000)
        };
        let pauses = [(20, false), (50, false), (50, false), (9_999, false), (300, true)];
        assert_eq!(pauses.map(&mut pause), [None, Some(2), Some(4), Some(200), Some(3)]);
    }
}
