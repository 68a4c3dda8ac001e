//! Makes directories and file names durable.
//!
//! After a power cut, a file with synced bytes is still lost if its name is not on the disk. The
//! name is an entry of the file's folder, and is durable once the folder has been synced after the
//! change. Only this module syncs folders. Left out: changes to a disk's own files; the disk syncs
//! their folder itself before it reports success.
//!
//! Laws:
//!  1. A folder made here is durable, and so is every folder above it that had to be made.
//!  2. After [`Folders::sync_inherited`], the changes of a killed process are durable.
//!  3. Files outside the disk are written by [`write_file`] and renamed by [`rename_file`], which
//!     make their names durable, too.
//!  4. A file system that answers EINVAL cannot sync folders. The process warns once, and goes on.
//!
//! Worked example: only `/var/lib` of `/var/lib/a/b` exists. `a` is made and `/var/lib` synced,
//! then `b` is made and `a` synced.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Once;

use rustix::io::Errno;

use super::{FileOptions, OpenFolder, STATE_FOLDER};

type SyncFolder = Box<dyn Fn(&Path) -> io::Result<()> + Send + Sync>;

pub(super) struct Folders {
    /// Replaces the real sync of a folder, in tests.
    stand_in: Option<SyncFolder>,
}

impl Folders {
    pub(super) fn new(options: FileOptions) -> Folders {
        match options.no_fsync {
            true => Folders::synced_by(Box::new(|_| Ok(()))),
            false => Folders { stand_in: None },
        }
    }

    pub(crate) fn synced_by(sync: SyncFolder) -> Folders {
        Folders { stand_in: Some(sync) }
    }

    /// Makes a folder that only its owner may enter, and the missing folders above it. Leaves an
    /// existing folder as it is.
    pub(super) fn make(&self, folder: &Path) -> io::Result<()> {
        if folder.is_dir() {
            return Ok(());
        }
        self.make(above(folder))?;
        match DirBuilder::new().mode(0o700).create(folder) {
            // Another process has made it at the same time. Its name may not be durable yet.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && folder.is_dir() => {}
            made => made?,
        }
        self.sync_name(folder)
    }

    /// Writes a new file that only its owner may read, replacing an old one.
    fn write(&self, file: &Path, bytes: &[u8]) -> io::Result<()> {
        match fs::remove_file(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
        opened.write_all(bytes)?;
        opened.sync_all()?;
        self.sync_name(file)
    }

    /// Renames a file, replacing a file that has the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        self.sync_name(to)
    }

    fn sync_name(&self, path: &Path) -> io::Result<()> {
        use io::ErrorKind::{PermissionDenied, Unsupported};
        match self.sync(above(path)).map_err(|error| (error.kind(), error)) {
            // A folder cannot be opened for a sync without read permission. So sync all file systems.
            Err((PermissionDenied, _)) => rustix::fs::sync(),
            // The file system cannot sync folders.
            Err((Unsupported, _)) => {}
            synced => synced.map_err(|(_, error)| error)?,
        }
        Ok(())
    }

    /// Syncs the names in a folder, if its file system can (law 4).
    pub(super) fn sync(&self, folder: &Path) -> io::Result<()> {
        unless_unsupported(self.try_sync(folder), folder)
    }

    pub(crate) fn sync_open(&self, folder: &OpenFolder) -> io::Result<()> {
        let synced = match &self.stand_in {
            Some(sync) => sync(folder.path()),
            None => rustix::io::retry_on_intr(|| rustix::fs::fsync(folder)).map_err(Into::into),
        };
        unless_unsupported(synced, folder.path())
    }

    fn try_sync(&self, folder: &Path) -> io::Result<()> {
        match &self.stand_in {
            Some(sync) => sync(folder),
            None => File::open(folder)?.sync_all(),
        }
    }

    /// Syncs the names that an earlier process may have left unsynced: those in `folder`, in the
    /// folders of the state and the log, and that of `folder` itself. Other subfolders are skipped, because they may
    /// belong to another user.
    pub(crate) fn sync_inherited(&self, folder: &Path) -> io::Result<()> {
        for path in [STATE_FOLDER, "snap", "wal"].map(|name| folder.join(name)) {
            if path.is_dir() {
                self.sync(&path)?;
            }
        }
        self.sync(folder)?;
        self.sync_own_name(folder)
    }

