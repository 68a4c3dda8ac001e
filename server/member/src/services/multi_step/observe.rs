//! Observe: sends the current leader's value, then every change of it, then the next leader's
//! value, without end.
//!
//! Law: when the leader changes, values may be left out, but never the newest one. Without a leader
//! the call waits and sends nothing. If a read is refused, or a compaction cancels the watch, the
//! call ends without an error, as in etcd. A lost permission ends it with `PermissionDenied`.

use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::{Answer, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;
use holdfast_core::watch::WatchResponse;
use holdfast_net::call::GrpcStatus;
use holdfast_net::proto::v3electionpb as pb;
use holdfast_net::wire::{self, Origin};

use super::{Step, encoded, oldest, over, pair, prefixed, ranged, read, under};
use crate::edge::is_denial;

#[derive(Debug)]
pub(super) struct Observe {
    prefix: Bytes,
    /// The header of the next messages.
    header: Header,
    /// The leader's key that is watched next, and the start revision.
    leader: Option<(Bytes, i64)>,
    /// Whether the key of a known leader is being watched.
    follows: bool,
}

impl Observe {
    pub(super) fn begin(message: &Bytes) -> Result<(Observe, Step), GrpcStatus> {
        let request: pb::LeaderRequest = read(message)?;
        let prefix = under(&request.name);
        let step = Step::Ask(oldest(&prefix));
        Ok((Observe { prefix, header: Header::default(), leader: None, follows: false }, step))
    }

    pub(super) fn answered(&mut self, origin: Origin, answer: &Answer) -> Step {
        self.header = answer.header;
        let kv = ranged(answer, 0).and_then(|range| range.kvs.iter().next());
        match kv {
            Some(kv) => self.lead(origin, kv),
            None => {
                self.follows = false;
                Step::Watch(prefixed(&self.prefix), answer.header.revision.0)
            }
        }
    }

    pub(super) fn watched(&mut self, origin: Origin, response: &WatchResponse) -> Step {
        if is_denial(response) {
            return Step::End(wire::status_of(Rejection::PermissionDenied));
        }
        if response.canceled {
            return over();
        }
        if !self.follows {
            let Some(first) = response.events.iter().find(|event| !event.delete) else {
                return Step::Wait;
            };
            let revision = KeyValue::decode(&first.kv).map_or(Revision(0), |kv| kv.mod_revision);
            self.header.revision = revision;
            return self.lead(origin, &first.kv);
        }
        self.header.revision = response.revision;
        let mut messages = Vec::new();
        for event in &response.events {
            if event.delete {
                self.follows = false;
                self.leader = None;
                return Step::Tell(messages, Box::new(self.next()));
            }
            messages.push(self.message(origin, &event.kv));
        }
        Step::Tell(messages, Box::new(Step::Wait))
    }

    pub(super) fn next(&mut self) -> Step {
        match self.leader.take() {
            Some((key, from)) => {
                self.follows = true;
                Step::Watch(KeyRange::single(key), from)
            }
            None => Step::Ask(oldest(&self.prefix)),
        }
    }

    fn lead(&mut self, origin: Origin, kv: &[u8]) -> Step {
        let key = KeyValue::decode(kv).map(|kv| kv.key.to_vec()).unwrap_or_default();
        self.leader = Some((key.into(), self.header.revision.0 + 1));
        Step::Send(self.message(origin, kv).into())
    }

    fn message(&self, origin: Origin, kv: &[u8]) -> Bytes {
        let header = Some(origin.header(self.header));
        encoded(&pb::LeaderResponse { header, kv: pair(kv) })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::query::{AnswerBody, RangeAnswer};
    use holdfast_net::call::{Code, Method};
    use holdfast_net::wire::WireLimits;

    use super::*;
    use crate::services::multi_step::MultiStepCall;

    fn observed() -> MultiStepCall {
        let origin = Origin { cluster: Default::default(), member: Default::default() };
        let limits = WireLimits { txn_ops_max: 128, request_bytes_max: 1 << 20 };
        let request = pb::LeaderRequest { name: b"n"[..].into() };
        let (call, step) =
            MultiStepCall::begin(Method::Observe, &encoded(&request), origin, &limits)
                .expect("the request is good");
        assert!(matches!(step, Step::Ask(_)), "{step:?}");
        call
    }

    fn ends_well(step: &Step) -> bool {
        matches!(step, Step::End(status) if status.code == Code::Ok && status.message.is_empty())
    }

    #[test]
    fn a_refused_read_ends_observe_without_an_error() {
        let step = observed().answered(Err(Rejection::PermissionDenied));
        assert!(ends_well(&step), "{step:?}");
    }

    #[test]
    fn a_watch_cancelled_by_a_compaction_ends_observe_without_an_error() {
        let mut call = observed();
        let body = AnswerBody::Range(RangeAnswer::default());
        let step = call.answered(Ok(Answer { header: Header::default(), body }));
        assert!(matches!(step, Step::Watch(..)), "nobody leads: {step:?}");
        let compacted = WatchResponse {
            canceled: true,
            compact_revision: Revision(7),
            ..WatchResponse::default()
        };
        let step = call.watched(&compacted);
        assert!(ends_well(&step), "{step:?}");
    }
}
