//! The rates and latencies of the KV service during the last hour, from the counters of all edges.
//!
//! Law: the times of the points ascend, even if the wall clock is set back.
//!
//! Worked example: 100 ranges end in a period of 2 s, all between 0.2 and 0.4 ms. The point has 50
//! reads a second. Its median is 0.3 ms, because a quantile is interpolated within its bucket.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_member::archive::wall_clock;
use holdfast_net::call::Method;
use holdfast_net::grpc::tally::{CallStatistics, Latency};
use serde_json::{Value, json};

use super::leader_contact::LeaderContact;

const POINTS_MAX: usize = (3600 / super::PERIOD.as_secs()) as usize;
/// The first bucket ends at this many microseconds, and each further one at twice as many.
const FIRST_BOUND_US: u64 = 100;
const BUCKETS: usize = 20;

/// The number of calls up to the end of each bucket. The last number counts all calls.
type Cumulative = [i64; BUCKETS];

/// The points of the last hour.
#[derive(Default)]
pub struct Samples {
    /// The time in milliseconds; reads, writes and failures a second; the median and the 99th
    /// percentile of reads and of writes, in seconds. A latency without calls is NaN.
    points: VecDeque<(u64, [f64; 7])>,
    /// Successful reads, successful writes, and failed calls since the start.
    totals: [Cumulative; 3],
    pub leader: LeaderContact,
}

impl Samples {
    /// Adds the point of a period that ends now.
    pub(super) fn add(&mut self, edges: &[Arc<CallStatistics>], length: Duration) {
        let before = std::mem::replace(&mut self.totals, totals(edges));
        let [reads, writes, failed]: [Cumulative; 3] = std::array::from_fn(|kind| {
            std::array::from_fn(|at| (self.totals[kind][at] - before[kind][at]).max(0))
        });
        let rate = |calls: &Cumulative| {
            (calls[BUCKETS - 1] as f64 / length.as_secs_f64() * 10.0).round() / 10.0
        };
        let values = [
            rate(&reads),
            rate(&writes),
            rate(&failed),
            quantile(&reads, 0.5),
            quantile(&reads, 0.99),
            quantile(&writes, 0.5),
            quantile(&writes, 0.99),
        ];
        let time = wall_clock().0;
        while self.points.pop_back_if(|(earlier, _)| *earlier >= time).is_some() {}
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back((time, values));
    }

    /// The points after `time`, or all points if the clock was set back to before `time`.
    pub fn after(&self, time: u64) -> Value {
        let time = if time > wall_clock().0 { 0 } else { time };
        let first = self.points.partition_point(|(own, _)| *own <= time);
        json!(self.points.range(first..).collect::<Vec<_>>())
    }
}

fn totals(edges: &[Arc<CallStatistics>]) -> [Cumulative; 3] {
    let [mut reads, mut writes, mut failed] = [[0; BUCKETS]; 3];
    let add = |sum: &mut Cumulative, latency: &Latency, sign: i64| {
        for (at, count) in sum.iter_mut().enumerate() {
            let own = if at == BUCKETS - 1 {
                latency.count()
            } else {
                latency.within(FIRST_BOUND_US << at)
            };
            *count += sign * own as i64;
        }
    };
    for edge in edges {
        for method in
            [Method::Range, Method::RangeStream, Method::Put, Method::DeleteRange, Method::Txn]
        {
            let only_reads = matches!(method, Method::Range | Method::RangeStream);
            add(if only_reads { &mut reads } else { &mut writes }, &edge.of(method).good, 1);
            add(&mut failed, &edge.of(method).bad, 1);
        }
        add(&mut reads, &edge.reading_txns[0], 1);
        add(&mut writes, &edge.reading_txns[0], -1);
    }
    [reads, writes, failed]
}

fn quantile(calls: &Cumulative, share: f64) -> f64 {
    let rank = calls[BUCKETS - 1] as f64 * share;
    let Some(at) = calls.iter().position(|count| rank > 0.0 && *count as f64 >= rank) else {
        return f64::NAN;
    };
    let upper = (FIRST_BOUND_US << at) as f64;
    let (lower, below) = if at == 0 { (0.0, 0) } else { (upper / 2.0, calls[at - 1]) };
    (lower + (upper - lower) * (rank - below as f64) / (calls[at] - below) as f64).round() / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_has_only_its_own_period_and_counts_reading_transactions_as_reads() {
        let (edges, mut samples) = ([Arc::<CallStatistics>::default()], Samples::default());
        edges[0].of(Method::Put).good.observe(5_000_000);
        samples.add(&edges, Duration::from_secs(2));
        for latency in [&edges[0].of(Method::Txn).good, &edges[0].reading_txns[0]] {
            (0..100).for_each(|_| latency.observe(350_000));
        }
        samples.add(&edges, Duration::from_secs(2));
        let (time, values) = samples.points.back().expect("it was added");
        assert_eq!(json!(values), json!([50.0, 0.0, 0.0, 0.0003, 0.000398, null, null]));
        assert_eq!(samples.after(*time), json!([]));
    }
}
