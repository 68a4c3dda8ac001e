//! How long a watch or a backup waits for the repair of damaged values.
//!
//! Law: the timeout starts again at each damaged place, as it does for a range read.
//!
//! Worked example: with a patience of 3.5 s, a backup meets one damaged block at 0 s and another at
//! 3 s. It fails at 6.5 s if the second block is still damaged.

use std::time::Duration;

use holdfast_core::store::Fault;
use holdfast_core::time::Instant;

/// The pause between two attempts to read a damaged place.
pub(crate) const REPAIR_RETRY: Duration = Duration::from_millis(20);

/// The place that a reader waits for, and since when.
#[derive(Debug, Default)]
pub(crate) struct RepairWait(Option<(String, Instant)>);

impl RepairWait {
    /// Returns whether a read that has failed with `fault` is to be retried.
    pub(crate) fn goes_on(&mut self, fault: &Fault, now: Instant, patience: Duration) -> bool {
        self.0.take_if(|(place, _)| *place != fault.place);
        let (_, since) = self.0.get_or_insert_with(|| (fault.place.clone(), now));
        fault.is_damage() && now.since(*since) < patience
    }
}
