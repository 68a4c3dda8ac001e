//! A folder that is reached through its descriptor, and the folders of a disk below it.
//!
//! An operator may rename, swap or delete a folder while a member runs, or mount a volume over it.
//! The path then names other files, which the member must neither read nor change.
//!
//! Laws:
//!  1. A folder is found by its path once. After that, the path serves only for messages and for
//!     [`OpenFolder::misplacement`].
//!  2. A folder that was open is never made again. So nothing is created in the place of a deleted one.
//!
//! Worked example: `member` is renamed to `member.old`, and a restored folder gets its name. The next
//! segment of the log is created in `member.old/wal`, and the disk reports that `member` is another
//! folder.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use holdfast_core::store::Cause;
use rustix::fs::{AtFlags, CWD, Dir, FileType, FlockOperation, Mode, OFlags, flock};
use rustix::io::Errno;

use super::free_space::FreeSpace;
use super::{DiskSpace, held, path_of};

/// After this many failed checks of the path in a row, the folder counts as moved. A single failure
/// may come from a network file system, or from a lack of memory.
const FAILED_LOOKS: u32 = 8;

/// An open folder. It remains the same folder even if its path is renamed or replaced.
#[derive(Debug)]
pub struct OpenFolder {
    path: PathBuf,
    fd: OwnedFd,
    /// The failed checks in a row since the folder was last found at its path.
    failures: AtomicU32,
    free_space: FreeSpace,
}

impl OpenFolder {
    pub fn open(path: &Path) -> io::Result<OpenFolder> {
        Ok(OpenFolder::new(path.to_path_buf(), open_at(CWD, path, FOLDER)?))
    }

    fn new(path: PathBuf, fd: OwnedFd) -> OpenFolder {
        OpenFolder { path, fd, failures: AtomicU32::new(0), free_space: FreeSpace::default() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A path that leads to this folder for as long as it is open, for code that works with paths.
    /// Without `/proc`, that is the path at which it was opened.
    pub fn fixed_path(&self) -> PathBuf {
        let link = PathBuf::from(format!("/proc/self/fd/{}", self.fd.as_raw_fd()));
        if self.is_at(&link) == Ok(true) { link } else { self.path.clone() }
    }

    /// Calls `work` with the [fixed path](OpenFolder::fixed_path).
    ///
    /// # Errors
    /// The error of `work`, with the fixed path replaced by the path that the operator knows.
    pub fn within<T>(&self, work: impl FnOnce(&Path) -> Result<T, Cause>) -> Result<T, Cause> {
        let fixed = self.fixed_path();
        let known = |why: Cause| {
            why.kind
                .because(why.text.replace(&*fixed.to_string_lossy(), &self.path.to_string_lossy()))
        };
        work(&fixed).map_err(known)
    }

    /// Returns a message for the operator if the path no longer leads to this folder.
    pub(crate) fn misplacement(&self) -> Option<String> {
        let look = self.is_at(&self.path);
        let failures = match look {
            Ok(true) => 0,
            Ok(false) | Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => FAILED_LOOKS,
            Err(_) => FAILED_LOOKS.min(self.failures.load(Relaxed) + 1),
        };
        self.failures.store(failures, Relaxed);
        let seen = match look {
            Err(_) if failures < FAILED_LOOKS => return None,
            Ok(true) => return None,
            Ok(false) => "is another folder than the one that this member has opened".to_owned(),
            Err(Errno::NOENT) => "was moved, deleted or unmounted".to_owned(),
            // For example, a volume that another user owns may have been mounted at the path.
            Err(error) => format!("cannot be reached any more: {error}"),
        };
        Some(format!("{} {seen}", self.path.display()))
    }

    /// Takes a shared lock until the folder is closed. systemd-tmpfiles deletes nothing below a
    /// folder that it cannot lock exclusively. If the folder is locked at the moment, a background
    /// thread waits for the lock.
    pub fn keep_cleaners_out(&self) {
        // A file system without locks stays unprotected.
        if flock(self, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
            && let Ok(copy) = self.fd.try_clone()
        {
            // Both descriptors share the lock, so the lock stays when `copy` is closed.
            let wait =
                move || rustix::io::retry_on_intr(|| flock(&copy, FlockOperation::LockShared));
            drop(std::thread::Builder::new().name("folder-lock".to_owned()).spawn(wait));
        }
    }

    /// Whether `path` leads to this folder. Comparing inodes suffices, because the inode of an open
    /// folder cannot be reused.
    fn is_at(&self, path: &Path) -> Result<bool, Errno> {
        let named = rustix::io::retry_on_intr(|| rustix::fs::stat(path))?;
        let own = rustix::io::retry_on_intr(|| rustix::fs::fstat(&self.fd))?;
        Ok((named.st_dev, named.st_ino) == (own.st_dev, own.st_ino))
    }

    /// Opens a file in the folder. A new file can be read only by its owner.
    pub(super) fn open_file(&self, name: &str, flags: OFlags) -> io::Result<OwnedFd> {
        open_at(self.fd.as_fd(), Path::new(name), flags)
    }

    /// Removes a file, and does not sync the folder.
    pub(super) fn remove_file(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self, name, AtFlags::empty())?)
    }

    /// The names and lengths of the regular files, in any order.
    pub(super) fn files(&self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in Dir::read_from(self)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().to_str() else { continue };
            // Skip subfolders: a foreign one may be a mount point that fails or hangs at each access.
            if entry.file_type().is_dir() {
                continue;
            }
            match rustix::fs::statat(self, name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) if FileType::from_raw_mode(stat.st_mode).is_file() => {
                    files.push((name.to_owned(), stat.st_size as u64));
                }
                // Another thread may have removed the file.
                Ok(_) | Err(Errno::NOENT) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(files)
    }

    pub(super) fn space(&self) -> io::Result<DiskSpace> {
        self.free_space.measure(self.as_fd())
    }
}

impl AsFd for OpenFolder {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// The directory of a disk, and the folders in it that the disk has used.
pub(super) struct OpenTree {
    pub root: Arc<OpenFolder>,
    below: Mutex<BTreeMap<String, Arc<OpenFolder>>>,
}

impl OpenTree {
    pub(super) fn new(root: OpenFolder) -> OpenTree {
        OpenTree { root: Arc::new(root), below: Mutex::default() }
    }

