//! The last step of an orderly stop: the witness notes the end of the log, and the files are checked.
//!
//! Somebody may have deleted or overwritten a file of the log since the last check. The member is then the
//! last place that has its entries, its term and its vote.
//!
//! Law: the step ends only when a check that began after the last repair has found all files whole.
//!
//! Worked example: all files in `wal` are gone. The member writes a new witness, a new segment and a
//! checkpoint. The second check finds nothing, and the process ends.

use holdfast_core::time::Instant;

use super::Driver;

/// The progress of the step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogEnd {
    #[default]
    Open,
    Wanted,
    /// The witness is being written for this batch.
    Noting(u64),
    /// The check with this number is awaited, or what it has found is being repaired.
    Checking(u64),
    Noted,
}

impl LogEnd {
    /// Call this after each turn.
    #[doc(hidden)]
    pub fn advanced(self, driver: &mut Driver, now: Instant) -> LogEnd {
        let is_at_rest = driver.wal.is_witness_at_rest();
        match self {
            LogEnd::Wanted => {
                LogEnd::Noting(driver.wal.note_stop(&mut driver.ops)).advanced(driver, now)
            }
            LogEnd::Noting(batch) if is_at_rest && driver.wal.is_witnessed(batch) => {
                LogEnd::Checking(driver.check_files(now))
            }
            // Nothing is written to a folder that has lost its path.
            LogEnd::Checking(_) if driver.log_care.is_misplaced() => LogEnd::Noted,
            LogEnd::Checking(number) => match driver.log_care.leaves_doubt(number) {
                None => self,
                Some(_) if driver.repairs.has_damaged_log() || !is_at_rest => self,
                Some(true) => LogEnd::Checking(driver.check_files(now)),
                Some(false) => LogEnd::Noted,
            },
            other => other,
        }
    }
}
