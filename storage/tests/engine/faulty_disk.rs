//! Adds crashes and failures to a [`MemoryDisk`], which keeps the files and performs the operations.
//!
//! At a crash, each 512-byte sector written since the file's last sync is old, new or half of each,
//! independently of the others. An operation in flight was done, partly done or not done. On
//! demand, all writes fail because the disk is full. Names are durable when their operation
//! completes, as [`Disk`] promises. If a superblock refers to data that is not durable, the disk
//! panics.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Disk, DiskOp, DiskSpace, Done, FileName, Image, MemoryDisk, NoRoom};
use holdfast_storage::engine::files_behind;

const SECTOR: usize = 512;

#[derive(Default)]
pub(crate) struct FaultyDisk {
    files: Mutex<MemoryDisk>,
    /// The durable content of the files that were written since their last sync.
    unsynced: Mutex<Image>,
    /// Files in the system's cache. Only `read_medium` bypasses them.
    pub cached: Mutex<Image>,
    reads: AtomicU64,
    /// The number of operations after which all others fail.
    pub operations_left: Mutex<Option<u64>>,
    /// Whether the disk is full. Then not even existing blocks can be written again.
    full: AtomicBool,
    /// Simulates compression: the disk can take more files than its reported free space suggests.
    pub compresses: AtomicBool,
}

impl FaultyDisk {
    /// Kills the process. The operations `under_way` were not completed.
    pub(crate) fn kill(&self, under_way: Vec<DiskOp>, rng: &mut Rng) {
        for op in under_way {
            self.perform_partly(op, rng);
        }
    }

    /// The disk as a power cut may leave it. The operations `under_way` were not completed.
    pub(crate) fn crash(&self, under_way: Vec<DiskOp>, rng: &mut Rng) -> FaultyDisk {
        self.kill(under_way, rng);
        let (mut image, unsynced) = (self.files().image(), self.unsynced());
        for (file, bytes) in &mut image {
            *bytes = torn(unsynced.get(file).unwrap_or(bytes), bytes, rng);
        }
        FaultyDisk::of(image, Image::new())
    }

    fn of(image: Image, unsynced: Image) -> FaultyDisk {
        let files = MemoryDisk::from_image(image).into();
        FaultyDisk { files, unsynced: unsynced.into(), ..FaultyDisk::default() }
    }

    fn files(&self) -> MutexGuard<'_, MemoryDisk> {
        self.files.lock().unwrap()
    }

    fn unsynced(&self) -> MutexGuard<'_, Image> {
        self.unsynced.lock().unwrap()
    }

    pub(crate) fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::Relaxed);
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.list("data").unwrap().iter().map(|(file, _)| file.0.to_string()).collect()
    }

    pub(crate) fn count(&self, suffix: &str) -> usize {
        self.names().iter().filter(|name| name.ends_with(suffix)).count()
    }

    pub(crate) fn find(&self, suffix: &str) -> FileName {
        FileName(self.names().into_iter().find(|name| name.ends_with(suffix)).unwrap().into())
    }

    /// Changes the content of a file without the engine's knowledge.
    pub(crate) fn damage(&self, file: &FileName, change: impl FnOnce(&mut Vec<u8>)) {
        let mut image = self.files().image();
        change(image.get_mut(file).expect("the file exists"));
        *self.files() = MemoryDisk::from_image(image);
        self.unsynced().remove(file);
    }

    pub(crate) fn copy(&self) -> FaultyDisk {
        FaultyDisk::of(self.files().image(), self.unsynced().clone())
    }

    /// A copy in which the content of one file is changed.
    pub(crate) fn damaged(&self, file: &FileName, change: impl FnOnce(&mut Vec<u8>)) -> FaultyDisk {
        let copy = self.copy();
        copy.damage(file, change);
        copy
    }

    pub(crate) fn bytes(&self, file: &FileName) -> Vec<u8> {
        let mut bytes = vec![0; self.len(file)];
        self.files().read(file, 0, &mut bytes).unwrap();
        bytes
    }

    pub(crate) fn remove(&self, file: &FileName) {
        self.perform(DiskOp::Remove { file: file.clone() }).unwrap();
    }

    pub(crate) fn len(&self, file: &FileName) -> usize {
        let mut files = self.list(file.folder()).unwrap().into_iter();
        files.find(|(name, _)| name == file).expect("the file exists").1 as usize
    }

    pub(crate) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    fn perform_partly(&self, op: DiskOp, rng: &mut Rng) {
        match op.computed() {
            DiskOp::Write { file, parts, .. } => {
                for part in parts.into_iter().filter(|_| rng.chance(70)) {
                    let op = DiskOp::Write { file: file.clone(), parts: vec![part], sync: false };
                    self.perform(op).expect("a write to a file that exists works");
                }
            }
            op if rng.chance(50) => drop(self.perform(op)),
            _ => {}
        }
    }

    /// Asserts that all files that a superblock refers to are durable before it is written.
    fn check_superblock(&self, copy: &[u8]) {
        let files = files_behind(copy, |name, _| Ok(self.bytes(name)));
        for (name, len) in files.expect("it leads to a whole state") {
            assert!(!self.unsynced().contains_key(&name), "a superblock leads to unsynced {name}");
            assert_eq!(self.len(&name) as u64, len, "{name}");
        }
    }
}

