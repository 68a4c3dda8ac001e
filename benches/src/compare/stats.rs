//! Computes medians, spreads and ratios, and decides whether two sides may be compared at all.
//!
//! Laws:
//!  1. A ratio is the median of the ratios of pairs. A pair is one run of each side, back to back.
//!  2. There is no ratio if a side returned errors, died, or kept its data on a file system in
//!     memory.
//!  3. A ratio is marked as inconclusive if the ratios of its pairs lie on both sides of 1.

use std::fmt;

use super::cluster::Side;
use super::disk::Disk;

/// A row that reaches this share of the null server's throughput is limited by the client.
const CLIENT_BOUND: f64 = 0.8;

/// The quantities that a run measures. More is better for throughput. For `Value` it depends on the
/// fact that is measured. Less is better for all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Metric {
    /// Calls, or events, a second.
    Throughput,
    /// Microseconds.
    P50,
    /// Microseconds.
    P99,
    /// Microseconds.
    P999,
    /// The servers' CPU time per call or event, in microseconds.
    Cpu,
    /// Mebibytes resident.
    Resident,
    /// Bytes written per call.
    Written,
    /// The single number of a fact.
    Value,
}

impl Metric {
    pub(crate) const COLUMNS: [Metric; 7] = [
        Metric::Throughput,
        Metric::P50,
        Metric::P99,
        Metric::P999,
        Metric::Cpu,
        Metric::Resident,
        Metric::Written,
    ];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Metric::Throughput => "per second",
            Metric::P50 => "p50 us",
            Metric::P99 => "p99 us",
            Metric::P999 => "p99.9 us",
            Metric::Cpu => "CPU us each",
            Metric::Resident => "RSS MiB",
            Metric::Written => "B written each",
            Metric::Value => "value",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    pub values: Vec<(Metric, f64)>,
    /// Wrong answers, each kind once.
    pub errors: Vec<String>,
    /// Cores that neither the servers nor the client used.
    pub other_cores: f64,
    /// Each thread's CPU time per call or event, in microseconds.
    pub thread_cpu: Vec<(String, f64)>,
}

impl Sample {
    pub(crate) fn get(&self, metric: Metric) -> Option<f64> {
        self.values.iter().find(|(known, _)| *known == metric).map(|(_, value)| *value)
    }
}

/// A run: its numbers, or why there are none (a server died, or could not be prepared).
pub(crate) type Run = Result<Sample, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// One side was not run.
    Absent(Side),
    /// One side has no numbers: a server died.
    Died(Side, String),
    Errors(Side, String),
    /// The data was on a memory file system.
    Memory(String),
    /// A value is missing or zero, or the row does not measure this metric.
    Nothing,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Absent(side) => write!(f, "{} was not run", side.name()),
            Refusal::Died(side, what) => write!(f, "{} failed: {what}", side.name()),
            Refusal::Errors(side, what) => write!(f, "{} returned errors: {what}", side.name()),
            Refusal::Memory(name) => write!(f, "the data is on {name}, a memory file system"),
            Refusal::Nothing => write!(f, "nothing to divide"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Summary {
    pub median: f64,
    pub low: f64,
    pub high: f64,
}

impl Summary {
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Summary> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let (low, high) = (*values.first()?, *values.last()?);
        let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
        Some(Summary { median, low, high })
    }

    /// Half of the distance from the lowest to the highest value, as a share of the median.
    pub(crate) fn spread(&self) -> f64 {
        if self.median == 0.0 { 0.0 } else { (self.high - self.low) / 2.0 / self.median }
    }

    /// Whether the result is inconclusive: some pairs of runs have ratios above 1, others below.
    pub(crate) fn says_nothing(&self) -> bool {
        self.low <= 1.0 && self.high >= 1.0
    }
}

/// The runs of both sides, in pairs. A side that was not run has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pairs {
    pub etcd: Vec<Run>,
    pub holdfast: Vec<Run>,
}

