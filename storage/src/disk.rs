//! The interface to the disk: the operations that the log and the storage engine may ask for.
//!
//! [`Disk`] performs one operation at a time and blocks. A thread that must not block submits a
//! [`DiskOp`] to a [`DiskQueue`] instead, and gets a [`Completion`] later. Completions arrive in
//! any order. So an operation that depends on another one of the same file must wait for its
//! completion. [`DiskOp::Write`] writes and syncs in one operation, so that a log batch costs one
//! round trip.
//!
//! A file is named by its path relative to the member's directory, in the form `folder/name`, with
//! ASCII letters, digits, `.` and `-`. On a real disk, the folder `data` is [`STATE_FOLDER`]. The real disk, the pool, the ring and the simulated disk
//! pass the same conformance suite.
//!
//! Laws:
//!  1. Written bytes are durable only after a successful sync of their file. The sync is part of
//!     the same operation, or is issued after the write has completed. Bytes written without `sync`
//!     need a sync of their own: in a [`DiskQueue`], the sync of a later write may cover only that
//!     write's parts.
//!  2. A created, renamed or removed name is durable only after a sync of its folder.
//!  3. After a failed sync, every byte written since the last successful one may be lost. Never
//!     retry a failed sync.
//!  4. A read returns the bytes written last, durable or not.
//!  5. A full disk refuses a write with the error [`NoRoom`], which contains the write. The same
//!     write may be submitted again.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_core::store::{Cause, Fault, FaultKind, SystemError};

mod advice;
mod buffer;
mod copies;
mod descriptors;
mod errors;
mod file;
mod folders;
mod free_space;
mod memory;
mod no_room;
mod open_folder;
pub(crate) mod operation_queue;
mod own_names;
mod pace;
mod pool;
#[cfg(test)]
mod queues;
#[cfg(target_os = "linux")]
mod uring;

pub use buffer::Buffer;
pub use copies::FileId;
pub use errors::{advice, explained};
pub use file::{FileDisk, FileOptions, room_beside};
pub use folders::{make_folder, rename_file, sync_name, write_file};
pub use memory::{Image, MemoryDisk};
pub use no_room::NoRoom;
pub(crate) use no_room::is_full;
pub use open_folder::OpenFolder;
pub use pool::Pool;
#[cfg(target_os = "linux")]
pub use uring::Uring;

/// The unit of alignment of everything this crate writes, in bytes.
pub const BLOCK: usize = 4096;

/// The real path of the folder `data` in the member's directory. etcd has its database there, so
/// scripts that copy or delete that path act on the state.
pub const STATE_FOLDER: &str = "snap/db";

/// The real path of a folder in the member's directory.
fn path_of(folder: &str) -> &str {
    if folder == "data" { STATE_FOLDER } else { folder }
}

/// Locks a mutex, even a poisoned one. Only for data that a panic cannot leave half changed.
pub(crate) fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The name of one of the member's files. It prints as the real path in the member's directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileName(pub Arc<str>);

impl FileName {
    pub fn new(folder: &str, name: &str) -> FileName {
        FileName(format!("{folder}/{name}").into())
    }

    pub fn folder(&self) -> &str {
        self.0.split_once('/').map_or("", |(folder, _)| folder)
    }

    /// The file name without its folder.
    pub fn name(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(_, name)| name)
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.split_once('/') {
            Some((folder, name)) => write!(f, "{}/{name}", path_of(folder)),
            None => f.write_str(&self.0),
        }
    }
}

#[derive(Debug)]
pub enum DiskOp {
    /// Makes a new file of `len` zero bytes, and syncs the file and its name. The zeros are
    /// written, not merely reserved, because a flush into reserved blocks takes twice as long.
    /// Fails if the file exists.
    Create {
        file: FileName,
        /// Its length, a multiple of [`BLOCK`].
        len: u64,
    },
    /// Writes all parts, in any order. With `sync`, these parts are durable at the completion, but
    /// parts of earlier operations may not be. Offset and length of each part are multiples of
    /// [`BLOCK`]. A part beyond the end makes the file longer.
    Write {
        /// The file must exist.
        file: FileName,
        /// The offset and the bytes of each part.
        parts: Vec<(u64, Buffer)>,
        /// Whether to sync before the completion.
        sync: bool,
    },
    /// Renames a file, replacing a file that has the new name, and syncs the folder.
    Rename {
        from: FileName,
        /// The new name, in the same folder.
        to: FileName,
    },
    /// Removes a file and syncs its folder. A missing file is not an error.
    Remove { file: FileName },
    /// Reads bytes, for a caller that must not block.
    Read {
        file: FileName,
        offset: u64,
        /// The number of bytes. A shorter file is an error of kind `UnexpectedEof`.
        len: usize,
    },
    /// Runs a job on the disk's thread, and performs the operation that the job returns. For
    /// operations whose bytes take long to compute.
    Compute(Job),
    /// Does nothing, and completes with this result. A [`Job`] returns it if no disk operation is needed.
    Finished(io::Result<()>),
}

