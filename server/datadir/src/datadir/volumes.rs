//! Fits the sizes of a member's files to the file systems that hold them.
//!
//! Each size is its default, or a fixed share of its volume if that is less. The log may be on another
//! volume than the data (`--wal-dir`). A size that affects both volumes depends on the smaller one. Left
//! out: the quota, and the room that the disk keeps free (`storage/src/disk/file.rs`).
//!
//! Laws:
//!  1. A size that the user has changed from its default stays.
//!  2. The sizes follow the whole volume, not its free space, and are chosen anew at each start.
//!     Files of other sizes stay in use until they are not needed.
//!  3. A file system that reports no size counts as large.
//!
//! Worked example, 64 MiB: segments and the reserve have 2 MiB. A checkpoint begins after 4 MiB or
//! 512 entries, and the log keeps 8 MiB for followers. Space is reclaimed from 4 MiB on.

use std::io;
use std::sync::Arc;

use holdfast_core::entry::HardState;
use holdfast_core::id::Position;
use holdfast_core::limits::Limits;
use holdfast_core::store::Cause;
use holdfast_member::restore;
use holdfast_storage::disk::{BLOCK, Disk, DiskSpace};
use holdfast_storage::engine::{EngineIdentity, EngineOptions, Import};
use holdfast_storage::wal::WalOptions;
use tracing::warn;

use super::cause::unfit;

/// The smallest volume that has room for data beside the fixed fractions for other uses. Smaller
/// volumes are treated as if they had this size.
const VOLUME_MIN: u64 = 64 << 20;

/// A file system on a volume of [`VOLUME_MIN`] reports at least this size.
const REPORTED_MIN: u64 = 48 << 20;

/// The bytes that an entry may take in the log beyond its own size.
const ENTRY_OVERHEAD: u64 = 2 * BLOCK as u64;

/// The sizes of a member's file systems, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Volumes {
    data: u64,
    log: u64,
}

impl Volumes {
    pub fn of(disk: &dyn Disk) -> Volumes {
        let size = |space: io::Result<DiskSpace>| match space {
            Ok(DiskSpace { total: total @ 1.., .. }) => total,
            _ => u64::MAX,
        };
        Volumes { data: size(disk.space()), log: size(disk.log_space()) }
    }

    pub fn wal(self, wal: WalOptions) -> WalOptions {
        // A power of two, so that files kept for reuse stay usable if the reported size changes a little.
        let file_bytes = 1 << share(self.log, 32).ilog2();
        let default = WalOptions::default().segment_bytes;
        WalOptions {
            segment_bytes: unless_changed(wal.segment_bytes, default, file_bytes),
            reserve_bytes: wal.reserve_bytes.min(file_bytes),
            ..wal
        }
    }

    pub fn engine(self, engine: EngineOptions) -> EngineOptions {
        EngineOptions { rewrite_bytes: engine.rewrite_bytes.min(share(self.data, 8)), ..engine }
    }

    /// Fits the limits for checkpoints, the retained log and garbage records to the volumes.
    pub fn limits(self, limits: Limits) -> Limits {
        let (default, both) = (Limits::default(), self.data.min(self.log));
        let entries = share(self.log, 16) / ENTRY_OVERHEAD;
        Limits {
            checkpoint_entries: unless_changed(
                limits.checkpoint_entries,
                default.checkpoint_entries,
                entries,
            ),
            checkpoint_bytes: limits.checkpoint_bytes.min(share(both, 16)),
            unsaved_bytes_max: limits.unsaved_bytes_max.min(share(both, 8)),
            catchup_bytes: (limits.catchup_entries == default.catchup_entries)
                .then(|| share(self.log, 8)),
            snapshot_log_bytes: limits.snapshot_log_bytes.min(share(self.log, 8)),
            garbage_bytes: limits.garbage_bytes.min(share(self.data, 16)),
            snapshot_garbage_bytes: Some(share(VOLUME_MIN, 16)),
            ..limits
        }
    }

    /// Makes the log and the empty state of a member that is restored or imported.
    ///
    /// # Errors
    /// A volume is too small, or the disk fails.
    pub(crate) fn begin_import(
        disk: Arc<dyn Disk>,
        identity: EngineIdentity,
        at: Position,
    ) -> Result<Import, Cause> {
        let hard_state = HardState { term: at.term, vote: None, commit: at.index };
        let volumes = Volumes::of(&*disk);
        let wal = volumes.wal(WalOptions::default());
        volumes.check_new(wal)?;
        // A rewrite needs room for a second copy of the file.
        let file_bytes = volumes.engine(EngineOptions::default()).rewrite_bytes;
        Ok(restore::begin(disk, identity, wal, at, hard_state)?
            .with_files_of(file_bytes.min(Import::FILE_BYTES)))
    }

