//! Prepares and opens the member's data directory, and keeps other processes out of it.
//!
//! Holdfast's files live in `<data-dir>/member`. An import makes them in `<data-dir>/holdfast` first
//! ([`layout`]). The rest of `<data-dir>` is left alone, so that other programs may keep files
//! there, too: RKE2 has its `config` in it. The driver's recovery checks the content of the files
//! and the member that they belong to. [`crate::import`] deals with data of etcd.
//!
//! Laws:
//!  1. Every refusal names the directory and says what to do.
//!  2. A start waits while another process uses the directory, as etcd does. A killed process may
//!     still be ending when the next one is started.
//!  3. A folder is changed only under its lock. Earlier releases take the same lock.
//!  4. A member writes its notes into the folder that it has opened, even if the path leads to
//!     another folder by then.
//!
//! Worked example: a fresh `default.etcd` is made with permissions 0700 and gets `member/lock`.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::store::{Cause, Fault, FaultKind, SystemError};
use holdfast_member::telemetry::notation::took;
use holdfast_storage::disk::{FileDisk, FileOptions, OpenFolder, make_folder, write_file};
use tracing::{info, warn};

use cause::{advised, failed, unfit};
use layout::{FENCE, Layout, MEMBER_FENCE, State, has_superblock};

pub(crate) mod cause;
pub(crate) mod interrupted;
pub(crate) mod layout;
pub(crate) mod link;
pub mod log;
mod lost;
pub(crate) mod origin;
mod outdated;
mod restored;
pub mod settling;
mod steps;
pub mod volumes;

/// Checks that a directory holds a member of Holdfast. Changes nothing.
pub fn check_has_member(data_dir: &Path) -> Result<(), Cause> {
    let (layout, place) = (Layout::of(data_dir), data_dir.display());
    if [&layout.member, &layout.side].iter().any(|folder| has_superblock(folder) == Ok(true)) {
        return Ok(());
    }
    Err(match layout.has_data_of_etcd().map_err(|cause| advised(cause, data_dir))? {
        true => unfit(format!("{place} holds the data of etcd: use etcd's own etcdutl for it")),
        false => unfit(format!("{place} holds no data of a member: check --data-dir")),
    })
}

/// A data directory that this process can use.
#[derive(Debug, PartialEq, Eq)]
pub struct DataDir {
    layout: Layout,
    wal_dir: Option<PathBuf>,
    /// Whether a member will run here. False for a restore, which writes only within `member`.
    is_served: bool,
    pub warnings: Vec<String>,
}

impl DataDir {
    /// Makes `--data-dir` if it is missing, and checks it.
    ///
    /// # Errors
    /// The path is no directory, or cannot be read or written.
    pub fn prepare(path: &Path) -> Result<DataDir, Cause> {
        DataDir::at(path).map_err(|cause| advised(cause, path))
    }

