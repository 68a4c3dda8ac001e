//! The real disk: a directory of this machine's file system.
//!
//! Every call goes directly to the kernel, through file descriptors that stay open. Writes use
//! O_DIRECT where the file system permits it, for two reasons:
//!
//!  - Log: after a failed flush, the page cache must not hold pages that a later read would take
//!    for durable. Single blocks before the last part of a write do go through the cache, because
//!    that is faster, and are then dropped from it.
//!  - Checkpoints: when the log flushes, at most one piece of a checkpoint is on its way to the
//!    device. Hundreds of megabytes in the cache made flushes take 100 ms. With O_DIRECT the
//!    longest flush seen takes 15 ms.
//!
//! Where O_DIRECT is refused, writes are buffered, and [`FileDisk::notes`] says so. Left out:
//! threads (see [`Pool`](super::Pool)), and retries of a failed sync.
//!
//! Laws:
//!  1. A directory belongs to one process. While it is open, the process holds an exclusive lock on
//!     `<dir>/lock`. If `<dir>/wal` is a link, it also holds one on the directory that the link
//!     leads to. The other folders have a shared lock, which keeps systemd-tmpfiles out.
//!  2. An interrupted or short system call is continued, and so is one that finds no free descriptor
//!     ([`Descriptors`]). Any other failure is reported unchanged.
//!  3. A failed `Create` leaves no file behind.
//!  4. A created, renamed or removed name is durable when the operation ends.
//!  5. Files are reached through the folders that were opened and locked, never by their paths
//!     ([`OpenFolder`]).
//!
//! Worked example: `Write { file: wal/1.seg, parts: [(8192, d), (24576, b)], sync: true }`, with
//! one block in `d` and more in `b`, is a `pwrite` of `d` through the cache, which the kernel
//! writes back at once, a `pwrite` of `b` with O_DIRECT, and one `fdatasync`.

use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Mutex};

use holdfast_core::store::SystemError;
use rustix::fs::{Advice, FlockOperation, OFlags};
use rustix::io::Errno;

use super::advice::Adviser;
use super::descriptors::{Descriptors, Handle};
use super::folders::Folders;
use super::open_folder::{OpenFolder, OpenTree};
use super::pace::Pace;
use super::{BLOCK, Buffer, Disk, DiskOp, DiskSpace, Done, FileName, NoRoom, held};

/// `Create` writes this many zeros at a time. If they go through the page cache, it syncs after
/// `ZERO_CHUNKS_PER_SYNC` writes. Otherwise a file of 64 MiB would end in one long flush that
/// competes with the log's flushes.
const ZERO_CHUNK: usize = 256 << 10;
const ZERO_CHUNKS_PER_SYNC: u64 = 32;

#[derive(Clone, Copy, Debug, Default)]
pub struct FileOptions {
    /// Never sync. A power cut may then lose or tear acknowledged writes. For tests.
    pub no_fsync: bool,
}

pub struct FileDisk {
    tree: OpenTree,
    options: FileOptions,
    folders: Folders,
    descriptors: Descriptors,
    notes: Mutex<Vec<String>>,
    pub(super) pace: Pace,
    adviser: Adviser,
    /// The log's folder, if it is on another file system than the other files.
    log_apart: Option<Arc<OpenFolder>>,
    _lock: OwnedFd,
}

impl FileDisk {
    /// Opens and locks a directory, and makes it if it is missing.
    pub fn open_with(dir: &Path, options: FileOptions) -> io::Result<FileDisk> {
        FileDisk::open_in(dir, options, Folders::new(options))
    }

    /// As [`FileDisk::open_with`], with folders whose syncs a test can observe.
    pub(super) fn open_in(
        dir: &Path,
        options: FileOptions,
        folders: Folders,
    ) -> io::Result<FileDisk> {
        folders.make(dir).map_err(|error| named("make the directory", dir, &error))?;
        let unopened = |error| named("open the directory", dir, &error);
        let tree = OpenTree::new(OpenFolder::open(dir).map_err(unopened)?);
        let lock = lock(&tree.root)?;
        folders.sync_inherited(dir).map_err(|error| named("sync the directory", dir, &error))?;
        let log_apart = take_log(&tree)?;
        tree.root.keep_cleaners_out();
        // `data` may be a symlink, so lock it too. Its first use reports any error that is ignored here.
        drop(tree.folder("data").inspect(|data| data.keep_cleaners_out()));
        let descriptors = Descriptors::new(tree.root.clone()).map_err(unopened)?;
        let notes = match options.no_fsync {
            true => vec![String::from("nothing is synced: a power cut loses acknowledged writes")],
            false => Vec::new(),
        };
        Ok(FileDisk {
            tree,
            options,
            folders,
            descriptors,
            notes: Mutex::new(notes),
            pace: Pace::new(),
            adviser: Adviser::default(),
            log_apart,
            _lock: lock,
        })
    }

