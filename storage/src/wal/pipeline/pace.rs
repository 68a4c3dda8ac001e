//! Notices that the disk is slow. The log then has only one batch in flight.
//!
//! A slow disk usually does one thing at a time. Each further batch in flight then delays the others by a
//! flush, and the newest entries wait for all of them.
//!
//! Worked example: batch 7 is in flight at two ticks in a row, so the disk is slow. Later, three batches
//! become durable between two ticks, so it is fast again.

/// A disk that ends so many batches between two ticks is fast.
const FAST_BATCHES: u64 = 3;

#[derive(Debug, Default)]
pub(in crate::wal) struct Pace {
    pub is_slow: bool,
    /// The numbers of the newest durable and the newest issued batch at the last tick.
    seen: (u64, u64),
    /// The last batch that was issued before the disk was known to be slow.
    pub last_of_crowd: u64,
}

impl Pace {
    pub(crate) fn tick(&mut self, durable: u64, issued: u64) {
        let (was_durable, was_issued) = std::mem::replace(&mut self.seen, (durable, issued));
        if !self.is_slow {
            self.last_of_crowd = issued;
        }
        self.is_slow = durable < was_issued || self.is_slow && durable < was_durable + FAST_BATCHES;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_from_a_batch_that_outlasts_a_tick_until_it_ends_several_in_one() {
        let mut pace = Pace::default();
        let verdicts =
            [(6, 7), (7, 8), (7, 9), (9, 9), (9, 9), (12, 13)].map(|(durable, issued)| {
                pace.tick(durable, issued);
                pace.is_slow
            });
        assert_eq!(verdicts, [false, false, true, true, true, false]);
    }
}
