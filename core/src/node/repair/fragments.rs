//! Joins single log entries, from a damaged log and from peers, into a log.
//!
//! Two entries with the same index and term are equal, and so are all entries before them (thesis
//! 3.5, log matching). So it does not matter where an entry comes from.
//!
//! Law: in a chain, each entry names the term of the entry before it.
//!
//! Worked example: the log ends at 4@2. The fragments are 5@2, 5@3 and 7@3. A peer adds 6@3. The
//! latest position that can be reached is 7@3, through 5@3 and 6@3.

use std::collections::{BTreeMap, BTreeSet};

use crate::entry::Entry;
use crate::id::{Index, Position, Term};
use crate::message::repair::Fragment;

/// A set of entries that need not be consecutive.
#[derive(Clone, Debug, Default)]
pub struct Fragments(BTreeMap<(Index, Term), Fragment>);

impl Fragments {
    /// Adds an entry. Of two copies, keeps the lower `prev_term`, because the higher is only a fallback.
    pub fn add(&mut self, fragment: Fragment) {
        let at = fragment.entry.at;
        let known = self.0.entry((at.index, at.term)).or_insert_with(|| fragment.clone());
        known.prev_term = known.prev_term.min(fragment.prev_term);
    }

    pub fn forget_upto(&mut self, index: Index) {
        self.0 = self.0.split_off(&(index.next(), Term(0)));
    }

    pub fn from(&self, index: Index) -> impl Iterator<Item = &Fragment> {
        self.0.range((index, Term(0))..).map(|(_, fragment)| fragment)
    }

    /// `last`, and every position that the fragments can reach from a log that ends at `last`.
    pub fn reachable(&self, last: Position) -> BTreeSet<Position> {
        let mut reached = BTreeSet::from([last]);
        for fragment in self.from(last.index.next()) {
            if reached.contains(&before(fragment)) {
                reached.insert(fragment.entry.at);
            }
        }
        reached
    }

    /// The entries that continue a log from `last` to a [reachable](Fragments::reachable) position.
    pub fn chain(&self, last: Position, mut to: Position) -> Vec<Entry> {
        let mut entries = Vec::new();
        while to != last {
            let fragment = &self.0[&(to.index, to.term)];
            entries.push(fragment.entry.clone());
            to = before(fragment);
        }
        entries.reverse();
        entries
    }
}

fn before(fragment: &Fragment) -> Position {
    Position { term: fragment.prev_term, index: Index(fragment.entry.at.index.0 - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::EntryKind;

    fn fragment(index: u64, term: u64, prev_term: u64) -> Fragment {
        let entry =
            Entry { at: Position::new(index, term), kind: EntryKind::Normal, data: "".into() };
        Fragment { prev_term: Term(prev_term), entry }
    }

    #[test]
    fn a_chain_of_fragments_takes_the_branch_that_leads_to_the_wanted_position() {
        let (mut fragments, last) = (Fragments::default(), Position::new(4, 2));
        let best = |fragments: &Fragments| fragments.reachable(last).pop_last();
        for fragment in [fragment(5, 2, 2), fragment(5, 3, 3), fragment(7, 3, 3), fragment(6, 3, 3)]
        {
            fragments.add(fragment);
        }
        assert_eq!(
            best(&fragments),
            Some(Position::new(5, 2)),
            "5@3 does not know what it follows"
        );
        fragments.add(fragment(5, 3, 2));
        assert_eq!(best(&fragments), Some(Position::new(7, 3)));
        let chain = fragments.chain(last, Position::new(7, 3));
        let positions: Vec<_> = chain.iter().map(|entry| entry.at.to_string()).collect();
        assert_eq!(positions, ["5@3", "6@3", "7@3"]);
    }
}
