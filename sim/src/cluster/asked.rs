//! Maps the HTTP/2 calls of clients to the requests that an edge makes for them.

use std::collections::BTreeMap;

use holdfast_core::id::RequestId;
use holdfast_member::services::EdgeServices;
use holdfast_net::call::{FromClient, StreamId};

use crate::clients::history::OpId;
use crate::clients::wire::request::op_of;
use crate::laws::Requests;

/// Finds the client request that belongs to each request of the edge.
pub struct Asked {
    /// Pairs of edge request and client request, found since the last [`Asked::report`].
    made: Vec<(RequestId, OpId)>,
    /// The newest request that was examined.
    last: RequestId,
    /// The client request of each call. The call's edge request may come later, after a token or
    /// password check.
    calls: BTreeMap<StreamId, OpId>,
}

impl Asked {
    /// `last` is the newest request of the edge.
    pub fn new(last: RequestId) -> Asked {
        Asked { made: Vec::new(), last, calls: BTreeMap::new() }
    }

    /// Returns the client request that a call or a stream message carries, and records it for a call.
    pub fn hear(&mut self, event: &FromClient) -> Option<OpId> {
        match event {
            FromClient::Call(call) => {
                let op = op_of(&call.message);
                self.calls.extend(op.map(|op| (call.stream, op)));
                op
            }
            FromClient::Message { message, .. } => op_of(message),
            _ => None,
        }
    }

    /// Examines the edge's new requests, and passes all found pairs to the checkers.
    pub fn report(&mut self, services: &EdgeServices, requests: &mut Requests) {
        self.note(services, None);
        requests.ops.extend(self.made.drain(..));
    }

    /// Maps the edge's new requests to client requests, or to `op` if given. Call it before the
    /// services learn that a call was cancelled, because they then forget the call.
    pub fn note(&mut self, services: &EdgeServices, op: Option<OpId>) {
        let last = services.view().last_request();
        for sequence in self.last.sequence + 1..=last.sequence {
            let id = RequestId { sequence, ..last };
            let op = op.or_else(|| self.op_of(services, id));
            self.made.extend(op.map(|op| (id, op)));
        }
        self.last = last;
    }

    /// The client request that caused an edge request. One call may cause several edge requests.
    fn op_of(&self, services: &EdgeServices, id: RequestId) -> Option<OpId> {
        let call = services.view().asker(id)?;
        let call = services.multi_step_call_of(call).unwrap_or(call);
        self.calls.get(&call).copied()
    }
}