    /// Refuses volumes on which a new member could not write at all.
    pub fn check_new(self, wal: WalOptions) -> Result<(), Cause> {
        // The log alternates between two segments, and a checkpoint needs as much space as one segment.
        let data = wal.segment_bytes.min(share(VOLUME_MIN, 32));
        let log = 2 * wal.segment_bytes + wal.reserve_bytes + data;
        let (what, size, needed) = match self.log < log {
            true => ("log", self.log, log),
            false if self.data < data => ("data", self.data, data),
            false => return Ok(()),
        };
        Err(unfit(format!(
            "the volume for the {what} is too small: it has {size} bytes, and the first files need \
             {needed}. Use a volume of at least {} MiB",
            VOLUME_MIN.max(2 * needed) >> 20
        )))
    }

    /// Warns of volumes and flags with which the log is likely to fill its volume.
    pub fn warn_of_risks(self, limits: &Limits) {
        let bytes = self.data.min(self.log);
        if bytes < REPORTED_MIN {
            warn!(
                bytes,
                "the volume is too small, so writes may be refused with NOSPACE: use one of at \
                 least {} MiB",
                VOLUME_MIN >> 20
            );
        }
        let catchup = if limits.catchup_bytes.is_none() { limits.catchup_entries } else { 0 };
        for (flag, entries) in [
            ("--snapshot-count", limits.checkpoint_entries),
            ("--snapshot-catchup-entries", catchup),
        ] {
            if entries.saturating_mul(ENTRY_OVERHEAD) > share(self.log, 2) {
                warn!(
                    bytes = self.log,
                    "the log of {entries} entries may fill its volume and raise NOSPACE: lower \
                     {flag}, or leave it out"
                );
            }
        }
    }
}

fn share(volume: u64, parts: u64) -> u64 {
    volume.max(VOLUME_MIN) / parts
}

/// Caps a default size at `share`. A size that the user has changed stays (law 1).
fn unless_changed(given: u64, default: u64, share: u64) -> u64 {
    if given == default { given.min(share) } else { given }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volumes(data: u64, log: u64) -> Volumes {
        Volumes { data: data << 20, log: log << 20 }
    }

    #[test]
    fn large_volumes_keep_the_defaults() {
        for large in [volumes(8 << 10, 32 << 10), Volumes { data: u64::MAX, log: u64::MAX }] {
            assert_eq!(large.wal(WalOptions::default()), WalOptions::default());
            assert_eq!(large.engine(EngineOptions::default()).rewrite_bytes, 256 << 20);
            let limits = large.limits(Limits::default());
            let limits = Limits { catchup_bytes: None, snapshot_garbage_bytes: None, ..limits };
            assert_eq!(limits, Limits::default());
        }
    }

    #[test]
    fn each_size_depends_on_the_volume_that_holds_its_files() {
        let sizes = |volumes: Volumes| {
            let (wal, limits) =
                (volumes.wal(WalOptions::default()), volumes.limits(Limits::default()));
            let bytes = [wal.segment_bytes, limits.checkpoint_bytes, limits.garbage_bytes];
            (bytes.map(|bytes| bytes >> 20), limits.checkpoint_entries)
        };
        assert_eq!(sizes(volumes(55, 55)), ([2, 4, 4], 512));
        assert_eq!(sizes(volumes(200, 200)), ([4, 12, 12], 1600));
        assert_eq!(sizes(volumes(64, 9000)), ([64, 4, 4], 10_000));
        assert_eq!(sizes(volumes(9000, 64)), ([2, 4, 256], 512));
        assert_eq!(volumes(400, 64).engine(EngineOptions::default()).rewrite_bytes, 50 << 20);
    }

    #[test]
    fn sizes_that_the_user_has_changed_are_kept() {
        let given = Limits { checkpoint_entries: 9000, catchup_entries: 4000, ..Limits::default() };
        let limits = volumes(64, 64).limits(given);
        assert_eq!((limits.checkpoint_entries, limits.catchup_bytes), (9000, None));
        let given = WalOptions { segment_bytes: 32 << 20, ..WalOptions::default() };
        let wal = volumes(64, 64).wal(given);
        assert_eq!(wal.segment_bytes, 32 << 20);
        assert!(
            volumes(64, 64).check_new(wal).expect_err("two do not fit").text.contains("136 MiB")
        );
    }
}
