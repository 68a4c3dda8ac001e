//! Reports which clients are delayed to protect other clients, and why.
//!
//! Worked example: a client at 10.0.0.7 floods `/registry/events/`. Then
//! `holdfast_delays_total{reason="other_writes"}` rises, and
//! `holdfast_waiting_writes{client="10.0.0.7",prefix="/registry/events/"}` is above zero.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::grpc::TransportDelays;

use super::series::{Exposition, escaped, label};

/// The most flows (pairs of client address and key prefix) that the metrics name.
const FLOWS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    /// Writes that have waited because the window of writes in flight was full.
    pub for_other_writes: u64,
    /// Writes that have waited because a checkpoint was late.
    pub for_checkpoint: u64,
    /// The total time that the writes of both counters above have waited.
    pub waited: Duration,
    /// Writes that were refused instead of delayed.
    pub refused_writes: u64,
    /// The delays by flow control.
    pub transport: TransportDelays,
    /// The flows with the most waiting writes.
    pub flows: Vec<WaitingFlow>,
}

/// The waiting writes of one client address below one key prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingFlow {
    /// The address, if the connection has one.
    pub client: Option<IpAddr>,
    /// The first two path segments of the keys.
    pub prefix: Bytes,
    pub writes: usize,
}

impl Delays {
    /// A copy of the counters, with those of `flows` that have the most waiting writes.
    pub(crate) fn with_flows(&self, flows: impl Iterator<Item = WaitingFlow>) -> Delays {
        let mut sums: BTreeMap<_, usize> = BTreeMap::new();
        for WaitingFlow { client, prefix, writes } in flows {
            *sums.entry((client, prefix)).or_default() += writes;
        }
        let flow = |((client, prefix), writes)| WaitingFlow { client, prefix, writes };
        let mut flows: Vec<WaitingFlow> = sums.into_iter().map(flow).collect();
        flows.sort_by_key(|flow| Reverse(flow.writes));
        flows.truncate(FLOWS_MAX);
        Delays { flows, ..*self }
    }

    pub fn with(self, other: Delays) -> Delays {
        let sum = Delays {
            for_other_writes: self.for_other_writes + other.for_other_writes,
            for_checkpoint: self.for_checkpoint + other.for_checkpoint,
            waited: self.waited + other.waited,
            refused_writes: self.refused_writes + other.refused_writes,
            transport: self.transport.with(other.transport),
            flows: Vec::new(),
        };
        sum.with_flows(self.flows.into_iter().chain(other.flows))
    }

    /// Appends the series whose labels contain no key names.
    pub fn render(&self, exposition: &mut Exposition<'_>) {
        let help = "Delays of clients that protect other clients, by their reason.";
        let mut family = exposition.counter("holdfast_delays_total", help);
        for (reason, count) in [
            ("other_writes", self.for_other_writes),
            ("checkpoint", self.for_checkpoint),
            ("large_request", self.transport.large_requests),
            ("connection_backlog", self.transport.backlogs),
            ("slow_watch_client", self.transport.slow_readers),
        ] {
            family.labelled(&format!("{{reason=\"{reason}\"}}"), count);
        }
        let help = "Time that writes have waited before they were proposed.";
        exposition
            .counter("holdfast_write_delay_seconds_total", help)
            .value(self.waited.as_secs_f64());
        let help = "Writes that were refused because too many waited, or for too long.";
        exposition.counter("holdfast_refused_writes_total", help).value(self.refused_writes);
        let help =
            "Calls that were reset while memory was scarce, because their clients did not read.";
        exposition.counter("holdfast_stalled_calls_total", help).value(self.transport.stalled);
    }

    /// Appends the series of the flows that wait.
    pub fn render_flows(&self, exposition: &mut Exposition<'_>) {
        // Sums by label, because long prefixes are truncated and may then share one.
        let mut sums: BTreeMap<String, usize> = BTreeMap::new();
        for WaitingFlow { client, prefix, writes } in &self.flows {
            let client = client.map(|client| client.to_string()).unwrap_or_default();
            let labels = format!("{{client=\"{client}\",prefix=\"{}\"}}", escaped(&label(prefix)));
            *sums.entry(labels).or_default() += writes;
        }
        let help = "Writes that wait for their turn, by the client's address and the prefix.";
        let mut family = exposition.gauge("holdfast_waiting_writes", help);
        sums.iter().for_each(|(labels, writes)| family.labelled(labels, writes));
    }
}
