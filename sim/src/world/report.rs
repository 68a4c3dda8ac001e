//! The result of a run: counts, violations, and the row for `sim/LEDGER.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Mutex;

use super::watchdog::watched;
pub use crate::context::counts::Counts;
use crate::context::counts::OPERATIONS_MIN;
pub use crate::context::races::{Race, Races, Trouble};
use crate::faults::schedule::Mask;
use crate::laws::Violation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// The number of members at the start.
    pub members: usize,
    /// The faults that were left out.
    pub mask: Mask,
    /// The number of faults in the schedule.
    pub faults: u32,
    /// The seed's configuration.
    pub swarm: String,
    /// A hash of all events.
    pub trace: u64,
    pub counts: Counts,
    /// The violation that ended the run.
    pub violation: Option<Violation>,
    /// The first violation of each law, if the run continued after violations.
    pub broken: BTreeMap<&'static str, Violation>,
}

impl Report {
    /// Adds the result of a cluster that was restored from this cluster's archive.
    pub fn follow(&mut self, next: Report) {
        self.counts.add(&next.counts);
        self.counts.restored_clusters += 1;
        self.faults += next.faults;
        self.add_verdict("the cluster that was restored from the archive", next);
    }

    /// Adds the trace and the violations of a later run of the same seed. `name` names that run.
    pub fn add_verdict(&mut self, name: &str, next: Report) {
        self.trace = self.trace.rotate_left(1) ^ next.trace;
        let tell = |violation: Violation| {
            let what = format!("in {name}: {}", violation.what);
            Violation { what, ..violation }
        };
        self.violation = next.violation.map(tell);
        for (law, violation) in next.broken {
            self.broken.entry(law).or_insert_with(|| tell(violation));
        }
    }

    /// As [`Report::add_verdict`], and adds the comparisons of the laws.
    pub fn add_scripted(&mut self, name: &str, next: Report) {
        for (law, times) in &next.counts.compared {
            *self.counts.compared.entry(law).or_default() += times;
        }
        self.add_verdict(name, next);
    }

    /// The reason why a run without violations has still failed: it has tested too little.
    pub fn shortfall(&self) -> Option<String> {
        let counts = &self.counts;
        if counts.events == 0 && counts.compared.values().any(|times| *times > 0) {
            return None; // only a law of a scripted run was wanted, and that run has compared something
        }
        let enough = [
            ("simulated seconds", counts.simulated.as_secs(), 60),
            ("operations", counts.operations, OPERATIONS_MIN),
            ("elections", counts.elections, 1),
            ("crashes with unsynced writes", counts.crashes_dirty, 1),
        ];
        let short = enough.iter().find(|(_, done, wanted)| done < wanted)?;
        Some(format!("only {} {}, {} are needed", short.1, short.0, short.2))
    }

    /// A description of the failure, with the command that repeats the run.
    pub fn failure(&self) -> Option<String> {
        let what = match &self.violation {
            Some(violation) => violation.to_string(),
            None if self.mask == Mask::default() => format!("workload: {}", self.shortfall()?),
            None => return None,
        };
        let mask = match self.mask == Mask::default() {
            true => String::new(),
            false => format!(" --mask {}", self.mask),
        };
        Some(format!(
            "seed {}: {what}\n  {}\n  cargo sim replay {}{mask}",
            self.seed, self.swarm, self.seed
        ))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Totals {
    pub seeds: u64,
    pub sum: Counts,
    /// The number of runs with a snapshot of several chunks.
    pub seeds_chunked: u64,
    /// The number of runs for each number of members at the start.
    pub sizes: BTreeMap<usize, u64>,
    /// The unsynced bytes that crashes have lost, for each run.
    bytes_lost: Vec<u64>,
    pub failures: Vec<String>,
}

impl Totals {
    /// Runs seeds side by side. `after` gets each report, and the totals with that report.
    pub fn of(
        seeds: Range<u64>,
        threads: u64,
        run: impl Fn(u64) -> Report + Sync,
        after: impl Fn(&Report, &Totals) + Sync,
    ) -> Totals {
        let (seeds, totals) = (Mutex::new(seeds), Mutex::new(Totals::default()));
        let next = || seeds.lock().expect("nothing panics here").next();
        let work = || {
            while let Some(seed) = next() {
                let report = watched(seed, || run(seed));
                let mut totals = totals.lock().expect("no run panics while it holds this");
                totals.add(&report);
                after(&report, &totals);
            }
        };
        std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
        totals.into_inner().expect("no run panics while it holds this")
    }

    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.sum.add(&report.counts);
        self.seeds_chunked += u64::from(report.counts.snapshots_chunked > 0);
        *self.sizes.entry(report.members).or_default() += 1;
        self.bytes_lost.push(report.counts.bytes_lost);
        self.failures.extend(report.failure());
    }

    pub(crate) fn ledger_row(&self, commit: &str, range: &str) -> String {
        let sum = &self.sum;
        let hours = sum.simulated.as_secs() / 3600;
        let numbers = [
            self.seeds,
            self.failures.len() as u64,
            hours,
            sum.operations,
            sum.elections,
            sum.crashes,
            sum.crashes_dirty,
            sum.snapshots,
            sum.leases_expired,
            sum.watch_events,
        ];
        let cells: String = numbers.iter().map(|number| format!(" {number} |")).collect();
        format!("| {commit} | {range} |{cells}")
    }

    pub fn bytes_lost_median(&self) -> u64 {
        let mut sorted = self.bytes_lost.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or(0)
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sizes: Vec<String> =
            self.sizes.iter().map(|(members, seeds)| format!("{members}: {seeds}")).collect();
        write!(
            f,
            "{} seeds, {} failed; {}; median of unsynced bytes lost {}; {} seeds with a snapshot of \
             several chunks; seeds by members {}",
            self.seeds,
            self.failures.len(),
            self.sum,
            self.bytes_lost_median(),
            self.seeds_chunked,
            sizes.join(", ")
        )
    }
}
