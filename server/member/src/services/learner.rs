//! Decides which calls a learner serves: its status, snapshots and serializable reads.
//!
//! As in etcd's interceptor, this check comes before other checks of the request. Only a message
//! that cannot be decoded is refused for that reason first.
//!
//! Only the beginning of a call is checked, as in etcd. An open stream needs no check: a member
//! loses its vote only by its removal, which ends the process. A new member serves clients only
//! after it knows whether it has a vote (`server/member/src/member.rs` first publishes its attributes
//! through the log).
//!
//! Worked example: a learner answers a serializable Range. A linearizable one is refused with "rpc
//! not supported for learner" even if it has no key, and so is a transaction that only reads.

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_net::call::Method;
use holdfast_net::proto::etcdserverpb::RangeRequest;
use holdfast_net::wire;

pub fn may_serve(method: Method) -> bool {
    matches!(method, Method::Range | Method::Status | Method::Snapshot)
}

pub fn may_answer(query: &Query) -> bool {
    match query {
        Query::Range(range) => range.serializable,
        Query::RangePiece(_) => true,
        Query::Status => true,
        _ => false,
    }
}

/// Whether a learner accepts a request that is not validated yet. A message that cannot be decoded
/// passes here and is refused later.
pub(crate) fn may_check(method: Method, message: &Bytes) -> bool {
    match method {
        Method::Range => {
            let range = wire::decode_request::<RangeRequest>(message);
            range.map_or(true, |range| range.serializable)
        }
        Method::Status => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::{KeyRange, Range, Txn, TxnOp};
    use prost::Message;

    use super::*;

    #[test]
    fn a_learner_accepts_only_messages_that_need_no_linearizable_read() {
        let range = |serializable| {
            let range = RangeRequest { serializable, ..RangeRequest::default() };
            may_check(Method::Range, &range.encode_to_vec().into())
        };
        assert!(range(true) && !range(false));
        assert!(may_check(Method::Range, &Bytes::from_static(b"\xff")));
        assert!(may_check(Method::Status, &Bytes::new()));
        assert!(!may_check(Method::Txn, &Bytes::new()));
    }

    #[test]
    fn a_learner_answers_no_reads_except_the_status_and_serializable_ranges() {
        let range =
            |serializable| Range { serializable, ..Range::of(KeyRange::single(Bytes::from("a"))) };
        let reading = Txn { success: vec![TxnOp::Range(range(true))], ..Txn::default() };
        for (query, is_answered) in [
            (Query::Status, true),
            (Query::Range(range(true)), true),
            (Query::RangePiece(range(true)), true),
            (Query::Range(range(false)), false),
            (Query::Txn(reading), false),
            (Query::MemberList { linearizable: false }, false),
            (Query::LeaseLeases, false),
            (Query::Hash, false),
        ] {
            assert_eq!(may_answer(&query), is_answered, "{query:?}");
        }
    }
}
