//! Shares a worker's memory for requests and for unsent messages among its connections.
//!
//! There are two pools. `http2/connection/sharing.rs` applies the backpressure. A grant is the
//! permission to send the rest of a large request.
//!
//! | pool | has | when it is full |
//! |---|---|---|
//! | grants | large requests, from their grant to their answer | flow control holds further requests back |
//! | unsent | messages that clients have not taken | a watch gets only what its client takes |
//!
//! A write below 16 KiB is not counted, and seldom held back. The services refuse it if they
//! lack the memory. Memory that the pools cannot limit is bounded by the ceiling of the process
//! ([`super::ceiling`]).
//!
//! Laws:
//!  1. No client gets an error because a pool is full.
//!  2. Connections get equal shares of the granted bytes.
//!  3. A pool can be exceeded: the pool for grants by one request, and the pool for unsent messages
//!     by one response per stream.
//!  4. A connection whose calls are refused pauses between its reads, for [`PAUSE_MAX`] at most.
//!     Otherwise clients that retry at once would take all of the worker's time. The pauses of such
//!     connections are staggered, so that their reads do not coincide.
//!  5. A connection that has granted or renewed leases has shorter pauses, which are not staggered.
//!
//! Price: a lease renewal that follows refused calls on its connection waits for their pauses. This
//! is about a second for 100,000 calls.
//!
//! Worked example: the pools have 16 MiB. Eight connections each begin 50 puts of 1 MB. 17 of these
//! arrive completely, and the first 64 KiB of the others. Each answer lets one more arrive.

use std::time::Duration;

use holdfast_core::support::fair_queue::{FairQueue, Ticket};
use holdfast_core::time::Instant;

use crate::http2::{LargeRequest, MemoryUse};

/// The lowest value that `message_max` returns.
const MESSAGE_MIN: usize = 1 << 10;

/// How long a connection pauses for each refused call, unless it renews leases (laws 4 and 5).
const REFUSAL_TIME: Duration = Duration::from_micros(40);
const RENEWING_REFUSAL_TIME: Duration = Duration::from_micros(10);
/// A timer cannot measure a shorter pause. Such a pause is added to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// How often the transport has held clients back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransportDelays {
    /// Large requests that have waited a millisecond or more for a grant of memory.
    pub large_requests: u64,
    /// Times that a connection has paused, because its calls were refused.
    pub backlogs: u64,
    /// Times that a stream was marked as full until its client reads more.
    pub slow_readers: u64,
    /// Streams that were reset near the memory ceiling, because their clients did not read.
    pub stalled: u64,
}

impl TransportDelays {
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
    /// The size of the pool for large requests, and of the pool for unsent messages.
    bytes: usize,
    unsent_bytes: usize,
    granted: usize,
    unsent: usize,
    /// The end of the last staggered pause. The next connection's pause is added after it.
    last_turn: Instant,
    /// Large requests that wait for a grant of memory, by the number of their connection.
    waiting: FairQueue<u64, (), (u64, LargeRequest)>,
    pub delays: TransportDelays,
}

impl Pools {
    pub(super) fn new(bytes: usize, unsent_bytes: usize) -> Pools {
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

    /// Records a change in the memory that one connection uses.
    pub(super) fn count(&mut self, before: MemoryUse, now: MemoryUse) {
        self.granted = self.granted - before.granted + now.granted;
        self.unsent = self.unsent - before.unsent + now.unsent;
    }

    /// When a connection may read again after `refusals` refused calls. Pauses are staggered,
    /// unless the connection `renews` leases (laws 4 and 5).
    pub(super) fn pause_after(
        &mut self,
        now: Instant,
        refusals: u32,
        renews: bool,
    ) -> Option<Instant> {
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

    /// A connection asks for no further grant of memory while its incomplete requests have this
    /// many bytes.
    pub(crate) fn incomplete_max(&self) -> usize {
        self.bytes / 4
    }

    pub(super) fn want(&mut self, connection: u64, request: LargeRequest) -> Ticket {
        self.waiting.push((connection, ()), request.bytes as u64, (connection, request))
    }

    /// Removes an ended request from the queue, so it does not use up its connection's share.
    pub(super) fn withdraw(&mut self, ticket: Ticket) {
        self.waiting.remove(ticket);
    }

    /// The next large request whose client may send the rest, with its connection.
    pub(crate) fn next_grant(&mut self) -> Option<(u64, LargeRequest)> {
        (!self.is_full()).then(|| self.waiting.pop())?
    }

    pub(super) fn is_full(&self) -> bool {
        self.granted >= self.bytes
    }

    /// The most bytes that the services may send at a time on each of `streams` streams. `None` (no
    /// limit) while the pool for unsent messages has room.
    pub(crate) fn message_max(&self, streams: usize) -> Option<usize> {
        let is_full = self.unsent >= self.unsent_bytes;
        is_full.then(|| (self.unsent_bytes / streams.max(1)).max(MESSAGE_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_staggered_and_bounded_and_renewing_connections_skip_the_queue() {
        let mut pools = Pools::new(1, 1);
        let mut pause = |(refusals, renews)| {
            pools.pause_after(Instant(0), refusals, renews).map(|until| until.0 / 1_000_000)
        };
        let pauses = [(20, false), (50, false), (50, false), (9_999, false), (300, true)];
        assert_eq!(pauses.map(&mut pause), [None, Some(2), Some(4), Some(200), Some(3)]);
    }
}
