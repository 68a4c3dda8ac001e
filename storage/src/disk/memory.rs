//! A disk in memory, for tests and fuzzing.
//!
//! A test can copy its files, damage them and put them back. Left out: durability and faults.
//! Written data is always there. The simulator has a disk that loses unsynced data.
//!
//! Worked example: `let mut image = disk.image(); image.get_mut(&file)[17] ^= 1;
//! Wal::recover(&MemoryDisk::from_image(image), ..)`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use super::{BLOCK, Disk, DiskOp, DiskSpace, Done, FileName, NoRoom, held, read_bytes};

/// The bytes of every file.
pub type Image = BTreeMap<FileName, Vec<u8>>;

#[derive(Debug)]
pub struct MemoryDisk {
    files: Mutex<Image>,
    capacity: Mutex<u64>,
    overwrites_elsewhere: bool,
}

impl Default for MemoryDisk {
    fn default() -> MemoryDisk {
        MemoryDisk::from_image(Image::new())
    }
}

impl MemoryDisk {
    /// An empty disk of 1 TiB.
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    pub fn from_image(image: Image) -> MemoryDisk {
        let (files, capacity) = (Mutex::new(image), Mutex::new(1 << 40));
        MemoryDisk { files, capacity, overwrites_elsewhere: false }
    }

    /// Makes this disk need free space to overwrite a block, like a copy-on-write file system.
    #[cfg(test)]
    pub(crate) fn overwriting_elsewhere(self) -> MemoryDisk {
        MemoryDisk { overwrites_elsewhere: true, ..self }
    }

    pub fn image(&self) -> Image {
        held(&self.files).clone()
    }

    /// Limits the total size of all files to this many bytes.
    pub fn set_capacity(&self, bytes: u64) {
        *held(&self.capacity) = bytes;
    }

    fn create(&self, file: FileName, len: u64) -> io::Result<()> {
        let mut files = held(&self.files);
        if files.contains_key(&file) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if used(&files) + len > *held(&self.capacity) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        files.insert(file, vec![0; usize::try_from(len).map_err(io::Error::other)?]);
        Ok(())
    }
}

fn used(files: &Image) -> u64 {
    files.values().map(|bytes| bytes.len() as u64).sum()
}

fn missing(file: &FileName) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{file} does not exist"))
}

impl Disk for MemoryDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        let files = held(&self.files);
        let inside = files.iter().filter(|(file, _)| file.folder() == folder);
        Ok(inside.map(|(file, bytes)| (file.clone(), bytes.len() as u64)).collect())
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let files = held(&self.files);
        let bytes = files.get(file).ok_or_else(|| missing(file))?;
        let end = bytes.len().min(usize::try_from(offset).map_err(io::Error::other)?);
        let from = &bytes[end..];
        if from.len() < into.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        into.copy_from_slice(&from[..into.len()]);
        Ok(())
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        match op.computed() {
            DiskOp::Create { file, len } => self.create(file, len)?,
            DiskOp::Write { file, parts, sync: _ } => {
                let mut files = held(&self.files);
                let wanted: u64 = parts.iter().map(|(_, part)| part.len() as u64).sum();
                if self.overwrites_elsewhere && used(&files) + wanted > *held(&self.capacity) {
                    return Err(NoRoom::error(io::ErrorKind::StorageFull.into(), file, parts));
                }
                let bytes = files.get_mut(&file).ok_or_else(|| missing(&file))?;
                for (offset, part) in &parts {
                    let start = usize::try_from(*offset).map_err(io::Error::other)?;
                    assert!(start % BLOCK == 0 && part.len() % BLOCK == 0, "parts are aligned");
                    if bytes.len() < start + part.len() {
                        bytes.resize(start + part.len(), 0);
                    }
                    bytes[start..start + part.len()].copy_from_slice(part);
                }
                let buffers = parts.into_iter().map(|(_, buffer)| buffer).collect();
                return Ok(Done { buffers, ..Done::default() });
            }
            DiskOp::Rename { from, to } => {
                let mut files = held(&self.files);
                let bytes = files.remove(&from).ok_or_else(|| missing(&from))?;
                files.insert(to, bytes);
            }
            DiskOp::Remove { file } => {
                held(&self.files).remove(&file);
            }
            DiskOp::Read { file, offset, len } => {
                return Ok(Done { data: read_bytes(self, &file, offset, len)?, ..Done::default() });
            }
            DiskOp::Finished(result) => result?,
            DiskOp::Compute(_) => unreachable!("it is made"),
        }
        Ok(Done::default())
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let total = *held(&self.capacity);
        Ok(DiskSpace { free: total.saturating_sub(used(&held(&self.files))), total })
    }

    fn overwrites_need_room(&self) -> bool {
        self.overwrites_elsewhere
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_disk_conforms() {
        crate::test_aids::conformance(&MemoryDisk::new());
    }
}
