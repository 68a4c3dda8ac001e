//! The term of each index in the log.
//!
//! A *run* is a series of entries with the same term. The terms are stored as runs, because a log
//! seldom changes its term. They begin at a *base*: the last position before the first known entry.
//! Left out: the entries.
//!
//! Laws:
//!  1. Runs ascend by index. The first begins at the base.
//!  2. `last` is at or above the base.
//!
//! Worked example: the base is `10@2`. The entries 11 and 12 have term 2, and 13 has term 5. The
//! runs are `10@2 13@5`, and `last` is 13.

use std::collections::VecDeque;

use holdfast_core::id::{Index, Position, Term};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Terms {
    runs: VecDeque<Position>,
    last: Index,
}

impl Terms {
    pub(super) fn new(base: Position) -> Terms {
        Terms { runs: [base].into(), last: base.index }
    }

    /// The lowest position whose term is known.
    pub(super) fn base(&self) -> Position {
        self.runs[0]
    }

    /// The base, then the first position of each later term.
    pub(super) fn runs(&self) -> Vec<Position> {
        self.runs.iter().copied().collect()
    }

    pub(super) fn last(&self) -> Position {
        let run = self.runs.back().expect("law 1: there is the base");
        Position { term: run.term, index: self.last }
    }

    pub(super) fn at(&self, index: Index) -> Option<Term> {
        let above = self.runs.partition_point(|run| run.index <= index);
        let known = above > 0 && index <= self.last;
        known.then(|| self.runs[above - 1].term)
    }

    /// Removes the entries from `first` on. If `first` is not above the base, the entry before it
    /// becomes the base.
    pub(super) fn truncate(&mut self, first: Index, prev_term: Term) {
        while self.runs.back().is_some_and(|run| run.index >= first) {
            self.runs.pop_back();
        }
        let before = Index(first.0 - 1);
        if self.runs.is_empty() {
            self.runs.push_back(Position { term: prev_term, index: before });
        }
        self.last = before;
    }

    pub(super) fn push(&mut self, at: Position) {
        if self.last().term != at.term {
            self.runs.push_back(at);
        }
        self.last = at.index;
    }

    /// Adds entries up to `last`. `runs` has the first position of each of their terms. Existing
    /// entries stay.
    pub(super) fn extend(&mut self, runs: &[Position], last: Index) {
        for run in runs.iter().filter(|run| run.index > self.last) {
            if self.last().term != run.term {
                self.runs.push_back(*run);
            }
        }
        self.last = self.last.max(last);
    }

    /// Moves the base up to `upto`, or to the last entry if that is lower.
    pub(super) fn forget(&mut self, upto: Index) {
        let upto = upto.min(self.last);
        let Some(term) = self.at(upto) else { return };
        while self.runs.front().is_some_and(|run| run.index <= upto) {
            self.runs.pop_front();
        }
        self.runs.push_front(Position { term, index: upto });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_terms_are_right_after_appends_truncations_and_purges() {
        let mut terms = Terms::new(Position::new(10, 2));
        for (index, term) in [(11, 2), (12, 2), (13, 5), (14, 6)] {
            terms.push(Position::new(index, term));
        }
        let seen: Vec<_> = (9..=15).map(|index| terms.at(Index(index)).map(|t| t.0)).collect();
        assert_eq!(seen, [None, Some(2), Some(2), Some(2), Some(5), Some(6), None]);
        terms.truncate(Index(14), Term(5));
        assert_eq!(terms.last(), Position::new(13, 5));
        terms.forget(Index(12));
        assert_eq!((terms.base(), terms.at(Index(11))), (Position::new(12, 2), None));
        terms.truncate(Index(9), Term(1));
        assert_eq!((terms.base(), terms.last()), (Position::new(8, 1), Position::new(8, 1)));
    }
}
