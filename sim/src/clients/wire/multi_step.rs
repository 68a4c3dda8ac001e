//! Encodes and decodes the calls that a member carries out with several requests.
//!
//! These are KV.RangeStream, and the services Lock and Election. Clients use them in place of some
//! ranges, and of the transactions that they otherwise use for the lock.
//!
//! Worked example: a RangeStream of twelve keys returns two messages, with ten pairs and with two.
//! Only the second one has a header and a count. Concatenated, they are the message that Range
//! would have returned.

use bytes::Bytes;
use holdfast_core::api::query::{
    Answer, AnswerBody, DeleteAnswer, Header, OpAnswer, Query, RangeAnswer, TxnAnswer,
};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Range, SortOrder, SortTarget};
use holdfast_core::id::{LeaseId, Revision};

use super::answer::{self, Origin, odd, range_field, whole_header};
use super::protobuf::{Writer, fields};
use super::{Breach, request};
use crate::clients::history::OpId;
use crate::clients::http2::Kind;
use crate::clients::workload::lock;
use crate::clients::workload::lock::LockCall;

/// The path of a multi-step method that can replace `query`, if there is one.
pub fn path(query: &Query) -> Option<&'static str> {
    match query {
        Query::Range(range) if may_stream(range) => Some("/etcdserverpb.KV/RangeStream"),
        _ => lock::wish(query).map(|wish| match wish {
            LockCall::Lock(_) => "/v3lockpb.Lock/Lock",
            LockCall::Unlock(_) => "/v3lockpb.Lock/Unlock",
            LockCall::Campaign(_) => "/v3electionpb.Election/Campaign",
            LockCall::Proclaim(..) => "/v3electionpb.Election/Proclaim",
            LockCall::Resign(..) => "/v3electionpb.Election/Resign",
        }),
    }
}

/// Whether RangeStream supports a range. It refuses other sort orders, and filters.
fn may_stream(range: &Range) -> bool {
    (range.order == SortOrder::None
        || range.order == SortOrder::Ascend && range.target == SortTarget::Key)
        && [range.mod_min, range.mod_max, range.create_min, range.create_max] == [0; 4]
}

pub fn kind(query: &Query) -> Kind {
    match query {
        Query::Range(_) => Kind::Pieces,
        _ => Kind::Unary,
    }
}

pub fn message(query: &Query, op: OpId) -> Vec<u8> {
    let mut out = Writer::default();
    match lock::wish(query) {
        Some(LockCall::Lock(lease) | LockCall::Campaign(lease)) => {
            out.bytes(1, NAME).int(2, lease.0)
        }
        Some(LockCall::Unlock(lease)) => out.bytes(1, &lock::key(lease)),
        Some(LockCall::Resign(lease, token)) => out.bytes(1, &leader(lease, token)),
        Some(LockCall::Proclaim(lease, token)) => {
            out.bytes(1, &leader(lease, token)).bytes(2, lock::PROCLAIMED.as_bytes())
        }
        None => return request::message(query, op),
    };
    out.present_int(request::TAG, op.0 as i64);
    out.0
}

fn leader(lease: LeaseId, token: i64) -> Vec<u8> {
    let mut out = Writer::default();
    out.bytes(1, NAME).bytes(2, &lock::key(lease)).int(3, token).int(4, lease.0);
    out.0
}

/// The name of the lock and of the election.
const NAME: &[u8] = b"lock";

/// Errors that only the services Lock and Election return.
const FAILURES: [&str; 3] =
    ["mutex: session is expired", "lost watcher waiting for delete", "election: not leader"];

/// Maps the text of a gRPC status to a refusal. A failed Lock, Campaign or Proclaim counts as a
/// timeout (unknown outcome), because its key may exist or may be deleted later.
pub fn rejection(query: &Query, text: &str) -> Option<Rejection> {
    let rejection = answer::rejection(text);
    match lock::wish(query) {
        Some(LockCall::Lock(_) | LockCall::Campaign(_) | LockCall::Proclaim(..))
            if rejection.is_some() || FAILURES.contains(&text) =>
        {
            Some(Rejection::Timeout)
        }
        _ => rejection,
    }
}

/// Decodes the answer.
///
/// # Errors
/// The message is not a valid answer to the query.
pub fn answer(query: &Query, origin: Origin, message: &[u8]) -> Result<Answer, Breach> {
    match lock::wish(query) {
        Some(LockCall::Lock(lease)) => {
            let (header, key) = locked(origin, message)?;
            if key != lock::key(lease) {
                return Err(format!("lease {lease} has the lock with the key {key:?}"));
            }
            Ok(Answer { header, body: AnswerBody::Txn(TxnAnswer::default()) })
        }
        Some(LockCall::Unlock(_)) => {
            let header = done(origin, message)?;
            Ok(Answer { header, body: AnswerBody::DeleteRange(DeleteAnswer::default()) })
        }
        Some(LockCall::Campaign(lease)) => elected(lease, origin, message),
        Some(LockCall::Proclaim(..) | LockCall::Resign(..)) => {
            let header = done(origin, message)?;
            let txn = TxnAnswer { succeeded: true, ..TxnAnswer::default() };
            Ok(Answer { header, body: AnswerBody::Txn(txn) })
        }
        None => range(origin, message),
    }
}

