//! Tells where the link `wal` in a member's folder leads, and whether that log is the member's own.
//!
//! A copy of a data directory has a copy of the link, which may still lead to the original's log. The
//! log's id does not show this, because the copy has the same id. The log's [`MARK`] and [`OWNER`] do.
//!
//! Leaves out the flag `--wal-dir`, and the decisions of a start ([`super::log`]).
//!
//! Laws: (1) a link into the original's directory stands for the same place in the copy; (2) a log
//! that has stayed with the original is not the copy's own; (3) earlier releases can follow each link
//! that is made here.
//!
//! Worked example: `cp -a /d /b` copies the link to `/d/wal`. The mark in `/b/wal` names `/d`, so the
//! log of `/b` is `/b/wal`. With a link to `/fast/wal`, the copy has no log of its own.

use std::path::{self, Path, PathBuf};
use std::{fs, io};

use holdfast_core::store::Cause;
use holdfast_storage::disk::FileId;

use super::cause::failed;
use super::layout::Layout;
use super::log::{MARK, are_same, id_in};
use super::steps::{self, Step};

/// The name of the file in a log directory that holds an [`Owner`]. Earlier releases ignore the file.
pub(super) const OWNER: &str = "data-inode";

/// The inodes that the last start has recorded in the log directory. They still match after a
/// rename, but not in a copy.
#[derive(PartialEq, Eq)]
struct Owner {
    /// The [`inode`] of the member's folder.
    folder: String,
    /// The [`inode`] of the log's file `data-dir`.
    mark: String,
    /// The link's target if `--wal-dir` has made the link. Empty if the operator has made it.
    target: String,
}

impl Owner {
    fn of(log: &Path) -> Option<Owner> {
        let text = fs::read_to_string(log.join(OWNER)).ok()?;
        let mut lines = text.splitn(3, '\n').map(str::to_owned);
        Some(Owner { folder: lines.next()?, mark: lines.next()?, target: lines.next()? })
    }
}

/// The directory that serves as `wal` of `folder`. In a copy, a link into the original maps to the
/// same place in the copy (law 1). The result may still belong to an [`original`].
pub(crate) fn place(folder: &Path) -> PathBuf {
    moved_along(folder).unwrap_or_else(|| folder.join("wal"))
}

/// Finds a log that was copied or moved together with `folder`, while the link still leads elsewhere. A
/// log outside of the data directory is accepted only if nothing is left at the former paths.
fn moved_along(folder: &Path) -> Option<PathBuf> {
    let link = folder.join("wal");
    let target = fs::read_link(&link).ok().filter(|target| target.is_absolute())?;
    let home = home(folder)?;
    if is_in_data_dir(&home) && named_by(&link).is_some_and(|named| is_in(folder, &named)) {
        // This copy has already run with the linked log, so a log inside it is outdated.
        return None;
    }
    // A renamed copy of `member` is not inside a data directory, so do not search its parents.
    let levels = if is_in_data_dir(&home) { usize::MAX } else { 1 };
    for (up, base) in home.ancestors().take(levels).enumerate() {
        for top in target.ancestors() {
            let log = base.join(target.strip_prefix(top).ok()?);
            let Some(former) = named_by(&log).filter(|_| !are_same(&log, &link)) else { continue };
            let is_top = |base: &Path| base == top || are_same(base, top);
            let is_at_same_place = former.join("member").ancestors().nth(up).is_some_and(is_top);
            if is_at_same_place && (up <= 1 || !(former.exists() || target.exists())) {
                return Some(log);
            }
        }
    }
    None
}

/// The data directory that the linked log belongs to, if `folder` is only a copy (law 2).
pub(crate) fn original(folder: &Path) -> Option<PathBuf> {
    let link = folder.join("wal");
    let (target, log) = (fs::read_link(&link).ok()?, place(folder));
    let named = named_by(&log)?;
    let id = |folder: &Path| id_in(folder).ok().flatten();
    if id(folder).zip(id(&log)).is_some_and(|(ours, theirs)| ours != theirs) {
        // The ids differ. `compare_ids` refuses this case, with better advice.
        return None;
    }
    let Layout { member, side, .. } = Layout::of(&named);
    let is_named = are_same(&member, folder) || are_same(&side, folder);
    let is_copy = match Owner::of(&log) {
        _ if !is_named && user_of(&log).is_some() => true,
        Some(owner) => {
            let is_owner = |folder: &Path| is_noted(folder, &owner.folder);
            // A migration moves the data from the side folder to `member`.
            let is_migrated = is_named && is_owner(&side);
            is_noted(&log.join(MARK), &owner.mark) && !is_owner(folder) && !is_migrated
        }
        // There is no owner file, so an earlier release marked the log. Its links are absolute.
        None => {
            let has_own_log = |other: &PathBuf| id(other).is_some() && id(other) == id(&log);
            let is_log_copied = log != link || [member, side].iter().any(has_own_log);
            !is_named && target.is_absolute() && !is_log_copied
        }
    };
    is_copy.then_some(named)
}

