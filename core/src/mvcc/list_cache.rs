//! Keeps pieces of answered lists, for clients that list the same keys again.
//!
//! Clients list the same keys again and again, all of them at once after a restart of a control
//! plane, and most of the keys have not changed. Collecting a pair costs a few cache misses of the
//! processor. A kept piece costs one look-up, and all answers that contain it share its bytes.
//! Leaves out how pairs are read.
//!
//! A piece begins at the first pair of each batch of an answer. For later pairs, the pair's own
//! revision and length decide whether a new piece begins. So overlapping lists have the same
//! pieces, and changing a key invalidates one of them.
//!
//! Laws:
//!  1. A piece is identified by all changes whose pairs it contains. The pair of a change is always
//!     the same, so no piece is ever stale. Nevertheless, an edge whose state was replaced by a
//!     snapshot begins with an empty cache.
//!  2. A piece is kept when it is answered for the second time between two calls of [`ListCache::age`].
//!     So a list that is rarely requested costs no memory.
//!  3. All pieces together have at most `bytes_max`. The oldest piece is evicted first, but gets a
//!     second chance if it was used since it was last the oldest. `age` drops unused pieces.
//!  4. Nobody waits for the cache's lock, since the thread that applies commands answers lists,
//!     too. If the cache is locked, nothing is found and nothing is kept.
//!
//! Price: `bytes_max` for each edge of a member. Each cached pair has an overhead of 16 bytes.
//!
//! Worked example: 10,000 pairs of 300 bytes are some 190 pieces of 16 KiB. The third list shares
//! them. One key changes: the next list copies its piece, of about 50 pairs, and the one after that
//! keeps it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::page_counts::PageCounts;
use crate::id::RevSub;

/// The number of slots in the table that remembers pieces which were answered once.
const MET: usize = 1 << 13;

/// The cache. Clones share it.
#[derive(Clone, Debug)]
pub struct ListCache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    bytes_max: usize,
    piece_bytes: usize,
    pieces: Mutex<Pieces>,
    counts: PageCounts,
}

#[derive(Debug, Default)]
struct Pieces {
    /// The kept pieces, by their first change.
    known: BTreeMap<RevSub, Known>,
    /// The first changes of all pieces, the oldest piece first.
    line: VecDeque<RevSub>,
    bytes: usize,
    /// Partial hashes of the pieces that were answered once; empty until the first such piece.
    seen_once: Vec<u32>,
}

#[derive(Debug)]
struct Known {
    changes: Box<[RevSub]>,
    pairs: Bytes,
    /// `used`: hit since it last headed the eviction queue. `is_recent`: hit since [`ListCache::age`].
    used: bool,
    is_recent: bool,
}

#[derive(Debug)]
pub(super) struct Piece {
    pub places: Range<usize>,
    /// The piece's pairs, encoded as in an answer. `None` if the piece is not cached yet: the
    /// caller should cache it after copying its pairs.
    pub pairs: Option<Bytes>,
}

impl ListCache {
    pub fn new(bytes_max: usize, piece_bytes: usize) -> ListCache {
        let (pieces, counts) = (Mutex::default(), PageCounts::default());
        ListCache(Arc::new(Shared { bytes_max, piece_bytes, pieces, counts }))
    }

    /// An empty cache with the same bounds. Users of the old cache can keep using it.
    pub fn anew(&self) -> ListCache {
        ListCache::new(self.0.bytes_max, self.0.piece_bytes)
    }

    /// The key counts from earlier pages of lists. They are dropped with the pieces when a snapshot
    /// replaces the state.
    pub(super) fn counts(&self) -> &PageCounts {
        &self.0.counts
    }

    /// Evicts the pieces that were not used since the last call. Returns whether any may remain.
    pub fn age(&self) -> bool {
        let Some(mut pieces) = self.pieces() else { return true };
        let Pieces { known, line, bytes, seen_once } = &mut *pieces;
        seen_once.fill(0);
        known.retain(|_, piece| std::mem::take(&mut piece.is_recent));
        line.retain(|first| known.contains_key(first));
        *bytes = known.values().map(Known::bytes).sum();
        !known.is_empty()
    }

    /// Appends to `into`, in order, the pieces of a list that are cached or should be cached. `pairs`
    /// gives the position and length of each found pair. `first` is the list index of its first item.
    pub(super) fn look_up(
        &self,
        first: usize,
        pairs: impl Iterator<Item = (RevSub, usize)>,
        into: &mut VecDeque<Piece>,
    ) {
        let Some(mut pieces) = self.pieces() else { return };
        let (mut changes, mut bytes, mut end) = (Vec::new(), 0, first);
        let mut look = |changes: &mut Vec<RevSub>, bytes: usize, end: usize| {
            if bytes >= self.0.piece_bytes / 8
                && let Some(pairs) = pieces.find(changes)
            {
                into.push_back(Piece { places: end - changes.len()..end, pairs });
            }
            changes.clear();
        };
        for (at, len) in pairs {
            if self.begins(at, len) {
                look(&mut changes, std::mem::take(&mut bytes), end);
            }
            changes.push(at);
            (bytes, end) = (bytes + len, end + 1);
        }
        look(&mut changes, bytes, end);
    }