/// Decodes the answer to Campaign. It becomes the answer to a transaction that puts the candidate's
/// key.
fn elected(lease: LeaseId, origin: Origin, message: &[u8]) -> Result<Answer, Breach> {
    let (mut header, mut leader) = (None, (Bytes::new(), Bytes::new(), 0));
    let mut revision = Revision(0);
    fields(message, |field, value| match field {
        1 => {
            header = Some(whole_header(origin, value)?);
            Ok(())
        }
        2 => fields(value.bytes()?, |field, value| {
            match field {
                1 => leader.0 = Bytes::copy_from_slice(value.bytes()?),
                2 => leader.1 = Bytes::copy_from_slice(value.bytes()?),
                3 => revision = Revision(value.int()?),
                4 => leader.2 = value.int()?,
                _ => return odd(field),
            }
            Ok(())
        }),
        _ => odd(field),
    })?;
    if leader != (Bytes::from_static(NAME), lock::key(lease), lease.0) {
        return Err(format!("lease {lease} is elected as {leader:?}"));
    }
    let header = header.ok_or("an answer without a header")?;
    let ops = vec![OpAnswer::Put(revision, None)];
    Ok(Answer { header, body: AnswerBody::Txn(TxnAnswer { succeeded: true, ops }) })
}

/// Decodes the header of an answer, and the lock's key if the answer is from Lock.
fn locked(origin: Origin, message: &[u8]) -> Result<(Header, Bytes), Breach> {
    let (mut header, mut key) = (None, Bytes::new());
    fields(message, |field, value| {
        match field {
            1 => header = Some(whole_header(origin, value)?),
            2 => key = Bytes::copy_from_slice(value.bytes()?),
            _ => return odd(field),
        }
        Ok(())
    })?;
    Ok((header.ok_or("an answer without a header")?, key))
}

/// Decodes an answer that has only a header.
fn done(origin: Origin, message: &[u8]) -> Result<Header, Breach> {
    match locked(origin, message)? {
        (header, key) if key.is_empty() => Ok(header),
        _ => odd(2),
    }
}

fn range(origin: Origin, message: &[u8]) -> Result<Answer, Breach> {
    let (mut header, mut range) = (None, RangeAnswer::default());
    fields(message, |field, piece| {
        if field != 1 {
            return odd(field);
        }
        if header.is_some() {
            return Err("a piece behind the last one".into());
        }
        fields(piece.bytes()?, |field, value| match field {
            1 => {
                header = Some(whole_header(origin, value)?);
                Ok(())
            }
            _ => range_field(&mut range, field, value),
        })?;
        match header.is_none() && (range.more || range.count != 0) {
            true => Err("a piece that is not the last one speaks of the whole".into()),
            false => Ok(()),
        }
    })?;
    let header = header.ok_or("a range without its last piece")?;
    Ok(Answer { header, body: AnswerBody::Range(range) })
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::key_range::KeyRange;
    use holdfast_core::id::{ClusterId, MemberId};

    use super::*;

    const HEADER: &[u8] = b"\x0a\x06\x08\x01\x10\x02\x18\x09";
    const PAIR: &[u8] = b"\x12\x03\x0a\x01a";

    /// Decodes a RangeStream answer that consists of these messages.
    fn streamed(pieces: &[&[&[u8]]]) -> Result<Answer, Breach> {
        let mut out = Writer::default();
        for piece in pieces {
            out.present_bytes(1, &piece.concat());
        }
        let query = Query::Range(Range::of(KeyRange::single("a")));
        answer(&query, (ClusterId(1), MemberId(2)), &out.0)
    }

    #[test]
    fn pieces_merge_into_one_answer_and_only_the_last_has_the_header_and_the_count() {
        let count: &[u8] = b"\x20\x02";
        let whole = streamed(&[&[PAIR], &[HEADER, PAIR, count]]).expect("it is well formed");
        let AnswerBody::Range(range) = whole.body else { panic!("it is a range") };
        assert_eq!((range.kvs.len(), range.count, whole.header.revision), (2, 2, Revision(9)));
        assert!(streamed(&[&[PAIR]]).is_err(), "the last piece is missing");
        assert!(streamed(&[&[PAIR, count], &[HEADER]]).is_err(), "the first one counts");
        assert!(streamed(&[&[HEADER, PAIR], &[PAIR]]).is_err(), "one comes behind the last");
    }
}
