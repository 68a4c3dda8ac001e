//! The rows of a chart that show all operations: their latency, and how many succeeded.
//!
//! The slowest operations of each outcome are drawn singly, with a tooltip. The others are thinned
//! out on a grid: operations with the same outcome in the same cell share one dot. So every
//! operation has a dot at its place, and the number of dots is bounded.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::axis::Axis;
use crate::lanes;
use crate::page::{Operation, Outcome};
use crate::text::{self, SHORT};

const HEIGHT: u32 = 220;
const GRID_COLUMNS: usize = 400;
const CELL_HEIGHT: u32 = 4;
/// The most operations of each outcome that are drawn individually.
const SINGLE_MAX: usize = 400;
const RATE_COLUMNS: usize = 200;
const RATE_HEIGHT: u32 = 48;

/// The logarithmic latency scale. Its ends are powers of ten, in seconds.
struct Scale {
    lowest: i32,
    highest: i32,
}

impl Scale {
    fn covering<'a>(operations: impl Iterator<Item = &'a Operation> + Clone) -> Scale {
        let latencies = operations.map(Operation::latency);
        let lowest = exponent(latencies.clone().min().unwrap_or_default()).floor() as i32;
        let highest = exponent(latencies.max().unwrap_or_default()).ceil() as i32;
        Scale { lowest, highest: highest.max(lowest + 1) }
    }

    fn y(&self, latency: Duration) -> u32 {
        let share =
            (f64::from(self.highest) - exponent(latency)) / f64::from(self.highest - self.lowest);
        10 + (share * f64::from(HEIGHT - 20)).round() as u32
    }

    /// The labels and the grid lines of the scale, as SVG.
    fn grid(&self) -> (String, String) {
        let decades = (self.lowest..=self.highest).map(|power| {
            let latency = Duration::from_secs_f64(10_f64.powi(power));
            let (y, label) = (self.y(latency), text::length(latency));
            (
                format!("<text x='100%' y='{}' text-anchor='end'>{label}</text>", y + 4),
                format!("<line class='grid' x2='100%' y1='{y}' y2='{y}'/>"),
            )
        });
        decades.collect()
    }
}

/// Latencies below a microsecond, or above a day, lie at the ends of the scale.
fn exponent(latency: Duration) -> f64 {
    latency.as_secs_f64().log10().clamp(-6.0, 5.0)
}

/// The latency of each operation, at the time of its request. `cited` operations get a ring.
pub(crate) fn latencies(operations: &[Operation], cited: &[&Operation], axis: &Axis) -> String {
    let scale = Scale::covering(operations.iter().chain(cited.iter().copied()));
    let (labels, mut shapes) = scale.grid();
    let mut thinned = 0;
    for outcome in Outcome::ALL {
        let sorted = slowest_first(operations.iter().filter(|one| one.outcome == outcome));
        let (single, rest) = sorted.split_at(sorted.len().min(SINGLE_MAX));
        thinned += rest.len();
        shapes += &cloud(rest, outcome, axis, &scale);
        shapes.extend(single.iter().map(|one| dot(one, outcome.name(), axis, &scale)));
    }
    shapes.extend(cited.iter().map(|one| dot(one, "cited", axis, &scale)));
    let mut legend: String = Outcome::ALL.map(|outcome| lanes::key(outcome.name())).concat();
    if !cited.is_empty() {
        legend += "<span><i class='cited'></i>part of a finding</span>";
    }
    let row = axis.row(&format!("<svg height='{HEIGHT}'>{labels}</svg>"), HEIGHT, &shapes);
    let mut html = format!("<h4>Latency, at the time of the request {legend}</h4>\n{row}");
    if thinned > 0 {
        html += &format!(
            "<p class='note'>The {SINGLE_MAX} slowest operations of each outcome have a dot and a \
             tooltip of their own. The other {} share dots where they lie close together.</p>\n",
            text::number(thinned)
        );
    }
    html
}

pub(crate) fn slowest_first<'a>(all: impl Iterator<Item = &'a Operation>) -> Vec<&'a Operation> {
    let mut sorted: Vec<&Operation> = all.collect();
    sorted.sort_by_key(|operation| Reverse(operation.latency()));
    sorted
}

fn dot(operation: &Operation, class: &str, axis: &Axis, scale: &Scale) -> String {
    let (x, y) = (axis.percent(operation.begin), scale.y(operation.latency()));
    let radius = match class {
        "cited" => 7.0,
        "ok" => 1.5,
        _ => 2.5,
    };
    format!(
        "<circle class='{class}' cx='{x:.2}%' cy='{y}' r='{radius}'>\
         <title>{} to {}, {}: {}</title></circle>",
        text::line(&operation.client, SHORT),
        text::line(&operation.member, SHORT),
        text::length(operation.latency()),
        text::data(&operation.text, SHORT),
    )
}

/// One dot for each cell of the grid that has an operation. A dot is a line of length zero.
fn cloud(operations: &[&Operation], outcome: Outcome, axis: &Axis, scale: &Scale) -> String {
    let mut cells = BTreeSet::new();
    let dots = operations.iter().filter_map(|operation| {
        let y = scale.y(operation.latency());
        let is_first = cells.insert((axis.column(operation.begin, GRID_COLUMNS), y / CELL_HEIGHT));
        is_first.then(|| format!("M{:.0} {y}h0", axis.percent(operation.begin) * 10.0))
    });
    let path = format!("<path class='cloud {}' d='{}'/>", outcome.name(), dots.collect::<String>());
    stretched(1000, HEIGHT, &path)
}

/// The successful operations per second, at the time of their answers. A gap is an outage.
pub(crate) fn rate(operations: &[Operation], axis: &Axis) -> String {
    let mut counts = [0_usize; RATE_COLUMNS];
    for operation in operations.iter().filter(|operation| operation.outcome == Outcome::Ok) {
        counts[axis.column(operation.end, RATE_COLUMNS)] += 1;
    }
    let most = counts.into_iter().max().unwrap_or_default();
    let steps = counts.map(|count| {
        let height = (count * RATE_HEIGHT as usize).div_ceil(most.max(1));
        format!("V{}h1", RATE_HEIGHT as usize - height)
    });
    let path = format!("<path class='ok' d='M0 {RATE_HEIGHT}{}V{RATE_HEIGHT}'/>", steps.concat());
    let peak = text::number(((most * RATE_COLUMNS) as f64 / axis.seconds()).round() as usize);
    let shapes = stretched(RATE_COLUMNS, RATE_HEIGHT, &path);
    let row = axis.row(&format!("0 to {peak}"), RATE_HEIGHT, &shapes);
    format!("<h4>Successful operations per second</h4>\n{row}")
}

/// An SVG path cannot use percentages, so its `width` units are stretched over the row.
fn stretched(width: usize, height: u32, path: &str) -> String {
    format!("<svg viewBox='0 0 {width} {height}' preserveAspectRatio='none'>{path}</svg>")
}
