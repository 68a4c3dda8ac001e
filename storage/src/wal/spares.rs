//! Keeps *spares*: preallocated segment files that are ready for the log. Makes new ones before
//! they are needed.
//!
//! A spare is made when the room left in the current segment falls to half that of a new one,
//! unless a checkpoint has freed an old segment by then. So under a steady load files are reused,
//! and none has to be zeroed. The second file of a log is made at once, so that the log can
//! alternate between two files on a full disk.
//!
//! The first files are small, so that a quiet member takes little space. The *usual* length doubles with
//! each new segment while it is less than the writes of ten seconds, or than a 32nd of the log. So zeroing
//! keeps up with the writers, and a long log has few files.
//!
//! The usual length never shrinks. Otherwise it would shrink when a full disk stops the writers,
//! and the disk would seem to have room again at each smaller length.
//!
//! A file is made under a temporary name, and renamed when its zeros are durable. So a `.seg` file
//! that is too short has been damaged. A full disk stops the making of files, not the log. The log
//! tries again when something has happened that may have freed space. Left out: the decision when a
//! segment is needed.
//!
//! Laws:
//!  1. One file is made at a time.
//!  2. At most [`READY_MAX`] files wait.
//!  3. No number is used for two files.
//!
//! Worked example: `Create 2.new → Rename 2.new 2.seg → ready`. Later the log takes the file as its
//! second segment.

use super::WalOptions;
use super::segment::{Geometry, file_name, new_name};
use crate::disk::DiskOp;

/// The largest number of spares. Old segments beyond it are removed.
pub(crate) const READY_MAX: usize = 2;

/// Written bytes are counted over this many calls of [`Spares::tick`].
const COUNTED_PERIODS: u32 = 20;

/// A segment file that is ready for the log, or is being prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Spare {
    /// The number in its name.
    pub sequence: u64,
    pub geometry: Geometry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Create,
    Rename,
}

#[derive(Debug)]
pub(super) struct Spares {
    /// The layout of new files. Its length is the usual length, which grows with the load.
    geometry: Geometry,
    /// The limit up to which the usual length grows.
    len_max: u64,
    /// The bytes of the batches written in the last `periods` ticks. `None` before the first tick,
    /// so that a rebuilt log, which gets all its entries at once, does not count as load.
    written_bytes: Option<u64>,
    periods: u32,
    next_sequence: u64,
    ready: Vec<Spare>,
    making: Option<(Spare, Step)>,
    /// Whether the last attempt to create a spare failed because the disk was full.
    full: bool,
}

impl Spares {
    /// No spares. New files are numbered from `next_sequence`.
    pub(super) fn new(options: &WalOptions, next_sequence: u64) -> Spares {
        let first = options.first_segment_bytes.min(options.segment_bytes);
        Spares {
            geometry: Geometry::of(first).expect("the options were checked"),
            len_max: options.segment_bytes,
            written_bytes: None,
            periods: 0,
            next_sequence,
            ready: Vec::new(),
            making: None,
            full: false,
        }
    }

    /// Doubles the length of new files until it reaches `len` or `len_max`.
    pub(crate) fn grow_to(&mut self, len: u64) {
        let len_max = self.len_max;
        while self.geometry.len < len.min(len_max) {
            let doubled = Geometry::of(len_max.min(2 * self.geometry.len));
            self.geometry = doubled.expect("the options were checked");
        }
    }

    /// Call this when the log has begun a segment of `len` bytes. `log_bytes` is the size of the
    /// log including that segment.
    pub(super) fn entered(&mut self, len: u64, log_bytes: u64) {
        let wanted = self.written_bytes.unwrap_or(0).max(log_bytes / 32);
        self.grow_to(wanted.min(2 * len));
    }

    pub(crate) fn count_batch(&mut self, bytes: u64) {
        self.written_bytes = self.written_bytes.map(|written| written + bytes);
    }