    /// Notes for the operator on how this directory is written, without duplicates.
    pub fn notes(&self) -> Vec<String> {
        held(&self.notes).clone()
    }

    pub fn options(&self) -> FileOptions {
        self.options
    }

    pub fn directory(&self) -> &OpenFolder {
        &self.tree.root
    }

    /// Sets the number of files that stay open between operations.
    pub fn keep_open(&self, files_max: usize) {
        self.descriptors.set_files_max(files_max);
    }

    /// Tries to remove an empty folder.
    #[cfg(target_os = "linux")]
    pub(super) fn remove_folder(&self, folder: &str) {
        let _ = self.tree.remove(folder).and_then(|()| self.folders.sync_open(&self.tree.root));
    }

    fn folder(&self, name: &str) -> io::Result<Arc<OpenFolder>> {
        self.descriptors.obtain(|| self.tree.folder(name))
    }

    /// A folder on the log's file system. The log's own folder may not exist yet.
    fn log_volume(&self) -> &OpenFolder {
        self.log_apart.as_ref().unwrap_or(&self.tree.root)
    }

    pub(super) fn handle(&self, file: &FileName) -> io::Result<Arc<Handle>> {
        if let Some(handle) = self.descriptors.get(file) {
            return Ok(handle);
        }
        let buffered = self.open_file(file, OFlags::RDWR)?;
        if file.folder() == "wal" {
            // Drop the cached pages: they may hold data that an earlier, failed flush did not write.
            let _ = rustix::fs::fadvise(&buffered, 0, None, Advice::DontNeed);
        }
        Ok(self.descriptors.keep(file, buffered))
    }

    fn open_file(&self, file: &FileName, flags: OFlags) -> io::Result<OwnedFd> {
        let folder = self.folder(file.folder())?;
        self.descriptors.obtain(|| folder.open_file(file.name(), flags))
    }

