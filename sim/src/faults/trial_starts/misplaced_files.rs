//! An operator moves files of a stopped member away, or puts those of another member in their place.
//! If the start is refused, the operator undoes that.
//!
//! Worked example: the folder `data` is moved away. A start that removed the log, or wrote a new
//! superblock, before it refused would break D7.

use std::sync::Arc;

use holdfast_core::id::MemberId;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_storage::disk::{DiskOp, FileName};

use super::{Trial, perform, wipe, witness};
use crate::hardware::disk::SimDisk;

impl Trial<'_> {
    pub(super) fn misplace_files(&mut self, disk: &Arc<SimDisk>) {
        // R6 judges the start of the real disk, which a removed member may refuse.
        if self.start(&self.copy(disk)).is_err() {
            return;
        }
        let (own, other) = (self.copy(disk), self.copy(disk));
        wipe(&other);
        let is_foreign = self.rng.chance(40);
        if is_foreign {
            self.start_stranger(&other);
        }
        let prefixes = self.draw_prefixes(disk);
        let fate = if is_foreign { "another member's" } else { "moved away" };
        self.story = vec![format!("the files {prefixes:?} are {fate}")];
        exchange(disk, &prefixes, (&own, &other));
        let booted = self.start(disk).ok().or_else(|| {
            self.story.push(String::from("the files are put back"));
            exchange(disk, &prefixes, (&other, &own));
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

    /// The beginnings of the names of the misplaced files.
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
            5 => vec![witness().to_string(), written.to_string()],
            _ => vec![any.to_string()],
        }
    }
}

/// Removes the files with these prefixes that `old` has, and brings in those of `new`.
fn exchange(disk: &SimDisk, prefixes: &[String], (old, new): (&SimDisk, &SimDisk)) {
    let chosen = |of: &SimDisk| {
        let is_chosen = |file: &FileName| prefixes.iter().any(|prefix| file.0.starts_with(prefix));
        of.files().into_iter().map(|(file, _)| file).filter(is_chosen)
    };
    chosen(old).chain(chosen(new)).for_each(|file| perform(disk, DiskOp::Remove { file }));
    for file in chosen(new) {
        disk.put_file(&file, new.content(&file));
    }
}
