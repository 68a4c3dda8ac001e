//! Rate limits for actions of clients that cost the server work without a benefit for the client.
//!
//! A [`Bucket`] allows a burst and a rate. One bucket limits cancelled streams, and another limits
//! frames without effect. Pings have the rule of etcd's gRPC library ([`PingLimit`]), so that
//! clients that are configured for etcd are treated as by etcd.
//!
//! Not handled here: ending the connection with ENHANCE_YOUR_CALM when a limit is exceeded. Law:
//! the passing of time only adds tokens to a bucket.
//!
//! Worked example: the shortest allowed time between pings is 5 s. Of four pings in a row, the
//! first is good and three are bad. The third bad ping exceeds the limit. If an answer is sent in
//! between, the count begins again.

use std::time::Duration;

use holdfast_core::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The most events that are allowed at once.
    pub burst: u32,
    pub per_second: u32,
}

#[derive(Debug)]
pub(super) struct Bucket {
    rate: Rate,
    /// The available tokens, in billionths. Each event takes one token.
    tokens: u64,
    at: Instant,
}

const TOKEN: u64 = 1_000_000_000;

/// `catch_up` allows this many times the events that the rate and the burst would allow.
const CATCH_UP_FACTOR: u64 = 10;

impl Bucket {
    pub(super) fn new(rate: Rate) -> Bucket {
        Bucket { rate, tokens: u64::from(rate.burst) * TOKEN, at: Instant(0) }
    }

    /// Counts an event. False if there were too many.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        let passed = now.0.saturating_sub(self.at.0);
        self.at = now;
        let more = passed.saturating_mul(u64::from(self.rate.per_second));
        let full = u64::from(self.rate.burst) * TOKEN;
        self.tokens = self.tokens.saturating_add(more).min(full).max(self.tokens);
        let Some(left) = self.tokens.checked_sub(TOKEN) else { return false };
        self.tokens = left;
        true
    }

    /// Adds tokens, even beyond the burst, for events that piled up while nothing was read for
    /// `gap`. Several gaps do not add up.
    pub(super) fn catch_up(&mut self, gap: Duration) {
        let gap = u64::try_from(gap.as_nanos()).unwrap_or(u64::MAX);
        let piled = gap.saturating_mul(u64::from(self.rate.per_second));
        let piled = piled.min(u64::from(self.rate.burst) * TOKEN).saturating_mul(CATCH_UP_FACTOR);
        self.tokens = self.tokens.max(piled);
    }
}

/// The number of bad pings that are tolerated.
const STRIKES_MAX: u32 = 2;

/// The least time between pings without an open call.
const IDLE_MIN: Duration = Duration::from_secs(2 * 3600);

#[derive(Debug)]
pub(super) struct PingLimit {
    /// The least time between pings with an open call (`--grpc-keepalive-min-time`).
    min: Duration,
    last: Option<Instant>,
    strikes: u32,
    answered: bool,
}

impl PingLimit {
    pub(super) fn new(min: Duration) -> PingLimit {
        PingLimit { min, last: None, strikes: 0, answered: false }
    }

    /// Allows the next ping, because answer data was sent. Clients that measure their bandwidth
    /// respond to data with a ping.
    #[inline]
    pub(super) fn forgive(&mut self) {
        self.answered = true;
    }

    /// Counts a ping. False if there were too many bad ones.
    pub(super) fn ping(&mut self, now: Instant, calls_open: bool) -> bool {
        let last = self.last.replace(now);
        if std::mem::take(&mut self.answered) {
            self.strikes = 0;
            return true;
        }
        let min = if calls_open { self.min } else { IDLE_MIN };
        if last.is_some_and(|last| now.since(last) < min) {
            self.strikes += 1;
        }
        self.strikes <= STRIKES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = TOKEN;

    #[test]
    fn a_bucket_allows_a_burst_and_then_its_rate() {
        let mut bucket = Bucket::new(Rate { burst: 3, per_second: 2 });
        let at = |tenths: u64| Instant(10 * SECOND + tenths * SECOND / 10);
        let taken = [0, 0, 0, 0, 4, 5, 6, 10, 11].map(|tenths| bucket.take(at(tenths)));
        assert_eq!(taken, [true, true, true, false, false, true, false, true, false]);
        // After a long pause the burst is allowed again, but no more.
        assert_eq!(
            [1000, 1000, 1000, 1000].map(|tenths| bucket.take(at(tenths))),
            [true, true, true, false]
        );
    }

    #[test]
    fn a_gap_allows_more_than_the_burst_but_only_once() {
        let allowed = |gaps: &[u64]| {
            let mut bucket = Bucket::new(Rate { burst: 4, per_second: 2 });
            gaps.iter().for_each(|gap| bucket.catch_up(Duration::from_secs(*gap)));
            (0..100).filter(|_| bucket.take(Instant(0))).count()
        };
        assert_eq!([&[][..], &[1], &[1, 1], &[3600]].map(allowed), [4, 20, 20, 40]);
    }

    #[test]
    fn the_third_early_ping_exceeds_the_limit() {
        let mut police = PingLimit::new(Duration::from_secs(5));
        let at = |second: u64| Instant(second * SECOND);
        assert!([10, 15, 19, 20].into_iter().all(|second| police.ping(at(second), true)));
        assert!(!police.ping(at(21), true));
    }

    #[test]
    fn an_answer_allows_the_next_ping_and_idle_connections_may_ping_only_rarely() {
        let mut police = PingLimit::new(Duration::from_secs(5));
        for second in 0..100 {
            police.forgive();
            assert!(police.ping(Instant(second * SECOND), false));
        }
        let at = |minute: u64| Instant(minute * 60 * SECOND);
        let pings = [10, 70, 130, 190].map(|minute| police.ping(at(minute), false));
        assert_eq!(pings, [true, true, false, false]);
        let mut police = PingLimit::new(Duration::from_secs(5));
        assert!([0, 120, 240, 360].into_iter().all(|minute| police.ping(at(minute), false)));
    }
}
