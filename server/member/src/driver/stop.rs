//! The last step of an orderly stop: the witness (the file `wal/end`) records the end of the log,
//! and the files are checked.
//!
//! Somebody may have deleted or overwritten a file of the log since the last check. The entries,
//! the term and the vote then exist only in the member's memory.
//!
//! Law: the step ends only when a check that began after the last repair has found all files whole.
//!
//! Worked example: all files in `wal` are gone. The member writes a new witness, a new segment and a
//! checkpoint. The second check finds nothing, and the process ends.

use holdfast_core::time::Instant;

use super::Driver;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogEnd {
    #[default]
    Open,
    Wanted,
    /// The file `wal/end` is being written, to record this batch as the end of the log.
    Noting(u64),
    /// Waits for the file check with this number, or for the repair of the damage it found.
    Checking(u64),
    Noted,
}

impl LogEnd {
    /// Returns the next state of this step. Call it after each turn.
    pub fn advanced(self, driver: &mut Driver, now: Instant) -> LogEnd {
        let is_at_rest = driver.wal.is_witness_at_rest();
        match self {
            LogEnd::Wanted => {
                LogEnd::Noting(driver.wal.note_stop(&mut driver.ops)).advanced(driver, now)
            }
            LogEnd::Noting(batch) if is_at_rest && driver.wal.is_witnessed(batch) => {
                LogEnd::Checking(driver.check_files(now))
            }
            // Nothing is written to a folder that is no longer at its path.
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