/// Whether `--wal-dir` has made the link in `folder`, and not the operator.
pub(super) fn is_from_flag(folder: &Path) -> bool {
    let link = folder.join("wal");
    fs::read_link(&link).is_ok_and(|target| match Owner::of(&link) {
        Some(owner) => owner.target == target.to_string_lossy(),
        None => target.is_absolute() && named_by(&link).is_some(),
    })
}

/// The data directory that has its log in `log`, if the file `data-dir` there names one.
pub(super) fn user_of(log: &Path) -> Option<PathBuf> {
    let Layout { data_dir, member, side } = Layout::of(&named_by(log)?);
    [member, side].iter().any(|folder| are_same(&folder.join("wal"), log)).then_some(data_dir)
}

/// The data directory that the log's file `data-dir` names.
pub(super) fn named_by(log: &Path) -> Option<PathBuf> {
    let named = fs::read_to_string(log.join(MARK)).ok()?;
    Some(PathBuf::from(named.trim_end())).filter(|named| named.is_absolute())
}

/// Writes the path of the data directory of `folder` into the log's file `data-dir`.
pub(super) fn mark(folder: &Path, log: &Path) -> Result<(), Cause> {
    if named_by(log).is_some_and(|named| is_in(folder, &named)) {
        return Ok(());
    }
    let data_dir = data_dir_of(folder).map_err(|error| failed("find", folder, &error))?;
    Step::Write(log.join(MARK), format!("{}\n", data_dir.display())).run()
}

/// Notes that the linked log belongs to `folder`.
pub(super) fn note_owner(folder: &Path, is_from_flag: bool) -> Result<(), Cause> {
    let link = folder.join("wal");
    let target = fs::read_link(&link).ok().filter(|_| is_from_flag).unwrap_or_default();
    let target = target.to_string_lossy().into_owned();
    let owner = Owner { folder: inode(folder), mark: inode(&link.join(MARK)), target };
    if Owner::of(&link).is_some_and(|noted| noted == owner) {
        return Ok(());
    }
    let text = [owner.folder, owner.mark, owner.target].join("\n");
    Step::Write(link.join(OWNER), text).run()
}

/// Links `folder` to `log`. The old link stays until the new one replaces it.
pub(super) fn make(folder: &Path, log: &Path) -> Result<(), Cause> {
    let target = target(folder, log).map_err(|error| failed("find", log, &error))?;
    let new = folder.join("wal.new");
    steps::run(&[
        Step::Remove(new.clone()),
        Step::Link { target, at: new.clone() },
        Step::Rename(new, folder.join("wal")),
    ])
}

/// Chooses a link target that leads to `log` for as long as the operator's own paths stay valid. A
/// running member stops serving if its link dangles.
fn target(folder: &Path, log: &Path) -> io::Result<PathBuf> {
    let (from, to) = (folder.canonicalize()?, log.canonicalize()?);
    if folder.is_relative() && log.is_relative() {
        let shared = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
        let up = from.iter().skip(shared).map(|_| "..".as_ref());
        let relative: PathBuf = up.chain(to.iter().skip(shared)).collect();
        // Earlier releases look for a relative target in the working directory first (law 3).
        if relative.try_exists().is_ok_and(|exists| !exists) {
            return Ok(relative);
        }
    }
    let data_dir = data_dir_of(folder)?;
    match to.strip_prefix(data_dir.canonicalize()?) {
        // `moved_along` expects the same spelling as in the file `data-dir`.
        Ok(below) => Ok(data_dir.join(below)),
        Err(_) => path::absolute(log),
    }
}

pub(super) fn is_in(folder: &Path, data_dir: &Path) -> bool {
    data_dir_of(folder).is_ok_and(|own| are_same(&own, data_dir))
}

/// The absolute path of the data directory. Symbolic links in it are not resolved.
fn data_dir_of(folder: &Path) -> io::Result<PathBuf> {
    let mut path = path::absolute(folder)?;
    path.pop();
    Ok(path)
}

/// The canonical path of `folder`. A link named `member` or `holdfast` is not resolved.
fn home(folder: &Path) -> Option<PathBuf> {
    match is_in_data_dir(folder) {
        true => Some(data_dir_of(folder).ok()?.canonicalize().ok()?.join(folder.file_name()?)),
        false => folder.canonicalize().ok(),
    }
}

fn is_in_data_dir(folder: &Path) -> bool {
    folder.ends_with("member") || folder.ends_with("holdfast")
}

/// The inode's number, and its creation time in nanoseconds or 0. The number alone is not enough,
/// because numbers are reused.
fn inode(path: &Path) -> String {
    let id = fs::File::open(path).ok().and_then(|file| FileId::of(&file));
    id.map_or_else(String::new, |id| format!("{} {}", id.inode, id.born_ns))
}

/// Whether `noted` is the [`inode`] of `path`. Packages of earlier releases noted no creation time.
fn is_noted(path: &Path, noted: &str) -> bool {
    let found = inode(path);
    found
        .split_once(' ')
        .is_some_and(|(number, _)| noted == found || noted == format!("{number} 0"))
}

#[cfg(test)]
mod tests;
