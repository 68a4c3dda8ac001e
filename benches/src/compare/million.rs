//! Compares etcd and Holdfast as the store of a very large Kubernetes cluster: a million pods of
//! 1 to 4 KiB. Every row also runs with a tenth of the pods, which shows how its costs grow.
//!
//! Each round starts both sides with new folders and loads the pods, once for each size. Then each row
//! runs on the two sides back to back. The sides alternate in going first. Leaves out TLS and compactions.
//!
//! Laws:
//!  1. Only one side runs at a time. The processes of the other side are halted.
//!  2. A run that fails is reported, and the comparison goes on.
//!  3. An error makes the exit code 1, except an error of etcd in an open loop. These loops send
//!     more than etcd can answer.
//!
//! The price of sharing a store between rows: the faster side writes more in a closed loop, so it
//! runs later rows with more old revisions.
//!
//! Worked example: `compare million --objects 20000 --seconds 1 --rows open --members 1`.

mod measure;
mod table;

use serde_json::{Value, json};

use super::cluster::Side;
use super::render::table::number_text;
use super::rows::is_named;
use super::stats::{Metric, Pairs, Sample};
use super::{Options, Setting, as_list, write};
use measure::{Measured, ROWS, Row, Size, Store};

/// The default number of pods and the default seconds of a run, without and with `--quick`.
const FULL: (u64, f64) = (1_000_000, 20.0);
const QUICK: (u64, f64) = (100_000, 3.0);

/// The runs of a row on clusters of one size.
struct Line {
    row: &'static Row,
    members: usize,
    /// The runs for each quantity of the row: first with a tenth of the pods, then with all.
    runs: [Vec<Pairs>; 2],
}

impl Line {
    fn new(row: &'static Row, members: usize) -> Line {
        let none = vec![Pairs::default(); row.quantities.len()];
        Line { row, members, runs: [none.clone(), none] }
    }

    /// Adds a run to every quantity, even a failed run, so that the runs of the two sides stay paired.
    fn push(&mut self, nth_size: usize, side: Side, run: &Result<Measured, String>) {
        for (nth, pairs) in self.runs[nth_size].iter_mut().enumerate() {
            let sample = |measured: &Measured| Sample {
                values: Vec::from_iter(measured.values[nth].map(|value| (Metric::Value, value))),
                errors: measured.errors.clone(),
                ..Sample::default()
            };
            pairs.push(side, run.as_ref().map(sample).map_err(String::clone));
        }
    }

    /// Whether the runs pass. Only etcd may have errors, and only in an open loop (law 3).
    fn is_good(&self) -> bool {
        let is_good = |side| {
            let may_err = side == Side::Etcd && self.row.is_open_loop;
            let mut runs = self.runs.iter().flatten().flat_map(|pairs| pairs.of(side));
            runs.all(|run| run.as_ref().is_ok_and(|sample| may_err || sample.errors.is_empty()))
        };
        is_good(Side::Etcd) && is_good(Side::Holdfast)
    }
}

/// The names for `--rows`.
pub(crate) fn ids() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|row| row.id)
}

/// Measures both sides and prints the tables. Returns whether all runs passed.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let (objects, seconds) = if options.quick { QUICK } else { FULL };
    let (objects, seconds) =
        (options.objects.unwrap_or(objects), options.seconds.unwrap_or(seconds));
    let (rounds, turns) = (options.rounds.unwrap_or(1), options.turns.unwrap_or(1));
    let sizes = [objects / 10, objects];
    let mut machine = setting.machine();
    machine.push(("form", format!("{rounds} rounds of {turns} times {seconds} s a row")));
    let mut all = Vec::new();
    for members in options.member_counts() {
        let wanted = |row: &&Row| row.members.contains(&members) && is_named(row.id, &options.rows);
        let mut lines: Vec<_> =
            ROWS.iter().filter(wanted).map(|row| Line::new(row, members)).collect();
        if lines.is_empty() {
            continue;
        }
        for round in 0..rounds {
            for (nth_size, objects) in sizes.into_iter().enumerate() {
                let size = Size { members, objects, seconds };
                Round { round, turns, nth_size, size }.run(setting, &mut lines);
            }
        }
        all.extend(lines);
    }
    if all.is_empty() {
        return Err("none of these rows runs with this number of members".to_owned());
    }
    let text: String = all.iter().map(|line| table::text(line, sizes, &setting.disk)).collect();
    println!("{text}");
    write(options, "million.md", &(as_list(&machine) + &text))?;
    let rows = Value::from_iter(all.iter().map(|line| table::json(line, sizes)));
    let results = json!({ "machine": Value::from_iter(machine), "rows": rows });
    write(options, "million.json", &format!("{results:#}\n"))?;
    Ok(all.iter().all(Line::is_good))
}

