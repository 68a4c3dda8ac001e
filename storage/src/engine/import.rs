//! Makes a member's first state from data that may not fit into memory.
//!
//! [`Engine::create`] makes a first state from one batch. An import takes many batches. It writes
//! their records to value files as it goes, and everything else at the end. The index of the keys
//! stays in memory, as in a running member.
//!
//! Laws:
//!  1. The superblock comes last. Until it exists, the folder has no state, and the next import
//!     removes the files.
//!  2. After a failed write no further file is begun, and [`Import::finish`] returns the fault.
//!  3. Records leave memory only when their file is complete. With threads, up to [`THREADS`]
//!     files are written while the records of the next one arrive.
//!
//! Worked example: 1 GB of records arrive in batches. Each time 64 MiB of them wait in memory, they
//! become a value file.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::id::RevSub;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{
    Batch, Fault, Mark, Record, Row, Store, Table, View, VisitRow, VisitTable,
};

use super::open::{CREATING, begin_first, save_first};
use super::state::{State, forward_lookups};
use super::{EngineIdentity, EngineOptions};
use crate::checkpoint::write_values;
use crate::data_files::{DataFiles, FOLDER};
use crate::disk::{Disk, FileName, perform, read_bytes};
use crate::state_files::superblock::Superblock;
use crate::values::active::SealedRun;
use crate::values::sealed::Sealed;

/// Two writer threads keep the disk busy: one writes while the other encodes or waits for a flush.
const THREADS: usize = 2;

/// A [`Store`] that writes a member's first state from the batches that it absorbs.
pub struct Import {
    disk: Arc<dyn Disk>,
    identity: EngineIdentity,
    options: EngineOptions,
    file_bytes: u64,
    state: State,
    files: DataFiles,
    fault: Option<Fault>,
    has_threads: bool,
    /// The files that are being written, oldest first, each with the end of its records.
    writing: VecDeque<(SealedRun, Writer)>,
}

/// A thread that writes a value file. Dropping this joins the thread, so that no file appears afterwards.
struct Writer(Option<JoinHandle<Result<Sealed, Fault>>>);

impl Writer {
    fn join(&mut self) -> Option<Result<Sealed, Fault>> {
        let panicked = |_| Err(Fault::new(CREATING, FOLDER, "the thread that writes has panicked"));
        self.0.take().map(|thread| thread.join().unwrap_or_else(panicked))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.join();
    }
}

impl Import {
    /// Records in memory are moved to a file when they have this many bytes.
    pub const FILE_BYTES: u64 = 64 << 20;

    /// Begins in a folder that has no state. Removes the files of an earlier import.
    ///
    /// # Errors
    /// There is a state already, or the disk fails.
    pub fn new(
        disk: Arc<dyn Disk>,
        identity: EngineIdentity,
        options: EngineOptions,
    ) -> Result<Import, Fault> {
        let (state, files) = begin_first(&disk, identity, &options)?;
        Ok(Import {
            disk,
            identity,
            options,
            file_bytes: Import::FILE_BYTES,
            state,
            files,
            fault: None,
            has_threads: false,
            writing: VecDeque::new(),
        })
    }

    pub fn with_files_of(self, file_bytes: u64) -> Import {
        Import { file_bytes, ..self }
    }

    /// Writes the value files on background threads (law 3). A failed write is then noticed some
    /// files later.
    #[must_use]
    pub fn with_threads(self) -> Import {
        Import { has_threads: true, ..self }
    }

    /// Makes the state durable. The log must already exist, and begin after `meta.at`.
    ///
    /// # Errors
    /// A write has failed, in this call or before.
    pub fn finish(mut self, meta: SnapshotMeta) -> Result<(), Fault> {
        if let Some(fault) = self.fault.take() {
            return Err(fault);
        }
        self.await_files(0)?;
        let (whose, log_restart) = ((self.identity, &self.options), meta.at);
        save_first(&mut self.state, &mut self.files, whose, meta, log_restart).map(drop)
    }

    /// The files of a finished import with their lengths, in the order in which a snapshot offers them.
    pub fn offered_files(disk: &dyn Disk) -> Result<Vec<(FileName, u64)>, String> {
        let (superblock, _) = Superblock::read(disk).map_err(|fault| fault.to_string())?;
        let mut files = superblock.files(|name, len| read_bytes(disk, name, 0, len as usize))?;
        // The manifest comes first.
        files.rotate_right(1);
        Ok(files.into_iter().map(|file| (file.name, file.len)).collect())
    }

    /// Writes the records in memory to a value file, or starts a thread that does.
    fn write(&mut self) -> Result<(), Fault> {
        self.await_files(THREADS - 1)?;
        let (disk, mut values) = (self.disk.clone(), self.state.values.clone());
        if let Some((run, _)) = self.writing.back() {
            values.active.trim(*run);
        }
        let (id, run, sizes) = (self.files.fresh_id(), values.active.sealed(), self.options.sizes);
        let write =
            move || write_values(id, &values, sizes, &mut |op| perform(&*disk, op, CREATING));
        if self.has_threads {
            let thread = std::thread::Builder::new().name("import".into()).spawn(write);
            let thread = thread.map_err(|error| Fault::system(CREATING, FOLDER, error))?;
            self.writing.push_back((run, Writer(Some(thread))));
        } else {
            let value_file = write()?;
            self.seal(value_file, run);
        }
        Ok(())
    }

    /// Waits until at most `most` files are still being written.
    fn await_files(&mut self, most: usize) -> Result<(), Fault> {
        while self.writing.len() > most
            && let Some((run, mut writer)) = self.writing.pop_front()
            && let Some(value_file) = writer.join()
        {
            self.seal(value_file?, run);
        }
        Ok(())
    }

    fn seal(&mut self, value_file: Sealed, run: SealedRun) {
        let mut value_files = self.state.values.sealed.to_vec();
        value_files.push(Arc::new(value_file));
        self.state.seal(Arc::new(value_files), run);
        self.state.free_unheld();
    }
}

impl Store for Import {
    fn absorb(&mut self, batch: &mut Batch) {
        self.state.absorb(batch);
        // Drop the journal's changes: the first checkpoint writes all pages anyway.
        self.state.journal.publish(0);
        let active = &self.state.values.active;
        let new_bytes = match self.writing.back() {
            Some((run, _)) => active.bytes_after(run),
            None => active.kept_bytes(),
        };
        if self.fault.is_none() && new_bytes >= self.file_bytes {
            self.fault = self.write().err();
        }
    }

    fn kept_bytes(&self) -> u64 {
        self.state.kept_bytes()
    }

    fn fault(&self) -> Option<Fault> {
        self.fault.clone()
    }
}

impl View for Import {
    forward_lookups!();

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        self.state.record(at)
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.state.records(from, visit)
    }
}
