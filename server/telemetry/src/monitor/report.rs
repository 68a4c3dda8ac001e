//! Makes the report of the load: the busiest clients and prefixes, slow calls, lagging watches and
//! delayed flows. `server/console/web/types.d.ts` describes its JSON.
//!
//! Laws: (1) each list is bounded; (2) keys and names are [safe to show](super::key_text); (3) the
//! phases of a slow call add up to its duration.
//!
//! Worked example: one client sends 1,000 small puts a second, and another lists 50 MB a second.
//! The second one comes first, because a request counts like [`REQUEST_BYTES`].

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::id::LeaseId;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_member::archive::wall_clock;
use holdfast_member::telemetry::delays::{Delays, WaitingFlow};
use holdfast_member::telemetry::load::{
    Client, ConsensusTimes, EdgeLoad, SlowCall, Subject, Traffic, TrafficTable, WatchPosition,
};
use holdfast_net::call::Method;
use serde_json::{Value, json};

use super::key_text::text;
use super::leases;
use crate::metrics::Metrics;

/// Rates are averages over this many periods.
const PERIODS: usize = 5;
const ROWS_MAX: usize = 50;
/// The fixed cost of a request, as the number of bytes that take about as long to handle.
const REQUEST_BYTES: u64 = 1024;
/// A watch lags if its events are this old.
const LAG_MIN: Duration = Duration::from_secs(1);

/// The load of the last periods.
#[derive(Default)]
pub(super) struct Reporter {
    periods: VecDeque<(Duration, Vec<TrafficTable>)>,
    /// The newest call comes first.
    slow: VecDeque<Value>,
    lagging: Vec<(Duration, WatchPosition)>,
    delays: Delays,
    /// The cached report for these periods, made on the first request.
    json: OnceCell<Bytes>,
}

type Row<'a> = (&'a Option<Client>, &'a Subject);

impl Reporter {
    /// Takes the loads of all edges in a period that ends now.
    pub(super) fn add(
        &mut self,
        loads: Vec<EdgeLoad>,
        now: Instant,
        length: Duration,
        metrics: &Metrics,
    ) {
        let (mut tables, mut slow, mut delays) = (Vec::new(), Vec::new(), Delays::default());
        self.lagging.clear();
        for load in loads {
            tables.push(load.traffic);
            slow.extend(load.slow);
            delays = delays.with(load.delays);
            let lags = load.watches.into_iter().map(|watch| {
                let at = if watch.is_blocked { now } else { watch.sent_at };
                (metrics.ages.of(at, watch.needed), watch)
            });
            self.lagging.extend(lags.filter(|(lag, _)| *lag >= LAG_MIN));
        }
        self.lagging.sort_by_key(|(lag, _)| Reverse(*lag));
        self.lagging.truncate(ROWS_MAX);
        slow.sort_by_key(|call| call.ended);
        slow.iter().for_each(|call| self.slow.push_front(slow_call(call, now, metrics)));
        self.slow.truncate(ROWS_MAX);
        self.periods.push_front((length, tables));
        self.periods.truncate(PERIODS);
        self.delays = delays;
        self.json.take();
    }

    pub(super) fn json(&self, view: &dyn View) -> Bytes {
        self.json.get_or_init(|| self.report(view).to_string().into()).clone()
    }

    fn report(&self, view: &dyn View) -> Value {
        let seconds = self.periods.iter().map(|(length, _)| length).sum::<Duration>().as_secs_f64();
        let mut sums: BTreeMap<Row<'_>, Traffic> = BTreeMap::new();
        let tables = self.periods.iter().rev().flat_map(|(_, tables)| tables);
        for ((client, subject), traffic) in tables.flat_map(|table| &table.0) {
            sums.entry((client, subject)).or_default().add(traffic);
        }
        let mut rows: Vec<_> = sums.into_iter().collect();
        rows.sort_by_key(|(_, traffic)| Reverse(cost(traffic)));
        let watches = self.lagging.iter().map(|(lag, watch)| lagging_watch(watch, *lag, view));
        let (leases, next) = leases::page(view, LeaseId(i64::MIN));
        json!({
            "seconds": seconds,
            "clients": busiest(&rows, seconds, |(client, _)| client),
            "prefixes": busiest(&rows, seconds, |(_, subject)| subject),
            "slow": self.slow,
            "watches": Value::from_iter(watches),
            "flows": Value::from_iter(self.delays.flows.iter().map(flow)),
            "delayed_writes": self.delays.for_other_writes + self.delays.for_checkpoint,
            "refused_writes": self.delays.refused_writes,
            "leases": Value::from_iter(leases.into_iter().map(|(_, row)| row)),
            "has_more_leases": next.is_some(),
        })
    }
}

