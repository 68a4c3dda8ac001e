//! The result of a comparison: the lines of the table, and the machine on which they were measured.

use serde_json::{Value, json};

use super::cluster::Side;
use super::disk::Disk;
use super::rows::Fact;
use super::stats::{Metric, Pairs, Refusal, Run, Summary};

/// A run counts as disturbed if other processes use at least this many cores.
const NOISY_CORES: f64 = 0.2;

/// The noise margins: a binary compared with itself in different rounds stays below these ratios.
/// So smaller ratios are not significant.
const MARGIN: f64 = 1.15;
const MARGIN_LATENCY: f64 = 1.3;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    /// A workload.
    Row {
        paced: bool,
        /// The load generator's throughput against the null server.
        null: Option<f64>,
    },
    /// A single number, measured once per round.
    Fact(Fact),
}

#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub id: &'static str,
    pub title: String,
    /// The number of members on each side.
    pub members: usize,
    pub kind: Kind,
    pub pairs: Pairs,
}

impl Line {
    pub(crate) fn metrics(&self) -> &'static [Metric] {
        match self.kind {
            Kind::Row { .. } => &Metric::COLUMNS,
            Kind::Fact(_) => &[Metric::Value],
        }
    }

    /// The ratio of a metric. There is none for the throughput of clients with a fixed rate,
    /// because it says nothing about the servers.
    pub(crate) fn ratio(&self, metric: Metric, disk: &Disk) -> Result<Summary, Refusal> {
        match self.kind {
            Kind::Row { paced: true, .. } if metric == Metric::Throughput => Err(Refusal::Nothing),
            _ => self.pairs.ratio(metric, disk),
        }
    }

    /// How many times better Holdfast is than etcd. Below 1, it is worse.
    pub(crate) fn times_better(&self, metric: Metric, disk: &Disk) -> Option<Summary> {
        let ratio = self.ratio(metric, disk).ok()?;
        if self.more_is_better(metric) {
            return Some(ratio);
        }
        let (low, high) = (1.0 / ratio.high, 1.0 / ratio.low);
        Some(Summary { median: 1.0 / ratio.median, low, high })
    }

    fn more_is_better(&self, metric: Metric) -> bool {
        match self.kind {
            Kind::Fact(fact) => fact.more_is_better(),
            Kind::Row { .. } => metric == Metric::Throughput,
        }
    }

    /// The metrics in which etcd wins every pair of runs, with a median beyond the noise margin.
    pub(crate) fn etcd_is_better_in(&self, disk: &Disk) -> Vec<(Metric, Summary)> {
        let better = |metric: &Metric| {
            let latency = matches!(metric, Metric::P50 | Metric::P99 | Metric::P999);
            let margin = if latency { MARGIN_LATENCY } else { MARGIN };
            let times = self.times_better(*metric, disk)?;
            (times.high < 1.0 && times.median < 1.0 / margin).then_some((*metric, times))
        };
        self.metrics().iter().filter_map(better).collect()
    }

    /// Notes for the reader: why there is no ratio, whether the client was the limit, and other
    /// load on the machine.
    pub(crate) fn notes(&self, disk: &Disk) -> Vec<String> {
        let mut notes = Vec::new();
        if let Err(refusal) = self.pairs.check(disk) {
            notes.push(format!("no ratio: {refusal}"));
        }
        if let Kind::Row { paced, null } = self.kind {
            if paced {
                notes.push("paced by a clock".to_owned());
            }
            for side in [Side::Etcd, Side::Holdfast] {
                if !paced && self.pairs.is_client_bound(side, null) {
                    let (side, null) = (side.name(), null.unwrap_or_default());
                    notes.push(format!("client-bound: {side}, null server {null:.0}/s"));
                }
            }
        }
        let others = self.others();
        if others >= NOISY_CORES {
            notes.push(format!("others used up to {others:.1} cores"));
        }
        notes.extend(self.thread_note());
        notes
    }

    /// The CPU time of each of Holdfast's threads, as the mean of the runs.
    fn thread_note(&self) -> Option<String> {
        let runs: Vec<_> = self.pairs.holdfast.iter().flatten().collect();
        let mut means = std::collections::BTreeMap::<&str, f64>::new();
        for (name, us) in runs.iter().flat_map(|run| &run.thread_cpu) {
            *means.entry(name).or_default() += us / runs.len() as f64;
        }
        let means: Vec<_> = means.iter().map(|(name, us)| format!("{name} {us:.1}")).collect();
        (!means.is_empty()).then(|| format!("CPU us of Holdfast's threads: {}", means.join(", ")))
    }

    /// The cores that other processes used, in the run that they disturbed most.
    fn others(&self) -> f64 {
        self.pairs.all().flatten().map(|sample| sample.other_cores).fold(0.0, f64::max)
    }

    fn json(&self, disk: &Disk) -> Value {
        let runs = |side| Value::from_iter(self.pairs.of(side).iter().map(run_json));
        let ratio = |metric: &Metric| {
            let ratio = self.ratio(*metric, disk).ok();
            json!({
                "metric": metric.title(),
                "median": ratio.map(|ratio| ratio.median),
                "low": ratio.map(|ratio| ratio.low),
                "high": ratio.map(|ratio| ratio.high),
            })
        };
        let per_second = if let Kind::Row { null, .. } = self.kind { null } else { None };
        json!({
            "id": self.id,
            "title": self.title,
            "members": self.members,
            "null_per_second": per_second,
            "notes": self.notes(disk),
            "ratios": Value::from_iter(self.metrics().iter().map(ratio)),
            "etcd": runs(Side::Etcd),
            "holdfast": runs(Side::Holdfast),
        })
    }
}

