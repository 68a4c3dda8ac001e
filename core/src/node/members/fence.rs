//! Fences a member while an assumption is broken, and reports what the member has found.
//!
//! A fenced member does not vote, acknowledge, lead, serve or archive, and makes no checkpoint
//! ([`crate::api::duties`]). It stays up, and still compares itself with its peers.
//!
//! Leaves out the findings that end the process (`disputes.rs`), and what an operator can do
//! ([`crate::api::advice`]).
//!
//! Laws:
//!  1. Only the member's own files or a majority fence a member that has data.
//!  2. A fence ends when its cause is gone.
//!  3. A finding is reported when it begins, and again while it lasts. Only the gravest one counts.
//!
//! Worked example: an operator renames the folder `member` of the leader. The leader hands over, and
//! refuses its clients. When the folder has its name again, the member follows the new leader.

use crate::api::advice::{Consequence, Finding};
use crate::api::duties::Condition;
use crate::api::rejection::Rejection;
use crate::api::request::Request;
use crate::id::MemberId;
use crate::node::Node;
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::time::Instant;

/// Election timeouts between two reports of a finding.
const REPORT_TIMEOUTS: u32 = 30;

/// A finding, with its details.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Found {
    pub finding: Finding,
    /// The peers that it is about.
    pub peers: Vec<MemberId>,
    /// What the member has seen, as a sentence.
    pub seen: String,
}

/// The present finding, and the causes that no other part of the node keeps.
#[derive(Debug, Default)]
pub(in crate::node) struct Findings {
    /// How the path of the data directory differs from the folder that was opened.
    pub misplacement: Option<String>,
    present: Option<Found>,
    next_report: Instant,
    /// A cause may have changed.
    pub is_due: bool,
}

impl Node {
    /// The reason for which this member is fenced, if it is.
    pub(in crate::node) fn fence(&self) -> Option<Finding> {
        let finding = self.findings.present.as_ref()?.finding;
        (finding.consequence() == Consequence::Fenced).then_some(finding)
    }

    /// Keeps the laws. Called before a turn votes or proposes.
    pub(in crate::node) fn review_findings(&mut self, now: Instant, out: &mut Output) {
        if !std::mem::take(&mut self.findings.is_due) {
            return;
        }
        let (found, was_fenced) = (self.gravest_finding(now), self.fence().is_some());
        let before = std::mem::replace(&mut self.findings.present, found.clone());
        let finding = |found: &Option<Found>| found.as_ref().map(|found| found.finding);
        let is_new = finding(&before) != finding(&found);
        out.facts.extend(finding(&before).filter(|_| is_new).map(Fact::Resolved));
        if let Some(found) = found.filter(|_| is_new || now >= self.findings.next_report) {
            self.findings.next_report = now + self.config.limits.election_timeout * REPORT_TIMEOUTS;
            out.facts.push(Fact::Found(found));
        }
        self.raft.set(Condition::Fenced, self.fence().is_some());
        if self.fence().is_some() && !was_fenced {
            self.raft.resign(self.raft.commit());
        }
    }

    fn gravest_finding(&mut self, _now: Instant) -> Option<Found> {
        let seen = self.findings.misplacement.clone()?;
        Some(Found { finding: Finding::Misplaced, peers: Vec::new(), seen })
    }

    /// Refuses a client's request to a fenced member.
    pub(in crate::node) fn refuse_fenced(&mut self, request: &Request) {
        if self.open_request(request.id, request.deadline, false) {
            self.requests.answer(request.id, Err(Rejection::Fenced));
        }
    }
}
