//! Support for copied data directories: distinguishes a file from its copy, and preserves files
//! that a start is about to remove.
//!
//! Worked example: `tar` replaces `wal/end`. The new file has the same inode, and a later birth time.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use rustix::fs::{AtFlags, StatxFlags, statx};

use super::free_space::FUSE;
use super::{FileName, make_folder, path_of, rename_file, sync_name};

/// The identity of a file. A copy of the file has a different one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    pub inode: u64,
    /// Nanoseconds since 1970, or 0 if the file system keeps no birth times.
    pub born_ns: u64,
}

impl FileId {
    /// `None` if the file system has neither birth times nor stable inode numbers.
    pub fn of(file: &File) -> Option<FileId> {
        let meta = file.metadata().ok()?;
        let born_ns = birth_ns(file).unwrap_or(0);
        // A FUSE file system may assign new inode numbers at each mount.
        let has_fixed_inodes =
            || rustix::fs::fstatfs(file).is_ok_and(|it| it.f_type as u32 != FUSE);
        (born_ns != 0 || has_fixed_inodes()).then_some(FileId { inode: meta.ino(), born_ns })
    }

    /// Compares the birth times if both are known, because a new file may reuse the inode of a
    /// removed one.
    pub(crate) fn differs(self, other: FileId) -> bool {
        match self.born_ns.min(other.born_ns) {
            0 => self.inode != other.inode,
            _ => self.born_ns != other.born_ns,
        }
    }
}

/// Calls statx directly, because `Metadata::created` always fails with musl, which the packages use.
fn birth_ns(file: &File) -> Option<u64> {
    let found = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let born = (found.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(found.stx_btime)?;
    let seconds = u64::try_from(born.tv_sec).ok()?;
    seconds.checked_mul(1_000_000_000)?.checked_add(born.tv_nsec.into())
}

/// Hard-links each file into `root/aside`. If a file's folder is on another file system, `aside` is
/// created in that folder, and a symlink leads there.
pub(super) fn keep_aside(root: &Path, aside: &str, files: &[FileName]) -> io::Result<()> {
    for file in files {
        let (from, home) = (root.join(file.to_string()), path_of(file.folder()));
        let folder = root.join(aside).join(file.folder());
        let mut linked = link(&from, &folder, file.name());
        if linked.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices) {
            make_folder(&root.join(home).join(aside))?;
            fs::remove_dir(&folder)?;
            symlink(Path::new("..").join(home).join(aside), &folder)?;
            sync_name(&folder)?;
            linked = link(&from, &folder, file.name());
        }
        // The file system has no hard links.
        if linked.is_err() {
            let new = folder.join("copy.new");
            fs::copy(&from, &new)?;
            File::open(&new)?.sync_all()?;
            rename_file(&new, &folder.join(file.name()))?;
        }
    }
    Ok(())
}

/// Creates a durable hard link. An existing one is no error: an interrupted start may have made it.
fn link(from: &Path, folder: &Path, name: &str) -> io::Result<()> {
    if !folder.is_dir() {
        make_folder(folder)?;
    }
    match fs::hard_link(from, folder.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => sync_name(&folder.join(name)),
    }
}
