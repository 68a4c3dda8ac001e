//! A temporary directory for one test, which is removed when it is dropped.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The directory.
pub struct Scratch(PathBuf);

impl Scratch {
    /// A new, empty directory that only this user may enter.
    pub fn new(name: &str) -> Scratch {
        Scratch::below(&std::env::temp_dir(), name)
    }

    /// The same in memory if possible, for a test that syncs very often.
    pub fn in_memory(name: &str) -> Scratch {
        let memory = Path::new("/dev/shm");
        let is_usable = rustix::fs::access(memory, rustix::fs::Access::WRITE_OK).is_ok();
        if is_usable { Scratch::below(memory, name) } else { Scratch::new(name) }
    }

    fn below(folder: &Path, name: &str) -> Scratch {
        let unique = holdfast_member::identity::random().expect("the kernel gives random bytes");
        let path = folder.join(format!("holdfast-{name}-{unique:x}"));
        DirBuilder::new().mode(0o700).create(&path).expect("a fresh name");
        Scratch(path)
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes a file in the directory, and makes the folders of its path.
    pub fn write(&self, name: &str, text: &str) {
        let path = self.0.join(name);
        fs::create_dir_all(path.parent().expect("is below the directory")).expect("makes");
        fs::write(path, text).expect("writes");
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A directory that remains does no harm.
        let _ = fs::remove_dir_all(&self.0);
    }
}
