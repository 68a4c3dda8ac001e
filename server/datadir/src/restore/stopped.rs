//! Reads the state of a stopped Holdfast from its files: the checkpoint, and the log after it.
//!
//! The files are recovered by the code of a start, on a disk that keeps all changes in memory
//! ([`overlay`]). The commands of `holdfast util` print this module's remarks on the standard error
//! output.
//!
//! Laws:
//!  1. No file is changed, and no permission to write is needed.
//!  2. The files of a running member are refused. A member that starts meanwhile waits.
//!  3. Every entry of the log is applied. A member stores the commit index later than the entries,
//!     so the entries after the stored index may be committed and acknowledged, too. If one of them
//!     is not, no client has been told its outcome.
//!  4. A copy is never read with the log of its original ([`link`]).
//!
//! Worked example: a member answered a put and was killed. Its checkpoint ends with entry 90, its
//! stored commit index is 92, and the put is entry 93. The state has the put.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_archive::time::Time;
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{Incarnation, Index};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{self, Applied, Machine, raise};
use holdfast_core::mvcc::Budget;
use holdfast_core::store::{Cause, Fault, FaultKind, Store, SystemError, View};
use holdfast_member::backup::making::Making;
use holdfast_member::driver::recovery::complete_copied_log;
use holdfast_member::identity;
use holdfast_member::restore::engine_options;
use holdfast_storage::disk::{Disk, shows_damage};
use holdfast_storage::engine::{CopiedStates, Engine, EngineIdentity, Inspection};
use holdfast_storage::snapshot::Snapshot;
use holdfast_storage::wal::{
    LogInspection, RecoveredLog, RecoveryNote, Salvage, Wal, WalIdentity, WalOptions,
};

use crate::datadir::cause::{advised, failed, unfit};
use crate::datadir::layout::{self, DATABASE, Layout, SUPERBLOCK, State, has_file, state_in};
use crate::datadir::log::{check_id, refuse_copy};
use crate::datadir::{interrupted, link};
use overlay::Overlay;

mod overlay;

pub(super) struct Stopped {
    /// The state after the last entry of the log.
    pub state: Snapshot,
    /// The time of the last entry with commands, if it has one and is still in the log.
    pub time: Option<Time>,
    /// The number of newest revisions that other members may have given to other writes.
    pub doubtful: u64,
    _locks: Vec<File>,
}

impl Stopped {
    /// Reads the member's data at `path`. `None` if `path` leads to no data of Holdfast.
    ///
    /// # Errors
    /// The member runs, or its data is damaged. With `may_skip_log`, a log that cannot be read is
    /// no error.
    pub(super) fn open(path: &Path, may_skip_log: bool) -> Result<Option<Stopped>, Cause> {
        let Some(folder) = folder_of(path, has_superblock)? else { return Ok(None) };
        let _locks = locks(&folder)?;
        if is_bare_state(&folder) && !may_skip_log {
            return Err(unfit(format!(
                "{} is a copy of member/snap/db. If its member was not stopped in order, the copy \
                 may lack the writes of the last minute: add --skip-hash-check to accept that",
                folder.display()
            )));
        }
        let state = read(&folder, may_skip_log);
        let advice = "`holdfast util salvage` saves all that can be read";
        let damaged =
            |why: Cause| why.kind.because(format!("{}: {why}. {advice}", folder.display()));
        let stopped =
            state.map_err(|why| check_access(&folder).err().unwrap_or_else(|| damaged(why)))?;
        Ok(Some(Stopped { _locks, ..stopped }))
    }

    /// Writes the file that `ctl snapshot save` would get from the member. The file has no name, and
    /// disappears when it is closed.
    ///
    /// # Errors
    /// The member's data is damaged, or there is no room.
    pub(super) fn snapshot_file(&self) -> Result<File, Cause> {
        let folder = std::env::temp_dir();
        let unwritable = |error: io::Error| {
            FaultKind::Disk(SystemError::of(&error)).because(format!(
                "cannot write a temporary snapshot to {}: {error}: set TMPDIR to a directory with \
                 room for the data",
                folder.display()
            ))
        };
        let unreadable = |_| {
            FaultKind::Unreadable(None)
                .because("the member's value files are damaged, or cannot be read")
        };
        let mut file = tempfile::tempfile_in(&folder).map_err(unwritable)?;
        let mut making = Making::new(self.state.clone()).map_err(unreadable)?;
        loop {
            let Some(piece) = making.next(&mut Budget::unbounded()).map_err(unreadable)? else {
                continue;
            };
            file.write_all(&piece.blob).map_err(unwritable)?;
            if piece.is_last {
                return Ok(file);
            }
        }
    }
}

