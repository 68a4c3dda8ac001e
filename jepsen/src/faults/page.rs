//! Describes a round for the crate `holdfast-report`, which writes the HTML page, and as plain text.

use holdfast_report::{self as report, Finding, Page};

use super::checkers::{Anomaly, Checker};
use super::history::{Call, Operation, Outcome};
use super::kinds::names;
use super::plan::Plan;
use super::programs::Program;
use super::round::Record;

pub(super) fn page(plan: &Plan, program: &Program, record: &Record, repeat: String) -> Page {
    let judged = record.judged.iter().map(|(checker, count)| format!("{checker} {count}"));
    let facts = [
        ("program", program.side.name().to_owned()),
        ("plan", plan.to_string()),
        ("workloads", names(&plan.workloads).replace(',', ", ")),
        ("operations judged", Vec::from_iter(judged).join(", ")),
    ];
    let breakdown = record.breakdown.iter().map(|(at, text)| Finding {
        law: "No member ends by itself, and a healed cluster serves.".to_owned(),
        explanation: text.clone(),
        at: Some(*at),
        operations: Vec::new(),
    });
    // Events and caches are not requests, so they have no latency.
    let all = record.histories.iter().flatten();
    let requests = all.filter(|is| !matches!(is.call, Call::Watch { .. } | Call::Cache { .. }));
    Page {
        title: format!("Faults on real processes, seed {}", plan.seed),
        repeat,
        facts: facts.map(|(name, value)| (name.to_owned(), value)).to_vec(),
        members: record.members.clone(),
        faults: record.injected.clone(),
        operations: requests.map(operation).collect(),
        findings: record.anomalies.iter().map(|(_, is)| is.clone()).chain(breakdown).collect(),
    }
}

pub(super) fn finding(checker: &Checker, anomaly: &Anomaly, history: &[Operation]) -> Finding {
    let mut operations =
        Vec::from_iter(anomaly.operations.iter().map(|at| operation(&history[*at])));
    operations.sort_by_key(|operation| operation.begin);
    Finding {
        law: checker.law.to_owned(),
        explanation: format!("{}: {}", checker.name, anomaly.text),
        at: operations.iter().map(|operation| operation.end).max(),
        operations,
    }
}

/// Describes each checker's first anomaly with its operations, and any failure of the cluster itself.
pub(crate) fn findings_as_text(record: &Record) -> Vec<String> {
    const OPERATIONS_MAX: usize = 12;
    let mut firsts = Vec::from_iter(&record.anomalies);
    firsts.dedup_by_key(|(checker, _)| *checker);
    let mut lines = Vec::new();
    for (_, finding) in firsts {
        lines.push(format!("  {}", finding.explanation));
        let operations = finding.operations.iter().take(OPERATIONS_MAX);
        lines.extend(operations.map(|operation| format!("    {:.400}", line(operation))));
    }
    lines.extend(record.breakdown.iter().map(|(at, text)| format!("  at {at:.1?}: {text}")));
    lines
}

/// All faults and operations in the order of time. The HTML page shows only a sample of them.
pub(crate) fn history_as_text(record: &Record) -> String {
    let faults = record.injected.iter().map(|fault| {
        let (begin, end) = (fault.begin.as_secs_f64(), fault.end.as_secs_f64());
        (fault.begin, format!("{begin:.4}..{end:.4} s, fault {}: {}", fault.kind, fault.text))
    });
    let operations = record.histories.iter().flatten().map(|is| (is.began, line(&operation(is))));
    let mut lines = Vec::from_iter(faults.chain(operations));
    lines.sort();
    lines.into_iter().map(|(_, line)| line + "\n").collect()
}

fn line(operation: &report::Operation) -> String {
    let report::Operation { begin, end, client, member, text, .. } = operation;
    let (begin, end, text) =
        (begin.as_secs_f64(), end.as_secs_f64(), String::from_utf8_lossy(text));
    format!("{begin:.4}..{end:.4} s, {client} at {member}: {text}")
}

fn operation(operation: &Operation) -> report::Operation {
    report::Operation {
        begin: operation.began,
        end: operation.ended,
        outcome: match operation.outcome {
            Outcome::Answered(_) => report::Outcome::Ok,
            Outcome::Refused(_) => report::Outcome::Failed,
            Outcome::Unknown(_) => report::Outcome::Unknown,
        },
        client: format!("client {}", operation.client),
        member: format!("m{}", operation.member + 1),
        text: format!("{} → {}", operation.call, operation.outcome).into_bytes(),
    }
}
