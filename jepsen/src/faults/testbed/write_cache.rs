//! A disk with a volatile write cache, as a file of FUSE.
//!
//! Each write goes to an image file at once, and the disk remembers the old bytes until the next
//! flush. After a power cut, the disk undoes a random part of the writes that were not flushed.
//!
//! Laws:
//! 1. A write survives a cut if a later flush has succeeded.
//! 2. No flush succeeds after a cut, and no later write survives.
//! 3. A sector of 512 bytes is written whole or not at all.
//!
//! Worked example: A is written and flushed, B is written, the power is cut, and C is written. The
//! image then has A, some sectors of B, and nothing of C.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, LockOwner, OpenFlags,
    ReplyAttr, ReplyData, ReplyEmpty, ReplyOpen, ReplyWrite, Request, WriteFlags,
};

use crate::dice::Dice;

/// The smallest volume that every `mkfs` accepts has 300 MiB.
pub(super) const BYTES: u64 = 1 << 30;

const SECTOR: usize = 512;

pub(super) struct WriteCache {
    image: File,
    unflushed: Vec<Write>,
    /// The number of flushes that have succeeded.
    pub flushes: u64,
    /// The power is cut during the first flush after this number of them.
    pub flushes_max: u64,
    pub flush_time: Duration,
    /// The number of writes in `unflushed` that came before the cut.
    cut: Option<usize>,
}

struct Write {
    at: u64,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl WriteCache {
    pub(super) fn new(image: File) -> WriteCache {
        let (unflushed, flush_time) = Default::default();
        WriteCache { image, unflushed, flush_time, flushes: 0, flushes_max: u64::MAX, cut: None }
    }

    pub(super) fn cut(&mut self) {
        self.cut.get_or_insert(self.unflushed.len());
    }

    pub(super) fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Leaves in the image what has survived the cut. Returns the number of lost sectors that were
    /// written before the cut.
    pub(crate) fn lose_writes(&mut self, dice: &mut Dice) -> io::Result<u64> {
        let Some(cut) = self.cut else { return Ok(0) };
        let writes = std::mem::take(&mut self.unflushed);
        writes.iter().rev().try_for_each(|write| self.image.write_all_at(&write.old, write.at))?;
        // Real disks lose single sectors, pages, or whole writes.
        let unit = [SECTOR, 8 * SECTOR, BYTES as usize][dice.below(3) as usize];
        let (percent_kept, mut lost) = (dice.below(101), 0);
        for write in &writes[..cut] {
            for (number, part) in write.new.chunks(unit).enumerate() {
                if dice.below(100) < percent_kept {
                    self.image.write_all_at(part, write.at + (number * unit) as u64)?;
                } else {
                    lost += part.len().div_ceil(SECTOR) as u64;
                }
            }
        }
        Ok(lost)
    }

    fn read(&self, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length.min(BYTES.saturating_sub(at) as usize)];
        self.image.read_exact_at(&mut bytes, at).map(|()| bytes)
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.unflushed.push(Write { at, old: self.read(at, bytes.len())?, new: bytes.to_vec() });
        self.image.write_all_at(bytes, at)
    }

    /// Returns whether the flush has succeeded.
    fn flush(&mut self) -> bool {
        if self.flushes >= self.flushes_max {
            self.cut();
        }
        if !self.is_cut() {
            self.flushes += 1;
            self.unflushed.clear();
        }
        !self.is_cut()
    }
}

/// A file system whose root is the disk.
#[derive(Clone)]
pub(super) struct Device(Arc<Mutex<WriteCache>>);

impl Device {
    pub(super) fn new(image: File) -> Device {
        Device(Arc::new(Mutex::new(WriteCache::new(image))))
    }

    pub(super) fn cache(&self) -> MutexGuard<'_, WriteCache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Filesystem for Device {
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attributes = FileAttr {
            ino,
            size: BYTES,
            blocks: BYTES / SECTOR as u64,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: SECTOR as u32,
            flags: 0,
        };
        reply.attr(&Duration::from_secs(3_600), &attributes);
    }

    /// Direct I/O keeps the kernel from caching the writes a second time.
    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        at: u64,
        length: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.cache().read(at, length as usize) {
            Ok(bytes) => reply.data(&bytes),
            Err(_) => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        at: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.cache().write(at, bytes) {
            Ok(()) => reply.written(bytes.len() as u32),
            Err(_) => reply.error(Errno::EIO),
        }
    }

    /// The loop device turns each flush of its file system into this call.
    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let time = self.cache().flush_time;
        std::thread::sleep(time);
        if self.cache().flush() { reply.ok() } else { reply.error(Errno::EIO) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_cut_keeps_flushed_writes_and_a_random_part_of_the_others() {
        const LENGTH: usize = 16 * SECTOR;
        let mut losses = BTreeSet::new();
        for seed in 0..40 {
            let image = tempfile::tempfile().expect("a file");
            image.set_len(BYTES).expect("it is sparse");
            let mut cache = WriteCache { flushes_max: 1, ..WriteCache::new(image) };
            for (byte, is_flushed) in [(b'A', true), (b'B', false), (b'C', false)] {
                cache.write(0, &[byte; LENGTH]).expect("it is written");
                assert_eq!(cache.flush(), is_flushed);
            }
            let lost = cache.lose_writes(&mut Dice::new(seed)).expect("it is written");
            let bytes = cache.read(0, LENGTH).expect("it is read");
            let count = |byte| bytes.chunks(SECTOR).filter(|is| **is == [byte; SECTOR]).count();
            assert_eq!((count(b'A') as u64, count(b'B') as u64), (lost, 16 - lost));
            losses.insert(lost);
        }
        assert!(losses.contains(&0) && losses.contains(&16) && losses.len() > 4, "{losses:?}");
    }
}
