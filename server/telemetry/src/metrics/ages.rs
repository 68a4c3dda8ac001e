//! Measures how far the slowest watcher lags: in revisions, and in the time since the first
//! revision that it has not received.
//!
//! Law: the reported time is never longer than the real one. It is exact to a second, as far back
//! as [`MARKS_MAX`] reaches.
//!
//! Worked example: r100 was published at 7 s, r150 at 8 s, and r199 now, at 30 s. A watcher that
//! still needs r120 lags 80 revisions and 22 s, because r120 came between 7 s and 8 s.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::id::Revision;
use holdfast_core::time::Instant;

/// The least time between two marks (recorded pairs of time and revision).
const STEP: Duration = Duration::from_secs(1);

/// Enough marks for a quarter of an hour. A longer lag is reported as a quarter of an hour.
const MARKS_MAX: usize = 900;

/// The times at which revisions were published.
#[derive(Debug, Default)]
pub(crate) struct Ages(RefCell<VecDeque<(Instant, Revision)>>);

impl Ages {
    /// Records the newest revision. Only the last one of each second is kept.
    pub(crate) fn note(&self, now: Instant, revision: Revision) {
        let mut marks = self.0.borrow_mut();
        if marks.back().is_some_and(|(_, newest)| *newest == revision) {
            return;
        }
        if marks.len() > 1
            && let Some((since, _)) = marks.get(marks.len() - 2)
            && now.since(*since) < STEP
        {
            marks.pop_back();
        }
        if marks.len() == MARKS_MAX {
            marks.pop_front();
        }
        marks.push_back((now, revision));
    }

    /// A lower bound of the time since a revision was published.
    pub(crate) fn of(&self, now: Instant, revision: Revision) -> Duration {
        let marks = self.0.borrow();
        let after = marks.partition_point(|(_, newest)| *newest < revision);
        marks.get(after).map_or(Duration::ZERO, |(at, _)| now.since(*at))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;

    /// Checks the ages against a complete list of publication times.
    #[test]
    fn the_age_of_a_revision_is_exact_to_a_second() {
        let (ages, mut rng, mut all) = (Ages::default(), Rng::new(3), Vec::new());
        let (mut now, mut revision) = (Instant(0), 0);
        for _ in 0..3000 {
            now = now + Duration::from_millis(rng.below(400));
            revision += rng.below(3) as i64;
            ages.note(now, Revision(revision));
            all.push((now, revision));
            let wanted = revision - rng.below(200) as i64;
            let since = all.iter().find(|(_, newest)| *newest >= wanted).expect("it was published");
            let (age, reported) = (now.since(since.0), ages.of(now, Revision(wanted)));
            assert!(
                reported <= age && age < reported + STEP,
                "r{wanted}: {reported:?} for {age:?}"
            );
        }
        assert!(ages.0.borrow().len() <= MARKS_MAX);
        assert_eq!(ages.of(now, Revision(revision + 1)), Duration::ZERO, "it has not come");
    }
}