    /// The O_DIRECT descriptor, opened at the file's first write.
    pub(super) fn direct<'a>(
        &self,
        handle: &'a Handle,
        file: &FileName,
    ) -> io::Result<Option<&'a OwnedFd>> {
        if let Some(direct) = handle.direct.get() {
            return Ok(direct.as_ref());
        }
        let direct = self.open_direct(file)?;
        if let Some(direct) = direct.as_ref().filter(|_| file.folder() == "wal") {
            // A write in flight keeps this lock held, even after its process has ended (see
            // `wait_for_writes`).
            let _ = rustix::fs::flock(direct, FlockOperation::NonBlockingLockExclusive);
        }
        Ok(handle.direct.get_or_init(|| direct).as_ref())
    }

    fn open_direct(&self, file: &FileName) -> io::Result<Option<OwnedFd>> {
        match self.open_file(file, OFlags::RDWR | OFlags::DIRECT) {
            Ok(fd) => Ok(Some(fd)),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.note("the file system refuses O_DIRECT: files are written through the cache");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn note(&self, text: &str) {
        let mut notes = held(&self.notes);
        if !notes.iter().any(|note| note == text) {
            notes.push(text.to_owned());
        }
    }

    fn create(&self, file: &FileName, len: u64) -> io::Result<()> {
        let folder = match self.folder(file.folder()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.tree.make(file.folder(), |above| self.folders.sync_open(above))?;
                self.folder(file.folder())?
            }
            folder => folder?,
        };
        let fd = self.open_file(file, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        // An earlier file of this name may have been deleted while it was open here.
        self.descriptors.close(file);
        let made = self.fits(&folder, file, len).and_then(|()| self.zero(file, &fd, len));
        let made = made.and_then(|()| self.folders.sync_open(&folder));
        if made.is_err() {
            // A partial file would make the next attempt fail. The first error is the one to
            // report.
            let _ = folder.remove_file(file.name());
        }
        if made.is_ok() && file.folder() == "wal" {
            // Open the file here and drop its zeros from the cache, so that the log's thread need
            // not wait for that. If this fails, the first write of the file reports the error.
            let _ = self.handle(file).and_then(|handle| self.direct(&handle, file).map(drop));
        }
        made
    }

    /// Refuses a file that does not fit, before anything of it is written. A log segment must leave
    /// room for a checkpoint, because checkpoints free space on a full disk. Other files must leave
    /// room for the log's overwrites on file systems where overwriting needs room.
    fn fits(&self, folder: &OpenFolder, file: &FileName, len: u64) -> io::Result<()> {
        let Ok(DiskSpace { free, total: total @ 1.. }) = folder.space() else {
            // The file system reports no size, so only the writes can show whether the file fits.
            return Ok(());
        };
        let log = if self.overwrites_need_room() { LOG_ROOM.min(total / 64) } else { 0 };
        let rest = match self.log_apart.is_some() {
            // No room is kept free, because the log and the other files are on different file systems.
            true => 0,
            false => room_beside(file, len, CHECKPOINT_ROOM.min(total / 8), log),
        };
        // A checkpoint needs little more room than the member's files take now. List them to lower
        // the demand, but only if room is short.
        let rest = match len + rest > free && rest > CHECKPOINT_ROOM_MIN {
            true => rest.min(CHECKPOINT_ROOM_MIN + len + self.used_bytes().unwrap_or(rest)),
            false => rest,
        };
        if len + rest <= free {
            return Ok(());
        }
        let place = self.tree.root.path().display();
        let cause =
            format!("{len} bytes wanted and {rest} to spare, {free} are free below {place}");
        Err(io::Error::new(io::ErrorKind::StorageFull, cause))
    }

    /// The total size of the files of the log and of the state.
    fn used_bytes(&self) -> io::Result<u64> {
        Ok(self.list("wal")?.iter().chain(&self.list("data")?).map(|(_, len)| len).sum())
    }

    /// Fills a new file with zeros. With O_DIRECT this needs no copy, and a flush of the log waits
    /// for at most one piece.
    fn zero(&self, file: &FileName, fd: &OwnedFd, len: u64) -> io::Result<()> {
        let direct = self.open_direct(file)?;
        let chunk = ZERO_CHUNK.min(usize::try_from(len).unwrap_or(ZERO_CHUNK));
        let zeros = Buffer::from_slice(&vec![0; chunk]);
        let (mut at, mut chunks) = (0, 0);
        while at < len {
            let size = (len - at).min(ZERO_CHUNK as u64);
            chunks += 1;
            let write = || {
                self.write_part(fd, direct.as_ref(), &zeros[..size as usize], at)?;
                let cached = direct.is_none() && chunks % ZERO_CHUNKS_PER_SYNC == 0;
                if cached { self.sync(fd) } else { Ok(()) }
            };
            self.pace.piece(size as usize, write, || self.sync(fd))?;
            at += size;
        }
        if self.options.no_fsync {
            return Ok(());
        }
        rustix::io::retry_on_intr(|| rustix::fs::fsync(fd)).map_err(io::Error::from)
    }

    /// Writes the parts. Log files are written at once. Other files are written in pieces, with
    /// pauses for the log's flushes.
    fn write(&self, file: &FileName, parts: &[(u64, Buffer)], sync: bool) -> Result<(), Failed> {
        if file.folder() == "wal" {
            self.pace.log_writes(length_of(parts));
            return self.write_parts(file, parts, sync);
        }
        if parts.is_empty() {
            return self.write_parts(file, parts, sync);
        }
        for (nth, part) in parts.chunks(1).enumerate() {
            let sync = sync && nth + 1 == parts.len();
            let write = || self.write_parts(file, part, sync);
            let flush = || self.sync(&self.handle(file)?.buffered).map_err(Failed::Sync);
            self.pace.piece(length_of(part), write, flush)?;
        }
        Ok(())
    }

    fn write_parts(
        &self,
        file: &FileName,
        parts: &[(u64, Buffer)],
        sync: bool,
    ) -> Result<(), Failed> {
        let handle = self.handle(file)?;
        check_aligned(file, parts);
        let direct = self.direct(&handle, file)?;
        let beside = direct.is_some() && file.folder() == "wal";
        let last = parts.len().saturating_sub(1);
        for (nth, (offset, bytes)) in parts.iter().enumerate() {
            if beside && nth < last && bytes.len() == BLOCK {
                write_beside(&handle, bytes, *offset)?;
            } else {
                self.write_part(&handle.buffered, direct, bytes, *offset)?;
            }
        }
        if sync { self.sync(&handle.buffered).map_err(Failed::Sync) } else { Ok(()) }
    }

    fn write_part(
        &self,
        buffered: &OwnedFd,
        direct: Option<&OwnedFd>,
        bytes: &[u8],
        offset: u64,
    ) -> io::Result<()> {
        write_fully(bytes, offset, |bytes, at| match direct {
            Some(direct) => match pwrite(direct, bytes, at) {
                // The rest of a short write is not aligned, or the device has sectors larger than
                // `BLOCK`.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    self.note("a direct write was refused: written through the cache");
                    pwrite(buffered, bytes, at)
                }
                result => result,
            },
            None => pwrite(buffered, bytes, at),
        })
    }

    fn sync(&self, fd: &OwnedFd) -> io::Result<()> {
        if self.options.no_fsync {
            return Ok(());
        }
        rustix::io::retry_on_intr(|| rustix::fs::fdatasync(fd)).map_err(io::Error::from)
    }

    fn rename(&self, from: &FileName, to: &FileName) -> io::Result<()> {
        assert_eq!(from.folder(), to.folder(), "a file keeps its folder");
        let folder = self.folder(from.folder())?;
        rustix::fs::renameat(&*folder, from.name(), &*folder, to.name())?;
        self.descriptors.renamed(from, to);
        self.folders.sync_open(&folder)
    }

    fn remove(&self, file: &FileName) -> io::Result<()> {
        self.descriptors.close(file);
        let folder = match self.folder(file.folder()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            folder => folder?,
        };
        match folder.remove_file(file.name()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            // If the file is already gone, its folder still needs a sync: an earlier attempt may
            // have failed there.
            _ => self.folders.sync_open(&folder),
        }
    }
}

