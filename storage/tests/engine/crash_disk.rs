//! A disk in memory that loses unsynced data when it crashes, sector by sector.
//!
//! At a crash, each 512-byte sector written since the file's last sync is old, new or half of each,
//! independently of the others. An operation in flight was done, partly done or not done. On
//! demand, all writes fail because the disk is full. Names are durable when their operation
//! completes, as [`Disk`] promises. If a superblock refers to data that is not durable, the disk
//! panics.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{Disk, DiskOp, DiskSpace, Done, FileName, NoRoom};
use holdfast_storage::engine::files_behind;

const SECTOR: usize = 512;

#[derive(Clone, Default)]
struct File {
    bytes: Vec<u8>,
    durable: Vec<u8>,
}

#[derive(Default)]
pub struct CrashDisk {
    files: Mutex<BTreeMap<FileName, File>>,
    reads: Mutex<u64>,
    /// Whether the disk is full. Then not even existing blocks can be written again.
    full: AtomicBool,
    /// Whether the disk reports less free space than the files that it can take.
    pub compresses: AtomicBool,
}

impl CrashDisk {
    /// Kills the process. The operations `under_way` were not completed.
    pub fn kill(&self, under_way: Vec<DiskOp>, rng: &mut Rng) {
        for op in under_way {
            self.perform_partly(op, rng);
        }
    }

    /// The disk as a power cut may leave it. The operations `under_way` were not completed.
    pub fn crash(&self, under_way: Vec<DiskOp>, rng: &mut Rng) -> CrashDisk {
        self.kill(under_way, rng);
        let mut files = self.files.lock().unwrap().clone();
        for file in files.values_mut() {
            file.bytes = torn(file, rng);
            file.durable = file.bytes.clone();
        }
        CrashDisk::of(files)
    }

    fn of(files: BTreeMap<FileName, File>) -> CrashDisk {
        CrashDisk { files: Mutex::new(files), ..CrashDisk::default() }
    }

    /// Sets whether all writes fail for lack of room.
    pub fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::Relaxed);
    }

    /// The names of all files.
    pub fn names(&self) -> Vec<String> {
        self.files.lock().unwrap().keys().map(|file| file.to_string()).collect()
    }

    /// The first file whose name ends with `suffix`.
    pub fn find(&self, suffix: &str) -> FileName {
        let files = self.files.lock().unwrap();
        files.keys().find(|file| file.name().ends_with(suffix)).cloned().expect("there is one")
    }

    /// Changes the content of a file without the engine's knowledge.
    pub fn damage(&self, file: &FileName, change: impl FnOnce(&mut Vec<u8>)) {
        let mut files = self.files.lock().unwrap();
        let file = files.get_mut(file).expect("the file exists");
        change(&mut file.bytes);
        file.durable = file.bytes.clone();
    }

    /// An independent copy.
    pub fn copy(&self) -> CrashDisk {
        CrashDisk::of(self.files.lock().unwrap().clone())
    }

    pub fn bytes(&self, file: &FileName) -> Vec<u8> {
        self.files.lock().unwrap()[file].bytes.clone()
    }

    pub fn remove(&self, file: &FileName) {
        self.files.lock().unwrap().remove(file);
    }

    pub fn len(&self, file: &FileName) -> usize {
        self.files.lock().unwrap()[file].bytes.len()
    }

    pub fn reads(&self) -> u64 {
        *self.reads.lock().unwrap()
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
}

/// Asserts that all files that a superblock refers to are durable before it is written.
fn check_superblock(files: &BTreeMap<FileName, File>, copy: &[u8]) {
    let read = |name: &FileName, _| Ok(files[name].bytes.clone());
    for (name, len) in files_behind(copy, read).expect("it leads to a whole state") {
        let File { bytes, durable } = &files[&name];
        assert!(bytes == durable, "a superblock leads to {name}, which is not durable");
        assert_eq!(bytes.len() as u64, len, "{name}");
    }
}

fn torn(file: &File, rng: &mut Rng) -> Vec<u8> {
    let mut bytes = file.durable.clone();
    if rng.chance(50) {
        bytes.resize(file.bytes.len().max(bytes.len()), 0);
    }
    for (old, new) in bytes.chunks_mut(SECTOR).zip(file.bytes.chunks(SECTOR)) {
        let new_bytes = [0, new.len() / 2, new.len(), new.len()][rng.below(4) as usize];
        old[..new_bytes].copy_from_slice(&new[..new_bytes]);
    }
    bytes
}

impl Disk for CrashDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        let files = self.files.lock().unwrap();
        let ours = files.iter().filter(|(name, _)| name.folder() == folder);
        Ok(ours.map(|(name, file)| (name.clone(), file.bytes.len() as u64)).collect())
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        *self.reads.lock().unwrap() += 1;
        let files = self.files.lock().unwrap();
        let file = files.get(file).ok_or(io::ErrorKind::NotFound)?;
        let end = (offset as usize).checked_add(into.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        let bytes = file.bytes.get(offset as usize..end).ok_or(io::ErrorKind::UnexpectedEof)?;
        into.copy_from_slice(bytes);
        Ok(())
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        let op = op.computed();
        if let DiskOp::Read { file, offset, len } = op {
            let mut data = vec![0; len];
            self.read(&file, offset, &mut data)?;
            return Ok(Done { data, buffers: Vec::new() });
        }
        let mut files = self.files.lock().unwrap();
        match op {
            DiskOp::Create { file, len } => {
                if files.contains_key(&file) {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                let bytes = vec![0; len as usize];
                files.insert(file, File { durable: bytes.clone(), bytes });
            }
            DiskOp::Write { file, parts, .. }
                if self.full.load(Ordering::Relaxed) && !parts.is_empty() =>
            {
                return Err(NoRoom::error(io::ErrorKind::StorageFull.into(), file, parts));
            }
            DiskOp::Write { file, parts, sync } => {
                if file.name().starts_with("superblock") {
                    parts.iter().for_each(|(_, copy)| check_superblock(&files, copy));
                }
                let file = files.get_mut(&file).ok_or(io::ErrorKind::NotFound)?;
                for (offset, part) in parts {
                    assert!(offset % 4096 == 0 && part.len() % 4096 == 0, "aligned");
                    let end = offset as usize + part.len();
                    file.bytes.resize(file.bytes.len().max(end), 0);
                    file.bytes[offset as usize..end].copy_from_slice(&part);
                }
                if sync {
                    file.durable = file.bytes.clone();
                }
            }
            DiskOp::Rename { from, to } => {
                assert_eq!(from.folder(), to.folder());
                let file = files.remove(&from).ok_or(io::ErrorKind::NotFound)?;
                files.insert(to, file);
            }
            DiskOp::Remove { file } => drop(files.remove(&file)),
            DiskOp::Finished(result) => result?,
            DiskOp::Read { .. } | DiskOp::Compute(_) => unreachable!("handled above"),
        }
        Ok(Done::default())
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let free = if self.overwrites_need_room() { 4096 } else { 1 << 40 };
        Ok(DiskSpace { free, total: 1 << 40 })
    }

    fn overwrites_need_room(&self) -> bool {
        self.compresses.load(Ordering::Relaxed)
    }
}
