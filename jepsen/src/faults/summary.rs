//! The totals of a run, as Markdown tables: for the faults, for the Go client, and for the checkers.
//!
//! An episode with several faults counts for each of them. An anomaly counts for the last episode
//! that began before it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::checkers::CHECKERS;
use super::kinds::{Fault, Workload, name};
use super::round::Record;
use super::stock_clients::{Counts, Language};

#[derive(Debug, Default)]
pub struct Summary {
    rounds: usize,
    operations: usize,
    failed_seeds: Vec<u64>,
    faults: BTreeMap<Fault, FaultTotals>,
    skipped: BTreeMap<Fault, String>,
    /// What the stock clients have noticed, or why they were skipped.
    noticed: BTreeMap<(Fault, Language), Counts>,
    skipped_clients: BTreeMap<Language, String>,
    checkers: BTreeMap<&'static str, CheckerTotals>,
}

#[derive(Debug, Default)]
struct FaultTotals {
    /// Whether a round has planned this fault, and has never managed to inject it.
    was_missed: bool,
    injected: usize,
    survived: usize,
    outages: Vec<Duration>,
    anomalies: usize,
}

#[derive(Debug, Default)]
struct CheckerTotals {
    /// Whether a round had the checker's workload.
    is_due: bool,
    judged: usize,
    anomalies: usize,
}

impl Summary {
    pub(super) fn new(faults: &[Fault], skipped: BTreeMap<Fault, String>) -> Summary {
        let faults = faults.iter().map(|fault| (*fault, FaultTotals::default())).collect();
        Summary { faults, skipped, ..Summary::default() }
    }

    /// Why the run has failed. The list is empty if it has passed.
    pub fn failures(&self) -> Vec<String> {
        let rounds =
            self.failed_seeds.iter().map(|seed| format!("the round of seed {seed} has failed"));
        let idle = self.checkers.iter().filter(|(_, is)| is.is_due && is.judged == 0);
        let idle = idle.map(|(checker, _)| format!("the checker {checker} has judged nothing"));
        let missed = self.faults.iter().filter(|(_, is)| is.was_missed && is.injected == 0);
        let missed = missed.map(|(fault, _)| format!("{} was never injected", name(fault)));
        let calm = (self.injected() == 0).then(|| "no fault was injected".to_owned());
        rounds.chain(idle).chain(missed).chain(calm).collect()
    }

    /// The number of injected faults of all kinds.
    pub fn injected(&self) -> usize {
        self.faults.values().map(|fault| fault.injected).sum()
    }

    /// The number of operations that a checker has judged.
    pub fn judged(&self, checker: &str) -> usize {
        self.checkers.get(checker).map_or(0, |totals| totals.judged)
    }

    /// Notes a fault that a round has planned and not injected.
    pub(super) fn miss(&mut self, fault: Fault) {
        self.faults.entry(fault).or_default().was_missed = true;
    }

    pub(super) fn skip_client(&mut self, language: Language, reason: &str) {
        self.skipped_clients.insert(language, reason.replace('\n', " "));
    }

    fn write_stock_clients(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (language, reason) in &self.skipped_clients {
            writeln!(f, "\n{language:?} client: skipped: {reason}")?;
        }
        if !self.noticed.is_empty() {
            writeln!(f, "\n| fault | client | failed calls | silent watches |\n|---|---|---|---|")?;
        }
        for ((fault, language), Counts { calls, failed, watches, silent }) in &self.noticed {
            let silent =
                if *watches > 0 { format!("{silent} of {watches}") } else { String::new() };
            writeln!(f, "| {} | {language:?} | {failed} of {calls} | {silent} |", name(fault))?;
        }
        Ok(())
    }

