//! Shares a worker's memory for requests and for unsent messages among its connections.
//!
//! There are three pools. `http2/connection/sharing.rs` defines the terms, and holds
//! the clients back.
//!
//! | pool | has | when it is full |
//! |---|---|---|
//! | grants | large requests, from their grant to their answer | further ones wait in their clients |
//! | backlog | other writes without an answer | connections above an equal share are not read |
//! | unsent | messages that clients have not taken | a watch gets only what its client takes |
//!
//! Laws:
//!  1. No client gets an error because a pool is full.
//!  2. Connections get equal shares of the granted bytes.
//!  3. A pool can be exceeded: by one request for the grants, by one for each connection for the
//!     backlog, and by one response for each stream for the unsent messages.
//!
//! Price: a connection that is not read delays all its calls, also its pings and lease renewals.
//! The backlog counts neither reads nor calls whose answers wait for memory. The edge limits only the
//! number of these calls.
//!
//! Worked example: the pools have 16 MiB. Eight connections each begin 50 puts of 1 MB. 17 of these
//! arrive completely, and the first 64 KiB of the others. Each answer lets one more arrive.

use holdfast_core::support::fair_queue::{FairQueue, Ticket};

use crate::http2::{LargeRequest, MemoryUse};

/// The least bytes that a stream may be given at a time.
const MESSAGE_MIN: usize = 1 << 10;

/// How often the transport has held clients back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct TransportDelays {
    /// Large requests that have waited a millisecond or more for their grants.
    pub large_requests: u64,
    /// Times that a connection was not read because of its backlog.
    pub backlogs: u64,
    /// Times that a stream was parked.
    pub slow_readers: u64,
}

impl TransportDelays {
    /// The sum of the counters of two workers.
    pub fn with(self, other: TransportDelays) -> TransportDelays {
        TransportDelays {
            large_requests: self.large_requests + other.large_requests,
            backlogs: self.backlogs + other.backlogs,
            slow_readers: self.slow_readers + other.slow_readers,
        }
    }
}

/// The pools of one worker.
#[derive(Debug)]
pub(super) struct Pools {
    /// The size of the first two pools, and that of the third.
    bytes: usize,
    unsent_bytes: usize,
    used: MemoryUse,
    /// The number of connections with a backlog.
    backlogged: usize,
    /// Large requests by the number of their connection.
    waiting: FairQueue<u64, (), (u64, LargeRequest)>,
    pub delays: TransportDelays,
}

impl Pools {
    pub fn new(bytes: usize, unsent_bytes: usize) -> Pools {
        Pools {
            bytes,
            unsent_bytes,
            used: MemoryUse::default(),
            backlogged: 0,
            waiting: FairQueue::default(),
            delays: TransportDelays::default(),
        }
    }

    /// Counts a change of one connection's use.
    pub fn count(&mut self, before: MemoryUse, now: MemoryUse) {
        self.used.granted = self.used.granted - before.granted + now.granted;
        self.used.backlog = self.used.backlog - before.backlog + now.backlog;
        self.used.unsent = self.used.unsent - before.unsent + now.unsent;
        self.backlogged =
            self.backlogged - usize::from(before.backlog > 0) + usize::from(now.backlog > 0);
    }

    /// The limit for the backlog of a connection that is counted with `own` bytes: all that is free,
    /// and at least an equal share.
    pub fn backlog_max(&self, own: usize) -> usize {
        let share = self.bytes / (self.backlogged + usize::from(own == 0));
        share.max(own + self.bytes.saturating_sub(self.used.backlog)).min(self.bytes)
    }

    /// A connection asks for no further grant while its incomplete requests have this many bytes.
    pub fn incomplete_max(&self) -> usize {
        self.bytes / 4
    }

    /// Queues a large request of a connection.
    pub fn want(&mut self, connection: u64, request: LargeRequest) -> Ticket {
        self.waiting.push((connection, ()), request.bytes as u64, (connection, request))
    }

    /// Removes a request that has ended, so that it does not use up its connection's turn.
    pub fn withdraw(&mut self, ticket: Ticket) {
        self.waiting.remove(ticket);
    }

    /// The next large request that may have a grant, with its connection.
    pub fn next_grant(&mut self) -> Option<(u64, LargeRequest)> {
        (self.used.granted < self.bytes).then(|| self.waiting.pop())?
    }

    /// The most bytes that each of `streams` streams may be given at a time. `None` while the pool for
    /// unsent messages has room.
    pub fn message_max(&self, streams: usize) -> Option<usize> {
        let is_full = self.used.unsent >= self.unsent_bytes;
        is_full.then(|| (self.unsent_bytes / streams.max(1)).max(MESSAGE_MIN))
    }
}
