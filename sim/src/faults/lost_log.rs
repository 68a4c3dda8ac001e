//! D2: a member that has lost files of its log, or the end of one, refuses to start, or still has
//! every entry that its clients may have been told about, or votes as if it had them. It never
//! starts in an earlier term than that of its last vote.
//!
//! After some crashes, a copy of the member's disk is damaged and started. The run goes on with the
//! real disk. So this check needs no peers with good copies, and may remove the whole log.
//!
//! The loss of whole files must always be noticed. The loss of an end must be noticed for entries
//! older than a second. That time counts only while the member could write: it was not paused,
//! and its disk was neither slow nor full.
//!
//! Worked example: m1 has published the state after entry 40, and crashes. The copy of its disk
//! loses the file that was written last. A start with the entries up to 37 breaks the law.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use holdfast_core::id::Index;
use holdfast_core::support::rng::Rng;
use holdfast_member::driver::recovery::{Booted, boot};
use holdfast_storage::disk::{BLOCK, Buffer, Disk, DiskOp};

use super::bad_disk::places::witness;
use crate::cluster::Cluster;
use crate::cluster::shown_entries::{ShownEntries, is_segment};
use crate::cluster::slot::panic_message;
use crate::context::Context;
use crate::hardware::disk::SimDisk;

/// The crashes after which a copy is damaged, in percent.
const DAMAGED_PERCENT: u64 = 20;

/// Perhaps starts a damaged copy of the disk of a member that has just crashed.
pub(super) fn start_with_lost_log(member: usize, cluster: &mut Cluster, cx: &mut Context) {
    let slot = &mut cluster[member];
    let shown = std::mem::take(&mut slot.shown);
    let mut rng = slot.rng.fork(slot.process_number);
    if !rng.chance(DAMAGED_PERCENT) || !shown.had_room || slot.is_damaged {
        return;
    }
    if !slot.disk.is_whole(&witness()) {
        return;
    }
    let copy = slot.disk.copied(rng.fork(0));
    copy.set_capacity(u64::MAX / 2);
    let Some((what, needed)) = damage(&copy, &shown, &mut rng) else { return };
    let (config, now) = (slot.config(&cx.config, &cx.genesis), slot.clock.read(cx.now()));
    cx.counts.logs_damaged += 1;
    match catch_unwind(AssertUnwindSafe(|| boot(Arc::new(copy), &config, now))) {
        Ok(Ok(booted)) if promised(&booted) < needed => {
            let last = booted.wal.last().index;
            let starts = format!("member {member} starts with the entries up to {last}");
            cx.broke("D2", format!("{what}, and {starts}; it has shown {needed}"));
        }
        Ok(Ok(booted)) if booted.node.status().term < shown.voted_in => {
            let starts = format!("member {member} starts in {}", booted.node.status().term);
            cx.broke("D2", format!("{what}, and {starts}; it has voted in {}", shown.voted_in));
        }
        Ok(_) => {}
        Err(panic) => {
            cx.broke(
                "P0",
                format!("{what}, and member {member} panics: {}", panic_message(&*panic)),
            );
        }
    }
}

/// The last entry that the member has, or for which it votes as if it had it.
fn promised(booted: &Booted) -> Index {
    booted.wal.last().index.max(booted.node.virtual_tail().map_or(Index(0), |tail| tail.index))
}

/// Damages the log. Returns what has happened, and the entry whose loss must be noticed.
fn damage(disk: &SimDisk, shown: &ShownEntries, rng: &mut Rng) -> Option<(String, Index)> {
    let files = disk.list("wal").expect("the copy works");
    let segments: Vec<_> = files.iter().filter(|(file, _)| is_segment(file)).collect();
    let any = segments.get(rng.below(segments.len().max(1) as u64) as usize);
    let written = segments.iter().find(|(file, _)| Some(file) == shown.written.as_ref());
    let (file, len) = written.filter(|_| rng.chance(75)).or(any)?;
    let perform = |op| drop(disk.perform(op).expect("the copy works"));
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