impl Disk for FileDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        let files = match self.descriptors.obtain(|| self.tree.folder(folder)?.files()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?.into_iter(),
        };
        let mut files =
            Vec::from_iter(files.map(|(name, len)| (FileName::new(folder, &name), len)));
        files.sort();
        Ok(files)
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        read_fully(&self.handle(file)?.buffered, file, offset, into)
    }

    fn read_medium(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let fd = match self.open_file(file, OFlags::RDONLY | OFlags::DIRECT) {
            // The file system has no direct reads.
            Err(error) if !super::shows_damage(&error) => return self.read(file, offset, into),
            fd => fd?,
        };
        let skipped = offset as usize % BLOCK;
        let len = (skipped + into.len()).next_multiple_of(BLOCK);
        // Use a `Vec`, whose memory the allocator reuses. A new `Buffer` would fault in every page.
        let mut memory = vec![0_u8; len + BLOCK];
        let aligned = memory.as_ptr().addr().wrapping_neg() % BLOCK;
        let blocks = &mut memory[aligned..][..len];
        match read_fully(&fd, file, offset - skipped as u64, blocks) {
            // The device has larger sectors, or the file does not end with a whole block.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.read(file, offset, into)
            }
            read => read.map(|()| into.copy_from_slice(&blocks[skipped..][..into.len()])),
        }
    }

    fn expect_read(&self, file: &FileName, offset: u64, len: usize) {
        // This is only advice. The read reports any error.
        if let Ok(handle) = self.handle(file) {
            self.adviser.expect_read(&handle.buffered, offset, len);
        }
    }

    fn expect_no_read(&self, file: &FileName, part: std::ops::Range<u64>) {
        // Round down, because the kernel drops only whole folios, which have up to 2 MiB.
        let start = part.start & !((2 << 20) - 1);
        if let (Ok(handle), len @ Some(_)) = (self.handle(file), NonZeroU64::new(part.end - start))
        {
            let _ = rustix::fs::fadvise(&handle.buffered, start, len, Advice::DontNeed);
        }
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        match op.computed() {
            DiskOp::Create { file, len } => self.create(&file, len).map(|()| Done::default()),
            DiskOp::Write { file, parts, sync } => match self.write(&file, &parts, sync) {
                Ok(()) => {
                    let buffers = parts.into_iter().map(|(_, buffer)| buffer).collect();
                    Ok(Done { buffers, ..Done::default() })
                }
                Err(Failed::Write(error)) => Err(NoRoom::error(error, file, parts)),
                Err(Failed::Sync(error)) => Err(error),
            },
            DiskOp::Rename { from, to } => self.rename(&from, &to).map(|()| Done::default()),
            DiskOp::Remove { file } => self.remove(&file).map(|()| Done::default()),
            DiskOp::Read { file, offset, len } => {
                let data = super::read_bytes(self, &file, offset, len)?;
                Ok(Done { data, ..Done::default() })
            }
            DiskOp::Finished(result) => result.map(|()| Done::default()),
            DiskOp::Compute(_) => unreachable!("it is made"),
        }
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.tree.root.space()
    }

    fn log_space(&self) -> io::Result<DiskSpace> {
        self.log_volume().space()
    }

    fn is_log_apart(&self) -> bool {
        self.log_apart.is_some()
    }

    fn overwrites_need_room(&self) -> bool {
        // Only the log's file system matters, because the log overwrites its files.
        let stat = rustix::fs::fstatfs(self.log_volume());
        !stat.is_ok_and(|stat| IN_PLACE.contains(&(stat.f_type as u32)))
    }

    fn misplacement(&self) -> Option<String> {
        self.tree.misplacement()
    }

    fn file_id(&self, file: &FileName) -> Option<super::FileId> {
        super::FileId::of(&self.open_file(file, OFlags::RDONLY).ok()?.into())
    }

    fn keep_aside(&self, aside: &str, files: &[FileName]) -> io::Result<()> {
        super::copies::keep_aside(&self.tree.root.fixed_path(), aside, files)
    }

    fn reserve_descriptors(&self) -> bool {
        self.descriptors.fill_reserve()
    }

    fn lend_descriptor(&self) -> bool {
        self.descriptors.lend()
    }
}

