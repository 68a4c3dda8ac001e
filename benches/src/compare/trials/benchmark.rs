//! Measures three members with etcd's own program, `tools/benchmark`.
//!
//! The commands are those of etcd's web page on performance. Their puts all go to one key, because
//! they leave `--key-space-size` at 1. Each run gets a new cluster.
//!
//! Worked example: `compare benchmark --benchmark target/benchmark --rows put`.

use std::process::Command;

use super::{Table, output_of};
use crate::compare::cluster::Server;
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting};
use crate::loadgen::Usage;

const HEAD: &str = "| row | server | calls a second | 99th percentile, ms | the servers' CPU time a call, us \
                    |\n|---|---|---|---|---|\n";

const PUT: &str = "put --key-size=8 --sequential-keys --val-size=256";
const PUT_TO_LEADER: &str = "--target-leader put --key-size=8 --sequential-keys --val-size=256";
const KEY: &str = "YOUR_KEY";

/// The name of each row, its clients and its command.
const ROWS: [(&str, u32, &str); 7] = [
    ("put-1", 1, PUT_TO_LEADER),
    ("put-leader-1000", 1000, PUT_TO_LEADER),
    ("put-1000", 1000, PUT),
    ("get-1", 1, "range YOUR_KEY --consistency=l"),
    ("get-1000", 1000, "range YOUR_KEY --consistency=l"),
    ("serializable-1", 1, "range YOUR_KEY --consistency=s"),
    ("serializable-1000", 1000, "range YOUR_KEY --consistency=s"),
];

pub(crate) fn ids() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|(id, ..)| *id)
}

/// Measures both sides, and prints a table. Returns whether all runs were free of errors.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let mut table = Table::new(HEAD, setting);
    for (id, clients, command) in ROWS.into_iter().filter(|row| is_named(row.0, &options.rows)) {
        for server in (0..options.rounds.unwrap_or(1)).flat_map(|round| setting.in_order(round)) {
            table.push(&[id, server.side.name()], measure(options, server, clients, command));
        }
    }
    table.finish(options, "benchmark.md")
}

fn measure(
    options: &Options,
    server: Server<'_>,
    clients: u32,
    command: &str,
) -> Result<String, String> {
    let program = options.benchmark.as_ref().ok_or("name etcd's program with --benchmark")?;
    let cluster = server.start(3)?;
    // Newer releases of the program lack `--target-leader`, so pass only the first endpoint: the leader.
    let to_leader = command.strip_prefix("--target-leader ");
    let members = &cluster.endpoints()[..if to_leader.is_some() { 1 } else { 3 }];
    let members: Vec<_> = members.iter().map(ToString::to_string).collect();
    let endpoints = format!("--endpoints={}", members.join(","));
    let put = ["ctl", &endpoints, "put", KEY, &"v".repeat(256)];
    output_of(Command::new(&options.holdfast).args(put))?;
    let total = if clients == 1 { 10_000 } else { 100_000 } / if options.quick { 10 } else { 1 };
    let (command, conns) = (to_leader.unwrap_or(command), clients.div_ceil(10));
    let words =
        format!("{endpoints} --conns={conns} --clients={clients} {command} --total={total}");
    let before = Usage::of(&cluster.pids())?;
    let (rate, p99) = figures(&output_of(Command::new(program).args(words.split(' ')))?)?;
    let cpu = (Usage::of(&cluster.pids())?.cpu - before.cpu) / f64::from(total);
    Ok(format!("{rate:.0} | {:.1} | {:.0} |", p99 * 1e3, cpu * 1e6))
}

/// The calls a second and the 99th percentile in seconds, from the program's report.
fn figures(report: &str) -> Result<(f64, f64), String> {
    if let Some((_, errors)) = report.split_once("Error distribution:") {
        return Err(errors.split_whitespace().collect::<Vec<_>>().join(" "));
    }
    let after = |label| {
        let number = report.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next());
        number.and_then(|number| number.parse().ok()).ok_or(format!("the report lacks {label:?}"))
    };
    Ok((after("Requests/sec:")?, after(" 99% in")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_with_errors_has_no_figures() {
        let report = "  Requests/sec:\t2135.5\n  99% in 0.0013 secs.\n  99.9% in 0.0025 secs.\n";
        assert_eq!(figures(report), Ok((2135.5, 0.0013)));
        let failed = format!("{report}Error distribution:\n  [2]\ttoo many requests\n");
        assert_eq!(figures(&failed), Err("[2] too many requests".into()));
        assert!(figures("").is_err());
    }
}
