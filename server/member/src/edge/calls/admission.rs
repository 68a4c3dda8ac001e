//! Decides when a client's write goes to the driver, so that one client cannot delay the others.
//!
//! Behind this point all writes are served in order: by the log, the network and the state machine.
//! So a write waits for all those that are *in flight*: passed to the driver, and not answered. The
//! *window* limits their [cost](flow::cost). Further writes wait here, where their order can be
//! chosen.
//!
//! Laws:
//!  1. A write goes at once if the window has room and no write waits.
//!  2. Otherwise it still goes at once if no write of its [`Flow`] waits, and it fits into the
//!     *reserve*. A flow and a connection may each use only a part of the reserve.
//!  3. Waiting writes go when the window has room. Connections get equal shares of the cost, and
//!     the flows of a connection get equal parts of its share.
//!  4. The window is closed while a checkpoint is being written and half of the memory for unsaved
//!     records is used. So a flood stops before the node must hold back every write
//!     (`core/src/node/checkpoints/unsaved.rs`). The window opens again after a quarter of the request
//!     timeout, because a checkpoint can take longer than a request may.
//!  5. A write is refused after it has waited for the request timeout, or if it gets no [`memory`] in
//!     which to wait. A refused write was never proposed.
//!  6. A write that has no answer after an election timeout no longer counts as in flight. It may be
//!     lost, and must not block the window until its request times out.
//!  7. The window shrinks to a quarter while a flood of writes waits and another flow has recently
//!     used the reserve. The flood loses some throughput, and the other flow waits less.
//!  8. No write goes while the node has half of its maximum of pending requests. The other half
//!     stays free for lease renewals.
//!
//! Lease renewals, reads, alarms and the calls of operators never wait here. Neither does the write
//! that cleans up after a cancelled or failed Lock or Campaign call.
//!
//! Price: the window also limits the rate of writes, to one window for each round trip. So it is up
//! to four times as large where a single write is slow.
//!
//! Worked example: one connection has 50 puts of 1 MB. Two are in flight, and 48 wait. A put of 200
//! bytes from another connection uses the reserve, and waits only for those two.

mod flow;
mod memory;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_core::api::request::{Identity, Op};
use holdfast_core::api::status::Status;
use holdfast_core::limits::Limits;
use holdfast_core::support::ascending::Ascending;
use holdfast_core::support::fair_queue::{FairQueue, Ticket};
use holdfast_core::time::Instant;
use holdfast_net::call::{ConnectionId, StreamId};

use crate::telemetry::delays::{Delays, WaitingFlow};
use flow::Flow;
pub(super) use flow::cost;
pub use memory::WriteMemory;
use memory::{Holdings, WaitingMemory};

/// The smallest window (cost limit of in-flight writes): about 800 small puts, or two of the largest.
const WINDOW: u64 = 1 << 20;
/// The window is one [`WINDOW`] for each `ROUND_TRIP` of a single write's latency, but at most
/// `WINDOW_FACTOR_MAX` of them.
const ROUND_TRIP: Duration = Duration::from_millis(5);
const WINDOW_FACTOR_MAX: u64 = 4;
/// Waiting writes count as a flood from this many bytes on. `NARROW_TIME` is how long the window
/// stays small after a write has used the reserve (law 7).
const FLOOD_BYTES: u64 = 2 << 20;
const NARROW_TIME: Duration = Duration::from_secs(2);
/// The reserve: extra capacity beyond the window, for flows with no waiting writes. One connection
/// and one flow may each use only their share of it.
const RESERVE: u64 = 1 << 20;
const CONNECTION_RESERVE: u64 = RESERVE / 4;
const FLOW_RESERVE: u64 = RESERVE / 16;

/// A client's write that is not passed to the driver yet.
#[derive(Debug)]
pub(super) struct Write {
    pub call: StreamId,
    pub connection: ConnectionId,
    pub identity: Identity,
    pub op: Op,
    pub cost: u64,
    pub message_bytes: u64,
}

impl Write {
    /// The memory that the write holds. This includes its message, which may have unknown fields of
    /// any length.
    fn bytes(&self) -> u64 {
        flow::bytes(&self.op).max(self.message_bytes)
    }
}

#[expect(clippy::large_enum_variant, reason = "a box would cost each write an allocation")]
pub(super) enum Decision {
    /// The caller passes it to the driver now, and reports that with [`Admission::sent`].
    Send(Write, Charge),
    Wait,
    Refuse,
}

