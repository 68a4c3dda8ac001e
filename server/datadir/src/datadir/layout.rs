//! Tells from the names in a data directory which folder has the member's data.
//!
//! Runbooks for etcd copy, delete and replace `member`, `member/snap/db` and `member/wal`. So a
//! member always runs in `member`, with its state in `snap/db` and its log in `wal`. A start first
//! moves data there from two other places. The *side folder* `holdfast` has the result of an import,
//! or the data of an earlier release. The folder `data` has the state of an earlier release.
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
//! | etcd's data | no data that a member has run with | `ToImport` |
//! | etcd's data that an earlier release has imported | data | `ToMigrate` |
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
use holdfast_storage::disk::STATE_FOLDER;

use super::cause::{failed, unfit};
use super::{DISOWNED, log, origin, outdated};

/// The file whose existence shows that a folder has a state.
pub(crate) const SUPERBLOCK: &str = "superblock";

/// The path of etcd's database in `member`, and of Holdfast's state. The state is a folder, so etcd
/// refuses the directory.
pub(crate) const DATABASE: &str = STATE_FOLDER;

/// The folder of the state in earlier releases, and among files that were moved aside.
pub(crate) const FORMER_STATE: &str = "data";

/// A file in `member` that says: the copy of the data from `holdfast` is incomplete.
pub(super) const MIGRATING: &str = "migrating";

/// A file in `member` that says: the copy is complete, and the original is still to be removed.
pub(super) const MIGRATED: &str = "migrated";

/// A file in `member` that says: a restore has made the data, and no member has run with it. Only such
/// data replaces the data in `holdfast`. [`super::restored`] says what the file contains.
pub(super) const RESTORED: &str = "restored";

/// A folder in `holdfast` that collects the data that is given up.
pub(super) const RETIRING: &str = "retiring";

/// A folder in `holdfast` that holds the log while it is moved out of `member/wal`.
pub(super) const NEW_LOG: &str = "wal.inside";

/// The text of `holdfast/disowned` that keeps earlier releases out. They print it. This release
/// recognises the note by this text, so the text is part of the format.
pub(super) const FENCE: &str = "a newer release of Holdfast has used it; start that release, or \
                                save a snapshot there and restore it with this one\n";

/// The same for `member/disowned`. Without it, 0.1.1 would take the state for lost.
pub(super) const MEMBER_FENCE: &str = "a newer release of Holdfast keeps the state in \
                                       member/snap/db. To go back, run this in the data directory: \
                                       mv member/snap/db member/data && rm member/disowned\n";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub data_dir: PathBuf,
    pub member: PathBuf,
    pub side: PathBuf,
}

/// Where a start finds the member's data. The table at the top of this file has the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The member's data is in `member`, or will be made there.
    InMember,
    /// `member` has the data of etcd. An import copies it into `holdfast`.
    ToImport,
    /// The member's data is in `holdfast`, and belongs in `member`.
    ToMigrate,
    /// The data in `holdfast` was copied to `member`, and is to be removed.
    Migrated,
    /// A restored `member` was moved in. The data in `holdfast` is to be set aside.
    Replaced,
}

impl Layout {
    pub(crate) fn of(data_dir: &Path) -> Layout {
        let (member, side) = (data_dir.join("member"), data_dir.join("holdfast"));
        Layout { data_dir: data_dir.to_path_buf(), member, side }
    }

    /// Inspects the directory to find where the member's data is.
    ///
    /// # Errors
    /// The directory cannot be read, or it is not clear which data is valid. The text says what to do.
    pub(crate) fn state(&self, wal_dir: Option<&Path>) -> Result<State, Cause> {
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
        // etcd may run until its database is moved, so the mark counts only from then on.
        if exists(&self.member.join(MIGRATING))? && !self.has_database_of_etcd() {
            return side_has_data.then_some(State::ToMigrate).ok_or_else(|| {
                unfit(format!(
                    "{member} is an incomplete copy of {side}, which has no data any more: put \
                     {side} back, or move {member} away to start a new member"
                ))
            });
        }
        Ok(match (self.member_has_own_data()?, self.has_data_of_etcd()?) {
            (true, true) => {
                return Err(unfit(format!(
                    "{member} has files of both Holdfast and etcd. To go on with Holdfast's data, \
                     move the files {member}/wal/*.wal away. {}",
                    outdated::way_back(self, wal_dir)
                )));
            }
            (true, false) if has_superblock(&self.member)? && side_has_data => {
                if !exists(&self.member.join(RESTORED))? {
                    self.refuse_rival()?;
                }
                State::Replaced
            }
            (true, false) => State::InMember,
            (false, true) if origin::is_replaced(self, wal_dir)? => State::Replaced,
            (false, true) if origin::is_imported(self)? => State::ToMigrate,
            (false, true) => State::ToImport,
            (false, false) if !side_has_data => State::InMember,
            (false, false) => State::ToMigrate,
        })
    }

