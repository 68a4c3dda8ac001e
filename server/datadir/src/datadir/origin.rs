//! Tells whether etcd's files in `member` are the ones that an earlier release has imported. Such a
//! release left them there, and ran in the side folder.
//!
//! It wrote a note with the last entry of etcd's database. If the database ends with another entry,
//! these are other files. If no etcd has run with them, they are a restore that was moved in.
//! Otherwise both programs may have acknowledged writes, and the operator must choose.
//!
//! All restores of etcdutl end with the same entry. So a `member` that was imported right after a
//! restore has a *tag*: a file with a random number, which the side folder also has. A copy of the
//! data directory keeps the tag, and a new restore lacks it.
//!
//! Worked example: the note says 90, the database ends with entry 1, and the log ends in term 1. So
//! `member` is a restore, and replaces Holdfast's data.

use std::fs::{self, File};
use std::path::Path;

use holdfast_core::store::Cause;
use holdfast_etcdfile::Database;

use super::cause::unfit;
use super::layout::{DATABASE, FORMER_STATE, Layout, SUPERBLOCK, exists, has_file, state_files};
use super::log;
use crate::datadir::etcd_dir::EtcdDir;

/// A file in `holdfast` that says: the import of etcd's data has begun, or is complete.
pub(super) const NOTE: &str = "taken-over";

/// A file in `holdfast` that says: the import is complete. The import must not be repeated if the
/// superblock is lost, because etcd's files lack all later writes.
pub(super) const DONE: &str = "takeover-done";

/// The name of the tag (a file with a random number) in both `member` and `holdfast`.
pub(super) const TAG: &str = "holdfast-tag";

/// A restored etcd has one log entry per member. A database whose last index is higher than this is
/// not a restore, so a start need not read its log.
const RESTORED_ENTRIES_MAX: u64 = 64;

/// Whether the side folder has data that a member may have run with. This release runs no member
/// there, so it repeats its own interrupted imports.
pub(super) fn is_imported(layout: &Layout) -> Result<bool, Cause> {
    let (side, state) = (&layout.side, layout.side.join(FORMER_STATE));
    let is_interrupted = exists(&side.join(NOTE))? && !exists(&side.join(DONE))?;
    let has_files = !state_files(&state)?.is_empty()
        || !exists(&side.join("snap"))? && has_file(&side.join("wal"), &["seg"])?;
    Ok(exists(&state.join(SUPERBLOCK))? || has_files && !is_interrupted)
}

/// Whether etcd's files in `member` are a new restore, which replaces the data in `holdfast`.
///
/// # Errors
/// etcd's files are neither a restore nor the files that were imported.
pub(super) fn is_replaced(layout: &Layout, wal_dir: Option<&Path>) -> Result<bool, Cause> {
    let database = layout.member.join(DATABASE);
    if !exists(&layout.side.join(FORMER_STATE).join(SUPERBLOCK))? || !database.is_file() {
        return Ok(false);
    }
    let (place, member) = (layout.data_dir.display(), layout.member.display());
    let refusal = |what: String| {
        Err(unfit(format!(
            "{what}. To go on with Holdfast's data, move {member} away. To take etcd's data, move \
             {place}/holdfast away"
        )))
    };
    let (note, is_restored) = (layout.side.join(NOTE), has_restore(layout, wal_dir));
    let is_noted = match (fs::read_to_string(&note), last_entry(&database)) {
        (Ok(taken), Some(index)) => taken.trim() == index.to_string(),
        // etcd's database is imported already, so its damage must not refuse the start.
        (Ok(_), None) => return Ok(false),
        (Err(_), _) if is_restored => return Ok(true),
        (Err(_), _) => {
            return refusal(format!("{place} has data of Holdfast, and other data of etcd"));
        }
    };
    let modified = |file: &Path| fs::metadata(file).and_then(|meta| meta.modified()).ok();
    match (is_restored, is_noted, fs::read(layout.side.join(TAG))) {
        (false, true, _) => Ok(false),
        (false, false, _) => {
            refusal(format!("an etcd has run in {place} since Holdfast took its data over"))
        }
        (true, false, _) => Ok(true),
        (true, true, Ok(tag)) => Ok(fs::read(layout.member.join(TAG)).ok() != Some(tag)),
        // Earlier releases wrote no tag.
        (true, true, Err(_)) if modified(&database) <= modified(&note) => Ok(false),
        (true, true, Err(_)) => {
            refusal(format!("{member} was restored or copied after Holdfast took etcd's data over"))
        }
    }
}

/// Opens etcd's data for an import.
///
/// # Errors
/// As [`EtcdDir::open`], but always of the kind `Setting`. Each text has its own advice, and a start
/// would append more to an error of the disk.
pub(crate) fn open(layout: &Layout, wal_dir: Option<&Path>) -> Result<Option<EtcdDir>, Cause> {
    // A `--wal-dir` that Holdfast has used may still hold etcd's log from an earlier import.
    let is_stale =
        wal_dir.is_some_and(log::is_marked) && has_file(&layout.member.join("wal"), &["wal"])?;
    EtcdDir::open(&layout.data_dir, wal_dir.filter(|_| !is_stale)).map_err(unfit)
}

/// Whether no election has taken place with these files, as after a restore.
pub(crate) fn is_unused(etcd: &EtcdDir) -> bool {
    etcd.log.hard_state().term <= 1 && etcd.log.last().1 <= 1
}

fn has_restore(layout: &Layout, wal_dir: Option<&Path>) -> bool {
    last_entry(&layout.member.join(DATABASE)).is_some_and(|index| index <= RESTORED_ENTRIES_MAX)
        && open(layout, wal_dir).is_ok_and(|etcd| etcd.as_ref().is_some_and(is_unused))
}

fn last_entry(database: &Path) -> Option<u64> {
    Database::open(File::open(database).ok()?).ok()?.consistent_index().ok()
}
