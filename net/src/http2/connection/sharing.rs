//! Holds clients back by flow control, so that the connections of a thread can share its memory.
//!
//! The connection only counts memory and carries out decisions. `grpc/pools.rs` decides for all
//! connections. Only a connection that [`Connection::share_memory`] has created holds its client back.
//!
//! Laws:
//!  1. A unary request that does not fit into its stream's window is *large*. Its window is enlarged
//!     only after a *grant*, and then for the whole request. So other streams go on meanwhile, and
//!     each request that has a grant can be completed.
//!  2. A grant counts until its call is answered. It *lapses* if the request is not complete within
//!     [`GRANT_TIME`], so that a slow client cannot block the large requests of others. For the
//!     same reason, a connection asks for a limited number of bytes at a time. Its requests are
//!     queued fairly by size class, so a request of 100 KB does not wait behind hundreds of 1 MB.
//!  3. A lack of memory never stops the reading of a connection, because the connection also
//!     carries lease renewals, pings, window updates and resets. A *pause* in reading ends at a set
//!     time, whatever the services do.
//!  4. A *parked* stream counts as full until a message could leave at once, or until the connection has
//!     *credit*. The credit grows by half of the bytes that the client takes. So a watch makes progress
//!     beside a long answer, but gets no messages while its client does not read.
//!
//! Worked example: a client sends the first 64 KiB of a put of 1 MB. The connection asks for a
//! grant. When it has one, a WINDOW_UPDATE lets the client send the rest.

use std::time::Duration;

use holdfast_core::support::fair_queue::{FairQueue, Ticket};

use super::super::piece::PREFIX;
use super::*;
use crate::call::Method;

/// Roughly the memory that the services hold for each open call, including its request.
const CALL_BYTES: usize = 1 << 10;
/// A write of this size counts as granted, even if it has fitted into its window.
const COUNTED_WRITE_BYTES: usize = 16 << 10;
const GRANT_TIME: Duration = Duration::from_secs(1);
/// The largest padding of a frame. After a grant, a stream's window exceeds the missing bytes of
/// its request by at least this much.
const PADDING_MAX: i64 = 256;
const PADDING_ALLOWED: i64 = 16 << 10;
/// With this many bytes in the output, a new message would not leave at once.
const OUTPUT_BUSY: usize = 64 << 10;
/// The minimum and the maximum of the credit: the bytes that parked streams may be given (law 4).
const CREDIT: (i64, i64) = (-(4 << 20), 64 << 10);

/// Whether a request exceeds its stream's window, and the state of its grant (the permission to
/// send the rest).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::http2) enum Grant {
    #[default]
    NotNeeded,
    /// The request waits in the connection's own queue.
    Wanted(Ticket),
    /// The connection has asked the pool for this many bytes. The ticket is its place in the pool's
    /// queue. A message's length has 32 bits, and a wider type would enlarge every stream.
    Asked(u32, Ticket),
    /// The bytes that count as granted. They are 0 after the grant has lapsed.
    Given(usize),
    /// The request is complete. This many bytes count as granted until the call is answered.
    Used(usize),
}

/// A request that exceeds its stream's window, and waits for the permission to send the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LargeRequest {
    slot: u32,
    id: u32,
    pub bytes: usize,
    /// When the request's first bytes arrived.
    pub since: Instant,
}

/// The bytes that a connection uses of the shared memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryUse {
    pub granted: usize,
    pub unsent: usize,
    /// All memory that counts against the ceiling.
    pub all: usize,
}

