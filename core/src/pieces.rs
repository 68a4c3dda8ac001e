//! Reads the pieces of a long message: of a range, of previous pairs, or of a revision's events.
//!
//! Leaves out the snapshot that a piece is read from, and when the client has room for the next one
//! (`server/member/src/services/long_messages.rs`).
//!
//! Laws:
//!  1. Reading a piece needs only the [`Unread`] that the previous piece has returned. So if a
//!     client does not read, its message keeps no values in memory except those already sent.
//!  2. A piece has at least one pair or event, and counts against the memory budget for answers.
//!  3. The lengths of the pieces add up exactly to the message's measured length. Otherwise the
//!     read fails.
//!  4. Events are measured by a first read that keeps nothing. So a watcher gets no event of a revision
//!     before all of them were read once.
//!
//! Worked example: 5 MiB are unread, and a piece may have 2 MiB. The first read returns about 2 MiB, and
//! an `Unread` of 3 MiB that begins behind their last key.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::api::kv::KeyValue;
use crate::api::request::Range;
use crate::api::unread::{Content, Unread};
use crate::id::RevSub;
use crate::mvcc::list_cache::ListCache;
use crate::mvcc::range::{RangeScan, after};
use crate::mvcc::{Budget, Pairs, ReadError, read_within};
use crate::store::{Fault, View};
use crate::support::answer_memory::Hold;
use crate::watch::long_revision;

/// The most changes that are read from the disk at the same time.
const TOGETHER: usize = 128;

#[derive(Debug)]
pub struct PieceRead {
    rest: Unread,
    bytes_max: usize,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Scan(Box<RangeScan>),
    Listed(Pairs, Hold),
}

/// The next bytes of a message.
#[derive(Debug)]
pub struct Piece {
    /// The chunks release their memory once they are sent. Empty if the read has only measured events.
    pub chunks: Vec<Bytes>,
    /// The number of pairs or events in the chunks.
    pub count: usize,
    /// The rest of the content. Its length is 0 after the last piece.
    pub rest: Unread,
}

impl PieceRead {
    /// Starts reading a piece of about `bytes_max`. A piece of several events never exceeds that.
    /// `view` must have the content ([`Unread::revision`]), and must be the same in each step.
    pub fn new(
        view: &dyn View,
        rest: Unread,
        bytes_max: usize,
        hold: Hold,
        lists: &ListCache,
    ) -> PieceRead {
        let work = if let Content::Keys { range, below, count } = &rest.content {
            let keys = (bytes_max / rest.bytes.div_ceil(*count)).clamp(1, *count);
            let range = Range { limit: keys as i64, ..range.clone() };
            let scan = RangeScan::piece(view, &range, *below, bytes_max);
            Work::Scan(Box::new(scan.with_memory(Some(hold)).with_lists(lists)))
        } else {
            let mut pairs = Pairs::default();
            pairs.use_again(hold.memory());
            pairs.expect(bytes_max.min(rest.bytes));
            if rest.bytes == 0 {
                pairs.count_only();
            }
            Work::Listed(pairs, hold)
        };
        PieceRead { rest, bytes_max, work }
    }

    /// This read's ticket (place in the queue for memory), if its last step lacked memory.
    pub fn starved(&self) -> Option<u64> {
        match &self.work {
            Work::Scan(scan) => scan.starved(),
            Work::Listed(_, hold) => hold.starved(),
        }
    }

    /// Continues until the budget is spent or memory is missing. Returns true when the piece is
    /// complete.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> Result<bool, ReadError> {
        let (pairs, hold) = match &mut self.work {
            Work::Scan(scan) => return scan.step(view, budget),
            Work::Listed(pairs, hold) => (pairs, hold),
        };
        let most = if pairs.is_counting() { usize::MAX } else { self.bytes_max };
        let mut is_complete = false;
        while !is_complete && hold.cover(pairs.held_bytes()) && !budget.is_spent() {
            is_complete = match &mut self.rest.content {
                Content::Changes { at, next, field, .. } => {
                    let rest = &at.all[*next + pairs.len()..];
                    let is_complete = rest.is_empty() || pairs.encoded_len() >= most;
                    if !is_complete {
                        read_changes(view, rest, *field, pairs, budget)?;
                    }
                    is_complete
                }
                Content::Events(wanted) => long_revision::read(view, wanted, most, pairs, budget)?,
                Content::Keys { .. } => unreachable!("a scan reads keys"),
            };
            // Each fragment is a message of its own.
            hold.check_length(if self.rest.is_fragmented() { 0 } else { pairs.encoded_len() })?;
        }
        Ok(is_complete && hold.cover(pairs.held_bytes()))
    }

    /// The piece, after a step has returned true. `asked` is the unread content at the start of the read.
    ///
    /// # Errors
    /// The piece does not fit the measured length (law 3).
    pub fn into_piece(self, asked: &Unread) -> Result<Piece, Fault> {
        let PieceRead { mut rest, work, .. } = self;
        let pairs = match work {
            Work::Scan(scan) => scan.into_answer().kvs,
            Work::Listed(pairs, _) if pairs.is_counting() && !pairs.is_empty() => {
                let rest = Unread { bytes: pairs.encoded_len(), ..asked.clone() };
                return Ok(Piece { chunks: Vec::new(), count: 0, rest });
            }
            Work::Listed(mut pairs, hold) => {
                pairs.finish();
                pairs.attach(&mut hold.seal());
                pairs
            }
        };
        let has_more = pass(&mut rest.content, &pairs);
        let left = rest.bytes.checked_sub(pairs.encoded_len());
        let left = left.filter(|left| !pairs.is_empty() && has_more == (*left > 0));
        rest.bytes = left.ok_or_else(|| {
            Fault::new("cannot send a long message", "its next piece", "its length has changed")
        })?;
        Ok(Piece { count: pairs.len(), chunks: pairs.into_chunks(), rest })
    }
}

/// Advances `content` past the pairs of a piece. Returns whether anything is left.
fn pass(content: &mut Content, pairs: &Pairs) -> bool {
    match content {
        Content::Keys { range, count, .. } => {
            if let Some(last) = pairs.iter().last().and_then(KeyValue::decode) {
                range.keys.start = after(last.key);
            }
            *count -= pairs.len();
            *count > 0
        }
        Content::Changes { at, next, .. } => {
            *next += pairs.len();
            *next < at.all.len()
        }
        Content::Events(wanted) => wanted.next <= wanted.last,
    }
}

/// Reads the pairs of the first changes of `rest` as a field of a message, until the budget is spent.
fn read_changes(
    view: &dyn View,
    rest: &[RevSub],
    field: u8,
    pairs: &mut Pairs,
    budget: &mut Budget,
) -> Result<(), Fault> {
    let first = &rest[..rest.len().min(budget.keys()).min(TOGETHER)];
    if budget.may_wait() {
        view.prefetch(first);
    }
    read_within(view, first, budget, &mut |pair, budget| {
        pairs.push_as(field, pair);
        budget.spend(1, pair.len());
        if budget.is_spent() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
}
