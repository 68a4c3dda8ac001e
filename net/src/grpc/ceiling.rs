//! One ceiling for the memory that all connections of a process hold.
//!
//! A connection's memory holds its open calls, incomplete requests, unsent messages and watchers. Each
//! worker's pools apply backpressure long before the ceiling is reached ([`super::pools`]). The ceiling
//! covers the cases that the pools miss, such as many connections that each stay within their own limits.
//!
//! A connection with less than [`LIGHT_BYTES`] is *light*, and is never refused. The others have equal
//! *shares* of the ceiling. `http2/connection/sharing.rs` has the consequences of each [`Pressure`].
//!
//! Laws:
//!  1. Above the ceiling, a connection with more than its share gets no further memory.
//!  2. Older connections may already hold more than their shares. So beyond 5/4 of the ceiling, a
//!     connection is refused at a sixteenth of its share.
//!  3. The ceiling is lowered while other parts of the process need the memory, but not below a
//!     quarter of its initial value. Large answers have their own limit, at which they wait. Their
//!     memory is added to that minimum, so they alone cause no refusal.
//!
//! Worked example: the ceiling is 128 MiB. Four connections hold 33 MiB each, and their new calls are
//! refused. A fifth connection renews a lease, and notices nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use crate::http2::Pressure;

const LIGHT_BYTES: usize = 16 << 10;

/// A connection's memory is counted in steps of this size, so that workers rarely write to their
/// shared counters.
const STEP_BYTES: usize = LIGHT_BYTES;

/// The ceiling. Clones share it.
#[derive(Clone, Debug)]
pub struct Ceiling(Arc<Account>);

#[derive(Debug)]
struct Account {
    bytes_max: usize,
    /// The current ceiling. It is lowered while the process needs the memory elsewhere (law 3).
    bytes: AtomicUsize,
    used: AtomicUsize,
    /// The number of connections that hold at least `LIGHT_BYTES`.
    heavy: AtomicUsize,
    is_process_over_budget: AtomicBool,
}

impl Ceiling {
    pub fn new(bytes: usize) -> Ceiling {
        let [used, heavy] = Default::default();
        let (bytes_max, bytes, is_process_over_budget) = (bytes, bytes.into(), false.into());
        Ceiling(Arc::new(Account { bytes_max, bytes, used, heavy, is_process_over_budget }))
    }

    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }

    pub fn bytes(&self) -> usize {
        self.0.bytes.load(Relaxed)
    }

    /// The largest flow-control window of a connection. Its client can send that much before any
    /// backpressure applies.
    pub(super) fn window_max(&self) -> u32 {
        u32::try_from(self.0.bytes_max / 16).unwrap_or(u32::MAX)
    }

    /// Sets the ceiling to `bytes`, the memory that the rest of the process leaves free. The ceiling is
    /// at least a quarter of its initial value plus `answers`, the bytes of large answers (law 3).
    pub fn leave(&self, bytes: usize, answers: usize) {
        let least = (self.0.bytes_max / 4).saturating_add(answers);
        self.0.bytes.store(bytes.min(self.0.bytes_max).max(least), Relaxed);
    }

    /// Records whether the process is so far above its memory budget that the system may soon kill it.
    pub fn set_over_budget(&self, is_over: bool) {
        self.0.is_process_over_budget.store(is_over, Relaxed);
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.0.is_process_over_budget.load(Relaxed)
    }

    /// Records that a connection holds `bytes`. Returns the rounded amount that is counted, which
    /// the next call must pass as `before`.
    pub(super) fn count(&self, before: usize, bytes: usize) -> usize {
        let counted = bytes / STEP_BYTES * STEP_BYTES;
        // A negative difference wraps around, so adding it subtracts.
        if counted != before {
            self.0.used.fetch_add(counted.wrapping_sub(before), Relaxed);
            let heavy = usize::from(counted > 0).wrapping_sub(usize::from(before > 0));
            self.0.heavy.fetch_add(heavy, Relaxed);
        }
        counted
    }

    /// The memory pressure on a connection that holds `counted` bytes.
    pub(super) fn pressure(&self, counted: usize) -> Pressure {
        if counted == 0 {
            return Pressure::None;
        }
        let (used, ceiling, tight) = (self.used(), self.bytes(), self.bytes() / 4);
        let if_all_did = counted.saturating_mul(self.0.heavy.load(Relaxed));
        let is_far_above = used > ceiling.saturating_add(ceiling / 4);
        if used > ceiling && if_all_did >= if is_far_above { ceiling / 16 } else { ceiling } {
            Pressure::Refused
        } else if used > tight && if_all_did >= tight {
            Pressure::Tight
        } else {
            Pressure::None
        }
    }
}

impl Default for Ceiling {
    /// A ceiling that is never reached.
    fn default() -> Ceiling {
        Ceiling::new(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_ceiling_puts_pressure_only_on_connections_above_their_shares() {
        let ceiling = Ceiling::new(128 * MIB);
        let [light, small, large] = [1000, 4 * MIB, 40 * MIB].map(|bytes| ceiling.count(0, bytes));
        let pressures = |large| [light, small, large].map(|counted| ceiling.pressure(counted));
        assert_eq!(pressures(large), [Pressure::None, Pressure::None, Pressure::Tight]);
        ceiling.leave(40 * MIB, 0);
        assert_eq!(pressures(large), [Pressure::None, Pressure::None, Pressure::Refused]);
        let large = ceiling.count(large, 50 * MIB);
        assert_eq!(pressures(large), [Pressure::None, Pressure::Refused, Pressure::Refused]);
        ceiling.leave(0, 50 * MIB);
        assert_eq!(pressures(large), [Pressure::None, Pressure::None, Pressure::Tight]);
        ceiling.leave(0, 0);
        assert_eq!(ceiling.bytes(), 32 * MIB);
        assert_eq!([small, large].map(|counted| ceiling.count(counted, 0)), [0; 2]);
        assert_eq!((ceiling.used(), ceiling.0.heavy.load(Relaxed)), (0, 0));
    }

    #[test]
    fn connections_that_grow_one_after_the_other_stay_below_twice_the_ceiling() {
        let ceiling = Ceiling::new(128 * MIB);
        for _ in 0..1000 {
            let mut counted = 0;
            while ceiling.pressure(counted) != Pressure::Refused {
                counted = ceiling.count(counted, counted + STEP_BYTES);
            }
        }
        assert!((128 * MIB..256 * MIB).contains(&ceiling.used()), "{}", ceiling.used() / MIB);
    }
}