/// A connection's state for sharing memory with other connections.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    pub takes_part: bool,
    pub pressure: Pressure,
    /// When the window of new streams was last made narrow (`pressure.rs`).
    pub narrowed_at: Option<Instant>,
    /// The changes of the stream window that the client has not acknowledged.
    pub settings_open: u32,
    /// The number of calls refused since the last `take_refusals`.
    pub refusals: u32,
    /// Whether any stream has sent bytes since the last check for stalled streams.
    pub has_sent: bool,
    /// Whether the socket has taken any bytes since the last check for stalled streams.
    pub has_written: bool,
    /// When the next check for stalled streams is due, and how many streams were reset since the
    /// last `take_stalled`.
    pub stalls_at: Option<Instant>,
    pub stalled: u64,
    /// The sum of `of_services` over all streams: extra memory that the services hold for them.
    pub of_services: usize,
    /// The number of large requests that wait for a grant of memory.
    pub waiting: usize,
    paused_until: Option<Instant>,
    pub granted: usize,
    /// The total size of the incomplete requests that have asked the pool for a grant or hold one.
    incomplete: usize,
    /// Large requests that were not passed to the pool yet, queued by size class.
    wanted: FairQueue<(), u32, LargeRequest>,
    /// The pool's tickets of requests that have ended without a grant.
    withdrawn: Vec<Ticket>,
    /// The grants, each with the time at which it lapses.
    grants: VecDeque<(Instant, LargeRequest)>,
    /// Streams that count as full because the connection cannot send, although their window is open.
    parked: Vec<u32>,
    /// Whether the socket has refused the last write.
    pub is_blocked: bool,
    credit: i64,
}

impl Sharing {
    /// Adds half of the bytes that the client has taken to the credit (law 4).
    #[inline]
    pub(super) fn earn(&mut self, bytes: usize) {
        self.credit = (self.credit + bytes.div_ceil(2) as i64).min(CREDIT.1);
    }

    /// Subtracts a message's size from the credit. Only streams with `uses_credit` are charged.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.credit = (self.credit - bytes as i64).max(CREDIT.0);
    }

    /// When the next grant expires, the pause in reading ends, or the check for stalled streams is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let lapse = self.grants.front().map(|(lapses, _)| *lapses);
        [lapse, self.paused_until, self.stalls_at].into_iter().flatten().min()
    }
}

impl Connection {
    /// Creates a connection that shares memory with others. Its streams begin with HTTP/2's default
    /// window.
    pub(crate) fn share_memory(options: Http2Options, now: Instant) -> Connection {
        let mut connection =
            Connection::new(Http2Options { stream_window: WINDOW, ..options }, now);
        connection.sharing.takes_part = true;
        connection
    }

    pub(crate) fn memory_use(&self) -> MemoryUse {
        let unsent = self.unsent + self.out.len();
        // Full streams buffer the part of the window that is neither handled nor still open.
        let window = i64::from(self.options.connection_window - self.recv_unreturned);
        let held = (window - self.recv_window).max(0) as usize;
        let held = held + self.rest.len() + self.tail.len() + self.block.held_bytes();
        let calls = self.slab.open() * CALL_BYTES + self.sharing.of_services;
        let all = unsent + self.unfinished + held + calls + self.slab.unused_bytes();
        MemoryUse { granted: self.sharing.granted, unsent, all }
    }

    /// Sets the memory that the services hold for a call, in addition to the fixed amount per call.
    pub(crate) fn set_of_services(&mut self, slot: u32, bytes: usize) {
        let Some(stream) = self.slab.get(slot) else { return };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let before = std::mem::replace(&mut stream.of_services, bytes);
        self.sharing.of_services = self.sharing.of_services - before as usize + bytes as usize;
    }

    /// Takes the number of streams that were reset because their client did not read.
    pub(crate) fn take_stalled(&mut self) -> u64 {
        std::mem::take(&mut self.sharing.stalled)
    }

    /// Takes the number of calls that were refused above the memory ceiling.
    pub(crate) fn take_refusals(&mut self) -> u32 {
        std::mem::take(&mut self.sharing.refusals)
    }

