//! Tells from the names in a data directory which folder has the member's data.
//!
//! Runbooks for etcd delete `member` to reset a member, and move a restored `member` in to restore
//! it. So Holdfast keeps its files in `member`, too. They are in the *side folder* `holdfast` in two
//! cases: earlier releases kept them there, and after an import `member` has etcd's files, which
//! the operator may delete at any time.
//!
//! | `member` has | the side folder has | [`State`] |
//! |---|---|---|
//! | nothing, or is missing | no data | `InMember`: a new or reset member |
//! | nothing, or is missing | data | `ToMigrate` |
//! | an incomplete copy | data | `ToMigrate`: the copy begins again |
//! | an incomplete copy | no data | refused |
//! | a finished copy | data without the [`FENCE`] | refused: the side folder was moved in after the copy |
//! | a finished copy | anything else | `Migrated` |
//! | Holdfast's data | no data | `InMember` |
//! | Holdfast's data, newly restored | data | `Replaced` |
//! | other data of Holdfast | data | refused: either may be the restore |
//! | Holdfast's data without a superblock | anything | `InMember`: recovery judges the files |
//! | etcd's data | no data | `Beside`: an import follows |
//! | etcd's data that was imported, or a part of it | data | `Beside` |
//! | etcd's data, newly restored | data | `Replaced`: an import follows |
//! | other data of etcd | data | refused |
//! | data of both programs | anything | refused |
//!
//! Leaves out all changes ([`super::steps`]), and `--wal-dir` ([`super::log`]).
//!
//! Laws: (1) nothing is changed here; (2) a folder that cannot be read is an error, and never counts
//! as empty.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use holdfast_core::store::Cause;

use super::cause::{failed, unfit};
use super::{DISOWNED, log, origin};

/// The file whose existence shows that a folder has a state.
pub(crate) const SUPERBLOCK: &str = "data/superblock";

/// The path of etcd's database in `member`. Holdfast makes a folder there, so that etcd and earlier
/// releases of Holdfast refuse the directory, and a script that copies the database fails.
pub(crate) const DATABASE: &str = "snap/db";

/// A file in `member` that says: the copy of the data from `holdfast` is incomplete.
pub(super) const MIGRATING: &str = "migrating";

/// A file in `member` that says: the copy is complete, and the original is still to be removed.
pub(super) const MIGRATED: &str = "migrated";

/// A file in `member` that says: a restore has made the data, and no member has run with it. Only such
/// data replaces the data in `holdfast`. A start removes the file, which works on a full disk, too.
pub(super) const RESTORED: &str = "restored";

/// A folder in `holdfast` that collects the data that is given up.
pub(super) const RETIRING: &str = "retiring";

/// A folder in `holdfast` that holds the log while it is moved out of `member/wal`.
pub(super) const NEW_LOG: &str = "wal.inside";

/// The text of `holdfast/disowned` that keeps earlier releases out. They print it. This release
/// recognises the note by this text, so the text is part of the format.
pub(super) const FENCE: &str = "a newer release of Holdfast has used it; start that release, or \
                                save a snapshot there and restore it with this one\n";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub data_dir: PathBuf,
    pub member: PathBuf,
    pub side: PathBuf,
}

/// Where a start finds the member's data. The table at the top of this file has the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The member's data is in `member`, or will be made there.
    InMember,
    /// `member` has files of etcd. The member's data is in `holdfast`, or will be made there.
    Beside,
    /// The member's data is in `holdfast`, and belongs in `member`.
    ToMigrate,
    /// The data in `holdfast` was copied to `member`, and is to be removed.
    Migrated,
    /// A restored `member` was moved in. The data in `holdfast` is to be set aside.
    Replaced,
}

impl Layout {
    pub fn of(data_dir: &Path) -> Layout {
        let (member, side) = (data_dir.join("member"), data_dir.join("holdfast"));
        Layout { data_dir: data_dir.to_path_buf(), member, side }
    }

