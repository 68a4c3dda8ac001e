//! Changes the layout of a data directory, in steps that a crash may interrupt anywhere.
//!
//! Each change is a list of steps. The caller holds the side folder's lock.
//!
//! Laws:
//!  1. A step is durable before the next one begins.
//!  2. After any number of steps, [`Layout::state`] finds the member's data complete, and the next
//!     start finishes the change.
//!  3. A migration leaves the original untouched until the copy is complete. The copy consists of
//!     hard links, so it takes no time and no space, unless `member` is on another file system.
//!
//! Worked example: the file `member/migrating` is written, all files are linked into `member`, and
//! `migrating` is renamed to `migrated`. Then the files of the side folder (`holdfast`) are
//! removed, and at last `migrated`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use holdfast_core::store::Cause;
use holdfast_storage::disk::{make_folder, rename_file, sync_name, write_file};

use super::cause::{failed, unfit};
use super::layout::{DATABASE, FENCE, Layout, MIGRATED, MIGRATING, NEW_LOG, RETIRING, exists};
use super::origin::{DONE, NOTE, TAG};
use super::{DISOWNED, log};

/// The folder for data that a restore or a reset has replaced. It has only the latest such data.
pub(super) const REPLACED: &str = "replaced";

/// The text in the folder that stands in the place of etcd's database.
const README: &str = "Holdfast has no database file. Its data is in the folders data and wal of \
member.\nThe commands snapshot restore, snapshot status and hashkv of its etcdutl take the data \
directory of a stopped member.\n";

/// One change in the file system.
#[derive(Debug)]
pub(super) enum Step {
    /// Makes a folder if it is missing.
    Folder(PathBuf),
    /// Writes this text to a file, atomically.
    Write(PathBuf, String),
    /// Makes a hard link to a file, or else copies it.
    Copy(PathBuf, PathBuf),
    Link {
        target: PathBuf,
        at: PathBuf,
    },
    /// Renames a file or a folder, also into another folder.
    Rename(PathBuf, PathBuf),
    /// Removes a file, a link or a whole folder, if it exists.
    Remove(PathBuf),
}

impl Step {
    pub fn run(&self) -> Result<(), Cause> {
        let (verb, path, done) = match self {
            Step::Folder(path) => ("make", path, make_folder(path)),
            Step::Write(path, text) => ("write", path, write(path, text)),
            Step::Copy(from, to) => ("make", to, copy(from, to)),
            Step::Link { target, at } => {
                ("make", at, symlink(target, at).and_then(|()| sync_name(at)))
            }
            Step::Rename(from, to) => {
                ("move", from, rename_file(from, to).and_then(|()| sync_name(from)))
            }
            Step::Remove(path) => ("remove", path, remove(path)),
        };
        done.map_err(|error| failed(verb, path, &error))
    }
}

pub(super) fn run(steps: &[Step]) -> Result<(), Cause> {
    steps.iter().try_for_each(Step::run)
}

/// The steps that keep earlier releases out of the side folder (`holdfast`). They also stop a
/// process that already waits for the folder's lock.
pub(super) fn fence_side(layout: &Layout) -> Vec<Step> {
    let write = Step::Write(layout.side.join(DISOWNED), FENCE.to_owned());
    if layout.is_fenced() { Vec::new() } else { vec![write] }
}

/// Keeps etcd and earlier releases out of a data directory that has this `member`.
pub(super) fn fence_member(layout: &Layout) -> Vec<Step> {
    let database = layout.member.join(DATABASE);
    let readme = database.join("README");
    match readme.exists() {
        true => Vec::new(),
        false => vec![Step::Folder(database), Step::Write(readme, README.to_owned())],
    }
}

/// Copies the side folder's data to `member`. [`commit`] must follow.
pub(super) fn migration(layout: &Layout) -> Result<Vec<Step>, Cause> {
    let Layout { member, side, .. } = layout;
    let mut steps = fence_side(layout);
    steps.push(Step::Folder(member.clone()));
    steps.push(Step::Write(member.join(MIGRATING), String::new()));
    steps.extend(fence_member(layout));
    steps.extend(clearing(layout)?);
    for name in ["wal", "data"] {
        let (from, to) = (side.join(name), member.join(name));
        if from.is_symlink() {
            let target = from.canonicalize();
            let target = target.map_err(|error| failed("follow", &from, &error))?;
            steps.extend([Step::Remove(to.clone()), Step::Link { target, at: to }]);
        } else if exists(&from)? {
            steps.extend(copying(&from, &to)?);
        }
    }
    Ok(steps)
}

