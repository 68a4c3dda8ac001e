//! Writes the results of `compare million` as Markdown and as JSON.
//!
//! A row gets a table with a line for each quantity. The columns show each side with both numbers
//! of pods, the growth from the smaller number to the larger, and Holdfast's value divided by
//! etcd's. A run with errors keeps its values, but no ratio is computed from it.

use serde_json::{Value, json};

use super::super::cluster::Side;
use super::super::disk::Disk;
use super::super::stats::{Metric, Pairs, Run, Summary};
use super::Line;
use crate::compare::render::table::{align, ratio_or_dash, value_text};

const SIDES: [Side; 2] = [Side::Etcd, Side::Holdfast];

/// The table of a row, and its errors. `sizes` are the two numbers of pods.
pub(super) fn text(line: &Line, sizes: [u64; 2], disk: &Disk) -> String {
    let mut head = vec![String::new()];
    for side in SIDES {
        head.extend(sizes.map(|size| format!("{} {size}", side.name())));
        head.push("growth".to_owned());
    }
    head.extend(sizes.map(|size| format!("holdfast / etcd {size}")));
    let mut rows = vec![head];
    for (nth, (_, title)) in line.row.quantities.iter().enumerate() {
        let both = [&line.runs[0][nth], &line.runs[1][nth]];
        let mut cells = vec![(*title).to_owned()];
        for side in SIDES {
            cells.extend(both.map(|pairs| value_text(pairs.summary(side, Metric::Value))));
            cells.push(ratio_or_dash(growth(both, side)));
        }
        cells.extend(both.map(|pairs| ratio_or_dash(pairs.ratio(Metric::Value, disk).ok())));
        rows.push(cells);
    }
    let mut text =
        format!("\n## {}; members: {}\n\n{}", line.row.title, line.members, align(&rows));
    let errors = errors(line, sizes);
    if !errors.is_empty() {
        text.push('\n');
        text.extend(errors.iter().map(|what| format!("- {what}\n")));
    }
    text
}

/// How a side's value grows from a tenth of the pods to all pods, as a ratio of runs of the same
/// round. `None` if a run had errors.
fn growth([small, large]: [&Pairs; 2], side: Side) -> Option<Summary> {
    let value = |run: &Run| {
        let sample = run.as_ref().ok().filter(|sample| sample.errors.is_empty())?;
        sample.get(Metric::Value).filter(|value| *value > 0.0)
    };
    let runs = small.of(side).iter().zip(large.of(side));
    let ratios: Option<Vec<_>> =
        runs.map(|(small, large)| Some(value(large)? / value(small)?)).collect();
    Summary::of(ratios?)
}

fn errors(line: &Line, sizes: [u64; 2]) -> Vec<String> {
    let mut all = Vec::new();
    for (size, quantities) in sizes.iter().zip(&line.runs) {
        for side in SIDES {
            // All quantities of a run carry the same errors.
            for run in quantities[0].of(side) {
                let errors = match run {
                    Ok(sample) => sample.errors.clone(),
                    Err(what) => vec![format!("failed: {what}")],
                };
                all.extend(
                    errors.iter().map(|what| format!("{}, {size} pods: {what}", side.name())),
                );
            }
        }
    }
    all
}

/// Every run of a row. A value that was not measured is null.
pub(super) fn json(line: &Line, sizes: [u64; 2]) -> Value {
    let value = |run: &Run| run.as_ref().ok().and_then(|run| run.get(Metric::Value));
    let mut series = Vec::new();
    for (size, quantities) in sizes.iter().zip(&line.runs) {
        for side in SIDES.into_iter().filter(|side| !quantities[0].of(*side).is_empty()) {
            let values = line.row.quantities.iter().zip(quantities);
            let values: Value = values
                .map(|((id, _), pairs)| (*id, Value::from_iter(pairs.of(side).iter().map(value))))
                .collect();
            series.push(json!({ "side": side.name(), "objects": size, "values": values }));
        }
    }
    json!({ "id": line.row.id, "members": line.members, "series": series, "errors": errors(line, sizes) })
}
