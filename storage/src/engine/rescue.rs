//! Opens a data folder that has damage, for a member that will repair it.
//!
//! | damage | result |
//! |---|---|
//! | the newer pair of the superblock | the state of the newest intact manifest, with a new superblock |
//! | the whole superblock | the same; the ids of member, cluster and data directory come from the log's witness file |
//! | the footer or the end of a value file, or a whole value file | the state, with a gap (unreadable range) in that file |
//! | the manifest, a file of the key index, two value files side by side | no state: an empty store, until a peer has sent a snapshot |
//!
//! Laws:
//!  1. An engine without a state changes and removes nothing before a snapshot has arrived. Its
//!     value files may have the only good copy of a peer's block, so it still serves repair
//!     requests. The exception is a state that the member had begun to [discard](super::discard).
//!  2. A file of a newer format is no damage.
//!
//! Worked example: the page file fails its checksum. The engine opens with an empty store, and
//! [`Engine::lacks_state`] holds.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_core::id::{Position, RevSub};
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Fault, FaultKind, Mark};

use super::discard::{Marker, is_discarded};
use super::open::{Loaded, check_identity, check_sizes, list, name_rng, read_manifest, source};
use super::state::State;
use super::{Durable, Engine, EngineIdentity, EngineOptions};
use crate::data_files::{DataFile, DataFiles, FOLDER, Kind};
use crate::disk::{Disk, DiskOp, FileName, perform};
use crate::state_files::load::{OPENING, intact_manifests, load_tree, open_value_file};
use crate::state_files::manifest::{FileRef, IndexFiles, Manifest};
use crate::state_files::superblock::{Pair, Superblock};
use crate::transfer::{Arrived, Receiver};
use crate::values::Values;
use crate::values::damaged::successor;
use crate::values::sealed::{Sealed, Source};
use crate::wal::Witness;

/// The value files that remain of a state that cannot be loaded.
pub(super) struct Remains {
    pub(super) values: Values,
    /// [`Mark::EMPTY`] if it is unknown which value files belong to the state.
    pub(super) mark: Mark,
    /// Present if the member has removed the files itself ([`super::discard`]).
    pub(super) marker: Option<Marker>,
}

/// What is known about a state that cannot be loaded.
struct Lost {
    manifest: Option<Manifest>,
    marker: Option<Marker>,
    fault: Fault,
}

impl Engine {
    /// Like [`Engine::open`], but also opens a damaged state. [`Engine::continue_repairs`] reports the damage.
    /// `log_reaches` says whether the member's log can continue a state with this last entry.
    ///
    /// # Errors
    /// The superblock is lost, and so is the state or the log's witness (its file with the member's ids).
    /// Or the data belong to another member or a newer release, or the disk cannot be written.
    pub fn rescue(
        disk: Arc<dyn Disk>,
        identity: EngineIdentity,
        options: EngineOptions,
        log_reaches: &dyn Fn(Position) -> bool,
    ) -> Result<Engine, Fault> {
        check_sizes(&options)?;
        let source = source(&disk, &options);
        let (superblock, pair) = match Superblock::read(&*disk) {
            Ok(found) => found,
            Err(fault) => {
                let known = of_witness(&*disk).filter(|_| fault.kind == FaultKind::LostBirth);
                let known = known.ok_or_else(|| fault.clone())?;
                check_identity(known.identity, identity)?;
                let (mut later, loaded) =
                    later_state(&known, &source, log_reaches)?.ok_or_else(|| fault.clone())?;
                // The position at which a snapshot last replaced the log is unknown. It may be any
                // checkpoint up to this one, so assume this one.
                later.log_restart = later.mark.applied;
                return Engine::with_new_superblock(options, later, Pair::Low, loaded, fault.cause);
            }
        };
        check_identity(superblock.identity, identity)?;
        let files = list(&*disk, OPENING)?;
        let manifest = read_manifest(&*disk, &superblock).and_then(|manifest| {
            match is_discarded(&manifest, &superblock, &files) {
                true => Err(Fault::of(FaultKind::DamagedState, OPENING, FOLDER, "it is discarded")),
                false => Ok(manifest),
            }
        });
        let fault = match manifest.clone().and_then(|manifest| load(manifest, &source)) {
            Ok(loaded) => return Engine::with_state(options, superblock, pair, loaded),
            Err(fault) => fault,
        };
        if fault.kind != FaultKind::DamagedState {
            return Err(fault);
        }
        let marker = Marker::find(&files, &superblock);
        marker.map_or(Ok(()), |marker| marker.finish(&*disk, &superblock))?;
        let Some((later, loaded)) = later_state(&superblock, &source, log_reaches)? else {
            let lost = Lost { manifest: manifest.ok(), marker, fault };
            return Engine::without_state(options, superblock, pair, lost, source);
        };
        let cause =
            format!("its newest valid copy leads to a state that cannot be loaded ({fault})");
        Engine::with_new_superblock(options, later, pair, loaded, cause)
    }