    /// The folder of this name, which may be a link or a mount point.
    pub(super) fn folder(&self, name: &str) -> io::Result<Arc<OpenFolder>> {
        if name.is_empty() {
            return Ok(self.root.clone());
        }
        if let Some(folder) = held(&self.below).get(name) {
            return Ok(folder.clone());
        }
        let (path, fd) =
            (self.root.path.join(path_of(name)), self.root.open_file(path_of(name), FOLDER)?);
        let opened = Arc::new(OpenFolder::new(path, fd));
        Ok(held(&self.below).entry(name.to_owned()).or_insert(opened).clone())
    }

    /// Makes a folder that only its owner may enter, and the folder above it, unless they exist.
    /// Calls `sync` for each folder that gets a name.
    pub(super) fn make(
        &self,
        name: &str,
        sync: impl Fn(&OpenFolder) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut above = self.root.clone();
        for part in path_of(name).split('/') {
            match rustix::fs::mkdirat(&*above, part, Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => sync(&above)?,
                Err(error) => return Err(error.into()),
            }
            above =
                Arc::new(OpenFolder::new(above.path.join(part), above.open_file(part, FOLDER)?));
        }
        Ok(())
    }

    /// Closes and removes an empty folder. Does not sync its name.
    #[cfg(target_os = "linux")]
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        held(&self.below).remove(name);
        Ok(rustix::fs::unlinkat(&*self.root, name, AtFlags::REMOVEDIR)?)
    }

    /// Returns a message about the first folder whose path no longer leads to it.
    pub(super) fn misplacement(&self) -> Option<String> {
        // Release the lock before the checks, because a file system may hang.
        let below = Vec::from_iter(held(&self.below).values().cloned());
        [&self.root].into_iter().chain(&below).find_map(|folder| folder.misplacement())
    }
}

pub(super) const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY);

