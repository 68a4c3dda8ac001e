//! The storage engine: a member's state in memory and on disk, as a [`Store`] for the core.
//!
//! ```text
//!  absorb ──► tree (private root) ──publish──► Snapshot { root, sealed files, active run }
//!        └──► active run              │
//!                                     └─ checkpoint ─► values, index, manifest ─► superblock
//! ```
//!
//! The engine submits disk operations, and is told when they have completed
//! ([`Engine::completed`]). It blocks only when it is opened, and when it reads a value from a file.
//!
//! Laws:
//!  1. The engine's own state is the result of all batches that it has absorbed. A published state
//!     never changes.
//!  2. A crash at any moment leaves the last durable checkpoint intact (see [`superblock`]).
//!  3. An abandoned checkpoint loses nothing: its records are still in the active run (the records
//!     in memory).
//!
//! Worked example: absorb batches up to `10@4`, publish, begin a checkpoint, absorb `11@4`. The
//! checkpoint contains `10@4`. Once it is durable, the active run has only the records of
//! `11@4`.
//!
//! [`superblock`]: crate::state_files::superblock

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::id::{MemberId, Position, RevSub};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::store::{
    Batch, Fault, FaultKind, Mark, Record, Row, Store, SystemError, Table, View, VisitRow,
    VisitTable,
};

use crate::data_files::{DataFile, DataFiles, FOLDER, Kind};
use crate::disk::operation_queue::{OperationQueue, Purpose};
use crate::disk::{Disk, DiskOp, Done, Owner, Token, is_failing};
pub use crate::event::EngineEvent;
use crate::repair::Repairs;
pub use crate::repair::{Damage, RepairOutput};
pub use crate::sizes::Sizes;
use crate::snapshot::Snapshot;
use crate::state_files::manifest::{IndexFiles, Manifest};
pub use crate::state_files::superblock::EngineIdentity;
use crate::state_files::superblock::{Pair, Superblock};
use crate::transfer::{Receiver, Sender};
pub use crate::values::cache::{CacheCounts, ValueCache};
use crate::values::sealed::Sealed;
use warm::Warming;

mod commit;
mod confirm;
mod copy;
mod discard;
mod import;
mod inspect;
mod install;
mod known_peers;
mod loads;
mod open;
mod peek;
mod phase;
mod repair;
mod rescue;
mod state;
mod supply;
pub(crate) mod warm;

pub use confirm::files_behind;
pub use copy::CopiedStates;
pub use import::Import;
pub use inspect::{Findings, Inspection, Summary};
pub use known_peers::KnownPeers;
use phase::Phase;
use state::{State, forward_lookups};

/// The member stops after this many failed checkpoints and transfers in a row.
const FAILED_WRITES_MAX: u32 = 5;

#[derive(Clone, Debug)]
pub struct EngineOptions {
    pub cache: Arc<ValueCache>,
    /// The largest piece of a snapshot that is sent to another member, in bytes; rounded down to
    /// whole disk blocks.
    pub chunk_bytes: usize,
    /// The most bytes of old values that one checkpoint rewrites, either to reclaim space or to
    /// merge small files. A single file of up to 256 MiB may exceed this limit.
    pub rewrite_bytes: u64,
    pub sizes: Sizes,
    /// Seed of the random names of new files.
    pub seed: u64,
}

impl Default for EngineOptions {
    fn default() -> EngineOptions {
        EngineOptions {
            cache: Arc::new(ValueCache::new(256 << 20)),
            chunk_bytes: 1 << 20,
            rewrite_bytes: 256 << 20,
            sizes: Sizes::default(),
            seed: 0,
        }
    }
}

pub struct Engine {
    disk: Arc<dyn Disk>,
    identity: EngineIdentity,
    state: State,
    published: Snapshot,
    durable: Durable,
    sequence: u64,
    rewrite_bytes: u64,
    /// How many further checkpoints skip merging small files, because a merge may have failed.
    merges_skipped: u32,
    /// The number of failed disk writes since the last durable superblock.
    failed_writes: u32,
    /// Whether a checkpoint write has failed without an event reporting it yet. This is not part of
    /// the phase, because a write of an abandoned checkpoint can complete in any phase.
    has_unreported_failure: bool,
    sizes: Sizes,
    phase: Phase,
    /// The files of other states that may still become the current one after a power cut. They are
    /// removed when a later superblock is durable.
    retained_files: Vec<Arc<DataFile>>,
    files: DataFiles,
    operations: OperationQueue,
    sender: Sender,
    receiver: Receiver,
    warming: Warming,
    loads: loads::Loads,
    repairs: Repairs,
    /// What is left of a state that could not be loaded.
    remains: Option<rescue::Remains>,
    outbox: Vec<(MemberId, Transfer)>,
    events: Vec<EngineEvent>,
    fault: OnceLock<Fault>,
}

/// The last durable state, which a restart would load, and its files.
struct Durable {
    superblock: Superblock,
    pair: Pair,
    manifest: Arc<DataFile>,
    index: IndexFiles,
    /// The files that `index` lists, in the same order.
    index_files: Vec<Arc<DataFile>>,
    value_files: Arc<Vec<Arc<Sealed>>>,
}

impl Durable {
    /// Describes the state of `superblock`, which was written to `pair`. Reuses the handles in
    /// `known`, so that no file is removed while another user holds it.
    fn new(
        superblock: Superblock,
        pair: Pair,
        manifest: &Manifest,
        value_files: Arc<Vec<Arc<Sealed>>>,
        known: &[Arc<DataFile>],
    ) -> Durable {
        let known: BTreeMap<_, _> = known.iter().map(|file| (&file.name, file)).collect();
        let share = |file: DataFile| {
            known.get(&file.name).map_or_else(|| Arc::new(file), |known| Arc::clone(known))
        };

        Durable {
            manifest: Arc::new(superblock.manifest.file(Kind::Manifest)),
            index_files: manifest.index.files().map(share).collect(),
            index: manifest.index.clone(),
            superblock,
            pair,
            value_files,
        }
    }

