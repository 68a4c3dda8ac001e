//! Finds the files of a snapshot that was arriving when the member stopped, and how much of each
//! file is valid.
//!
//! The receiver keeps no record of its progress. The manifest arrives first and names the other
//! files. Their own checksums show what a crash has left of them.
//!
//! Laws:
//!  1. No file of the member's own state counts as arrived.
//!  2. The last block of each file is requested again. Its write syncs the file, so bytes that a
//!     killed process has left in the system's cache are durable before a superblock refers to them.
//!
//! Price: the bytes that have arrived are read once more. A change file has only one checksum, so
//! an incomplete one is requested again as a whole.
//!
//! Worked example: a power cut leaves 9 MiB of a value file, with a torn sector in the last MiB. The
//! check stops at the block of values that has this sector. The transfer continues there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_core::id::Index;

use super::PIECE_BYTES_MAX;
use crate::data_files::{DataFile, Kind};
use crate::disk::{BLOCK, Disk, DiskOp, FileName, Job};
use crate::state_files::checked::is_page;
use crate::state_files::load::intact_manifests;
use crate::state_files::manifest::{FileRef, Manifest};
use crate::state_files::superblock::Superblock;
use crate::values::damaged::next_block;
use crate::values::footer::Footer;

/// A receiver has the manifest of the current offer, and at most that of one earlier offer.
const MANIFESTS_MAX: usize = 2;

/// The files that an interrupted transfer has left.
#[derive(Debug, Default)]
pub(crate) struct Arrived {
    pub(super) files: Vec<ArrivedFile>,
    /// The manifests that list these files.
    pub(super) manifests: Vec<FileName>,
    /// The last entry of the newest snapshot that these files belong to.
    pub(super) last_entry: Index,
}

#[derive(Debug)]
pub(super) struct ArrivedFile {
    /// Its final name and length.
    pub(super) file: DataFile,
    /// Its present name.
    pub(super) target: FileName,
    /// The checksum that the manifest has for it.
    pub(super) crc: u32,
}

/// The temporary name of a received file whose final name is taken by a damaged file.
pub(super) fn substitute(file: &FileName) -> FileName {
    FileName::new(file.folder(), &format!("{}.new", file.name()))
}

impl Arrived {
    /// Looks through the `listed` files of the data folder. `own` has the files that belong to the
    /// state of `superblock`, or may belong to it.
    pub(crate) fn find(
        disk: &dyn Disk,
        superblock: &Superblock,
        listed: &[(FileName, u64)],
        own: &BTreeSet<FileName>,
    ) -> Arrived {
        let lengths: BTreeMap<FileName, u64> = listed.iter().cloned().collect();
        let mut arrived = Arrived::default();
        for (manifest, reference) in later_manifests(disk, superblock, listed) {
            let (name, crc) = (reference.file(Kind::Manifest), reference.crc);
            let index = &manifest.index;
            let others = manifest.value_files.iter().chain(&index.changes).chain([&index.pages]);
            let named = manifest.files().zip(others.map(|file| file.crc));
            let present = |(file, crc): (DataFile, u32)| {
                let target =
                    [substitute(&file.name), file.name.clone()].into_iter().find(|name| {
                        !own.contains(name) && lengths.get(name).is_some_and(|len| *len <= file.len)
                    })?;
                Some(ArrivedFile { file, target, crc })
            };
            let files: Vec<_> =
                [(name.clone(), crc)].into_iter().chain(named).filter_map(present).collect();
            // A complete state may be this member's own checkpoint whose superblock was not
            // written. So keep a complete state only if resending it would take long. The log soon
            // overtakes an own checkpoint, which is then removed.
            let is_complete =
                manifest.files().all(|file| lengths.get(&file.name) == Some(&file.len));
            let bytes: u64 = files.iter().map(|one| one.file.len).sum();
            if !is_complete || bytes > PIECE_BYTES_MAX as u64 {
                arrived.files.extend(files);
                arrived.manifests.push(name.name);
                arrived.last_entry = arrived.last_entry.max(manifest.mark.applied.index);
            }
        }
        arrived
    }

    pub(crate) fn names(&self) -> BTreeSet<FileName> {
        self.files.iter().map(|one| one.target.clone()).collect()
    }
}

