//! The requests of this member's clients that are not answered yet, and the answers of a turn.
//!
//! Laws:
//!  1. Each request gets one answer. Later answers to it are dropped, for instance the result of a
//!     command whose request has timed out.
//!  2. The answers of a turn leave at its end, in the order in which they were given. The state
//!     that they refer to is published before them.
//!
//! Worked example: request 5 proposes a put, and times out. Its answer is `Timeout`. The command is
//! applied a second later, and its result is dropped.
//!
//! Leaves out the order of the deadlines ([`BySequence`]).

pub(super) mod admit;
pub(super) mod by_sequence;
pub(super) mod held;

use super::NodeConfig;
use crate::api::rejection::Rejection;
use crate::api::response::Response;
use crate::id::{Incarnation, MemberId, RequestId};
use crate::node::output::{Effect, Output};
use crate::time::Instant;
use by_sequence::{BySequence, OpenRequest};

#[derive(Debug)]
pub(super) struct Answer {
    pub id: RequestId,
    pub result: Result<Response, Rejection>,
}

pub(super) struct Requests {
    member: MemberId,
    incarnation: Incarnation,
    pending: BySequence,
    answers: Vec<Answer>,
}

impl Requests {
    pub(super) fn new(config: &NodeConfig) -> Requests {
        let (member, incarnation) = (config.member, config.incarnation);
        Requests { member, incarnation, pending: BySequence::default(), answers: Vec::new() }
    }

    /// Adds a request. Its number must be higher than all earlier numbers of the same edge.
    pub(super) fn add(&mut self, sequence: u64, request: OpenRequest) {
        self.pending.push(sequence, request);
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn is_open(&self, sequence: u64) -> bool {
        self.pending.contains(sequence)
    }

    /// Whether this run of this member took the request and has not answered it.
    pub(super) fn owes(&self, id: RequestId) -> bool {
        let own = id.member == self.member && id.incarnation == self.incarnation;
        own && self.is_open(id.sequence)
    }

    pub(super) fn id(&self, sequence: u64) -> RequestId {
        let (member, incarnation) = (self.member, self.incarnation);
        RequestId { member, incarnation, sequence }
    }

    /// The request with the earliest deadline, if `now` has reached it.
    pub(crate) fn first_late(&self, now: Instant) -> Option<(RequestId, OpenRequest)> {
        let (sequence, request) = self.pending.first_late(now)?;
        Some((self.id(sequence), request))
    }

    /// Answers a request of this run, if it has no answer yet. Ignores all others.
    pub(super) fn answer(&mut self, id: RequestId, result: Result<Response, Rejection>) {
        if self.owes(id) && self.pending.remove(id.sequence).is_some() {
            self.answers.push(Answer { id, result });
        }
    }

    /// Passes on the answers of the turn.
    pub(super) fn reply(&mut self, out: &mut Output) {
        let reply = |Answer { id, result }| Effect::Reply { id, result };
        out.effects.extend(self.answers.drain(..).map(reply));
    }
}
