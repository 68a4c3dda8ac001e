//! Opens the data folder of a member: creates the first state, or loads the last durable one.
//!
//! Before it removes any file, opening writes the chosen superblock again
//! ([`confirm`](super::confirm)).
//!
//! Worked example: copies 0 and 1 of the superblock hold sequence 7. A crash has torn copies 2 and
//! 3 while sequence 8 was written to them. So 7 counts, and its manifest names the files of the
//! state. The files for sequence 8 are removed.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use holdfast_core::id::{Position, RevSub};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Fault, FaultKind, View};
use holdfast_core::support::rng::Rng;

use super::confirm::{confirm, files_of};
use super::phase::{Attempt, Phase};
use super::state::State;
use super::{Durable, Engine, EngineIdentity, EngineOptions};
use crate::checkpoint::{CheckpointInput, Next, Writing, Written};
use crate::data_files::{DataFiles, FOLDER, Kind};
use crate::disk::operation_queue::OperationQueue;
use crate::disk::{Disk, DiskOp, FileName, perform};
use crate::engine::warm::Warming;
use crate::repair::Repairs;
use crate::snapshot::Snapshot;
use crate::state_files::changes::Journal;
use crate::state_files::load::{OPENING, damaged, load_manifest, load_tree, open_value_file};
use crate::state_files::manifest::Manifest;
use crate::state_files::superblock::{MEMBERS_MAX, Pair, Superblock};
use crate::transfer::{Arrived, Receiver, Sender};
use crate::values::Values;
use crate::values::gaps::Findings;
use crate::values::sealed::{Sealed, Source};
use crate::wal::Witness;

pub(super) const CREATING: &str = "cannot create the data of this member";

pub(super) struct Loaded {
    pub(super) manifest: Manifest,
    pub(super) state: State,
}

impl Engine {
    /// Whether the disk has a state, perhaps one that has lost its superblock ([`Engine::rescue`]).
    pub fn exists(disk: &dyn Disk) -> Result<bool, Fault> {
        Ok(Engine::is_among(disk, &list(disk, OPENING)?))
    }

    /// Like `exists`, for a caller that has already listed the data folder.
    pub fn is_among(disk: &dyn Disk, files: &[(FileName, u64)]) -> bool {
        files.iter().any(|(file, _)| *file == Superblock::file())
            || Kind::Manifest.among(files).next().is_some() && Witness::owner(disk).is_some()
    }

    pub fn identity(disk: &dyn Disk) -> Result<EngineIdentity, Fault> {
        let of_log =
            || Witness::owner(disk).map(|(cluster, member, _)| EngineIdentity { cluster, member });
        let read = Superblock::read(disk).map(|(superblock, _)| superblock.identity);
        read.or_else(|fault| of_log().ok_or(fault))
    }

    /// Creates a member's first durable state by applying `genesis` to an empty store. `meta` must
    /// describe that state. The folder must have no superblock. Other data files in it are removed.
    pub fn create(
        disk: Arc<dyn Disk>,
        identity: EngineIdentity,
        options: EngineOptions,
        mut genesis: Batch,
        meta: SnapshotMeta,
    ) -> Result<Engine, Fault> {
        let (mut state, mut files) = begin_first(&disk, identity, &options)?;
        if meta.voters.len() + meta.learners.len() > MEMBERS_MAX {
            return Err(Fault::new(CREATING, FOLDER, "the cluster has too many members"));
        }
        state.absorb(&mut genesis);
        let log_restart = Position::default();
        let durable = save_first(&mut state, &mut files, (identity, &options), meta, log_restart)?;
        Ok(Engine::assemble(disk, options, state, files, durable))
    }

    /// Loads the last durable state, and removes files that do not belong to it. The files of a
    /// snapshot that was arriving stay.
    pub fn open(
        disk: Arc<dyn Disk>,
        identity: EngineIdentity,
        options: EngineOptions,
    ) -> Result<Engine, Fault> {
        check_sizes(&options)?;
        let (superblock, pair) = Superblock::read(&*disk)?;
        check_identity(superblock.identity, identity)?;
        let manifest = read_manifest(&*disk, &superblock)?;
        let value_files = open_value_files(&*disk, &manifest)?;
        let tree = load_tree(&*disk, &manifest.index, options.sizes.piece_bytes)?;
        let values = Values::sealed(source(&disk, &options), value_files);
        let state = State::new(tree, values, manifest.mark);
        Engine::with_state(options, superblock, pair, Loaded { manifest, state })
    }

