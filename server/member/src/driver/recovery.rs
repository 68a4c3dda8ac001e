//! Opens a member's disk: creates a new member, or recovers an existing one.
//!
//! The server and the simulator both use this code, so every simulated restart is a real recovery.

use std::sync::Arc;

use holdfast_core::api::membership::{Advertised, Started, Version};
use holdfast_core::api::request::Raise;
use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, Incarnation, MemberId, Position};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{self, raise};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::repair::Losses;
use holdfast_core::node::{self, Node, NodeConfig, Recovered};
use holdfast_core::raft::Boot;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_core::time::Instant;
use holdfast_storage::disk::{Disk, FileName};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions, KnownPeers, Summary};
use holdfast_storage::wal::{RecoveredLog, RecoveryNote, Wal, WalIdentity, WalOptions};

mod copy;
mod damaged;
pub mod known_members;
pub(crate) mod old_copy;

use copy::CopyFlags;
use damaged::Opening;

#[derive(Clone, Debug)]
pub struct BootConfig {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// The kernel's boot id. It distinguishes a killed process from a power failure.
    pub boot_id: u128,
    pub limits: Limits,
    pub seed: u64,
    /// The members that a new cluster starts with. Ignored if there is data. A member of a cluster of etcd
    /// starts without any, because etcd's log adds them.
    pub genesis: Vec<Member>,
    pub wal: WalOptions,
    pub engine: EngineOptions,
    /// `--force-new-cluster`: this member removes all others.
    pub force_new: bool,
    /// The raise of the revision, if a forced start or a copy needs one.
    pub raise: Raise,
    /// `--accept-copy`.
    pub accepted_copy: Option<u32>,
    pub archives: bool,
    /// The name and the URLs of this process.
    pub advertised: Option<Advertised>,
}

pub struct Booted {
    pub node: Node,
    pub wal: Wal,
    pub engine: Engine,
    pub disk: Arc<dyn Disk>,
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// Notes about what recovery has cut off the log.
    pub notes: Vec<RecoveryNote>,
}

/// Opens a member's disk. Creates a new member if the disk is empty.
///
/// # Errors
/// The disk has data of another member or cluster, or damage that no peer can repair. The
/// fault says what is wrong, where it is, and what to do.
pub fn boot(disk: Arc<dyn Disk>, config: &BootConfig, now: Instant) -> Result<Booted, Fault> {
    let identity = EngineIdentity { cluster: config.cluster, member: config.member };
    let wal_identity = WalIdentity {
        cluster: config.cluster,
        member: config.member,
        incarnation: config.incarnation,
        boot: config.boot_id,
    };
    let files = list_data(&*disk)?;
    let mut copy = None;
    let (mut engine, (mut wal, recovered), losses) = if Engine::is_among(&*disk, &files) {
        old_copy::refuse(&*disk, &files, config.force_new)?;
        let (log, is_forced) = ((wal_identity, config.wal), config.force_new);
        let mut opening = Opening { disk: &disk, files, log, is_forced };
        let flags = CopyFlags { token: config.accepted_copy, archives: config.archives };
        copy = opening.prepare_copy(&config.engine, flags)?;
        opening.open(&config.engine, |engine| {
            let is_removed = machine::is_removed(&engine.snapshot(), config.member);
            if is_removed { Err(node::removed(config.member)) } else { Ok(()) }
        })?
    } else {
        // The log is created first. So a superblock without a log always means that the log is lost.
        let log = first_log(&*disk, wal_identity, config.wal)?;
        (create(disk.clone(), identity, config)?, log, Losses::default())
    };
    wal.keep_birth(&*disk, engine.birth())?;
    let (checkpoint, _) = engine.checkpoint();
    let kept = wal.kept(checkpoint.at.index);
    let is_outdated = copy.is_some() || wal.may_be_outdated();
    let needed = (config.force_new || is_outdated).then(|| {
        raise_if_needed(config, &*disk, &engine, &recovered, is_outdated || wal.is_copy())
    });
    let [raise, raise_of_copy] =
        [config.force_new, is_outdated].map(|applies| needed.flatten().filter(|_| applies));
    let boot = Boot {
        checkpoint,
        hard_state: recovered.hard_state,
        entries: recovered.entries,
        last_seq: recovered.last_seq,
        force_new: config.force_new,
    };
    let node = NodeConfig {
        member: config.member,
        incarnation: config.incarnation,
        limits: config.limits.clone(),
        seed: config.seed,
        started: Some(engine.birth())
            .filter(|birth| *birth != 0)
            .map(|birth| Started { birth, version: Version::OWN }),
        tells_entries: config.archives,
        advertised: config.advertised.clone(),
    };
    engine.publish();
    let log_began_late = engine.log_restart() != Position::default();
    let lost_membership = engine.lacks_state().then(|| KnownPeers::recall(&*disk, engine.birth()));
    let found =
        Recovered { boot, losses, kept, log_began_late, lost_membership, raise, raise_of_copy };
    let node = Node::start(node, found, &engine, now)?;
    let (member, incarnation, mut notes) = (config.member, config.incarnation, recovered.notes);
    notes.retain(|note| copy.is_none() || !matches!(note, RecoveryNote::Copy { .. }));
    notes.extend(copy);
    Ok(Booted { node, wal, engine, disk, member, incarnation, notes })
}

