//! The complete answers of an edge, until the services take them at the end of a turn.

use std::collections::BTreeSet;

use holdfast_core::api::query::{Answer, AnswerBody, Answered, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_net::call::StreamId;

/// The answers of all kinds of calls, in the order of their completion.
#[derive(Default)]
pub(in crate::edge) struct Answers(Vec<(StreamId, Answered)>);

impl Answers {
    pub(crate) fn push(&mut self, call: StreamId, answered: Answered) {
        self.0.push((call, answered));
    }

    pub(crate) fn answer(&mut self, call: StreamId, header: Header, body: AnswerBody) {
        self.push(call, Ok(Answer { header, body }));
    }

    pub(crate) fn refuse(&mut self, call: StreamId, rejection: Rejection) {
        self.push(call, Err(rejection));
    }

    pub(super) fn take_overloaded(&mut self, call: StreamId) -> bool {
        let is_it = |(of, answered): &mut (StreamId, Answered)| {
            *of == call && matches!(answered, Err(Rejection::TooManyRequests))
        };
        self.0.pop_if(is_it).is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        self.0.retain(|(call, _)| !cancelled.contains(call));
    }

    /// Moves all answers to `out`, which must be empty.
    pub(super) fn take(&mut self, out: &mut Vec<(StreamId, Answered)>) {
        // A swap, because a new vector would be copied as it grows.
        std::mem::swap(&mut self.0, out);
    }
}
