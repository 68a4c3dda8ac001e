//! Describes the disk that is measured, recognizes file systems in memory, and removes files from
//! the page cache.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// `f_type` of file systems that keep everything in memory: nothing on them is durable.
const TMPFS: u32 = 0x0102_1994;
const RAMFS: u32 = 0x8584_58f6;

/// Names of common file systems by `f_type`, only for the report.
const NAMES: [(u32, &str); 8] = [
    (TMPFS, "tmpfs"),
    (RAMFS, "ramfs"),
    (0x0000_ef53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683e, "btrfs"),
    (0x2fc1_2fc1, "zfs"),
    (0x794c_7630, "overlayfs"),
    (0xf2f5_2010, "f2fs"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// The name of the file system, or its `f_type` in hexadecimal.
    pub name: String,
    pub is_memory: bool,
}

impl Disk {
    /// Asks the kernel for the file system of a folder.
    ///
    /// # Errors
    /// The folder is not there.
    pub fn of(folder: &Path) -> Result<Disk, String> {
        let stat = rustix::fs::statfs(folder)
            .map_err(|error| format!("statfs {}: {error}", folder.display()))?;
        Ok(Disk::of_type(stat.f_type as u32))
    }

    fn of_type(kind: u32) -> Disk {
        let name = NAMES.iter().find(|(known, _)| *known == kind);
        let name = name.map_or_else(|| format!("{kind:#x}"), |(_, name)| (*name).to_owned());
        Disk { name, is_memory: kind == TMPFS || kind == RAMFS }
    }
}

/// Bytes that the files below a folder take on disk. Files that vanish meanwhile count as nothing.
pub(crate) fn bytes_below(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => bytes_below(&entry.path()),
        Ok(meta) => meta.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Removes the files below a folder from the page cache. Pages that a process has mapped stay.
///
/// # Errors
/// A file cannot be opened or flushed.
pub(crate) fn evict_below(folder: &Path) -> Result<(), String> {
    let evicted = each_file(folder, &mut |file| {
        file.sync_all()?; // the kernel keeps dirty pages
        Ok(rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?)
    });
    evicted.map_err(|error| format!("to evict {}: {error}", folder.display()))
}

/// The time for reading the files below a folder from the disk, one after the other.
pub(super) fn read_below(folder: &Path) -> Result<Duration, String> {
    evict_below(folder)?;
    let (begun, mut buffer) = (Instant::now(), vec![0; 1 << 20]);
    let read = each_file(folder, &mut |mut file| {
        while file.read(&mut buffer)? > 0 {}
        Ok(())
    });
    read.map(|()| begun.elapsed()).map_err(|error| format!("to read {}: {error}", folder.display()))
}

fn each_file(
    folder: &Path,
    visit: &mut dyn FnMut(fs::File) -> std::io::Result<()>,
) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            each_file(&entry.path(), visit)?;
        } else if kind.is_file() {
            visit(fs::File::open(entry.path())?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tmpfs_and_ramfs_count_as_memory_and_ext4_does_not() {
        assert!(Disk::of_type(TMPFS).is_memory && Disk::of_type(RAMFS).is_memory);
        assert!(!Disk::of_type(0xef53).is_memory);
        assert_eq!(Disk::of_type(0x1234).name, "0x1234");
        assert!(Disk::of(Path::new("/no/such/folder")).is_err());
    }

    /// `/dev/shm` is tmpfs on every system that has it.
    #[test]
    fn a_memory_file_system_is_recognized() {
        let shm = Path::new("/dev/shm");
        if shm.is_dir() {
            assert!(Disk::of(shm).expect("it is there").is_memory);
        } else {
            holdfast_storage::test_aids::skipped("there is no /dev/shm");
        }
    }
}
