//! Trial starts with a log that has lost files, or the end of a file.
//!
//! The loss of whole files must always be noticed. The loss of an end must be noticed for entries
//! older than a second. That time counts only while the member could write: it was not paused,
//! its disk was neither slow nor full, and no write of its log had failed.
//!
//! Worked example: m1 has published the state after entry 40, and crashes. The copy of its disk
//! loses the file that was written last. A start with the entries up to 37 breaks D2.

use std::sync::Arc;

use holdfast_core::id::Index;
use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{BLOCK, Buffer, Disk, DiskOp};
use holdfast_storage::wal::RecoveryNote;

use super::Trial;
use crate::cluster::shown_entries::{ShownEntries, is_segment};
use crate::hardware::disk::SimDisk;

impl Trial<'_> {
    /// Damages the log. If the member can start with it, it must also start after interrupted attempts.
    pub(super) fn lose_log(&mut self, disk: &Arc<SimDisk>) {
        let Some((what, needed)) = damage(disk, &self.shown, &mut self.rng) else { return };
        self.cx.counts.logs_damaged += 1;
        self.story.push(what);
        let Ok(booted) = self.start(&self.copy(disk)) else { return };
        self.must_remember(&booted, needed);
        self.story.truncate(1);
        self.interrupt_starts(disk);
        let Some(booted) = self.must_start(disk) else { return };
        self.must_remember(&booted, needed);
        // Only a peer can replace a lost state, so a member without its state is not forced.
        if !booted.engine.lacks_state() {
            self.force_start(disk, needed, booted.wal.last().index);
        }
    }

    /// Starts with `--force-new-cluster`, which may give up lost entries but must report that. The
    /// entries up to `intact` are not lost.
    fn force_start(&mut self, disk: &Arc<SimDisk>, needed: Index, intact: Index) {
        self.story.push(String::from("the next start is forced"));
        let was_forced = std::mem::replace(&mut self.config.force_new, true);
        if let Some(booted) = self.must_start(disk) {
            let kept = booted.notes.iter().find_map(|note| match note {
                RecoveryNote::GivenUp { after } => Some(after.index),
                _ => None,
            });
            if kept.is_some() {
                self.count("D7:given-up");
            }
            self.must_remember(&booted, kept.unwrap_or(needed).max(intact));
        }
        self.config.force_new = was_forced;
    }
}

/// Damages the log. Returns a description, and the entry whose loss the member must notice.
fn damage(disk: &SimDisk, shown: &ShownEntries, rng: &mut Rng) -> Option<(String, Index)> {
    let files = disk.list("wal").expect("the copy works");
    let segments: Vec<_> = files.iter().filter(|(file, _)| is_segment(file)).collect();
    let any = segments.get(rng.below(segments.len().max(1) as u64) as usize);
    let written = segments.iter().find(|(file, _)| Some(file) == shown.written.as_ref());
    let (file, len) = written.filter(|_| rng.chance(75)).or(any)?;
    let perform = |op| super::perform(disk, op);
    let zero_from = |offset: u64| {
        let parts = vec![(offset, Buffer::from_slice(&vec![0; (len - offset) as usize]))];
        perform(DiskOp::Write { file: file.clone(), parts, sync: true });
    };
    Some(match rng.below(8) {
        0 => {
            files.iter().for_each(|(file, _)| perform(DiskOp::Remove { file: file.clone() }));
            (String::from("all files of the log are removed"), shown.newest)
        }
        1 | 2 => {
            perform(DiskOp::Remove { file: file.clone() });
            (format!("{file} is removed"), shown.newest)
        }
        3 | 4 => {
            zero_from(0);
            (format!("{file} is zeroed"), shown.newest)
        }
        _ => {
            let offset = rng.below(len / BLOCK as u64) * BLOCK as u64;
            zero_from(offset);
            (format!("{file} is zeroed from byte {offset} on"), shown.old)
        }
    })
}
