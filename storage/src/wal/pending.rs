//! Joins waiting appends into one batch: group commit without a timer.
//!
//! While `depth` batches are in flight, new appends are encoded into a batch here. It is issued
//! when the pipeline has room. Left out: the fields that are known only then (its number, offset,
//! chain checksum and watermark).
//!
//! A member runs with a `depth` of three.
//!
//! Laws:
//!  1. Records are consecutive. An append that replaces entries begins a new batch.
//!  2. Joined appends never exceed the size in the settings or a segment. A single append may.
//!
//! Worked example: the appends w5 (entries 7 and 8), w6 (no entries, a vote) and w7 (entry 9) wait.
//! They become one batch of three records, with `seq` w7 and the vote.

use holdfast_core::entry::{Append, HardState};
use holdfast_core::id::{Index, Position, Term, WalSeq};

use super::batch::{HEADER, push_record, record_len};
use crate::disk::Buffer;

#[derive(Debug)]
pub(super) struct Pending {
    /// The encoded batch, with zeros for the header.
    pub buffer: Buffer,
    /// As [`Header::flags`](super::batch::Header).
    pub flags: u16,
    pub count: u32,
    /// Index of the first record; without records, the index that comes next.
    pub first: Index,
    /// Term of the entry before the first record.
    pub prev_term: Term,
    pub last_term: Term,
    pub hard_state: HardState,
    /// The newest append.
    pub seq: WalSeq,
}

impl Pending {
    /// An empty batch that follows the entry `prev`, in the memory of `buffer`.
    pub(super) fn new(
        mut buffer: Buffer,
        prev: Position,
        hard_state: HardState,
        seq: WalSeq,
    ) -> Pending {
        buffer.clear();
        buffer.extend(&[0; HEADER]);
        Pending {
            buffer,
            flags: 0,
            count: 0,
            first: prev.index.next(),
            prev_term: prev.term,
            last_term: prev.term,
            hard_state,
            seq,
        }
    }

    /// Whether the append can join this batch: its entries must follow the batch's without a gap,
    /// and the batch must stay within `bytes_max` bytes (laws 1 and 2).
    pub(super) fn takes(&self, append: &Append, bytes_max: usize) -> bool {
        let next = Index(self.first.0 + u64::from(self.count));
        let follows = append.entries.first().is_none_or(|entry| entry.at.index == next);
        self.flags == 0 && follows && self.buffer.len() + bytes_of(append) <= bytes_max
    }

    pub(super) fn add(&mut self, append: &Append) {
        for entry in &append.entries {
            let next = self.first.0 + u64::from(self.count);
            assert_eq!(entry.at.index.0, next, "entries of one append are consecutive");
            push_record(&mut self.buffer, entry);
            self.count += 1;
            self.last_term = entry.at.term;
        }
        self.hard_state = append.hard_state;
        self.seq = append.seq;
    }
}

pub(super) fn bytes_of(append: &Append) -> usize {
    append.entries.iter().map(record_len).sum()
}
