//! Runs checkpoints: writes the files and the superblock, and cleans up after success or failure.
//!
//! Worked example: the records `r8.0` and `r9.0` are in memory, a checkpoint at `r9` begins, and
//! `r10.0` is written. Once the superblock is durable, only `r10.0` is left in the active run.
//! If the disk was full, all three are.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Fault, View};

use super::phase::{Attempt, NewSuperblock, Phase};
use super::{Durable, Engine, EngineEvent};
use crate::checkpoint::{CheckpointInput, Next, Writing, Written};
use crate::data_files::DataFile;
use crate::disk::operation_queue::Purpose;
use crate::disk::{DiskOp, Done, FileName, Token, is_full};
use crate::snapshot::Snapshot;
use crate::state_files::changes;
use crate::state_files::changes::Changes;
use crate::state_files::manifest::IndexFiles;
use crate::state_files::superblock::{MEMBERS_MAX, Superblock};

impl Engine {
    /// Whether a checkpoint can begin. None can begin during another checkpoint, during the
    /// installation of a snapshot, while the opened state's superblock waits for room, or after a
    /// fault.
    pub fn takes_checkpoint(&self) -> bool {
        matches!(self.phase, Phase::Idle) && !self.lacks_state() && self.fault.get().is_none()
    }

    /// Begins a checkpoint of the last published state, which `meta` must describe. Returns false
    /// if none can begin ([`Engine::takes_checkpoint`]).
    pub fn begin_checkpoint(
        &mut self,
        meta: SnapshotMeta,
        reclaim: Reclaim,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> bool {
        if !self.takes_checkpoint() {
            return false;
        }
        let applied = self.published.mark().applied;
        assert_eq!(meta.at, applied, "a checkpoint is of the published state");
        let ids = [(); 4].map(|()| self.files.fresh_id());
        let damaged = self.repairs.file_to_rewrite(&self.published);
        self.phase = Phase::Writing(Writing::new(CheckpointInput {
            meta,
            cluster: self.identity.cluster,
            state: self.published.clone(),
            ids,
            earlier: self.earlier_index(ids[3]),
            reclaim: if damaged.is_some() { reclaim } else { self.unless_skipped(reclaim) },
            damaged,
            rewrite_bytes: self.rewrite_bytes,
            sizes: self.sizes,
        }));
        self.advance_checkpoint();
        self.pump(ops);
        true
    }

    /// Turns merging off for the checkpoints after a failed one. A damaged file would make every
    /// merge fail, and each failure makes the next checkpoint write all pages.
    fn unless_skipped(&mut self, reclaim: Reclaim) -> Reclaim {
        if reclaim != Reclaim::SmallFiles || self.merges_skipped == 0 {
            return reclaim;
        }
        self.merges_skipped -= 1;
        Reclaim::Nothing
    }

    /// The files of the durable key tree, and the changes since. `None` if checkpoint `id` must
    /// write all pages.
    fn earlier_index(&mut self, id: u64) -> Option<(IndexFiles, Changes)> {
        let changes = self.state.journal.take(self.durable.superblock.manifest.id, id)?;
        let index = &self.durable.index;
        let bytes = index.changes.iter().map(|file| file.len).sum::<u64>() + changes.file_bytes();
        let fits = bytes <= self.changes_bytes_max() && index.changes.len() < changes::FILES_MAX;
        // Write all pages if the tree has become much smaller, to free its disk space.
        let has_shrunk = index.pages.len > 2 * self.state.index_bytes();
        let is_damaged = index.files().any(|file| self.repairs.is_damaged(&file.name));
        (fits && !has_shrunk && !is_damaged).then(|| (index.clone(), changes))
    }

    /// The most bytes that the change files of the present key tree may have together.
    pub(super) fn changes_bytes_max(&self) -> u64 {
        self.state.index_bytes().saturating_mul(self.sizes.changes_percent) / 100
    }

    fn advance_checkpoint(&mut self) {
        let Phase::Writing(writing) = &self.phase else { return };
        match writing.next() {
            Next::Operation(op) => self.operations.push(Purpose::Checkpoint(writing.id()), op),
            Next::Written(written) => {
                self.phase = Phase::Idle;
                self.commit(written);
            }
        }
    }

    pub(super) fn checkpoint_step(&mut self, id: u64, result: io::Result<Done>) {
        let writing = match &self.phase {
            Phase::Writing(writing) if writing.id() == id => writing,
            _ => return,
        };
        match result {
            Ok(done) => {
                writing.reuse(done.buffers);
                self.advance_checkpoint();
            }
            Err(error) => {
                let place = writing.place();
                self.merges_skipped = MERGES_SKIPPED;
                self.abandon_checkpoint(Fault::disk(CHECKPOINT, place, error));
            }
        }
    }

    /// Abandons the checkpoint that is being written, if there is one, and removes its files.
    pub(super) fn abandon_checkpoint(&mut self, cause: Fault) {
        let writing = match std::mem::take(&mut self.phase) {
            Phase::Writing(writing) => writing,
            other => return self.phase = other,
        };
        for file in writing.into_created() {
            self.operations.push(Purpose::Remove, DiskOp::Remove { file });
        }
        self.report_failure(cause);
    }

    /// Queues the event for a failed checkpoint. [`Engine::take_events`] sets `is_disk_failing` later.
    fn report_failure(&mut self, cause: Fault) {
        self.events.push(EngineEvent::CheckpointFailed { cause, is_disk_failing: false });
    }

    fn commit(&mut self, written: Box<Written>) {
        let members = written.meta.voters.len() + written.meta.learners.len();
        if members > MEMBERS_MAX {
            let cause = format!("{members} members do not fit; the limit is {MEMBERS_MAX}");
            for file in written.made {
                self.operations.push(Purpose::Remove, DiskOp::Remove { file: file.name });
            }
            let cause = Fault::new(CHECKPOINT, Superblock::file().to_string(), cause);
            self.report_failure(cause);
            return;
        }
        self.sequence += 1;
        let manifest = (&written.manifest, written.manifest_ref);
        let superblock =
            self.durable.superblock.naming(self.sequence, manifest, written.meta.clone());
        let new = self.write_superblock(superblock);
        self.phase = Phase::Committing { attempt: Attempt::First, new, written, next: None };
    }

    /// Switches to a checkpoint after its superblock has become durable.
    pub(super) fn committed(&mut self, new: NewSuperblock, written: Written) {
        self.failed_writes = 0;
        self.state.seal(written.value_files.clone(), written.run);
        let mut values = self.published.values().clone();
        (self.state.values.source.floor, values.source.floor) = (written.floor, written.floor);
        drop(values.seal(written.value_files, written.run));
        let (mark, root) = (self.published.mark(), self.published.root().clone());
        self.published = Snapshot::new(mark, root, values);
        let at = written.meta.at;
        let (pair, value_files) = (self.durable.pair.other(), self.state.values.sealed.clone());
        let known = &self.durable.index_files;
        let durable = Durable::new(new.superblock, pair, &written.manifest, value_files, known);
        let old = std::mem::replace(&mut self.durable, durable);
        self.retire(old.files());
        self.repairs.saved(|file| new.replaces_file && *file == Superblock::file());
        self.events.push(EngineEvent::Checkpointed { at });
    }

    /// Marks `files` and the files in `retained_files` as unused, except those that the durable
    /// state uses.
    pub(super) fn retire(&mut self, files: Vec<Arc<DataFile>>) {
        let used: BTreeSet<FileName> =
            self.durable.files().iter().map(|f| f.name.clone()).collect();
        for file in files.into_iter().chain(self.retained_files.drain(..)) {
            if !used.contains(&file.name) {
                self.files.release(file);
            }
        }
    }

    /// Handles a failed write of a superblock. If the disk was full, the superblock may still have
    /// reached it. So the files of the old and the new state stay until a later superblock is
    /// durable. The next attempt writes the same pair of copies. Any other error stops the engine.
    pub(super) fn commit_failed(&mut self, error: io::Error, written: Written) {
        let cause = Fault::disk(CHECKPOINT, Superblock::file().to_string(), &error);
        if !is_full(&error) {
            return self.poison(cause);
        }
        self.retained_files.extend(written.made.into_iter().map(Arc::new));
        self.report_failure(cause);
    }
}

/// After a failed checkpoint, this many checkpoints merge no files.
const MERGES_SKIPPED: u32 = 32;

pub(super) const CHECKPOINT: &str = "cannot write a checkpoint";
