//! What a connection does when the memory of all connections is scarce (`grpc/ceiling.rs`).
//!
//! Laws:
//!  1. A client may send a whole window on each new stream without asking. So while many requests
//!     are incomplete, new streams get a *narrow* window. Their requests then wait in the client. The same
//!     holds while the pool for grants is full, and this connection's writes take a part of it.
//!  2. Under [`Pressure::Tight`], a stream is reset if its client has taken none of its queued
//!     bytes for [`STALL_PERIOD`]. A stream that only waits behind other streams is not reset. A
//!     watch holds memory even without queued bytes. So it is also reset if the socket has taken
//!     nothing for that long, and the connection is under `Pressure::Refused`.
//!  3. Under [`Pressure::Refused`], new calls and incomplete requests are refused. They have not
//!     reached the services, so they have had no effect. The open streams get new messages only
//!     after the client has taken all queued ones.
//!
//! Worked example: a client begins 3,000 puts of 100 KB. 128 of them send their first 64 KiB. SETTINGS
//! then lower the window, and the others send 1 KiB each until it is their turn.

use std::time::Duration;

use holdfast_core::api::rejection::Rejection;

use super::super::slab::{SLOTS_KEPT_UNDER_PRESSURE, STREAM_BYTES};
use super::*;

const NARROW_WINDOW: u32 = 1 << 10;

/// How many bytes a client may send beyond a narrowed window, before it has read the SETTINGS that
/// narrow it.
pub(super) const NARROWED_BYTES: i64 = (WINDOW - NARROW_WINDOW) as i64;

/// Under pressure, the stream window is narrowed once incomplete requests without a grant of memory
/// hold this many bytes. Otherwise the threshold is half of the connection's window.
const TIGHT_INCOMPLETE_BYTES: usize = 256 << 10;

/// The least time for which the window stays narrow, because each change has to visit every open stream.
const NARROW_TIME: Duration = Duration::from_secs(1);

const STALL_PERIOD: Duration = Duration::from_secs(10);

/// The status of a call that is refused for lack of memory (law 3). The services refuse calls with
/// the same status.
pub(super) fn refusal() -> GrpcStatus {
    status(Code::Unknown, Rejection::TooManyRequests.text())
}

/// How scarce memory is for one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pressure {
    #[default]
    None,
    /// All connections together hold much memory, and this one has more than its share of it.
    Tight,
    /// All connections together are above the ceiling, and this one has more than its share.
    Refused,
}

impl Connection {
    /// Records the current pressure, and narrows the stream window while many requests are
    /// incomplete, or widens it again (law 1). True if this added frames to the output.
    pub(crate) fn press(&mut self, pressure: Pressure, is_pool_full: bool) -> bool {
        self.sharing.pressure = pressure;
        let most = match pressure {
            Pressure::None => {
                (self.options.connection_window as usize / 2).max(TIGHT_INCOMPLETE_BYTES)
            }
            Pressure::Tight | Pressure::Refused => TIGHT_INCOMPLETE_BYTES,
        };
        let beside = self.slab.open() * STREAM_BYTES + self.sharing.granted;
        if self.unfinished.saturating_sub(beside) >= most
            || is_pool_full && self.sharing.granted >= TIGHT_INCOMPLETE_BYTES
        {
            return self.set_stream_window(NARROW_WINDOW);
        }
        // The window stays narrow while requests wait, or their clients would send them all at once.
        self.sharing.waiting == 0
            && self.sharing.narrowed_at.is_some_and(|at| self.now.since(at) >= NARROW_TIME)
            && self.set_stream_window(WINDOW)
    }

    /// Frees the memory that is held in reserve for future streams.
    pub(crate) fn free_unused(&mut self) {
        self.free_slots(SLOTS_KEPT_UNDER_PRESSURE);
    }

    #[inline]
    pub(crate) fn is_refused(&self) -> bool {
        self.sharing.pressure == Pressure::Refused
    }

    /// Whether the streams get no new messages until the client has taken the queued ones (law 3).
    pub(super) fn is_starved(&self) -> bool {
        self.is_refused() && self.unsent > 0
    }

    /// Changes the window of new streams, which also moves those of the open ones (RFC 9113, 6.9.2).
    #[inline]
    fn set_stream_window(&mut self, window: u32) -> bool {
        let by = i64::from(window) - i64::from(self.options.stream_window);
        if by == 0 || self.end.is_some() {
            return false;
        }
        self.options.stream_window = window;
        self.sharing.narrowed_at = Some(self.now);
        self.sharing.settings_open = self.sharing.settings_open.saturating_add(1);
        frame::put_settings(&mut self.out.bytes, &[(SETTINGS_INITIAL_WINDOW_SIZE, window)]);
        for slot in self.slab.slots() {
            let Some(stream) = self.slab.get(slot) else { continue };
            stream.recv_window += by;
            if !self.manages_window(slot) {
                self.return_window(slot, 0);
            }
        }
        true
    }

    /// Schedules the check for stalled streams (law 2), because a message has been queued.
    pub(super) fn expect_progress(&mut self) {
        if self.sharing.takes_part {
            self.sharing.stalls_at.get_or_insert(self.now + STALL_PERIOD);
        }
    }

    /// Resets the streams whose client does not read, if memory is scarce (law 2).
    pub(super) fn reset_stalled(&mut self) {
        let now = self.now;
        let is_waiting = self.unsent > 0 || self.sharing.is_blocked;
        if self.sharing.stalls_at.take_if(|at| *at <= now).is_none() || !is_waiting {
            return;
        }
        self.expect_progress();
        let has_sent = std::mem::take(&mut self.sharing.has_sent);
        let has_written = std::mem::take(&mut self.sharing.has_written);
        let ends_watches = self.sharing.is_blocked && !has_written && self.is_refused();
        for slot in self.slab.slots() {
            let Some(stream) = self.slab.get(slot) else { continue };
            let is_stalled = !std::mem::take(&mut stream.has_moved)
                && stream.queued > 0
                && (stream.send_window <= 0 || !has_sent);
            if is_stalled && self.sharing.pressure != Pressure::None
                || ends_watches && stream.uses_credit
            {
                // gRPC's clients report this reason as Internal, after which they resume a watch.
                frame::put_reset(&mut self.out.bytes, stream.id, Reason::Protocol);
                self.cancel(slot, true);
                self.sharing.stalled += 1;
            }
        }
    }
}
