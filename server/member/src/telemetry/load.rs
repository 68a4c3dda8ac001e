//! What an edge reports about the load of its clients, for the console and for `ctl top`.
//!
//! The host takes an [`EdgeLoad`] from each edge periodically, and makes one report of them on demand.
//! `ctl top` gets that report with the call Status, which etcd answers without one.
//!
//! Laws: (1) the first messages of a period and all large messages are counted exactly, and the
//! others are sampled; (2) a table has a bounded number of rows, and loses no traffic when it is full.
//!
//! Worked example: a client sends 200,000 puts in a period. About 1,600 of them are sampled, and
//! their weights add up to about 200,000.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_net::call::Method;
use holdfast_net::proto::etcdserverpb::ResponseHeader;

use super::delays::Delays;

/// Messages of at least this size are always counted, because one rare large list can cost more
/// than all sampled calls.
const LARGE_BYTES: usize = 32 << 10;
/// The mean gap between samples is the number of messages so far in the period, divided by this.
const MESSAGES_PER_STEP: u64 = 128;
const DISTANCE_MAX: u64 = 256;
/// A table adds no new subjects once it has `SUBJECT_ROWS_MAX` rows, and no new clients once it has
/// `CLIENT_ROWS_MAX`.
const SUBJECT_ROWS_MAX: usize = 256;
const CLIENT_ROWS_MAX: usize = 512;

type MakeReport = dyn Fn(&dyn View) -> Bytes + Send + Sync;

/// The function that makes the load report. All edges of a member share it.
#[derive(Clone, Default)]
pub struct SharedReport(Arc<OnceLock<Box<MakeReport>>>);

impl SharedReport {
    /// Only the first call has an effect.
    pub fn set_source(&self, make: Box<MakeReport>) {
        self.0.get_or_init(|| make);
    }

    /// The report as JSON. It is empty without a source.
    pub fn json(&self, state: &dyn View) -> Bytes {
        self.0.get().map_or_else(Bytes::new, |make| make(state))
    }
}

/// A Status request that also asks for the load report.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LoadQuestion {
    #[prost(bool, tag = "2001")]
    pub wants_load: bool,
}

/// The fields that a member adds to its Status response if the load report was requested.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LoadAnswer {
    /// The header of the status. Only the client sets this field, when it decodes the answer.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(bytes = "bytes", tag = "2001")]
    pub json: Bytes,
}

#[derive(Debug, Default)]
pub struct EdgeLoad {
    pub traffic: TrafficTable,
    pub slow: Vec<SlowCall>,
    /// The watch streams that may lag.
    pub watches: Vec<WatchPosition>,
    pub delays: Delays,
}

/// All connections of one user from one address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    pub address: Option<IpAddr>,
    pub user: Bytes,
}

/// What a message concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The first two path segments of the message's key.
    Prefix(Bytes),
    /// The path of a method, for a message without a key.
    Method(&'static str),
    /// Any subject that did not fit into the full table.
    Other,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub requests: u64,
    /// The requests that change keys, leases or members.
    pub writes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The client's port in the last sample. It helps to find the client's process.
    pub port: u16,
}

impl Traffic {
    pub fn add(&mut self, other: &Traffic) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.port = other.port;
    }
}

/// The traffic by client and subject. `None` stands for the clients that did not fit into the table.
#[derive(Debug, Default)]
pub struct TrafficTable(pub BTreeMap<(Option<Client>, Subject), Traffic>);

impl TrafficTable {
    pub(crate) fn add(&mut self, client: Client, subject: Subject, traffic: &Traffic) {
        let mut row = (Some(client), subject);
        if self.0.len() >= SUBJECT_ROWS_MAX && !self.0.contains_key(&row) {
            row.1 = Subject::Other;
        }
        if self.0.len() >= CLIENT_ROWS_MAX && !self.0.contains_key(&row) {
            row.0 = None;
        }
        self.0.entry(row).or_default().add(traffic);
    }
}

