//! Temporary folders for the data and the logs of members.

use std::fs;
use std::path::Path;

use tempfile::{Builder, TempDir};

use super::{Error, at};

/// A folder that is removed when it is dropped. It stays if the thread panics, so a failed test
/// leaves its logs.
#[derive(Debug)]
pub struct Folder(TempDir);

impl Folder {
    /// Makes a folder in `parent`. Its name is `name`, a dash, and random letters.
    pub fn within(parent: &Path, name: &str) -> Result<Folder, Error> {
        Folder::make(parent, Builder::new().prefix(&format!("{name}-")))
    }

    /// Like [`Folder::within`], but in memory if there is enough room. Tests would otherwise wait
    /// for the disk most of the time.
    pub fn in_memory_or_within(parent: &Path, name: &str) -> Result<Folder, Error> {
        const ROOM_BYTES: u64 = 8 << 30;
        let memory = Path::new("/dev/shm");
        let free = rustix::fs::statvfs(memory).map(|is| is.f_bavail.saturating_mul(is.f_frsize));
        Folder::within(
            if free.is_ok_and(|free| free >= ROOM_BYTES) { memory } else { parent },
            name,
        )
    }

    /// Makes a folder with exactly this path.
    pub fn at(path: &Path) -> Result<Folder, Error> {
        let parts = path.parent().zip(path.file_name());
        let (parent, name) = parts.ok_or_else(|| Error::at(path, "it names no new folder"))?;
        Folder::make(parent, Builder::new().prefix(name).rand_bytes(0))
    }

    /// Like [`Folder::at`], but first removes the folder that an earlier run may have left there.
    pub fn replacing(path: &Path) -> Result<Folder, Error> {
        remove(path).map_err(Error)?;
        Folder::at(path)
    }

    /// The absolute path of the folder.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Lets the folder stay when it is dropped.
    pub fn keep_if(&mut self, is_kept: bool) {
        self.0.disable_cleanup(is_kept);
    }

    fn make(parent: &Path, builder: &Builder<'_, '_>) -> Result<Folder, Error> {
        let made = fs::create_dir_all(parent).and_then(|()| builder.tempdir_in(parent));
        made.map(Folder).map_err(|cause| Error::at(parent, cause))
    }
}

/// Removes a folder with its content, if it exists.
pub fn remove(folder: &Path) -> Result<(), String> {
    if folder.exists() { fs::remove_dir_all(folder).map_err(at(folder)) } else { Ok(()) }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("the files stay in {}", self.path().display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_stays_only_after_a_panic() {
        let parent = TempDir::new().expect("a folder");
        let path = parent.path().join("a");
        drop(Folder::at(&path).expect("it is new"));
        assert!(!path.exists());
        let failed = std::panic::catch_unwind(|| {
            let _folder = Folder::at(&path).expect("it is new");
            panic!("a test fails");
        });
        assert!(failed.is_err() && path.exists());
        assert!(Folder::at(&path).is_err() && path.exists(), "it is not taken over");
    }
}
