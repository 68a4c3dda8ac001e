//! Removes the files of an outdated state, so that a peer's snapshot has room.
//!
//! Left out: the decision to discard (`core/src/node/members/health/discarding.rs`).
//!
//! Laws:
//!  1. The superblock stays. A start finds a state whose files are lost, and waits for a snapshot.
//!  2. First the page file is renamed to a marker file, which needs no room. A start that finds the marker
//!     removes the other files, so no leftovers of a crash take the snapshot's room. An empty marker stays
//!     until a snapshot is installed, so that a start does not mistake the missing files for damage.
//!  3. A superblock that the full disk has refused may still be on the disk, with a state of its own. So
//!     the marker file is named after the highest sequence that was tried, and applies to each superblock
//!     up to that sequence. While the marker applies, a start loads only a state that has all its files.
//!  4. The key tree stays in memory, because it has the members and the users. Reads of values fail.
//!
//! Worked example: superblock 7 is durable, and the full disk has refused superblock 8. The page file of 7
//! becomes `…08.discarded`, and the other files of both states are removed. Then `…08.discarded` is
//! replaced by an empty file. The snapshot gets superblock 9.

use std::sync::Arc;

use holdfast_core::store::{Fault, Mark};

use super::Engine;
use super::commit::CHECKPOINT;
use super::open::list;
use super::phase::Phase;
use super::rescue::Remains;
use crate::data_files::{DataFile, FOLDER, Kind};
use crate::disk::operation_queue::Purpose;
use crate::disk::{Disk, DiskOp, FileName, Token, perform};
use crate::state_files::load::OPENING;
use crate::state_files::manifest::Manifest;
use crate::state_files::superblock::Superblock;
use crate::values::Values;

/// The suffix of the marker file, which says that the state was discarded (law 2).
pub(super) const SUFFIX: &str = ".discarded";

impl Engine {
    pub fn discardable_bytes(&self) -> u64 {
        self.discardable_files().iter().map(|file| file.len).sum()
    }

    /// Removes the files of the state, which is lost from then on. Returns false and removes nothing
    /// while a superblock is being written, or a snapshot is arriving.
    pub fn discard_state(&mut self, ops: &mut Vec<(Token, DiskOp)>) -> bool {
        if self.lacks_state() || self.is_receiving() {
            return false;
        }
        // A superblock that the full disk refused waits for room, which only discarding can free.
        // So abandon it.
        self.abandon_refused_superblock();
        if !matches!(self.phase, Phase::Idle | Phase::Writing(_)) {
            return false;
        }
        self.abandon_checkpoint(Fault::new(CHECKPOINT, FOLDER, "the state is being discarded"));
        self.receiver.forget_offer();
        let marker = Marker { sequence: self.sequence };
        let pages = Kind::Pages.file(self.durable.index.pages.id);
        self.operations.push(Purpose::Remove, DiskOp::Rename { from: pages, to: marker.file() });
        let files = self.discardable_files();
        for op in marker.removals(files.iter().map(|file| file.name.clone())) {
            self.operations.push(Purpose::Remove, op);
        }
        let values = Values::sealed(self.state.values.source.clone(), Vec::new());
        (self.durable.index_files, self.durable.value_files) = (Vec::new(), values.sealed.clone());
        self.retained_files.clear();
        self.remains = Some(Remains { values, mark: Mark::EMPTY, marker: Some(marker) });
        self.repairs.is_due = true;
        self.pump(ops);
        true
    }

    pub fn has_discarded_state(&self) -> bool {
        self.remains.as_ref().is_some_and(|remains| remains.marker.is_some())
    }

    /// Removes the `.discarded` marker file, because a durable snapshot replaces the discarded state.
    pub(super) fn forget_discarded_state(&mut self) {
        if let Some(marker) = self.remains.as_ref().and_then(|remains| remains.marker) {
            self.operations.push(Purpose::Remove, DiskOp::Remove { file: marker.file() });
        }
    }

    fn discardable_files(&self) -> Vec<Arc<DataFile>> {
        let values = self.durable.value_files.iter().map(|values| &values.file);
        self.durable.index_files.iter().chain(values).chain(&self.retained_files).cloned().collect()
    }
}

/// Whether the state of `manifest` was discarded: a marker file applies, and a file of the state is
/// missing. The key tree's files may still exist, because an arriving snapshot can share them.
pub(super) fn is_discarded(
    manifest: &Manifest,
    superblock: &Superblock,
    files: &[(FileName, u64)],
) -> bool {
    let is_missing = |file: DataFile| !files.contains(&(file.name, file.len));
    Marker::find(files, superblock).is_some() && manifest.files().any(is_missing)
}

/// A file which states that all states up to this superblock sequence number are discarded (law 3).
#[derive(Clone, Copy)]
pub(super) struct Marker {
    pub(super) sequence: u64,
}

impl Marker {
    /// Finds the marker among `files` that applies to `superblock`.
    pub(super) fn find(files: &[(FileName, u64)], superblock: &Superblock) -> Option<Marker> {
        let sequence_of = |(file, _): &(FileName, u64)| {
            let sequence = u64::from_str_radix(file.name().strip_suffix(SUFFIX)?, 16).ok()?;
            (Marker { sequence }.file() == *file).then_some(sequence)
        };
        let sequence = files.iter().filter_map(sequence_of).max()?;
        (sequence >= superblock.sequence).then_some(Marker { sequence })
    }

    /// Completes an interrupted discarding: removes the remaining files (law 2).
    pub(super) fn finish(self, disk: &dyn Disk, superblock: &Superblock) -> Result<(), Fault> {
        let (files, own) = (list(disk, OPENING)?, Kind::Manifest.file(superblock.manifest.id));
        if !files.iter().any(|(file, len)| *file == self.file() && *len > 0) {
            return Ok(());
        }
        // Also remove the files of an abandoned checkpoint or of the previous state: the snapshot
        // needs the room.
        let is_left = |file: &FileName| Kind::of(file).is_some() && *file != own;
        for op in self.removals(files.into_iter().map(|(file, _)| file).filter(is_left)) {
            let is_optional = matches!(op, DiskOp::Create { .. });
            match perform(disk, op, OPENING) {
                Err(fault) if !is_optional => return Err(fault),
                _ => {}
            }
        }
        Ok(())
    }

    /// The operations that remove the files, and replace the marker file by an empty one. If creating the
    /// empty marker fails, the next start reports damage, and still waits for a snapshot.
    fn removals(self, files: impl Iterator<Item = FileName>) -> Vec<DiskOp> {
        // Remove the value files last. Otherwise, after a failed rename of the page file, a start
        // could load a key tree without its values.
        let mut files: Vec<_> = files.collect();
        files.sort_by_key(|file| Kind::of(file) == Some(Kind::Values));
        let removals = files.into_iter().chain([self.file()]).map(|file| DiskOp::Remove { file });
        removals.chain([DiskOp::Create { file: self.file(), len: 0 }]).collect()
    }

    fn file(self) -> FileName {
        FileName::new(FOLDER, &format!("{:016x}{SUFFIX}", self.sequence))
    }
}