/// The raise of the revision for a forced start or a copy. Only the sole voter with its whole log needs
/// none, because it knows every revision that clients can have seen.
fn raise_if_needed(
    config: &BootConfig,
    disk: &dyn Disk,
    engine: &Engine,
    log: &RecoveredLog,
    is_copy: bool,
) -> Option<Raise> {
    let stored = machine::membership(&engine.snapshot());
    let known = known_members::with_log(stored, disk, engine.birth(), &log.entries);
    let voters = Vec::from_iter(known.voters().map(|voter| voter.id));
    let may_lack_writes = voters != [config.member]
        || log.notes.iter().any(|note| matches!(note, RecoveryNote::GivenUp { .. }))
        || is_copy
        || old_copy::is_marked(disk).unwrap_or(true);
    let doubtful = raise::doubtful(config.member, voters.len(), log.hard_state, &log.entries);
    may_lack_writes.then_some(Raise { doubtful, ..config.raise })
}

/// Repairs the log in a copied data directory, as a start with `--force-new-cluster` does, so that
/// a tool can read the copy.
///
/// # Errors
/// The copy lacks a file of its state, or the disk fails.
pub fn complete_copied_log(
    disk: &Arc<dyn Disk>,
    identity: WalIdentity,
    options: &EngineOptions,
) -> Result<Option<RecoveryNote>, Fault> {
    let (files, log) = (list_data(&**disk)?, (identity, WalOptions::default()));
    let mut opening = Opening { disk, files, log, is_forced: true };
    let note = opening.prepare_copy(options, CopyFlags { token: None, archives: false })?;
    if note.is_some() {
        opening.finish_rebuild(Summary::read(&**disk)?.checkpoint)?;
    }
    Ok(note)
}

fn list_data(disk: &dyn Disk) -> Result<Vec<(FileName, u64)>, Fault> {
    disk.list("data").map_err(|error| Fault::disk("cannot open the data directory", "data", error))
}

/// Whether a start was refused because the member has lost its term and vote, or its birth (random
/// id of the data directory). It can return only under a new id.
pub fn has_lost_identity(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::LostVote | FaultKind::LostBirth)
}

/// Creates the log of a member without a superblock, or reopens that of an interrupted first start.
/// A used log is refused: it shows that the superblock was lost, and a new superblock would make
/// the log useless.
fn first_log(
    disk: &dyn Disk,
    identity: WalIdentity,
    options: WalOptions,
) -> Result<(Wal, RecoveredLog), Fault> {
    let files = disk
        .list("wal")
        .map_err(|error| Fault::disk("cannot list the log's files", "wal", error))?;
    let Some((file, _)) =
        files.iter().find(|(file, _)| file.is_own() && file.name().ends_with(".seg"))
    else {
        return Ok((Wal::create(disk, identity, options)?, RecoveredLog::default()));
    };
    // A log that is damaged, or has another identity than the flags give, may have been used.
    if Wal::was_used(disk, identity).unwrap_or(true) {
        return Err(Fault::of(
            FaultKind::LostBirth,
            "cannot start a new member",
            file.to_string(),
            "there is a log, but snap/db/superblock is missing; put that file back if it was moved",
        ));
    }
    Wal::recover(disk, identity, options, Position::default())
}

fn create(
    disk: Arc<dyn Disk>,
    identity: EngineIdentity,
    config: &BootConfig,
) -> Result<Engine, Fault> {
    let ids = |learner| {
        let members = config.genesis.iter().filter(move |member| member.is_learner == learner);
        members.map(|member| member.id).collect()
    };
    let meta = SnapshotMeta { at: Position::default(), voters: ids(false), learners: ids(true) };
    let genesis = match config.genesis.is_empty() {
        true => machine::takeover::genesis(),
        false => machine::genesis(&config.genesis),
    };
    Engine::create(disk, identity, config.engine.clone(), genesis, meta)
}
