//! The fuzz target `wire`. Plain tests run it over random bytes, too.

use std::fmt::Debug;

use bytes::Bytes;
use prost::Message;

use super::{WireLimits, decode_health_check, decode_query, decode_watch, read};
use crate::call::Method;
use crate::proto::etcdserverpb as pb;

/// Decodes `data` as each type of request. Panics only if a law of [`wire`](super) is broken: a
/// message that both prost and the hand-written readers accept must have the same result in both.
pub fn fuzz_wire(data: &[u8]) {
    let message = Bytes::copy_from_slice(data);
    let limits = WireLimits { txn_ops_max: 8, request_bytes_max: 512 };
    for method in Method::all() {
        drop(decode_query(method, &message, &limits));
    }
    drop(decode_watch(&message));
    drop(decode_health_check(&message));
    agree(&message, read::range_request);
    agree(&message, read::put_request);
    agree(&message, read::delete_request);
    agree(&message, read::keep_alive_request);
    agree::<pb::TxnRequest, _>(&message, |reader, txn| {
        read::txn_request(reader, read::Scope::outermost(data.len()), txn)
    });
}

/// Asserts that `read` and prost decode the same message, if both accept it (law 2).
fn agree<M, E>(message: &Bytes, read: impl Fn(read::Reader, &mut M) -> Result<(), E>)
where
    M: Message + Default + PartialEq + Debug,
{
    let mut ours = M::default();
    if let (Ok(()), Ok(theirs)) =
        (read(read::Reader::new(message), &mut ours), M::decode(message.clone()))
    {
        assert_eq!(ours, theirs, "by hand and by prost");
    }
}