    fn files(&self) -> Vec<Arc<DataFile>> {
        let value_files = self.value_files.iter().map(|value_file| &value_file.file);
        [&self.manifest].into_iter().chain(value_files).chain(&self.index_files).cloned().collect()
    }
}

impl Engine {
    /// Publishes the current state. The cost does not depend on the number of keys.
    pub fn publish(&mut self) -> Snapshot {
        self.published = self.state.publish();
        self.state.journal.publish(self.changes_bytes_max());
        self.published.clone()
    }

    pub fn snapshot(&self) -> Snapshot {
        self.published.clone()
    }

    pub fn checkpoint(&self) -> (SnapshotMeta, Mark) {
        (self.durable.superblock.meta.clone(), self.durable.superblock.mark)
    }

    /// The position at which a snapshot has replaced the log. Entries up to it do not belong to
    /// this member's log, even if its files contain some. The log continues after it. `0@0` if no
    /// snapshot has replaced the log.
    pub fn log_restart(&self) -> Position {
        self.durable.superblock.log_restart
    }

    /// The birth (random id) of this data directory. 0 if its superblock has format 1, which
    /// contains no birth.
    pub fn birth(&self) -> u64 {
        self.durable.superblock.birth
    }

    /// Moves the queued messages for other members into `out`. [`Engine::ship`], [`Engine::transfer`] and
    /// [`Engine::tick`] do that, too. Call this after [`Engine::completed`].
    pub fn outgoing(&mut self, out: &mut Vec<(MemberId, Transfer)>) {
        out.append(&mut self.outbox);
    }

    pub fn completed(
        &mut self,
        number: u64,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> Vec<EngineEvent> {
        if let Some(next) = self.warming.completed(number, &self.published) {
            self.warm(next, ops);
        }

        let step = self.operations.completed(number);
        if let Err(error) = &result
            && is_failing(error)
        {
            self.count_failure(step, error);
        }
        match step {
            Some(Purpose::Checkpoint(id)) => self.checkpoint_step(id, result),
            Some(Purpose::Superblock) => self.superblock_written(result),
            Some(Purpose::Receive(serial)) => self.received(serial, result),
            Some(Purpose::Remove) => {}
            None => {
                self.sender.read(number, &mut self.outbox, &mut self.events);
                self.sender.start_reads(&mut self.operations, ops);
                self.repairs.is_due = true;
            }
        }
        self.pump(ops);
        self.take_events()
    }

    fn take_events(&mut self) -> Vec<EngineEvent> {
        for event in &mut self.events {
            if let EngineEvent::CheckpointFailed { is_disk_failing, .. } = event {
                *is_disk_failing = std::mem::take(&mut self.has_unreported_failure);
            }
        }
        std::mem::take(&mut self.events)
    }

    /// Counts a failed write of a checkpoint or transfer, which is then retried with new files. Reports a
    /// disk that keeps failing: without checkpoints, the member would soon have to stop applying entries.
    fn count_failure(&mut self, step: Option<Purpose>, error: &io::Error) {
        match step {
            Some(Purpose::Checkpoint(_)) => self.has_unreported_failure = true,
            Some(Purpose::Receive(_)) => {}
            Some(Purpose::Superblock | Purpose::Remove) | None => return,
        }
        self.failed_writes += 1;
        if self.failed_writes == FAILED_WRITES_MAX {
            let cause =
                format!("{FAILED_WRITES_MAX} attempts have failed, the last one with: {error}");
            let cause = FaultKind::Disk(SystemError::of(error)).because(cause);
            self.events.push(EngineEvent::Poisoned(cause.at("cannot save the state", FOLDER)));
        }
    }

    /// Submits the step that fills the cache with values from `from` on.
    fn warm(&mut self, from: RevSub, ops: &mut Vec<(Token, DiskOp)>) {
        let token = Token { owner: Owner::Cache, ..self.operations.token() };
        ops.push((token, self.warming.step(token.number, self.published.clone(), from)));
    }

    /// Submits the removal of unused files, and starts the next operation.
    fn pump(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        for remove in self.files.sweep() {
            self.operations.push(Purpose::Remove, remove);
        }
        self.operations.start(ops);
    }

    fn poison(&mut self, fault: Fault) {
        self.events.push(EngineEvent::Poisoned(fault.clone()));
        self.fault.get_or_init(|| fault);
    }

    /// Passes `result` on. Records the engine's first read fault that is not repairable damage.
    fn noted<T>(&self, result: Result<T, Fault>) -> Result<T, Fault> {
        result.inspect_err(|fault| {
            if !fault.is_damage() {
                self.fault.get_or_init(|| fault.clone());
            }
        })
    }
}

impl View for Engine {
    forward_lookups!();

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        self.noted(self.state.record(at))
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.noted(self.state.records(from, visit))
    }

    fn is_in_memory(&self, at: RevSub) -> bool {
        at >= self.state.values.resident() || self.published.is_in_memory(at)
    }

    fn prefetch(&self, at: &[RevSub]) -> bool {
        self.loads.want(at)
    }
}

impl Store for Engine {
    fn absorb(&mut self, batch: &mut Batch) {
        self.state.absorb(batch);
    }

    fn kept_bytes(&self) -> u64 {
        self.state.kept_bytes()
    }

    fn fault(&self) -> Option<Fault> {
        self.fault.get().cloned()
    }

    fn is_prefetching(&self) -> bool {
        self.loads.is_under_way()
    }
}