/// The capacity that a write in flight occupies.
#[derive(Debug)]
pub(super) struct Charge {
    cost: u64,
    since: Instant,
    /// The flow, if the write uses the reserve instead of the window.
    reserved_by: Option<Box<(ConnectionId, Flow)>>,
}

struct Waiting {
    since: Instant,
    flow: Flow,
    write: Write,
}

#[derive(Default)]
pub(super) struct Admission {
    waiting: FairQueue<ConnectionId, Flow, Waiting>,
    tickets: BTreeMap<StreamId, Ticket>,
    memory: WaitingMemory,
    /// The writes in flight, by the numbers of their requests.
    in_flight: Ascending<Charge>,
    window_used: u64,
    /// The cost of the writes in flight that use the reserve.
    reserve: Holdings,
    /// Whether the write in flight is small, and has been the only one since it was sent.
    is_alone: bool,
    /// The latency of a small write that is alone in flight, if one was measured.
    round_trip: Option<Duration>,
    /// Since when a checkpoint has been late, and whether that closes the window (law 4).
    late_since: Option<Instant>,
    is_closed: bool,
    /// Until when a flood gets a smaller window, because another flow is active (law 7).
    narrow_until: Option<Instant>,
    /// Whether the node has too many requests (law 8).
    is_node_full: bool,
    node_requests_max: usize,
    unsaved_bytes_max: u64,
    timeout: Duration,
    election_timeout: Duration,
    delays: Delays,
}

impl Admission {
    pub(super) fn new(limits: &Limits, memory: &WriteMemory) -> Admission {
        Admission {
            memory: WaitingMemory::new(memory),
            node_requests_max: limits.pending_commands_max.div_ceil(2),
            unsaved_bytes_max: limits.unsaved_bytes_max,
            timeout: limits.request_timeout,
            election_timeout: limits.election_timeout,
            ..Admission::default()
        }
    }

    /// Decides whether a new write is sent, waits or is refused (laws 1, 2 and 5).
    pub(super) fn decide(&mut self, now: Instant, write: Write) -> Decision {
        let cost = write.cost;
        if self.has_room() && self.waiting.is_empty() {
            return Decision::Send(write, Charge { cost, since: now, reserved_by: None });
        }
        let (connection, flow) = (write.connection, Flow::of(write.connection, &write.op));
        if !self.waiting.has_flow(&connection, &flow) && self.fits_reserve(connection, &flow, cost)
        {
            self.reserve.add(connection, &flow, cost);
            self.narrow_until = Some(now + NARROW_TIME);
            let reserved_by = Some(Box::new((connection, flow)));
            return Decision::Send(write, Charge { cost, since: now, reserved_by });
        }
        if !self.memory.take(connection, &flow, write.bytes()) {
            self.delays.refused_writes += 1;
            return Decision::Refuse;
        }
        match self.is_closed {
            true => self.delays.for_checkpoint += 1,
            false => self.delays.for_other_writes += 1,
        }
        let (call, waiting) = (write.call, Waiting { since: now, flow: flow.clone(), write });
        self.tickets.insert(call, self.waiting.push((connection, flow), cost, waiting));
        Decision::Wait
    }

    /// Takes the next waiting write, if the window has room for it (law 3).
    pub(super) fn next(&mut self, now: Instant) -> Option<(Write, Charge)> {
        let waiting = self.has_room().then(|| self.waiting.pop())??;
        self.delays.waited += now.since(waiting.since);
        let write = self.left(waiting);
        let charge = Charge { cost: write.cost, since: now, reserved_by: None };
        Some((write, charge))
    }

    /// Notes that a write was sent as the request with this number.
    pub(super) fn sent(&mut self, number: u64, charge: Charge) {
        self.is_alone = self.in_flight.is_empty() && charge.cost <= FLOW_RESERVE;
        if charge.reserved_by.is_none() {
            self.window_used += charge.cost;
        }
        self.in_flight.push(number, charge);
    }