    pub(super) fn with_state(
        options: EngineOptions,
        superblock: Superblock,
        pair: Pair,
        Loaded { manifest, state }: Loaded,
    ) -> Result<Engine, Fault> {
        let (disk, identity) = (state.values.source.disk.clone(), superblock.identity);
        let refused = confirm(&*disk, &superblock, pair)?;
        let before = refused.as_ref().map_or_else(Vec::new, |_| files_of(&*disk, pair.other()));
        let durable = Durable::new(superblock, pair, &manifest, state.values.sealed.clone(), &[]);
        let keep = [durable.files(), before.clone()].concat();
        let own = keep.iter().map(|file| file.name.clone()).collect();
        let listed = list(&*disk, OPENING)?;
        let arrived = Arrived::find(&*disk, &durable.superblock, &listed, &own);
        remove_others(&*disk, listed, &(&own | &arrived.names()))?;
        let rng = name_rng(&options, identity, durable.superblock.sequence);
        let files = DataFiles::new(rng, keep.iter().filter_map(|file| file.id()).collect());
        let engine = Engine::assemble(disk, options, state, files, durable);
        let confirming = |op| Phase::Confirming { attempt: Attempt::Refused(op), next: None };
        Ok(Engine {
            retained_files: before,
            receiver: Receiver::continuing(arrived),
            phase: refused.map_or(Phase::Idle, confirming),
            ..engine
        })
    }

    pub(super) fn assemble(
        disk: Arc<dyn Disk>,
        options: EngineOptions,
        mut state: State,
        files: DataFiles,
        durable: Durable,
    ) -> Engine {
        let published: Snapshot = state.publish();
        state.journal = Journal::since(durable.superblock.manifest.id);
        let identity = durable.superblock.identity;
        let numbers = name_rng(&options, identity, durable.superblock.sequence).fork(1);
        Engine {
            disk,
            identity,
            state,
            warming: Warming::new(&published),
            published,
            sequence: durable.superblock.sequence,
            rewrite_bytes: options.rewrite_bytes,
            merges_skipped: 0,
            failed_writes: 0,
            has_unreported_failure: false,
            sizes: options.sizes,
            durable,
            phase: Phase::Idle,
            retained_files: Vec::new(),
            files,
            operations: OperationQueue::default(),
            repairs: Repairs::new(numbers.fork(1)),
            remains: None,
            sender: Sender::new(options.chunk_bytes, numbers),
            receiver: Receiver::default(),
            loads: Default::default(),
            outbox: Vec::new(),
            events: Vec::new(),
            fault: OnceLock::new(),
        }
    }
}

pub(super) fn check_sizes(options: &EngineOptions) -> Result<(), Fault> {
    let valid = options.sizes.validate();
    valid.map_err(|cause| Fault::of(FaultKind::Setting, OPENING, "its options", cause))
}

pub(super) fn check_identity(found: EngineIdentity, wanted: EngineIdentity) -> Result<(), Fault> {
    if found == wanted {
        return Ok(());
    }
    let cause = format!(
        "it holds the data of member {} of cluster {}, and this is member {} of cluster {}; check \
         --data-dir, --name and --initial-cluster",
        found.member, found.cluster, wanted.member, wanted.cluster
    );
    let what = "cannot use the data of another member";
    Err(Fault::of(FaultKind::Setting, what, Superblock::file().to_string(), cause))
}

pub(super) fn read_manifest(disk: &dyn Disk, superblock: &Superblock) -> Result<Manifest, Fault> {
    let reference = superblock.manifest;
    let file = reference.file(Kind::Manifest);
    let damaged = |cause: String| damaged(&file.name, cause);
    let (manifest, found) = load_manifest(disk, &file)?;
    if found != reference {
        return Err(damaged("it is another manifest than the superblock names".into()));
    }
    if manifest.mark != superblock.mark || manifest.index.root != superblock.root {
        return Err(damaged("it and the superblock disagree about the state".into()));
    }
    Ok(manifest)
}

fn open_value_files(disk: &dyn Disk, manifest: &Manifest) -> Result<Vec<Arc<Sealed>>, Fault> {
    let mut value_files: Vec<Arc<Sealed>> = Vec::with_capacity(manifest.value_files.len());
    for reference in &manifest.value_files {
        let file = Arc::new(reference.file(Kind::Values));
        let before = value_files.last().map(|value_file| &**value_file);
        let value_file = open_value_file(disk, *reference, file, before)?;
        value_files.push(Arc::new(value_file));
    }
    Ok(value_files)
}

