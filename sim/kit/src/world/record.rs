//! The record of a run: a trace by which two runs are compared, and the content of its HTML report.
//!
//! The hash covers the whole run. The trace keeps the first lines, where two runs diverge. The
//! report keeps the last operations, which lead to a failure.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::api::status::{self, Status};
use holdfast_report::{Fault, Member, Operation, Outcome, Role};
use tokio::time::Instant;

use super::members::MEMBERS;

const KEPT_MAX: usize = 100_000;

pub(crate) struct Record {
    began: Instant,
    hash: crc32fast::Hasher,
    /// The trace's lines, each with the hash of the run up to that line.
    pub trace: Vec<(u32, String)>,
    pub members: Vec<Member>,
    pub faults: Vec<Fault>,
    /// The number of the seed's faults whose time has come, including those that were left out.
    pub planned_faults: u32,
    pub operations: VecDeque<Operation>,
    pub forgotten_operations: usize,
    pub lasted: Duration,
    /// Whether the test accepts that two runs differ.
    pub may_differ: bool,
}

impl Record {
    pub(crate) fn new(began: Instant) -> Record {
        let member = |index| Member { name: format!("m{index}"), roles: Vec::new() };
        Record {
            began,
            hash: crc32fast::Hasher::new(),
            trace: Vec::new(),
            members: (0..MEMBERS).map(member).collect(),
            faults: Vec::new(),
            planned_faults: 0,
            operations: VecDeque::new(),
            forgotten_operations: 0,
            lasted: Duration::ZERO,
            may_differ: false,
        }
    }

    pub(crate) fn hash(&self) -> u32 {
        self.hash.clone().finalize()
    }

    /// Adds bytes to the run's hash, for data that the trace's lines do not show in full.
    pub(crate) fn absorb(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    /// Adds a line to the trace, and returns the time.
    fn line(&mut self, text: &str) -> Duration {
        let now = self.began.elapsed();
        let line = format!("{:.3} s  {text}", now.as_secs_f64());
        self.absorb(line.as_bytes());
        if self.trace.len() < KEPT_MAX {
            self.trace.push((self.hash(), line));
        }
        now
    }

    /// Adds an operation, and returns its number.
    pub(crate) fn add(
        &mut self,
        client: String,
        member: String,
        outcome: Outcome,
        text: String,
    ) -> usize {
        let begin = self.line(&format!("{client} {member} {text}"));
        if self.operations.len() == KEPT_MAX {
            self.operations.pop_front();
            self.forgotten_operations += 1;
        }
        let (end, text) = (begin, text.into_bytes());
        self.operations.push_back(Operation { begin, end, outcome, client, member, text });
        self.forgotten_operations + self.operations.len() - 1
    }

    pub(crate) fn answer(&mut self, number: usize, outcome: Outcome, text: &str) {
        let Some(at) = number.checked_sub(self.forgotten_operations) else { return };
        let Operation { client, member, text: request, .. } = &self.operations[at];
        let text = format!("{} → {text}", String::from_utf8_lossy(request));
        let end = self.line(&format!("{client} {member} {text}"));
        let operation = &mut self.operations[at];
        (operation.end, operation.outcome, operation.text) = (end, outcome, text.into_bytes());
    }

    pub(crate) fn note(&mut self, text: String) {
        self.add("note".to_owned(), String::new(), Outcome::Ok, text);
    }

    pub(crate) fn fault(&mut self, kind: &str, lasts: Duration, text: String) {
        let begin = self.line(&text);
        if self.faults.len() < KEPT_MAX {
            let end = begin.saturating_add(lasts);
            self.faults.push(Fault { begin, end, kind: kind.to_owned(), text });
        }
    }

    /// Notes the new status of a member; `None` if it is down.
    pub(crate) fn role(&mut self, member: usize, status: Option<&Status>) {
        let role = status.map_or(Role::Down, |status| match status.role {
            status::Role::Leader => Role::Leader,
            status::Role::Follower => Role::Follower,
            status::Role::Learner => Role::Learner,
            status::Role::PreCandidate | status::Role::Candidate => Role::Candidate,
        });
        let now = self.line(&format!("m{member} is {role:?}"));
        self.members[member].observe(now, role, status.map(|status| status.term.0));
    }

    pub(crate) fn freeze(&mut self, member: usize) {
        let now = self.line(&format!("m{member} is frozen"));
        self.members[member].observe(now, Role::Paused, None);
    }

    /// Ends the record. What happens afterwards is not compared.
    pub(crate) fn finish(&mut self, outcome: &str) -> Record {
        let now = self.line(outcome);
        self.members
            .iter_mut()
            .filter_map(|it| it.roles.last_mut())
            .for_each(|span| span.end = now);
        self.faults.iter_mut().for_each(|fault| fault.end = fault.end.min(now));
        Record { lasted: now, ..std::mem::replace(self, Record::new(self.began)) }
    }
}