#[derive(Clone, Debug)]
pub struct SlowCall {
    pub method: Method,
    pub remote: Option<SocketAddr>,
    pub user: Bytes,
    /// The keys of the request, without values.
    pub request: String,
    pub only_reads: bool,
    pub arrived: Instant,
    /// `None` if the call needed no consensus, or ended without the driver's reply.
    pub consensus: Option<ConsensusTimes>,
    pub ended: Instant,
    /// The size of the answer, or the error. `None` if the client has given up.
    pub outcome: Option<Result<usize, Rejection>>,
}

/// When an edge passed a request to the driver, and when it got the reply.
#[derive(Clone, Copy, Debug)]
pub struct ConsensusTimes {
    pub asked: Instant,
    pub replied: Instant,
}

/// The progress of a watch stream.
#[derive(Clone, Debug)]
pub struct WatchPosition {
    pub remote: Option<SocketAddr>,
    pub user: Bytes,
    /// The key prefix of a recent event.
    pub prefix: Box<[u8]>,
    /// The stream needs no revision before this one.
    pub needed: Revision,
    /// When it got its last response.
    pub sent_at: Instant,
    /// Whether the client currently accepts no more messages.
    pub is_blocked: bool,
}

/// Chooses the messages to count (law 1). The distances between samples are random, because clients
/// send in regular patterns.
#[derive(Debug)]
pub(crate) struct Sampler {
    rng: Rng,
    seen: u64,
    distance: u64,
    left: u64,
}

impl Sampler {
    pub(crate) fn new(seed: u64) -> Sampler {
        Sampler { rng: Rng::new(seed), seen: 0, distance: 1, left: 1 }
    }

    pub(crate) fn begin_period(&mut self) {
        (self.seen, self.distance, self.left) = (0, 1, 1);
    }

    /// How many messages this one stands for, if it is sampled. `bytes` is its size.
    #[inline]
    pub(crate) fn weight(&mut self, bytes: usize) -> Option<u64> {
        if bytes >= LARGE_BYTES {
            return Some(1);
        }
        self.left -= 1;
        (self.left == 0).then(|| self.draw_next())
    }

    /// Draws the distance to the next sample, and returns the previous distance.
    #[cold]
    fn draw_next(&mut self) -> u64 {
        self.seen += self.distance;
        let mean = (self.seen / MESSAGES_PER_STEP).clamp(1, DISTANCE_MAX);
        self.left = 1 + self.rng.below(2 * mean - 1);
        std::mem::replace(&mut self.distance, self.left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_estimate_the_share_of_a_client_that_sends_every_fourth_message() {
        let mut sampler = Sampler::new(1);
        let samples: Vec<(u64, u64)> =
            (0..200_000).filter_map(|at| Some((at, sampler.weight(10)?))).collect();
        let quarter: u64 =
            samples.iter().filter(|(at, _)| at % 4 == 0).map(|(_, weight)| weight).sum();
        assert!((1_300..2_000).contains(&samples.len()), "{}", samples.len());
        assert!((40_000..60_000).contains(&quarter), "{quarter}");
        assert_eq!(sampler.weight(LARGE_BYTES), Some(1));
        sampler.begin_period();
        assert!((0..250).all(|_| sampler.weight(10) == Some(1)));
    }

    #[test]
    fn a_full_table_loses_no_traffic() {
        let mut table = TrafficTable::default();
        for name in (0..5_000).map(|number| Bytes::from(number.to_string())) {
            let client = Client { address: None, user: name.clone() };
            table.add(
                client,
                Subject::Prefix(name),
                &Traffic { requests: 1, ..Traffic::default() },
            );
        }
        assert_eq!(table.0.len(), CLIENT_ROWS_MAX + 1);
        assert_eq!(table.0.values().map(|row| row.requests).sum::<u64>(), 5_000);
    }
}