    /// Inspects the directory to find where the member's data is.
    ///
    /// # Errors
    /// The directory cannot be read, or it is not clear which data is valid. The text says what to do.
    pub fn state(&self, wal_dir: Option<&Path>) -> Result<State, Cause> {
        let (member, side) = (self.member.display(), self.side.display());
        if exists(&self.member)? && !self.member.is_dir() {
            return Err(unfit(format!(
                "{member} is no directory, and no link to one: mount the disk that it leads to, \
                 or move it aside"
            )));
        }
        if exists(&self.member.join(MIGRATED))? {
            // A migration first writes the note that keeps earlier releases out. So a side folder
            // without that note was moved in later.
            if !self.is_fenced() {
                self.refuse_rival()?;
            }
            return Ok(State::Migrated);
        }
        if exists(&self.side.join(RETIRING))? {
            return Ok(State::Replaced);
        }
        let side_has_data = self.side_has_data()?;
        if exists(&self.member.join(MIGRATING))? {
            return side_has_data.then_some(State::ToMigrate).ok_or_else(|| {
                unfit(format!(
                    "{member} is an incomplete copy of {side}, which has no data any more: put \
                     {side} back, or remove {member} to start a new member"
                ))
            });
        }
        let has_state = exists(&self.member.join(SUPERBLOCK))?;
        Ok(match (self.member_has_own_data()?, self.has_data_of_etcd()?) {
            (true, true) => {
                return Err(unfit(format!(
                    "{member} has files of both Holdfast and etcd: do not merge two such \
                     directories, but replace one with the other"
                )));
            }
            (true, false) if has_state && side_has_data => {
                if !exists(&self.member.join(RESTORED))? {
                    self.refuse_rival()?;
                }
                State::Replaced
            }
            (true, false) => State::InMember,
            (false, true) if origin::is_replaced(self, wal_dir)? => State::Replaced,
            (false, true) => State::Beside,
            (false, false) if !side_has_data => State::InMember,
            (false, false) if self.has_remains_of_etcd()? => State::Beside,
            (false, false) => State::ToMigrate,
        })
    }

    /// Refuses to go on if the side folder (`holdfast`) has data, too. Empty folders do not count,
    /// because an earlier release that was refused there may leave them.
    fn refuse_rival(&self) -> Result<(), Cause> {
        if names(&self.side.join("data"))?.is_empty() {
            return Ok(());
        }
        let (member, side) = (self.member.display(), self.side.display());
        Err(unfit(format!(
            "both {member} and {side} have data, and {member} is no new restore. To use the data \
             in {side}, such as a backup or a restore of an earlier release, move {member} away. \
             To use the data in {member}, move {side} away"
        )))
    }

    /// Refuses to create an empty member inside the `member` folder of another data directory.
    pub fn refuse_nesting(&self) -> Result<(), Cause> {
        if !self.data_dir.join(SUPERBLOCK).exists() || exists(&self.member)? || exists(&self.side)?
        {
            return Ok(());
        }
        Err(unfit(
            "this is the folder `member` of a data directory: name the directory above it, or move \
             these files into a folder `member`",
        ))
    }

    /// The folder that has the member's data in this state, or will get it.
    pub fn folder(&self, state: State) -> &Path {
        match state {
            State::Beside | State::ToMigrate => &self.side,
            State::Replaced if self.has_data_of_etcd() == Ok(true) => &self.side,
            State::InMember | State::Migrated | State::Replaced => &self.member,
        }
    }

    /// Whether `member` has etcd's database or log.
    pub fn has_data_of_etcd(&self) -> Result<bool, Cause> {
        let (database, log) = (self.member.join(DATABASE), self.member.join("wal"));
        // Ignore etcd's imported log, which shares `--wal-dir` with Holdfast's log.
        Ok((exists(&database)? && !database.is_dir())
            || (!log::is_marked(&log) && has_file(&log, &["wal"])?))
    }

    /// Whether `member` has any file that etcd has written.
    fn has_remains_of_etcd(&self) -> Result<bool, Cause> {
        Ok(has_file(&self.member.join("snap"), &["snap", "db", "tmp", "broken"])?
            || has_file(&self.member.join("wal"), &log::EXTENSIONS_OF_ETCD)?)
    }