    /// Refuses to go on if the side folder (`holdfast`) has data, too. Empty folders do not count,
    /// because an earlier release that was refused there may leave them.
    fn refuse_rival(&self) -> Result<(), Cause> {
        if !has_state_files(&self.side)? {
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
    pub(crate) fn refuse_nesting(&self) -> Result<(), Cause> {
        if !has_superblock(&self.data_dir)? || exists(&self.member)? || exists(&self.side)? {
            return Ok(());
        }
        Err(unfit(
            "this is the folder `member` of a data directory: name the directory above it, or move \
             these files into a folder `member`",
        ))
    }

    /// The folder that has the member's data in this state, or will get it.
    pub(crate) fn folder(&self, state: State) -> &Path {
        match state {
            State::ToImport | State::ToMigrate => &self.side,
            State::Replaced if self.has_data_of_etcd() == Ok(true) => &self.side,
            State::InMember | State::Migrated | State::Replaced => &self.member,
        }
    }

    /// Whether `member` has etcd's database or log.
    pub(crate) fn has_data_of_etcd(&self) -> Result<bool, Cause> {
        let log = self.member.join("wal");
        // Earlier releases have left etcd's imported log in `--wal-dir`.
        Ok(self.has_database_of_etcd() || (!log::is_marked(&log) && has_file(&log, &["wal"])?))
    }

    pub(crate) fn has_database_of_etcd(&self) -> bool {
        self.member.join(DATABASE).is_file()
    }

    fn member_has_own_data(&self) -> Result<bool, Cause> {
        let log = self.member.join("wal");
        // A log that is marked as a `--wal-dir` belongs to the data in `holdfast`, even if it lies
        // in `member/wal`. A log beside etcd's database is left from a return to etcd.
        let may_be_own = !log::is_marked(&log) && !self.has_database_of_etcd();
        Ok(has_state_files(&self.member)? || (may_be_own && has_file(&log, &["seg"])?))
    }

    fn side_has_data(&self) -> Result<bool, Cause> {
        let has = |name| exists(&self.side.join(name));
        Ok(has(FORMER_STATE)? || has("snap")? || has("wal")?)
    }

    /// Whether the operator has put a part of the side folder (`holdfast`) on its own file system.
    /// In `member`, that data might not fit, or would be on the wrong disk.
    pub(crate) fn side_is_apart(&self) -> bool {
        let device = |path: &PathBuf| fs::metadata(path).ok().map(|meta| meta.dev());
        let usual = [device(&self.data_dir), device(&self.member)];
        let log = Some(self.side.join("wal")).filter(|log| !log.is_symlink());
        let parts = [self.side.clone(), self.side.join("data")].into_iter().chain(log);
        self.mount_in_side().is_some()
            || parts.filter_map(|part| device(&part)).any(|device| !usual.contains(&Some(device)))
    }

    /// A folder of the side folder's data that is a mount point, and so cannot be moved.
    pub(crate) fn mount_in_side(&self) -> Option<PathBuf> {
        ["data", "wal"].into_iter().map(|name| self.side.join(name)).find(|part| is_mounted(part))
    }

    /// Whether the side folder has the note that keeps earlier releases out.
    pub(crate) fn is_fenced(&self) -> bool {
        fs::read(self.side.join(DISOWNED)).is_ok_and(|note| note == FENCE.as_bytes())
    }

    /// Whether a restore may fill the directory: it is missing, empty, or as a reset or a failed
    /// restore leaves it.
    pub(crate) fn is_free(&self) -> bool {
        let is_left = |path: &PathBuf| match names(path) {
            _ if is_write_check(path) => true,
            Ok(inside) if *path == self.member => {
                let is_mark = |file: &PathBuf| file.ends_with("lock") || file.ends_with(RESTORED);
                inside.iter().all(is_mark) && path.is_dir()
            }
            Ok(inside) if *path == self.side => {
                let is_ours = self.is_fenced() || inside == [path.join("lock")];
                is_ours && self.side_has_data() == Ok(false)
            }
            _ => false,
        };
        names(&self.data_dir).is_ok_and(|inside| inside.iter().all(is_left))
    }
}

/// The folder that has the state of the member in `folder`, in any layout.
pub(crate) fn state_in(folder: &Path) -> PathBuf {
    let former = folder.join(FORMER_STATE);
    match names(&former) {
        Ok(files) if files.is_empty() => folder.join(DATABASE),
        _ => former,
    }
}

/// The files in the folder of a state. There are none if the path is etcd's database.
pub(super) fn state_files(state: &Path) -> Result<Vec<PathBuf>, Cause> {
    let mut files = if state.is_file() { Vec::new() } else { names(state)? };
    files.retain(|file| !file.is_dir() && !is_readme(file));
    Ok(files)
}

/// Whether this is the text that earlier releases have put into [`DATABASE`].
pub(super) fn is_readme(file: &Path) -> bool {
    file.file_stem().is_some_and(|stem| stem == "README")
}

pub(super) fn has_state_files(folder: &Path) -> Result<bool, Cause> {
    Ok(!state_files(&state_in(folder))?.is_empty())
}

pub(crate) fn has_superblock(folder: &Path) -> Result<bool, Cause> {
    let state = state_in(folder);
    Ok(!state.is_file() && exists(&state.join(SUPERBLOCK))?)
}

/// The files that the mark [`RESTORED`] lists.
pub(super) fn restored_files(member: &Path) -> Result<Vec<PathBuf>, Cause> {
    let list = text_of(&member.join(RESTORED))?.unwrap_or_default();
    Ok(list.lines().map(|file| member.join(file)).collect())
}

/// The content of a file, if it exists.
pub(super) fn text_of(file: &Path) -> Result<Option<String>, Cause> {
    unless_missing(fs::read_to_string(file), file)
}

/// The result of a read of `path`. `None` if the path does not exist.
pub(crate) fn unless_missing<T>(read: io::Result<T>, path: &Path) -> Result<Option<T>, Cause> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| failed("read", path, &error)),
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
    Ok(unless_missing(fs::symlink_metadata(path), path)?.is_some())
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
    let Some(entries) = unless_missing(fs::read_dir(folder), folder)? else {
        return Ok(Vec::new());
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
