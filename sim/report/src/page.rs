//! The description of a run that the caller provides.
//!
//! All times count from the start of the run. No list needs to be sorted. A span that ends before
//! it begins counts as a moment.

use std::time::Duration;

/// Everything that the HTML page shows.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The name of the run, such as `Seed 17`.
    pub title: String,
    pub repeat: String,
    /// Settings and totals, each with its name.
    pub facts: Vec<(String, String)>,
    /// The members, in the order of their rows.
    pub members: Vec<Member>,
    pub faults: Vec<Fault>,
    pub operations: Vec<Operation>,
    /// The broken laws. A run without any has passed.
    pub findings: Vec<Finding>,
}

#[derive(Clone, Debug, Default)]
pub struct Member {
    /// A short name, such as `n1`.
    pub name: String,
    /// The member's roles over time. Its row is blank at times that no span covers.
    pub roles: Vec<RoleSpan>,
}

impl Member {
    /// Records that the member has this role at the time `at`. Call it in the order of time.
    ///
    /// The previous span lasts until `at`. So call it once more at the end of the run.
    pub fn observe(&mut self, at: Duration, role: Role, term: Option<u64>) {
        if let Some(last) = self.roles.last_mut() {
            last.end = at;
            if (last.role, last.term) == (role, term) {
                return;
            }
        }
        self.roles.push(RoleSpan { begin: at, end: at, role, term });
    }
}

/// A time in which a member had one role in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleSpan {
    pub begin: Duration,
    /// When the role or the term changed.
    pub end: Duration,
    pub role: Role,
    /// The member's term, if it is known.
    pub term: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The member leads, or believes so.
    Leader,
    Follower,
    /// The member asks for votes, or knows no leader.
    Candidate,
    Learner,
    /// The member's process exists, but does not run.
    Paused,
    /// The member's process does not exist.
    Down,
    /// The member did not answer the observer.
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub struct Fault {
    pub begin: Duration,
    /// When it was healed. Equal to `begin` for a single event.
    pub end: Duration,
    /// One or two words, such as `partition`. Faults of one kind share a row.
    pub kind: String,
    /// What happened to which members.
    pub text: String,
}

/// A request of a client, with its answer.
#[derive(Clone, Debug, Default)]
pub struct Operation {
    /// When the client sent the request.
    pub begin: Duration,
    /// When the client got the answer or gave up.
    pub end: Duration,
    pub outcome: Outcome,
    pub client: String,
    /// The name of the member that got the request.
    pub member: String,
    /// The request and its answer, as raw bytes. The caller need not escape keys and values.
    pub text: Vec<u8>,
}

impl Operation {
    pub(crate) fn latency(&self) -> Duration {
        self.end.saturating_sub(self.begin)
    }
}

/// What a client knows about the effect of its request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    #[default]
    Ok,
    /// The request has had no effect.
    Failed,
    /// The request may have had an effect, or may have one later.
    Unknown,
}

impl Outcome {
    pub(crate) const ALL: [Outcome; 3] = [Outcome::Ok, Outcome::Failed, Outcome::Unknown];

    /// The outcome's name on the HTML page, which is also its class in the style sheet.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::Failed => "failed",
            Outcome::Unknown => "unknown",
        }
    }
}

/// A broken law, or a check that could not decide.
#[derive(Clone, Debug, Default)]
pub struct Finding {
    /// The law, in a few words.
    pub law: String,
    /// How the run has broken the law. Line breaks are kept.
    pub explanation: String,
    /// When the law was broken, if the checker can tell.
    pub at: Option<Duration>,
    /// The few operations that break the law. The HTML page numbers them from 1, in this order.
    pub operations: Vec<Operation>,
}