    /// Call this every half second.
    pub(super) fn tick(&mut self) {
        if self.periods == 0 {
            self.written_bytes = Some(0);
        }
        self.periods = (self.periods + 1) % COUNTED_PERIODS;
    }

    /// Takes a spare that has room for a batch of `bytes` bytes.
    pub(super) fn take(&mut self, bytes: u64) -> Option<Spare> {
        let at = self.ready.iter().position(|spare| spare.geometry.room() >= bytes)?;
        Some(self.ready.remove(at))
    }

    /// Whether a file of this layout can become a spare.
    pub(super) fn accepts(&self, geometry: Geometry) -> bool {
        geometry.len <= self.len_max && self.ready.len() < READY_MAX
    }

    /// Whether `len` is the current length of new files, or one that they may still grow to.
    pub(super) fn is_usual(&self, len: u64) -> bool {
        (self.geometry.len..=self.len_max).contains(&len)
    }

    /// A lower bound for the bytes that are freed by purging segments of these lengths, in this order.
    pub(crate) fn freed_by(&self, lengths: impl Iterator<Item = u64>) -> u64 {
        let mut wanted = READY_MAX.saturating_sub(self.ready.len());
        let is_removed = |len: &u64| {
            let is_kept = wanted > 0 && *len <= self.len_max;
            wanted -= usize::from(is_kept);
            !is_kept
        };
        lengths.filter(is_removed).sum()
    }

    pub(super) fn add(&mut self, spare: Spare) {
        self.ready.push(spare);
    }

    pub(super) fn ready(&self) -> &[Spare] {
        &self.ready
    }

    /// Forgets a spare. Returns whether it was one.
    pub(super) fn remove(&mut self, sequence: u64) -> bool {
        self.ready.extract_if(.., |spare| spare.sequence == sequence).count() > 0
    }

    /// The size of the largest batch that fits into a usual segment, in bytes.
    pub(super) fn room(&self) -> u64 {
        self.geometry.room()
    }

    pub(super) fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether no spare is ready, and none is being made.
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.making.is_none()
    }

    /// Begins to make a file for a batch of `bytes`, unless one is being made or the disk is full.
    pub(super) fn make(&mut self, bytes: u64) -> Option<DiskOp> {
        if self.full || self.making.is_some() {
            return None;
        }
        let usual = self.geometry.room() >= bytes;
        let geometry = if usual { self.geometry } else { Geometry::holding(bytes) };
        let spare = Spare { sequence: self.next_sequence, geometry };
        self.next_sequence += 1;
        self.making = Some((spare, Step::Create));
        Some(DiskOp::Create { file: new_name(spare.sequence), len: geometry.len })
    }

    /// Handles a completed step in creating a spare. Returns the next step, or `None` when the
    /// spare is ready.
    pub(super) fn made(&mut self) -> Option<DiskOp> {
        let (spare, step) = self.making.take().expect("an order was out");
        match step {
            Step::Create => {
                self.making = Some((spare, Step::Rename));
                let (from, to) = (new_name(spare.sequence), file_name(spare.sequence));
                Some(DiskOp::Rename { from, to })
            }
            Step::Rename => {
                self.ready.push(spare);
                None
            }
        }
    }

    pub(crate) fn is_renaming(&self) -> bool {
        matches!(self.making, Some((_, Step::Rename)))
    }

    /// Forgets the file that is being made. Returns the size of the largest batch that would have
    /// fitted into it.
    pub(super) fn abandon(&mut self) -> u64 {
        self.making.take().expect("an order was out").0.geometry.room()
    }

    /// Handles a full disk. Returns the operation that removes the partly made file.
    pub(crate) fn fail_full(&mut self) -> DiskOp {
        let (spare, _) = self.making.take().expect("an order was out");
        self.full = true;
        DiskOp::Remove { file: new_name(spare.sequence) }
    }

    pub(super) fn retry(&mut self) {
        self.full = false;
    }
}