    /// Reads nothing until this time (law 3).
    pub(crate) fn pause(&mut self, until: Instant) {
        self.sharing.paused_until = Some(until);
    }

    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.sharing.paused_until.is_some()
    }

    /// Calls `ask` for waiting large requests, until the incomplete ones that it was called for
    /// total `incomplete_max` bytes (law 2).
    pub(crate) fn ask_for_grants(
        &mut self,
        incomplete_max: usize,
        mut ask: impl FnMut(LargeRequest) -> Ticket,
    ) {
        while self.sharing.incomplete < incomplete_max
            && let Some(request) = self.sharing.wanted.pop()
            && let Some(stream) = self.slab.get(request.slot)
        {
            stream.grant = Grant::Asked(request.bytes as u32, ask(request));
            self.sharing.incomplete += request.bytes;
        }
    }

    /// Takes the tickets of the requests that have ended without their grants.
    pub(crate) fn take_withdrawn(&mut self) -> impl Iterator<Item = Ticket> {
        self.sharing.withdrawn.drain(..)
    }

    /// Lets the client send the rest of a large request. False if its call has ended.
    pub(crate) fn grant(&mut self, now: Instant, request: LargeRequest) -> bool {
        let stream = self.slab.get(request.slot).filter(|stream| stream.id == request.id);
        let Some(stream) = stream.filter(|stream| matches!(stream.grant, Grant::Asked(..))) else {
            return false;
        };
        stream.grant = Grant::Given(request.bytes);
        self.sharing.granted += request.bytes;
        self.sharing.waiting -= 1;
        self.sharing.grants.push_back((now + GRANT_TIME, request));
        self.manages_window(request.slot)
    }

    /// Updates a stream's receive window after bytes of its request have arrived. True if the
    /// request is large: only a grant then enlarges its window (law 1).
    #[inline]
    pub(super) fn manages_window(&mut self, slot: u32) -> bool {
        let Some(stream) = self.slab.get(slot) else { return false };
        let missing = stream.inbox.missing();
        // Some clients need a window even for the empty frame that ends their stream.
        if stream.recv_window <= 0 && stream.message.is_some() && !stream.recv_ended {
            let by = 1 - std::mem::replace(&mut stream.recv_window, 1);
            frame::put_window(&mut self.out.bytes, stream.id, by as u32);
        }
        if missing == 0 || stream.client_stream || !self.sharing.takes_part {
            return false;
        }
        let bytes = stream.inbox.held() + missing;
        match stream.grant {
            Grant::NotNeeded if PREFIX + bytes <= self.options.stream_window as usize => {
                return false;
            }
            Grant::NotNeeded => {
                self.sharing.waiting += 1;
                let request = LargeRequest { slot, id: stream.id, bytes, since: self.now };
                let flow = ((), bytes.ilog2());
                stream.grant = Grant::Wanted(self.sharing.wanted.push(flow, bytes as u64, request));
            }
            Grant::Given(_) if stream.recv_window < missing as i64 + PADDING_MAX => {
                let by = missing as i64 + PADDING_ALLOWED - stream.recv_window;
                let by = by.min(i64::from(MAX_31) - stream.recv_window);
                stream.recv_window += by;
                frame::put_window(&mut self.out.bytes, stream.id, by as u32);
            }
            Grant::Wanted(_) | Grant::Asked(..) | Grant::Given(_) | Grant::Used(_) => {}
        }
        true
    }

    /// Ends a pause in reading that is over, and expires the overdue grants of incomplete requests
    /// (laws 2 and 3).
    pub(super) fn tick_sharing(&mut self) {
        let now = self.now;
        self.reset_stalled();
        self.sharing.paused_until.take_if(|until| *until <= now);
        while let Some((_, request)) = self.sharing.grants.pop_front_if(|(at, _)| *at <= now) {
            if let Some(stream) = self.slab.get(request.slot)
                && stream.id == request.id
                && let Grant::Given(bytes) = &mut stream.grant
            {
                self.sharing.incomplete -= *bytes;
                self.sharing.granted -= std::mem::take(bytes);
            }
        }
    }

    /// Called when a call is passed to the services. Only a write counts as granted until it is
    /// answered (law 2).
    #[inline]
    pub(super) fn use_grant(&mut self, slot: u32, method: Method, len: usize) {
        if !matches!(method, Method::Put | Method::DeleteRange | Method::Txn) {
            // Other calls return their grant at once: they may wait for a later call, as Lock waits
            // for Unlock.
            return self.return_grant(slot);
        }
        let Some(stream) = self.slab.get(slot) else { return };
        let bytes = if let Grant::Given(bytes) = stream.grant { bytes } else { len };
        self.return_grant(slot);
        if let Some(stream) = self.slab.get(slot).filter(|_| bytes >= COUNTED_WRITE_BYTES) {
            stream.grant = Grant::Used(bytes);
            self.sharing.granted += bytes;
        }
    }

    /// Releases or withdraws the grant of a call that is answered or has ended.
    #[inline]
    pub(super) fn return_grant(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        self.sharing.waiting -=
            usize::from(matches!(stream.grant, Grant::Wanted(_) | Grant::Asked(..)));
        match std::mem::take(&mut stream.grant) {
            Grant::Given(bytes) => {
                self.sharing.granted -= bytes;
                self.sharing.incomplete -= bytes;
            }
            Grant::Used(bytes) => self.sharing.granted -= bytes,
            Grant::Asked(bytes, ticket) => {
                self.sharing.incomplete -= bytes as usize;
                self.sharing.withdrawn.push(ticket);
            }
            Grant::Wanted(ticket) => _ = self.sharing.wanted.remove(ticket),
            Grant::NotNeeded => {}
        }
    }

    /// The bytes that the services may send on a stream now. With 0, the stream is parked, and the
    /// services get `Writable` later (law 4).
    pub(crate) fn room_or_park(&mut self, slot: u32) -> usize {
        let (is_free, is_starved) = (self.is_output_free(), self.is_starved());
        let Some(stream) = self.slab.get(slot) else { return 0 };
        stream.uses_credit = true;
        if is_free {
            self.sharing.credit = self.sharing.credit.max(0);
        }
        let of_connection = if is_free { self.send_window } else { self.sharing.credit };
        let window = stream.send_window.min(of_connection).max(0) as usize;
        if window > 0 && !stream.is_waiting() && !is_starved {
            return window;
        }
        stream.full = true;
        // A stream with queued messages is not parked here: it becomes writable when they leave.
        if !stream.is_waiting() && stream.parking == Parking::No {
            stream.parking = Parking::ForWindow;
            self.window_opened(slot);
        }
        // A client may wait for the head of the answer before it opens its window.
        self.send_head(slot);
        0
    }

    /// If a parked stream's window has opened, makes the stream wait for the connection's output.
    #[inline]
    pub(super) fn window_opened(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        if stream.parking == Parking::ForWindow && stream.send_window > 0 {
            stream.parking = Parking::ForConnection;
            self.sharing.parked.push(slot);
        }
    }

    pub(crate) fn set_blocked(&mut self, is_blocked: bool) {
        self.sharing.is_blocked = is_blocked;
        match is_blocked {
            true => self.expect_progress(),
            false => self.sharing.has_written = true,
        }
    }

    pub(super) fn can_unpark(&self) -> bool {
        !self.sharing.parked.is_empty()
            && (self.sharing.credit > 0 || self.is_output_free())
            && !self.is_starved()
    }

    /// Sends `Writable` to the services for the parked streams that can send again.
    pub(super) fn unpark(&mut self) {
        if !self.can_unpark() {
            return;
        }
        for slot in std::mem::take(&mut self.sharing.parked) {
            let Some(stream) = self.slab.get(slot) else { continue };
            if stream.parking == Parking::ForConnection {
                stream.parking = Parking::No;
                self.relieve(slot);
            }
        }
    }

    fn is_output_free(&self) -> bool {
        self.send_window > 0 && !self.sharing.is_blocked && self.out.len() < OUTPUT_BUSY
    }
}

/// What a parked stream (one that counts as full until its client reads) waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::http2) enum Parking {
    #[default]
    No,
    ForWindow,
    ForConnection,
}