    fn sync_own_name(&self, folder: &Path) -> io::Result<()> {
        use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
        match self.try_sync(above(folder)).map_err(|error| error.kind()) {
            // The folder above may belong to another user, or its file system may have nothing to
            // sync.
            Err(InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported) => Ok(()),
            synced => synced.map_err(io::Error::from),
        }
    }
}

/// Ignores the error if the file system cannot sync folders, and warns once (law 4).
fn unless_unsupported(synced: io::Result<()>, folder: &Path) -> io::Result<()> {
    static WARNING: Once = Once::new();
    match synced {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => {
            WARNING.call_once(|| {
                tracing::warn!(
                    folder = %folder.display(),
                    %error,
                    "the file system cannot sync folders: a power cut may lose new files, \
                     unless the file system saves their names by itself"
                );
            });
            Ok(())
        }
        synced => synced,
    }
}

fn above(folder: &Path) -> &Path {
    match folder.parent() {
        Some(above) if above.as_os_str().is_empty() => Path::new("."),
        Some(above) => above,
        None => folder,
    }
}

/// Makes a folder that only its owner may enter, and the missing folders above it. Its name is
/// durable afterwards, even if the folder existed: an earlier process may have been killed before
/// the sync.
pub fn make_folder(folder: &Path) -> io::Result<()> {
    let folders = Folders::new(FileOptions::default());
    match folder.is_dir() {
        true => folders.sync_own_name(folder),
        false => folders.make(folder),
    }
}

/// Writes a new file that only its owner may read, replacing an old one. Its bytes and its name are
/// durable afterwards.
///
/// # Errors
/// A system call fails. The file may then be missing or truncated.
pub fn write_file(file: &Path, bytes: &[u8]) -> io::Result<()> {
    Folders::new(FileOptions::default()).write(file, bytes)
}

/// Renames a file within its folder, replacing a file that has the new name. The new name is
/// durable afterwards.
///
/// # Errors
/// A system call fails. If only the sync has failed, the file already has its new name.
pub fn rename_file(from: &Path, to: &Path) -> io::Result<()> {
    Folders::new(FileOptions::default()).rename(from, to)
}