impl DiskOp {
    /// Syncs a file that a killed process may have written without a sync.
    pub(crate) fn sync(file: FileName) -> DiskOp {
        DiskOp::Write { file, parts: Vec::new(), sync: true }
    }

    /// Resolves a `Compute` into the operation that its job returns. Each implementation of
    /// [`Disk`] calls this first.
    pub fn computed(self) -> DiskOp {
        match self {
            DiskOp::Compute(Job(make)) => make().computed(),
            op => op,
        }
    }

    /// The file, if it is known; for a rename the old name.
    pub fn file(&self) -> Option<&FileName> {
        match self {
            DiskOp::Create { file, .. }
            | DiskOp::Write { file, .. }
            | DiskOp::Rename { from: file, .. }
            | DiskOp::Remove { file }
            | DiskOp::Read { file, .. } => Some(file),
            DiskOp::Compute(_) | DiskOp::Finished(_) => None,
        }
    }
}

/// A function that runs on the disk's thread, and returns the operation to perform.
pub struct Job(Box<dyn FnOnce() -> DiskOp + Send>);

impl Job {
    /// `make` must not wait for the thread that submits the job.
    pub fn new(make: impl FnOnce() -> DiskOp + Send + 'static) -> Job {
        Job(Box::new(make))
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

/// Identifies an operation until its completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token {
    /// The part of the member that submitted the operation.
    pub owner: Owner,
    /// A number that the owner chooses.
    pub number: u64,
}

/// The parts of a member that submit disk operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Owner {
    Wal,
    /// The storage engine: checkpoints, removal of files, received snapshots.
    Engine,
    /// The driver, when it reads old log entries for another member, or values for a command.
    Fetch,
    /// The storage engine, when it fills its cache.
    Cache,
    /// The storage engine, when it reads with verification: for the scrubber, for a repair, and for
    /// a snapshot that it sends.
    Check,
}

#[derive(Debug)]
pub struct Completion {
    pub token: Token,
    pub result: io::Result<Done>,
}

#[derive(Debug, Default)]
pub struct Done {
    /// The bytes of a `Read`.
    pub data: Vec<u8>,
    /// The buffers of a `Write`, for reuse.
    pub buffers: Vec<Buffer>,
}

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that this process can still write.
    pub free: u64,
    pub total: u64,
}

/// A disk that performs one operation at a time and blocks. All parts of a member share it.
pub trait Disk: Send + Sync {
    /// The files of a folder and their lengths, ordered by name. A missing folder counts as empty.
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>>;

    /// Fills `into` from `offset` on; a shorter file is an error of kind `UnexpectedEof`.
    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()>;

    /// Like [`Disk::read`], but finds the file by its name again, and does not use the system's cache.
    /// So it returns what a read after a reboot would.
    fn read_medium(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.read(file, offset, into)
    }

    /// Advises the disk that these bytes will be read soon. A disk with parallel reads starts
    /// reading them at once. Does not block.
    fn expect_read(&self, _file: &FileName, _offset: u64, _len: usize) {}

    /// Advises the disk that a sequential reader is done with these bytes, so the system need not
    /// cache them.
    fn expect_no_read(&self, _file: &FileName, _part: std::ops::Range<u64>) {}

    fn perform(&self, op: DiskOp) -> io::Result<Done>;

    fn space(&self) -> io::Result<DiskSpace>;

    /// The size of the log's file system, which may differ from that of the other files.
    fn log_space(&self) -> io::Result<DiskSpace> {
        self.space()
    }

    /// Whether the log is on another file system than the other files.
    fn is_log_apart(&self) -> bool {
        false
    }

    /// Whether overwriting a block may need free space ([`NoRoom`]), as far as that is known.
    fn overwrites_need_room(&self) -> bool {
        false
    }

