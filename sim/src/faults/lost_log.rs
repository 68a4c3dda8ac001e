//! D2: a member that has lost files of its log, or the end of one, refuses to start, or still has
//! every entry that its clients may have been told about.
//!
//! After some crashes, a copy of the member's disk is damaged and started. The run goes on with the
//! real disk, because a member that refuses to start cannot repair itself.
//!
//! The loss of whole files must always be noticed. The loss of an end must be noticed for entries
//! older than [`UNPROVEN`]. That time counts only while the member could write: it was not paused,
//! and its disk was neither slow nor full.
//!
//! Worked example: m1 has published the state after entry 40, and crashes. The copy of its disk
//! loses the file that was written last. A start with the entries up to 37 breaks the law.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::id::Index;
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::boot;
use holdfast_storage::disk::{BLOCK, Buffer, Disk, DiskOp, FileName};

use crate::cluster::member::panic_message;
use crate::hardware::clock::Moment;
use crate::hardware::disk::SimDisk;
use crate::world::World;

/// The age of the oldest entry whose loss may stay unnoticed.
const UNPROVEN: Duration = Duration::from_secs(1);
/// The longest write of a disk that does not count as slow.
const PROMPT: Duration = Duration::from_millis(100);
/// The crashes after which a copy is damaged, in percent.
const DAMAGED_PERCENT: u64 = 20;

/// The entries that one process of a member has shown to clients.
#[derive(Debug, Default)]
pub(crate) struct ShownEntries {
    newest: Index,
    /// The newest entry that is older than [`UNPROVEN`].
    old: Index,
    /// An entry that is becoming old, and the time on the member's clock since which it does.
    ageing: Option<(Index, Instant)>,
    /// The member cannot write promptly before this time.
    hindered_until: Moment,
    /// The segment that was written last.
    written: Option<FileName>,
    /// Whether the disk has had room. A process that starts on a full disk cannot write anything.
    had_room: bool,
}

impl ShownEntries {
    pub(crate) fn published(&mut self, state: &dyn View) {
        self.newest = state.mark().applied.index;
    }

    /// The log has begun an operation that takes this long.
    pub(crate) fn began(&mut self, now: Moment, file: Option<FileName>, takes: Duration) {
        if takes > PROMPT {
            self.hindered(now.after(takes));
        }
        if let Some(file) = file.filter(is_segment) {
            self.written = Some(file);
        }
    }

    /// A disk operation has found the disk full. The log repeats it within a second.
    pub(crate) fn refused(&mut self, now: Moment) {
        self.hindered(now.after(UNPROVEN));
    }

    pub(crate) fn hindered(&mut self, until: Moment) {
        self.hindered_until = self.hindered_until.max(until);
        self.ageing = None;
    }

    /// The member has had a turn, at the time `own` of its clock.
    pub(crate) fn turned(&mut self, now: Moment, own: Instant, has_room: bool) {
        self.had_room |= has_room;
        if let Some((index, _)) = self.ageing.take_if(|(_, since)| own >= *since + UNPROVEN) {
            self.old = index;
        }
        if now > self.hindered_until {
            self.ageing.get_or_insert((self.newest, own));
        }
    }
}

fn is_segment(file: &FileName) -> bool {
    file.name().ends_with(".seg")
}

impl World {
    /// Perhaps starts a damaged copy of the disk of a member that has just crashed.
    pub(crate) fn start_with_lost_log(&mut self, member: usize) {
        let slot = &mut self.members[member];
        let shown = std::mem::take(&mut slot.shown);
        let mut rng = slot.rng.fork(slot.process_number);
        if !rng.chance(DAMAGED_PERCENT) || !shown.had_room {
            return;
        }
        let copy = slot.disk.copied(rng.fork(0));
        copy.set_capacity(u64::MAX / 2);
        let Some((what, needed)) = damage(&copy, &shown, &mut rng) else { return };
        let (config, now) = (slot.config(&self.swarm, &self.genesis), slot.clock.read(self.now));
        self.counts.logs_damaged += 1;
        match catch_unwind(AssertUnwindSafe(|| boot(Arc::new(copy), &config, now))) {
            Ok(Ok(booted)) if booted.wal.last().index < needed => {
                let last = booted.wal.last().index;
                let starts = format!("member {member} starts with the entries up to {last}");
                self.broke("D2", format!("{what}, and {starts}; it has shown {needed}"));
            }
            Ok(_) => {}
            Err(panic) => {
                self.broke(
                    "P0",
                    format!("{what}, and member {member} panics: {}", panic_message(&*panic)),
                );
            }
        }
    }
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
