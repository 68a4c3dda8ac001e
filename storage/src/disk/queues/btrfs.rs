//! A test of the log on a full btrfs, which never overwrites in place.
//!
//! It confirms the assumptions of the simulated disks. It needs the permission to mount, and
//! mkfs.btrfs. Without them the test reports that it was skipped. Left out: the storage engine.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_core::id::Position;

use super::{QUEUES, commit, identity, open};
use crate::disk::Disk;
use crate::test_aids::skipped;
use crate::wal::{Wal, WalOptions};

/// The longest time that the file system may take to free space.
const PATIENCE: Duration = Duration::from_secs(60);

/// A small btrfs in a file. It is unmounted when this is dropped.
struct Btrfs(PathBuf);

impl Btrfs {
    fn mount(scratch: &Path) -> Result<Btrfs, String> {
        let (image, at) = (scratch.join("image"), scratch.join("mounted"));
        let made = File::create(&image).and_then(|file| file.set_len(300 << 20));
        made.and_then(|()| fs::create_dir(&at)).map_err(|error| error.to_string())?;
        run(Command::new("mkfs.btrfs").arg("-q").arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&at))?;
        Ok(Btrfs(at))
    }

    /// Writes until nothing more fits.
    fn fill(&self) {
        let mut file = File::create(self.0.join("filler")).expect("an empty file fits");
        for size in [1 << 20, 64 << 10, 4 << 10] {
            while file.write_all(&vec![7; size]).and_then(|()| file.sync_data()).is_ok() {}
        }
    }
}

impl Drop for Btrfs {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("-l").arg(&self.0).output());
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ")),
        Err(error) => Err(format!("{}: {error}", command.get_program().display())),
    }
}

#[test]
fn a_log_survives_a_full_btrfs_and_can_be_opened_on_it() {
    for (kind, make) in QUEUES {
        let scratch = tempfile::tempdir().expect("a folder");
        let mounted = match Btrfs::mount(scratch.path()) {
            Ok(mounted) => mounted,
            Err(cause) => return skipped(format!("no btrfs can be mounted here: {cause}")),
        };
        let (dir, options) = (mounted.0.join("member"), WalOptions::default());
        let options = WalOptions { segment_bytes: 8 << 20, reserve_bytes: 4 << 20, ..options };
        let reserve = dir.join("wal/reserve");
        {
            let disk = open(&dir);
            assert!(disk.overwrites_need_room());
            let mut wal = Wal::create(&*disk, identity(1), options).expect("there is room");
            let Some(queue) = make(disk) else { continue };
            commit(&mut wal, &*queue, 3_000);
            assert!(reserve.exists());
            mounted.fill();
            (0..200).for_each(|_| commit(&mut wal, &*queue, 3_000));
            assert!(wal.is_full() && !reserve.exists(), "{kind}: the reserve has made room");
        }
        let disk = open(&dir);
        let recovered = Wal::recover(&*disk, identity(2), options, Position::default());
        let (mut wal, log) = recovered.expect("it starts on the full disk");
        assert_eq!(log.entries.len(), 201, "{kind}");
        assert!(wal.is_full());
        fs::remove_file(mounted.0.join("filler")).expect("it can be removed");
        let (mut ops, began) = (Vec::new(), Instant::now());
        while wal.is_full() {
            // The file system takes a moment to free the space.
            assert!(began.elapsed() < PATIENCE, "{kind}: there is still no room");
            wal.retry(&mut ops);
            while let Some((token, op)) = ops.pop() {
                wal.completed(token.number, disk.perform(op), &mut ops).expect("it works");
            }
        }
        assert!(reserve.exists());
    }
}
