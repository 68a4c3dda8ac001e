//! Statistics of gRPC calls for the metrics: how many there were, how they ended, and how long they
//! took.
//!
//! Each worker thread has a [`CallStatistics`] of its own. Only this thread counts, other threads
//! read for the metrics, and nobody waits: the counts are relaxed atomics that need no
//! read-modify-write. A call does not read the clock: [`Streams`](super::Streams) knows when its
//! bytes arrived, and when answers are given.
//!
//! Laws: (1) a call that has begun ends once, so the open calls are those that have begun minus
//! those that have ended; (2) a count never decreases; (3) the client versions that are counted
//! separately are limited in number.
//!
//! Worked example: a put that is answered after 3 ms adds 1 to the calls that have begun, 1 to the
//! messages in each direction, 1 to the calls that have ended with `Ok`, and 1 to the bucket of
//! [`Latency`] that ends at 3.2 ms.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::call::{Code, Metadata, Method};

/// A sum that one thread adds to and others read.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    /// Adds `by`. Only one thread may call this.
    #[inline]
    pub fn add(&self, by: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(by), Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

pub const CODES: usize = 17;

#[derive(Debug, Default)]
pub struct MethodTally {
    pub begun: Count,
    /// Calls that ended, by the number of their code.
    pub ended: [Count; CODES],
    pub received: Count,
    pub sent: Count,
    /// Durations of the calls that succeeded.
    pub good: Latency,
    /// Durations of the calls that failed.
    pub bad: Latency,
}

#[derive(Debug)]
pub struct CallStatistics {
    methods: Box<[MethodTally]>,
    /// Durations of transactions that only read: the successful ones, then the failed ones.
    pub reading_txns: [Latency; 2],
    /// Bytes of clients' messages, without gRPC's prefix.
    pub received_bytes: Count,
    /// Bytes of messages to clients, without gRPC's prefix.
    pub sent_bytes: Count,
    /// Events that were sent to watchers.
    pub events: Count,
    /// Leases by the TTL that clients have requested.
    pub lease_ttls: TtlCounts,
    /// Calls by the API version that clients send.
    pub versions: Versions,
}

impl Default for CallStatistics {
    fn default() -> CallStatistics {
        CallStatistics {
            methods: Method::all().map(|_| MethodTally::default()).collect(),
            reading_txns: Default::default(),
            received_bytes: Count::default(),
            sent_bytes: Count::default(),
            events: Count::default(),
            lease_ttls: TtlCounts::default(),
            versions: Versions::default(),
        }
    }
}

impl CallStatistics {
    #[inline]
    pub fn of(&self, method: Method) -> &MethodTally {
        &self.methods[method as usize]
    }

    pub(super) fn began(&self, method: Method, metadata: &Metadata, message: usize) {
        self.of(method).begun.add(1);
        self.versions.add(method, metadata);
        // The messages of a client stream arrive after its call.
        if !method.is_client_stream() {
            self.received(method, message);
        }
    }

    pub(super) fn received(&self, method: Method, bytes: usize) {
        self.of(method).received.add(1);
        self.received_bytes.add(bytes as u64);
    }

    pub(super) fn sent(&self, method: Method, bytes: usize) {
        self.of(method).sent.add(1);
        self.sent_bytes.add(bytes as u64);
    }

    /// Counts a part of a message that is not its last one.
    pub(super) fn sent_part(&self, bytes: usize) {
        self.sent_bytes.add(bytes as u64);
    }

    pub(super) fn ended(&self, method: Method, code: Code, took_ns: u64, reads: bool) {
        let tally = self.of(method);
        tally.ended[code as usize].add(1);
        let is_good = code == Code::Ok;
        if is_good { &tally.good } else { &tally.bad }.observe(took_ns);
        if reads {
            self.reading_txns[usize::from(!is_good)].observe(took_ns);
        }
    }
}

/// A histogram of requested TTLs. Its buckets end at 1, 2, 4 seconds and so on.
#[derive(Debug, Default)]
pub struct TtlCounts {
    buckets: [Count; TTL_BUCKETS + 1],
    sum: Count,
}

/// The number of buckets that etcd has.
const TTL_BUCKETS: usize = 24;

impl TtlCounts {
    pub fn observe(&self, seconds: i64) {
        let seconds = u64::try_from(seconds).unwrap_or(0);
        // 1 second belongs to the first bucket, 2 to the second, 3 and 4 to the third.
        let power = u64::BITS - seconds.saturating_sub(1).leading_zeros();
        self.buckets[(power as usize).min(TTL_BUCKETS)].add(1);
        self.sum.add(seconds);
    }

    /// The upper bounds of the buckets, each with the number of leases whose TTL is at most that bound.
    pub fn upto(&self) -> Vec<(f64, u64)> {
        let mut count = 0;
        let buckets = self.buckets[..TTL_BUCKETS].iter().enumerate();
        let upto = buckets.map(|(power, own)| {
            count += own.get();
            ((1u64 << power) as f64, count)
        });
        upto.collect()
    }

    /// The sum of all TTLs, and the number of leases.
    pub fn totals(&self) -> (f64, u64) {
        (self.sum.get() as f64, self.buckets.iter().map(Count::get).sum())
    }
}

/// A histogram of call durations. Its buckets include every bound of etcd's call histograms, so
/// each of those histograms can be computed from this one.
#[derive(Debug)]
pub struct Latency {
    buckets: [Count; BOUNDS.len() + 1],
    sum_ns: Count,
}

impl Default for Latency {
    fn default() -> Latency {
        Latency { buckets: std::array::from_fn(|_| Count::default()), sum_ns: Count::default() }
    }
}

impl Latency {
    #[inline]
    pub fn observe(&self, ns: u64) {
        self.buckets[bucket(ns.div_ceil(1000))].add(1);
        self.sum_ns.add(ns);
    }

    /// The number of calls that took at most `bound_us` microseconds, which must be the end of a
    /// bucket.
    pub fn within(&self, bound_us: u64) -> u64 {
        let ended = BOUNDS.partition_point(|bound| *bound <= bound_us);
        self.buckets[..ended].iter().map(Count::get).sum()
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().map(Count::get).sum()
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_ns.get() as f64 / 1e9
    }
}

/// The bucket bounds of a histogram: the first one in microseconds, and their number. Each bound is
/// twice the one before.
pub type Doubling = (u64, usize);

/// The bucket bounds of etcd's own histograms of calls.
const DOUBLING: [Doubling; 4] = [(100, 20), (1_000, 14), (10_000, 17), (100_000, 13)];

/// The bucket bounds of the gRPC library's histogram, in microseconds.
pub const GRPC_BOUNDS: [u64; 11] = [
    5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    10_000_000,
];

/// All bounds in ascending order. If a bound occurs twice, its second bucket stays empty.
const BOUNDS: [u64; 75] = bounds();

const fn bounds() -> [u64; 75] {
    let mut all = [0; 75];
    let (mut at, mut set) = (0, 0);
    while at < GRPC_BOUNDS.len() {
        all[at] = GRPC_BOUNDS[at];
        at += 1;
    }
    while set < DOUBLING.len() {
        let (first, count) = DOUBLING[set];
        let mut power = 0;
        while power < count {
            all[at] = first << power;
            (at, power) = (at + 1, power + 1);
        }
        set += 1;
    }
    assert!(at == all.len());
    let mut sorted = 1;
    while sorted < all.len() {
        let mut place = sorted;
        while place > 0 && all[place - 1] > all[place] {
            (all[place - 1], all[place]) = (all[place], all[place - 1]);
            place -= 1;
        }
        sorted += 1;
    }
    all
}

/// The bucket of a duration in microseconds. This runs for every call, so it compares only the
/// bounds near the duration.
#[inline]
fn bucket(us: u64) -> usize {
    let first = FIRST[(u64::BITS - us.leading_zeros()) as usize];
    let behind = &BOUNDS[usize::from(first)..];
    usize::from(first) + behind.iter().take_while(|bound| **bound < us).count()
}

/// The lowest bucket that a duration can fall into, indexed by the duration's bit length.
const FIRST: [u8; 65] = {
    let mut first = [0; 65];
    let mut digits = 1;
    while digits < first.len() {
        let mut at = first[digits - 1];
        while (at as usize) < BOUNDS.len() && BOUNDS[at as usize] < 1 << (digits - 1) {
            at += 1;
        }
        first[digits] = at;
        digits += 1;
    }
    first
};

const VERSIONS_MAX: usize = 8;

/// Longer versions are counted as `other`.
const VERSION_BYTES_MAX: usize = 32;

/// Unary calls and streams by the API version that their clients send.
#[derive(Debug, Default)]
pub struct Versions {
    /// The first distinct versions that clients have sent, in order of arrival.
    names: [OnceLock<Box<str>>; VERSIONS_MAX],
    /// Unary calls and streams of each version. The last two elements count calls without a
    /// version, and calls with any other version.
    counts: [[Count; 2]; VERSIONS_MAX + 2],
}

impl Versions {
    /// Every version in `names`, then `unknown` and `other`, each with its number of unary calls
    /// and of streams.
    pub fn all(&self) -> impl Iterator<Item = (&str, [u64; 2])> {
        let names = self.names.iter().map(|name| name.get().map(|name| &**name));
        let names = names.chain([Some("unknown"), Some("other")]);
        let counts = self.counts.iter().map(|[unary, stream]| [unary.get(), stream.get()]);
        names.zip(counts).filter_map(|(name, counts)| Some((name?, counts)))
    }

    fn add(&self, method: Method, metadata: &Metadata) {
        let place = match &metadata.client_api_version {
            None => VERSIONS_MAX,
            Some(Ok(version)) => self.place(version),
            Some(Err(())) => VERSIONS_MAX + 1,
        };
        self.counts[place][usize::from(method.is_stream())].add(1);
    }

    fn place(&self, version: &str) -> usize {
        if version.len() > VERSION_BYTES_MAX {
            return VERSIONS_MAX + 1;
        }
        let is = |name: &OnceLock<Box<str>>| **name.get_or_init(|| version.into()) == *version;
        self.names.iter().position(is).unwrap_or(VERSIONS_MAX + 1)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_core::support::rng::Rng;

    use super::*;

    #[test]
    fn every_bound_of_etcds_histograms_ends_a_bucket() {
        assert!(BOUNDS.is_sorted());
        let doubling =
            DOUBLING.iter().flat_map(|(first, count)| (0..*count).map(move |power| first << power));
        for bound in GRPC_BOUNDS.into_iter().chain(doubling) {
            assert!(BOUNDS.contains(&bound), "{bound}");
        }
    }

    /// Compares the histogram with a list of all observed durations.
    #[test]
    fn the_latency_histogram_agrees_with_a_list_of_all_durations() {
        let (latency, mut all, mut rng) = (Latency::default(), Vec::new(), Rng::new(7));
        for us in [0, 1, 99, 100, 101, BOUNDS[74], BOUNDS[74] + 1, u64::MAX] {
            assert_eq!(bucket(us), BOUNDS.partition_point(|bound| *bound < us), "{us} µs");
        }
        for _ in 0..2000 {
            let most = 1 << (rng.below(40) + 1);
            let bound = BOUNDS[rng.below(75) as usize] * 1000;
            let ns = if rng.below(4) == 0 { bound } else { rng.below(most) };
            latency.observe(ns);
            all.push(ns);
        }
        for bound in BOUNDS {
            let wanted = all.iter().filter(|ns| **ns <= bound * 1000).count() as u64;
            assert_eq!(latency.within(bound), wanted, "{bound} µs");
        }
        assert_eq!(latency.count(), 2000);
        assert_eq!(latency.sum_seconds(), all.iter().sum::<u64>() as f64 / 1e9);
    }

    #[test]
    fn leases_are_counted_in_the_bucket_of_their_ttl() {
        let ttls = TtlCounts::default();
        for ttl in [-5, 0, 1, 2, 3, 4, 5, 1 << 23, (1 << 23) + 1, i64::MAX] {
            ttls.observe(ttl);
        }
        let upto = ttls.upto();
        assert_eq!(upto[..4], [(1.0, 3), (2.0, 4), (4.0, 6), (8.0, 7)]);
        assert_eq!((upto.len(), upto[23], ttls.totals().1), (24, (8_388_608.0, 8), 10));
    }

    #[test]
    fn only_a_bounded_number_of_client_versions_is_counted_separately() {
        let versions = Versions::default();
        let say = |version: Option<Result<&str, ()>>, method| {
            let client_api_version = version.map(|version| version.map(Arc::from));
            versions.add(method, &Metadata { client_api_version, ..Metadata::default() });
        };
        say(Some(Ok("3.5")), Method::Put);
        say(None, Method::Watch);
        for number in 0..100 {
            say(Some(Ok(&number.to_string())), Method::Put);
            say(Some(Ok("3.5")), Method::Watch);
        }
        say(Some(Ok(&"x".repeat(1000))), Method::Range);
        say(Some(Err(())), Method::Range);
        let all: Vec<(&str, [u64; 2])> = versions.all().collect();
        assert_eq!(all.len(), VERSIONS_MAX + 2);
        assert_eq!(all[0], ("3.5", [1, 100]));
        assert_eq!(all[7], ("6", [1, 0]));
        assert_eq!(all[8..], [("unknown", [0, 1]), ("other", [95, 0])]);
    }
}
