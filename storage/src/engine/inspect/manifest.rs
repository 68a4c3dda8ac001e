//! Finds a manifest without a superblock, and rebuilds a lost manifest.
//!
//! A manifest only lists files, and the superblock has its checksum. So a manifest that is rebuilt
//! from the files in the folder is correct if it has this checksum.
//!
//! Worked example: the folder has two value files, a page file and two change files. The revisions in
//! them give their order. The encoded list has the superblock's checksum, so nothing is lost.

use holdfast_core::id::{Position, RevSub};

use super::index::{newest_row, page_file};
use crate::data_files::{DataFile, Kind};
use crate::disk::{Disk, FileName, read_bytes};
use crate::state_files::changes::{self, FILE_BYTES_MAX, FILES_MAX};
use crate::state_files::load::intact_manifests;
use crate::state_files::manifest::{FileRef, IndexFiles, Manifest};
use crate::state_files::superblock::Superblock;
use crate::tree::Tree;
use crate::values::sealed::Sealed;

/// The most permutations of the change files that are tried. A wrong one has the right checksum
/// with a chance of 1 in 2^32.
const ATTEMPTS_MAX: u32 = 50_000;

/// The newest intact manifest whose state has applied `least`, and whose page file exists. This
/// excludes an interrupted transfer, because a transfer writes the page file last.
pub(super) fn newest(
    disk: &dyn Disk,
    files: &[(FileName, u64)],
    least: Position,
) -> Option<Manifest> {
    let whole = intact_manifests(disk, Kind::Manifest.among(files));
    let has_pages = |manifest: &Manifest| {
        let DataFile { name, len } = manifest.index.pages.file(Kind::Pages);
        files.contains(&(name, len))
    };
    let usable = whole.map(|(manifest, _)| manifest).filter(has_pages);
    usable.filter(|one| one.mark.applied >= least).max_by_key(|one| one.mark.applied)
}

/// Rebuilds the manifest that `superblock` names from the other files.
pub(super) fn rebuilt(
    disk: &dyn Disk,
    files: &[(FileName, u64)],
    superblock: &Superblock,
) -> Option<Manifest> {
    let open = |file: DataFile| Sealed::open(disk, file.into()).ok();
    let mut values: Vec<Sealed> = Kind::Values.among(files).filter_map(open).collect();
    values.retain(|file| file.last().main <= superblock.mark.revision);
    values.sort_by_key(Sealed::first);
    let pages = page_file(disk, files, superblock.root)?;
    let pages = FileRef { id: pages.id()?, len: pages.len, crc: checksum(disk, &pages)? };
    let mut manifest = Manifest {
        id: superblock.manifest.id,
        cluster: superblock.identity.cluster,
        mark: superblock.mark,
        index: IndexFiles { root: superblock.root, pages, changes: Vec::new() },
        value_files: values.iter().map(FileRef::of).collect(),
    };
    let changes = Kind::Changes.among(files).take(2 * FILES_MAX);
    let mut changes = changes.filter_map(|file| change_file(disk, &file)).collect();
    let mut attempts = ATTEMPTS_MAX;
    arrange(&mut manifest, &mut changes, superblock.manifest, &mut attempts).then_some(manifest)
}

/// A change file, and the highest revision among its key index rows.
type ChangeFile = (FileRef, Option<RevSub>);

fn change_file(disk: &dyn Disk, file: &DataFile) -> Option<ChangeFile> {
    let len = (file.len <= FILE_BYTES_MAX).then_some(file.len as usize)?;
    let bytes = read_bytes(disk, &file.name, 0, len).ok()?;
    let mut tree = Tree::new();
    changes::apply(&bytes, &mut tree).ok()?;
    let reference = FileRef { id: file.id()?, len: file.len, crc: crc32fast::hash(&bytes) };
    Some((reference, newest_row(&tree)))
}

/// Appends the change files in `left` to the manifest in different orders, until the manifest
/// matches `wanted`. Returns whether it does. A file without key index rows can be at any position.
fn arrange(
    manifest: &mut Manifest,
    left: &mut Vec<ChangeFile>,
    wanted: FileRef,
    attempts: &mut u32,
) -> bool {
    if manifest.encode().1 == wanted {
        return true;
    }
    let oldest = left.iter().filter_map(|(_, newest)| *newest).min();
    for nth in 0..left.len() {
        if *attempts == 0 || left[nth].1.is_some_and(|newest| Some(newest) != oldest) {
            continue;
        }
        *attempts -= 1;
        let next = left.remove(nth);
        manifest.index.changes.push(next.0);
        if arrange(manifest, left, wanted, attempts) {
            return true;
        }
        manifest.index.changes.pop();
        left.insert(nth, next);
    }
    false
}

fn checksum(disk: &dyn Disk, file: &DataFile) -> Option<u32> {
    const PIECE_BYTES: usize = 1 << 20;
    let (mut crc, mut bytes) = (crc32fast::Hasher::new(), vec![0; PIECE_BYTES]);
    for offset in (0..file.len).step_by(PIECE_BYTES) {
        let piece = &mut bytes[..(file.len - offset).min(PIECE_BYTES as u64) as usize];
        disk.read(&file.name, offset, piece).ok()?;
        crc.update(piece);
    }
    Some(crc.finalize())
}
