//! RangeStream: the answer of a Range, sent in pieces of the same revision.
//!
//! Laws:
//!  1. The pieces, merged, are the answer that Range gives to the same request. Header, count and
//!     `more` stand in the last piece only.
//!  2. A range in key order is read piece by piece. The first piece has 10 keys. The next has twice
//!     as many if the last one was smaller than half of `--max-request-bytes`, half as many if it
//!     was larger than twice that, and at least one.
//!  3. If a compaction removes the revision between two reads, the stream ends with "compacted".
//!  4. A range with another sort target is read as a whole, since its first key may be found last.
//!     Its pieces are about as large as `--max-request-bytes`.
//!
//! The price of law 4: such an answer takes as much memory as that of Range.
//!
//! Refused, as in etcd: a sort order other than ascending keys, and filters by revision.
//!
//! Worked example: the keys a=3, b=1, c=2 are requested with the sort target `value` and no sort
//! order. They are read at once, and sent as one piece: b, c, a.

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::query::{AnswerBody, Answered, Header, Query, RangeAnswer};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Range, RangeEnd, SortOrder, SortTarget};
use holdfast_core::mvcc::range::after;
use holdfast_net::call::{Code, GrpcStatus, Method};
use holdfast_net::wire::{self, Origin, WireLimits};

use super::Step;

#[derive(Debug)]
pub(super) struct RangeStream {
    range: Range,
    /// The wanted size of a piece, in bytes.
    target: usize,
    /// Number of keys that may still be sent, if the request has a limit.
    left: Option<i64>,
    sent: i64,
    /// The header of the last piece. It comes from the first read.
    header: Option<Header>,
    /// The unsent rest of an answer that was read as a whole.
    sorted: Option<RangeAnswer>,
}

impl RangeStream {
    pub(super) fn begin(
        message: &Bytes,
        limits: &WireLimits,
    ) -> Result<(RangeStream, Step), GrpcStatus> {
        let Query::Range(mut range) = wire::decode_query(Method::Range, message, limits)? else {
            return Err(wire::status_of(Rejection::Corrupt));
        };
        let natural = range.order == SortOrder::None
            || (range.order == SortOrder::Ascend && range.target == SortTarget::Key);
        if !natural {
            return Err(unimplemented("RangeStream does not support custom sort orders"));
        }
        if [range.mod_min, range.mod_max, range.create_min, range.create_max] != [0; 4] {
            return Err(unimplemented("RangeStream does not support revision filters"));
        }
        range.order = SortOrder::None;
        let left = (range.limit > 0).then_some(range.limit);
        if range.target == SortTarget::Key {
            range.limit = left.unwrap_or(FIRST).min(FIRST);
        }
        let target = limits.request_bytes_max;
        let stream = RangeStream { range, target, left, sent: 0, header: None, sorted: None };
        let step = Step::Ask(Query::Range(stream.range.clone()));
        Ok((stream, step))
    }

    pub(super) fn answered(&mut self, origin: Origin, answered: Answered) -> Step {
        let answer = match answered {
            Ok(answer) => answer,
            Err(rejection) => return Step::End(wire::status_of(rejection)),
        };
        let AnswerBody::Range(mut piece) = answer.body else {
            return Step::End(wire::status_of(Rejection::Corrupt));
        };
        let header = *self.header.get_or_insert(answer.header);
        if self.range.target != SortTarget::Key {
            self.sorted = Some(piece);
            return self.next(origin);
        }
        let keys = piece.kvs.len() as i64;
        self.left = self.left.map(|left| left - keys);
        let (total, enough) = (self.sent + piece.count, self.left == Some(0));
        self.sent += keys;
        let last = piece.kvs.iter().last().and_then(KeyValue::decode).map(|kv| after(kv.key));
        let single = self.range.keys.end == RangeEnd::Single;
        let next = last.filter(|_| piece.more && !enough && !single);
        let Some(next) = next else {
            piece.count = total;
            let whole = wire::encode_range_piece(origin, Some(header), &piece);
            return Step::Done(whole);
        };
        let bytes = piece.kvs.encoded_len();
        let partial = RangeAnswer { more: false, count: 0, ..piece };
        let message = wire::encode_range_piece(origin, None, &partial);
        self.range.keys.start = next;
        if self.range.revision <= 0 {
            self.range.revision = header.revision.0;
        }
        // The next pieces need no read index, because this member already has their revision.
        self.range.serializable = true;
        self.resize(bytes);
        Step::Send(message)
    }

    /// The next piece, once there is room for it.
    pub(super) fn next(&mut self, origin: Origin) -> Step {
        let Some(mut rest) = self.sorted.take() else {
            // The piece that reaches the client's limit must also count the keys after it.
            let may_be_cut = self.left == Some(self.range.limit);
            let query = if may_be_cut { Query::Range } else { Query::RangePiece };
            return Step::Ask(query(self.range.clone()));
        };
        let kvs = rest.kvs.split_front(self.target.max(SORTED_BYTES_MIN));
        if rest.kvs.is_empty() {
            let last = RangeAnswer { kvs, ..rest };
            return Step::Done(wire::encode_range_piece(origin, self.header, &last));
        }
        self.sorted = Some(rest);
        let piece = RangeAnswer { kvs, more: false, count: 0 };
        Step::Send(wire::encode_range_piece(origin, None, &piece))
    }

    fn resize(&mut self, bytes: usize) {
        let limit = match bytes {
            bytes if bytes < self.target / 2 => self.range.limit.saturating_mul(2),
            bytes if bytes > self.target.saturating_mul(2) => self.range.limit / 2,
            _ => self.range.limit,
        };
        self.range.limit = limit.max(1).min(self.left.unwrap_or(i64::MAX));
    }
}

/// Number of keys in the first piece.
const FIRST: i64 = 10;

/// The minimum size of each piece but the last, if the answer was read as a whole. It fills a
/// stream after a few pieces, however small `--max-request-bytes` is.
const SORTED_BYTES_MIN: usize = 64 << 10;

fn unimplemented(text: &str) -> GrpcStatus {
    GrpcStatus { code: Code::Unimplemented, message: text.into() }
}