fn run_json(run: &Run) -> Value {
    let value =
        |(metric, value): &(Metric, f64)| json!({ "metric": metric.title(), "value": value });
    match run {
        Err(what) => json!({ "failed": what }),
        Ok(sample) => json!({
            "values": Value::from_iter(sample.values.iter().map(value)),
            "errors": sample.errors,
            "other_cores": sample.other_cores,
        }),
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub machine: Vec<(&'static str, String)>,
    pub disk: Disk,
    pub lines: Vec<Line>,
}

impl Outcome {
    /// Whether all runs of both sides were free of errors.
    pub(crate) fn is_good(&self) -> bool {
        let good = |run: &Run| run.as_ref().is_ok_and(|sample| sample.errors.is_empty());
        self.lines.iter().all(|line| line.pairs.all().all(good))
    }

    /// A warning that the results may be due to chance, if there is reason for one.
    pub(crate) fn doubt(&self) -> Option<&'static str> {
        if self.lines.iter().any(|line| line.others() >= NOISY_CORES) {
            Some("the machine was busy with other things, so this is no claim")
        } else if self.lines.iter().all(|line| line.pairs.etcd.len() < 2) {
            Some("one round, so this is no claim")
        } else {
            None
        }
    }

    pub(crate) fn where_etcd_is_better(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for line in &self.lines {
            for (metric, times) in line.etcd_is_better_in(&self.disk) {
                let (title, metric, times) = (&line.title, metric.title(), 1.0 / times.median);
                let members = line.members;
                sentences.push(format!("{title}, members: {members}: {metric}, {times:.2}x"));
            }
        }
        sentences
    }

    /// The whole outcome as JSON. A number that is not finite becomes null.
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "machine": Value::from_iter(self.machine.iter().cloned()),
            "disk": self.disk.name,
            "lines": Value::from_iter(self.lines.iter().map(|line| line.json(&self.disk))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::stats::Sample;

    fn line(paced: bool, metric: Metric, etcd: [f64; 2], holdfast: [f64; 2]) -> Line {
        let runs = |values: [f64; 2]| {
            let run = |value| Ok(Sample { values: vec![(metric, value)], ..Sample::default() });
            values.map(run).to_vec()
        };
        Line {
            id: "row",
            title: "a row".to_owned(),
            members: 1,
            kind: Kind::Row { paced, null: Some(100.0) },
            pairs: Pairs { etcd: runs(etcd), holdfast: runs(holdfast) },
        }
    }

    fn disk() -> Disk {
        Disk { name: "ext4".to_owned(), is_memory: false }
    }

    #[test]
    fn a_lower_value_is_better_except_for_throughput() {
        let cpu = line(false, Metric::Cpu, [10.0, 10.0], [20.0, 40.0]);
        let times = cpu.times_better(Metric::Cpu, &disk()).expect("both are good");
        assert!((times.low - 0.25).abs() < 1e-9 && (times.high - 0.5).abs() < 1e-9);
        assert_eq!(cpu.etcd_is_better_in(&disk()).len(), 1);
        let throughput = line(false, Metric::Throughput, [10.0, 10.0], [20.0, 40.0]);
        assert!(throughput.etcd_is_better_in(&disk()).is_empty());
    }

    #[test]
    fn a_difference_within_the_noise_does_not_count_as_etcd_being_better() {
        let both_ways = line(false, Metric::Cpu, [10.0, 10.0], [9.0, 40.0]);
        assert!(both_ways.etcd_is_better_in(&disk()).is_empty());
        let little = line(false, Metric::P99, [10.0, 10.0], [12.0, 12.0]);
        assert!(little.etcd_is_better_in(&disk()).is_empty());
    }

    #[test]
    fn a_paced_row_has_no_throughput_ratio_and_is_never_client_bound() {
        let paced = line(true, Metric::Throughput, [99.0, 99.0], [99.0, 99.0]);
        assert_eq!(paced.ratio(Metric::Throughput, &disk()), Err(Refusal::Nothing));
        assert_eq!(paced.notes(&disk()), ["paced by a clock"]);
        let free = line(false, Metric::Throughput, [10.0, 10.0], [99.0, 99.0]);
        assert_eq!(free.notes(&disk()), ["client-bound: holdfast, null server 100/s"]);
    }
}
