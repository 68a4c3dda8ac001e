//! Computes a hash of each answer, so that the trace of a run also covers the content of answers.
//!
//! If a single byte of an answer differs, the traces of two runs differ.
//!
//! Leaves out clients with HTTP/2 connections, because the trace covers the bytes on these.

use std::fmt::Write;

use holdfast_core::api::auth::AuthReply;
use holdfast_core::api::query::{Answer, AnswerBody, Answered, OpAnswer, RangeAnswer, TxnAnswer};
use holdfast_core::mvcc::Pairs;
use holdfast_core::watch::WatchResponse;

pub(crate) fn of_answer(answered: &Answered) -> u64 {
    let mut bytes = Vec::new();
    match answered {
        Ok(Answer { header, body }) => {
            bytes.extend_from_slice(&header.revision.0.to_le_bytes());
            bytes.extend_from_slice(&header.term.0.to_le_bytes());
            put_body(&mut bytes, body);
        }
        Err(rejection) => put_text(&mut bytes, rejection),
    }
    u64::from(crc32fast::hash(&bytes))
}

pub(crate) fn of_response(response: &WatchResponse) -> u64 {
    let WatchResponse { revision, id, created, canceled, .. } = response;
    let WatchResponse { compact_revision, cancel_reason, fragment, events, .. } = response;
    let mut bytes = Vec::new();
    let flags = (created, canceled, fragment);
    put_text(&mut bytes, &(revision, id, flags, compact_revision, cancel_reason));
    for event in events {
        bytes.push(u8::from(event.delete));
        put(&mut bytes, &event.kv);
        put(&mut bytes, event.prev_kv.as_deref().unwrap_or_default());
    }
    u64::from(crc32fast::hash(&bytes))
}

fn put_body(bytes: &mut Vec<u8>, body: &AnswerBody) {
    match body {
        AnswerBody::Range(range) => put_range(bytes, range),
        AnswerBody::Put(prev) => put(bytes, prev.as_deref().unwrap_or_default()),
        AnswerBody::DeleteRange(delete) => {
            bytes.extend_from_slice(&delete.deleted.to_le_bytes());
            put_pairs(bytes, &delete.prev_kvs);
        }
        AnswerBody::Txn(txn) => put_txn(bytes, txn),
        // The token is hashed directly, because `Debug` hides secrets.
        AnswerBody::Auth(AuthReply::Authenticated { token, .. }) => put(bytes, &token.0),
        few => put_text(bytes, few),
    }
}

fn put_txn(bytes: &mut Vec<u8>, txn: &TxnAnswer) {
    bytes.push(u8::from(txn.succeeded));
    for op in &txn.ops {
        match op {
            OpAnswer::Range(revision, range) => {
                bytes.extend_from_slice(&revision.0.to_le_bytes());
                put_range(bytes, range);
            }
            OpAnswer::Put(revision, prev) => {
                bytes.extend_from_slice(&revision.0.to_le_bytes());
                put(bytes, prev.as_deref().unwrap_or_default());
            }
            OpAnswer::DeleteRange(revision, delete) => {
                bytes.extend_from_slice(&revision.0.to_le_bytes());
                bytes.extend_from_slice(&delete.deleted.to_le_bytes());
                put_pairs(bytes, &delete.prev_kvs);
            }
            OpAnswer::Txn(inner) => put_txn(bytes, inner),
            OpAnswer::UnreadPut(..) => unreachable!("only the services send in pieces"),
        }
    }
}

fn put_range(bytes: &mut Vec<u8>, range: &RangeAnswer) {
    bytes.push(u8::from(range.more));
    bytes.extend_from_slice(&range.count.to_le_bytes());
    put_pairs(bytes, &range.kvs);
}

fn put_pairs<const FIELD: u8>(bytes: &mut Vec<u8>, pairs: &Pairs<FIELD>) {
    pairs.iter().for_each(|pair| put(bytes, pair));
}

fn put(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
    bytes.extend_from_slice(part);
}

fn put_text(bytes: &mut Vec<u8>, what: &impl std::fmt::Debug) {
    let mut text = String::new();
    write!(text, "{what:?}").expect("a string takes everything");
    put(bytes, text.as_bytes());
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_core::api::query::Header;
    use holdfast_core::api::rejection::Rejection;
    use holdfast_core::id::Revision;

    use super::*;

    #[test]
    fn different_answers_have_different_hashes() {
        let header = Header { revision: Revision(5), ..Header::default() };
        let range = |pairs: &[&'static str]| {
            let kvs = pairs.iter().map(|pair| Bytes::from_static(pair.as_bytes())).collect();
            let range = RangeAnswer { kvs, more: false, count: 2 };
            Ok(Answer { header, body: AnswerBody::Range(range) })
        };
        let token = |token: &str| {
            let reply = AuthReply::Authenticated { token: token.into(), revision: 1 };
            Ok(Answer { header, body: AnswerBody::Auth(reply) })
        };
        let all = [
            range(&["a", "b"]),
            range(&["ab"]),
            range(&["a", "c"]),
            token("x"),
            token("y"),
            Ok(Answer { header, body: AnswerBody::Hash(1) }),
            Ok(Answer { header, body: AnswerBody::Hash(2) }),
            Err(Rejection::Stopped),
            Err(Rejection::Timeout),
        ];
        let mut numbers: Vec<u64> = all.iter().map(of_answer).collect();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), all.len());
    }
}