fn cost(traffic: &Traffic) -> u64 {
    traffic.requests * REQUEST_BYTES + traffic.received_bytes + traffic.sent_bytes
}

/// Sums the rows by group. `rows` is sorted busiest first, and a group is named after its first row.
fn busiest<'a, G: Ord>(
    rows: &[(Row<'a>, Traffic)],
    seconds: f64,
    group: impl Fn(Row<'a>) -> G,
) -> Value {
    let mut groups = BTreeMap::new();
    for (row, traffic) in rows {
        groups
            .entry(group(*row))
            .or_insert((Traffic::default(), *row, traffic.port))
            .0
            .add(traffic);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|(sum, ..)| Reverse(cost(sum)));
    let all: u64 = rows.iter().map(|(_, traffic)| cost(traffic)).sum();
    let rate = |count: u64| count as f64 / seconds;
    let shown = groups.into_iter().take(ROWS_MAX).map(|(sum, (client, subject), port)| {
        let (prefix, other) = match subject {
            Subject::Prefix(prefix) if prefix.is_empty() => (None, Some("keys without a folder")),
            Subject::Prefix(prefix) => (Some(text(prefix)), None),
            Subject::Method(path) => (None, path.rsplit('/').next()),
            Subject::Other => (None, Some("other prefixes")),
        };
        json!({
            "client": client.as_ref().map_or("other clients".into(), |it| address(it.address)),
            "user": client.as_ref().map_or(String::new(), |it| text(&it.user)),
            "port": port, "prefix": prefix, "other": other,
            "requests": rate(sum.requests), "writes": rate(sum.writes),
            "received": rate(sum.received_bytes), "sent": rate(sum.sent_bytes),
            "cost": rate(cost(&sum)), "share": cost(&sum) as f64 / all.max(1) as f64,
        })
    });
    shown.collect()
}

/// Clients on a Unix socket or in this process have no address.
fn address(address: Option<impl ToString>) -> String {
    address.map_or("local".into(), |address| address.to_string())
}

fn flow(flow: &WaitingFlow) -> Value {
    json!({ "client": address(flow.client), "prefix": text(&flow.prefix), "writes": flow.writes })
}

fn lagging_watch(watch: &WatchPosition, lag: Duration, view: &dyn View) -> Value {
    json!({
        "client": address(watch.remote), "user": text(&watch.user),
        "prefix": text(&watch.prefix),
        "revisions": view.mark().revision.0 - watch.needed.0 + 1, "seconds": lag.as_secs_f64(),
        "cause": if watch.is_blocked { "the client reads slowly" } else { "it reads history" },
    })
}

fn slow_call(call: &SlowCall, now: Instant, metrics: &Metrics) -> Value {
    let error = match call.outcome {
        None => Some("the client gave up"),
        Some(outcome) => outcome.err().map(|rejection| rejection.text()),
    };
    let mut reached = call.arrived;
    let phases = phase_ends(call, metrics).into_iter().map(|(name, end)| {
        let (began, end) = (reached, end.min(call.ended).max(reached));
        reached = end;
        (name, end.since(began).as_secs_f64())
    });
    json!({
        "time": wall_clock().0.saturating_sub(now.since(call.ended).as_millis() as u64),
        "client": address(call.remote), "user": text(&call.user),
        "method": call.method.path().rsplit('/').next(), "request": call.request,
        "seconds": call.ended.since(call.arrived).as_secs_f64(),
        "phases": phases.collect::<Vec<_>>(),
        "bytes": call.outcome.and_then(Result::ok), "error": error,
    })
}

/// The phases of a call, each with its end.
fn phase_ends(call: &SlowCall, metrics: &Metrics) -> Vec<(&'static str, Instant)> {
    let has_answer = matches!(call.outcome, Some(Ok(_)));
    let Some(ConsensusTimes { asked, replied }) = call.consensus else {
        return vec![(if has_answer { "answer" } else { "unanswered" }, call.ended)];
    };
    let consensus = match metrics.phases.ends_of_write(asked, replied) {
        _ if call.only_reads => vec![("read index", replied)],
        Some(ends) if has_answer => ends.to_vec(),
        _ => vec![("consensus", replied)],
    };
    let has_password =
        matches!(call.method, Method::Authenticate | Method::UserAdd | Method::UserChangePassword);
    [
        &[(if has_password { "password" } else { "admission" }, asked)],
        &consensus[..],
        &[("answer", call.ended)],
    ]
    .concat()
}
