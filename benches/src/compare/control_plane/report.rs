//! Turns the saved records into two tables and four charts, and judges Holdfast's record.

use std::fs;

use super::metrics::Counters;
use super::record::{Period, Record, Sample};
use super::workload::Size;
use crate::compare::cluster::Side;
use crate::compare::render::chart::{Chart, Series};
use crate::compare::{Options, write};

struct Figure {
    name: &'static str,
    of: fn(&Record) -> f64,
    decimals: usize,
    /// Whether the run fails if Holdfast's figure is above etcd's.
    is_judged: bool,
}

const fn shown(name: &'static str, decimals: usize, of: fn(&Record) -> f64) -> Figure {
    Figure { name, of, decimals, is_judged: false }
}

const fn judged(name: &'static str, of: fn(&Record) -> f64) -> Figure {
    Figure { name, of, decimals: 0, is_judged: true }
}

const FIGURES: [Figure; 17] = [
    shown("minutes", 0, |it| last(it).seconds / 60.0),
    shown("revisions a second", 0, revisions_a_second),
    shown("CPU time of all members, millicores", 0, |it| {
        1e3 * last(it).store_cpu / last(it).seconds
    }),
    shown("CPU time of Kubernetes, millicores", 0, |it| {
        1e3 * last(it).kubernetes_cpu / last(it).seconds
    }),
    shown("CPU time of the machine, millicores", 0, |it| {
        1e3 * last(it).machine_cpu / last(it).seconds
    }),
    judged("resident memory of the largest member, mean MiB", |it| {
        it.samples.iter().map(|sample| sample.memory).sum::<f64>() / it.samples.len() as f64
    }),
    judged("the same, most MiB", |it| most(it, |sample| sample.memory)),
    shown("disk space of the largest member, most MiB", 0, |it| most(it, |sample| sample.disk)),
    shown("storage latency of the API server, mean ms", 1, |it| counters(it).mean_ms()),
    shown("the same, 99th percentile", 1, |it| counters(it).quantile_ms(0.99)),
    shown("the same, 99.9th percentile", 1, |it| counters(it).quantile_ms(0.999)),
    shown("requests above 100 ms, percent", 2, |it| counters(it).percent_above(100)),
    judged("nodes that became not ready", |it| sum(it, |period| period.nodes_not_ready)),
    judged("lost leader elections", |it| sum(it, |period| period.lost_elections)),
    judged("repeated lists of the API server", |it| counters(it).repeated_lists),
    shown("members that ended by themselves", 0, |it| sum(it, |period| period.ended_members)),
    shown("failed rollouts and lists", 0, |it| (it.rollouts.failed + it.lists.failed) as f64),
];

