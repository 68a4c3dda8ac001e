//! Writes the table as aligned Markdown, with three lines for each workload: etcd, Holdfast, and
//! their ratio.

use std::collections::BTreeSet;

use crate::compare::cluster::Side;
use crate::compare::outcome::{Kind, Line, Outcome};
use crate::compare::stats::{Metric, Summary};

/// The tables of an outcome: workloads, then facts (single numbers), then the cases where etcd is better.
pub(crate) fn text(outcome: &Outcome) -> String {
    let mut text = String::new();
    for members in BTreeSet::from_iter(outcome.lines.iter().map(|line| line.members)) {
        let lines = outcome.lines.iter().filter(|line| line.members == members);
        let (rows, facts): (Vec<_>, Vec<_>) =
            lines.partition(|line| matches!(line.kind, Kind::Row { .. }));
        if !rows.is_empty() {
            let head = [&["workload", ""][..], &Metric::COLUMNS.map(Metric::title), &["notes"]];
            let table =
                with_head(&head.concat(), rows.iter().flat_map(|it| three_lines(outcome, it)));
            text += &format!("\n## Workloads, members: {members}\n\n{table}");
        }
        if !facts.is_empty() {
            let head = ["what", "etcd", "holdfast", "ratio", "notes"];
            let table = with_head(&head, facts.iter().map(|line| fact_line(outcome, line)));
            text += &format!("\n## One number each, members: {members}\n\n{table}");
        }
    }
    let better = outcome.where_etcd_is_better();
    if !better.is_empty() {
        let doubt = outcome.doubt().map_or(String::new(), |doubt| format!(" ({doubt})"));
        text += &format!("\n## Where etcd was better{doubt}\n\n");
        text.extend(better.iter().map(|sentence| format!("- {sentence}\n")));
    }
    text
}

fn with_head(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let head = head.iter().map(|title| (*title).to_owned()).collect();
    align(&Vec::from_iter([head].into_iter().chain(rows)))
}

fn three_lines(outcome: &Outcome, line: &Line) -> Vec<Vec<String>> {
    let of_side = |side: Side, title: &str, notes: String| {
        let mut cells = vec![title.to_owned(), side.name().to_owned()];
        cells.extend(Metric::COLUMNS.map(|metric| value_text(line.pairs.summary(side, metric))));
        cells.push(notes);
        cells
    };
    let mut ratio = vec![String::new(), "ratio".to_owned()];
    ratio.extend(
        Metric::COLUMNS.map(|metric| ratio_or_dash(line.ratio(metric, &outcome.disk).ok())),
    );
    ratio.push(String::new());
    let notes = line.notes(&outcome.disk).join("; ");
    vec![of_side(Side::Etcd, &line.title, notes), of_side(Side::Holdfast, "", String::new()), ratio]
}

fn fact_line(outcome: &Outcome, line: &Line) -> Vec<String> {
    let value = |side| value_text(line.pairs.summary(side, Metric::Value));
    let ratio = ratio_or_dash(line.ratio(Metric::Value, &outcome.disk).ok());
    let notes = line.notes(&outcome.disk).join("; ");
    vec![line.title.clone(), value(Side::Etcd), value(Side::Holdfast), ratio, notes]
}

pub(crate) fn ratio_or_dash(ratio: Option<Summary>) -> String {
    ratio.as_ref().map_or("–".to_owned(), ratio_text)
}

/// A median, and its spread if there is one: `14919 ±6%`.
pub(crate) fn value_text(summary: Option<Summary>) -> String {
    let Some(summary) = summary else { return "–".to_owned() };
    let median = number_text(summary.median);
    match summary.spread() * 100.0 {
        spread if spread >= 0.5 => format!("{median} ±{spread:.0}%"),
        _ => median,
    }
}

