//! The result of a run, as text or as JSON.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::Config;
use super::process::Usage;
use super::tally::{Kind, Tally, histogram};

#[derive(Clone, Debug)]
pub struct Report {
    pub tally: Tally,
    pub seconds: f64,
    /// The resources that the servers and the load generator used in the measured time.
    pub usage: Usage,
    /// Events that came, within the measured time or not.
    pub events: u64,
    pub events_expected: u64,
    /// The CPU seconds of the servers' threads by name. Only a run with a fixed duration has them.
    pub(crate) thread_seconds: BTreeMap<String, f64>,
    clients: u64,
    calls: Histogram<u64>,
}

impl Report {
    pub(super) fn new(config: &Config, tally: Tally, seconds: f64, usage: Usage) -> Report {
        let mut calls = histogram();
        for latencies in tally.latencies.iter().filter(|(kind, _)| **kind != Kind::Watch) {
            calls.add(latencies.1).expect("all histograms have the same bounds");
        }
        let clients = u64::from(config.conns) * u64::from(config.inflight);
        Report {
            tally,
            seconds,
            usage,
            events: 0,
            events_expected: 0,
            thread_seconds: BTreeMap::new(),
            clients,
            calls,
        }
    }

    pub(super) fn check_events(&mut self, events: u64, expected: u64) {
        (self.events, self.events_expected) = (events, expected);
        if events != expected {
            let what = format!("{events} events came of {expected}");
            self.tally.errors.insert(what, events.abs_diff(expected));
        }
    }

    /// Wrong or missing answers.
    pub fn errors(&self) -> u64 {
        self.tally.errors.values().sum()
    }

    /// Fails with the first kind of wrong or missing answers, if there is one.
    pub(crate) fn without_errors(self) -> Result<Report, String> {
        self.complaints(false).into_iter().next().map_or(Ok(self), Err)
    }

    /// A line for each kind of wrong or missing answers. With `must_find`, misses count as wrong.
    pub(crate) fn complaints(&self, must_find: bool) -> Vec<String> {
        let Tally { errors, misses, .. } = &self.tally;
        let missed = format!("{misses} reads did not find what is there");
        let errors = errors.iter().map(|(what, count)| format!("{count} x {what}"));
        errors.chain((must_find && *misses > 0).then_some(missed)).collect()
    }

    pub fn per_second(&self) -> f64 {
        self.tally.counted as f64 / self.seconds
    }

    pub(crate) fn events_per_second(&self) -> f64 {
        self.tally.events as f64 / self.seconds
    }

    pub fn quantile(&self, share: f64) -> Duration {
        Duration::from_nanos(self.calls.value_at_quantile(share))
    }

    /// The time within which this share of the calls of one kind was answered. `None` if no such
    /// call ended within the measured time.
    pub(crate) fn quantile_of(&self, kind: Kind, share: f64) -> Option<Duration> {
        Some(Duration::from_nanos(self.tally.latencies.get(&kind)?.value_at_quantile(share)))
    }

    pub(crate) fn pairs_per_second(&self) -> f64 {
        self.tally.pairs as f64 / self.seconds
    }

    pub(crate) fn bytes_per_second(&self) -> f64 {
        self.tally.streamed as f64 / self.seconds
    }

    /// The quantile of the delays from sending a put to receiving its event.
    pub(crate) fn event_quantile(&self, share: f64) -> Duration {
        self.quantile_of(Kind::Watch, share).unwrap_or_default()
    }

    pub fn json(&self) -> String {
        let us = |duration: Duration| duration.as_secs_f64() * 1e6;
        let kinds: Vec<_> = self.tally.latencies.iter().map(|(kind, latencies)| {
            let at = |share| latencies.value_at_quantile(share) as f64 / 1e3;
            let (p50, p99, p999, max) = (at(0.5), at(0.99), at(0.999), at(1.0));
            let (name, count) = (kind.name(), latencies.len());
            format!(
                "\"{name}\":{{\"count\":{count},\"p50\":{p50},\"p99\":{p99},\"p999\":{p999},\"max\":{max}}}"
            )
        }).collect();
        format!(
            "{{\"clients\":{},\"seconds\":{},\"counted\":{},\"per_second\":{},\"errors\":{},\"misses\":{},\
             \"p50\":{},\"p99\":{},\"p999\":{},\"events\":{},\"server_cpu_seconds\":{},\
             \"pairs_per_second\":{},\"bytes_per_second\":{},\
             \"server_resident\":{},\"server_written\":{},\"own_cpu_seconds\":{},\"kinds\":{{{}}}}}",
            self.clients,
            self.seconds,
            self.tally.counted,
            self.per_second(),
            self.errors(),
            self.tally.misses,
            us(self.quantile(0.5)),
            us(self.quantile(0.99)),
            us(self.quantile(0.999)),
            self.events,
            self.usage.cpu,
            self.pairs_per_second(),
            self.bytes_per_second(),
            self.usage.resident,
            self.usage.written,
            self.usage.own_cpu,
            kinds.join(","),
        )
    }

    fn lines_of_kinds(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, latencies) in &self.tally.latencies {
            let at = |share| latencies.value_at_quantile(share) as f64 / 1e3;
            let (p50, p99, max) = (at(0.5), at(0.99), at(1.0));
            let (name, count) = (kind.name(), latencies.len());
            write!(
                f,
                "\n  {name:<12} {count:>9}  p50 {p50:>7.0} us  p99 {p99:>7.0} us  max {max:>8.0} us"
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let us = |duration: Duration| duration.as_secs_f64() * 1e6;
        let per_call = |seconds: f64| seconds * 1e6 / self.tally.counted.max(1) as f64;
        write!(
            f,
            "{:>4} clients  {:>8.0}/s  p50 {:>7.0} us  p99 {:>7.0} us  max {:>8.0} us  \
             server {:>5.2} us CPU/call  client {:>5.2}  revision {}",
            self.clients,
            self.per_second(),
            us(self.quantile(0.5)),
            us(self.quantile(0.99)),
            us(self.quantile(1.0)),
            per_call(self.usage.cpu),
            per_call(self.usage.own_cpu),
            self.tally.revision
        )?;
        if self.tally.latencies.len() > 1 {
            self.lines_of_kinds(f)?;
        }
        if self.events_expected > 0 {
            write!(f, "\n  {} events of {}", self.events, self.events_expected)?;
        }
        if self.tally.streamed > 0 {
            let (bytes, rate) = (self.tally.streamed, self.bytes_per_second() / 1e6);
            write!(f, "\n  {bytes} bytes streamed in {:.3} s, {rate:.0} MB/s", self.seconds)?;
        }
        if self.tally.pairs > 0 {
            write!(f, "\n  {} pairs, {:.0}/s", self.tally.pairs, self.pairs_per_second())?;
        }
        for (what, count) in [("misses", self.tally.misses), ("lost swaps", self.tally.lost_swaps)]
        {
            if count > 0 {
                write!(f, "\n  {count} {what}")?;
            }
        }
        for (what, count) in &self.tally.errors {
            write!(f, "\n  ERROR {count} x {what}")?;
        }
        Ok(())
    }
}