fn open_at(folder: BorrowedFd<'_>, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let (flags, mode) = (flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
    Ok(rustix::io::retry_on_intr(|| rustix::fs::openat(folder, path, flags, mode))?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::disk::{Disk, DiskOp, FileDisk, FileName, rename_file};
    use crate::test_aids::conformance;

    fn create(disk: &FileDisk, folder: &str, name: &str) -> io::Result<()> {
        disk.perform(DiskOp::Create { file: FileName::new(folder, name), len: 0 }).map(drop)
    }

    #[test]
    fn a_disk_keeps_using_its_moved_folders_and_reports_the_move() {
        for moved in ["dir", "dir/member", "dir/member/snap/db", "log"] {
            let scratch = tempfile::tempdir().expect("a folder");
            let path = |name: &str| scratch.path().join(name);
            let make_all = || {
                for folder in ["dir/member/snap/db", "log"] {
                    fs::create_dir_all(path(folder)).expect("it is made");
                }
                drop(std::os::unix::fs::symlink(path("log"), path("dir/member/wal")));
            };
            make_all();
            let disk =
                FileDisk::open_with(&path("dir/member"), Default::default()).expect("it opens");
            assert_eq!(disk.misplacement(), None);
            rename_file(&path(moved), &path("aside")).expect("it is moved");
            assert!(disk.misplacement().is_some_and(|seen| seen.contains("was moved")), "{moved}");
            make_all();
            assert!(disk.misplacement().is_some_and(|seen| seen.contains("another folder")));
            for folder in ["data", "wal"] {
                create(&disk, folder, "own").expect("it is created");
            }
            let foreign = if moved == "log" { "log" } else { "dir/member/snap/db" };
            assert_eq!(fs::read_dir(path(foreign)).expect("it is read").count(), 0, "{moved}");
            fs::remove_dir_all(path(moved)).expect("it is removed");
            rename_file(&path("aside"), &path(moved)).expect("it is moved back");
            assert_eq!(disk.misplacement(), None);
            assert!(path("dir/member/snap/db/own").exists() && path("log/own").exists());
        }
    }

    #[test]
    fn a_disk_whose_directory_was_moved_conforms() {
        let scratch = tempfile::tempdir().expect("a folder");
        let [member, aside] = ["member", "aside"].map(|name| scratch.path().join(name));
        let disk = FileDisk::open_with(&member, Default::default()).expect("it opens");
        rename_file(&member, &aside).expect("it is moved");
        conformance(&disk);
        let mark = |folder: &Path| fs::write(folder.join("mark"), "").map_err(Cause::from);
        disk.directory().within(mark).expect("it is written");
        assert!(aside.join("mark").exists() && !member.exists());
    }

    #[test]
    fn no_folder_of_an_open_disk_can_be_locked_exclusively_by_a_cleaner() {
        let scratch = tempfile::tempdir().expect("a folder");
        let folders = ["member", "data", "wal"].map(|name| scratch.path().join(name));
        folders.iter().for_each(|folder| fs::create_dir(folder).expect("it is made"));
        fs::create_dir(folders[0].join("snap")).expect("it is made");
        for name in ["data", "wal"] {
            let (target, link) = (scratch.path().join(name), folders[0].join(path_of(name)));
            std::os::unix::fs::symlink(target, link).expect("it is made");
        }
        let clean = |folder: &PathBuf| {
            Some(fs::File::open(folder).expect("it opens")).filter(|it| it.try_lock().is_ok())
        };
        let cleaner = clean(&folders[0]).expect("no disk is open");
        let _disk = FileDisk::open_with(&folders[0], Default::default()).expect("it opens");
        assert!(folders[1..].iter().all(|folder| clean(folder).is_none()));
        drop(cleaner);
        let is_taken = |_| {
            std::thread::sleep(std::time::Duration::from_millis(5));
            clean(&folders[0]).is_none()
        };
        assert!((0..6000).any(is_taken), "the disk takes the lock after the cleaner");
    }

    #[test]
    fn a_deleted_folder_is_not_made_again() {
        let scratch = tempfile::tempdir().expect("a folder");
        let disk = FileDisk::open_with(scratch.path(), Default::default()).expect("it opens");
        create(&disk, "data", "a").expect("it is created");
        fs::remove_dir_all(scratch.path().join("snap/db")).expect("it is removed");
        create(&disk, "data", "b").expect_err("its folder is gone");
        assert!(disk.misplacement().is_some() && !scratch.path().join("snap/db").exists());
    }

    #[test]
    fn a_transient_error_of_a_path_counts_as_misplacement_only_if_it_repeats() {
        let scratch = tempfile::tempdir().expect("a folder");
        let [path, real] = ["link", "real"].map(|name| scratch.path().join(name));
        let point_at = |target: &Path| {
            drop(fs::remove_file(&path));
            std::os::unix::fs::symlink(target, &path).expect("it is made");
        };
        fs::create_dir(&real).expect("it is made");
        point_at(&real);
        let folder = OpenFolder::open(&path).expect("it opens");
        for _ in 0..2 {
            // A link to itself gives ELOOP.
            point_at(&path);
            (1..FAILED_LOOKS).for_each(|_| assert_eq!(folder.misplacement(), None));
            assert!(folder.misplacement().is_some_and(|seen| seen.contains("cannot be reached")));
            point_at(&real);
            assert_eq!(folder.misplacement(), None);
        }
        for target in [scratch.path(), &path] {
            point_at(target);
            assert!(folder.misplacement().is_some(), "an error does not end a misplacement");
        }
    }
}