    /// Notes that a request was answered or given up. The request need not be a write.
    pub(super) fn ended(&mut self, now: Instant, number: u64, has_succeeded: bool) {
        let Some(Charge { cost, since, reserved_by }) = self.in_flight.remove(number) else {
            return;
        };
        match reserved_by {
            Some(by) => _ = self.reserve.remove(by.0, &by.1, cost),
            None => self.window_used -= cost,
        }
        if self.is_alone && has_succeeded {
            // One slow flush must not enlarge the window.
            let most = self.round_trip.map_or(Duration::MAX, |before| before * 9 / 8 + STEP);
            self.round_trip = Some(now.since(since).min(most));
        }
    }

    /// Takes the time and the node's newest status (laws 4, 6 and 8).
    pub(super) fn observe(&mut self, now: Instant, status: &Status) {
        while let Some((number, _)) = self.next_lapse().filter(|(_, at)| *at <= now) {
            self.ended(now, number, false);
        }
        self.narrow_until.take_if(|until| *until <= now);
        self.is_node_full = status.pending >= self.node_requests_max;
        let is_late = status.saving && status.unsaved_bytes >= self.unsaved_bytes_max / 2;
        self.late_since = is_late.then(|| self.late_since.unwrap_or(now));
        self.is_closed = self.opens_at().is_some_and(|opens_at| now < opens_at);
    }

    /// Takes out a write that has waited too long (law 5).
    pub(crate) fn take_late(&mut self, now: Instant) -> Option<StreamId> {
        let (ticket, _) = self.waiting.oldest().filter(|(_, it)| it.since + self.timeout <= now)?;
        let waiting = self.waiting.remove(ticket)?;
        self.delays.refused_writes += 1;
        Some(self.left(waiting).call)
    }

    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        for call in cancelled {
            let ticket = self.tickets.get(call);
            if let Some(waiting) = ticket.and_then(|ticket| self.waiting.remove(*ticket)) {
                self.left(waiting);
            }
        }
    }

    /// The next time at which a waiting write can be sent or must be refused, even without a driver
    /// reply.
    pub(super) fn deadline(&self) -> Instant {
        match self.waiting.oldest() {
            None => Instant::NEVER,
            Some(_) if self.has_room() => Instant(0),
            Some((_, Waiting { since, .. })) => {
                let opens_at = match self.is_closed {
                    true => self.opens_at(),
                    false => self.next_lapse().map(|(_, at)| at),
                };
                (*since + self.timeout).min(opens_at.unwrap_or(Instant::NEVER))
            }
        }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The counters, and the flows that wait now.
    pub(super) fn delays(&self) -> Delays {
        let flows = self.waiting.flows().map(|(connection, flow, writes)| WaitingFlow {
            client: connection.client,
            prefix: flow.prefix.clone(),
            writes,
        });
        self.delays.with_flows(flows)
    }

    fn left(&mut self, Waiting { flow, write, .. }: Waiting) -> Write {
        self.tickets.remove(&write.call);
        self.memory.give_back(write.connection, &flow, write.bytes());
        write
    }

    fn fits_reserve(&self, connection: ConnectionId, flow: &Flow, cost: u64) -> bool {
        let held = self.reserve.held(connection, flow);
        !self.is_node_full
            && self.reserve.total() + cost <= RESERVE
            && held.by_connection + cost <= CONNECTION_RESERVE
            && held.by_flow + cost <= FLOW_RESERVE
    }

    fn has_room(&self) -> bool {
        !self.is_closed
            && !self.is_node_full
            && (self.window_used < WINDOW / 4 || self.window_used < self.window())
    }

    fn window(&self) -> u64 {
        let round_trips = self.round_trip.unwrap_or_default().as_nanos() / ROUND_TRIP.as_nanos();
        let is_narrow = self.narrow_until.is_some() && self.memory.bytes() >= FLOOD_BYTES;
        let window = if is_narrow { WINDOW / 4 } else { WINDOW };
        window * round_trips.clamp(1, u128::from(WINDOW_FACTOR_MAX)) as u64
    }

    /// The oldest write in flight, and when it stops counting as in flight (law 6).
    fn next_lapse(&self) -> Option<(u64, Instant)> {
        self.in_flight
            .first()
            .map(|(number, charge)| (number, charge.since + self.election_timeout))
    }

    fn opens_at(&self) -> Option<Instant> {
        self.late_since.map(|since| since + self.timeout / 4)
    }
}

/// Each measurement can raise the estimated round trip by at most an eighth, plus this time.
const STEP: Duration = Duration::from_micros(100);