/// A chart's file name, title and unit, and the function that computes a value from two consecutive
/// samples.
type Plot = (&'static str, &'static str, &'static str, fn(&Sample, &Sample) -> f64);

const PLOTS: [Plot; 4] = [
    ("cpu", "CPU time of all members", "millicores", |before, it| {
        1e3 * (it.store_cpu - before.store_cpu) / (it.seconds - before.seconds)
    }),
    ("memory", "Memory of the largest member", "resident MiB", |_, it| it.memory),
    ("disk", "Disk space of the largest member", "MiB", |_, it| it.disk),
    ("latency", "Storage latency of the API server", "99th percentile, ms", |_, it| it.p99_ms),
];

/// Reports the records of runs with this size and duration. Returns whether the runs pass all checks.
pub(super) fn write_all(options: &Options, size: Size, seconds: f64) -> Result<bool, String> {
    let read = |side| {
        let text = fs::read_to_string(options.out.join(Record::file_name(side))).ok()?;
        let record: Record = serde_json::from_str(&text).ok()?;
        let fits = record.size == size && (record.planned_seconds - seconds).abs() < 1.0;
        (fits && record.samples.len() > 1).then_some((side, record))
    };
    let records = Vec::from_iter([Side::Etcd, Side::Holdfast].into_iter().filter_map(read));
    for (file, title, y_label, value) in PLOTS {
        let series = records.iter().map(|(side, record)| series(*side, record, value)).collect();
        let chart = Chart { title, x_label: "minutes", y_label, series };
        write(options, &format!("control-plane-{file}.svg"), &chart.linear_svg())?;
    }
    let failures = failures(&records);
    let head = format!("{} nodes and {} pods\n", size.nodes, size.pods);
    let mut text = [head, summary(&records), periods(&records), failures.concat()].join("\n");
    if records.len() < 2 {
        text += "skipped: the comparison needs a record of each side, with this size and time\n";
    }
    println!("{text}");
    write(options, "control-plane.md", &text).map(|()| failures.is_empty())
}

fn failures(records: &[(Side, Record)]) -> Vec<String> {
    let errors = records.iter().filter_map(|(side, it)| Some((side.name(), it.error.as_ref()?)));
    let ended = |(side, error)| format!("failed: the run on {side} has ended early: {error}\n");
    let mut failures = Vec::from_iter(errors.map(ended));
    let of = |wanted| records.iter().find(|(side, _)| *side == wanted).map(|(_, record)| record);
    let Some(holdfast) = of(Side::Holdfast) else { return failures };
    let incidents = |it: &Record| Vec::from_iter(it.periods.iter().map(|it| it.name.clone()));
    if of(Side::Etcd).is_some_and(|etcd| incidents(etcd) != incidents(holdfast)) {
        failures.push("failed: the two runs had different incidents\n".to_owned());
        return failures;
    }
    // If the deployments stop rolling, a store seems cheap only because it has less work.
    let work = |etcd| revisions_a_second(holdfast) / revisions_a_second(etcd);
    if of(Side::Etcd).is_some_and(|etcd| !(0.85..1.0 / 0.85).contains(&work(etcd))) {
        failures.push("failed: the revisions a second differ by more than 15 %\n".to_owned());
    }
    let is_worse =
        |it: &&Figure| of(Side::Etcd).is_some_and(|etcd| (it.of)(holdfast) > (it.of)(etcd));
    let worse = FIGURES.iter().filter(|figure| figure.is_judged).filter(is_worse);
    failures.extend(worse.map(|it| format!("failed: more than etcd: {}\n", it.name)));
    if sum(holdfast, |period| period.ended_members) > 0.0 {
        failures.push("failed: a member of Holdfast has ended by itself\n".to_owned());
    }
    failures
}

fn summary(records: &[(Side, Record)]) -> String {
    let row = |figure: &Figure| {
        let cell = |(_, it): &(Side, Record)| format!("{:.*}", figure.decimals, (figure.of)(it));
        line([figure.name.to_owned()].into_iter().chain(records.iter().map(cell)))
    };
    let names = [""].into_iter().chain(records.iter().map(|(side, _)| side.name()));
    head(&Vec::from_iter(names)) + &String::from_iter(FIGURES.iter().map(row))
}

fn periods(records: &[(Side, Record)]) -> String {
    let row = |side: Side, period: &Period| {
        let Period { name, counters, nodes_not_ready, lost_elections, ended_members } = period;
        let (p99, lists) = (counters.quantile_ms(0.99), counters.repeated_lists);
        let counts = format!("{nodes_not_ready} | {lost_elections} | {lists} | {ended_members}");
        format!("| {} | {name} | {p99:.1} | {counts} |\n", side.name())
    };
    let rows = records.iter().flat_map(|(side, it)| it.periods.iter().map(|it| row(*side, it)));
    let names =
        "server,incident,p99 in ms,nodes not ready,lost elections,repeated lists,ended members";
    head(&Vec::from_iter(names.split(','))) + &String::from_iter(rows)
}

fn head(names: &[&str]) -> String {
    line(names.iter().map(|name| (*name).to_owned())) + "|" + &"---|".repeat(names.len()) + "\n"
}

fn line(cells: impl Iterator<Item = String>) -> String {
    format!("| {} |\n", Vec::from_iter(cells).join(" | "))
}

fn series(side: Side, record: &Record, value: fn(&Sample, &Sample) -> f64) -> Series {
    // Skip samples that are too close together: the CPU time is too coarse for them.
    let pairs = record.samples.windows(2).filter(|pair| pair[1].seconds - pair[0].seconds > 5.0);
    let points = pairs.map(|pair| (pair[1].seconds / 60.0, value(&pair[0], &pair[1]))).collect();
    Series { side, points }
}

fn last(record: &Record) -> &Sample {
    record.samples.last().expect("a record has samples")
}

fn revisions_a_second(record: &Record) -> f64 {
    (last(record).revision - record.samples[0].revision) as f64 / last(record).seconds
}

fn most(record: &Record, value: fn(&Sample) -> f64) -> f64 {
    record.samples.iter().map(value).fold(0.0, f64::max)
}

fn sum(record: &Record, value: fn(&Period) -> u64) -> f64 {
    record.periods.iter().map(value).sum::<u64>() as f64
}

fn counters(record: &Record) -> Counters {
    let mut all = Counters::default();
    record.periods.iter().for_each(|period| all.add(&period.counters, 1.0));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(memory: f64, lost_elections: u64, ended_members: u64) -> Record {
        let sample = |revision| Sample { seconds: 1.0, memory, revision, ..Sample::default() };
        let samples = vec![sample(0), sample(100)];
        let periods = vec![Period { lost_elections, ended_members, ..Period::default() }];
        Record { samples, periods, ..Record::default() }
    }

    #[test]
    fn holdfast_fails_only_if_a_judged_figure_exceeds_etcds_or_a_member_ends() {
        let count = |holdfast| {
            failures(&[(Side::Etcd, record(500.0, 2, 1)), (Side::Holdfast, holdfast)]).len()
        };
        let runs = [record(500.0, 2, 0), record(501.0, 0, 0), record(9.0, 3, 0), record(9.0, 0, 1)];
        assert_eq!(runs.map(count), [0, 2, 1, 1]);
    }

    #[test]
    fn a_run_fails_if_it_has_ended_early_or_has_done_less_work() {
        let ended = Record { error: Some("no answer".to_owned()), ..record(9.0, 0, 0) };
        let wanted = "failed: the run on etcd has ended early: no answer\n";
        assert_eq!(failures(&[(Side::Etcd, ended)]), [wanted]);
        let mut idle = record(9.0, 0, 0);
        idle.samples[1].revision = 80;
        let found = failures(&[(Side::Etcd, record(9.0, 0, 0)), (Side::Holdfast, idle)]);
        assert_eq!(found, ["failed: the revisions a second differ by more than 15 %\n"]);
    }
}
