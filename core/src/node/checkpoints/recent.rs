//! Finds the newest applied entries that fit into a number of bytes.
//!
//! The entries are counted in groups, so that the memory does not depend on their number.
//!
//! Law: the entries after [`RecentEntries::after`] fit. With one more group they would not.
//!
//! Worked example, a limit of 100 bytes: the entries 1, 2 and 3 have 40 bytes each. The entries
//! after 1 fit.

use std::collections::VecDeque;

use crate::id::Index;

/// A group is complete when it has 1/`GROUPS` of the byte limit.
const GROUPS: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct RecentEntries {
    /// The last entry and the bytes of each group, oldest first.
    groups: VecDeque<(Index, u64)>,
    bytes: u64,
    after: Index,
}

impl RecentEntries {
    pub(super) fn push(&mut self, index: Index, bytes: u64, bytes_max: u64) {
        match self.groups.back_mut() {
            Some(group) if group.1 < bytes_max / GROUPS => *group = (index, group.1 + bytes),
            _ => self.groups.push_back((index, bytes)),
        }
        self.bytes += bytes;
        while self.bytes > bytes_max
            && let Some((last, bytes)) = self.groups.pop_front()
        {
            (self.after, self.bytes) = (last, self.bytes - bytes);
        }
    }

    /// An upper bound for the bytes of the entries after `index`; `None` if they exceed the limit.
    pub(super) fn bytes_after(&self, index: Index) -> Option<u64> {
        let later = self.groups.iter().filter(|(last, _)| *last > index);
        (index >= self.after).then(|| later.map(|(_, bytes)| bytes).sum())
    }

    /// The newest entry that does not fit; 0 if all fit.
    pub(super) fn after(&self) -> Index {
        self.after
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::rng::Rng;

    #[test]
    fn the_newest_entries_fit_and_use_most_of_the_limit() {
        let (mut recent, mut sizes, mut rng) = (RecentEntries::default(), Vec::new(), Rng::new(1));
        for index in 1..=2000 {
            sizes.push(if rng.below(20) == 0 { 200 } else { 1 + rng.below(10) });
            recent.push(Index(index), sizes[index as usize - 1], 1600);
            let kept: u64 = sizes[recent.after().0 as usize..].iter().sum();
            assert!(kept <= 1600 && (recent.after() == Index(0) || kept > 1300), "{index}: {kept}");
            assert!(recent.groups.len() <= 17);
        }
    }
}