    /// Like [`DataDir::prepare`], but the error has no advice.
    pub fn at(path: &Path) -> Result<DataDir, Cause> {
        let mut warnings = Vec::new();
        match fs::metadata(path) {
            Ok(meta) if !meta.is_dir() => {
                return Err(unfit(format!(
                    "--data-dir {} is not a directory: move it aside or choose another",
                    path.display()
                )));
            }
            Ok(meta) => {
                let mode = meta.permissions().mode() & 0o777;
                if mode & 0o077 != 0 {
                    warnings.push(format!(
                        "others may look into --data-dir {} (mode {mode:04o}): chmod 0700 it",
                        path.display()
                    ));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(unusable("look at", path, &error)),
        }
        make_folder(path).map_err(|error| unusable("make", path, &error))?;
        check_writable(path)?;
        Ok(DataDir { layout: Layout::of(path), wal_dir: None, is_served: false, warnings })
    }

    /// Sets the directory of the log (`--wal-dir`), if there is one.
    pub fn with_log(self, wal_dir: Option<&Path>) -> DataDir {
        DataDir { wal_dir: wal_dir.map(Path::to_path_buf), ..self }
    }

    /// Declares that a member will run in this directory.
    pub fn served(self) -> DataDir {
        DataDir { is_served: true, ..self }
    }

    /// The folder of Holdfast's files. [`DataDir::open`] may move them.
    pub fn holdfast(&self) -> PathBuf {
        self.layout.folder(self.state().unwrap_or(State::InMember)).to_path_buf()
    }

    /// The directory's name in messages.
    pub fn place(&self) -> String {
        self.layout.data_dir.display().to_string()
    }

    /// Records permanently that the member's files must not be used again. The next open moves them
    /// aside. `disk` must be the disk that the caller has locked.
    pub fn abandon(&self, disk: Arc<FileDisk>) -> Result<(), Cause> {
        disk.directory().within(|member| lost::decision(member).run())?;
        match lost::room::make_room(&(disk as _)) {
            Ok(0) => {}
            Ok(bytes) => warn!(
                bytes,
                "the disk is too small for two copies of this member: removed the files of the former \
                 log that the former checkpoint includes"
            ),
            Err(error) => warn!(%error, "the former log could not be shortened"),
        }
        warn!(
            "the former files of this member move to {}: delete them when you do not need them \
             any more",
            self.layout.member.join(lost::FOLDERS[0]).display()
        );
        Ok(())
    }

    /// Opens and locks the disk in the directory. Waits while another process uses it, and logs
    /// that. Migrates the layout of an earlier release, and completes a reset or a restore.
    ///
    /// # Errors
    /// The data is marked as unusable, it is not clear which folder has the valid data, or a system
    /// call fails.
    pub fn open(&self, options: FileOptions) -> Result<FileDisk, Cause> {
        Ok(self.open_within(options, Duration::MAX)?.expect("the wait has no end"))
    }

    /// As [`DataDir::open`]. `None` if the directory is still in use after `patience`.
    pub(crate) fn open_within(
        &self,
        options: FileOptions,
        patience: Duration,
    ) -> Result<Option<FileDisk>, Cause> {
        self.acquire(options, patience).map_err(|cause| {
            let log = self.wal_dir.iter().map(|log| format!(" or {}", log.display()));
            advised(cause, Path::new(&(self.place() + &log.collect::<String>())))
        })
    }

    /// Like [`DataDir::open_within`], but the error has no advice.
    pub fn acquire(
        &self,
        options: FileOptions,
        patience: Duration,
    ) -> Result<Option<FileDisk>, Cause> {
        let start = Instant::now();
        let mut logged_at = None;
        loop {
            let error = match self.try_open(options) {
                Ok(disk) => return Ok(Some(disk)),
                Err(Obstacle::Busy(_)) if start.elapsed() >= patience => return Ok(None),
                Err(Obstacle::Busy(error)) => error,
                Err(Obstacle::OfLog(why)) => return Err(why),
                Err(Obstacle::Refused(why)) => {
                    return Err(why.under(format!("--data-dir {}", self.place())));
                }
            };
            if logged_at.is_none_or(|logged_at: Instant| logged_at.elapsed() >= TELL_AGAIN) {
                logged_at = Some(Instant::now());
                let waited = took(start.elapsed());
                warn!(data_dir = self.place(), %error, %waited, "waiting for the data directory");
            }
            std::thread::sleep(LOOK_AGAIN);
        }
    }

    /// Logs where etcd's files are, and how to go back to them, for as long as they are kept.
    pub fn tell_of_outdated_files(&self) {
        if outdated::kept(&self.layout).is_some() {
            info!(
                "the files of etcd in {} are outdated: delete them when you are sure that you will \
                 not go back. {}",
                self.layout.member.join(outdated::FOLDER).display(),
                outdated::way_back(&self.layout, self.wal_dir.as_deref())
            );
        }
    }

    /// The file which shows that the member has run with an archive, if it has.
    pub fn archive_mark(&self) -> Option<PathBuf> {
        Some(self.layout.member.join(ARCHIVED)).filter(|mark| mark.exists())
    }

    /// Writes that file, for a forced start that leaves `--archive-url` out.
    pub fn mark_archived(&self) -> io::Result<()> {
        match self.archive_mark() {
            Some(_) => Ok(()),
            None => write_file(&self.layout.member.join(ARCHIVED), b""),
        }
    }

    /// Marks `member` as the target of a restore. No member starts there until a restore succeeds.
    pub(crate) fn mark_restore(&self) -> Result<(), Cause> {
        let mark = self.layout.member.join(layout::RESTORED);
        if layout::exists(&mark)? {
            return Ok(());
        }
        let written = make_folder(&self.layout.member).and_then(|()| write_file(&mark, b""));
        written.map_err(|error| failed("write", &mark, &error))
    }

    /// Lists the files of a finished restore in its mark.
    pub(crate) fn conclude_restore(&self) -> Result<(), Cause> {
        restored::listing(&self.layout.member)?.run()
    }

    fn state(&self) -> Result<State, Cause> {
        self.layout.state(self.wal_dir.as_deref())
    }

    fn try_open(&self, options: FileOptions) -> Result<FileDisk, Obstacle> {
        let state = self.arrange()?;
        let folder = self.layout.folder(state);
        let disk = FileDisk::open_with(folder, options).map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy => Obstacle::Busy(error.to_string()),
            _ => self.unopened(&error),
        })?;
        // The disk takes its own lock, so another process may have changed the directory before that.
        if self.state()? != state {
            return Err(Obstacle::Busy("another process has changed the directory".to_owned()));
        }
        refuse_disowned(folder)?;
        Ok(disk)
    }