struct Round {
    round: u32,
    turns: u32,
    nth_size: usize,
    size: Size,
}

impl Round {
    fn run(&self, setting: &Setting, lines: &mut [Line]) {
        let (Size { members, objects, .. }, nth) = (self.size, self.round + 1);
        setting.say(&format!("{objects} pods, members: {members}, round {nth}"));
        let mut sides = Vec::new();
        for server in setting.in_order(self.round) {
            setting.say(&format!("  loading {}", server.side.name()));
            sides.push((server.side, Store::load(server, self.size)));
        }
        for line in lines {
            for _ in 0..self.turns {
                for (side, store) in &mut sides {
                    let store = store.as_mut().map_err(|what| what.clone());
                    let run = store.and_then(|store| store.measure(line.row));
                    let words = in_words(line.row, &run);
                    setting.say(&format!("  {}, {}: {words}", line.row.id, side.name()));
                    line.push(self.nth_size, *side, &run);
                }
                sides.reverse();
            }
        }
    }
}

fn in_words(row: &Row, run: &Result<Measured, String>) -> String {
    let measured = match run {
        Ok(measured) => measured,
        Err(what) => return format!("failed: {what}"),
    };
    let values = row.quantities.iter().zip(&measured.values);
    let values =
        values.filter_map(|((id, _), value)| Some(format!("{id} {}", number_text((*value)?))));
    let errors = measured.errors.iter().map(|what| format!("ERROR {what}"));
    values.chain(errors).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::super::disk::Disk;
    use super::*;

    fn line(id: &str) -> Line {
        Line::new(ROWS.iter().find(|row| row.id == id).expect("a row of that name"), 1)
    }

    fn push(line: &mut Line, nth_size: usize, side: Side, value: f64, errors: &[&str]) {
        let values = vec![Some(value); line.row.quantities.len()];
        let errors = errors.iter().map(|what| (*what).to_owned()).collect();
        line.push(nth_size, side, &Ok(Measured { values, errors }));
    }

    #[test]
    fn only_etcd_may_return_errors_and_only_in_an_open_loop() {
        for (id, side, is_good) in [
            ("open", Side::Etcd, true),
            ("open", Side::Holdfast, false),
            ("closed", Side::Etcd, false),
        ] {
            let mut line = line(id);
            push(&mut line, 1, side, 1.0, &["2 x too slow"]);
            assert_eq!(line.is_good(), is_good, "{id}, {side:?}");
            line.push(0, side, &Err("it died".to_owned()));
            assert!(!line.is_good());
        }
    }

    #[test]
    fn a_side_with_errors_keeps_its_numbers_and_gets_no_ratio() {
        let mut line = line("open");
        push(&mut line, 0, Side::Etcd, 10.0, &[]);
        push(&mut line, 0, Side::Holdfast, 50.0, &[]);
        push(&mut line, 1, Side::Etcd, 7.0, &["2 x too slow"]);
        push(&mut line, 1, Side::Holdfast, 100.0, &[]);
        let text = table::text(&line, [10, 100], &Disk { name: String::new(), is_memory: false });
        let row = text.lines().find(|row| row.contains("operations a second")).expect("a row");
        let cells: Vec<_> = row.split('|').map(str::trim).skip(2).take(8).collect();
        assert_eq!(cells, ["10.0", "7.00", "–", "50.0", "100", "2.00x", "5.00x", "–"]);
        assert!(text.contains("- etcd, 100 pods: 2 x too slow"), "{text}");
    }
}
