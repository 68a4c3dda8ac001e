//! Repairs the files of the durable state while the member runs.
//!
//! | damage | where the content comes from |
//! |---|---|
//! | a block of a value file | a peer, by its revisions ([`fetch`], [`answer`]); nowhere if no state can read its records ([`needed`]) |
//! | the footer of a value file, the key index, the manifest, the superblock | memory |
//!
//! A checkpoint then writes new files in place of the damaged ones. Readers and the scrubber
//! ([`scrub`]) find the damage.
//!
//! Laws:
//!  1. Each damaged place is reported once when it is found, and once when it is gone.
//!  2. A value file is rewritten only when the scrubber has read all of it, and each damaged block
//!     (gap) has a replacement (patch) that the checkpoint can scan.
//!  3. A damaged state is not offered to a peer.
//!
//! Worked example: a read fails at block 7 of a file. The block is read once more, and then a peer
//! is asked for its records. The read continues with the peer's records. The scrubber finds no
//! further damage in the file, and the next checkpoint rewrites the file with these records.

mod answer;
mod fetch;
mod needed;
mod scrub;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use holdfast_core::id::MemberId;
use holdfast_core::message::repair::{RecordsAnswer, Repair};
use holdfast_core::node::fact::Fact;
use holdfast_core::store::{Fault, Mark};
use holdfast_core::support::rng::Rng;

use crate::disk::{DiskOp, FileName, Job};
use crate::snapshot::Snapshot;
use crate::state_files::checked::StateFile;
use crate::state_files::superblock::{Pair, Superblock};
use crate::values::Values;
use crate::values::gaps::Finding;
use crate::values::sealed::Sealed;
use fetch::{Fetcher, Reread};
use scrub::Scrubber;

/// The most repair requests of peers that are served at a time. Further ones are dropped, and the
/// peers retry.
const ANSWERS_MAX: usize = 16;

/// The longest backoff, in ticks, between two requests for a checkpoint that keeps failing.
const CHECKPOINT_PAUSE_MAX: u32 = 120;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    pub places: usize,
    /// Whether some values cannot be read.
    pub lacks_values: bool,
}

pub(crate) struct Repairs {
    fetcher: Fetcher,
    scrubber: Scrubber,
    /// The damaged files of the durable state other than value files, each with the place of its damage.
    files: BTreeMap<FileName, String>,
    outcomes: Receiver<Outcome>,
    work: Work,
    answering: usize,
    /// The ticks until a checkpoint is requested again, and the length of the next backoff.
    checkpoint_pause: (u32, u32),
    /// Something has happened since the last call of [`Repairs::advance`].
    pub(crate) is_due: bool,
}

#[derive(Debug, Default)]
pub struct RepairOutput {
    /// Damage that was found or repaired, for the operator.
    pub facts: Vec<Fact>,
    pub messages: Vec<(MemberId, Repair)>,
    /// Whether previously unreadable values have become readable.
    pub has_mended: bool,
    /// Whether a checkpoint would replace damaged files.
    pub wants_checkpoint: bool,
}

/// Collects the output and the disk operations of the fetcher and the scrubber.
pub(crate) struct Work {
    out: RepairOutput,
    jobs: Vec<DiskOp>,
    results: Sender<Outcome>,
}

enum Outcome {
    Answered(MemberId, u64, RecordsAnswer),
    Reread(u64, Reread),
    Searched(Box<needed::Search>, Result<bool, Fault>),
    Scrubbed(Box<scrub::Reading>),
    /// The superblock with this sequence was read, and perhaps found damaged.
    Superblock(u64, Option<Fault>),
}

