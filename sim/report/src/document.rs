//! The parts of the HTML page, from top to bottom: verdict, findings (broken laws), chart of the
//! whole run, tables.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest, Sha256};

use crate::axis::Axis;
use crate::page::{Finding, Operation, Outcome, Page};
use crate::text::{self, LONG, SHORT};
use crate::{lanes, latency};

const STYLE: &str = include_str!("style.css");

const FINDINGS_MAX: usize = 10;
const CITED_MAX: usize = 40;
const FACTS_MAX: usize = 100;
const FAULTS_LISTED_MAX: usize = 500;
const SLOWEST_LISTED: usize = 20;
const OPERATIONS_LISTED_MAX: usize = 1000;
/// The most role bars, and the most fault bars, in the run's chart and in a broken law's chart.
const RUN_BARS_MAX: usize = 3000;
const FINDING_BARS_MAX: usize = 200;

pub(crate) fn document(page: &Page) -> String {
    let title = text::line(&page.title, LONG);
    // The content security policy allows this one style sheet and nothing else.
    let style_hash = BASE64_STANDARD.encode(Sha256::digest(STYLE));
    let shown = &page.findings[..page.findings.len().min(FINDINGS_MAX)];
    let body = [
        verdict(page),
        shown.iter().map(|one| finding(one, page)).collect(),
        text::left_out(page.findings.len() - shown.len(), "further finding"),
        whole_run(page, shown),
        facts(page),
        fault_list(page),
        slowest(page),
        operation_list(page),
    ];
    format!(
        "<!DOCTYPE html>\n<html lang='en'><head><meta charset='utf-8'>\n\
         <meta http-equiv='Content-Security-Policy' content=\"default-src 'none'; \
         style-src 'sha256-{style_hash}'; base-uri 'none'; form-action 'none'\">\n\
         <meta name='viewport' content='width=device-width, initial-scale=1'>\n\
         <title>{title}</title>\n<style>{STYLE}</style></head>\n\
         <body><h1>{title}</h1>\n{}</body></html>\n",
        body.concat()
    )
}

fn verdict(page: &Page) -> String {
    let verdict = match page.findings.len() {
        0 => "<b class='verdict passed'>No findings</b>".to_owned(),
        count => format!("<b class='verdict'>{}</b>", text::counted(count, "finding")),
    };
    let outcomes = Outcome::ALL.map(|outcome| {
        let count = page.operations.iter().filter(|one| one.outcome == outcome).count();
        format!("{} {}", text::number(count), outcome.name())
    });
    let mut html = format!(
        "<p>{verdict} {}, {}, {} ({})</p>\n",
        text::counted(page.members.len(), "member"),
        text::counted(page.faults.len(), "fault"),
        text::counted(page.operations.len(), "operation"),
        outcomes.join(", ")
    );
    if !page.repeat.is_empty() {
        html +=
            &format!("<p>To repeat the run: <code>{}</code></p>\n", text::paragraph(&page.repeat));
    }
    html
}

fn finding(finding: &Finding, page: &Page) -> String {
    let cited = cited(finding);
    let when = finding.at.map(|at| format!(" <small>at {}</small>", text::moment(at)));
    let mut html = format!(
        "<section class='finding'><h2>Failed check: {}{}</h2>\n<p class='explanation'>{}</p>\n",
        text::line(&finding.law, LONG),
        when.unwrap_or_default(),
        text::paragraph(&finding.explanation)
    );
    html += &operation_table(cited.iter());
    html += &text::left_out(finding.operations.len() - cited.len(), "further operation");
    if !cited.is_empty() || finding.at.is_some() {
        let axis = Axis::covering(cited.iter().flat_map(ends), finding.at.as_slice());
        html += &chart(&[
            axis.scale(),
            lanes::operations(cited, &axis),
            lanes::roles(page, &axis, FINDING_BARS_MAX),
            lanes::faults(page, &axis, FINDING_BARS_MAX),
        ]);
    }
    html + "</section>\n"
}

fn cited(finding: &Finding) -> &[Operation] {
    &finding.operations[..finding.operations.len().min(CITED_MAX)]
}

fn ends(operation: &Operation) -> [Duration; 2] {
    [operation.begin, operation.end]
}