    pub(super) fn keep(&self, changes: Box<[RevSub]>, pairs: &[u8]) {
        let piece =
            Known { changes, pairs: Bytes::copy_from_slice(pairs), used: false, is_recent: true };
        if let Some(mut pieces) = self.pieces() {
            pieces.keep(piece, self.0.bytes_max);
        }
    }

    /// Locks the pieces without waiting (law 4). `None` if they are locked, and always after a
    /// panic under the lock.
    fn pieces(&self) -> Option<MutexGuard<'_, Pieces>> {
        self.0.pieces.try_lock().ok()
    }

    /// Whether a new piece begins at this pair. The chance is proportional to the pair's length, so
    /// that the average bytes of a piece do not depend on the size of the pairs.
    fn begins(&self, at: RevSub, len: usize) -> bool {
        mark([at]) as usize % self.0.piece_bytes < len
    }
}

impl Pieces {
    /// The cached pairs of the piece with these changes. `Some(None)` if the piece should now be
    /// cached, `None` if it is answered for the first time.
    fn find(&mut self, changes: &[RevSub]) -> Option<Option<Bytes>> {
        let known = self.known.get_mut(changes.first()?);
        if let Some(known) = known.filter(|known| *known.changes == *changes) {
            (known.used, known.is_recent) = (true, true);
            return Some(Some(known.pairs.clone()));
        }
        if self.seen_once.is_empty() {
            self.seen_once = vec![0; MET];
        }
        let mark = mark(changes.iter().copied());
        let met = &mut self.seen_once[mark as usize % MET];
        let again = std::mem::replace(met, (mark >> 32) as u32) == (mark >> 32) as u32;
        again.then_some(None)
    }

    fn keep(&mut self, piece: Known, bytes_max: usize) {
        let Some(first) = piece.changes.first().copied() else { return };
        self.bytes += piece.bytes();
        match self.known.insert(first, piece) {
            Some(old) => self.bytes -= old.bytes(),
            None => self.line.push_back(first),
        }
        while self.bytes > bytes_max
            && let Some(first) = self.line.pop_front()
        {
            let piece = self.known.get_mut(&first).expect("the line names what is known");
            if std::mem::take(&mut piece.used) {
                self.line.push_back(first);
            } else {
                self.bytes -= piece.bytes();
                self.known.remove(&first);
            }
        }
    }
}

impl Known {
    fn bytes(&self) -> usize {
        self.pairs.len() + size_of_val(&*self.changes)
    }
}

fn mark(changes: impl IntoIterator<Item = RevSub>) -> u64 {
    changes.into_iter().fold(0, |mark, at| {
        let next = (mark ^ at.main.0 as u64 ^ u64::from(at.sub) << 40).wrapping_mul(FACTOR);
        next ^ next >> 29
    })
}

/// The golden ratio in 64 bits, which spreads neighbouring numbers.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn pairs(mains: Range<i64>) -> impl Iterator<Item = (RevSub, usize)> {
        mains.map(|main| (RevSub::new(main, 0), 100))
    }

    /// Lists some changes, and caches the pieces that qualify. Returns how many pairs came from the cache.
    fn list(cache: &ListCache, mains: Range<i64>) -> usize {
        let mut pieces = VecDeque::new();
        cache.look_up(7, pairs(mains.clone()), &mut pieces);
        let mut known = 0;
        for Piece { places, pairs } in pieces {
            let changes: Box<[RevSub]> = places
                .clone()
                .map(|place| RevSub::new(mains.start + place as i64 - 7, 0))
                .collect();
            let content: Vec<u8> = changes.iter().map(|at| at.main.0 as u8).collect();
            match pairs {
                Some(pairs) => {
                    assert_eq!(content, pairs, "law 1");
                    known += places.len();
                }
                None => cache.keep(changes, &content),
            }
        }
        known
    }

    #[test]
    fn the_third_list_is_served_from_the_cache_except_for_changed_pieces() {
        let cache = ListCache::new(1 << 20, 1000);
        assert_eq!([1, 2].map(|_| list(&cache, 0..5000)), [0, 0]);
        // Pieces that are too short are copied each time.
        let known = list(&cache, 0..5000);
        assert!(known > 4000);
        let overlapping = list(&cache, 2501..7500);
        assert!(overlapping > known / 2 - 100 && overlapping <= 2499);
        assert_eq!(list(&cache.anew(), 0..5000), 0);
    }

    proptest! {
        #[test]
        fn the_cache_never_exceeds_its_byte_limit(
            bytes_max in 0..4000usize,
            lists in vec((0..300i64, 0..300i64), 0..60),
        ) {
            let cache = ListCache::new(bytes_max, 300);
            for (from, len) in lists {
                list(&cache, from..from + len);
                let pieces = cache.pieces().expect("nobody else uses it");
                prop_assert_eq!(pieces.bytes, pieces.known.values().map(Known::bytes).sum::<usize>());
                prop_assert!(pieces.bytes <= bytes_max, "law 3");
                let mut line: Vec<RevSub> = pieces.line.iter().copied().collect();
                line.sort_unstable();
                prop_assert!(line.iter().eq(pieces.known.keys()));
            }
        }
    }
}