/// A ratio as text: `7.53x`, or `1/12.3` if it is below 1. The lowest and the highest ratio of any
/// pair of runs follow. `~` means that this range includes 1.
fn ratio_text(ratio: &Summary) -> String {
    let mark = if ratio.says_nothing() { "~" } else { "" };
    let [median, low, high] = [ratio.median, ratio.low, ratio.high].map(times_text);
    if ratio.low < ratio.high { format!("{mark}{median} ({low}..{high})") } else { median }
}

fn times_text(ratio: f64) -> String {
    if ratio >= 1.0 {
        format!("{}x", number_text(ratio))
    } else {
        format!("1/{}", number_text(1.0 / ratio))
    }
}

/// Formats a number with about three significant digits.
pub(crate) fn number_text(number: f64) -> String {
    match number.abs() {
        100.0.. => format!("{number:.0}"),
        10.0.. => format!("{number:.1}"),
        _ => format!("{number:.2}"),
    }
}

/// A Markdown table with aligned columns. The first row is the head.
pub(in crate::compare) fn align(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |nth: usize| {
        let lengths = rows.iter().filter_map(|row| Some(row.get(nth)?.chars().count()));
        lengths.max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for (at, row) in rows.iter().enumerate() {
        for (cell, width) in row.iter().zip(&widths) {
            text += &format!("| {cell:<width$} ");
        }
        text += "|\n";
        if at == 0 {
            let rules = widths.iter().map(|width| format!("|{}", "-".repeat(width + 2)));
            text += &(rules.collect::<String>() + "|\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::disk::Disk;
    use crate::compare::rows::Fact;
    use crate::compare::stats::{Pairs, Sample};

    fn runs(values: &[f64]) -> Vec<crate::compare::stats::Run> {
        let run = |value: &f64| {
            let values = vec![(Metric::Throughput, *value), (Metric::Value, *value)];
            Ok(Sample { values, ..Sample::default() })
        };
        values.iter().map(run).collect()
    }

    fn outcome(is_memory: bool) -> Outcome {
        let pairs = Pairs { etcd: runs(&[100.0, 110.0]), holdfast: runs(&[1000.0, 880.0]) };
        let line = |kind, id: &'static str| Line {
            id,
            title: id.to_owned(),
            members: 1,
            kind,
            pairs: pairs.clone(),
        };
        let lines = vec![
            line(Kind::Row { paced: false, null: None }, "put"),
            line(Kind::Fact(Fact::Load), "load"),
        ];
        let disk = Disk { name: "tmpfs".to_owned(), is_memory };
        Outcome { machine: Vec::new(), disk, lines }
    }

    #[test]
    fn a_ratio_is_written_as_a_factor_or_a_fraction_with_its_range() {
        let ratio = |median, low, high| ratio_text(&Summary { median, low, high });
        assert_eq!(ratio(7.526, 7.526, 7.526), "7.53x");
        assert_eq!(ratio(0.0813, 0.08, 0.1), "1/12.3 (1/12.5..1/10.0)");
        assert_eq!(ratio(1.0, 0.5, 2.0), "~1.00x (1/2.00..2.00x)");
        let summary = Summary { median: 14919.0, low: 14000.0, high: 15000.0 };
        assert_eq!(value_text(Some(summary)), "14919 ±3%");
    }

    #[test]
    fn all_lines_of_the_table_have_the_same_width() {
        let text = text(&outcome(false));
        assert!(text.contains("| 9.00x (8.00x..10.0x) |"), "{text}");
        let table: Vec<_> = text.lines().filter(|line| line.starts_with('|')).collect();
        let widths: Vec<_> = table[..5].iter().map(|line| line.chars().count()).collect();
        assert!(widths.iter().all(|width| *width == widths[0]), "{text}");
    }

    #[test]
    fn on_a_memory_file_system_the_table_shows_numbers_but_no_ratio() {
        let text = text(&outcome(true));
        assert!(text.contains("no ratio: the data is on tmpfs, a memory file system"), "{text}");
        assert!(text.contains("1000") || text.contains("940"), "{text}");
        assert!(!text.contains("9.00x"), "{text}");
    }
}