/// The `f_type` of file systems that overwrite a block in place: ext2 to ext4, XFS, tmpfs and
/// ramfs. The device below them, for example a thin volume, may still write elsewhere. That cannot
/// be detected here.
const IN_PLACE: [u32; 4] = [0xef53, 0x5846_5342, 0x0102_1994, 0x8584_58f6];

/// The step of a write that failed.
enum Failed {
    /// The write itself. Nothing was synced.
    Write(io::Error),
    /// The sync. Any byte written since the last successful sync may be missing on the disk.
    Sync(io::Error),
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Failed {
        Failed::Write(error)
    }
}

/// The bytes that the log leaves free for a checkpoint: enough for the unsaved records and an index
/// of a million keys. Capped at an eighth of the file system.
const CHECKPOINT_ROOM: u64 = 192 << 20;

/// The bytes that the log leaves free for a checkpoint even if the member's files are empty.
const CHECKPOINT_ROOM_MIN: u64 = 16 << 20;

/// The bytes that files other than log segments leave free, if overwriting a block needs room. This
/// is half the size of the log's reserve file. Both are smaller on a small file system.
const LOG_ROOM: u64 = 4 << 20;

/// The bytes that must stay free beside a new file of `len` bytes: `checkpoint` for a log segment,
/// and `log` for other files. The log's reserve file is created empty, and gets `log` too, because
/// a full disk needs that file most.
pub fn room_beside(file: &FileName, len: u64, checkpoint: u64, log: u64) -> u64 {
    if file.folder() == "wal" && len > 0 { checkpoint } else { log }
}

pub(super) fn length_of(parts: &[(u64, Buffer)]) -> usize {
    parts.iter().map(|(_, part)| part.len()).sum()
}

fn lock(dir: &OpenFolder) -> io::Result<OwnedFd> {
    let (path, file) =
        (dir.path().join("lock"), dir.open_file("lock", OFlags::RDWR | OFlags::CREATE));
    let file = file.map_err(|error| named("open the lock file", &path, &error))?;
    lock_for(&file, &path, dir.path()).map(|()| file)
}

