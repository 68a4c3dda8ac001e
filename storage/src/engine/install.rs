//! Sends the durable checkpoint to other members, and installs snapshots that they send.
//!
//! A snapshot is installed in three durable steps: its files, a restart mark in the log, the
//! superblock. Recovery can undo a mark without its superblock. It could not repair a superblock
//! that the log does not reach.
//!
//! Worked example: after `Staged { meta at 90@5 }` the core orders `Effect::Install`. The log restarts
//! at `90@5`, and then gives the snapshot back for `install`. The engine writes one superblock with
//! mark `90@5` and log restart `90@5`, and reports `Installed`. The files of the old state are
//! removed when their readers end.

use std::io;
use std::sync::Arc;

use holdfast_core::id::{MemberId, Position, Term};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::store::{Fault, View};

use super::phase::{Attempt, Install, NewSuperblock, Phase};
use super::state::State;
use super::{Durable, Engine, EngineEvent};
use crate::data_files::DataFile;
use crate::disk::{DiskOp, Done, FileName, Token};
use crate::state_files::changes::Journal;
use crate::state_files::superblock::Superblock;
use crate::transfer::{Context, FilePosition, Staged};
use crate::values::Values;

/// The number of memory chunks with already saved records that each [`Engine::tick`] frees, even
/// when idle.
const STALE_CHUNKS: usize = 16;

pub(super) const INSTALLING: &str = "cannot install a snapshot";

impl Engine {
    /// Offers the durable checkpoint to another member, and keeps its files until the transfer
    /// ends. Returns false if the durable checkpoint is not the one at `meta.at`, or is damaged. An earlier
    /// transfer to the same member is replaced.
    pub fn ship(
        &mut self,
        to: MemberId,
        meta: &SnapshotMeta,
        term: Term,
        out: &mut Vec<(MemberId, Transfer)>,
    ) -> bool {
        if self.durable.superblock.meta.at != meta.at || self.is_checkpoint_damaged() {
            return false;
        }
        let files = (self.durable.state_files(), self.state.values.source.clone());
        self.outbox.push((to, self.sender.offer(to, meta, term, files)));
        self.outgoing(out);
        true
    }

    /// Handles a message about a transfer, in either direction.
    pub fn transfer(
        &mut self,
        from: MemberId,
        message: Transfer,
        ops: &mut Vec<(Token, DiskOp)>,
        out: &mut Vec<(MemberId, Transfer)>,
    ) -> Vec<EngineEvent> {
        match message {
            Transfer::Have { number, file, offset } => {
                let position = FilePosition { file, offset };
                let lost = self.sender.have(from, number, position, &mut self.events);
                self.outbox.extend(lost.map(|chunk| (from, chunk)));
                self.sender.start_reads(&mut self.operations, ops);
            }
            Transfer::Stop { number } => {
                self.sender.stopped(from, number, &mut self.events);
                self.receiver.stopped(from, number);
            }
            Transfer::Offer { .. } | Transfer::Chunk { .. } | Transfer::Probe { .. } => {
                self.receive(from, message);
            }
        }
        self.pump(ops);
        self.outgoing(out);
        self.take_events()
    }

    /// Call this while a long message from a peer is arriving. If that peer is sending a snapshot,
    /// the call keeps both sides from timing out.
    pub fn arriving(&mut self, from: MemberId, out: &mut Vec<(MemberId, Transfer)>) {
        out.extend(self.receiver.arriving(from).map(|have| (from, have)));
    }