/// The engine's state as the repairs see it.
pub(crate) struct Context<'a> {
    /// The published state. It has no keys if the state is lost.
    pub(crate) state: &'a Snapshot,
    /// The values that peers may fetch, and the position and revisions of their state.
    pub(crate) served: (&'a Values, Mark),
    pub(crate) files: &'a [StateFile],
    pub(crate) superblock: (&'a Superblock, Pair),
}

impl Work {
    /// Runs `job` on a thread of the disk.
    fn run(&mut self, job: impl FnOnce() -> Outcome + Send + 'static) {
        let results = self.results.clone();
        self.jobs.push(DiskOp::Compute(Job::new(move || {
            // The send fails only if the engine is gone.
            drop(results.send(job()));
            DiskOp::Finished(Ok(()))
        })));
    }

    fn damaged(&mut self, Fault { place, cause, .. }: Fault) {
        self.out.facts.push(Fact::Damaged { place, cause });
    }

    fn repaired(&mut self, place: String, how: impl Into<String>) {
        self.out.facts.push(Fact::Repaired { place, how: how.into() });
    }
}

impl Repairs {
    /// Request ids are drawn from `numbers`, so that they differ from those before a restart.
    pub(crate) fn new(numbers: Rng) -> Repairs {
        let (results, outcomes) = channel();
        Repairs {
            fetcher: Fetcher::new(numbers),
            scrubber: Scrubber::default(),
            files: BTreeMap::new(),
            outcomes,
            work: Work { out: RepairOutput::default(), jobs: Vec::new(), results },
            answering: 0,
            checkpoint_pause: (0, 1),
            is_due: false,
        }
    }

    pub(crate) fn set_peers(&mut self, peers: Vec<MemberId>) {
        self.fetcher.set_peers(peers);
        self.is_due |= !self.fetcher.is_idle();
    }

    /// Reports damage that is repaired already.
    pub(crate) fn report(&mut self, fault: Fault, how: &str) {
        self.work.damaged(fault.clone());
        self.work.repaired(fault.place, how);
        self.is_due = true;
    }

    /// Handles a peer's request for records, or its answer.
    pub(crate) fn message(&mut self, from: MemberId, message: Repair, context: &Context<'_>) {
        match message {
            Repair::AskRecords { number, from: first, below } if self.answering < ANSWERS_MAX => {
                self.answering += 1;
                let (values, mark) = (context.served.0.clone(), context.served.1);
                let compacted = context.superblock.0.mark.compacted;
                self.work.run(move || {
                    let answer = answer::records(&values, mark.revision, compacted, first..below);
                    Outcome::Answered(from, number, answer)
                });
            }
            Repair::Records { number, answer } => {
                self.fetcher.answered(from, number, answer, &mut self.work);
            }
            _ => {}
        }
        self.is_due = true;
    }

    /// Call this at each tick of the engine.
    pub(crate) fn tick(&mut self) {
        self.fetcher.tick();
        self.checkpoint_pause.0 = self.checkpoint_pause.0.saturating_sub(1);
        self.is_due |= !self.fetcher.is_idle() || !self.files.is_empty();
    }

    pub(crate) fn begin_scrub(&mut self, context: &Context<'_>) {
        self.scrubber.begin(context, &mut self.work);
        self.is_due = true;
    }

    /// Lets the scrubber read `bytes` bytes. Once its pass is over, returns the total bytes of the pass.
    pub(crate) fn allow_scrub(&mut self, bytes: u64) -> Option<u64> {
        self.is_due = true;
        self.scrubber.allow(bytes)
    }

    /// Handles newly found damage and completed jobs, and starts further work. Returns the disk
    /// operations.
    pub(crate) fn advance(&mut self, context: &Context<'_>) -> (RepairOutput, Vec<DiskOp>) {
        self.is_due = false;
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.take(outcome, context);
        }
        let mut blocks = Vec::new();
        for finding in context.state.values().source.findings.take() {
            match finding {
                Finding::Block(file, number) => blocks.push((file, number)),
                Finding::File(file, fault) => self.note_file(file, fault),
            }
        }
        self.fetcher.add(blocks, &mut self.work);
        let is_used = |name: &FileName| context.files.iter().any(|file| file.file().name == *name);
        let replaced =
            self.files.extract_if(.., |name, _| *name != Superblock::file() && !is_used(name));
        replaced.for_each(|(_, place)| self.work.repaired(place, "another file has replaced it"));
        let places = self.fetcher.damage().places;
        self.fetcher.advance(context, &mut self.work);
        if self.fetcher.damage().places < places {
            // A checkpoint has replaced a damaged file, so reset the backoff for the next one.
            self.checkpoint_pause = (0, 1);
        }
        self.scrubber.advance(self.fetcher.files_to_examine(), context, &mut self.work);
        let is_ready = !self.files.is_empty() || self.file_to_rewrite(context.state).is_some();
        self.checkpoint_pause = match self.checkpoint_pause {
            _ if !is_ready => (0, 1),
            (0, pause) => {
                self.work.out.wants_checkpoint = true;
                (pause, (pause * 2).min(CHECKPOINT_PAUSE_MAX))
            }
            waiting => waiting,
        };
        (std::mem::take(&mut self.work.out), std::mem::take(&mut self.work.jobs))
    }

    fn take(&mut self, outcome: Outcome, context: &Context<'_>) {
        match outcome {
            Outcome::Answered(to, number, answer) => {
                self.answering -= 1;
                self.work.out.messages.push((to, Repair::Records { number, answer }));
            }
            Outcome::Reread(number, read) => self.fetcher.reread(number, read, &mut self.work),
            Outcome::Searched(search, result) => {
                self.fetcher.searched(search, &result, &mut self.work)
            }
            Outcome::Scrubbed(reading) => self.scrubber.read(reading),
            // Ignore a fault for an older superblock: a newer one may have overwritten it during
            // the read.
            Outcome::Superblock(sequence, fault) => {
                if let Some(fault) = fault.filter(|_| sequence == context.superblock.0.sequence) {
                    self.note_file(Superblock::file(), fault);
                }
            }
        }
    }

    /// Records damage in a file other than a value file.
    pub(crate) fn note_file(&mut self, file: FileName, fault: Fault) {
        if let std::collections::btree_map::Entry::Vacant(unknown) = self.files.entry(file) {
            unknown.insert(fault.place.clone());
            self.work.damaged(fault);
            self.is_due = true;
        }
    }

    /// Whether `file` is known to be damaged. This does not cover value files.
    pub(crate) fn is_damaged(&self, file: &FileName) -> bool {
        self.files.contains_key(file)
    }

    /// Call this when a checkpoint or a snapshot is durable. `is_new` tells which damaged files it
    /// has replaced by new files of the same name.
    pub(crate) fn saved(&mut self, is_new: impl Fn(&FileName) -> bool) {
        let replaced = self.files.extract_if(.., |name, _| is_new(name));
        replaced.for_each(|(_, place)| self.work.repaired(place, "another file has replaced it"));
        self.is_due |=
            !self.fetcher.is_idle() || !self.files.is_empty() || !self.work.out.facts.is_empty();
    }

    /// A damaged value file that is ready to be rewritten: fully scrubbed, and with all damaged
    /// blocks patched (law 2).
    pub(crate) fn file_to_rewrite(&self, state: &Snapshot) -> Option<Arc<Sealed>> {
        if self.fetcher.is_idle() {
            return None;
        }
        let floor = state.floor();
        let is_ready = |file: &&Arc<Sealed>| {
            self.scrubber.has_examined(&file.file.name)
                && !file.gaps.is_empty()
                && file.gaps.each(|number, gap| file.is_patched(number, gap, floor))
        };
        state.values().sealed.iter().find(is_ready).cloned()
    }

    pub(crate) fn damage(&self) -> Damage {
        let Damage { places, lacks_values } = self.fetcher.damage();
        Damage { places: places + self.files.len(), lacks_values }
    }
}
