//! Gets a damaged member's log entries and values from its archive.
//!
//! An archive can have other histories of the same cluster: those of restores, of forced starts, and of
//! copies of the data directory. They use the same indexes and terms for other entries. So a timeline
//! must prove that it is the member's own. An entry with commands has the leader's time and the
//! random id of a process, and so occurs in one history only. An *anchor* is such an entry that the
//! member's log and the timeline both have, byte for byte.
//!
//! Laws:
//!  1. A timeline is not used if it differs from the member's log in any entry that was compared.
//!  2. An entry is taken from the archive only if an anchor (an entry that both logs share) follows
//!     it, or lies in the same term.
//!  3. Values are taken only from a state that ends at an anchor or before it.
//!  4. The log is replaced only if the result has every entry up to the known end of the old log.
//!
//! Price: the values come from a restore of the whole store into a temporary folder.
//!
//! Worked example: entry 93 of 95 is damaged. Timeline 1 has the entries up to 94, and its entry 94 is
//! the member's. The new log has entry 93 from the archive, and all others from the old log.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Weak};

use holdfast_archive::inventory::{Inventory, Plan};
use holdfast_archive::name::{Content, Timeline};
use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::node::repair::{Fragments, UNKNOWN_END};
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_member::restore::replay::Until;
use holdfast_settings::config::ArchiveFlags;
use holdfast_storage::disk::{Disk, DiskSpace, OpenFolder};
use holdfast_storage::engine::{Import, Summary};
use holdfast_storage::wal::{LogInspection, Salvage, salvage};
use tempfile::TempDir;

use super::archived::Archived;
use super::stopped::log_identity;
use crate::datadir::cause::{failed, unfit};

/// How many entries before the checkpoint are searched for one that the log and the archive share.
const ANCHOR_ENTRIES: u64 = 64;

/// The beginning of the name of the temporary folder.
const FOLDER_PREFIX: &str = "repair-from-archive.";

type Entries = BTreeMap<Index, Entry>;

/// Prepares a complete log for the next start, from the damaged log and the archive. Returns the
/// timeline that was used, and the number of entries taken from it.
///
/// # Errors
/// The archive cannot supply exactly the lost entries. The text says why. No file has changed then.
pub fn refill_log(disk: &dyn Disk, flags: &ArchiveFlags) -> Result<(Timeline, u64), Cause> {
    let member = Summary::read(disk)?;
    let (identity, after) = (log_identity(member.identity), member.checkpoint);
    let first = Index(after.index.0.saturating_sub(ANCHOR_ENTRIES));
    let own = LogInspection::new(disk, &identity, first..=UNKNOWN_END)?;
    let left = salvage(disk, identity, after)?.filter(|_| own.has_end);
    let Some((left, tail)) = left.and_then(|left| left.tail.map(|tail| (left, tail))) else {
        return Err(unhelpful(
            "it is unknown which entries are lost, because the end of the log is lost",
        ));
    };
    let archived = open(flags, &member)?;
    let (timeline, entries) = first_that_fits(&archived, member.birth, |timeline, inventory| {
        if inventory.last().is_some_and(|end| end.at.index > tail.index) {
            return Err(unhelpful("it has later entries than this member's log"));
        }
        let theirs = entries_of(&archived, inventory, first..=tail.index)?;
        Ok((timeline, merged(&own.entries, &theirs, after, tail)?))
    })?;
    let count = entries.iter().filter(|entry| !own.entries.contains_key(&entry.at.index)).count();
    let whole = Salvage { entries, tail: None, fragments: Fragments::default(), ..left };
    whole.save(disk, after)?;
    Ok((timeline, count as u64))
}