/// The newest intact manifests that are later than the state of `superblock`.
fn later_manifests(
    disk: &dyn Disk,
    superblock: &Superblock,
    listed: &[(FileName, u64)],
) -> Vec<(Manifest, FileRef)> {
    let others =
        Kind::Manifest.among(listed).filter(|file| file.id() != Some(superblock.manifest.id));
    let is_later = |(manifest, _): &(Manifest, _)| {
        manifest.mark.applied.index > superblock.mark.applied.index
            && manifest.cluster == superblock.identity.cluster
    };
    let mut manifests: Vec<_> = intact_manifests(disk, others).filter(is_later).collect();
    manifests.sort_by_key(|(manifest, _)| std::cmp::Reverse(manifest.mark.applied));
    manifests.truncate(MANIFESTS_MAX);
    manifests
}

/// Finds out how long the valid prefix of a file is, in steps on the disk's thread. Only one step
/// runs at a time, so nobody waits for the lock.
#[derive(Clone)]
pub(super) struct Check(Arc<Mutex<Checker>>);

struct Checker {
    disk: Arc<dyn Disk>,
    /// The file under its present name, with its final length.
    file: DataFile,
    content: Content,
    step_bytes: u64,
    /// The number of bytes that were read without finding damage.
    read: u64,
    has_ended: bool,
}

enum Content {
    /// The blocks that were read.
    Values(Footer),
    Pages,
    /// The checksum of what was read, and that of the whole file.
    Changes(crc32fast::Hasher, u32),
}

impl Check {
    /// Begins to check `file`, which is now called `target`. `None` for a manifest, which was
    /// verified when it was found.
    pub(super) fn new(
        disk: &Arc<dyn Disk>,
        ArrivedFile { file, target, crc }: &ArrivedFile,
        step_bytes: usize,
    ) -> Option<Check> {
        let content = match Kind::parse(file.name.name())? {
            (Kind::Values, file_id) => Content::Values(Footer { file_id, ..Footer::default() }),
            (Kind::Pages, _) => Content::Pages,
            (Kind::Changes, _) => Content::Changes(crc32fast::Hasher::new(), *crc),
            (Kind::Manifest, _) => return None,
        };
        Some(Check(Arc::new(Mutex::new(Checker {
            disk: disk.clone(),
            file: DataFile { name: target.clone(), len: file.len },
            content,
            step_bytes: step_bytes as u64,
            read: 0,
            has_ended: false,
        }))))
    }

    pub(super) fn step(&self) -> DiskOp {
        let check = self.clone();
        DiskOp::Compute(Job::new(move || {
            let checker = &mut *check.lock();
            let until = checker.read + checker.step_bytes;
            while !checker.has_ended && checker.read < until {
                checker.has_ended = checker.read_next().is_none();
            }
            DiskOp::Finished(Ok(()))
        }))
    }

    /// The length of the file's valid prefix, once the last step has ended.
    pub(super) fn valid_bytes(&self) -> Option<u64> {
        let checker = self.lock();
        checker.has_ended.then(|| match &checker.content {
            Content::Changes(found, wanted) if found.clone().finalize() != *wanted => 0,
            _ => checker.read,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Checker> {
        self.0.lock().expect("a check does not panic")
    }
}

impl Checker {
    /// Reads a block of values, or a block of the disk. `None` at damage, and at the end.
    fn read_next(&mut self) -> Option<()> {
        let mut bytes = [0; BLOCK];
        match &mut self.content {
            Content::Values(footer) => {
                footer.blocks.push(next_block(&*self.disk, &self.file, footer)?.0);
                self.read = footer.end_of_blocks();
                return Some(());
            }
            Content::Pages => {
                self.disk.read(&self.file.name, self.read, &mut bytes).ok()?;
                is_page(&bytes, self.read).then_some(())?;
            }
            Content::Changes(crc, _) => {
                self.disk.read(&self.file.name, self.read, &mut bytes).ok()?;
                crc.update(&bytes);
            }
        }
        self.read += BLOCK as u64;
        Some(())
    }
}

/// The offset at which the transfer of a file resumes. The last block is always requested again (law 2).
pub(super) fn resume_at(valid_bytes: u64, len: u64) -> u64 {
    let block = BLOCK as u64;
    (valid_bytes / block * block).min(len.saturating_sub(block))
}