/// The files of a stopped member, which may be damaged or incomplete.
pub(super) struct MemberFiles {
    pub folder: PathBuf,
    _locks: Vec<File>,
}

impl MemberFiles {
    /// Finds and locks the member's files that `path` leads to.
    ///
    /// # Errors
    /// There are none, the member runs, or a file cannot be opened for another reason than damage.
    pub(super) fn open(path: &Path) -> Result<MemberFiles, Cause> {
        let folder = folder_of(path, has_any_file)?.ok_or_else(|| unfit(no_member(path)))?;
        let files = MemberFiles { _locks: locks(&folder)?, folder };
        check_access(&files.folder)?;
        Ok(files)
    }

    /// A disk with these files. Changes to it stay in memory.
    pub(super) fn disk(&self) -> Overlay {
        Overlay::new(&self.folder)
    }

    /// The readable part of the checkpoint, and the member's ids from the superblock or the log.
    pub(super) fn inspect(&self) -> Result<(Inspection, Option<EngineIdentity>), Cause> {
        let disk = Arc::new(self.disk());
        let of_log = || {
            LogInspection::owner(&*disk).map(|(cluster, member)| EngineIdentity { cluster, member })
        };
        let owner = Engine::identity(&*disk).ok().or_else(of_log);
        let state = Inspection::new(disk, &engine_options());
        Ok((state.map_err(|fault| Cause::from(fault).under(self.folder.display()))?, owner))
    }
}

/// Fails if a file of the member cannot be read for another reason than damage.
fn check_access(member: &Path) -> Result<(), Cause> {
    let disk = Overlay::new(member);
    let unreadable = |name: &dyn std::fmt::Display, error: io::Error| {
        Cause::disk(format!("cannot read {}/{name}", member.display()), error)
    };
    for folder in ["data", "wal"] {
        for (file, _) in disk.list(folder).map_err(|error| unreadable(&folder, error))? {
            let read = if file.is_own() { disk.read(&file, 0, &mut [0]) } else { Ok(()) };
            let refused = read.err().filter(|one| !shows_damage(one));
            refused.map_or(Ok(()), |error| Err(unreadable(&file, error)))?;
        }
    }
    Ok(())
}

/// The error message for a path without a member's files. It says what the path is instead.
fn no_member(path: &Path) -> String {
    let (name, data_dir) = (path.display(), data_dir_of(path).unwrap_or(path));
    match path.metadata() {
        Err(error) => format!("cannot read {name}: {error}: name the --data-dir of a member"),
        Ok(_) if Layout::of(data_dir).has_data_of_etcd() == Ok(true) => format!(
            "{name} has data of etcd, and this command reads only those of Holdfast: `holdfast util \
             snapshot status {}` checks etcd's database, and `holdfast util snapshot restore {}` \
             imports its data",
            data_dir.join("member").join(DATABASE).display(),
            data_dir.display()
        ),
        Ok(meta) if meta.is_dir() => {
            format!("{name} has no data of Holdfast: name the --data-dir of a member")
        }
        Ok(_) => format!(
            "{name} is no directory: name the --data-dir of a member. `holdfast util snapshot status` \
             checks a snapshot"
        ),
    }
}

/// Whether `folder` is a copy of `member/snap/db` alone, which has no log.
pub(super) fn is_bare_state(folder: &Path) -> bool {
    folder.join(SUPERBLOCK).exists() && !folder.ends_with(DATABASE)
}

fn has_superblock(folder: &Path) -> bool {
    is_bare_state(folder) || layout::has_superblock(folder) == Ok(true)
}

fn has_any_file(folder: &Path) -> bool {
    let has = |path: PathBuf, kinds: &[&str]| has_file(&path, kinds) == Ok(true);
    has_superblock(folder)
        || has(state_in(folder), &["values", "manifest"])
        || has(link::place(folder), &["seg"])
}

/// The data directory, if the path ends with `member` or `member/snap/db`.
pub(super) fn data_dir_of(path: &Path) -> Option<&Path> {
    let depth = [("member", 1), ("member/snap/db", 3)];
    let (_, depth) = depth.into_iter().find(|(end, _)| path.ends_with(end))?;
    // A data directory may itself be called `member`.
    path.ancestors().nth(depth).filter(|_| !has_member_folder(path))
}

