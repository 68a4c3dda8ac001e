//! Finds members whose data differ, by comparing digests after each log entry.
//!
//! Members that have applied the same log have the same digest after each entry. The first entry
//! with different digests is the one that was applied differently.
//!
//! A member that proposes an entry adds the digests of the entries that it has applied since it
//! last did so. All members compare them with their own digests when they apply that entry. Leaves
//! out how a digest is made (`machine/ledger.rs`), and what happens when two differ
//! (`node/auditor.rs`).
//!
//! Laws:
//!  1. A member's `Trail` remembers digests of consecutive entries, up to a maximum. The oldest are
//!     dropped.
//!  2. A member compares only digests of entries that its own trail contains.
//!
//! Price: some 40 bytes for each entry, since 32 of a digest's 64 bits are sent. One difference in
//! four thousand million is noticed an entry late.
//!
//! Worked example: n1 has sent the digests up to entry 5, and has applied entry 7. Its next entry,
//! 9, contains `from 6: [d6, d7]`. A member with the same digest after 6, but another one after 7,
//! differs from n1 since entry 7.

use std::collections::VecDeque;

use crate::id::Index;

/// A member's state digests after consecutive entries. It publishes them in a later entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    pub from: Index,
    /// One digest for each entry, starting at `from`.
    pub digests: Vec<u32>,
}

/// The digests that a member remembers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trail {
    from: Index,
    digests: VecDeque<u32>,
    /// The last entry whose digest was sent.
    sent: Index,
}

impl Trail {
    /// Adds the digest of an applied entry. At most `max` digests are kept.
    pub(crate) fn push(&mut self, at: Index, digest: u64, max: usize) {
        if self.from.0 + self.digests.len() as u64 != at.0 {
            self.digests.clear();
            self.from = at;
        }
        self.digests.push_back(digest as u32 ^ (digest >> 32) as u32);
        while self.digests.len() > max {
            self.digests.pop_front();
            self.from = self.from.next();
        }
    }

    /// The digests that were not sent yet. If there are more than [`SENT_MAX`], only the newest
    /// ones.
    pub(crate) fn take_unsent(&mut self) -> Option<Audit> {
        let end = self.from.0 + self.digests.len() as u64;
        let from = self.from.0.max(self.sent.next().0).max(end.saturating_sub(SENT_MAX));
        if from >= end {
            return None;
        }
        self.sent = Index(end - 1);
        let digests = self.digests.range((from - self.from.0) as usize..).copied().collect();
        Some(Audit { from: Index(from), digests })
    }

    pub(crate) fn knows_some_of(&self, audit: &Audit) -> bool {
        let end = self.from.0 + self.digests.len() as u64;
        let their_end = audit.from.0.saturating_add(audit.digests.len() as u64);
        audit.from.0 < end && self.from.0 < their_end
    }

    /// The first entry after which the digest in `audit` differs from this member's.
    pub(crate) fn parted(&self, audit: &Audit) -> Option<Index> {
        let mut known = audit.digests.iter().enumerate().filter_map(|(place, theirs)| {
            // The index comes from a peer: the sum may overflow.
            let at = audit.from.0.checked_add(place as u64)?;
            let place = usize::try_from(at.checked_sub(self.from.0)?).ok()?;
            self.digests.get(place).map(|own| (at, own == theirs))
        });
        known.find(|(_, same)| !same).map(|(at, _)| Index(at))
    }
}

/// The maximum number of digests sent in one entry.
const SENT_MAX: u64 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn trail(digests: &[(u64, u64)]) -> Trail {
        let mut trail = Trail::default();
        digests.iter().for_each(|(at, digest)| trail.push(Index(*at), *digest, 4));
        trail
    }

    #[test]
    fn a_trail_finds_the_first_differing_digest_as_in_the_worked_example() {
        let mut one = trail(&[(4, 14), (5, 15)]);
        assert_eq!(one.take_unsent(), Some(Audit { from: Index(4), digests: vec![14, 15] }));
        one.push(Index(6), 16, 4);
        one.push(Index(7), 17, 4);
        let audit = one.take_unsent().expect("there is news");
        assert_eq!(audit, Audit { from: Index(6), digests: vec![16, 17] });
        assert_eq!(one.take_unsent(), None);
        assert_eq!(trail(&[(6, 16), (7, 99), (8, 98)]).parted(&audit), Some(Index(7)));
        assert_eq!(trail(&[(6, 16), (7, 17), (8, 98)]).parted(&audit), None);
    }

    #[test]
    fn a_trail_drops_its_oldest_digests_and_compares_only_those_it_has() {
        let trail = trail(&[(1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)]);
        let audit = |from, digests: &[u32]| Audit { from: Index(from), digests: digests.to_vec() };
        assert_eq!(trail.parted(&audit(1, &[9, 9, 3])), None);
        assert_eq!(trail.parted(&audit(2, &[9, 9])), Some(Index(3)));
        assert_eq!(trail.parted(&audit(6, &[6, 9, 9])), None);
        assert_eq!(trail.parted(&audit(u64::MAX, &[9, 9])), None);
        let known = [(1, 2), (2, 2), (6, 1), (7, 3), (u64::MAX, 2)];
        let known = known.map(|(from, count)| trail.knows_some_of(&audit(from, &[9; 3][..count])));
        assert_eq!(known, [false, true, true, false, false]);
    }

    #[test]
    fn a_gap_in_the_indexes_empties_the_trail() {
        let mut trail = trail(&[(1, 1), (2, 2), (9, 9)]);
        assert_eq!(trail.take_unsent(), Some(Audit { from: Index(9), digests: vec![9] }));
    }
}