fn whole_run(page: &Page, findings: &[Finding]) -> String {
    let cited: Vec<&Operation> = findings.iter().flat_map(cited).collect();
    let marks: Vec<Duration> = findings.iter().filter_map(|finding| finding.at).collect();
    let roles = page.members.iter().flat_map(|member| &member.roles);
    let times = (page.operations.iter().chain(cited.iter().copied()).flat_map(ends))
        .chain(roles.flat_map(|span| [span.begin, span.end]))
        .chain(page.faults.iter().flat_map(|fault| [fault.begin, fault.end]));
    let axis = Axis::covering(times, &marks);
    let mut rows = vec![
        axis.scale(),
        lanes::roles(page, &axis, RUN_BARS_MAX),
        lanes::faults(page, &axis, RUN_BARS_MAX),
    ];
    if !page.operations.is_empty() {
        rows.push(latency::rate(&page.operations, &axis));
        rows.push(latency::latencies(&page.operations, &cited, &axis));
    }
    let legend = if marks.is_empty() { "" } else { " <small>a red line marks a finding</small>" };
    format!("<section><h2>The whole run{legend}</h2>\n{}</section>\n", chart(&rows))
}

fn chart(rows: &[String]) -> String {
    format!("<div class='chart'>\n{}</div>\n", rows.concat())
}

fn facts(page: &Page) -> String {
    if page.facts.is_empty() {
        return String::new();
    }
    let facts = page.facts.iter().take(FACTS_MAX).map(|(name, value)| {
        format!("<dt>{}</dt><dd>{}</dd>\n", text::line(name, SHORT), text::line(value, LONG))
    });
    format!(
        "<section><h2>Settings and totals</h2>\n<dl>{}</dl>{}</section>\n",
        facts.collect::<String>(),
        text::left_out(page.facts.len().saturating_sub(FACTS_MAX), "further line")
    )
}

fn fault_list(page: &Page) -> String {
    let mut faults: Vec<_> = page.faults.iter().collect();
    faults.sort_by_key(|fault| fault.begin);
    let rows = faults.iter().take(FAULTS_LISTED_MAX).map(|fault| {
        format!(
            "<tr><td>{}</td><td>{}</td><td>{}</td><td class='wide'>{}</td></tr>\n",
            text::moment(fault.begin),
            text::length(fault.end.saturating_sub(fault.begin)),
            text::line(&fault.kind, SHORT),
            text::line(&fault.text, LONG)
        )
    });
    let table = table(&["begin", "length", "kind", "fault"], rows.collect());
    let missing = text::left_out(faults.len().saturating_sub(FAULTS_LISTED_MAX), "later fault");
    folded("The faults in order", &(table + &missing))
}

fn slowest(page: &Page) -> String {
    let sorted = latency::slowest_first(page.operations.iter());
    folded("The slowest operations", &operation_table(sorted.into_iter().take(SLOWEST_LISTED)))
}

/// Lists the last operations of the run, because a violation usually ends the run.
fn operation_list(page: &Page) -> String {
    let mut operations: Vec<_> = page.operations.iter().collect();
    operations.sort_by_key(|operation| operation.begin);
    let earlier = operations.len().saturating_sub(OPERATIONS_LISTED_MAX);
    let table = operation_table(operations.into_iter().skip(earlier));
    folded("The operations in order", &(text::left_out(earlier, "earlier operation") + &table))
}

fn operation_table<'a>(operations: impl Iterator<Item = &'a Operation>) -> String {
    let rows = operations.zip(1..).map(|(operation, number)| {
        format!(
            "<tr><td><b class='number'>{number}</b></td><td>{}</td><td>{}</td><td>{}</td>\
             <td>{}</td><td>{}</td><td>{}</td><td class='wide data'>{}</td></tr>\n",
            text::line(&operation.client, SHORT),
            text::line(&operation.member, SHORT),
            text::moment(operation.begin),
            text::moment(operation.end),
            text::length(operation.latency()),
            lanes::key(operation.outcome.name()),
            text::data(&operation.text, LONG)
        )
    });
    let heads = ["", "client", "member", "begin", "end", "latency", "outcome", "operation"];
    table(&heads, rows.collect())
}

fn table(heads: &[&str], rows: String) -> String {
    if rows.is_empty() {
        return rows;
    }
    format!("<table><tr><th>{}</th></tr>\n{rows}</table>\n", heads.join("</th><th>"))
}

fn folded(summary: &str, content: &str) -> String {
    if content.is_empty() {
        return String::new();
    }
    format!("<details><summary>{summary}</summary>\n{content}</details>\n")
}
