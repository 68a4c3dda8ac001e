//! The checkers. Each gets one operation history, and returns the anomalies in it.
//!
//! Laws:
//! 1. A checker knows only the operation history. It never asks a member.
//! 2. A checker counts what it has judged, so that a run without evidence can fail.
//! 3. A checker that cannot decide reports that as an anomaly.

mod caches;
mod cycles;
#[cfg(test)]
mod examples;
mod leases;
mod ledger;
mod linearizability;
mod locks;
mod revisions;
mod sets;
mod timeline;
mod watches;

use super::history::Operation;
use super::kinds::Workload;

pub(crate) struct Checker {
    pub name: &'static str,
    /// What must hold, as one sentence.
    pub law: &'static str,
    /// The workload whose operations this checker needs.
    pub needs: Option<Workload>,
    pub check: fn(&[Operation]) -> Verdict,
}

pub(crate) const CHECKERS: [Checker; 9] = [
    linearizability::CHECKER,
    cycles::CHECKER,
    sets::CHECKER,
    locks::CHECKER,
    revisions::CHECKER,
    watches::CHECKER,
    caches::CHECKER,
    leases::CHECKER,
    ledger::CHECKER,
];

#[derive(Debug, Default)]
pub(crate) struct Verdict {
    /// The number of operations that could have shown an anomaly.
    pub judged: usize,
    pub anomalies: Vec<Anomaly>,
}

#[derive(Debug)]
pub(crate) struct Anomaly {
    pub text: String,
    /// The positions in the operation history of the operations that show the anomaly.
    pub operations: Vec<usize>,
}

impl Verdict {
    /// Records an anomaly. Keeps only the first few, because one cause often has thousands of effects.
    fn report(&mut self, text: String, operations: impl IntoIterator<Item = usize>) {
        const ANOMALIES_MAX: usize = 10;
        if self.anomalies.len() < ANOMALIES_MAX {
            let mut operations = Vec::from_iter(operations);
            operations.sort_unstable();
            operations.dedup();
            self.anomalies.push(Anomaly { text, operations });
        }
    }
}
