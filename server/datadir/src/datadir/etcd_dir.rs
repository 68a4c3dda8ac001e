//! Reads the data directory of a stopped etcd: its database, and the entries of its log that the
//! database lacks.
//!
//! ```text
//! member/snap/db                  the database
//! member/snap/INDEX.snap.db       a database from the leader, which etcd has not installed yet
//! member/snap/TERM-INDEX.snap     a snapshot of the v2 store, which has the members up to etcd 3.5
//! member/wal/*.wal                the log, unless `--wal-dir` names another folder
//! ```
//!
//! Laws: (1) the files are not changed; (2) while they are read, no etcd can start there; (3) every
//! refusal names the file and says what to do; (4) the same files are used that etcd would choose
//! at its start.
//!
//! So a database received from the leader replaces the installed one, if the log records that
//! snapshot (law 4).
//!
//! Worked example: etcd was killed. Its database ends with entry 90, its log with entry 93. `log`
//! has the last three entries.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_core::store::Cause;
use holdfast_etcdfile::{Database, Error, Log, State, V2Store};
use holdfast_member::restore::{kind_of, unusable};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::cause::{advised, failed, unfit};
use super::layout::has_file;

pub struct EtcdDir {
    pub database: Database<File>,
    /// Everything in the database except the keys. The members are those that etcd would list.
    pub state: State,
    /// The entries of the log that follow the database's last one.
    pub log: Log<File>,
    /// Warnings about the data for the operator, of one or two sentences each.
    pub(crate) warnings: Vec<String>,
    /// `member/snap/db`. Its lock keeps etcd from starting.
    _locked: File,
}

pub(crate) fn database_file(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap/db")
}

impl EtcdDir {
    /// Opens the data of a stopped etcd, if there is any. `wal_dir` is etcd's `--wal-dir`.
    ///
    /// # Errors
    /// An etcd still runs there, or the data is damaged or incomplete.
    pub fn open(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Option<EtcdDir>, Cause> {
        let file = database_file(data_dir);
        let usual = data_dir.join("member/wal");
        let mut folder = wal_dir.unwrap_or(&usual);
        let has_log =
            |folder: &Path| has_file(folder, &["wal"]).map_err(|why| advised(why, folder));
        if !has_log(folder)? && has_log(&usual)? {
            folder = &usual;
        }
        let has_database = file.try_exists().map_err(|error| unreadable(&file, &error))?;
        let (file_name, folder_name) = (file.display(), folder.display());
        match (has_database, has_log(folder)?) {
            (false, false) => return Ok(None),
            (true, true) => {}
            (true, false) => {
                return Err(unfit(format!(
                    "there is etcd's database {file_name}, but no log in {folder_name}. If etcd has run with \
                     --wal-dir, start Holdfast with the same flag. If the log is lost, restore what the database \
                     has: holdfast util snapshot restore {file_name} --skip-hash-check --data-dir NEW-DIRECTORY"
                )));
            }
            (false, true) => {
                return Err(unfit(format!(
                    "there is a log of etcd in {folder_name}, but not its database {file_name}. Put the database \
                     back, or restore a snapshot: holdfast util snapshot restore FILE --data-dir NEW-DIRECTORY"
                )));
            }
        }
        EtcdDir::read(&file, folder).map(Some)
    }

    /// Reads the database `installed`, or a newer one received from the leader, and the log in the
    /// folder `logs`.
    fn read(installed: &Path, logs: &Path) -> Result<EtcdDir, Cause> {
        let snap = installed.parent().expect("the database is in a folder");
        let locked = locked(installed)?;
        let (mut database, mut state) = read_database(installed)?;
        let installed_index = state.consistent_index;
        // etcd logs a snapshot from the leader first, and renames the file afterwards.
        let is_pending = |index: u64| {
            index > installed_index
                && Log::open(logs, index).is_ok_and(|log| log.has_snapshot(index))
        };
        let received = numbered_files(snap, ".snap.db")?;
        if let Some((index, file)) = received.into_iter().find(|(index, _)| is_pending(*index)) {
            (database, state) = read_database(&file)?;
            state.consistent_index = state.consistent_index.max(index);
        }
        let log = Log::open(logs, state.consistent_index).map_err(|error| damaged(logs, &error))?;
        // etcd 3.5.1 to 3.5.19 record a promotion only in the list of voters.
        let voters = state.conf_state.as_ref().map_or(&[][..], |conf| &conf.voters);
        for member in &mut state.members {
            member.is_learner &= !voters.contains(&member.id);
        }
        let warnings = match may_be_before(6, &state) {
            true => take_v2_store(&numbered_files(snap, ".snap")?, logs, &mut state),
            false => Vec::new(),
        };
        Ok(EtcdDir { database, state, log, warnings, _locked: locked })
    }
}

fn read_database(path: &Path) -> Result<(Database<File>, State), Cause> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    let database = Database::open(file).map_err(|error| damaged(path, &error))?;
    let state = database.state().map_err(|error| damaged(path, &error))?;
    Ok((database, state))
}

