//! A disk that reads a folder's files, and keeps all changes to them in memory.
//!
//! Recovery writes little: a superblock, a few blocks of the log, and new files of zeros. Only the
//! written blocks take memory.
//!
//! Law: the folder's files are opened only for reading.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use holdfast_storage::disk::{BLOCK, Buffer, Disk, DiskOp, DiskSpace, Done, FileId, FileName};

use crate::datadir::layout::{SUPERBLOCK, state_in};
use crate::datadir::link;

/// A copy-on-write [`Disk`] over a folder that must not change.
pub(in crate::restore) struct Overlay {
    root: PathBuf,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The folders whose files are in `files`.
    folders: BTreeSet<String>,
    files: BTreeMap<FileName, Content>,
}

struct Content {
    /// The real file and its length. Bytes beyond it read as zeros until they are written.
    original: Option<(PathBuf, u64)>,
    len: u64,
    /// The written blocks, by their offsets.
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl Overlay {
    pub(crate) fn new(root: &Path) -> Overlay {
        Overlay { root: root.to_path_buf(), known: Mutex::default() }
    }

    /// The real directory that serves as `folder` of the member in `root`.
    pub(crate) fn path(root: &Path, folder: &str) -> PathBuf {
        match folder {
            "wal" => link::place(root),
            "data" if root.join(SUPERBLOCK).exists() => root.to_path_buf(),
            "data" => state_in(root),
            _ => root.join(folder),
        }
    }

    /// Returns the table of known files, after adding all files of `folder` to it.
    fn known(&self, folder: &str) -> io::Result<MutexGuard<'_, Known>> {
        let mut known = self.known.lock().expect("no holder panics");
        if known.folders.contains(folder) {
            return Ok(known);
        }
        let entries = match fs::read_dir(Overlay::path(&self.root, folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            entries => Some(entries?),
        };
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let meta = entry.metadata()?;
            if let (true, Some(name)) = (meta.is_file(), entry.file_name().to_str()) {
                let original = Some((entry.path(), meta.len()));
                let content = Content { original, len: meta.len(), blocks: BTreeMap::new() };
                known.files.insert(FileName::new(folder, name), content);
            }
        }
        known.folders.insert(folder.to_owned());
        Ok(known)
    }
}

impl Disk for Overlay {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        let known = self.known(folder)?;
        let inside = known.files.iter().filter(|(file, _)| file.folder() == folder);
        Ok(inside.map(|(file, content)| (file.clone(), content.len)).collect())
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let known = self.known(file.folder())?;
        known.files.get(file).ok_or(io::ErrorKind::NotFound)?.read(offset, into)
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        let mut done = Done::default();
        match op.computed() {
            DiskOp::Create { file, len } => {
                let files = &mut self.known(file.folder())?.files;
                if files.contains_key(&file) {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                files.insert(file, Content { original: None, len, blocks: BTreeMap::new() });
            }
            DiskOp::Write { file, parts, sync: _ } => {
                let files = &mut self.known(file.folder())?.files;
                let content = files.get_mut(&file).ok_or(io::ErrorKind::NotFound)?;
                for (offset, part) in parts {
                    content.write(offset, &part);
                    done.buffers.push(part);
                }
            }
            DiskOp::Rename { from, to } => {
                let files = &mut self.known(from.folder())?.files;
                let content = files.remove(&from).ok_or(io::ErrorKind::NotFound)?;
                files.insert(to, content);
            }
            DiskOp::Remove { file } => drop(self.known(file.folder())?.files.remove(&file)),
            DiskOp::Read { file, offset, len } => {
                done.data = vec![0; len];
                self.read(&file, offset, &mut done.data)?;
            }
            DiskOp::Finished(result) => result?,
            DiskOp::Compute(_) => unreachable!("it is computed"),
        }
        Ok(done)
    }

    fn file_id(&self, file: &FileName) -> Option<FileId> {
        let known = self.known(file.folder()).ok()?;
        let (path, _) = known.files.get(file)?.original.as_ref()?;
        FileId::of(&File::open(path).ok()?)
    }

    /// Does nothing, because the overlay never removes a real file.
    fn keep_aside(&self, _aside: &str, _files: &[FileName]) -> io::Result<()> {
        Ok(())
    }

    fn space(&self) -> io::Result<DiskSpace> {
        Ok(DiskSpace { free: 1 << 40, total: 1 << 40 })
    }
}

impl Content {
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let end = offset.checked_add(into.len() as u64).filter(|end| *end <= self.len);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        into.fill(0);
        if let Some((path, len)) = &self.original {
            let stored = end.min(*len).saturating_sub(offset) as usize;
            File::open(path)?.read_exact_at(&mut into[..stored], offset)?;
        }
        for (start, block) in self.blocks.range(offset - offset % BLOCK as u64..end) {
            let (from, to) = (offset.max(*start), end.min(start + BLOCK as u64));
            let part = &block[(from - start) as usize..(to - start) as usize];
            into[(from - offset) as usize..][..part.len()].copy_from_slice(part);
        }
        Ok(())
    }

    /// `offset` and the length of `part` are multiples of [`BLOCK`].
    fn write(&mut self, offset: u64, part: &Buffer) {
        let blocks = part.chunks_exact(BLOCK).map(<[u8]>::to_vec);
        self.blocks.extend((offset..).step_by(BLOCK).zip(blocks));
        self.len = self.len.max(offset + part.len() as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn the_overlay_acts_as_a_disk_and_changes_no_real_file() {
        let scratch = Scratch::new("overlay");
        scratch.write("data/a", &"x".repeat(2 * BLOCK));
        let disk = Overlay::new(scratch.path());
        let file = FileName::new("data", "a");
        let parts = vec![(BLOCK as u64, Buffer::from_slice(&[b'y'; 2 * BLOCK]))];
        disk.perform(DiskOp::Write { file: file.clone(), parts, sync: true }).expect("is written");
        let mut across = [0; 4];
        disk.read(&file, BLOCK as u64 - 2, &mut across).expect("is read");
        assert_eq!(&across, b"xxyy");
        disk.perform(DiskOp::Remove { file }).expect("is removed");
        holdfast_storage::test_aids::conformance(&disk);
        assert_eq!(fs::read(scratch.path().join("data/a")).expect("stays"), [b'x'; 2 * BLOCK]);
        assert_eq!(fs::read_dir(scratch.path()).expect("is read").count(), 1);
    }
}