    pub(super) fn add(&mut self, record: &Record, workloads: &[Workload], failed: Option<u64>) {
        self.rounds += 1;
        self.operations += record.histories.iter().map(Vec::len).sum::<usize>();
        self.failed_seeds.extend(failed);
        for checker in CHECKERS {
            let totals = self.checkers.entry(checker.name).or_default();
            totals.is_due |= checker.needs.is_none_or(|needed| workloads.contains(&needed));
            totals.judged += record.judged.get(checker.name).unwrap_or(&0);
            totals.anomalies +=
                record.anomalies.iter().filter(|(of, _)| *of == checker.name).count();
        }
        for (at, episode) in record.episodes.iter().enumerate() {
            let from = if at == 0 { Duration::ZERO } else { episode.began };
            let span = from..record.episodes.get(at + 1).map_or(Duration::MAX, |next| next.began);
            let times = record.anomalies.iter().filter_map(|(_, finding)| finding.at);
            let anomalies = times.filter(|time| span.contains(time)).count();
            let has_broken = record.breakdown.as_ref().is_some_and(|(time, _)| span.contains(time));
            for fault in &episode.faults {
                let totals = self.faults.entry(*fault).or_default();
                totals.injected += 1;
                totals.survived += usize::from(anomalies == 0 && !has_broken);
                totals.outages.extend(episode.outage);
                totals.anomalies += anomalies;
                for (language, counts) in &episode.noticed {
                    *self.noticed.entry((*fault, *language)).or_default() += *counts;
                }
            }
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| fault | injected | survived | without service: median | longest | anomalies |"
        )?;
        writeln!(f, "|---|---|---|---|---|---|")?;
        for (fault, FaultTotals { injected, survived, outages, anomalies, .. }) in &self.faults {
            if let Some(reason) = self.skipped.get(fault) {
                writeln!(
                    f,
                    "| {} | skipped: {} | | | | |",
                    name(fault),
                    reason.replace('\n', " ")
                )?;
                continue;
            }
            let mut outages = outages.clone();
            outages.sort();
            let [median, longest] = [outages.get(outages.len() / 2), outages.last()]
                .map(|time| time.map_or("-".to_owned(), |is| format!("{:.2} s", is.as_secs_f64())));
            let name = name(fault);
            writeln!(
                f,
                "| {name} | {injected} | {survived} | {median} | {longest} | {anomalies} |"
            )?;
        }
        self.write_stock_clients(f)?;
        writeln!(f, "\n| checker | operations judged | anomalies |\n|---|---|---|")?;
        for (checker, CheckerTotals { is_due, judged, anomalies }) in &self.checkers {
            match *is_due || *judged > 0 || *anomalies > 0 {
                true => writeln!(f, "| {checker} | {judged} | {anomalies} |")?,
                false => writeln!(f, "| {checker} | skipped: no round had its workload | |")?,
            }
        }
        let (rounds, operations, failures) = (self.rounds, self.operations, self.failures());
        write!(f, "\nrounds: {rounds}, operations: {operations}; ")?;
        match failures.is_empty() {
            true => f.write_str("passed"),
            false => write!(f, "FAILED: {}", failures.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_report::Finding;

    use super::*;
    use crate::faults::round::Episode;

    #[test]
    fn a_run_without_evidence_fails_and_a_skipped_fault_is_named() {
        let mut summary = Summary::new(&[Fault::Loss], [(Fault::Loss, "why".to_owned())].into());
        let record = Record { judged: [("revisions", 1)].into(), ..Record::default() };
        summary.add(&record, &[Workload::Sets], None);
        summary.miss(Fault::Kill);
        let missing = ["kill was never injected", "no fault was injected"];
        assert_eq!(summary.failures()[0], "the checker sets has judged nothing");
        assert_eq!(summary.failures()[1..], missing);
        assert!(summary.to_string().contains("| loss | skipped: why |"), "{summary}");
    }

    #[test]
    fn the_summary_has_the_stock_clients_counts_for_each_fault_or_says_that_it_was_skipped() {
        let noticed = [(Language::Go, Counts { calls: 36, failed: 8, watches: 12, silent: 5 })];
        let episode = |faults| Episode {
            faults,
            began: Duration::ZERO,
            outage: None,
            noticed: noticed.into(),
        };
        let episodes = vec![episode(vec![Fault::Kill]), episode(vec![Fault::Kill, Fault::Loss])];
        let mut summary = Summary::default();
        assert!(!summary.to_string().contains("client"), "{summary}");
        summary.add(&Record { episodes, ..Record::default() }, &[], None);
        let rows = "| kill | Go | 16 of 72 | 10 of 24 |\n| loss | Go | 8 of 36 | 5 of 12 |\n";
        assert!(summary.to_string().contains(rows), "{summary}");
        summary.skip_client(Language::Go, "why");
        assert!(summary.to_string().contains("Go client: skipped: why"), "{summary}");
    }

    #[test]
    fn an_anomaly_counts_for_the_episode_before_it() {
        let seconds = Duration::from_secs;
        let episode = |fault, began| Episode {
            faults: vec![fault],
            began,
            outage: Some(seconds(1)),
            noticed: Vec::new(),
        };
        let episodes = vec![episode(Fault::Kill, seconds(1)), episode(Fault::Pause, seconds(5))];
        let anomalies = vec![("sets", Finding { at: Some(seconds(6)), ..Finding::default() })];
        let mut summary = Summary::default();
        summary.add(&Record { episodes, anomalies, ..Record::default() }, &[], Some(7));
        let text = summary.to_string();
        assert!(text.contains("| kill | 1 | 1 | 1.00 s | 1.00 s | 0 |"), "{text}");
        assert!(text.contains("| pause | 1 | 0 | 1.00 s | 1.00 s | 1 |"), "{text}");
        assert!(text.contains("FAILED: the round of seed 7 has failed"), "{text}");
    }
}