/// Merges the member's and the archive's entries into a complete log from `after` to `tail` (laws 2
/// and 4).
fn merged(
    own: &Entries,
    theirs: &Entries,
    after: Position,
    tail: Position,
) -> Result<Vec<Entry>, Cause> {
    let (anchor, mut entries) = (last_anchor(own, theirs)?, Vec::<Entry>::new());
    for index in (after.index.next().0..=tail.index.0).map(Index) {
        let entry = match (own.get(&index), theirs.get(&index)) {
            (Some(entry), _) => entry,
            (None, Some(entry)) if index < anchor.index || entry.at.term == anchor.term => entry,
            (None, Some(_)) => {
                return Err(unhelpful(format!(
                    "nothing proves that its entry {} is this member's",
                    index.0
                )));
            }
            (None, None) => return Err(unhelpful(format!("it lacks entry {}", index.0))),
        };
        entries.push(entry.clone());
    }
    let terms = [after.term].into_iter().chain(entries.iter().map(|entry| entry.at.term));
    match terms.is_sorted() && entries.last().is_some_and(|last| last.at == tail) {
        true => Ok(entries),
        false => Err(unhelpful("its entries have other terms than this member's log")),
    }
}

/// An earlier state of the member, in a temporary folder.
pub(crate) struct ArchivedState {
    pub store: Import,
    /// The compacted revision. The state lacks the records that this compaction has discarded.
    pub compacted: Revision,
    pub timeline: Timeline,
    /// The temporary folder, and a handle of its parent, which the folder's path depends on.
    _folders: (TempDir, Arc<OpenFolder>),
}

/// The member whose values are damaged.
pub(crate) struct Patient {
    /// A weak reference, so that a repair does not keep a stopped member's directory locked.
    pub disk: Weak<dyn Disk>,
    /// Its last applied entry.
    pub applied: Index,
    pub limits: Limits,
}

/// Restores the newest archived state that is part of the member's own history (law 3). The state
/// goes into a new folder within `data_dir`.
///
/// # Errors
/// The archive has no such state, or there is no room for it. The text says why.
pub(crate) fn restore_own_state(
    patient: &Patient,
    flags: &ArchiveFlags,
    data_dir: Arc<OpenFolder>,
) -> Result<ArchivedState, Cause> {
    let disk = || patient.disk.upgrade().ok_or_else(|| unhelpful("the member has stopped"));
    disk()?.misplacement().map_or(Ok(()), |why| Err(FaultKind::DirectoryChanged.because(why)))?;
    let member = Summary::read(&*disk()?)?;
    let archived = open(flags, &member)?;
    let (plan, last) = first_that_fits(&archived, member.birth, |_, inventory| {
        let end = inventory.logs().iter().map(|log| log.name.end().at.index.0).max().unwrap_or(0);
        let end = end.min(patient.applied.0 + ANCHOR_ENTRIES);
        let compared = Index(end.saturating_sub(2 * ANCHOR_ENTRIES))..=Index(end);
        let theirs = entries_of(&archived, inventory, compared.clone())?;
        let own = LogInspection::new(&*disk()?, &log_identity(member.identity), compared);
        let last = last_anchor(&own?.entries, &theirs)?.index.min(patient.applied);
        let base = inventory.bases().iter().rfind(|base| base.name.end().at.index <= last);
        let base =
            base.ok_or_else(|| unhelpful(format!("it has no snapshot up to entry {}", last.0)))?;
        Ok((inventory.between(base, None), last))
    })?;
    // Some file systems report no size.
    if let Some(space) = disk()?.space().ok().filter(|space| space.total > 0) {
        check_room(&plan, space)?;
    }
    let folder = tempfile::Builder::new().prefix(FOLDER_PREFIX).tempdir_in(data_dir.fixed_path());
    let folder = folder.map_err(|error| failed("make a folder in", data_dir.path(), &error))?;
    let mut restored = archived.restore(&plan.base, folder.path(), &mut |_, _| {})?;
    let compacted = restored.store.mark().compacted;
    restored.apply_log(&archived, &plan, Until::Entry(last), (&patient.limits, &mut |_, _| {}))?;
    let timeline = plan.base.name.timeline;
    Ok(ArchivedState { store: restored.store, compacted, timeline, _folders: (folder, data_dir) })
}

