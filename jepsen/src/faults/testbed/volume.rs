//! A real file system that can be slow, or lose its power. It lies on a loop device over the disk of
//! `write_cache.rs`. This needs root, FUSE, and the `mkfs` of the file system.
//!
//! Worked example: `cut`, kill the member, and `restart`. The folder then has what the file system
//! has recovered from the sectors that the disk has kept.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::ValueEnum;
use fuser::BackgroundSession;

use super::write_cache::{BYTES, Device};
use super::{mounts, on_own_thread};
use crate::dice::Dice;
use crate::faults::kinds::name;
use crate::faults::programs::output;
use crate::harness::at;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
}

impl FileSystem {
    /// Checks that this machine can make and mount a volume in `folder`.
    pub(crate) fn probe(self, folder: &Path) -> Result<(), String> {
        let made = on_own_thread(|| {
            mounts::enter()?;
            Volume::new(self, &folder.join(name(&self)), Dice::new(0)).map(drop)
        });
        let name = name(&self);
        made.map_err(|cause| format!("power cuts need root, FUSE and mkfs.{name}: {cause}"))
    }
}

pub(crate) struct Volume {
    pub file_system: FileSystem,
    pub folder: PathBuf,
    /// The number of written sectors that all cuts have lost.
    pub lost_sectors: u64,
    device: Device,
    /// The thread that serves the device while the volume is mounted.
    session: Option<BackgroundSession>,
    /// Keeps the mount namespace until this process has ended. Otherwise a dying thread of this
    /// process could unmount the volume, and wait for ever for the thread that serves the device.
    keeper: Child,
    dice: Dice,
}

impl Volume {
    /// Mounts an empty file system at `folder`. The image stays beside that folder. The calling
    /// thread must have its own mount namespace.
    pub(crate) fn new(
        file_system: FileSystem,
        folder: &Path,
        dice: Dice,
    ) -> Result<Volume, String> {
        let image = folder.with_extension("image");
        let file = File::create(&image).and_then(|file| file.set_len(BYTES).map(|()| file));
        let device = Device::new(file.map_err(at(&image))?);
        fs::create_dir_all(folder)
            .and_then(|()| fs::write(folder.with_extension("device"), ""))
            .map_err(at(folder))?;
        output(Command::new(format!("mkfs.{}", name(&file_system))).arg("-q").arg(&image))?;
        let mut keeper = Command::new("sh");
        keeper.args(["-c", "trap '' HUP INT TERM; read -r line"]).stdin(Stdio::piped());
        let keeper = keeper.spawn().map_err(|cause| format!("sh does not start: {cause}"))?;
        let (folder, session) = (folder.to_owned(), None);
        let mut volume =
            Volume { file_system, folder, lost_sectors: 0, device, session, keeper, dice };
        volume.mount().map(|()| volume)
    }

    /// The number of flushes since the volume was mounted.
    pub(crate) fn flushes(&self) -> u64 {
        self.device.cache().flushes
    }

    pub(crate) fn set_flush_time(&self, time: Duration) {
        self.device.cache().flush_time = time;
    }

    /// Lets so many more flushes succeed, and cuts the power during the next one.
    pub(crate) fn cut_after(&self, flushes: u64) {
        let mut cache = self.device.cache();
        cache.flushes_max = cache.flushes + flushes;
    }

    /// Cuts the power now, unless it is cut already. The caller kills the volume's processes.
    pub(crate) fn cut(&self) {
        self.device.cache().cut();
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.device.cache().is_cut()
    }

    /// Brings the power back after a cut. No process may use the volume.
    pub(crate) fn restart(&mut self) -> Result<(), String> {
        self.unmount()?;
        let lost = self.device.cache().lose_writes(&mut self.dice);
        self.lost_sectors += lost.map_err(at(&self.folder))?;
        self.mount()
    }

    /// Makes everything on the volume durable.
    pub(crate) fn sync(&self) -> Result<(), String> {
        output(Command::new("sync").arg("--file-system").arg(&self.folder)).map(drop)
    }

    fn mount(&mut self) -> Result<(), String> {
        let [image, device] = ["image", "device"].map(|end| self.folder.with_extension(end));
        let file = File::options().read(true).write(true).open(&image).map_err(at(&image))?;
        self.device = Device::new(file);
        let session = fuser::spawn_mount(self.device.clone(), &device, &fuser::Config::default());
        self.session = Some(session.map_err(at(&device))?);
        let kind = name(&self.file_system);
        let mut mount = Command::new("mount");
        output(mount.args(["-t", &kind, "-o", "loop"]).arg(device).arg(&self.folder)).map(drop)
    }

    fn unmount(&mut self) -> Result<(), String> {
        let Some(session) = self.session.take() else { return Ok(()) };
        // io_uring closes the files of a killed process later. The session ends only after that.
        output(Command::new("umount").arg("--lazy").arg(&self.folder))?;
        session.umount_and_join().map_err(at(&self.folder))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // After a failure, the end of the namespace removes the mounts.
        drop(self.unmount());
        drop(self.keeper.wait());
    }
}
