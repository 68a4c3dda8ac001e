//! Writes a checkpoint: one published state as files, piece by piece in the background.
//!
//! A checkpoint takes a published state, so nothing has to pause. If it reclaims space, it first
//! finds the records that nobody can read any more ([`crate::checkpoint::reclaim`]). Then it writes these
//! files, with one disk operation at a time: a value file with the records from memory, if there
//! are any; a value file with the readable records of older or small ones; the changes of the key
//! tree ([`crate::state_files::changes`]) or all its pages; the manifest. Last, the engine
//! writes the superblock, which makes this state the durable one. Until then nothing refers to the
//! new files. So abandoning a checkpoint only means removing them.
//!
//! The bytes of the files are computed on the disk's thread, because they depend only on the
//! published state.
//!
//! Worked example: only table rows have changed since the last checkpoint. The new one writes no
//! value file, a change file, and a manifest that lists the same value files as before.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_core::id::{ClusterId, RevSub};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Fault, View};

use crate::data_files::{DataFile, Kind};
use crate::disk::{BLOCK, Buffer, DiskOp, Done, FileName, Job};
use crate::sizes::Sizes;
use crate::snapshot::Snapshot;
use crate::state_files::changes::Changes;
use crate::state_files::manifest::{FileRef, IndexFiles, Manifest};
use crate::values::Values;
use crate::values::active::SealedRun;
use crate::values::sealed::{Sealed, Source};
use crate::values::writer::ValueFileWriter;
use reclaim::rewrite::Rewriting;
use reclaim::{Readable, ReclaimSearch, merge};

mod pages;
pub(crate) mod reclaim;
mod values;

use pages::PageFile;
use values::ValueFile;

/// A checkpoint whose files are all durable.
pub(crate) struct Written {
    pub(crate) meta: SnapshotMeta,
    pub(crate) manifest: Manifest,
    pub(crate) manifest_ref: FileRef,
    pub(crate) value_files: Arc<Vec<Arc<Sealed>>>,
    /// The files that only this checkpoint refers to.
    pub(crate) made: Vec<DataFile>,
    /// Marks the end of the in-memory records that this checkpoint has written.
    pub(crate) run: SealedRun,
    /// The checkpoint may have reclaimed old revisions below this one.
    pub(crate) floor: RevSub,
}

pub(crate) struct CheckpointInput {
    pub(crate) meta: SnapshotMeta,
    pub(crate) cluster: ClusterId,
    pub(crate) state: Snapshot,
    /// The ids of four files: the new value file, the rewritten one, the index file and the manifest.
    pub(crate) ids: [u64; 4],
    /// The files of an earlier key tree, and the changes since. `None` if the whole tree must be written.
    pub(crate) earlier: Option<(IndexFiles, Changes)>,
    pub(crate) reclaim: Reclaim,
    /// A damaged value file to rewrite with its repaired blocks. If it is set, no files are merged.
    pub(crate) damaged: Option<Arc<Sealed>>,
    /// The most bytes of old records that may be rewritten.
    pub(crate) rewrite_bytes: u64,
    /// Sizes of the pieces that are written.
    pub(crate) sizes: Sizes,
}

impl CheckpointInput {
    fn writer(&self, id: u64) -> ValueFileWriter {
        ValueFileWriter::new(id, self.sizes.value_block_bytes)
    }
}

pub(crate) struct Writing {
    id: u64,
    state: Arc<Mutex<State>>,
}

/// The state of a checkpoint in progress, shared with the disk's thread. Only one operation runs at
/// a time. So nobody waits for the lock, except to abandon the checkpoint.
struct State {
    input: CheckpointInput,
    phase: Phase,
    finished: bool,
    /// The file that the phase writes, if it writes one.
    output: Option<Output>,
    /// The buffers of earlier pieces, for reuse: new memory costs a page fault for each 4 KiB.
    spare: Vec<Buffer>,
    created: Vec<FileName>,
    value_files: Vec<Arc<Sealed>>,
    made: Vec<DataFile>,
    /// The rewrite of older value files. It runs after the new value file is written.
    rewriting: Option<Box<Rewriting>>,
}

