//! Remembers the key counts of the most recent pages of lists, each with its revision.
//!
//! Later pages of a list derive their counts from these (`range/paging.rs`).
//!
//! Laws:
//!  1. A count at a revision never changes, so no entry is ever stale.
//!  2. Nobody waits for the lock. If the counts are locked, nothing is found and nothing is kept.
//!
//! Worked example: two pages of a list at r9 began at a and at c, and both ranges end before z. For
//! a page from d up to z, the nearest one is the page from c.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::id::RevSub;

/// The maximum number of pages of lists that are remembered.
const PAGES_MAX: usize = 256;

/// A page is remembered only if its start and end keys together have at most this many bytes.
const KEYS_BYTES_MAX: usize = 4096;

/// The counts, oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct PageCounts(Arc<Mutex<VecDeque<Page>>>);

#[derive(Debug)]
struct Page {
    below: RevSub,
    keys: KeyRange,
    count: i64,
}

impl PageCounts {
    /// Remembers that a read below `below` sees `count` keys in the range `keys`.
    pub(super) fn keep(&self, below: RevSub, keys: &KeyRange, count: i64) {
        let end = match &keys.end {
            RangeEnd::Before(end) => &end[..],
            RangeEnd::Open | RangeEnd::Single => b"",
        };
        if keys.start.len() + end.len() > KEYS_BYTES_MAX {
            return;
        }
        // Copy the keys, because they would keep the request's whole receive buffer alive.
        let start = Bytes::copy_from_slice(&keys.start);
        let end = match &keys.end {
            RangeEnd::Before(end) => RangeEnd::Before(Bytes::copy_from_slice(end)),
            other => other.clone(),
        };
        let Ok(mut pages) = self.0.try_lock() else { return };
        if pages.len() == PAGES_MAX {
            pages.pop_front();
        }
        pages.push_back(Page { below, keys: KeyRange { start, end }, count });
    }

    /// Finds the closest earlier page of the same list: it has the same `below` and range end, and
    /// starts at or before `keys`. Returns its start key and its count.
    pub(super) fn nearest(&self, below: RevSub, keys: &KeyRange) -> Option<(Bytes, i64)> {
        let pages = self.0.try_lock().ok()?;
        let of_list = pages.iter().filter(|page| page.below == below && page.keys.end == keys.end);
        let earlier = of_list.filter(|page| page.keys.start <= keys.start);
        let nearest = earlier.max_by_key(|page| &page.keys.start)?;
        Some((nearest.keys.start.clone(), nearest.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_list_pages_with_short_keys_are_remembered() {
        let (counts, below) = (PageCounts::default(), |main: usize| RevSub::new(main as i64, 0));
        let from = |len| KeyRange { start: vec![b'a'; len].into(), end: RangeEnd::Open };
        (0..=PAGES_MAX).for_each(|main| counts.keep(below(main), &from(1), 7));
        counts.keep(below(1), &from(KEYS_BYTES_MAX + 1), 8);
        assert_eq!(counts.nearest(below(0), &from(1)), None);
        assert_eq!(counts.nearest(below(1), &from(KEYS_BYTES_MAX + 1)), Some(("a".into(), 7)));
    }
}