/// The step that makes the copy in `member` the valid data.
pub(super) fn commit(layout: &Layout) -> Step {
    Step::Rename(layout.member.join(MIGRATING), layout.member.join(MIGRATED))
}

/// Removes the files of an incomplete copy. The folders stay, because they may be mount points.
pub(super) fn clearing(layout: &Layout) -> Result<Vec<Step>, Cause> {
    let mut paths = Vec::new();
    for folder in ["data", "wal"].map(|name| layout.member.join(name)) {
        if folder.is_symlink() {
            paths.push(folder);
            continue;
        }
        let files = log::own_files(&folder)?;
        if !files.is_empty() && !exists(&layout.member.join(MIGRATING))? {
            return Err(unfit(format!("{} is not empty", folder.display())));
        }
        paths.extend(files);
    }
    Ok(paths.into_iter().map(Step::Remove).collect())
}

/// The steps that give up the data of the side folder (`holdfast`). The data is removed after a
/// migration, and kept in [`REPLACED`] otherwise. A mount point is refused here, because there is
/// no way back after the first step.
pub(super) fn retirement(layout: &Layout) -> Result<Vec<Step>, Cause> {
    if let Some(mount) = layout.mount_in_side() {
        let (mount, member, side) =
            (mount.display(), layout.member.display(), layout.side.display());
        return Err(unfit(format!(
            "{member} replaces the data in {side}, but {mount} is a mount point and cannot be \
             moved. To use {member}, unmount {mount} and move {side} away. To go on with the former \
             data, move {member} away"
        )));
    }
    let (retiring, migrated) = (layout.side.join(RETIRING), layout.member.join(MIGRATED));
    let mut steps = fence_side(layout);
    steps.push(Step::Folder(retiring.clone()));
    for name in ["data", "wal", NOTE, DONE, TAG, NEW_LOG, log::ID, "probe"] {
        let path = layout.side.join(name);
        if name == "wal" && path.is_symlink() {
            // Remove only the link. The directory of `--wal-dir` stays in use for the member's new log.
            steps.push(Step::Remove(path));
        } else if exists(&path)? {
            steps.push(Step::Rename(path, retiring.join(name)));
        }
    }
    let replaced = layout.side.join(REPLACED);
    steps.extend(match exists(&migrated)? {
        true => [Step::Remove(retiring), Step::Remove(migrated)],
        false => [Step::Remove(replaced.clone()), Step::Rename(retiring, replaced)],
    });
    Ok(steps)
}

/// Moves the log into the side folder, if an earlier release was started with
/// `--wal-dir=<data-dir>/member/wal`. Deleting etcd's files would delete the log there.
pub(super) fn log_extraction(layout: &Layout) -> Result<Vec<Step>, Cause> {
    let (shared, own) = (layout.member.join("wal"), layout.side.join("wal"));
    if shared.is_symlink() || !log::is_marked(&shared) {
        return Ok(Vec::new());
    }
    let (new, files) = (layout.side.join(NEW_LOG), log::own_files(&shared)?);
    let mut steps = Vec::new();
    if log::are_same(&own, &shared) || (log::own_files(&own)?.is_empty() && !files.is_empty()) {
        steps.push(Step::Remove(new.clone()));
        steps.extend(copying(&shared, &new)?);
        steps.extend([Step::Remove(own.clone()), Step::Rename(new, own)]);
    } else if !files.iter().all(|file| inside(&own, file).exists()) {
        return Ok(Vec::new());
    }
    steps.extend(files.into_iter().map(Step::Remove));
    steps.push(Step::Remove(shared.join(log::MARK)));
    Ok(steps)
}

/// Copies Holdfast's files from one folder to another.
pub(super) fn copying(from: &Path, to: &Path) -> Result<Vec<Step>, Cause> {
    let copies = log::own_files(from)?.into_iter().map(|file| {
        let copy = inside(to, &file);
        Step::Copy(file, copy)
    });
    Ok([Step::Folder(to.to_path_buf())].into_iter().chain(copies).collect())
}

/// The path that a listed file has in another folder.
pub(super) fn inside(folder: &Path, file: &Path) -> PathBuf {
    folder.join(file.file_name().expect("a listed file has a name"))
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    write_file(&new, text.as_bytes())?;
    rename_file(&new, path)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Ok(()) => {}
        // Copying onto a hard link to the same file would truncate the original.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(error),
        Err(_) => {
            // Wait for pending writes of a killed process, which hold the file's lock until they end.
            File::open(from)?.lock_shared()?;
            fs::copy(from, to)?;
        }
    }
    File::open(to)?.sync_all()?;
    sync_name(to)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path)?,
        _ => fs::remove_file(path)?,
    }
    sync_name(path)
}