    /// Replaces the damaged superblock. `cause` describes the damage.
    fn with_new_superblock(
        options: EngineOptions,
        superblock: Superblock,
        pair: Pair,
        loaded: Loaded,
        cause: String,
    ) -> Result<Engine, Fault> {
        write_new_superblock(&superblock, pair, &loaded)?;
        let mut engine = Engine::with_state(options, superblock, pair, loaded)?;
        let fault = Fault::damage(Superblock::file().to_string(), cause);
        engine.repairs.report(fault, "a manifest has named the state");
        Ok(engine)
    }

    fn without_state(
        options: EngineOptions,
        superblock: Superblock,
        pair: Pair,
        Lost { manifest, marker, fault }: Lost,
        source: Source,
    ) -> Result<Engine, Fault> {
        let disk = source.disk.clone();
        let mut others = list(&*disk, OPENING)?;
        let own = match &manifest {
            _ if marker.is_some() => BTreeSet::new(),
            Some(manifest) => manifest.files().map(|file| file.name).collect(),
            // Without the manifest, any file that has no temporary name may belong to the state.
            None => others.iter().map(|(name, _)| name.clone()).filter(is_final).collect(),
        };
        let arrived = Arrived::find(&*disk, &superblock, &others, &own);
        let readable = manifest
            .filter(|_| marker.is_none())
            .and_then(|manifest| Some((open_values(&manifest, &source).ok()?, manifest.mark)));
        let (value_files, mark) = readable.unwrap_or((Vec::new(), Mark::EMPTY));
        let values = Values::sealed(source.clone(), value_files);
        let index =
            IndexFiles { root: superblock.root, pages: FileRef::default(), changes: Vec::new() };
        let durable = Durable {
            manifest: Arc::new(superblock.manifest.file(Kind::Manifest)),
            index,
            index_files: Vec::new(),
            value_files: values.sealed.clone(),
            superblock,
            pair,
        };
        let mut used = arrived.names();
        used.extend(durable.files().iter().map(|file| file.name.clone()));
        others.retain(|(name, _)| is_final(name) && !used.contains(name));
        let others: Vec<_> =
            others.into_iter().map(|(name, len)| Arc::new(DataFile { name, len })).collect();
        let ids = durable.files().iter().chain(&others).filter_map(|file| file.id()).collect();
        let rng = name_rng(&options, durable.superblock.identity, durable.superblock.sequence);
        let lost = durable.manifest.name.clone();
        let (state, files) = (State::empty(source), DataFiles::new(rng, ids));
        let mut engine = Engine::assemble(disk, options, state, files, durable);
        (engine.retained_files, engine.remains) = (others, Some(Remains { values, mark, marker }));
        engine.receiver = Receiver::continuing(arrived);
        match marker {
            Some(marker) => engine.sequence = marker.sequence,
            // Record the damage for the manifest, so that only a snapshot can clear it.
            None => engine.repairs.note_file(lost, fault),
        }
        Ok(engine)
    }
}

/// Replaces the file of the superblock by one that names a loaded state.
pub(super) fn write_new_superblock(
    superblock: &Superblock,
    pair: Pair,
    loaded: &Loaded,
) -> Result<(), Fault> {
    let disk = &*loaded.state.values.source.disk;
    // A killed process may have written the files of this state without a sync.
    let manifest = superblock.manifest.file(Kind::Manifest);
    let named: Vec<_> = loaded.manifest.files().chain([manifest]).map(|it| it.name).collect();
    for (file, _) in list(disk, OPENING)?.into_iter().filter(|(file, _)| named.contains(file)) {
        perform(disk, DiskOp::sync(file), OPENING)?;
    }
    let written = superblock.replace_file(disk, pair);
    written.map_err(|error| Fault::disk(OPENING, Superblock::file().to_string(), error))
}

fn is_final(name: &FileName) -> bool {
    Kind::of(name).is_some()
}

/// Builds a superblock that refers to no state. The ids of the member, the cluster and the data
/// directory come from the log's witness file.
fn of_witness(disk: &dyn Disk) -> Option<Superblock> {
    let (cluster, member, birth) = Witness::owner(disk)?;
    Some(Superblock::blank(EngineIdentity { cluster, member }, birth))
}

