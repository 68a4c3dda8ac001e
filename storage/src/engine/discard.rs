//! Removes the files of an outdated state, so that a peer's snapshot has room.
//!
//! Leaves out who may decide that (`core/src/node/members/health/discarding.rs`).
//!
//! Laws:
//!  1. The superblock and the manifest stay. A start finds a state whose page file is lost, and waits
//!     for a snapshot, as every release with repairs does.
//!  2. The page file first becomes a marker by a rename, which needs no room. A start that finds the marker
//!     removes the other files, so a crash leaves nothing in the snapshot's way. An empty marker stays
//!     until a snapshot is installed, so that a start does not take the missing files for damage.
//!  3. The key index stays in memory, because it has the members and the users. Reads of values fail.
//!
//! Worked example: the manifest is `…0a.manifest`. `…07.pages` becomes `…0a.discarded`, the value files
//! and the change files are removed, and then `…0a.discarded` is replaced by an empty file.

use std::sync::Arc;

use holdfast_core::store::{Fault, Mark};

use super::Engine;
use super::commit::CHECKPOINT;
use super::open::{list, perform};
use super::phase::Phase;
use super::rescue::Remains;
use crate::data_files::{DataFile, FOLDER, Kind};
use crate::disk::{Disk, DiskOp, FileName, Token};
use crate::operation_queue::Purpose;
use crate::state_files::load::OPENING;
use crate::state_files::manifest::Manifest;
use crate::values::Values;

/// The end of the marker's name (law 2).
pub(super) const SUFFIX: &str = ".discarded";

impl Engine {
    /// The bytes that [`Engine::discard_state`] frees.
    #[doc(hidden)]
    pub fn discardable_bytes(&self) -> u64 {
        self.discardable_files().iter().map(|file| file.len).sum()
    }

    /// Removes the files of the state, which is lost from then on. Returns false and removes nothing
    /// while a superblock is being written, or a snapshot is arriving.
    #[doc(hidden)]
    pub fn discard_state(&mut self, ops: &mut Vec<(Token, DiskOp)>) -> bool {
        if self.lacks_state() || self.is_receiving() {
            return false;
        }
        // Only this step can make the room for which a refused superblock waits.
        self.abandon_refused_superblock();
        if !matches!(self.phase, Phase::Idle | Phase::Writing(_)) {
            return false;
        }
        self.abandon_checkpoint(Fault::new(CHECKPOINT, FOLDER, "the state is being discarded"));
        let marker = marker(self.durable.superblock.manifest.id);
        let pages = Kind::Pages.file(self.durable.index.pages.id);
        self.operations.push(Purpose::Remove, DiskOp::Rename { from: pages, to: marker.clone() });
        let files = self.discardable_files();
        for op in removals(files.iter().map(|file| file.name.clone()), marker) {
            self.operations.push(Purpose::Remove, op);
        }
        let values = Values::sealed(self.state.values.source.clone(), Vec::new());
        (self.durable.index_files, self.durable.value_files) = (Vec::new(), values.sealed.clone());
        self.retained_files.clear();
        self.remains = Some(Remains { values, mark: Mark::EMPTY, is_discarded: true });
        self.repairs.is_due = true;
        self.pump(ops);
        true
    }

    /// Whether the member has discarded its state, and has no other one yet.
    #[doc(hidden)]
    pub fn has_discarded_state(&self) -> bool {
        self.remains.as_ref().is_some_and(|remains| remains.is_discarded)
    }

    /// Removes the marker, because a durable snapshot replaces the discarded state.
    pub(super) fn forget_discarded_state(&mut self) {
        if self.has_discarded_state() {
            let file = marker(self.durable.superblock.manifest.id);
            self.operations.push(Purpose::Remove, DiskOp::Remove { file });
        }
    }

    /// The index comes first, so that no start loads a state without its values if the rename has failed.
    fn discardable_files(&self) -> Vec<Arc<DataFile>> {
        let values = self.durable.value_files.iter().map(|values| &values.file);
        self.durable.index_files.iter().chain(values).chain(&self.retained_files).cloned().collect()
    }
}

/// Returns whether a state was discarded, and removes what an interruption has left of it (law 2).
pub(super) fn finish(disk: &dyn Disk, manifest: &Manifest) -> Result<bool, Fault> {
    let marker = marker(manifest.id);
    let (files, own) = (list(disk, OPENING)?, Kind::Manifest.file(manifest.id));
    let Some(&(_, len)) = files.iter().find(|(file, _)| *file == marker) else { return Ok(false) };
    if len > 0 {
        // The files of an abandoned checkpoint, or of the state before, would take the snapshot's room, too.
        let is_left = |file: &FileName| Kind::parse(file.name()).is_some() && *file != own;
        for op in removals(files.into_iter().map(|(file, _)| file).filter(is_left), marker) {
            let is_optional = matches!(op, DiskOp::Create { .. });
            perform(disk, op, OPENING).or_else(|fault| is_optional.then_some(()).ok_or(fault))?;
        }
    }
    Ok(true)
}

/// Removes the files, and empties the marker. If the empty marker is not made, the next start reports
/// damage, and waits for a snapshot all the same.
fn removals(files: impl Iterator<Item = FileName>, marker: FileName) -> Vec<DiskOp> {
    let removals = files.chain([marker.clone()]).map(|file| DiskOp::Remove { file });
    removals.chain([DiskOp::Create { file: marker, len: 0 }]).collect()
}

fn marker(manifest: u64) -> FileName {
    FileName::new(FOLDER, &format!("{manifest:016x}{SUFFIX}"))
}
