//! The engine's interface for repairs and for the scrubber ([`crate::repair`]).
//!
//! Worked example: the driver calls [`Engine::continue_repairs`] in each turn. Without damage the call returns
//! `None` after a look at two flags.

use std::sync::Arc;

use holdfast_core::id::MemberId;
use holdfast_core::message::repair::Repair;
use holdfast_core::store::{Fault, View};

use super::{Durable, Engine};
use crate::data_files::DataFile;
use crate::disk::{DiskOp, FileName, Owner, Token};
use crate::repair::{Context, Damage, RepairOutput, Repairs};
use crate::state_files::checked::StateFile;
use crate::state_files::superblock::Superblock;

impl Engine {
    pub fn must_mend(&self) -> bool {
        self.repairs.is_due || self.state.values.source.findings.are_new()
    }

    /// Continues all repairs, if anything relevant has happened since the last call.
    pub fn continue_repairs(&mut self, ops: &mut Vec<(Token, DiskOp)>) -> Option<RepairOutput> {
        if !self.must_mend() {
            return None;
        }
        if self.has_discarded_state() {
            // The state's files were discarded on purpose, so ignore readers that report them as missing.
            drop(self.state.values.source.findings.take());
        }
        let (out, jobs) = self.with_repairs(Repairs::advance);
        ops.extend(
            jobs.into_iter()
                .map(|job| (Token { owner: Owner::Check, ..self.operations.token() }, job)),
        );
        Some(out)
    }

    /// Handles a peer's request for records, or its answer. Call [`Engine::continue_repairs`] afterwards.
    pub fn repair_message(&mut self, from: MemberId, message: Repair) {
        self.with_repairs(|repairs, context| repairs.message(from, message, context));
    }

    pub fn set_peers(&mut self, peers: Vec<MemberId>) {
        self.repairs.set_peers(peers);
    }

    pub fn damage(&self) -> Damage {
        self.repairs.damage()
    }

    /// Whether the member has no state, because it could not be loaded or was discarded.
    pub fn lacks_state(&self) -> bool {
        self.remains.is_some()
    }

    /// Whether a snapshot from a peer is arriving, or is being verified or installed.
    pub fn is_receiving(&self) -> bool {
        self.phase.has_install() || self.receiver.is_active()
    }

    /// The files that a start needs for the last durable checkpoint. All are in one folder.
    pub fn needed_files(&self) -> Vec<FileName> {
        let files = self.durable.state_files();
        files.iter().map(|file| file.file().name.clone()).chain([Superblock::file()]).collect()
    }

    /// Begins to repair the `missing` files of the state. They were deleted from the disk, but no
    /// read would notice that, because the member still has them open.
    pub fn files_missing(&mut self, missing: &[FileName]) {
        if missing.is_empty() || self.lacks_state() {
            return;
        }
        let gone = |name: &FileName| Fault::damage(name.to_string(), "the file is gone");
        for file in self.durable.state_files() {
            let name = &file.file().name;
            match &file {
                _ if !missing.contains(name) => {}
                // Marking the footer as damaged makes the scrubber read the whole file immediately.
                StateFile::Values(values) => {
                    let footer = values.footer.blocks.len();
                    values.note_gap(&self.state.values.source, footer, gone(name));
                }
                StateFile::Other(..) => self.repairs.note_file(name.clone(), gone(name)),
            }
        }
        if missing.contains(&Superblock::file()) {
            self.repairs.note_file(Superblock::file(), gone(&Superblock::file()));
        }
    }

    pub fn begin_scrub(&mut self) {
        self.with_repairs(Repairs::begin_scrub);
    }

    /// Lets the scrubber read `bytes` bytes. Once its pass is over, returns the total bytes of the pass.
    pub fn allow_scrub(&mut self, bytes: u64) -> Option<u64> {
        self.repairs.allow_scrub(bytes)
    }

    fn with_repairs<T>(&mut self, call: impl FnOnce(&mut Repairs, &Context<'_>) -> T) -> T {
        let Engine { repairs, published, durable, remains, .. } = self;
        let served = match remains {
            Some(remains) => (&remains.values, remains.mark),
            None => (published.values(), published.mark()),
        };
        let files = durable.state_files();
        let superblock = (&durable.superblock, durable.pair);
        call(repairs, &Context { state: published, served, files: &files, superblock })
    }

    /// Whether the durable state has damage, so that it cannot be sent to a peer.
    pub(super) fn is_checkpoint_damaged(&self) -> bool {
        self.lacks_state()
            || self.durable.state_files().iter().any(|file| match file {
                StateFile::Values(file) => !file.gaps.is_empty(),
                StateFile::Other(file, _) => self.repairs.is_damaged(&file.name),
            })
    }
}

impl Durable {
    /// The files of the state in the order of a transfer, each with the checksum that identifies
    /// its content.
    pub(super) fn state_files(&self) -> Vec<StateFile> {
        let other = |(file, crc): (&Arc<DataFile>, u32)| StateFile::Other(file.clone(), crc);
        let crcs = self.index.changes.iter().chain([&self.index.pages]).map(|file| file.crc);
        let manifest = other((&self.manifest, self.superblock.manifest.crc));
        let value_files = self.value_files.iter().cloned().map(StateFile::Values);
        [manifest]
            .into_iter()
            .chain(value_files)
            .chain(self.index_files.iter().zip(crcs).map(other))
            .collect()
    }
}
