//! Remembers the counts of the last pages of lists, each with its revision.
//!
//! Later pages derive their counts from these (`range/paging.rs`).
//!
//! Laws:
//!  1. A count at a revision never changes, so no entry is ever stale.
//!  2. Nobody waits for another user. If the counts are in use, nothing is found and nothing is kept.
//!
//! Worked example: pages at r9 have begun with a and with c, and end before z. The nearest one for a
//! page from d up to z is that from c.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use crate::api::key_range::{KeyRange, RangeEnd};
use crate::id::RevSub;

/// The most pages that are remembered.
const PAGES_MAX: usize = 256;

/// The most bytes of a remembered page's start and end together.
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
    /// Notes that a read below `below` sees `count` of `keys`.
    pub fn keep(&self, below: RevSub, keys: &KeyRange, count: i64) {
        let end = match &keys.end {
            RangeEnd::Before(end) => &end[..],
            RangeEnd::Open | RangeEnd::Single => b"",
        };
        if keys.start.len() + end.len() > KEYS_BYTES_MAX {
            return;
        }
        // The keys of a request share the memory of all that was received with it.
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

    /// The start and the count of the page that ends like `keys`, and begins closest before them.
    pub fn nearest(&self, below: RevSub, keys: &KeyRange) -> Option<(Bytes, i64)> {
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
    fn only_the_last_pages_with_short_keys_are_remembered() {
        let (counts, below) = (PageCounts::default(), |main: usize| RevSub::new(main as i64, 0));
        let from = |len| KeyRange { start: vec![b'a'; len].into(), end: RangeEnd::Open };
        (0..=PAGES_MAX).for_each(|main| counts.keep(below(main), &from(1), 7));
        counts.keep(below(1), &from(KEYS_BYTES_MAX + 1), 8);
        assert_eq!(counts.nearest(below(0), &from(1)), None);
        assert_eq!(counts.nearest(below(1), &from(KEYS_BYTES_MAX + 1)), Some(("a".into(), 7)));
    }
}
