//! Slows RangeStreams down while the edge's thread is busy, so that other calls keep their latency.
//!
//! The edge's thread writes every byte of a stream to its socket, and that costs more than reading
//! it. Thirty streams would take all of its time. So the reading thread rests after each piece. The
//! rest grows while the edge's thread has too little idle time. Without the kernel's scheduler
//! statistics, the reading thread never rests.
//!
//! Law: the reading thread works for at least a quarter of its time. A slower stream might not end before the
//! next compaction, and its client would begin again.
//!
//! Worked example: the edge's thread is busy for 95 % of the time. The rest grows from one to two and
//! three times the reading time of a piece, until the thread is below 75 %.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_core::time::Instant;

/// Streams run at full speed while the edge's thread is busy for at most this share of the time.
const BUSY_PERCENT_MAX: u128 = 75;

/// The shortest time over which the busy share of the edge's thread is measured.
const WINDOW: Duration = Duration::from_millis(40);

/// The longest pause after a piece: absolute, and in percent of the piece's duration.
const REST_MAX: Duration = Duration::from_millis(20);
const REST_PERCENT_MAX: u64 = 300;

/// The pause after a piece, in percent of the piece's duration. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest(Arc<AtomicU64>);

impl Rest {
    /// The pause after a piece of work that has taken this long.
    pub(super) fn after(&self, piece: Duration) -> Duration {
        (piece * self.0.load(Ordering::Relaxed) as u32 / 100).min(REST_MAX)
    }

    /// Adjusts the pause, given that the edge's thread was busy for `busy` out of `time`.
    fn adjust(&self, busy: Duration, time: Duration) {
        let percent = self.0.load(Ordering::Relaxed);
        let percent = match busy.as_nanos() * 100 > time.as_nanos() * BUSY_PERCENT_MAX {
            true => (percent + 100).min(REST_PERCENT_MAX),
            false if time > 25 * WINDOW => 0,
            false => (percent - percent / 8).saturating_sub(10),
        };
        self.0.store(percent, Ordering::Relaxed);
    }
}

/// Measures the thread that calls [`Pace::observe`].
#[derive(Debug, Default)]
pub(super) struct Pace {
    pub(super) rest: Rest,
    statistics: Option<File>,
    /// The time of the last measurement, and how long the thread had been busy by then.
    last: Option<(Instant, Duration)>,
}

impl Pace {
    /// Call this on the edge's thread for each piece.
    pub(super) fn observe(&mut self, now: Instant) {
        if self.last.is_some_and(|(at, _)| now.since(at) < WINDOW) {
            return;
        }
        let Some(busy) = self.busy() else { return };
        if let Some((at, before)) = self.last.replace((now, busy)) {
            self.rest.adjust(busy.saturating_sub(before), now.since(at));
        }
    }

    /// How long this thread has run, or has waited for a core.
    fn busy(&mut self) -> Option<Duration> {
        if self.statistics.is_none() {
            self.statistics = File::open("/proc/thread-self/schedstat").ok();
        }
        let mut line = [0; 64];
        let len = self.statistics.as_ref()?.read_at(&mut line, 0).ok()?;
        let mut nanos = str::from_utf8(&line[..len]).ok()?.split(' ').map(str::parse::<u64>);
        Some(Duration::from_nanos(nanos.next()?.ok()?.saturating_add(nanos.next()?.ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_rest_only_while_the_edge_is_busy() {
        let (rest, piece) = (Rest::default(), Duration::from_millis(1));
        let after = |windows, busy_percent: u32| {
            (0..windows).for_each(|_| rest.adjust(WINDOW * busy_percent / 100, WINDOW));
            rest.after(piece)
        };
        assert_eq!(after(10, 50), Duration::ZERO);
        assert_eq!(after(2, 95), 2 * piece);
        assert_eq!(after(100, 100), 3 * piece);
        assert_eq!(after(50, 50), Duration::ZERO);
    }
}