    fn member_has_own_data(&self) -> Result<bool, Cause> {
        let log = self.member.join("wal");
        // A log that is marked as a `--wal-dir` belongs to the data in `holdfast`, even if it lies
        // in `member/wal`.
        Ok(!names(&self.member.join("data"))?.is_empty()
            || (!log::is_marked(&log) && has_file(&log, &["seg"])?))
    }

    fn side_has_data(&self) -> Result<bool, Cause> {
        Ok(exists(&self.side.join("data"))? || exists(&self.side.join("wal"))?)
    }

    /// Whether the operator has put a part of the side folder (`holdfast`) on its own file system.
    /// In `member`, that data might not fit, or would be on the wrong disk.
    pub fn side_is_apart(&self) -> bool {
        let device = |path: &PathBuf| fs::metadata(path).ok().map(|meta| meta.dev());
        let usual = [device(&self.data_dir), device(&self.member)];
        let log = Some(self.side.join("wal")).filter(|log| !log.is_symlink());
        let parts = [self.side.clone(), self.side.join("data")].into_iter().chain(log);
        self.mount_in_side().is_some()
            || parts.filter_map(|part| device(&part)).any(|device| !usual.contains(&Some(device)))
    }

    /// A folder of the side folder's data that is a mount point, and so cannot be moved.
    pub fn mount_in_side(&self) -> Option<PathBuf> {
        ["data", "wal"].into_iter().map(|name| self.side.join(name)).find(|part| is_mounted(part))
    }

    /// Whether the side folder has the note that keeps earlier releases out.
    pub fn is_fenced(&self) -> bool {
        fs::read(self.side.join(DISOWNED)).is_ok_and(|note| note == FENCE.as_bytes())
    }

    /// Whether a restore may fill the directory: it is missing, empty, or as a reset leaves it.
    pub fn is_free(&self) -> bool {
        let is_left = |path: &PathBuf| match names(path) {
            _ if is_write_check(path) => true,
            Ok(inside) if *path == self.member => inside.is_empty() && path.is_dir(),
            Ok(inside) if *path == self.side => {
                let is_ours = self.is_fenced() || inside == [path.join("lock")];
                is_ours && self.side_has_data() == Ok(false)
            }
            _ => false,
        };
        names(&self.data_dir).is_ok_and(|inside| inside.iter().all(is_left))
    }
}

/// The start of the name of an empty file that tests whether a folder is writable. A process id follows.
pub(super) const WRITE_CHECK: &str = ".touch-";

fn is_write_check(path: &Path) -> bool {
    let process = path.file_name().and_then(|name| name.to_str()?.strip_prefix(WRITE_CHECK));
    process.is_some_and(|id| id.parse::<u32>().is_ok())
        && path.metadata().is_ok_and(|file| file.is_file() && file.len() == 0)
}

/// Whether the name exists. A dangling symbolic link counts.
pub(super) fn exists(path: &Path) -> Result<bool, Cause> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(failed("read", path, &error)),
    }
}

/// Whether the path is a mount point. A link to a mount point does not count.
pub(super) fn is_mounted(path: &Path) -> bool {
    // A bind mount may have the device of its parent. Linux 5.8 and later report such a mount point
    // directly.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
        if let Ok(found) = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty())
            && found.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT)
        {
            return found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT);
        }
    }
    let above = path.parent().and_then(|above| fs::metadata(above).ok());
    let own = fs::symlink_metadata(path).ok();
    own.zip(above).is_some_and(|(own, above)| own.dev() != above.dev())
}

/// The sorted paths in a folder. A missing folder counts as empty.
pub(super) fn names(folder: &Path) -> Result<Vec<PathBuf>, Cause> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| failed("read", folder, &error))?,
    };
    let paths: io::Result<Vec<PathBuf>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths.map_err(|error| failed("read", folder, &error))?;
    paths.sort();
    Ok(paths)
}

pub(crate) fn has_file(folder: &Path, extensions: &[&str]) -> Result<bool, Cause> {
    Ok(names(folder)?.iter().any(|file| has_extension(file, extensions)))
}

pub(super) fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    file.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted))
}
