//! A file system of its own for one member, so that its disk can fill. Mounting it needs root.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use super::at;
use crate::compare::trials::output_of;

const BYTES: u64 = 16 << 30;

/// An ext4 file system in a file. It is unmounted when it is dropped.
pub(super) struct Volume {
    folder: PathBuf,
}

impl Volume {
    /// Mounts an empty file system on `folder`. Returns `None` if this user cannot.
    pub(super) fn mount(folder: &Path) -> Option<Volume> {
        let image = folder.with_extension("image");
        fs::create_dir_all(folder).and_then(|()| File::create(&image)?.set_len(BYTES)).ok()?;
        let make = ["-q", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0"];
        output_of(Command::new("mkfs.ext4").args(make).arg(&image)).ok()?;
        output_of(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(folder)).ok()?;
        Some(Volume { folder: folder.to_owned() })
    }

    /// Fills all free space. Call this repeatedly, because the member frees some.
    pub(super) fn fill(&self) -> Result<(), String> {
        let path = self.filler();
        let file = File::options().create(true).append(true).open(&path).map_err(at(&path))?;
        let (mut len, mut step) = (file.metadata().map_err(at(&path))?.len(), BYTES);
        while step >= 4096 {
            match fallocate(&file, FallocateFlags::empty(), len, step) {
                Ok(()) => len += step,
                Err(_) => step /= 2,
            }
        }
        Ok(())
    }

    pub(super) fn free(&self) -> Result<(), String> {
        fs::remove_file(self.filler()).map_err(at(&self.folder))
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.folder.join("data")
    }

    fn filler(&self) -> PathBuf {
        self.folder.join("filler")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(what) = output_of(Command::new("umount").arg("--lazy").arg(&self.folder)) {
            eprintln!("{} stays mounted: {what}", self.folder.display());
        }
    }
}
