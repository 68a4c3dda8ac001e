//! Tells which part of a growing sequence is old, without a time for each of its items.
//!
//! Worked example, with a period of 10 s: a log ends with entry 50 at second 10, and with entry 80 at
//! second 20. At second 20 the entries up to 50 are old.

use std::time::Duration;

use crate::time::Instant;

/// Remembers where a sequence ended when the present period began.
#[derive(Debug)]
pub(crate) struct Ageing<T> {
    period: Duration,
    deadline: Instant,
    end: Option<T>,
}

impl<T> Ageing<T> {
    pub(crate) fn new(period: Duration) -> Ageing<T> {
        Ageing { period, deadline: Instant(0) + period, end: None }
    }

    /// When the present period ends.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Records the current end of the sequence. Once per period, returns the end as it was a period ago.
    pub(crate) fn old(&mut self, now: Instant, end: T) -> Option<T> {
        if now < self.deadline {
            return None;
        }
        self.deadline = now + self.period;
        self.end.replace(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_sequence_counts_as_old_after_a_whole_period() {
        let mut ageing = Ageing::new(Duration::from_nanos(10));
        let old = [0, 10, 19, 20, 35].map(|time| ageing.old(Instant(time), time));
        assert_eq!(old, [None, None, None, Some(10), Some(20)]);
    }
}