    /// The refusal for a disk that does not open. It names `--wal-dir` if that cannot be used.
    fn unopened(&self, error: &io::Error) -> Obstacle {
        match self.wal_dir.as_deref().map(log::refuse_unusable) {
            Some(Err(cause)) => Obstacle::OfLog(cause),
            _ => FaultKind::Disk(SystemError::of(error)).because(error).into(),
        }
    }

    /// Moves the data and the log to their folders. Returns the state after that.
    fn arrange(&self) -> Result<State, Obstacle> {
        let layout = &self.layout;
        layout.refuse_nesting()?;
        // With `--wal-dir`, a note in the side folder (`holdfast`) tells a later start that only `member`
        // was deleted. If the note is missing, too, the disk of the data directory may not be mounted.
        let needs_side = layout::exists(&layout.side)?
            || layout.has_data_of_etcd()?
            || (self.is_served && self.wal_dir.is_some());
        let side_lock = needs_side.then(|| lock(&layout.side)).transpose()?;
        let state = if needs_side { self.arrange_side()? } else { self.state()? };
        let folder = layout.folder(state);
        let _lock = match side_lock {
            _ if state == State::InMember => (Some(lock(folder)?), side_lock),
            Some(_) => (None, side_lock),
            None => return Err(Obstacle::Busy("another process has made data".to_owned())),
        };
        if state == State::InMember && self.is_served {
            interrupted::refuse(folder)?;
            steps::run(&steps::reset(folder)?)?;
        }
        let wal_dir = log::wanted(layout, folder, self.wal_dir.as_deref());
        // Check whose log the link leads to, before any file is moved through the link.
        let is_linked = folder.join("wal").is_symlink();
        if is_linked {
            log::link_to_log(folder, wal_dir)?;
        }
        if state == State::InMember {
            self.arrange_member()?;
        }
        if !is_linked {
            if let Some(wal_dir) = wal_dir.filter(|_| layout.is_fenced()) {
                log::succeed(folder, wal_dir)?;
            }
            log::link_to_log(folder, wal_dir)?;
        }
        // A failure is only logged, so that the member can start on a full disk. The next start retries.
        if let Err(error) = log::tying(folder).and_then(|tying| steps::run(&tying)) {
            warn!(%error, "the id of the log directory could not be written");
        }
        if needs_side && let Err(error) = steps::run(&steps::fence_side(layout)) {
            warn!(%error, "a note in the data directory could not be written");
        }
        Ok(state)
    }

    /// Leaves only the member's own files in `member`, and those in their present places.
    fn arrange_member(&self) -> Result<(), Cause> {
        let member = &self.layout.member;
        if restored::is_among_others(member)? {
            lost::decision(member).run()?;
            warn!(
                "a restore was copied over other files. These move to {}: delete them when you do \
                 not need them any more",
                member.join(lost::FOLDERS[0]).display()
            );
        }
        let opened = OpenFolder::open(member).map_err(|error| failed("open", member, &error))?;
        opened.within(|member| steps::run(&lost::moving(member)?))?;
        steps::run(&steps::conversion(member)?)?;
        steps::run(&steps::fence_member(member))?;
        // By now, the data in the side folder is set aside. The removal works on a full disk, too.
        let mark = self.is_served.then(|| steps::Step::Remove(member.join(layout::RESTORED)));
        steps::run(mark.as_slice())
    }

    /// Moves the data of the side folder (`holdfast`) where it belongs. Returns the state after that.
    fn arrange_side(&self) -> Result<State, Obstacle> {
        let (layout, mut state) = (&self.layout, self.state()?);
        if state == State::ToMigrate {
            refuse_disowned(&layout.side)?;
            let shared = layout.member.join("wal");
            let place = link::place(&layout.side);
            if place != layout.side.join("wal") && log::are_same(&place, &shared) {
                // This data directory is a copy whose link still leads to the original's log. Link
                // it to the copied log, which would otherwise be taken for a leftover.
                link::make(&layout.side, &place)?;
            }
            steps::run(&steps::log_extraction(layout)?)?;
            self.migrate()?;
            state = self.state()?;
        }
        if matches!(state, State::Migrated | State::Replaced) {
            steps::run(&steps::retirement(layout)?)?;
            let (member, side) = (layout.member.display(), layout.side.display());
            match state {
                State::Migrated => info!("moved the data from {side} to {member}"),
                _ => warn!(
                    "{member} was replaced by a restored one. The former data is in {side}/{}: \
                     delete it when you do not need it any more",
                    steps::REPLACED
                ),
            }
            state = self.state()?;
        }
        Ok(state)
    }

