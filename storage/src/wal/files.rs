//! Makes new segment files for a running log, and recycles or removes old ones.
//!
//! Left out: the decision when to do that ([`Wal::purge`], [`Wal::pump`]).
//!
//! Laws:
//!  1. Unneeded segments are given up one at a time and in order, so that a crash leaves no gap.
//!  2. A segment that becomes a *spare* (a file kept for reuse) has no header on the disk.
//!  3. A full disk is reported as an event. Any other failure to make or to clear a file is a
//!     fault.
//!  4. A segment that is shorter than the usual one is reused only if a longer one may not fit: the
//!     disk is full, or the log would be left with one file.
//!
//! Worked example: the segments 1 and 2 are purged while there is no spare file. The headers of 1 are
//! zeroed, and it becomes a spare. Then 2 becomes the second spare. If 3 is purged, too, it is removed.

use std::io;

use holdfast_core::store::Fault;

use super::lost_files::Loss;
use super::segment::file_name;
use super::spares::Spare;
use super::{Purpose, Wal, WalEvent};
use crate::disk::{BLOCK, DiskOp, Done, Token, is_full};

impl Wal {
    pub(super) fn make(&mut self, bytes: u64, ops: &mut Vec<(Token, DiskOp)>) {
        if let Some(op) = self.spares.make(bytes) {
            self.order(Purpose::Make, op, ops);
        }
    }

    pub(super) fn make_completed(
        &mut self,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        match result {
            Ok(_) => {
                if let Some(op) = self.spares.made() {
                    self.order(Purpose::Make, op, ops);
                }
            }
            Err(error) if is_full(&error) => {
                let op = self.spares.fail_full();
                self.report_full(error.to_string());
                self.order(Purpose::Discard, op, ops);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.spares.is_renaming() => {
                // Another program has deleted the file.
                let bytes = self.spares.abandon();
                self.make(bytes, ops);
            }
            Err(error) => {
                self.poison(Fault::disk("cannot make the log's next segment", "wal", error))
            }
        }
    }

    /// Keeps the oldest unneeded segment for reuse, or removes it. Segments go one at a time and in
    /// order: otherwise a crash could leave an older segment before a gap, and the gap would look
    /// like a lost batch.
    pub(super) fn retire(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        let Some(spare) = self.purged.front().copied().filter(|_| !self.retiring) else { return };
        self.retiring = true;
        let file = file_name(spare.sequence);
        if self.lost.get(&spare.sequence) != Some(&Loss::File) && self.reuses(spare) {
            let zeros = [0; BLOCK];
            let parts = vec![(0, self.block(&zeros)), (BLOCK as u64, self.block(&zeros))];
            self.order(Purpose::Retire, DiskOp::Write { file, parts, sync: true }, ops);
        } else {
            self.order(Purpose::Remove, DiskOp::Remove { file }, ops);
        }
    }

    /// Whether the oldest unneeded segment is kept for reuse (law 4).
    fn reuses(&self, Spare { geometry, .. }: Spare) -> bool {
        let files = self.segments.len() + self.purged.len() + self.spares.ready().len();
        let is_needed = self.full || files <= 2;
        self.spares.accepts(geometry) && (is_needed || self.spares.is_usual(geometry.len))
    }

    pub(super) fn described(&mut self, result: io::Result<Done>, ops: &mut Vec<(Token, DiskOp)>) {
        match result {
            Ok(done) => done.buffers.into_iter().for_each(|buffer| self.keep(buffer)),
            Err(error) => {
                let what = "cannot complete a directory of the log";
                return self.poison(Fault::disk(what, "wal", error));
            }
        }
        self.retire_durable_batches(ops);
    }

    pub(super) fn retired(&mut self, result: io::Result<Done>, ops: &mut Vec<(Token, DiskOp)>) {
        let spare = *self.purged.front().expect("it is being retired");
        match result {
            Ok(done) => done.buffers.into_iter().for_each(|buffer| self.keep(buffer)),
            Err(error) => {
                let place = file_name(spare.sequence).to_string();
                self.poison(Fault::disk("cannot retire a segment of the log", place, error));
                return;
            }
        }
        self.retiring = false;
        if self.reuses(spare) {
            self.purged.pop_front();
            self.lost.remove(&spare.sequence);
            self.spares.add(spare);
        }
        // If another spare became ready meanwhile, the file was not kept, and this call removes it.
        self.retire(ops);
    }

    /// Handles the end of a segment's removal. After a failure, the segment stays first in the
    /// queue until the next purge.
    pub(super) fn removed(&mut self, result: io::Result<Done>, ops: &mut Vec<(Token, DiskOp)>) {
        self.retiring = false;
        let spare = *self.purged.front().expect("it is being retired");
        match result {
            Ok(_) => {
                self.purged.pop_front();
                self.lost.remove(&spare.sequence);
                self.retire(ops);
            }
            Err(error) => {
                let (file, cause) = (file_name(spare.sequence), error.to_string());
                self.events.push_back(WalEvent::NotRemoved { file, cause });
            }
        }
    }
}