/// The files whose names end with an index and this suffix, the highest index first.
fn numbered_files(folder: &Path, suffix: &str) -> Result<Vec<(u64, PathBuf)>, Cause> {
    let mut found = Vec::new();
    for file in fs::read_dir(folder).map_err(|error| unreadable(folder, &error))? {
        let file = file.map_err(|error| unreadable(folder, &error))?;
        let name = file.file_name();
        let digits = name.to_str().and_then(|name| name.strip_suffix(suffix)?.rsplit('-').next());
        let index = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        found.extend(index.map(|index| (index, file.path())));
    }
    found.sort_by(|one, other| other.cmp(one));
    Ok(found)
}

/// Whether the data may come from an etcd older than 3.`limit`. A new database has no version.
pub(crate) fn may_be_before(limit: u32, state: &State) -> bool {
    let version = state.cluster_version.as_ref().or(state.storage_version.as_ref());
    let minor = version.and_then(|version| version.split('.').nth(1)?.parse::<u32>().ok());
    minor.is_none_or(|minor| minor < limit)
}

/// Replaces the member list in `state` with the list in etcd's v2 store. Returns warnings.
///
/// As in etcd, a snapshot that cannot be used is passed over. The last resort is the whole log.
fn take_v2_store(snapshots: &[(u64, PathBuf)], logs: &Path, state: &mut State) -> Vec<String> {
    let end = state.consistent_index;
    let snapshots = snapshots.iter().filter(|(index, _)| *index <= end);
    let mut first_error = None;
    for (index, file) in snapshots.map(|(index, file)| (*index, Some(file))).chain([(0, None)]) {
        let store = file.map_or(Ok(V2Store::default()), |file| read_v2_store(file));
        let keys = store.and_then(|store| {
            Log::open(logs, index).and_then(|log| store.catch_up(&log, state)).map_err(unusable)
        });
        match keys {
            Ok(0) => return Vec::new(),
            Ok(keys) => {
                return vec![format!(
                    "keys of etcd's v2 API are not imported, because Holdfast has only the v3 API. Their number is \
                     {keys}. If a program needs them, start etcd on its own files with --enable-v2, and copy them"
                )];
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    let warning = first_error.map(|error| {
        format!(
            "etcd's v2 store cannot be read: {error}. Keys of the v2 API are neither imported nor counted. The \
             members are taken from etcd's database, whose list may be out of date"
        )
    });
    warning.into_iter().collect()
}

fn read_v2_store(file: &Path) -> Result<V2Store, Cause> {
    let bytes = fs::read(file).map_err(|error| unreadable(file, &error))?;
    V2Store::of_snapshot(&bytes).map_err(|why| unusable(why).under(file.display()))
}

fn damaged(path: &Path, error: &Error) -> Cause {
    let names_file = matches!(error, Error::Log { .. } | Error::Unreadable { .. });
    kind_of(error).because(format!(
        "etcd's data is damaged: {}{error}. Nothing was changed. If the machine has lost its power, start etcd \
         there once, because it repairs the end of its log. Otherwise restore a snapshot or the data directory of \
         another member: holdfast util snapshot restore FILE-OR-DIRECTORY --data-dir NEW-DIRECTORY",
        if names_file { String::new() } else { format!("{}: ", path.display()) }
    ))
}

/// Opens the database and locks it, so that no etcd can start. Fails if a running etcd has locked
/// it.
fn locked(path: &Path) -> Result<File, Cause> {
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(file),
        Err(Errno::WOULDBLOCK) => Err(unfit(format!(
            "an etcd is still running there: it has locked {}. Stop it, and start Holdfast again",
            path.display()
        ))),
        Err(error) => Err(unreadable(path, &error.into())),
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Cause {
    advised(failed("read", path, error), path)
}
