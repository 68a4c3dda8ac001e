//! Computes the hash of each compaction in the background. HashKV returns that hash at the revision
//! of the compaction. Members compare it if the feature gate CompactHashCheck is on.
//!
//! Laws:
//!  1. A hash is computed from the state that published the compaction, before any record was
//!     removed, and with the previous compacted revision. So all members compute the same hash,
//!     however far they have carried out the compaction.
//!  2. The edge's thread reads nothing for these hashes. The readers get one slice (a few pieces of
//!     the work) at a time, oldest compaction first. A pause follows each slice, so the hashes take
//!     a quarter of the time.
//!  3. A call does not wait for these slices. It computes an unfinished hash itself, from the same
//!     state.
//!  4. A kept state pins its files and its index. So at most [`CompactionHashes::MAX`] hashes are
//!     unfinished. A hash is given up [`GRACE`] after a later compaction, an installed snapshot or
//!     the alarm NOSPACE, unless the members compare these hashes.
//!
//! Price: each compaction is followed by a read of all records up to its revision, and the disk
//! gets the compacted files back only after that.
//!
//! Worked example: a compaction to r30 is published, and a client asks for the hash at r30 at once.
//! The call reads the kept state. A second later the slices are done, and the state is dropped.
//! From then on the remembered hash is the answer.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::api::response::AlarmKind;
use holdfast_core::id::Revision;
use holdfast_core::inspector::{CompactionHashes, UnfinishedHash};
use holdfast_core::machine;
use holdfast_core::mvcc::{Budget, ReadError};
use holdfast_core::time::Instant;
use holdfast_storage::snapshot::Snapshot;
use tracing::warn;

/// The unfinished hashes of a member's compactions. Only the first edge has any.
#[derive(Debug)]
pub(in crate::edge) struct CompactionHasher {
    shared: CompactionHashes,
    are_compared: bool,
    /// Oldest first.
    jobs: VecDeque<Job>,
    /// When the current slice of a hash was submitted to the readers.
    submitted: Option<Instant>,
    /// The end of the pause after the previous slice.
    resume_at: Instant,
}

#[derive(Debug)]
struct Job {
    revision: Revision,
    /// `None` while the readers work on the hash.
    hash: Option<UnfinishedHash>,
    give_up_at: Instant,
}

/// A run of pieces of a hash, which the readers compute without a pause.
#[derive(Debug)]
pub(in crate::edge) struct HashSlice {
    hash: UnfinishedHash,
    pieces_left: usize,
    /// Whether the hash is complete.
    outcome: Result<bool, ReadError>,
}

impl CompactionHasher {
    pub(crate) fn new(shared: CompactionHashes, are_compared: bool) -> CompactionHasher {
        let (jobs, resume_at) = (VecDeque::new(), Instant(0));
        CompactionHasher { shared, are_compared, jobs, submitted: None, resume_at }
    }

    /// Starts hashing for a compaction from `before` to `revision`. `state` was published with it.
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        state: Snapshot,
        revision: Revision,
        before: Revision,
    ) {
        self.limit(now);
        if self.jobs.len() == CompactionHashes::MAX {
            self.jobs.pop_front();
        }
        let hash = Some(self.shared.begin(Box::new(state), revision, before));
        self.jobs.push_back(Job { revision, hash, give_up_at: Instant::NEVER });
    }

    pub(crate) fn deadline(&self) -> Instant {
        match self.jobs.is_empty() || self.submitted.is_some() {
            true => Instant::NEVER,
            false => self.resume_at,
        }
    }

    /// The next slice of a hash for the readers, if one is due.
    pub(crate) fn next_slice(&mut self, now: Instant, newest: &Snapshot) -> Option<Box<HashSlice>> {
        if now < self.deadline() {
            return None;
        }
        if machine::alarms(newest).iter().any(|alarm| alarm.kind == AlarmKind::NoSpace) {
            self.limit(now);
        }
        self.jobs.retain(|job| now < job.give_up_at);
        let hash = self.jobs.front_mut()?.hash.take()?;
        self.submitted = Some(now);
        Some(Box::new(HashSlice { hash, pieces_left: SLICE_PIECES, outcome: Ok(false) }))
    }

    /// Takes back a slice that the readers have computed.
    pub(crate) fn returned(&mut self, now: Instant, slice: HashSlice) {
        let took = self.submitted.take().map_or(Duration::ZERO, |submitted| now.since(submitted));
        self.resume_at = now + (took * PAUSE_FACTOR).min(PAUSE_MAX);
        // A further compaction may have displaced the job.
        let Some(job) = self.jobs.front_mut().filter(|job| job.hash.is_none()) else { return };
        match slice.outcome {
            Ok(false) => return job.hash = Some(slice.hash),
            Ok(true) => self.shared.remember_both(&slice.hash),
            Err(_) => warn!(revision = job.revision.0, "a compaction's hash cannot be made"),
        }
        self.jobs.pop_front();
    }

    /// Gives all unfinished hashes a deadline, unless the members compare these hashes (law 4).
    pub(crate) fn limit(&mut self, now: Instant) {
        if !self.are_compared {
            self.jobs.iter_mut().for_each(|job| job.give_up_at = job.give_up_at.min(now + GRACE));
        }
    }
}

impl HashSlice {
    /// Does one piece. Returns true when the slice has ended.
    pub(crate) fn step(&mut self, budget: &mut Budget) -> bool {
        self.outcome = self.hash.step(budget);
        self.pieces_left -= 1;
        self.pieces_left == 0 || !matches!(self.outcome, Ok(false))
    }
}

/// The number of pieces in a slice. RangeStreams wait during a slice, and each slice wakes the edge.
const SLICE_PIECES: usize = 16;

/// The pause after a slice, as a multiple of the slice's duration, and the longest pause.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The time that an unfinished hash still gets once its snapshot should be released (law 4).
const GRACE: Duration = Duration::from_secs(2);
