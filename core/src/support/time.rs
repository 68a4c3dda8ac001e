//! Points in time. The core gets them as arguments, since it must not read a clock.
//!
//! Each member has its own monotonic clock; instants of different members cannot be compared.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// The largest difference between the wall clocks of two members that counts as normal, in
/// milliseconds. If the times in the log fall by more, a clock was wrong.
pub const SKEW_MS_MAX: u64 = 2000;

/// A point on one member's monotonic clock, in nanoseconds since an arbitrary origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// Later than every instant that occurs. Means "no deadline".
    pub const NEVER: Instant = Instant(u64::MAX);

    /// The time since `earlier`; zero if that lies in the future.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    /// Saturates at [`Instant::NEVER`].
    fn add(self, by: Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    /// Saturates at zero.
    fn sub(self, by: Duration) -> Instant {
        Instant(self.0.saturating_sub(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000_000, self.0 / 1_000 % 1_000_000)
    }
}