/// The restore must not fill the disk of the running member.
fn check_room(plan: &Plan, DiskSpace { free, total }: DiskSpace) -> Result<(), Cause> {
    /// Room for the log of the restored state, and for the member's own writes.
    const SPARE_BYTES: u64 = 256 << 20;
    let logs: u64 = plan.logs.iter().map(|log| log.bytes).sum();
    let needed = 2 * (plan.base.bytes + logs) + SPARE_BYTES.min(total / 4);
    match free >= needed {
        true => Ok(()),
        false => Err(unhelpful(format!(
            "its restore needs {needed} free bytes, and the disk has {free}"
        ))),
    }
}

/// Removes the temporary folders that a killed member has left.
pub(crate) fn remove_leftovers(data_dir: &Path) {
    for entry in std::fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if entry.file_name().as_encoded_bytes().starts_with(FOLDER_PREFIX.as_bytes()) {
            // If this fails, the folder only takes space until the next start.
            drop(std::fs::remove_dir_all(entry.path()));
        }
    }
}

fn open(flags: &ArchiveFlags, member: &Summary) -> Result<Archived, Cause> {
    match flags.keys {
        Some(_) => Err(unfit("it is encrypted, and a member does not have the secret key")),
        None => Archived::of_cluster(&flags.url, member.identity.cluster),
    }
}

/// Tries `attempt` on each timeline the member may have written, newest first, until one succeeds.
/// The error has the reasons of all, and the kind of the first.
fn first_that_fits<T>(
    archived: &Archived,
    birth: u64,
    attempt: impl Fn(Timeline, &Inventory) -> Result<T, Cause>,
) -> Result<T, Cause> {
    let mut reasons: Option<Cause> = None;
    for (timeline, inventory) in archived.catalog.timelines().rev() {
        // Old archives have no owners, and old data directories have no birth (random id).
        let owners: Vec<u64> = archived.catalog.owners_of(timeline).collect();
        if birth == 0 || owners.is_empty() || owners.contains(&birth) {
            match attempt(timeline, inventory) {
                Ok(found) => return Ok(found),
                Err(why) => {
                    let why = why.under(format!("timeline {}", timeline.0));
                    match &mut reasons {
                        Some(first) => first.text += &format!("; {why}"),
                        None => reasons = Some(why),
                    }
                }
            }
        }
    }
    Err(reasons.unwrap_or_else(|| unhelpful("it has no timeline of this member")))
}

/// The entries of a timeline within a range.
fn entries_of(
    archived: &Archived,
    inventory: &Inventory,
    wanted: RangeInclusive<Index>,
) -> Result<Entries, Cause> {
    let mut entries = Entries::new();
    for log in inventory.logs() {
        let Content::Log { first, end } = log.name.content else { continue };
        if first <= *wanted.end() && end.at.index >= *wanted.start() {
            let log_object = archived.log_object(log)?.entries.into_iter().map(|dated| dated.entry);
            for entry in log_object.filter(|entry| wanted.contains(&entry.at.index)) {
                let index = entry.at.index;
                if entries.insert(index, entry.clone()).is_some_and(|other| other != entry) {
                    return Err(unhelpful(format!("it has two different entries {}", index.0)));
                }
            }
        }
    }
    Ok(entries)
}

/// Finds the last entry with commands that both logs share. Fails if the logs differ in any entry
/// (law 1).
fn last_anchor(own: &Entries, theirs: &Entries) -> Result<Position, Cause> {
    let mut anchor = None;
    for (entry, other) in own.values().filter_map(|one| Some((one, theirs.get(&one.at.index)?))) {
        if entry != other {
            return Err(unhelpful(format!(
                "it is another history, because entry {} differs",
                entry.at.index.0
            )));
        }
        anchor = Some(entry.at).filter(|_| !entry.data.is_empty()).or(anchor);
    }
    anchor.ok_or_else(|| unhelpful("it has no recent entry in common with this member's log"))
}

/// The error for a repair that is impossible, although no operation has failed.
fn unhelpful(text: impl std::fmt::Display) -> Cause {
    FaultKind::Other.because(text)
}