enum Phase {
    Values(Box<ValueFile>),
    Weigh(Box<ReclaimSearch>),
    Rewrite(Box<Rewriting>),
    Pages(Box<PageFile>),
    Changes(Box<(IndexFiles, Changes)>),
    Manifest(Box<Manifest>, FileRef),
    Over,
}

pub(crate) enum Next {
    /// Perform this operation, and ask again when it has completed.
    Operation(DiskOp),
    /// All files are durable.
    Written(Box<Written>),
}

impl Writing {
    /// Begins a checkpoint. Submits no disk operation yet.
    pub(crate) fn new(input: CheckpointInput) -> Writing {
        let id = input.ids[3];
        let value_files = input.state.values().sealed.to_vec();
        let mut state = State {
            input,
            phase: Phase::Over,
            finished: false,
            output: None,
            spare: Vec::new(),
            created: Vec::new(),
            value_files,
            made: Vec::new(),
            rewriting: None,
        };
        state.begin();
        Writing { id, state: Arc::new(Mutex::new(state)) }
    }

    /// The next step. Do not call this again after [`Next::Written`].
    pub(crate) fn next(&self) -> Next {
        let mut state = lock(&self.state);
        loop {
            let state = &mut *state;
            if let Some(output) = state.output.as_mut().filter(|output| !output.created) {
                state.created.push(output.file.clone());
                return Next::Operation(output.create());
            }
            if !state.finished {
                let state = self.state.clone();
                return Next::Operation(DiskOp::Compute(Job::new(move || lock(&state).step())));
            }
            if let Some(written) = state.end_phase() {
                return Next::Written(written);
            }
        }
    }

    pub(crate) fn reuse(&self, buffers: Vec<Buffer>) {
        lock(&self.state).spare.extend(buffers);
    }

    /// The id of the manifest, which identifies the checkpoint.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The file that is being written.
    pub(crate) fn place(&self) -> String {
        let state = lock(&self.state);
        state.output.as_ref().map_or("the value segments".into(), |output| output.file.to_string())
    }

    /// The files that the checkpoint may have created. The caller must remove them if it abandons
    /// the checkpoint.
    pub(crate) fn into_created(self) -> Vec<FileName> {
        std::mem::take(&mut lock(&self.state).created)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("what makes a piece does not panic")
}

impl State {
    /// Computes the next pieces, or does a step of the search for readable records.
    fn step(&mut self) -> DiskOp {
        if let Phase::Weigh(weighing) = &mut self.phase {
            let weighed = weighing.step().map(|finished| self.finished = finished);
            return DiskOp::Finished(weighed.map_err(io::Error::other));
        }
        let mut parts = Vec::new();
        while parts.len() < self.sizes().order_pieces && !self.finished {
            match self.piece() {
                Ok(buffer) if buffer.is_empty() => {
                    self.spare.push(buffer);
                    break;
                }
                Ok(buffer) => parts.push(buffer),
                Err(fault) => return DiskOp::Finished(Err(io::Error::other(fault))),
            }
        }
        if parts.is_empty() && !self.finished {
            return DiskOp::Finished(Ok(()));
        }
        // The previous piece may have been the file's last. Then this operation only syncs the file.
        let output = self.output.as_mut().expect("a phase that writes has a file");
        output.write(parts, self.finished)
    }

