//! Finds the states in a data folder that may be a copy, without loading them.
//!
//! A checkpoint may have ended while the folder was copied. The superblock then names files that the copy
//! lacks, and the copy may have all files of the state before or after it.
//!
//! Worked example: a backup tool has listed the files of 90@2, but has copied the superblock of
//! 140@2. The member gets a new superblock for 90@2, and applies its log from there.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_core::id::Position;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::Fault;

use super::open::{Loaded, read_manifest, source};
use super::rescue::{manifests, superblock_for, write_new_superblock};
use super::{EngineIdentity, EngineOptions};
use crate::data_files::Kind;
use crate::disk::{Disk, DiskOp, FileName, perform};
use crate::state_files::load::OPENING;
use crate::state_files::manifest::{FileRef, Manifest};
use crate::state_files::superblock::{Pair, Superblock};

pub struct CopiedStates {
    /// The latest entry that the superblock or a complete state names.
    pub newest: Position,
    /// A file of the superblock's state that is missing, or has another length.
    pub lacking: Option<FileName>,
    superblock: Superblock,
    /// The chosen state, until it is saved: `superblock` names it, but the superblock on disk does
    /// not yet.
    chosen: Option<Loaded>,
    files: BTreeSet<(FileName, u64)>,
    disk: Arc<dyn Disk>,
}

impl CopiedStates {
    /// Whether these files of a data folder include more than one manifest.
    pub fn are_several(files: &[(FileName, u64)]) -> bool {
        Kind::Manifest.among(files).count() > 1
    }

    /// Finds the states among `files`. `None` if there is no valid superblock of this member.
    pub fn find(
        disk: &Arc<dyn Disk>,
        identity: EngineIdentity,
        files: &[(FileName, u64)],
    ) -> Option<CopiedStates> {
        let (superblock, _) =
            Superblock::read(&**disk).ok().filter(|(it, _)| it.identity == identity)?;
        let (files, disk): (BTreeSet<_>, _) = (files.iter().cloned().collect(), disk.clone());
        let complete = complete_manifests(&*disk, identity, &files).into_iter();
        let newest =
            complete.map(|(it, _)| it.mark.applied).fold(superblock.mark.applied, Ord::max);
        let own = (Kind::Manifest.file(superblock.manifest.id), superblock.manifest.len);
        let lacking = match read_manifest(&*disk, &superblock) {
            Ok(manifest) => lacking(&manifest, &files),
            Err(_) => (!files.contains(&own)).then_some(own.0),
        };
        Some(CopiedStates { newest, lacking, superblock, chosen: None, files, disk })
    }

    pub fn checkpoint(&self) -> &SnapshotMeta {
        &self.superblock.meta
    }

    pub fn birth(&self) -> u64 {
        self.superblock.birth
    }

    pub fn sealed_files(&self) -> impl Iterator<Item = FileName> {
        let names = self.files.iter().map(|(file, _)| file.clone());
        names.filter(|file| Kind::of(file).is_some())
    }

    /// Chooses the newest state that has all its files, if there is one. Writes nothing.
    pub fn choose_complete_state(&mut self, options: &EngineOptions) {
        let complete = complete_manifests(&*self.disk, self.superblock.identity, &self.files);
        let found = superblock_for(complete, &self.superblock, &source(&self.disk, options));
        let Some((mut superblock, loaded)) = found else { return };
        superblock.log_restart = superblock.log_restart.min(superblock.mark.applied);
        (self.superblock, self.chosen, self.lacking) = (superblock, Some(loaded), None);
    }

    /// Writes a superblock that names the chosen state.
    pub fn save_choice(&mut self) -> Result<(), Fault> {
        let Some(loaded) = self.chosen.take() else { return Ok(()) };
        write_new_superblock(&self.superblock, Pair::Low, &loaded)
    }

    /// Removes the manifests of the other states, so that no start mistakes them for a partly
    /// received snapshot.
    pub fn forget_others(&self) -> Result<(), Fault> {
        let own = Kind::Manifest.file(self.superblock.manifest.id);
        let is_other = |file: &FileName| Kind::of(file) == Some(Kind::Manifest) && *file != own;
        let remove = |file| perform(&*self.disk, DiskOp::Remove { file }, OPENING).map(drop);
        self.sealed_files().filter(is_other).try_for_each(remove)
    }
}

/// The manifests whose files all exist. A partly received snapshot has a manifest too, but lacks files.
fn complete_manifests(
    disk: &dyn Disk,
    whose: EngineIdentity,
    files: &BTreeSet<(FileName, u64)>,
) -> Vec<(Manifest, FileRef)> {
    let mut all = manifests(disk, whose, &Vec::from_iter(files.iter().cloned()));
    all.retain(|(manifest, _)| lacking(manifest, files).is_none());
    all
}

fn lacking(manifest: &Manifest, files: &BTreeSet<(FileName, u64)>) -> Option<FileName> {
    let mut needed = manifest.files().map(|file| (file.name, file.len));
    needed.find(|file| !files.contains(file)).map(|(name, _)| name)
}
