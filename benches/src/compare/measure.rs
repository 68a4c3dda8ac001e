//! Measures one stage (a prepared database) on one side: loads the keys into a new cluster, then
//! measures the facts (single numbers) and rows (workloads). The cluster's processes are halted
//! between measurements.

use std::time::Duration;

use rustix::process::Signal;

use super::cluster::Cluster;
use super::rows::{Beside, Fact, Row, Scale, Stage};
use super::stats::{Metric, Run, Sample};
use super::{disk, joined};
use crate::loadgen::null::Null;
use crate::loadgen::{self, Config, Op, Report, Tls, Usage};

/// The null server is measured for this share of a row's time.
const NULL_SHARE: f64 = 0.35;

pub(crate) struct Measure<'a> {
    cluster: Cluster,
    scale: &'a Scale,
    stage: Stage,
    /// The highest revision seen. The next compaction uses it as its target.
    revision: i64,
    facts: Vec<(Fact, f64)>,
}

impl<'a> Measure<'a> {
    /// Loads the stage's keys into a cluster that has just been started.
    pub(crate) fn prepare(
        cluster: Cluster,
        stage: Stage,
        scale: &'a Scale,
    ) -> Result<Measure<'a>, String> {
        let mut measure = Measure { cluster, scale, stage, revision: 0, facts: Vec::new() };
        measure.load()?;
        measure.cluster.halt()?;
        Ok(measure)
    }

    fn load(&mut self) -> Result<(), String> {
        let loads = self.stage.loads(self.scale);
        if loads.is_empty() {
            return Ok(());
        }
        let before = Usage::of(&self.cluster.pids())?;
        for config in loads {
            let keys = config.keys as f64;
            let report = self.cluster.drive(config)?.without_errors();
            let report = report.map_err(|what| format!("load: {what}"))?;
            self.revision = report.tally.revision;
            self.facts.push((Fact::Load, keys / report.seconds));
        }
        std::thread::sleep(Duration::from_secs_f64(self.scale.settle));
        let after = Usage::of(&self.cluster.pids())?;
        let grown = after.resident.saturating_sub(before.resident);
        self.facts.push((Fact::Memory, per_key(grown, self.keys())));
        let on_disk = disk::bytes_below(self.cluster.folder());
        self.facts.push((Fact::Disk, per_key(on_disk, self.keys())));
        Ok(())
    }

    /// The number of loaded keys, for computing memory and disk space per key.
    fn keys(&self) -> u64 {
        self.stage.loads(self.scale).last().map_or(1, |config| config.keys)
    }

    /// Measures a row. `rate` paces the calls of a row that has no rate of its own.
    pub(crate) fn row_at(&mut self, row: &Row, rate: Option<f64>) -> Run {
        self.cluster.check_alive()?;
        self.cluster.go_on()?;
        let sample = self.run(row, rate)?;
        self.cluster.halt()?;
        Ok(sample)
    }

    fn run(&mut self, row: &Row, rate: Option<f64>) -> Run {
        let mut config = row.config(self.scale);
        config.rate = rate.filter(|_| !row.is_paced(self.scale)).unwrap_or(config.rate);
        let (report, beside) = std::thread::scope(|scope| {
            let beside = scope.spawn(|| self.beside(row.beside, &config));
            (self.cluster.drive(config.clone()), joined(beside))
        });
        self.cluster.check_alive()?;
        let report = report?;
        self.revision = self.revision.max(report.tally.revision);
        let mut sample = sample_of(&report, row);
        sample.errors.extend(beside.err().map(|what| format!("beside: {what}")));
        Ok(sample)
    }

    /// Runs a row's background load for as long as the row is measured.
    fn beside(&self, beside: Beside, row: &Config) -> Result<(), String> {
        let config = match beside {
            Beside::Nothing => return Ok(()),
            Beside::Range => Config {
                keys: self.scale.keys,
                span: self.scale.keys,
                warmup: row.warmup,
                duration: row.duration,
                ..Config::new(Op::Range, &[])
            },
            Beside::Compaction => {
                std::thread::sleep(Duration::from_secs_f64(row.warmup));
                let (revision, physical) = (self.revision, true);
                Config { revision, physical, ..Config::new(Op::Compact, &[]) }
            }
        };
        match self.cluster.drive(config)?.without_errors()?.tally.misses {
            0 => Ok(()),
            misses => Err(format!("{misses} ranges were not whole")),
        }
    }

    /// Measures the facts of the stage. Restarts the servers only if a wanted fact needs it. Must
    /// be called before the rows run: a faster server writes more in the rows, and would have more
    /// to read at its restart.
    ///
    /// # Errors
    /// A server does not end, does not come back, or accepts no connection.
    pub(crate) fn facts(&mut self, wanted: &[Fact]) -> Result<Vec<(Fact, f64)>, String> {
        let wants = |fact| wanted.contains(&fact);
        self.cluster.go_on()?;
        if let (true, Some(tls)) = (wants(Fact::Connections), self.cluster.tls()) {
            let address = self.cluster.endpoints()[0];
            let rate = tls.connections_per_second(address, self.scale.seconds)?;
            self.facts.push((Fact::Connections, rate));
        }
        if wants(Fact::RestartClean) || wants(Fact::MemoryRestarted) {
            self.cluster.stop(Signal::TERM)?;
            let took = self.cluster.restart()?;
            self.facts.push((Fact::RestartClean, took.as_secs_f64()));
            std::thread::sleep(Duration::from_secs_f64(self.scale.settle));
            let usage = Usage::of(&self.cluster.pids())?;
            self.facts.push((Fact::MemoryRestarted, per_key(usage.resident, self.keys())));
        }
        if wants(Fact::RestartKilled) {
            self.cluster.stop(Signal::KILL)?;
            let took = self.cluster.restart()?;
            self.facts.push((Fact::RestartKilled, took.as_secs_f64()));
        }
        self.cluster.halt()?;
        Ok(self.facts.clone())
    }
}

