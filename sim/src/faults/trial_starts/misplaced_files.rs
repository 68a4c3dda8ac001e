//! An operator moves files of a stopped member away, or puts those of another member in their place.
//! If the start is refused, the operator undoes that.
//!
//! Worked example: the folder `data` is moved away. If the start removed the log or wrote a new
//! superblock before it refused, it would break D7 (a failed start does no harm).

use std::sync::Arc;

use holdfast_core::id::MemberId;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_storage::disk::FileName;

use super::{Trial, wipe, witness};
use crate::hardware::disk::SimDisk;
use crate::hardware::disk::damage::Damage;

/// The files of a new member's state and log. `wal/end` is left out: a foreign one counts as damaged.
const OWNED: [&str; 2] = ["data/superblock", "wal/0000000000000001.seg"];

impl Trial<'_> {
    pub(super) fn misplace_files(&mut self, disk: &Arc<SimDisk>) {
        // A removed member may refuse to start even with intact files. Law R6 checks that start on
        // the real disk.
        if self.start(&self.copy(disk)).is_err() {
            return;
        }
        let (own, other) = (self.copy(disk), self.copy(disk));
        wipe(&other);
        if self.rng.chance(40) {
            self.start_stranger(&other);
        }
        let prefixes = self.draw_prefixes(disk);
        let foreign = files_with(&prefixes, &other);
        self.story = vec![format!("{prefixes:?} are replaced by another member's {foreign:?}")];
        exchange(disk, &prefixes, &own, &other);
        let started = self.start(disk);
        if started.is_ok() && foreign.iter().any(|file| OWNED.contains(&&*file.0)) {
            self.broke("D2", String::from("accepts them"));
        }
        let booted = started.ok().or_else(|| {
            self.story.push(String::from("the files are put back"));
            self.count("D7:put-back");
            exchange(disk, &prefixes, &other, &own);
            self.must_start(disk)
        });
        if let Some(booted) = booted {
            self.must_remember(&booted, self.shown.newest);
        }
    }

    /// Makes the files of a member with another id.
    fn start_stranger(&mut self, disk: &Arc<SimDisk>) {
        let member = MemberId(!self.config.member.0);
        let config = BootConfig { member, force_new: false, ..self.config.clone() };
        boot(disk.clone(), &config, self.now).expect("a first start on a good disk succeeds");
    }

    /// Draws the name prefixes of the misplaced files.
    fn draw_prefixes(&mut self, disk: &SimDisk) -> Vec<String> {
        let files = disk.files();
        let any = &files[self.rng.below(files.len() as u64) as usize].0;
        let written = self.shown.written.as_ref().unwrap_or(any);
        match self.rng.below(8) {
            0 => vec!["data/".into()],
            1 => vec!["wal/".into()],
            2 => vec!["wal/0".into()],
            3 => vec!["data/superblock".into()],
            4 => vec![witness().to_string()],
            5 => vec![witness().to_string(), written.0.to_string()],
            _ => vec![any.0.to_string()],
        }
    }
}

/// Among files with these prefixes, removes from `disk` those of `old`, and copies in those of `new`.
fn exchange(disk: &SimDisk, prefixes: &[String], old: &SimDisk, new: &SimDisk) {
    let added = files_with(prefixes, new);
    let replaced = [files_with(prefixes, old), added.clone()].concat();
    for (file, _) in disk.files().iter().filter(|(file, _)| replaced.contains(file)) {
        disk.damage(file, 0, Damage::Deleted);
    }
    disk.close_files();
    added.iter().for_each(|file| disk.put_file(file, new.content(file)));
}

fn files_with(prefixes: &[String], disk: &SimDisk) -> Vec<FileName> {
    let is_chosen = |file: &FileName| prefixes.iter().any(|prefix| file.0.starts_with(prefix));
    disk.files().into_iter().map(|(file, _)| file).filter(is_chosen).collect()
}