    /// Returns a message if a folder's path no longer leads to the folder that is open. The next
    /// start would then not find the data written meanwhile. Makes system calls, and may block.
    fn misplacement(&self) -> Option<String> {
        None
    }

    /// An id that distinguishes this file from a copy of it. `None` if the file is missing, or the
    /// disk has no such ids.
    fn file_id(&self, _file: &FileName) -> Option<FileId> {
        None
    }

    /// Keeps these files for the operator, durably, in the folder `aside`. The caller may then remove them,
    /// but must not write to them.
    fn keep_aside(&self, _aside: &str, _files: &[FileName]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Fills the disk's reserve of file descriptors. Returns false if the process has too few left.
    /// New connections should then be closed.
    fn reserve_descriptors(&self) -> bool {
        true
    }

    /// Frees one descriptor of a full reserve, so that a waiting connection can be accepted and
    /// closed. Returns whether one was freed.
    fn lend_descriptor(&self) -> bool {
        false
    }
}

/// Whether an operation has failed because the process or the system has no file descriptor left.
pub fn lacks_descriptors(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Whether the error of a read shows a bad medium or a bad file. A missing permission does not, nor
/// does a lack of memory or of file descriptors.
pub fn shows_damage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    /// Linux's EUCLEAN, with which file systems report damage to their own structures.
    const STRUCTURE_NEEDS_CLEANING: i32 = 117;
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
        || matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::ILSEQ))
        || error.raw_os_error() == Some(STRUCTURE_NEEDS_CLEANING)
}

/// Turns a read error into a cause. Its kind is `damage` if the error [shows damage](shows_damage).
pub(crate) fn unreadable(error: &io::Error, damage: FaultKind) -> Cause {
    if shows_damage(error) { damage } else { FaultKind::Disk(SystemError::of(error)) }
        .because(error)
}

/// Whether a write error shows that the disk is failing, or no longer allows writes.
pub(crate) fn is_failing(error: &io::Error) -> bool {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    error.raw_os_error().is_some()
        && (shows_damage(error) || matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem))
}

/// Performs an operation. The fault of a failure says `what` could not be done, and names the file.
pub(crate) fn perform(disk: &dyn Disk, op: DiskOp, what: &'static str) -> Result<Done, Fault> {
    let op = op.computed();
    let place = op.file().map(FileName::to_string).unwrap_or_default();
    disk.perform(op).map_err(|error| Fault::disk(what, place, error))
}

/// Reads `len` bytes from `offset` on.
pub(crate) fn read_bytes(
    disk: &dyn Disk,
    file: &FileName,
    offset: u64,
    len: usize,
) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    disk.read(file, offset, &mut bytes).map(|()| bytes)
}

/// Fills `bytes` from the beginning of a file. Blocks that cannot be read become zeros.
pub(crate) fn read_what_is_left(disk: &dyn Disk, file: &FileName, bytes: &mut [u8]) {
    if disk.read(file, 0, bytes).is_ok() {
        return;
    }
    for (nth, block) in bytes.chunks_mut(BLOCK).enumerate() {
        if disk.read(file, (nth * BLOCK) as u64, block).is_err() {
            block.fill(0);
        }
    }
}

/// Replaces the content of a file atomically. An error names the temporary file.
pub(crate) fn replace_file(
    disk: &dyn Disk,
    to: FileName,
    content: Buffer,
) -> Result<(), (FileName, io::Error)> {
    let file = FileName(format!("{}.new", to.0).into());
    let ops = [
        DiskOp::Remove { file: file.clone() },
        DiskOp::Create { file: file.clone(), len: 0 },
        DiskOp::Write { file: file.clone(), parts: vec![(0, content)], sync: true },
        DiskOp::Rename { from: file.clone(), to },
    ];
    ops.into_iter().try_for_each(|op| disk.perform(op).map(drop)).map_err(|error| (file, error))
}

/// Performs disk operations in the background, and wakes its owner when one has ended.
pub trait DiskQueue {
    /// Takes an operation. Its completion has the same token.
    fn submit(&self, token: Token, op: DiskOp);

    /// Starts the operations submitted since the last call. Does nothing in queues that start each
    /// operation at once.
    fn kick(&self) {}

    /// Appends to `into` the completions that have arrived since the last call.
    fn reap(&self, into: &mut Vec<Completion>);
}