impl Pairs {
    pub(crate) fn of(&self, side: Side) -> &[Run] {
        match side {
            Side::Etcd => &self.etcd,
            Side::Holdfast => &self.holdfast,
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Run> {
        self.etcd.iter().chain(&self.holdfast)
    }

    pub(crate) fn push(&mut self, side: Side, run: Run) {
        match side {
            Side::Etcd => self.etcd.push(run),
            Side::Holdfast => self.holdfast.push(run),
        }
    }

    pub(crate) fn summary(&self, side: Side, metric: Metric) -> Option<Summary> {
        Summary::of(self.of(side).iter().flatten().filter_map(|sample| sample.get(metric)))
    }

    /// Checks whether the two sides may be compared, for any metric.
    ///
    /// # Errors
    /// The reason why the sides may not be compared.
    pub(crate) fn check(&self, disk: &Disk) -> Result<(), Refusal> {
        if disk.is_memory {
            return Err(Refusal::Memory(disk.name.clone()));
        }
        let sides = [Side::Etcd, Side::Holdfast];
        for side in sides {
            for run in self.of(side) {
                let sample = run.as_ref().map_err(|what| Refusal::Died(side, what.clone()))?;
                if let Some(what) = sample.errors.first() {
                    return Err(Refusal::Errors(side, what.clone()));
                }
            }
        }
        let absent = sides.into_iter().find(|side| self.of(*side).is_empty());
        absent.map_or(Ok(()), |side| Err(Refusal::Absent(side)))
    }

    /// Holdfast's value divided by etcd's.
    pub(crate) fn ratio(&self, metric: Metric, disk: &Disk) -> Result<Summary, Refusal> {
        self.check(disk)?;
        let pairs = self.etcd.iter().flatten().zip(self.holdfast.iter().flatten());
        let ratios = pairs.filter_map(|(etcd, holdfast)| {
            let (etcd, holdfast) = (etcd.get(metric)?, holdfast.get(metric)?);
            (etcd > 0.0 && holdfast > 0.0).then(|| holdfast / etcd)
        });
        Summary::of(ratios).ok_or(Refusal::Nothing)
    }

    /// Whether a side's throughput is nearly the null server's, which is the client's own limit.
    pub(crate) fn is_client_bound(&self, side: Side, null: Option<f64>) -> bool {
        let reached = self.summary(side, Metric::Throughput);
        let (Some(reached), Some(null)) = (reached, null) else { return false };
        reached.median >= CLIENT_BOUND * null
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(throughput: f64) -> Run {
        Ok(Sample { values: vec![(Metric::Throughput, throughput)], ..Sample::default() })
    }

    fn disk(is_memory: bool) -> Disk {
        Disk { name: "a file system".to_owned(), is_memory }
    }

    #[test]
    fn a_ratio_is_the_median_of_pairs_not_the_ratio_of_medians() {
        let pairs = Pairs {
            etcd: vec![run(1.0), run(10.0), run(100.0)],
            holdfast: vec![run(30.0), run(20.0), run(100.0)],
        };
        let ratio = pairs.ratio(Metric::Throughput, &disk(false)).expect("both are good");
        assert_eq!(ratio, Summary { median: 2.0, low: 1.0, high: 30.0 });
        assert!(ratio.says_nothing());
        assert_eq!(pairs.ratio(Metric::Cpu, &disk(false)), Err(Refusal::Nothing));
        assert_eq!(Summary::of([1.0, 4.0]).map(|summary| summary.median), Some(2.5));
    }

    #[test]
    fn a_ratio_is_refused_for_errors_a_dead_or_absent_side_or_a_memory_file_system() {
        let good = || vec![run(1.0), run(1.0)];
        let wrong = Ok(Sample { errors: vec!["2 x a lie".to_owned()], ..run(9.0).expect("good") });
        let refusal = |etcd, holdfast, is_memory| {
            Pairs { etcd, holdfast }.ratio(Metric::Throughput, &disk(is_memory)).err()
        };
        assert_eq!(refusal(good(), good(), false), None);
        assert!(matches!(refusal(good(), good(), true), Some(Refusal::Memory(_))));
        assert_eq!(refusal(vec![], good(), false), Some(Refusal::Absent(Side::Etcd)));
        let died = vec![run(1.0), Err("killed".to_owned())];
        let what = Refusal::Died(Side::Holdfast, "killed".to_owned());
        assert_eq!(refusal(good(), died.clone(), false), Some(what.clone()));
        assert_eq!(refusal(vec![], died, false), Some(what), "a death is said before an absence");
        let what = Refusal::Errors(Side::Etcd, "2 x a lie".to_owned());
        assert_eq!(refusal(vec![run(1.0), wrong], good(), false), Some(what));
    }

    #[test]
    fn a_side_near_the_null_server_is_client_bound() {
        let pairs = Pairs { etcd: vec![run(79.0)], holdfast: vec![run(80.0)] };
        assert!(!pairs.is_client_bound(Side::Etcd, Some(100.0)));
        assert!(pairs.is_client_bound(Side::Holdfast, Some(100.0)));
        assert!(!pairs.is_client_bound(Side::Holdfast, None));
    }
}
