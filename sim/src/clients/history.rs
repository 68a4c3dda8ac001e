//! The requests of all clients in a run, each with its time and outcome.
//!
//! Leaves out watch streams, which are recorded separately ([`crate::clients::workload::watch`]).
//!
//! Laws:
//!  1. The outcome of a record is set once.
//!  2. An outcome is `Unknown` if the client cannot know whether its request took effect. It is
//!     `Rejected` only if the refusal proves that the request had no effect.

use holdfast_core::api::query::{Answer, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{MemberId, Revision};

use crate::config::member_id;
use crate::hardware::clock::Moment;
use crate::model::Model;

pub mod lock;
pub mod register;

/// The number of a request in its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpId(pub usize);

/// What a client knows about the result of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No answer has arrived yet.
    Pending,
    Answered(Answer),
    /// A refusal that proves that nothing was changed.
    Rejected(Rejection),
    /// There was no answer, or only an error that leaves the result open.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Record {
    pub client: usize,
    pub member: usize,
    /// The user whose token came with it.
    pub user: Option<String>,
    /// The login that gave that token.
    pub login: Option<OpId>,
    pub query: Query,
    /// Whether the member serves this call with several internal requests
    /// ([`crate::clients::wire::multi_step`]).
    pub multi_step: bool,
    /// The time at which the client sent the request.
    pub invoked: Moment,
    /// The time at which the client got the outcome.
    pub returned: Option<Moment>,
    pub outcome: Outcome,
    /// The highest revision that any client knew when the request was sent.
    pub floor: Revision,
    /// The number of commands in the committed log when the request was sent.
    pub steps_before: usize,
    /// The number of the member's process that answered. It may have ended before the answer arrives.
    pub run: u64,
}

impl Record {
    /// An anonymous request of one step, which is sent now.
    pub fn new(
        (client, member): (usize, usize),
        query: Query,
        now: Moment,
        model: &Model,
    ) -> Record {
        Record {
            client,
            member,
            user: None,
            login: None,
            query,
            multi_step: false,
            invoked: now,
            returned: None,
            outcome: Outcome::Pending,
            floor: Revision(0),
            steps_before: model.steps().len(),
            run: 0,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct History {
    records: Vec<Record>,
    floor: Revision,
    /// The id of each member, in a world whose members choose their ids themselves.
    ids: Vec<MemberId>,
}

impl History {
    pub(crate) fn member_id(&self, member: usize) -> MemberId {
        self.ids.get(member).copied().unwrap_or_else(|| member_id(member))
    }

    /// The number of the member with this id. A new id gets the next number.
    pub(crate) fn member_number(&mut self, id: MemberId) -> usize {
        self.ids.iter().position(|known| *known == id).unwrap_or_else(|| {
            self.ids.push(id);
            self.ids.len() - 1
        })
    }

    pub fn invoke(&mut self, record: Record) -> OpId {
        self.records.push(Record { floor: self.floor, ..record });
        OpId(self.records.len() - 1)
    }

    pub fn complete(&mut self, id: OpId, now: Moment, run: u64, outcome: Outcome) {
        let record = &mut self.records[id.0];
        assert_eq!(record.outcome, Outcome::Pending, "request {} has one outcome", id.0);
        record.returned = Some(now);
        record.run = run;
        record.outcome = outcome;
    }

    /// Notes that a client knows a revision. Later linearizable requests must not get an older one.
    pub fn raise_floor(&mut self, revision: Revision) {
        self.floor = self.floor.max(revision);
    }

    pub fn record(&self, id: OpId) -> &Record {
        &self.records[id.0]
    }

    /// All requests, in the order in which they were sent.
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// The number of requests that succeeded.
    pub fn completed(&self) -> usize {
        let answered = |record: &&Record| matches!(record.outcome, Outcome::Answered(_));
        self.records.iter().filter(answered).count()
    }
}

/// The outcome of a refused request.
pub fn outcome_of_rejection(rejection: Rejection) -> Outcome {
    match rejection {
        Rejection::Timeout
        | Rejection::TimeoutLeaderFail
        | Rejection::TimeoutConnectionLost
        | Rejection::TimeoutWaitAppliedIndex
        | Rejection::LeaderChanged
        | Rejection::NoLeader
        | Rejection::NotLeader
        | Rejection::NotPrimaryLessor
        | Rejection::NoSpace
        | Rejection::TooManyRequests
        | Rejection::NoAnswerMemory
        | Rejection::Withdrawn
        | Rejection::Stopped => Outcome::Unknown,
        _ => Outcome::Rejected(rejection),
    }
}
