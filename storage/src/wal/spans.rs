//! Finds the place of each durable entry on the disk.
//!
//! Left out: batches that are not durable yet. Price: 40 bytes for each batch, so 10 MiB for 1 GiB
//! of batches of 4 KiB.
//!
//! Laws:
//!  1. Spans ascend by index and do not overlap. A new batch shortens or removes the spans that it
//!     replaces.
//!  2. They also ascend by the age of their segments, because spans are only replaced at the end.
//!
//! Worked example: a batch of the entries 5 to 10, and then one of 8 to 9, leave the spans 5–7 and
//! 8–9.

use std::collections::VecDeque;

use holdfast_core::id::Index;

/// The entries of one batch that still belong to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub first: Index,
    /// Last index of the batch that still belongs to the log.
    pub last: Index,
    /// The number of the segment's file.
    pub sequence: u64,
    pub offset: u64,
    /// The size of the batch's records, in bytes.
    pub body_len: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans(VecDeque<Span>);

impl Spans {
    pub(super) fn truncate(&mut self, first: Index) {
        while self.0.back().is_some_and(|span| span.first >= first) {
            self.0.pop_back();
        }
        if let Some(span) = self.0.back_mut() {
            span.last = span.last.min(Index(first.0 - 1));
        }
    }

    /// Adds a batch at the end. It replaces the entries from its first index on.
    pub(super) fn push(&mut self, span: Span) {
        self.truncate(span.first);
        self.0.push_back(span);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn first(&self) -> Option<Index> {
        self.0.front().map(|span| span.first)
    }

    /// The spans from the one that contains the entry `from` on. Empty if no span contains it.
    pub(super) fn from(&self, from: Index) -> impl Iterator<Item = &Span> {
        let at = self.0.partition_point(|span| span.last < from);
        let holds = self.0.get(at).is_some_and(|span| span.first <= from);
        self.0.range(if holds { at } else { self.0.len() }..)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Span> {
        self.0.iter()
    }

    /// Removes the spans of the oldest segment, unless it has an entry above `upto`. Returns
    /// whether it did.
    pub(super) fn purge(&mut self, sequence: u64, upto: Index) -> bool {
        let inside = self.0.iter().take_while(|span| span.sequence == sequence);
        let (count, last) = inside.fold((0, Index(0)), |(count, _), span| (count + 1, span.last));
        if last > upto {
            return false;
        }
        self.0.drain(..count);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(first: u64, last: u64, sequence: u64) -> Span {
        Span { first: Index(first), last: Index(last), sequence, offset: 0, body_len: 0 }
    }

    #[test]
    fn a_later_batch_shortens_the_spans_whose_entries_it_replaces() {
        let mut spans = Spans::default();
        spans.push(span(1, 4, 1));
        spans.push(span(5, 10, 1));
        spans.push(span(8, 9, 2));
        let seen: Vec<_> = spans.from(Index(2)).map(|span| (span.first.0, span.last.0)).collect();
        assert_eq!(seen, [(1, 4), (5, 7), (8, 9)]);
        assert_eq!(spans.from(Index(10)).count(), 0);
        assert!(!spans.purge(1, Index(6)));
        assert!(spans.purge(1, Index(7)));
        assert_eq!(spans.first(), Some(Index(8)));
        assert_eq!(spans.from(Index(7)).count(), 0);
    }
}