    /// Encodes the next piece of the file. It may be empty if most of the records read are reclaimed.
    fn piece(&mut self) -> Result<Buffer, Fault> {
        // The last block of values may extend beyond the piece.
        let Sizes { piece_bytes, value_block_bytes, .. } = self.sizes();
        let fresh = || Buffer::with_capacity(piece_bytes + value_block_bytes + BLOCK);
        let mut buffer = self.spare.pop().unwrap_or_else(fresh);
        buffer.clear();
        self.finished = match &mut self.phase {
            Phase::Values(values) => values.next(&self.input.state.values().source, &mut buffer)?,
            Phase::Rewrite(rewriting) => rewriting.next(&mut buffer)?,
            Phase::Pages(pages) => pages.next(&mut buffer),
            Phase::Changes(changes) => changes.1.next(piece_bytes, &mut buffer),
            Phase::Manifest(manifest, _) => {
                buffer.extend(&manifest.encode().0);
                true
            }
            Phase::Weigh(_) | Phase::Over => unreachable!("there is nothing to write"),
        };
        Ok(buffer)
    }

    fn sizes(&self) -> Sizes {
        self.input.sizes
    }

    fn begin(&mut self) {
        let bytes_max = match self.input.reclaim {
            Reclaim::Nothing => return self.write_values(Readable::all()),
            Reclaim::SmallFiles => {
                self.plan_merge();
                return self.write_values(Readable::all());
            }
            Reclaim::DeadFiles => 0,
            Reclaim::SparseFiles => self.input.rewrite_bytes,
        };
        self.phase =
            Phase::Weigh(Box::new(ReclaimSearch::new(&self.input.state, bytes_max, self.sizes())));
    }

    /// Chooses the value files to merge, if any, and moves them from `value_files` into a rewrite.
    fn plan_merge(&mut self) {
        let CheckpointInput { state, ids, rewrite_bytes, sizes, damaged, .. } = &self.input;
        let files = &self.value_files;
        let damaged = damaged
            .as_ref()
            .and_then(|damaged| files.iter().position(|file| Arc::ptr_eq(file, damaged)));
        let is_whole =
            |group: &Range<usize>| files[group.clone()].iter().all(|file| file.gaps.is_empty());
        let small = || merge::choose(files, *rewrite_bytes).filter(is_whole);
        let Some(group) = damaged.map(|at| at..at + 1).or_else(small) else { return };
        if damaged.is_some_and(|at| files[at].has_no_record()) {
            return drop(self.value_files.drain(group));
        }
        let (position, writer) = (group.start, self.input.writer(ids[1]));
        let source = Source { floor: state.floor(), ..state.values().source.clone() };
        let old = Values::sealed(source, self.value_files.drain(group).collect());
        let rewriting = Rewriting::new(writer, position, old, Readable::all(), *sizes);
        self.rewriting = Some(Box::new(rewriting));
    }

    /// Ends the phase and begins the next one. After the last phase, returns the finished checkpoint.
    fn end_phase(&mut self) -> Option<Box<Written>> {
        let [_, rewritten_id, index_id, _] = self.input.ids;
        let written =
            self.output.take().map(|output| DataFile { name: output.file, len: output.offset });
        self.made.extend(written.clone());
        let file = || written.expect("the phase has written a file");
        match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Weigh(weighing) => {
                let weighed = weighing.finish(self.input.writer(rewritten_id));
                (self.value_files, self.rewriting) = (weighed.stay, weighed.rewriting);
                self.write_values(weighed.run);
            }
            Phase::Values(values) => {
                self.value_files.push(Arc::new(values.finish(file().name)));
                self.rewrite();
            }
            Phase::Rewrite(rewriting) => {
                self.value_files
                    .insert(rewriting.position, Arc::new(rewriting.finish(file().name)));
                self.write_index();
            }
            Phase::Pages(pages) => {
                let (root, pages) = pages.finish(index_id, file().len);
                self.write_manifest(IndexFiles { root, pages, changes: Vec::new() });
            }
            Phase::Changes(changes) => {
                let (mut index, changes) = *changes;
                index.changes.push(FileRef { id: index_id, len: file().len, crc: changes.crc() });
                self.write_manifest(index);
            }
            Phase::Manifest(manifest, manifest_ref) => {
                return Some(Box::new(Written {
                    meta: self.input.meta.clone(),
                    manifest: *manifest,
                    manifest_ref,
                    value_files: Arc::new(std::mem::take(&mut self.value_files)),
                    made: std::mem::take(&mut self.made),
                    run: self.input.state.values().active.sealed(),
                    floor: self.input.state.floor(),
                }));
            }
            Phase::Over => unreachable!("it is not asked again after its end"),
        }
        None
    }

