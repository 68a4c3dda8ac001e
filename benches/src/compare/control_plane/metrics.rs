//! Reads what the API server's metrics say about its store.
//!
//! Worked example: 100 requests, of which 90 took up to 5 ms and all up to 25 ms, have a 99th percentile
//! of 23 ms. The position within a bucket is estimated as Prometheus does it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The counters of one API server since its start, or their growth in some time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Counters {
    /// The number of requests to the store, by upper latency bound in microseconds.
    pub buckets: BTreeMap<u64, f64>,
    pub requests: f64,
    pub seconds: f64,
    /// How often the cache of a resource has listed all its objects again.
    pub repeated_lists: f64,
}

impl Counters {
    pub(super) fn parse(page: &str) -> Counters {
        let mut counters = Counters::default();
        for line in page.lines() {
            let Some((name, rest)) = line.split_once('{') else { continue };
            let Some(value) = rest.rsplit(' ').next().and_then(|it| it.parse::<f64>().ok()) else {
                continue;
            };
            match name {
                "etcd_request_duration_seconds_count" => counters.requests += value,
                "etcd_request_duration_seconds_sum" => counters.seconds += value,
                "apiserver_watch_cache_initializations_total" => {
                    counters.repeated_lists += value - 1.0;
                }
                "etcd_request_duration_seconds_bucket" => {
                    if let Some(bound) = finite_bound(rest) {
                        *counters.buckets.entry(bound).or_default() += value;
                    }
                }
                _ => {}
            }
        }
        counters
    }

    /// Adds `other` multiplied by `factor`. A factor of -1 subtracts it.
    pub(super) fn add(&mut self, other: &Counters, factor: f64) {
        for (bound, count) in &other.buckets {
            *self.buckets.entry(*bound).or_default() += factor * count;
        }
        self.requests += factor * other.requests;
        self.seconds += factor * other.seconds;
        self.repeated_lists += factor * other.repeated_lists;
    }

    pub(crate) fn mean_ms(&self) -> f64 {
        1e3 * self.seconds / self.requests.max(1.0)
    }

    /// The percentage of requests that took longer than `ms`, which must be the bound of a bucket.
    pub(crate) fn percent_above(&self, ms: u64) -> f64 {
        let within = self.buckets.get(&(ms * 1_000)).copied().unwrap_or(f64::NAN);
        100.0 * (1.0 - within / self.requests)
    }

    pub(crate) fn quantile_ms(&self, quantile: f64) -> f64 {
        let (rank, mut below) = (quantile * self.requests, (0.0, 0.0));
        for (bound, &count) in &self.buckets {
            let bound = *bound as f64 / 1e3;
            if count >= rank && count > below.1 {
                return below.0 + (bound - below.0) * (rank - below.1) / (count - below.1);
            }
            below = (bound, count);
        }
        if self.requests > 0.0 { below.0 } else { 0.0 }
    }
}

/// The bucket bound in the label `le`, in microseconds. `None` for `+Inf`.
fn finite_bound(labels: &str) -> Option<u64> {
    let seconds: f64 = labels.rsplit_once("le=\"")?.1.split('"').next()?.parse().ok()?;
    seconds.is_finite().then(|| (seconds * 1e6).round() as u64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    const PAGE: &str = "# HELP etcd_request_duration_seconds {a} 5\n\
        etcd_request_duration_seconds_bucket{operation=\"get\",le=\"0.005\"} 50\n\
        etcd_request_duration_seconds_bucket{operation=\"get\",le=\"0.025\"} 50\n\
        etcd_request_duration_seconds_bucket{operation=\"get\",le=\"+Inf\"} 50\n\
        etcd_request_duration_seconds_bucket{operation=\"list\",le=\"0.005\"} 40\n\
        etcd_request_duration_seconds_bucket{operation=\"list\",le=\"0.025\"} 50\n\
        etcd_request_duration_seconds_sum{operation=\"get\"} 0.4\n\
        etcd_request_duration_seconds_count{operation=\"get\"} 1e+02\n\
        apiserver_watch_cache_initializations_total{resource=\"pods\"} 3\n\
        apiserver_watch_cache_initializations_total{resource=\"nodes\"} 1\n";

    #[test]
    fn all_operations_form_one_histogram_and_the_first_list_does_not_count_as_repeated() {
        let mut counters = Counters::parse(PAGE);
        let found = [counters.quantile_ms(0.99), counters.mean_ms(), counters.repeated_lists];
        assert_eq!(found.map(|number| format!("{number:.1}")), ["23.0", "4.0", "2.0"]);
        assert_eq!(format!("{:.1}", counters.percent_above(5)), "10.0");
        counters.add(&Counters::parse(PAGE), -1.0);
        assert!(counters.quantile_ms(0.99).abs() < f64::EPSILON);
    }

    proptest! {
        #[test]
        fn damaged_metrics_text_yields_no_extra_buckets_and_no_negative_quantile(
            place in 0..PAGE.len(),
            text in "\\PC{0,8}",
        ) {
            let counters = Counters::parse(&[&PAGE[..place], &text, &PAGE[place..]].concat());
            assert!(counters.buckets.len() <= 3 && !counters.quantile_ms(0.99).is_sign_negative());
        }
    }
}