fn has_member_folder(path: &Path) -> bool {
    ["member", "holdfast"].iter().any(|name| path.join(name).is_dir())
}

/// The folder of Holdfast's files that a start in the directory of `path` would use. A folder
/// counts only if `has_data` holds for it.
fn folder_of(path: &Path, has_data: fn(&Path) -> bool) -> Result<Option<PathBuf>, Cause> {
    let has_state = |folder: &&Path| has_data(folder);
    // A folder `wal` directly in a data directory is a `--wal-dir`, and does not make `path` a
    // member's folder.
    let is_member = has_superblock(path) || has_data(path) && !has_member_folder(path);
    let is_data_dir = path.is_dir() && !path.ends_with(DATABASE) && !is_member;
    let Some(data_dir) = data_dir_of(path).or(is_data_dir.then_some(path)) else {
        // A copy of `member` may have any name.
        let copy = if path.ends_with(DATABASE) { path.ancestors().nth(2) } else { Some(path) };
        return Ok(copy.filter(has_state).map(Path::to_path_buf));
    };
    let layout = Layout::of(data_dir);
    let advise = |cause| advised(cause, data_dir);
    let has_data_of_etcd = || layout.has_data_of_etcd().map_err(advise);
    let folder = match layout.state(Some(&layout.side.join("wal"))) {
        Ok(State::Replaced | State::ToImport) if has_data_of_etcd()? => return Ok(None),
        Ok(state) => layout.folder(state),
        // The path points into `member`, so the operator has chosen etcd's data.
        Err(why) if path != data_dir && has_data_of_etcd()? => {
            eprintln!("Warning: reading etcd's files, which lack all writes to Holdfast: {why}");
            return Ok(None);
        }
        Err(why) => return Err(advise(why)),
    };
    if folder == layout.side.as_path() && !has_state(&folder) {
        return Err(FaultKind::LostBirth.because(format!(
            "{} is missing, so Holdfast's data cannot be read: restore a snapshot. Any files of \
             etcd in {} lack all writes to Holdfast. To read them anyway, copy them to another \
             directory",
            state_in(folder).join(SUPERBLOCK).display(),
            layout.member.display()
        )));
    }
    if !has_state(&folder) {
        interrupted::refuse(folder).map_err(advise)?;
    } else if has_data_of_etcd()? {
        eprintln!(
            "Reading Holdfast's data in {}. To read the older files of etcd, copy them to another \
             directory.",
            folder.display()
        );
    }
    Ok(Some(folder).filter(has_state).map(Path::to_path_buf))
}

/// Locks the member's folder and its own log (laws 2 and 4).
fn locks(folder: &Path) -> Result<Vec<File>, Cause> {
    let or_else = "To read the original's log nevertheless, put a copy of it there. To do without any \
                   log, remove the link, and use `holdfast util salvage`";
    refuse_copy(folder, or_else)?;
    let files = [folder.join("lock"), link::place(folder)];
    files.iter().filter_map(|file| lock(file, folder).transpose()).collect()
}

/// Takes a shared lock, which fails while the member runs (law 2). A copy of the files may lack the
/// lock file.
fn lock(path: &Path, folder: &Path) -> Result<Option<File>, Cause> {
    let Some(file) = layout::unless_missing(File::open(path), path)? else { return Ok(None) };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(unfit(format!(
            "a member is still running in {}: stop it, or save a snapshot with etcdctl snapshot save",
            folder.display()
        ))),
        Err(TryLockError::Error(error)) => Err(failed("read", path, &error)),
    }
}

