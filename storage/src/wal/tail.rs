//! The current segment: chooses the places of new batches and of their descriptors.
//!
//! Left out: the name of the file, and the results of the writes.
//!
//! Laws:
//!  1. Each block is written once, in the data area and in the directory. A directory block is
//!     written with the batch whose descriptor fills it, or after the segment is full. So most
//!     batches are one write. Writing each descriptor together with its batch would add no evidence
//!     of durability, and would cost a fifth more CPU time for a put of a single client.
//!
//! Worked example: the descriptors of the batches 0, 4, 8 … 124 of a segment share a block, which
//! is written with batch 124. If 124 does not fit into the segment any more, [`Tail::end`] returns
//! the block.

use super::batch::HEADER;
use super::segment::{Geometry, LANES, SLOTS};
use crate::disk::BLOCK;

/// The end of the log in its current segment.
#[derive(Debug)]
pub(super) struct Tail {
    geometry: Geometry,
    at: u64,
    nth: u64,
    /// The directory blocks of the current group of descriptors.
    lanes: Vec<u8>,
}

impl Tail {
    pub(super) fn new(geometry: Geometry) -> Tail {
        Tail { geometry, at: geometry.data, nth: 0, lanes: vec![0; LANES as usize * BLOCK] }
    }

    /// Resumes a segment with this directory. It already has `nth` batches, which end at offset `at`.
    pub(super) fn resume(geometry: Geometry, at: u64, nth: u64, directory: &[u8]) -> Tail {
        let mut tail = Tail { at, nth, ..Tail::new(geometry) };
        let start = (nth / (LANES * SLOTS)) as usize * tail.lanes.len();
        if !nth.is_multiple_of(LANES * SLOTS) {
            let present = directory.get(start..).unwrap_or_default();
            let len = present.len().min(tail.lanes.len());
            tail.lanes[..len].copy_from_slice(&present[..len]);
        }
        tail
    }

    pub(super) fn has_room(&self, bytes: u64) -> bool {
        bytes <= self.geometry.len - self.at
    }

    pub(super) fn is_new(&self) -> bool {
        self.nth == 0
    }

    pub(super) fn at(&self) -> u64 {
        self.at
    }

    /// Reserves room for a batch of `bytes` bytes, and records its descriptor. If that fills a
    /// directory block, returns the block's offset and bytes, which must be written with the batch.
    pub(super) fn place(&mut self, bytes: u64, header: &[u8; HEADER]) -> Option<(u64, &[u8])> {
        assert!(self.has_room(bytes), "the caller made sure of room");
        if self.nth.is_multiple_of(LANES * SLOTS) {
            self.lanes.fill(0);
        }
        let (offset, slot) = self.geometry.slot(self.nth);
        let lane = (self.nth % LANES) as usize * BLOCK;
        self.lanes[lane + slot..lane + slot + HEADER].copy_from_slice(header);
        self.at += bytes;
        self.nth += 1;
        (slot + HEADER == BLOCK).then(|| (offset, &self.lanes[lane..lane + BLOCK]))
    }

    /// The directory blocks that were not written yet, and their offsets. Call this when the
    /// segment is full.
    pub(super) fn end(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let placed = self.nth % (LANES * SLOTS);
        // Descriptors are spread round-robin, so only the last `LANES` batches of a group fill a block.
        let unwritten = placed.saturating_sub(LANES * (SLOTS - 1))..placed.min(LANES);
        let first = self.nth - placed;
        unwritten.map(move |lane| {
            let (offset, at) = (self.geometry.slot(first + lane).0, lane as usize * BLOCK);
            (offset, &self.lanes[at..at + BLOCK])
        })
    }
}