    /// Copies the data of the side folder (`holdfast`) to `member`.
    fn migrate(&self) -> Result<(), Obstacle> {
        let (layout, wal_dir) = (&self.layout, self.wal_dir.as_deref());
        // `member` adopts the id of the log directory, so a wrong log must be detected before the move.
        log::link_to_log(&layout.side, log::wanted(layout, &layout.side, wal_dir))?;
        prefer_side(layout, wal_dir)?;
        if let Err(error) = steps::migration(layout).and_then(|copy| steps::run(&copy)) {
            // The incomplete copy may have filled the disk. The next start removes it, too.
            let _ = steps::clearing(layout).and_then(|clear| steps::run(&clear));
            return Err(error.into());
        }
        Ok(steps::commit(layout).run()?)
    }
}

/// Removes the files of an unfinished or outdated import. The caller has opened the folder `holdfast`.
pub(crate) fn discard_import(layout: &Layout) -> Result<(), Cause> {
    steps::run(&steps::unfinished_import(layout)?)
}

/// Makes the data in the side folder the valid one, and moves any files of etcd out of its way. The
/// caller holds the side folder's lock. The next open moves the data to `member`.
pub(crate) fn prefer_side(layout: &Layout, wal_dir: Option<&Path>) -> Result<(), Cause> {
    steps::run(&steps::announcement(layout)?)?;
    steps::run(&outdated::eviction(layout, wal_dir)?)
}

#[derive(Debug)]
enum Obstacle {
    /// Another process uses it.
    Busy(String),
    /// Waiting does not help.
    Refused(Cause),
    /// Like `Refused`, but the cause is in the directory of the log. The text names that directory.
    OfLog(Cause),
}

impl From<Cause> for Obstacle {
    fn from(why: Cause) -> Obstacle {
        Obstacle::Refused(why)
    }
}

/// Makes a folder if it is missing, and takes the lock that [`FileDisk`] takes there.
fn lock(folder: &Path) -> Result<Lock, Obstacle> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).mode(0o600);
    let made = if folder.is_dir() { Ok(()) } else { make_folder(folder) };
    exclusive(made.and_then(|()| options.open(folder.join("lock"))), folder)
}

/// An exclusive lock on a file, until it is dropped.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    /// Unlocks explicitly, because closing is not enough. A child process that another thread is
    /// starting has a copy of each descriptor, and that copy would keep the lock.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Takes an exclusive lock on `file`, which guards `folder`.
fn exclusive(file: io::Result<File>, folder: &Path) -> Result<Lock, Obstacle> {
    let place = folder.display();
    let refused = |error: io::Error| failed("lock", folder, &error);
    let file = file.map_err(refused)?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(Obstacle::Busy(format!(
            "the directory {place} is in use by another process: stop it, or use another directory"
        ))),
        Err(TryLockError::Error(error)) => Err(refused(error).into()),
    }
}

/// Marks the data in the folder of Holdfast's files as unusable, and records why. This is for a
/// member that lost its data, restarted empty, and was refused by its peers. Without the mark, a
/// member that founded its cluster alone would serve clients after each start, until a peer refused
/// it again.
pub fn mark_unusable(folder: &Path, why: &Fault) -> io::Result<()> {
    write_file(&folder.join(DISOWNED), why.to_string().as_bytes())
}

/// Refuses data that is marked as unusable. The folder must be locked, because the previous process
/// may write the mark when it ends.
pub(crate) fn refuse_disowned(folder: &Path) -> Result<(), Cause> {
    let note = folder.join(DISOWNED);
    match fs::read_to_string(&note) {
        Ok(why) if why != FENCE && why != MEMBER_FENCE => Err(FaultKind::Disowned
            .because(format!("the data may not be used again, says {}: {why}", note.display()))),
        _ => Ok(()),
    }
}

/// The file that [`mark_unusable`] writes.
const DISOWNED: &str = "disowned";

const ARCHIVED: &str = "archived";

const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The pause between two log lines about the wait.
const TELL_AGAIN: Duration = Duration::from_secs(10);

/// Checks the directory by writing a file. Permission bits are not enough, because the file system
/// may be mounted read-only.
fn check_writable(path: &Path) -> Result<(), Cause> {
    fs::read_dir(path).map_err(|error| unusable("read", path, &error))?;
    let probe = path.join(format!("{}{}", layout::WRITE_CHECK, std::process::id()));
    let made = OpenOptions::new().write(true).create(true).truncate(true).open(&probe);
    made.and_then(|_| fs::remove_file(&probe)).map_err(|error| unusable("write to", path, &error))
}

fn unusable(action: &str, path: &Path, error: &io::Error) -> Cause {
    failed(&format!("{action} --data-dir"), path, error)
}

#[cfg(test)]
mod crash_tests;
pub(crate) mod etcd_dir;
#[cfg(test)]
mod tests;