fn read(folder: &Path, may_skip_log: bool) -> Result<Stopped, Cause> {
    let disk: Arc<dyn Disk> = Arc::new(Overlay::new(folder));
    let identity = Engine::identity(&*disk)?;
    let whose = log_identity(identity);
    if check_id(folder).is_ok()
        && let Some(RecoveryNote::Copy { last, tail: Some(tail), .. }) =
            complete_copied_log(&disk, whose, &engine_options())?
    {
        eprintln!("Warning: this copy ends at {last}, and its original had entries up to {tail}.");
    }
    if is_bare_state(folder) {
        choose_complete_state(&disk, identity)?;
    }
    let mut engine = Engine::open(disk.clone(), identity, engine_options())?;
    let recovered = check_id(folder).and_then(|()| check_no_loss(folder)).and_then(|()| {
        Ok(Wal::reopen(&*disk, whose, WalOptions::default(), engine.mark().applied)?)
    });
    let revision = engine.mark().revision.0;
    let (time, log) = match recovered {
        Ok((wal, log)) => (last_time(&wal, &*disk), log),
        Err(_) if is_bare_state(folder) => {
            eprintln!("This copy of member/snap/db has no log, and ends with revision {revision}.");
            (None, RecoveredLog::default())
        }
        Err(fault) if may_skip_log => {
            eprintln!("Warning: {fault}. All changes after revision {revision} are left out.");
            (None, RecoveredLog::default())
        }
        Err(fault) => {
            return Err(fault.kind.because(format!(
                "{fault}. With --skip-hash-check, snapshot restore leaves the log out, and so all \
                 changes after revision {revision}"
            )));
        }
    };
    for cut in log.notes.iter().filter(|note| matches!(note, RecoveryNote::Cut { .. })) {
        eprintln!("Note: in the result, {cut}");
    }
    let mut machine = Machine::load(&Limits::default(), &engine);
    for entry in &log.entries {
        apply(entry, &mut machine, &mut engine)?;
    }
    let voters = machine::membership(&engine).voters().count();
    let doubtful = raise::doubtful(identity.member, voters, log.hard_state, &log.entries);
    let last = engine.mark().applied;
    eprintln!("The member's log ends in term {} with entry {}.", last.term.0, last.index.0);
    Ok(Stopped { state: engine.publish(), time, doubtful, _locks: Vec::new() })
}

/// A checkpoint may have ended during a copy. The superblock then names files that the copy lacks.
fn choose_complete_state(disk: &Arc<dyn Disk>, identity: EngineIdentity) -> Result<(), Fault> {
    let states = CopiedStates::find(disk, identity, &disk.list("data").unwrap_or_default());
    let Some(mut states) = states.filter(|states| states.lacking.is_some()) else { return Ok(()) };
    states.choose_complete_state(&engine_options());
    states.save_choice()
}

pub(super) fn log_identity(EngineIdentity { cluster, member }: EngineIdentity) -> WalIdentity {
    WalIdentity { cluster, member, incarnation: Incarnation(1), boot: identity::boot_id() }
}

/// Refuses a log that is known to have lost entries, until it has them again.
fn check_no_loss(folder: &Path) -> Result<(), Cause> {
    let files = [Salvage::unfinished_file(), Salvage::file(), Salvage::named_tail_file()]
        .map(|file| Overlay::path(folder, file.folder()).join(file.name()));
    let cause = "the log was damaged or rolled back, and may lack acknowledged entries. Use the data of another member";
    match files.into_iter().find(|file| file.exists()) {
        Some(file) => {
            Err(FaultKind::DamagedLog.because(format!("{} exists: {cause}", file.display())))
        }
        None => Ok(()),
    }
}

/// The time of the log's last entry with commands, also if the checkpoint covers it. The search
/// ends at an entry that is gone or damaged, because an older time would be wrong.
fn last_time(wal: &Wal, disk: &dyn Disk) -> Option<Time> {
    let entry_at = |index: Index| wal.entries(disk, index, index.next(), 0).ok()?.pop();
    let mut newest_first = (1..=wal.last().index.0).rev().map(Index).map_while(entry_at);
    let entry = newest_first
        .find(|entry| matches!(entry.kind, EntryKind::Normal) && !entry.data.is_empty())?;
    codec::time_of(&entry.data).map(Time)
}

pub(super) fn commands_of(entry: &Entry) -> Result<Vec<Command>, Fault> {
    let commands = match entry.kind {
        _ if entry.data.is_empty() => Ok(Vec::new()),
        EntryKind::Normal => codec::decode_entry(&entry.data),
        _ => codec::decode_change(&entry.data).map(|change| vec![change]),
    };
    commands.map_err(|error| Fault::new("cannot read a log entry", entry.at.to_string(), error))
}

fn apply(entry: &Entry, machine: &mut Machine, engine: &mut Engine) -> Result<(), Fault> {
    let mut applied = Applied::default();
    for command in &commands_of(entry)? {
        machine.apply(entry.at, command, engine, &mut applied)?;
    }
    machine.end_entry(entry.at, engine);
    engine.fault().map_or(Ok(()), Err)
}