/// Begins a member's first state, in a folder that has none. Removes the files of an earlier attempt.
pub(super) fn begin_first(
    disk: &Arc<dyn Disk>,
    identity: EngineIdentity,
    options: &EngineOptions,
) -> Result<(State, DataFiles), Fault> {
    check_sizes(options)?;
    let listed = list(&**disk, OPENING)?;
    if Engine::is_among(&**disk, &listed) {
        return Err(Fault::new(CREATING, FOLDER, "there is a state already"));
    }
    remove_others(&**disk, listed, &BTreeSet::new())?;
    let files = DataFiles::new(name_rng(options, identity, 0), BTreeSet::new());
    Ok((State::empty(source(disk, options)), files))
}

/// Makes a member's first state durable. The superblock gets its name last.
pub(super) fn save_first(
    state: &mut State,
    files: &mut DataFiles,
    (identity, options): (EngineIdentity, &EngineOptions),
    meta: SnapshotMeta,
    log_restart: Position,
) -> Result<Durable, Fault> {
    assert_eq!(meta.at, state.mark().applied, "a checkpoint is of the state it stands for");
    let disk = state.values.source.disk.clone();
    let writing = Writing::new(CheckpointInput {
        meta,
        cluster: identity.cluster,
        state: state.publish(),
        ids: [(); 4].map(|()| files.fresh_id()),
        earlier: None,
        reclaim: Reclaim::Nothing,
        damaged: None,
        rewrite_bytes: 0,
        sizes: options.sizes,
    });
    let Written { meta, manifest, manifest_ref, value_files, run, .. } = loop {
        match writing.next() {
            Next::Operation(op) => drop(perform(&*disk, op, CREATING)?),
            Next::Written(written) => break *written,
        }
    };
    let birth = name_rng(options, identity, 0).fork(2).next() | 1;
    let blank = Superblock { log_restart, ..Superblock::blank(identity, birth) };
    let superblock = blank.naming(1, (&manifest, manifest_ref), meta);
    let (file, pair) = (Superblock::file_unfinished(), Pair::Low);
    perform(&*disk, DiskOp::Create { file: file.clone(), len: Superblock::FILE_BYTES }, CREATING)?;
    perform(&*disk, superblock.write(file.clone(), pair), CREATING)?;
    perform(&*disk, DiskOp::Rename { from: file, to: Superblock::file() }, CREATING)?;
    state.seal(value_files.clone(), run);
    Ok(Durable::new(superblock, pair, &manifest, value_files, &[]))
}

/// Removes the `listed` data files, except the superblock and the files in `keep`.
fn remove_others(
    disk: &dyn Disk,
    listed: Vec<(FileName, u64)>,
    keep: &BTreeSet<FileName>,
) -> Result<(), Fault> {
    for (file, _) in listed {
        let name = file.name().strip_suffix(".new").unwrap_or(file.name());
        let ours = Kind::parse(name).is_some()
            || name.ends_with(super::discard::SUFFIX)
            || file == Superblock::file_unfinished();
        if ours && file.is_own() && !keep.contains(&file) {
            perform(disk, DiskOp::Remove { file }, OPENING)?;
        }
    }
    Ok(())
}

pub(super) fn list(disk: &dyn Disk, what: &'static str) -> Result<Vec<(FileName, u64)>, Fault> {
    disk.list(FOLDER).map_err(|error| Fault::disk(what, FOLDER, error))
}

pub(super) fn source(disk: &Arc<dyn Disk>, options: &EngineOptions) -> Source {
    let (cache, generation) = (options.cache.clone(), options.cache.new_generation());
    let (piece_bytes, findings) = (options.sizes.piece_bytes, Arc::new(Findings::new()));
    let floor = RevSub::new(-1, 0);
    Source { disk: disk.clone(), cache, generation, piece_bytes, findings, floor }
}

/// The random generator for file names, transfer numbers and the birth (id of the data directory).
/// It depends on the seed, the member, the cluster and the superblock's sequence, so that equal
/// seeds do not give equal names to different files.
pub(super) fn name_rng(options: &EngineOptions, identity: EngineIdentity, sequence: u64) -> Rng {
    Rng::new(options.seed).fork(identity.member.0).fork(identity.cluster.0).fork(sequence)
}