/// Opens the log's folder if it exists, locks it if it is a symlink, and waits for writes of an
/// earlier process. Returns the folder if it is on another file system.
fn take_log(tree: &OpenTree) -> io::Result<Option<Arc<OpenFolder>>> {
    let path = tree.root.path().join("wal");
    let is_linked = rustix::fs::readlinkat(&*tree.root, "wal", Vec::new()).is_ok();
    let log = match tree.folder("wal") {
        Ok(log) => log,
        Err(error) if is_linked || super::lacks_descriptors(&error) => {
            return Err(named("open the directory", &path, &error));
        }
        Err(_) => return Ok(None),
    };
    if is_linked {
        let place = path.canonicalize().unwrap_or(path);
        lock_for(&*log, &place, &place)?;
    } else {
        // Lock this folder too: if it is a mount point, systemd-tmpfiles may reach it by another path.
        log.keep_cleaners_out();
    }
    wait_for_writes(&log, WRITES_LAST)?;
    let device = |folder: &OpenFolder| rustix::fs::fstat(folder).map(|stat| stat.st_dev);
    Ok((is_linked && device(&log)? != device(&tree.root)?).then_some(log))
}

/// Locks `file` until it is closed. `path` and the directory `dir` that it guards are for error messages.
fn lock_for(file: impl AsFd, path: &Path, dir: &Path) -> io::Result<()> {
    match rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(()),
        Err(Errno::WOULDBLOCK) => {
            let cause = format!(
                "the directory {} is in use by another process: stop it, or use another directory",
                dir.display()
            );
            Err(io::Error::new(io::ErrorKind::ResourceBusy, cause))
        }
        Err(error) => Err(named("lock", path, &error.into())),
    }
}

/// Waits until all log writes of an earlier process have ended. Linux does not wait for io_uring
/// writes when it kills a process, so they could overwrite newer data. Each of them holds its
/// file's lock until it ends.
fn wait_for_writes(folder: &OpenFolder, patience: std::time::Duration) -> io::Result<()> {
    let files = match folder.files() {
        Ok(files) => files,
        Err(error) if super::lacks_descriptors(&error) => {
            return Err(named("list", folder.path(), &error));
        }
        Err(_) => return Ok(()),
    };
    for (name, _) in files.into_iter().filter(|(name, _)| FileName::new("wal", name).is_own()) {
        let (path, file) = (folder.path().join(&name), folder.open_file(&name, OFlags::RDONLY));
        let file = file.map_err(|error| named("open", &path, &error))?;
        let begun = std::time::Instant::now();
        while rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)
            == Err(Errno::WOULDBLOCK)
        {
            if begun.elapsed() > patience {
                let cause =
                    "a process that has ended is still writing to it: the disk does not answer";
                let cause = format!("{}: {cause}", path.display());
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, cause));
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }
    Ok(())
}

/// The longest time that a start waits for writes of an earlier process.
const WRITES_LAST: std::time::Duration = std::time::Duration::from_secs(60);

fn named(what: &str, path: &Path, error: &io::Error) -> io::Error {
    super::explained(SystemError::of(error), format!("cannot {what} {}: {error}", path.display()))
}

/// Writes one block through the page cache, and starts its writeback in parallel to the direct
/// write that follows. A log batch and its descriptor then take 150 us instead of 180. The
/// `DontNeed` advice also drops the page from the cache once it is clean. So no later process reads
/// a stale page after a failed flush.
fn write_beside(handle: &Handle, bytes: &[u8], offset: u64) -> io::Result<()> {
    write_fully(bytes, offset, |bytes, at| pwrite(&handle.buffered, bytes, at))?;
    let len = NonZeroU64::new(bytes.len() as u64);
    // This is only advice. The sync that follows writes back any page that is still dirty.
    let _ = rustix::fs::fadvise(&handle.buffered, offset, len, Advice::DontNeed);
    Ok(())
}

pub(super) fn check_aligned(file: &FileName, parts: &[(u64, Buffer)]) {
    for (offset, bytes) in parts {
        let aligned = offset % BLOCK as u64 == 0 && bytes.len() % BLOCK == 0;
        assert!(aligned, "{file}: a part of {} bytes at {offset} is not aligned", bytes.len());
    }
}

fn read_fully(fd: &OwnedFd, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
    let mut done = 0;
    while done < into.len() {
        let at = offset + done as u64;
        let rest = &mut into[done..];
        let count = rustix::io::retry_on_intr(|| rustix::io::pread(fd, &mut *rest, at))?;
        if count == 0 {
            let cause = format!("{file} ends at {at}, wanted {} bytes more", rest.len());
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, cause));
        }
        done += count;
    }
    Ok(())
}

fn pwrite(fd: &OwnedFd, bytes: &[u8], offset: u64) -> io::Result<usize> {
    Ok(rustix::io::pwrite(fd, bytes, offset)?)
}