fn per_key(bytes: u64, keys: u64) -> f64 {
    bytes as f64 / keys as f64
}

/// The load generator's throughput against the null server in this row.
///
/// # Errors
/// The null server answered wrongly, or not at all.
pub(crate) fn null_throughput(row: &Row, scale: &Scale, tls: Option<Tls>) -> Result<f64, String> {
    // The null server keeps no past events from which a watch could resume.
    let mut config = Config { tls, reconnect: 0.0, ..row.config(scale) };
    config.duration = scale.seconds * NULL_SHARE;
    config.warmup = config.duration / 3.0;
    let null = Null::start(&config).map_err(|error| format!("null server: {error}"))?;
    config.endpoints = vec![null.address()];
    let report = loadgen::run(&config)?.without_errors();
    report.map(|report| report.per_second()).map_err(|what| format!("null server: {what}"))
}

fn sample_of(report: &Report, row: &Row) -> Sample {
    let us = |duration: Duration| duration.as_secs_f64() * 1e6;
    let (calls, events) = (report.tally.counted.max(1) as f64, report.tally.events.max(1) as f64);
    let by_event = row.counts_events();
    let each = if by_event { events } else { calls };
    let at =
        |share| us(if by_event { report.event_quantile(share) } else { report.quantile(share) });
    let throughput = if by_event { report.events_per_second() } else { report.per_second() };
    let mut errors = report.complaints(row.must_find());
    if report.tally.counted == 0 {
        errors.push("no call ended inside the measured time".to_owned());
    }
    let per_call = |(name, seconds): (&String, &f64)| (name.clone(), seconds * 1e6 / each);
    let others = report.usage.machine_cpu - report.usage.cpu - report.usage.own_cpu;
    Sample {
        values: vec![
            (Metric::Throughput, throughput),
            (Metric::P50, at(0.5)),
            (Metric::P99, at(0.99)),
            (Metric::P999, at(0.999)),
            (Metric::Cpu, report.usage.cpu * 1e6 / each),
            (Metric::Resident, report.usage.resident as f64 / f64::from(1 << 20)),
            (Metric::Written, report.usage.written as f64 / calls),
        ],
        errors,
        other_cores: (others / report.seconds).max(0.0),
        thread_cpu: report.thread_seconds.iter().map(per_call).collect(),
    }
}