/// Loads the state of a manifest. Its value files may have unreadable ranges.
fn load(manifest: Manifest, source: &Source) -> Result<Loaded, Fault> {
    let tree = load_tree(&*source.disk, &manifest.index, source.piece_bytes)?;
    let values = Values::sealed(source.clone(), open_values(&manifest, source)?);
    Ok(Loaded { state: State::new(tree, values, manifest.mark), manifest })
}

/// Opens the value files, newest first: the revisions of a damaged file end where the next file's begin.
fn open_values(manifest: &Manifest, source: &Source) -> Result<Vec<Arc<Sealed>>, Fault> {
    let file_of = |reference: &FileRef| Arc::new(reference.file(Kind::Values));
    let open =
        |reference: &FileRef| open_value_file(&*source.disk, *reference, file_of(reference), None);
    let mut opened: Vec<_> =
        manifest.value_files.iter().map(|reference| (reference, open(reference))).collect();
    let (mut files, mut end) = (Vec::new(), manifest.mark.revision.after());
    while let Some((reference, file)) = opened.pop() {
        let file = match (file, opened.last()) {
            (Ok(file), _) => Arc::new(file),
            (Err(fault), _) if fault.kind != FaultKind::DamagedState => return Err(fault),
            (Err(fault), before) => {
                let before =
                    before.map(|(_, before)| before.as_ref().map(|file| successor(file.last())));
                let start = before.and_then(Result::ok).unwrap_or(RevSub::default());
                let (disk, file) = (&*source.disk, file_of(reference));
                let (file, number) = Sealed::without_footer(disk, file, reference.crc, start..end);
                // Fail if the range of revisions cannot be bounded: that needs a known block in
                // this file.
                if file.footer.blocks.is_empty() || number == 0 && matches!(before, Some(Err(_))) {
                    return Err(fault);
                }
                let file = Arc::new(file);
                file.note_gap(source, number, fault);
                file
            }
        };
        end = file.first();
        files.push(file);
    }
    files.reverse();
    Ok(files)
}

/// Finds the newest loadable state that is not older than `known`, and builds a superblock for it. A
/// loadable state is complete, because a checkpoint writes its manifest last, and a transfer its page
/// file. `log_reaches` must hold, because the log may end before a snapshot that was never installed.
fn later_state(
    known: &Superblock,
    source: &Source,
    log_reaches: &dyn Fn(Position) -> bool,
) -> Result<Option<(Superblock, Loaded)>, Fault> {
    let files = list(&*source.disk, OPENING)?;
    let mut later = manifests(&*source.disk, known.identity, &files);
    later.retain(|(Manifest { id, mark, .. }, _)| {
        *id != known.manifest.id && mark.applied >= known.mark.applied && log_reaches(mark.applied)
    });
    later.retain(|(manifest, _)| !is_discarded(manifest, known, &files));
    let sequence = Marker::find(&files, known).map_or(known.sequence, |marker| marker.sequence);
    Ok(superblock_for(later, &Superblock { sequence, ..known.clone() }, source))
}

/// The intact manifests of this cluster among the files.
pub(super) fn manifests(
    disk: &dyn Disk,
    whose: EngineIdentity,
    files: &[(FileName, u64)],
) -> Vec<(Manifest, FileRef)> {
    let intact = intact_manifests(disk, Kind::Manifest.among(files));
    intact.filter(|(manifest, _)| manifest.cluster == whose.cluster).collect()
}

/// Loads the newest of these states that can be loaded, and builds the superblock after `known` for it.
pub(super) fn superblock_for(
    mut manifests: Vec<(Manifest, FileRef)>,
    known: &Superblock,
    source: &Source,
) -> Option<(Superblock, Loaded)> {
    manifests.sort_by_key(|(manifest, _)| std::cmp::Reverse(manifest.mark.applied));
    manifests.into_iter().find_map(|(manifest, reference)| {
        let loaded = load(manifest, source).ok()?;
        let meta = meta_of(&loaded.state, loaded.manifest.mark.applied);
        Some((known.naming(known.sequence + 1, (&loaded.manifest, reference), meta), loaded))
    })
}

fn meta_of(state: &State, at: Position) -> SnapshotMeta {
    let members = machine::members(state);
    let ids = |is_learner| {
        members.iter().filter(|one| one.is_learner == is_learner).map(|one| one.id).collect()
    };
    SnapshotMeta { at, voters: ids(false), learners: ids(true) }
}