/// Makes the creation or the removal of a name durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    Folders::new(FileOptions::default()).sync_name(path)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::ffi::OsString;
    use std::path::PathBuf;
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::disk::{BLOCK, Buffer, Disk, DiskOp, FileDisk, FileName, FileOptions};

    /// The names that a power cut would leave: the names in each folder at its last sync.
    #[derive(Clone, Default)]
    struct Durable(Arc<Mutex<BTreeMap<PathBuf, BTreeSet<OsString>>>>);

    fn names(folder: &Path) -> BTreeSet<OsString> {
        let entries = fs::read_dir(folder).expect("it can be read");
        entries.map(|entry| entry.expect("it can be read").file_name()).collect()
    }

    impl Durable {
        fn folders(&self) -> Folders {
            let durable = self.0.clone();
            Folders::synced_by(Box::new(move |folder| {
                File::open(folder)?;
                let mut durable = durable.lock().expect("no holder panics");
                durable.insert(folder.to_path_buf(), names(folder));
                Ok(())
            }))
        }

        /// Asserts that a power cut would change no name in `folder` or below it.
        fn is_all_there_is(&self, folder: &Path, when: &str) {
            let durable = self.0.lock().expect("no holder panics");
            assert_eq!(durable.get(folder), Some(&names(folder)), "{} {when}", folder.display());
            drop(durable);
            for name in names(folder) {
                let path = folder.join(name);
                if path.is_dir() {
                    self.is_all_there_is(&path, when);
                }
            }
        }
    }

    #[test]
    fn every_change_of_a_file_name_is_durable_when_its_operation_has_ended() {
        let (scratch, durable) = (tempfile::tempdir().expect("a folder"), Durable::default());
        // The two folders above the disk's own folder are missing, too.
        let root = scratch.path().join("some/where/member");
        let disk = FileDisk::open_in(&root, FileOptions::default(), durable.folders());
        let disk = disk.expect("it opens");
        durable.is_all_there_is(scratch.path(), "after the start");
        let [a, b, c] = ["a", "b", "c"].map(|name| FileName::new("wal", name));
        let parts = vec![(0, Buffer::from_slice(&[1; BLOCK]))];
        let orders = [
            DiskOp::Create { file: a.clone(), len: BLOCK as u64 },
            DiskOp::Create { file: b.clone(), len: 0 },
            DiskOp::Create { file: FileName::new("data", "x"), len: 0 },
            DiskOp::Write { file: a.clone(), parts, sync: true },
            DiskOp::Rename { from: a.clone(), to: c.clone() },
            DiskOp::Rename { from: b, to: c.clone() },
            DiskOp::Remove { file: c },
            DiskOp::Remove { file: a },
        ];
        for order in orders {
            let when = format!("after {order:?}");
            disk.perform(order).expect("it works");
            durable.is_all_there_is(scratch.path(), &when);
        }
    }

    #[test]
    fn unsynced_names_of_a_killed_process_are_durable_after_the_start() {
        let (scratch, durable) = (tempfile::tempdir().expect("a folder"), Durable::default());
        fs::create_dir_all(scratch.path().join("member/wal")).expect("it is made");
        fs::write(scratch.path().join("member/wal/1.seg"), "x").expect("it is written");
        let root = scratch.path().join("member");
        let disk = FileDisk::open_in(&root, FileOptions::default(), durable.folders());
        durable.is_all_there_is(scratch.path(), "after the start");
        drop(disk);
    }

    /// A test that runs as root can open every folder, so a dangling link simulates the unreadable
    /// one in `wal`.
    #[test]
    fn a_disk_opens_beside_folders_that_only_root_can_read() {
        let scratch = tempfile::tempdir().expect("a folder");
        let path = |name: &str| scratch.path().join(name);
        for folder in ["lost+found", "backup", "wal"] {
            fs::create_dir(path(folder)).expect("it is made");
        }
        std::os::unix::fs::symlink("nowhere", path("wal/lost+found")).expect("it is made");
        let sync =
            |folder: &Path| match folder.ends_with("lost+found") || folder.ends_with("backup") {
                true => Err(io::ErrorKind::PermissionDenied.into()),
                false => Ok(()),
            };
        let folders = Folders::synced_by(Box::new(sync));
        FileDisk::open_in(scratch.path(), FileOptions::default(), folders).expect("it opens");
    }

    #[test]
    fn files_outside_the_disk_have_durable_names() {
        let (scratch, durable) = (tempfile::tempdir().expect("a folder"), Durable::default());
        let (folders, path) = (durable.folders(), |name: &str| scratch.path().join(name));
        folders.write(&path("a.part"), b"old").expect("it is written");
        durable.is_all_there_is(scratch.path(), "after the write");
        folders.write(&path("a.part"), b"new").expect("it is written again");
        folders.rename(&path("a.part"), &path("a")).expect("it is renamed");
        durable.is_all_there_is(scratch.path(), "after the rename");
        assert_eq!(fs::read(path("a")).expect("it can be read"), b"new");
        folders.rename(&path("a.part"), &path("a")).expect_err("nothing has that name");
    }

    #[test]
    fn a_disk_works_on_a_file_system_that_cannot_sync_folders() {
        let scratch = tempfile::tempdir().expect("a folder");
        let open = |errno: Errno| {
            let folders = Folders::synced_by(Box::new(move |_| Err(errno.into())));
            FileDisk::open_in(&scratch.path().join("new"), FileOptions::default(), folders)
        };
        crate::test_aids::conformance(&open(Errno::INVAL).expect("it opens"));
        assert!(open(Errno::IO).is_err(), "other errors count");
    }

    #[test]
    fn an_operation_fails_if_the_sync_of_its_folder_fails() {
        let (scratch, durable) = (tempfile::tempdir().expect("a folder"), Durable::default());
        let (folders, fails) = (durable.folders(), Arc::new(Mutex::new(false)));
        let failing = fails.clone();
        let sync = move |folder: &Path| match std::mem::take(&mut *failing.lock().expect("held")) {
            true => Err(io::Error::other("the disk is gone")),
            false => folders.sync(folder),
        };
        let folders = Folders::synced_by(Box::new(sync));
        let disk = FileDisk::open_in(scratch.path(), FileOptions::default(), folders);
        let (disk, file) = (disk.expect("it opens"), FileName::new("wal", "a"));
        let create = || DiskOp::Create { file: file.clone(), len: 0 };
        let remove = || DiskOp::Remove { file: file.clone() };
        disk.perform(create()).expect("it works");
        *fails.lock().expect("held") = true;
        disk.perform(remove()).expect_err("the name may come back");
        disk.perform(remove()).expect("the second attempt syncs the folder, too");
        durable.is_all_there_is(scratch.path(), "after the second attempt");
        *fails.lock().expect("held") = true;
        disk.perform(create()).expect_err("the name may be lost");
        disk.perform(create()).expect("nothing of it is in the way");
    }
}
