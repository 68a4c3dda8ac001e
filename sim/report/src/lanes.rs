//! The rows of a chart that show spans of time: roles, faults, and the operations that break a law.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::axis::Axis;
use crate::page::{Operation, Outcome, Page, Role};
use crate::text::{self, LONG, SHORT};

const ROWS_MAX: usize = 64;
const ROW_HEIGHT: u32 = 24;

struct Bar {
    begin: Duration,
    end: Duration,
    class: &'static str,
    /// The label, as HTML.
    label: String,
}

/// One row for each member, with a legend of the roles that occur.
pub(crate) fn roles(page: &Page, axis: &Axis, bars_max: usize) -> String {
    let mut seen = BTreeSet::new();
    let mut rows = Vec::new();
    for member in &page.members {
        let spans = member.roles.iter().filter(|span| axis.overlaps(span.begin, span.end));
        let bars = spans.map(|span| {
            seen.insert(span.role);
            let class = role_name(span.role);
            let label = span.term.map_or(class.to_owned(), |term| format!("{class}, term {term}"));
            Bar { begin: span.begin, end: span.end, class, label }
        });
        rows.push((member.name.as_str(), bars.collect()));
    }
    let legend: String = seen.into_iter().map(|role| key(role_name(role))).collect();
    group(&format!("Members {legend}"), rows, axis, bars_max)
}

pub(crate) fn faults(page: &Page, axis: &Axis, bars_max: usize) -> String {
    let mut rows: BTreeMap<&str, Vec<Bar>> = BTreeMap::new();
    for fault in page.faults.iter().filter(|fault| axis.overlaps(fault.begin, fault.end)) {
        let label = text::line(&fault.text, SHORT);
        let bar = Bar { begin: fault.begin, end: fault.end, class: "fault", label };
        rows.entry(&fault.kind).or_default().push(bar);
    }
    group("Faults", rows.into_iter().collect(), axis, bars_max)
}

/// One row for each operation that is cited for a broken law.
pub(crate) fn operations(operations: &[Operation], axis: &Axis) -> String {
    let rows = operations.iter().zip(1..).map(|(operation, number)| {
        let (x, width) = axis.place(operation.begin, operation.end);
        let class = operation.outcome.name();
        let mut shapes = format!(
            "<rect class='{class}' x='{x:.2}%' y='2' width='{width:.2}%' height='10' rx='2'/>"
        );
        if operation.outcome == Outcome::Unknown {
            shapes += &format!("<line class='open' x1='{x:.2}%' x2='100%' y1='7' y2='7'/>");
        }
        let client = text::line(&operation.client, SHORT);
        // Text in SVG cannot wrap, so the label has a row of its own above the bar.
        let label = text::data(&operation.text, LONG);
        let name = format!("<div><b class='number'>{number}</b> {client}</div>");
        format!("{name}<p class='data'>{label}</p>\n{}", axis.row("", 16, &shapes))
    });
    rows.collect()
}

/// An entry of a legend.
pub(crate) fn key(class: &str) -> String {
    format!("<span><i class='{class}'></i>{class}</span> ")
}

/// Draws rows under a heading. If a row has too many bars, only the longest are drawn.
fn group(heading: &str, mut rows: Vec<(&str, Vec<Bar>)>, axis: &Axis, bars_max: usize) -> String {
    rows.retain(|(_, bars)| !bars.is_empty());
    if rows.is_empty() {
        return String::new();
    }
    let rows_missing = rows.len().saturating_sub(ROWS_MAX);
    rows.truncate(ROWS_MAX);
    let share = bars_max / rows.len();
    let mut bars_missing = 0;
    let mut html = format!("<h4>{heading}</h4>\n");
    for (name, mut bars) in rows {
        // Short bars are drawn last, so that long ones do not hide them.
        bars.sort_by_key(|bar| Reverse(bar.end.saturating_sub(bar.begin)));
        bars_missing += bars.len().saturating_sub(share);
        let shapes: String = bars.iter().take(share).map(|bar| shape(bar, axis)).collect();
        html += &axis.row(&text::line(name, SHORT), ROW_HEIGHT, &shapes);
    }
    html + &text::left_out(bars_missing, "short span") + &text::left_out(rows_missing, "row")
}

fn shape(bar: &Bar, axis: &Axis) -> String {
    let Bar { class, label, .. } = bar;
    let (x, width) = axis.place(bar.begin, bar.end);
    let (begin, end) = (text::moment(bar.begin), text::moment(bar.end.max(bar.begin)));
    // The caption is HTML, because SVG cannot cut text with an ellipsis. The tooltip has the full text.
    let caption = match width < 5.0 {
        true => String::new(),
        false => format!("<foreignObject width='100%' height='20'><p>{label}</p></foreignObject>"),
    };
    format!(
        "<svg class='bar {class}' x='{x:.2}%' y='2' width='{width:.2}%' height='20'>\
         <title>{label}: {begin} to {end}</title><rect width='100%' height='20'/>{caption}</svg>"
    )
}

/// The role's name on the HTML page, which is also its class in the style sheet.
fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Paused => "paused",
        Role::Down => "down",
        Role::Unknown => "unreachable",
    }
}
