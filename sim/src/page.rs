//! Describes a run of either simulator as an HTML page.
//!
//! Runs are deterministic, so they need not keep an HTML page in case they fail. The program
//! repeats the seed with a [`PageWanted`] instead.
//!
//! Worked example: K1 reports that request 310, a read of `k/3`, has got an old state. The HTML
//! page shows this request after the last three acknowledged writes of `k/3`.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::api::query::{AnswerBody, OpAnswer, Query, Write};
use holdfast_core::api::request::{Txn, TxnOp};
use holdfast_report::{Finding, Operation, Page};

use crate::clients::history::{Outcome, Record};
use crate::clients::pair::Pair;
use crate::hardware::clock::Moment;
use crate::laws::verifier::Verifier;
use crate::laws::{Violation, statement, title};

/// The most related requests that a violation's report shows, besides the one that broke the law.
const RELATED_MAX: usize = 3;

/// The text of a request shows at most this many bytes of a value, and this many pairs of an answer.
const VALUE_BYTES_MAX: usize = 16;
const PAIRS_MAX: usize = 3;

thread_local!(static WANTED: RefCell<Option<PageWanted>> = const { RefCell::new(None) });

/// A slot that receives the HTML page of a seed.
#[derive(Clone, Default)]
pub struct PageWanted(Arc<Mutex<Option<Page>>>);

impl PageWanted {
    /// Asks for the HTML page of the seed that this thread is going to run.
    pub(crate) fn of_this_thread(&self) {
        WANTED.set(Some(self.clone()));
    }

