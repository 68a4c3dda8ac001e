//! The driver's services for the archive: it keeps entries in the log, reads them from there, and
//! asks the core for a read index.
//!
//! The core orders a purge when a checkpoint contains the old entries. The driver delays it for the
//! entries that the archive lacks.
//!
//! Laws:
//!  1. The log never drops more than the core has ordered.
//!  2. The files that stay only for the archive take at most a tenth of the file system, or
//!     [`SHARE_BYTES_MIN`] if that is more. They never take more than remains free. Beyond that, the
//!     oldest ones are dropped.
//!  3. On a full disk no file stays for the archive, because the clients' writes come first.
//!
//! Worked example: the core orders a purge up to entry 9,000, and the archive ends with entry 7,000.
//! The log drops the files up to 7,000 at once, and the others while the archive catches up.

use std::ops::Range;

use holdfast_core::entry::Entry;
use holdfast_core::id::Index;
use holdfast_core::node::input::Input;
use holdfast_core::store::Fault;
use holdfast_storage::disk::DiskSpace;

use super::Driver;
use super::fetches::Asker;

/// The least log that the archive may retain, if a small file system has room for it (law 2).
const SHARE_BYTES_MIN: u64 = 256 << 20;

#[derive(Default)]
pub(super) struct Archiving {
    /// The last archived entry, and the most bytes of log to keep for later entries. `None` on a
    /// member without an archive.
    hold: Option<(Index, u64)>,
    delayed: Option<DelayedPurge>,
    pub(super) read: Option<Result<Vec<Entry>, Fault>>,
}

#[derive(Clone, Copy)]
struct DelayedPurge {
    ordered: Index,
    /// The entries up to this one are purged even if the archive lacks them (law 2).
    least: Index,
}

impl Driver {
    /// Keeps the entries after `archived` in the log, in files of at most `bytes_max`.
    pub(crate) fn keep_log(&mut self, archived: Index, bytes_max: u64) {
        let hold = Some((archived, bytes_max));
        if std::mem::replace(&mut self.archiving.hold, hold) != hold {
            self.continue_purge();
        }
    }

    /// Begins to read durable entries. [`Driver::take_read`] returns them after a later turn.
    pub(crate) fn read_log(&mut self, indexes: Range<Index>, bytes_max: u64) {
        let read = self.wal.locate(indexes.start, indexes.end, bytes_max);
        self.fetch(Asker::Archive, indexes, read);
    }

    /// The result of [`Driver::read_log`]: the entries, or the damage found. The list is empty if
    /// the first entry was purged.
    pub(crate) fn take_read(&mut self) -> Option<Result<Vec<Entry>, Fault>> {
        self.archiving.read.take()
    }

    /// Requests a read index. [`Driver::take_confirmed`] tells when that index is applied.
    pub(crate) fn confirm(&mut self) {
        self.known.push_back(Input::Confirm);
    }

    pub(crate) fn take_confirmed(&mut self) -> bool {
        std::mem::take(&mut self.core_output.is_confirmed)
    }

    /// The last entry up to `upto` that the archive does not need from this log.
    pub(super) fn archived_upto(&self, upto: Index) -> Index {
        self.archiving.hold.map_or(upto, |(archived, _)| archived.min(upto))
    }

    /// Purges the log up to `ordered`, except for the entries that the archive still needs.
    pub(super) fn purge(&mut self, ordered: Index) {
        let least = match self.archiving.hold {
            Some((archived, bytes_max)) if archived < ordered => {
                let space = self.disk.log_space().ok().filter(|space| space.total > 0);
                least_purge(&self.wal.purgeable(ordered), bytes_max, space)
            }
            _ => Index(0),
        };
        self.archiving.delayed = Some(DelayedPurge { ordered, least });
        self.continue_purge();
    }

    /// Continues the delayed purge as far as the archive has caught up. On a full disk, completes
    /// it regardless.
    pub(super) fn continue_purge(&mut self) {
        let Some(DelayedPurge { ordered, least }) = self.archiving.delayed else { return };
        match self.archiving.hold.map(|(archived, _)| archived.max(least)) {
            Some(upto) if upto < ordered && !self.full => self.wal.purge(upto, &mut self.ops),
            _ => self.finish_purge(),
        }
    }

    pub(super) fn finish_purge(&mut self) {
        if let Some(DelayedPurge { ordered, .. }) = self.archiving.delayed.take() {
            self.wal.purge(ordered, &mut self.ops);
        }
    }
}

/// The last entry that must be purged, so that the remaining `segments` fit the archive's share of
/// the disk (law 2). Each segment is given by its last entry and its size.
fn least_purge(segments: &[(Index, u64)], bytes_max: u64, space: Option<DiskSpace>) -> Index {
    let mut kept: u64 = segments.iter().map(|(_, bytes)| bytes).sum();
    let share = space.map_or(SHARE_BYTES_MIN, |DiskSpace { free, total }| {
        (total / 10).max(SHARE_BYTES_MIN).min(free.saturating_add(kept) / 2)
    });
    let dropped = segments.iter().take_while(|(_, bytes)| {
        let is_too_much = kept > share.min(bytes_max);
        kept -= bytes;
        is_too_much
    });
    dropped.last().map_or(Index(0), |(last, _)| *last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archive_gets_a_share_of_the_disk() {
        const MIB: u64 = 1 << 20;
        let segments: Vec<(Index, u64)> = (1..=100).map(|last| (Index(last), 64 * MIB)).collect();
        let kept = |bytes_max, free: u64, total: u64| {
            let space = DiskSpace { free: free * MIB, total: total * MIB };
            100 - least_purge(&segments, bytes_max, Some(space)).0
        };
        assert_eq!(kept(u64::MAX, 90_000, 100_000), 100);
        assert_eq!(kept(u64::MAX, 20_000, 32_000), 50, "a tenth");
        assert_eq!(kept(u64::MAX, 1280, 100_000), 60, "as much as remains free");
        assert_eq!(kept(u64::MAX, 500, 1000), 4, "a small disk");
        assert_eq!(kept(200 * MIB, 90_000, 100_000), 3);
    }
}
