//! Calls from inside the process, such as health checks. Their answers go to channels.

use std::collections::BTreeMap;

use holdfast_core::api::query::Answered;
use holdfast_net::call::StreamId;
use tokio::sync::oneshot::{Receiver, Sender, channel};

use crate::edge::Edge;

/// The tasks of this process that wait for the edge. A task may stop waiting at any time. Its
/// answer is then dropped.
#[derive(Default)]
pub(super) struct OwnCalls {
    waiting: BTreeMap<StreamId, Sender<Answered>>,
    initial_check: Option<Sender<Result<(), String>>>,
}

impl OwnCalls {
    pub(crate) fn expect_answer(&mut self, call: StreamId) -> Receiver<Answered> {
        let (sender, receiver) = channel();
        self.waiting.insert(call, sender);
        receiver
    }

    /// Sends an answer to the task that waits for it. Returns the answer if no task does.
    pub(super) fn answered(&mut self, call: StreamId, answered: Answered) -> Option<Answered> {
        let Some(sender) = self.waiting.remove(&call) else { return Some(answered) };
        drop(sender.send(answered));
        None
    }

    /// Begins the initial comparison of hashes, and returns the channel for its result.
    pub(crate) fn begin_initial_check(&mut self, edge: &mut Edge) -> Receiver<Result<(), String>> {
        let (sender, receiver) = channel();
        self.initial_check = Some(sender);
        edge.check_initially();
        receiver
    }

    /// Passes on the result of the initial comparison if the edge has it.
    pub(crate) fn poll_initial_check(&mut self, edge: &mut Edge) {
        if let Some(result) = edge.take_conclusion()
            && let Some(sender) = self.initial_check.take()
        {
            drop(sender.send(result));
        }
    }
}