    /// The HTML page, once the seed has run.
    pub fn take(&self) -> Option<Page> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Makes the HTML page of a finished run, if it is wanted. A seed may run several clusters. The
/// page shows the first cluster that breaks a law, or else the first cluster.
pub fn offer(verifier: &Verifier, end: Moment) {
    let Some(PageWanted(wanted)) = WANTED.with_borrow(Clone::clone) else { return };
    let mut wanted = wanted.lock().unwrap_or_else(PoisonError::into_inner);
    let has_failed = verifier.violation().is_some();
    if wanted.as_ref().is_none_or(|kept| has_failed && kept.findings.is_empty()) {
        *wanted = Some(page(verifier, end));
    }
}

fn page(verifier: &Verifier, end: Moment) -> Page {
    let (timeline, records) = (verifier.timeline(), verifier.history().records());
    let (mut members, mut faults) = (timeline.members.clone(), timeline.faults.clone());
    let last_roles = members.iter_mut().filter_map(|member| member.roles.last_mut());
    last_roles.for_each(|span| span.end = time(end));
    faults.iter_mut().for_each(|fault| fault.end = fault.end.min(time(end)));
    let operations = (0..records.len()).map(|number| operation(number, &records[number], end));
    let findings = verifier.violation().map(|violation| finding(verifier, violation));
    let (operations, findings) = (operations.collect(), findings.into_iter().collect());
    let mut clients = "Many requests fail by design, such as for a missing permission.".to_owned();
    if let Some(quiet) = timeline.quiet.map(|quiet| time(quiet).as_secs_f64()) {
        clients += &format!(
            " Clients stop at {quiet:.1} s. The run goes on until all leases have expired."
        );
    }
    let facts = vec![("clients".to_owned(), clients)];
    Page { facts, members, faults, operations, findings, ..Page::default() }
}

fn time(moment: Moment) -> Duration {
    moment.since(Moment(0))
}

/// Describes a violation. If no request has caused it, the description lists the last acknowledged writes.
fn finding(verifier: &Verifier, violation: &Violation) -> Finding {
    let records = verifier.history().records();
    let culprit = verifier.culprit().map(|op| op.0);
    let wanted = culprit.map(|number| keys(&records[number].query)).filter(|all| !all.is_empty());
    let is_related = |number: &usize| {
        let Record { query, outcome, .. } = &records[*number];
        let Outcome::Answered(answer) = outcome else { return false };
        let has_written = match &answer.body {
            AnswerBody::Txn(txn) => txn.ops.iter().any(|op| !matches!(op, OpAnswer::Range(..))),
            body => matches!(body, AnswerBody::Put(_) | AnswerBody::DeleteRange(_)),
        };
        let meets = |(one, other): (&KeyRange, &KeyRange)| {
            one.contains(&other.start) || other.contains(&one.start)
        };
        let is_near = |own: &KeyRange| {
            wanted.as_ref().is_none_or(|all| all.iter().any(|other| meets((own, other))))
        };
        has_written && Some(*number) != culprit && keys(query).iter().any(is_near)
    };
    let mut shown: Vec<usize> =
        (0..records.len()).rev().filter(is_related).take(RELATED_MAX).chain(culprit).collect();
    shown.sort_unstable();
    Finding {
        law: format!("{}: {}", title(violation.checker), statement(violation.checker)),
        explanation: violation.what.clone(),
        at: Some(time(violation.at)),
        operations: shown.into_iter().map(|n| operation(n, &records[n], violation.at)).collect(),
    }
}

fn keys(query: &Query) -> Vec<KeyRange> {
    fn of_txn(txn: &Txn) -> Vec<KeyRange> {
        let of_op = |op: &TxnOp| match op {
            TxnOp::Range(range) => vec![range.keys.clone()],
            TxnOp::Put(put) => vec![KeyRange::single(put.key.clone())],
            TxnOp::DeleteRange(removal) => vec![removal.keys.clone()],
            TxnOp::Txn(inner) => of_txn(inner),
        };
        txn.success.iter().chain(&txn.failure).flat_map(of_op).collect()
    }
    match query {
        Query::Range(range) => vec![range.keys.clone()],
        Query::Write(Write::Put(put)) => vec![KeyRange::single(put.key.clone())],
        Query::Write(Write::DeleteRange(removal)) => vec![removal.keys.clone()],
        Query::Txn(txn) => of_txn(txn),
        _ => Vec::new(),
    }
}

fn operation(number: usize, record: &Record, end: Moment) -> Operation {
    let (outcome, result) = match &record.outcome {
        Outcome::Answered(answer) => {
            let text = format!("{}revision {}", found(&answer.body), answer.header.revision.0);
            (holdfast_report::Outcome::Ok, text)
        }
        Outcome::Rejected(why) => (holdfast_report::Outcome::Failed, why.to_string()),
        Outcome::Pending | Outcome::Unknown => (holdfast_report::Outcome::Unknown, "?".to_owned()),
    };
    Operation {
        begin: time(record.invoked),
        end: time(record.returned.unwrap_or(end)),
        outcome,
        client: format!("client {}", record.client),
        member: format!("m{}", record.member),
        text: format!("request {number}: {} → {result}", asked(&record.query)).into_bytes(),
    }
}

fn asked(query: &Query) -> String {
    let span = |keys: &KeyRange| match &keys.end {
        RangeEnd::Before(end) => format!("{}..{}", text(&keys.start), text(end)),
        _ if *keys == KeyRange::single(keys.start.clone()) => text(&keys.start),
        _ => format!("{}..", text(&keys.start)),
    };
    let spans = Vec::from_iter(keys(query).iter().map(span)).join(", ");
    match query {
        Query::Range(range) if range.serializable => format!("serializable get {spans}"),
        Query::Range(_) => format!("get {spans}"),
        Query::Write(Write::Put(put)) => format!("put {spans} = {}", value(&put.value)),
        Query::Write(Write::DeleteRange(_)) => format!("delete {spans}"),
        Query::Txn(_) => format!("txn on {spans}"),
        Query::Write(write) => format!("{write:?}"),
        // The details are left out, because they contain passwords.
        Query::Auth(_) => "a call about users".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Describes the content of an answer. The text is empty, or ends with a separator.
fn found(body: &AnswerBody) -> String {
    match body {
        AnswerBody::Range(range) => {
            let pairs = range.kvs.iter().take(PAIRS_MAX).filter_map(Pair::decode);
            let pair = |pair: Pair| format!("{} = {}, ", text(&pair.key), value(&pair.value));
            format!("{}count {}, ", pairs.map(pair).collect::<String>(), range.count)
        }
        AnswerBody::Txn(txn) => format!("conditions {}, ", txn.succeeded),
        AnswerBody::LeaseKeepAlive { ttl, .. } | AnswerBody::LeaseTimeToLive { ttl, .. } => {
            format!("TTL {ttl}, ")
        }
        _ => String::new(),
    }
}

/// Converts a key to text. Control characters stay, because the HTML page escapes them.
fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

/// Shows the start of a value. Simulated values are a unique text followed by random bytes.
fn value(value: &[u8]) -> String {
    let is_text = |byte: &&u8| byte.is_ascii_graphic();
    let text = value.iter().take(VALUE_BYTES_MAX).take_while(is_text);
    let text: String = text.map(|byte| char::from(*byte)).collect();
    format!("{text}{}", if text.len() < value.len() { "…" } else { "" })
}