    fn enter(&mut self, phase: Phase, kind: Kind, id: u64) {
        (self.phase, self.finished) = (phase, false);
        self.output = Some(Output::new(kind.file(id)));
    }

    fn write_values(&mut self, readable: Readable) {
        let (id, run) = (self.input.ids[0], &self.input.state.values().active);
        match run.last().is_some_and(|last| readable.may_have(last)) {
            true => {
                let values =
                    ValueFile::new(self.input.writer(id), run.clone(), readable, self.sizes());
                self.enter(Phase::Values(Box::new(values)), Kind::Values, id);
            }
            false => self.rewrite(),
        }
    }

    fn rewrite(&mut self) {
        match self.rewriting.take() {
            Some(rewriting) => {
                self.enter(Phase::Rewrite(rewriting), Kind::Values, self.input.ids[1])
            }
            None => self.write_index(),
        }
    }

    fn write_index(&mut self) {
        let id = self.input.ids[2];
        match self.input.earlier.take() {
            Some((index, changes)) if changes.file_bytes() == 0 => self.write_manifest(index),
            Some(earlier) => self.enter(Phase::Changes(Box::new(earlier)), Kind::Changes, id),
            None => {
                let pages = PageFile::new(self.input.state.root(), self.sizes().piece_bytes);
                self.enter(Phase::Pages(Box::new(pages)), Kind::Pages, id);
            }
        }
    }

    fn write_manifest(&mut self, index: IndexFiles) {
        let (id, cluster, mark) = (self.input.ids[3], self.input.cluster, self.input.state.mark());
        let value_files =
            self.value_files.iter().map(|value_file| FileRef::of(value_file)).collect();
        let manifest = Manifest { id, cluster, mark, index, value_files };
        let (_, reference) = manifest.encode();
        self.enter(Phase::Manifest(Box::new(manifest), reference), Kind::Manifest, reference.id);
    }
}

/// Writes all records in memory as value file `id`, with one disk operation at a time.
pub(crate) fn write_values(
    id: u64,
    from: &Values,
    sizes: Sizes,
    order: &mut dyn FnMut(DiskOp) -> Result<Done, Fault>,
) -> Result<Sealed, Fault> {
    let mut output = Output::new(Kind::Values.file(id));
    order(output.create())?;
    let writer = ValueFileWriter::new(id, sizes.value_block_bytes);
    let mut values = ValueFile::new(writer, from.active.clone(), Readable::all(), sizes);
    let fresh = || Buffer::with_capacity(sizes.piece_bytes + sizes.value_block_bytes + BLOCK);
    let mut spare = None;
    loop {
        let mut buffer = spare.unwrap_or_else(fresh);
        buffer.clear();
        let last = values.next(&from.source, &mut buffer)?;
        spare = order(output.write(vec![buffer], last))?.buffers.pop();
        if last {
            return Ok(values.finish(output.file));
        }
    }
}

/// A file that is written from front to back.
struct Output {
    file: FileName,
    created: bool,
    offset: u64,
}

impl Output {
    fn new(file: FileName) -> Output {
        Output { file, created: false, offset: 0 }
    }

    fn create(&mut self) -> DiskOp {
        self.created = true;
        DiskOp::Create { file: self.file.clone(), len: 0 }
    }

    fn write(&mut self, buffers: Vec<Buffer>, last: bool) -> DiskOp {
        let place = |buffer: Buffer| {
            let offset = self.offset;
            self.offset += buffer.len() as u64;
            (offset, buffer)
        };
        let parts = buffers.into_iter().map(place).collect();
        DiskOp::Write { file: self.file.clone(), parts, sync: last }
    }
}
