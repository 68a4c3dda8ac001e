//! Changes the layout of a data directory, in steps that a crash may interrupt anywhere.
//!
//! Each change is a list of steps. The caller holds the lock of the folder that has the data.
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
use super::layout::{
    DATABASE, FENCE, FORMER_STATE, Layout, MEMBER_FENCE, MIGRATED, MIGRATING, NEW_LOG, RETIRING,
    exists, has_file, has_state_files, is_mounted, is_readme, names, state_in,
};
use super::origin::{DONE, NOTE, TAG};
use super::{DISOWNED, link, log};

/// The folder for data that a restore or a reset has replaced. It has only the latest such data.
pub(super) const REPLACED: &str = "replaced";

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
    pub(super) fn run(&self) -> Result<(), Cause> {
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
pub(super) fn fence_member(member: &Path) -> Vec<Step> {
    let (note, state) = (member.join(DISOWNED), member.join(DATABASE));
    let is_open = fs::read(&note).map_or(true, |text| text == FENCE.as_bytes());
    let write = is_open.then(|| Step::Write(note, MEMBER_FENCE.to_owned()));
    write.into_iter().chain((!state.is_dir()).then_some(Step::Folder(state))).collect()
}

/// Removes the notes about a former state and log, if the operator has deleted both to reset the
/// member.
pub(super) fn reset(member: &Path) -> Result<Vec<Step>, Cause> {
    if has_state_files(member)? || has_file(&link::place(member), &["seg"])? {
        return Ok(Vec::new());
    }
    Ok(vec![Step::Remove(member.join(log::ID)), Step::Remove(member.join(DISOWNED))])
}

/// Moves the state of an earlier release from `member/data` to `member/snap/db`.
pub(super) fn conversion(member: &Path) -> Result<Vec<Step>, Cause> {
    let (from, to) = (member.join(FORMER_STATE), member.join(DATABASE));
    if state_in(member) != from {
        // An empty folder would be in the way of a return to the earlier release.
        let is_plain = from.is_dir() && !from.is_symlink() && !is_mounted(&from);
        return Ok(Vec::from_iter(is_plain.then_some(Step::Remove(from))));
    }
    if from.is_symlink() && log::are_same(&from, &to) {
        return Ok(vec![Step::Remove(from)]);
    }
    let (old, new) = (from.display(), to.display());
    if !names(&to)?.iter().all(|file| is_readme(file)) {
        return Err(unfit(format!(
            "both {old} and {new} have files. To use {old}, such as a backup or a restore of an \
             earlier release, move {new} away. To use {new}, move {old} away"
        )));
    }
    if [&from, &member.join("snap"), &to].into_iter().any(|folder| is_mounted(folder)) {
        return Err(unfit(format!(
            "the state belongs in {new} now, and cannot be moved there across a mount point. Move \
             the files of {old} to {new}, or mount their volume there"
        )));
    }
    // The text goes first, because a full disk needs its block for the fence.
    let mut steps = Vec::from_iter(names(&to)?.into_iter().map(Step::Remove));
    steps.extend(fence_member(member));
    match from.is_symlink() {
        true => steps.extend(linking(&from, to)?.into_iter().chain([Step::Remove(from)])),
        false => steps.push(Step::Rename(from, to)),
    }
    Ok(steps)
}

/// Replaces `at` by a link to the place that `link` leads to.
fn linking(link: &Path, at: PathBuf) -> Result<[Step; 2], Cause> {
    let target = link.canonicalize().map_err(|error| failed("follow", link, &error))?;
    Ok([Step::Remove(at.clone()), Step::Link { target, at }])
}

/// Empties the side folder for an import. The folder `snap` shows that the files of the log belong to
/// an import, so it is there before the first of them, and until the last is gone.
pub(super) fn unfinished_import(layout: &Layout) -> Result<Vec<Step>, Cause> {
    let side = &layout.side;
    let mut files = log::own_files(&link::place(side))?;
    files.retain(|file| !file.ends_with(log::ID));
    files.extend(names(&side.join(DATABASE))?);
    files.extend([FORMER_STATE, NOTE, DONE].map(|name| side.join(name)));
    let removals = files.into_iter().map(Step::Remove);
    Ok([Step::Folder(side.join("snap"))].into_iter().chain(removals).collect())
}

/// Declares that the side folder has the member's data. [`super::outdated::eviction`] and
/// [`migration`] must follow.
pub(super) fn announcement(layout: &Layout) -> Result<Vec<Step>, Cause> {
    let Layout { member, side, .. } = layout;
    if layout.side_is_apart() {
        let (member, side) = (member.display(), side.display());
        return Err(unfit(format!(
            "the data in {side} belongs in {member}, but is on a file system of its own: move \
             {member} away, and mount or link that data in its place"
        )));
    }
    if !exists(&member.join(MIGRATING))?
        && !layout.has_database_of_etcd()
        && let Some(file) = copies(layout)?.iter().find(|file| file.is_file() && !is_readme(file))
    {
        let (file, side) = (file.display(), side.display());
        return Err(unfit(format!("{file} is in the way of the data in {side}: move one away")));
    }
    let mut steps = fence_side(layout);
    steps
        .extend([Step::Folder(member.clone()), Step::Write(member.join(MIGRATING), String::new())]);
    Ok(steps)
}

/// Copies the side folder's data to `member`. [`commit`] must follow.
pub(super) fn migration(layout: &Layout) -> Result<Vec<Step>, Cause> {
    let Layout { member, side, .. } = layout;
    let mut steps = clearing(layout)?;
    steps.extend(fence_member(member));
    for (from, name) in [(side.join("wal"), "wal"), (state_in(side), DATABASE)] {
        if from.is_symlink() {
            steps.extend(linking(&from, member.join(name))?);
        } else if exists(&from)? {
            steps.extend(copying(&from, &member.join(name))?);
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
    let paths = copies(layout)?.into_iter().chain([layout.member.join(log::ID)]);
    Ok(paths.map(Step::Remove).collect())
}

/// The files and links in `member` that a migration may have made.
fn copies(layout: &Layout) -> Result<Vec<PathBuf>, Cause> {
    let (Layout { member, side, .. }, mut paths) = (layout, Vec::new());
    for folder in [FORMER_STATE, DATABASE, "wal"].map(|name| member.join(name)) {
        // The files behind a link that the copy has made are the originals.
        let is_original = |original: &PathBuf| log::are_same(&folder, original);
        match [state_in(side), side.join("wal")].iter().any(is_original) {
            true => paths.extend(folder.is_symlink().then_some(folder)),
            false => paths.extend(log::own_files(&folder)?),
        }
    }
    Ok(paths)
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
    for name in [FORMER_STATE, "snap", "wal", NOTE, DONE, TAG, NEW_LOG, log::ID, "probe"] {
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
