//! The file descriptors of a [`FileDisk`](super::FileDisk): those of files that stay open, and a
//! reserve for the time when the process has no other.
//!
//! Laws:
//!  1. No operation of the disk fails for lack of descriptors. So that lack never stops a member, and
//!     never looks like damage. The disk closes a file that no operation uses, or else a descriptor of
//!     the reserve. If there is neither, it waits.
//!  2. A file that an operation uses stays open.
//!
//! Price: the wait blocks its thread, which may be the driver's. It occurs only if other threads of
//! the process take each descriptor that the disk frees.
//!
//! Worked example: a program that embeds a member has opened all the files that it may. The log needs
//! a new segment. The disk closes a value file, and opens the segment.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use super::open_folder::{FOLDER, OpenFolder};
use super::{FileName, held, lacks_descriptors};

/// The default number of files that stay open. Opening one again takes microseconds.
const OPEN_FILES: usize = 400;

/// The number of reserved descriptors: two for a write to the log, two for the creation of a file,
/// and one for a read.
const RESERVE: usize = 5;

/// The pause before `open` is retried, if no descriptor is free and none can be closed.
const PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Handle {
    pub buffered: OwnedFd,
    /// The O_DIRECT descriptor, opened by the first write; `None` where the file system refuses it.
    pub direct: OnceLock<Option<OwnedFd>>,
}

impl Handle {
    /// The O_DIRECT descriptor, if the file has been written and the file system permits one.
    #[cfg(target_os = "linux")]
    pub(super) fn direct(&self) -> Option<&OwnedFd> {
        self.direct.get().and_then(Option::as_ref)
    }
}

pub(super) struct Descriptors {
    /// The reserve consists of descriptors of this folder.
    root: Arc<OpenFolder>,
    kept: Mutex<Kept>,
}

struct Kept {
    files: BTreeMap<FileName, Arc<Handle>>,
    files_max: usize,
    reserve: Vec<OwnedFd>,
}

impl Descriptors {
    pub(super) fn new(root: Arc<OpenFolder>) -> io::Result<Descriptors> {
        let reserve =
            (0..RESERVE).map(|_| root.open_file(".", FOLDER)).collect::<io::Result<_>>()?;
        let kept = Kept { files: BTreeMap::new(), files_max: OPEN_FILES, reserve };
        Ok(Descriptors { root, kept: Mutex::new(kept) })
    }

    /// Calls `open`, and retries as long as it fails for lack of descriptors (law 1).
    pub(crate) fn obtain<T>(&self, mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match open() {
                Err(error) if lacks_descriptors(&error) => {}
                result => return result,
            }
            let mut kept = held(&self.kept);
            let has_closed = kept.close_one(None) || kept.reserve.pop().is_some();
            drop(kept);
            if !has_closed {
                std::thread::sleep(PAUSE);
            }
        }
    }

    /// Fills the reserve as far as possible. Returns whether it is full.
    pub(crate) fn fill_reserve(&self) -> bool {
        let mut kept = held(&self.kept);
        while kept.reserve.len() < RESERVE {
            match self.root.open_file(".", FOLDER) {
                Ok(descriptor) => kept.reserve.push(descriptor),
                Err(error) => return !lacks_descriptors(&error),
            }
        }
        true
    }

    /// Closes one descriptor of the reserve, if the reserve is full. Returns whether one was closed.
    pub(super) fn lend(&self) -> bool {
        let mut kept = held(&self.kept);
        kept.reserve.len() == RESERVE && kept.reserve.pop().is_some()
    }

    pub(crate) fn set_files_max(&self, files_max: usize) {
        let mut kept = held(&self.kept);
        kept.files_max = files_max;
        while kept.files.len() > files_max && kept.close_one(None) {}
    }

    pub(super) fn get(&self, file: &FileName) -> Option<Arc<Handle>> {
        held(&self.kept).files.get(file).cloned()
    }

    /// Keeps a file open, and closes another one if there are too many.
    pub(super) fn keep(&self, file: &FileName, buffered: OwnedFd) -> Arc<Handle> {
        let handle = Arc::new(Handle { buffered, direct: OnceLock::new() });
        let mut kept = held(&self.kept);
        while kept.files.len() >= kept.files_max && kept.close_one(Some(file)) {}
        kept.files.insert(file.clone(), handle.clone());
        handle
    }

    pub(super) fn renamed(&self, from: &FileName, to: &FileName) {
        let files = &mut held(&self.kept).files;
        files.remove(to);
        if let Some(handle) = files.remove(from) {
            files.insert(to.clone(), handle);
        }
    }

    /// Closes a file, as soon as no operation uses it.
    pub(super) fn close(&self, file: &FileName) {
        held(&self.kept).files.remove(file);
    }
}

impl Kept {
    /// Closes one idle file: the next after `beside` in its folder, or else the first by name, so
    /// that files in `data` go before those in `wal`. Returns whether there was one.
    fn close_one(&mut self, beside: Option<&FileName>) -> bool {
        let is_idle = |(_, handle): &(&FileName, &Arc<Handle>)| Arc::strong_count(handle) == 1;
        // Data files have random names, so closing the neighbour by name amounts to random eviction.
        let neighbour = beside.and_then(|file| {
            let mut idle = self.files.range(file.clone()..).chain(&self.files).filter(is_idle);
            idle.find(|(name, _)| name.folder() == file.folder())
        });
        let name = neighbour.or_else(|| self.files.iter().find(is_idle)).map(|(name, _)| name);
        name.cloned().is_some_and(|name| self.files.remove(&name).is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_lack_of_descriptors_closes_idle_files_then_the_reserve_and_then_waits() {
        let scratch = tempfile::tempdir().expect("a folder");
        let root = OpenFolder::open(scratch.path()).expect("it opens");
        let descriptors = Descriptors::new(Arc::new(root)).expect("it opens");
        let keep = |name| {
            let opened = File::open(scratch.path()).expect("it opens");
            descriptors.keep(&FileName::new("data", name), opened.into())
        };
        let _in_use = keep("a");
        keep("b");
        let mut seen = Vec::new();
        let opened = descriptors.obtain(|| {
            let kept = held(&descriptors.kept);
            seen.push((kept.files.len(), kept.reserve.len()));
            let error = [Errno::MFILE, Errno::NFILE][seen.len() % 2];
            if seen.len() < 10 { Err(error.into()) } else { Ok(()) }
        });
        opened.expect("the tenth attempt succeeds");
        assert_eq!(seen[..3], [(2, 5), (1, 5), (1, 4)]);
        assert_eq!(seen[6..], [(1, 0); 4]);
        assert!(!descriptors.lend() && descriptors.fill_reserve() && descriptors.lend());
        descriptors.obtain::<()>(|| Err(Errno::IO.into())).expect_err("other errors are final");
    }
}
