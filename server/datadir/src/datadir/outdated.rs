//! Moves the files of etcd out of the way after an import, and says how to put them back.
//!
//! They go to `member/etcd-outdated`. The files of a folder that may be on another file system, such
//! as `--wal-dir`, go to `etcd-outdated` inside that folder.
//!
//! Laws:
//!  1. No file is changed or deleted. The files of an earlier import get a numbered folder.
//!  2. The database moves before the log, and a folder takes its place at once. So etcd finds all of
//!     its data, or refuses to start.
//!
//! Worked example: `member/snap/db` becomes `member/etcd-outdated/snap/db`, and `/fast/0-0.wal`
//! becomes `/fast/etcd-outdated/0-0.wal`.

use std::path::{Path, PathBuf};

use holdfast_core::store::Cause;

use super::layout::{DATABASE, Layout, exists, has_extension, is_mounted, names};
use super::steps::{Step, inside};
use super::{log, lost};

pub(super) const FOLDER: &str = "etcd-outdated";

/// The steps that move etcd's files, or the rest of them.
pub(super) fn eviction(layout: &Layout, wal_dir: Option<&Path>) -> Result<Vec<Step>, Cause> {
    let (member, mut steps) = (&layout.member, Vec::new());
    let (snap, database, usual) = (member.join("snap"), member.join(DATABASE), member.join("wal"));
    let logs = logs(layout, wal_dir);
    let moving = |folder: &Path, files: Vec<PathBuf>| {
        let aside = aside(member, folder);
        let make = (!files.is_empty()).then(|| Step::Folder(aside.clone()));
        let moves = files.into_iter().map(|file| Step::Rename(file.clone(), inside(&aside, &file)));
        Vec::from_iter(make.into_iter().chain(moves))
    };
    if layout.has_database_of_etcd() {
        for earlier in [member, &snap].into_iter().chain(&logs).map(|home| home.join(FOLDER)) {
            if exists(&earlier)? {
                steps.push(Step::Rename(earlier.clone(), lost::numbered(&earlier)?));
            }
        }
        if !log::are_same(&usual, &layout.side.join("wal")) {
            // A return to etcd has left a log of Holdfast, which the migration would remove.
            steps.extend(moving(&usual, log::own_files(&usual)?));
        }
        steps.extend(moving(&snap, vec![database.clone()]));
        steps.push(Step::Folder(database.clone()));
    }
    let is_rest = |file: &PathBuf| has_extension(file, &["snap", "db"]) || log::is_etcd_s(file);
    for folder in [&snap].into_iter().chain(&logs) {
        let mut files = names(folder)?;
        files.retain(|file| if *folder == snap { is_rest(file) } else { log::is_etcd_s(file) });
        steps.extend(moving(folder, files));
    }
    Ok(steps)
}

/// The folders that may have a log of etcd. The one that etcd uses comes last.
fn logs(layout: &Layout, wal_dir: Option<&Path>) -> Vec<PathBuf> {
    let usual = layout.member.join("wal");
    match wal_dir {
        Some(other) if !log::are_same(other, &usual) => vec![usual, other.to_path_buf()],
        Some(other) if usual.is_symlink() => vec![other.to_path_buf()],
        _ => vec![usual],
    }
}

/// The place for etcd's files from `folder`.
fn aside(member: &Path, folder: &Path) -> PathBuf {
    match folder.strip_prefix(member) {
        Ok(name) if !folder.is_symlink() && !is_mounted(folder) => member.join(FOLDER).join(name),
        _ => folder.join(FOLDER),
    }
}

/// The place of etcd's outdated database, if it is still there.
pub(super) fn kept(layout: &Layout) -> Option<PathBuf> {
    Some(aside(&layout.member, &layout.member.join("snap")))
        .filter(|snap| snap.join("db").is_file())
}

/// A sentence with the command that lets etcd run again. The command deletes nothing of Holdfast.
pub(super) fn way_back(layout: &Layout, wal_dir: Option<&Path>) -> String {
    let (member, logs) = (&layout.member, logs(layout, wal_dir));
    let Some(snap) = kept(layout) else {
        return format!("To use a backup of etcd, replace all of {} by it", member.display());
    };
    let has_files = |log: &&PathBuf| aside(member, log).is_dir();
    let log = logs.iter().rev().find(has_files).map(|log| aside(member, log));
    // The log comes first. So a repeated command fails at once, and etcd never finds an empty folder.
    let moving = |(from, to): (PathBuf, &PathBuf)| {
        format!("mv {}/*.wal {} && ", from.display(), to.display())
    };
    format!(
        "To go back to etcd without the writes since the import, stop Holdfast and run: {0}mv \
         {1}/{DATABASE} $(mktemp -d {1}/holdfast-outdated.XXXXXX) && mv {2}/* {1}/snap",
        log.zip(logs.last()).map(moving).unwrap_or_default(),
        member.display(),
        snap.display()
    )
}
