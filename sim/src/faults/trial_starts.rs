//! Runs trial starts on copies of a crashed member's disk. Each copy gets a fault of its own.
//!
//! The run goes on with the real disk. So these faults need no peers with good copies, and may
//! remove the whole log.
//!
//! Laws:
//!  - D2: a member refuses to start, or has every entry that its clients may have been told about, or
//!    votes as if it had them. It never starts in an earlier term than that of its last vote.
//!  - D7: a start that fails does no lasting harm. The next start succeeds if the cause is gone.

mod lost_log;
mod misplaced_files;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use holdfast_core::id::{Incarnation, Index};
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{BootConfig, Booted, boot};
use holdfast_storage::disk::{Disk, DiskOp};

use super::bad_disk::places::witness;
use super::schedule::Failure;
use crate::cluster::Cluster;
use crate::cluster::shown_entries::ShownEntries;
use crate::cluster::slot::panic_message;
use crate::context::Context;
use crate::hardware::disk::SimDisk;
use crate::laws::Seen;

/// The percentage of crashes after which copies of the disk are started.
const TRIED_PERCENT: u64 = 20;
const UNLIMITED_BYTES: u64 = u64::MAX / 2;

/// Perhaps starts copies of the disk of a member that has just crashed.
pub(super) fn start_copies(member: usize, cluster: &mut Cluster, cx: &mut Context) {
    let slot = &mut cluster[member];
    let shown = std::mem::take(&mut slot.shown);
    let mut rng = slot.rng.fork(slot.process_number);
    if !rng.chance(TRIED_PERCENT) || !shown.had_room || slot.is_damaged {
        return;
    }
    if !slot.disk.is_whole(&witness()) {
        return;
    }
    let (config, now) = (slot.config(&cx.config, &cx.genesis), slot.clock.read(cx.now()));
    let mut trial = Trial { member, config, now, shown, rng, story: Vec::new(), cx };
    for fault in [Trial::lose_log, Trial::misplace_files, Trial::interrupt_first_start] {
        let copy = trial.copy(&slot.disk);
        trial.story.clear();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| fault(&mut trial, &copy))) {
            trial.broke("P0", format!("panics: {}", panic_message(&*panic)));
        }
    }
}

struct Trial<'a> {
    member: usize,
    config: BootConfig,
    now: Instant,
    shown: ShownEntries,
    rng: Rng,
    /// The faults that the present copy has had, for error messages.
    story: Vec<String>,
    cx: &'a mut Context,
}

impl Trial<'_> {
    fn interrupt_first_start(&mut self, disk: &Arc<SimDisk>) {
        wipe(disk);
        self.story.push(String::from("the disk is new"));
        self.config.force_new = false;
        self.interrupt_starts(disk);
        let Some(booted) = self.must_start(disk) else { return };
        let founders = self.config.genesis.iter().filter(|member| !member.is_learner);
        let voters = booted.engine.checkpoint().0.voters;
        if booted.engine.lacks_state() || !founders.map(|member| &member.id).eq(&voters) {
            self.broke("D7", format!("starts with an incomplete state; its voters are {voters:?}"));
        }
    }

    /// Interrupts a few starts by a power cut, a full disk or a failed write, and removes each cause.
    fn interrupt_starts(&mut self, disk: &Arc<SimDisk>) {
        for _ in 0..self.rng.between(1, 3) {
            let scale = 8 << self.rng.below(7);
            let amount = self.rng.below(scale);
            match self.rng.below(10) {
                0 => disk.set_failure(Some(Failure::Write)),
                1 => disk.set_failure(Some(Failure::Flush)),
                2 => disk.set_failure(Some(Failure::AllWritesOfState)),
                3..6 => disk.set_capacity(disk.used() + (amount << 10)),
                _ => disk.cut_after(amount),
            }
            if self.start(disk).is_err() {
                self.count("D7:interrupted");
            }
            let has_lost_power = disk.is_cut();
            let loss = if has_lost_power { disk.crash() } else { disk.kill() };
            self.config.boot_id += u128::from(has_lost_power);
            self.story.push(format!("the process ends with {loss:?}"));
            disk.set_capacity(UNLIMITED_BYTES);
            disk.set_failure(None);
        }
    }

    fn copy(&self, disk: &SimDisk) -> Arc<SimDisk> {
        let copy = disk.copied(self.rng.fork(0));
        copy.set_capacity(UNLIMITED_BYTES);
        Arc::new(copy)
    }

    fn start(&mut self, disk: &Arc<SimDisk>) -> Result<Booted, Fault> {
        self.config.incarnation = Incarnation(self.rng.next() | 1);
        self.config.engine = self.cx.config.engine_options(self.rng.next());
        let started = boot(disk.clone(), &self.config, self.now);
        for finding in disk.findings() {
            self.cx.see(&Seen::DurabilityChecked { member: self.member, finding: &finding });
        }
        match &started {
            Ok(booted) => self.story.extend(booted.notes.iter().map(|note| format!("<{note}>"))),
            Err(fault) => self.story.push(format!("a start fails with <{fault}>")),
        }
        started
    }

    /// Requires that a start succeeds once the causes of earlier failures are gone (D7).
    fn must_start(&mut self, disk: &Arc<SimDisk>) -> Option<Booted> {
        self.count("D7");
        self.start(disk).inspect_err(|_| self.broke("D7", "does not start any more".into())).ok()
    }

    /// Requires that the member has the entries up to `needed`, or votes as if it had them (D2).
    fn must_remember(&mut self, booted: &Booted, needed: Index) {
        let (last, term) = (booted.wal.last().index, booted.node.status().term);
        if last.max(booted.node.virtual_tail().map_or(last, |tail| tail.index)) < needed {
            self.broke(
                "D2",
                format!("starts with the entries up to {last}, and has shown {needed}"),
            );
        } else if term < self.shown.voted_in {
            self.broke("D2", format!("starts in {term}, and has voted in {}", self.shown.voted_in));
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.cx.counts.compared.entry(what).or_default() += 1;
    }

    fn broke(&mut self, law: &'static str, what: String) {
        self.cx.broke(law, format!("{}; member {} {what}", self.story.join("; "), self.member));
    }
}

fn wipe(disk: &SimDisk) {
    disk.files().into_iter().for_each(|(file, _)| perform(disk, DiskOp::Remove { file }));
}

fn perform(disk: &SimDisk, op: DiskOp) {
    disk.perform(op).expect("the copy works");
}