fn torn(durable: &[u8], written: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = durable.to_vec();
    if rng.chance(50) {
        bytes.resize(written.len().max(bytes.len()), 0);
    }
    for (old, new) in bytes.chunks_mut(SECTOR).zip(written.chunks(SECTOR)) {
        let new_bytes = [0, new.len() / 2, new.len(), new.len()][rng.below(4) as usize];
        old[..new_bytes].copy_from_slice(&new[..new_bytes]);
    }
    bytes
}

impl Disk for FaultyDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        self.files().list(folder)
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        if let Some(bytes) = self.cached.lock().unwrap().get(file) {
            into.copy_from_slice(&bytes[offset as usize..][..into.len()]);
            return Ok(());
        }
        self.read_medium(file, offset, into)
    }

    fn read_medium(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.files().read(file, offset, into)
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        if let Some(left) = &mut *self.operations_left.lock().unwrap() {
            *left = left.checked_sub(1).ok_or(io::ErrorKind::Other)?;
        }
        let (op, is_full) = (op.computed(), self.full.load(Ordering::Relaxed));
        match op {
            DiskOp::Write { file, parts, .. } if is_full && !parts.is_empty() => {
                return Err(NoRoom::error(io::ErrorKind::StorageFull.into(), file, parts));
            }
            DiskOp::Write { ref file, ref parts, sync } => {
                if file.name().starts_with("superblock") {
                    parts.iter().for_each(|(_, copy)| self.check_superblock(copy));
                }
                if sync {
                    self.unsynced().remove(file);
                } else {
                    self.unsynced().entry(file.clone()).or_insert_with(|| self.bytes(file));
                }
            }
            DiskOp::Rename { ref from, ref to } => {
                assert_eq!(from.folder(), to.folder());
                let durable = self.unsynced().remove(from);
                self.unsynced().remove(to);
                self.unsynced().extend(durable.map(|bytes| (to.clone(), bytes)));
            }
            DiskOp::Remove { ref file } => drop(self.unsynced().remove(file)),
            DiskOp::Read { .. } => drop(self.reads.fetch_add(1, Ordering::Relaxed)),
            DiskOp::Create { .. } | DiskOp::Compute(_) | DiskOp::Finished(_) => {}
        }
        self.files().perform(op)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let free = if self.overwrites_need_room() { 4096 } else { 1 << 40 };
        Ok(DiskSpace { free, total: 1 << 40 })
    }

    fn overwrites_need_room(&self) -> bool {
        self.compresses.load(Ordering::Relaxed)
    }
}
