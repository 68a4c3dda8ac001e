//! Collects what one side costs during a run, and what Kubernetes notices.
//!
//! A *period* lasts from one incident to the next. The counters of a process begin again with each
//! start, so the record adds up their growth between readings.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::api::Api;
use super::metrics::Counters;
use super::programs::Programs;
use super::store::Store;
use super::workload::{Calls, Size};
use crate::compare::cluster::Side;
use crate::loadgen::Usage;

const MIB: f64 = (1 << 20) as f64;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub size: Size,
    /// The time that was asked for. The incidents of a short run may need longer.
    pub planned_seconds: f64,
    pub samples: Vec<Sample>,
    pub periods: Vec<Period>,
    pub rollouts: Calls,
    pub lists: Calls,
    pub error: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Sample {
    pub seconds: f64,
    /// CPU seconds since the start of the record: of all members, of Kubernetes, and of the machine.
    pub store_cpu: f64,
    pub kubernetes_cpu: f64,
    pub machine_cpu: f64,
    /// The peak memory of any member since the previous sample, in MiB.
    pub memory: f64,
    pub disk: f64,
    pub revision: u64,
    /// The 99th percentile of the API server's requests to the store since the previous sample.
    pub p99_ms: f64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Period {
    pub name: String,
    pub counters: Counters,
    pub nodes_not_ready: u64,
    pub lost_elections: u64,
    pub ended_members: u64,
}

pub(super) struct Reading {
    server: u32,
    counters: Option<Counters>,
    not_ready_events: Value,
}

#[derive(Default)]
pub(super) struct Recorder {
    record: Record,
    begun: Option<Instant>,
    next: Sample,
    /// The CPU seconds of each process at the last reading, by process id.
    cpu: BTreeMap<u32, f64>,
    first_machine_cpu: f64,
    /// The API server's process id, and its last counters.
    counters: (u32, Counters),
    /// The number of lists that the metrics count as repeated after any start of the API server.
    repeated_lists_of_a_start: f64,
    /// The count of each event that reports a node as not ready.
    not_ready: BTreeMap<String, u64>,
}

impl Record {
    pub(super) fn file_name(side: Side) -> String {
        format!("control-plane-{}.json", side.name())
    }
}

impl Reading {
    /// Reads the API server's metrics and node events. `server` is its process id.
    pub(super) fn take(api: &Api, server: u32) -> Reading {
        // The events of nodes are the only ones in the namespace `default`.
        let events = "/api/v1/namespaces/default/events?fieldSelector=reason=NodeNotReady";
        let not_ready_events = api.get(events).unwrap_or_default();
        let counters = api.text("/metrics").ok().map(|page| Counters::parse(&page));
        Reading { server, counters, not_ready_events }
    }
}

impl Recorder {
    /// Starts the record: the present counters become the baseline.
    pub(super) fn begin(&mut self, store: &Store, programs: &Programs) -> Result<(), String> {
        let (api, server) = programs.api_server();
        self.begin_period("");
        self.sample(store, programs, Reading::take(&api, server));
        self.repeated_lists_of_a_start = self.counters.1.repeated_lists;
        if self.counters.1.requests == 0.0 {
            return Err("the API server has no metric etcd_request_duration_seconds".to_owned());
        }
        let first = Sample { revision: self.next.revision, ..Sample::default() };
        (self.record, self.next) = (Record::default(), first);
        (self.begun, self.first_machine_cpu) = (Some(Instant::now()), Usage::of(&[])?.machine_cpu);
        self.begin_period("nothing");
        self.sample(store, programs, Reading::take(&api, server));
        Ok(())
    }

    pub(super) fn begin_period(&mut self, name: &str) {
        self.record.periods.push(Period { name: name.to_owned(), ..Period::default() });
    }

    pub(crate) fn mark_skipped(&mut self) {
        self.period().name.push_str(" (skipped)");
    }

    pub(crate) fn count_ends(&mut self, lost_elections: u64, members: u64) {
        self.period().lost_elections += lost_elections;
        self.period().ended_members += members;
    }

    /// Call this every second, because a process's counters are lost when it ends.
    pub(crate) fn read_processes(&mut self, store: &Store, programs: &Programs) {
        for (pids, is_store) in [(store.pids(), true), (programs.pids(), false)] {
            for (pid, usage) in pids.iter().filter_map(|it| Some((*it, Usage::of(&[*it]).ok()?))) {
                let grown = usage.cpu - self.cpu.insert(pid, usage.cpu).unwrap_or(0.0);
                if is_store {
                    self.next.store_cpu += grown;
                    self.next.memory = self.next.memory.max(usage.resident as f64 / MIB);
                } else {
                    self.next.kubernetes_cpu += grown;
                }
            }
        }
    }

    /// Records a sample. Counters that cannot be read now are added to a later sample.
    pub(super) fn sample(&mut self, store: &Store, programs: &Programs, reading: Reading) {
        // The server may have been restarted during the reading.
        let counters = reading.counters.filter(|_| reading.server == programs.api_server().1);
        let grown = counters.map(|now| self.growth(reading.server, now)).unwrap_or_default();
        self.period().counters.add(&grown, 1.0);
        self.period().nodes_not_ready += self.newly_not_ready(&reading.not_ready_events);
        self.read_processes(store, programs);
        let machine = Usage::of(&[]).map(|usage| usage.machine_cpu - self.first_machine_cpu);
        self.next = Sample {
            seconds: self.begun.map_or(0.0, |begun| begun.elapsed().as_secs_f64()),
            machine_cpu: machine.unwrap_or(self.next.machine_cpu),
            disk: store.disk_bytes() as f64 / MIB,
            revision: store.revision().unwrap_or(0).max(self.next.revision),
            p99_ms: grown.quantile_ms(0.99),
            ..self.next
        };
        self.record.samples.push(self.next);
        self.next.memory = 0.0;
    }

    pub(super) fn finish(
        self,
        size: Size,
        time: Duration,
        [rollouts, lists]: [Calls; 2],
    ) -> Record {
        Record { size, planned_seconds: time.as_secs_f64(), rollouts, lists, ..self.record }
    }

    fn newly_not_ready(&mut self, events: &Value) -> u64 {
        let growths = events["items"].as_array().into_iter().flatten().map(|event| {
            let count = event["count"].as_u64().unwrap_or(1);
            let seen = self.not_ready.entry(event["metadata"]["name"].to_string()).or_default();
            let growth = count.saturating_sub(*seen);
            *seen += growth;
            growth
        });
        growths.sum()
    }

    fn growth(&mut self, server: u32, now: Counters) -> Counters {
        let mut grown = now.clone();
        if self.counters.0 != server {
            // The server is still starting, and has not filled all its caches yet.
            if now.repeated_lists < self.repeated_lists_of_a_start {
                return Counters::default();
            }
            grown.repeated_lists -= self.repeated_lists_of_a_start;
        } else if now.requests >= self.counters.1.requests {
            grown.add(&self.counters.1, -1.0);
        } else {
            // This reading is stale: another thread has already recorded a later one.
            return Counters::default();
        }
        self.counters = (server, now);
        grown
    }

    fn period(&mut self) -> &mut Period {
        self.record.periods.last_mut().expect("begin has made a period")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_and_readings_out_of_order_count_each_request_and_repeated_list_once() {
        let counters =
            |requests, repeated_lists| Counters { requests, repeated_lists, ..Counters::default() };
        let first = (1, counters(10.0, 1.0));
        let mut recorder =
            Recorder { counters: first, repeated_lists_of_a_start: 1.0, ..Recorder::default() };
        let readings =
            [(1, 30.0, 1.0), (1, 20.0, 1.0), (2, 2.0, 0.0), (2, 5.0, 1.0), (2, 9.0, 3.0)];
        let growths = readings
            .map(|(server, requests, lists)| recorder.growth(server, counters(requests, lists)));
        let wanted = [(20.0, 0.0), (0.0, 0.0), (0.0, 0.0), (5.0, 0.0), (4.0, 2.0)];
        assert_eq!(growths, wanted.map(|(requests, lists)| counters(requests, lists)));
    }
}
