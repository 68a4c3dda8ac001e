//! A temporary directory for one test, with the permissions of a data directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::{Builder, TempDir};

/// A directory that only this user may enter. It is removed when it is dropped.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new(name: &str) -> Scratch {
        Scratch::below(&std::env::temp_dir(), name).expect("the directory can be made")
    }

    /// A new, empty directory, in memory if possible, for a test that syncs very often.
    pub(crate) fn in_memory(name: &str) -> Scratch {
        Scratch::below(Path::new("/dev/shm"), name).unwrap_or_else(|_| Scratch::new(name))
    }

    fn below(folder: &Path, name: &str) -> std::io::Result<Scratch> {
        let (prefix, private) = (format!("holdfast-{name}-"), Permissions::from_mode(0o700));
        Builder::new().prefix(&prefix).permissions(private).tempdir_in(folder).map(Scratch)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a file in the directory, and makes the folders of its path.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.path().join(name);
        fs::create_dir_all(path.parent().expect("is below the directory")).expect("makes");
        fs::write(path, text).expect("writes");
    }
}