/// Calls `write` until all of `bytes` are written. Continues after a short write and repeats an
/// interrupted one (law 2).
fn write_fully(
    bytes: &[u8],
    offset: u64,
    mut write: impl FnMut(&[u8], u64) -> io::Result<usize>,
) -> io::Result<()> {
    let mut done = 0;
    while done < bytes.len() {
        match write(&bytes[done..], offset + done as u64) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::test_aids::conformance;

    #[test]
    fn the_file_disk_conforms() {
        let scratch = tempfile::tempdir().expect("a folder");
        conformance(&FileDisk::open_with(scratch.path(), Default::default()).expect("opens"));
    }

    #[test]
    fn the_file_disk_conforms_without_fsync() {
        let scratch = tempfile::tempdir().expect("a folder");
        let disk = FileDisk::open_with(scratch.path(), FileOptions { no_fsync: true });
        let disk = disk.expect("opens");
        conformance(&disk);
        assert!(disk.notes()[0].contains("nothing is synced"));
    }

    #[test]
    fn opening_a_directory_that_is_in_use_fails_as_busy() {
        let scratch = tempfile::tempdir().expect("a folder");
        let first = FileDisk::open_with(scratch.path(), Default::default()).expect("opens");
        let error =
            FileDisk::open_with(scratch.path(), Default::default()).err().expect("is locked");
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
        assert!(error.to_string().contains("in use by another process"), "{error}");
        drop(first);
        FileDisk::open_with(scratch.path(), Default::default())
            .expect("opens once the first is gone");
    }

    #[test]
    fn a_start_waits_for_earlier_writes_but_not_for_ever() {
        use std::time::Duration;
        let scratch = tempfile::tempdir().expect("a folder");
        let disk = FileDisk::open_with(scratch.path(), Default::default()).expect("opens");
        let writer =
            fs::File::create(scratch.path().join("0000000000000001.seg")).expect("creates");
        rustix::fs::flock(&writer, FlockOperation::LockExclusive).expect("locks");
        let (results, ended) = std::sync::mpsc::channel();
        for patience in [Duration::MAX, Duration::from_millis(20)] {
            let (results, folder) = (results.clone(), disk.tree.root.clone());
            std::thread::spawn(move || results.send(wait_for_writes(&folder, patience)));
        }
        let next = || ended.recv_timeout(WRITES_LAST).expect("the wait ends");
        let error = next().expect_err("the write goes on");
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
        assert!(error.to_string().contains("1.seg: a process that has ended"), "{error}");
        drop(writer);
        next().expect("the write has ended");
    }

    #[test]
    fn the_directory_is_private() {
        use std::os::unix::fs::PermissionsExt;
        let scratch = tempfile::tempdir().expect("a folder");
        let dir = scratch.path().join("deep/data");
        let disk = FileDisk::open_with(&dir, Default::default()).expect("opens");
        let op = DiskOp::Create { file: FileName::new("wal", "1.seg"), len: BLOCK as u64 };
        disk.perform(op).expect("creates");
        for path in [dir.clone(), dir.join("wal")] {
            let mode = fs::metadata(&path).expect("exists").permissions().mode();
            assert_eq!(mode & 0o777, 0o700, "{}", path.display());
        }
    }

    #[test]
    fn short_and_interrupted_writes_are_continued() {
        let mut script = vec![
            Ok(3),
            Err(io::ErrorKind::Interrupted.into()),
            Ok(1),
            Err(io::Error::from(Errno::INTR)),
            Ok(100),
        ];
        script.reverse();
        let mut written = Vec::new();
        let write = |bytes: &[u8], at: u64| {
            let step = script.pop().expect("no more calls than scripted")?;
            let count = bytes.len().min(step);
            written.push((at, bytes[..count].to_vec()));
            Ok(count)
        };
        write_fully(b"abcdefgh", 10, write).expect("completes");
        let expected = vec![(10, b"abc".to_vec()), (13, b"d".to_vec()), (14, b"efgh".to_vec())];
        assert_eq!(written, expected);
    }

    #[test]
    fn a_write_to_a_full_disk_fails_with_storage_full() {
        let full = |_: &[u8], _| Err(io::Error::from(Errno::NOSPC));
        let error = write_fully(b"x", 0, full).expect_err("is full");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        let none = write_fully(b"x", 0, |_, _| Ok(0)).expect_err("makes no progress");
        assert_eq!(none.kind(), io::ErrorKind::WriteZero);
    }
}