    /// Call this every half second. It probes a snapshot's receiver that has not answered since the
    /// last call, and gives up after too many probes. It also retries a refused superblock,
    /// abandons snapshots that the log has overtaken, and frees memory and files that readers have
    /// released. It starts warming the cache if readers keep missing it.
    pub fn tick(
        &mut self,
        out: &mut Vec<(MemberId, Transfer)>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> Vec<EngineEvent> {
        self.state.free_idle_memory(STALE_CHUNKS);
        self.try_again();
        self.repairs.tick();
        if !self.lacks_state()
            && let Some(from) = self.warming.maybe_begin(&self.published, self.sizes)
        {
            self.warm(from, ops);
        }
        self.sender.retry(&mut self.outbox, &mut self.events);
        self.receiver.abandon_if_stale(self.state.mark().applied, &mut self.operations);
        self.pump(ops);
        self.outgoing(out);
        self.take_events()
    }

    /// Makes the staged snapshot at `meta.at` this engine's state. Abandons a running checkpoint.
    /// One superblock commits both the new state and the restart of the log at `meta.at`. The
    /// engine must not absorb a batch before [`EngineEvent::Installed`].
    pub fn install(&mut self, meta: &SnapshotMeta, ops: &mut Vec<(Token, DiskOp)>) {
        self.begin_install(meta, meta.at, ops);
    }

    /// Like [`Engine::install`], but keeps the log, which must durably contain the snapshot's last entry.
    pub fn replace_state(&mut self, meta: &SnapshotMeta, ops: &mut Vec<(Token, DiskOp)>) {
        self.begin_install(meta, self.log_restart(), ops);
    }

    fn begin_install(
        &mut self,
        meta: &SnapshotMeta,
        log_restart: Position,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        match self.receiver.take_staged(meta.at) {
            Some(staged) => {
                let cause = "a snapshot from the leader takes its place";
                self.abandon_checkpoint(Fault::new(super::commit::CHECKPOINT, "data", cause));
                let install = Some(Install { staged, log_restart });
                match &mut self.phase {
                    Phase::Idle => self.start_install(install),
                    Phase::Confirming { next, .. }
                    | Phase::Committing { next, .. }
                    | Phase::Failed { next } => *next = install,
                    Phase::Writing(_) => unreachable!("the checkpoint was abandoned"),
                    Phase::Installing { .. } => unreachable!("no snapshot is received meanwhile"),
                }
            }
            None => {
                let cause = format!("the snapshot at {} is not complete here", meta.at);
                self.poison(Fault::new(INSTALLING, "data", cause));
            }
        }
        self.pump(ops);
    }

    /// Removes the files of the snapshot at `at`, which will not be installed.
    pub fn discard(&mut self, at: Position, ops: &mut Vec<(Token, DiskOp)>) {
        self.receiver.discard(at, &mut self.operations);
        self.pump(ops);
    }

    fn receive(&mut self, from: MemberId, message: Transfer) {
        let busy = self.phase.has_install() || self.fault.get().is_some();
        let (receiver, mut context) = self.receiving();
        match message {
            Transfer::Offer { number, .. }
            | Transfer::Chunk { number, .. }
            | Transfer::Probe { number }
                if busy =>
            {
                context.stop(from, number);
            }
            message => receiver.message(from, message, &mut context),
        }
    }

    pub(super) fn received(&mut self, serial: u64, result: io::Result<Done>) {
        let (receiver, mut context) = self.receiving();
        receiver.completed(serial, result, &mut context);
        // A snapshot may include an index file that this member already has. If that file fails the
        // verification, the local copy is damaged, and the next transfer must send the file.
        let Engine { events, durable, repairs, .. } = self;
        events.retain(|event| {
            let EngineEvent::SnapshotRefused { cause, .. } = event else { return true };
            let mut names = durable.index_files.iter().map(|file| &file.name);
            let own = names.find(|name| cause.place.starts_with(&name.to_string()));
            own.inspect(|name| repairs.note_file((*name).clone(), cause.clone())).is_none()
        });
    }

    fn receiving(&mut self) -> (&mut crate::transfer::Receiver, Context<'_>) {
        let cut = self.durable.value_files.iter().filter(|file| file.has_lost_its_end());
        let is_damaged = |file: &&Arc<DataFile>| self.repairs.is_damaged(&file.name);
        let others =
            self.durable.index_files.iter().chain([&self.durable.manifest]).filter(is_damaged);
        let unknown = self.retained_files.iter().filter(|_| self.remains.is_some());
        let context = Context {
            damaged: cut.map(|file| &file.file).chain(others).chain(unknown).cloned().collect(),
            disk: &self.disk,
            cluster: self.identity.cluster,
            applied: self.state.mark().applied,
            piece_bytes: self.state.values.source.piece_bytes,
            value_files: &self.durable.value_files,
            index_files: &self.durable.index_files,
            unused_files: self.files.released(),
            operations: &mut self.operations,
            outbox: &mut self.outbox,
            events: &mut self.events,
        };
        (&mut self.receiver, context)
    }

    /// Writes the superblock for `install`, if there is one. The engine must be idle.
    pub(super) fn start_install(&mut self, install: Option<Install>) {
        let Some(install) = install else { return };
        let staged = &install.staged;
        self.sequence += 1;
        let manifest = (&staged.manifest, staged.manifest_ref);
        let superblock =
            self.durable.superblock.naming(self.sequence, manifest, staged.meta.clone());
        let new =
            self.write_superblock(Superblock { log_restart: install.log_restart, ..superblock });
        self.phase = Phase::Installing { attempt: Attempt::First, new, install };
    }

    /// Switches to a received snapshot after its superblock has become durable.
    pub(super) fn installed(&mut self, new: NewSuperblock, staged: Staged) {
        self.failed_writes = 0;
        self.forget_discarded_state();
        let Staged { meta, manifest, tree, value_files, held, .. } = staged;
        let values = Values::sealed(self.state.values.source.anew(), value_files);
        // The snapshot reuses local files. One of them may be damaged although its repair has ended,
        // because a checkpoint replaced it during the transfer.
        values.sealed.iter().for_each(|file| file.report_gaps(&values.source));
        let pair = self.durable.pair.other();
        let durable = Durable::new(new.superblock, pair, &manifest, values.sealed.clone(), &held);
        let old = std::mem::replace(&mut self.durable, durable);
        self.state = State::new(tree, values, manifest.mark);
        self.state.journal = Journal::since(manifest.id);
        let _ = self.publish();
        for file in self.durable.files() {
            self.files.take(&file);
        }
        self.retire(old.files());
        self.remains = None;
        // The transfer has replaced each damaged file that is also part of the snapshot.
        self.repairs.saved(|file: &FileName| new.replaces_file || *file != Superblock::file());
        self.events.push(EngineEvent::Installed { meta, mark: manifest.mark });
    }
}
