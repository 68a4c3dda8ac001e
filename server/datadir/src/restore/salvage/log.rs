//! Collects the readable log entries after a stopped member's checkpoint.
//!
//! A log that a start accepts is complete, unless it has replaced a damaged one. The files
//! `data/new-log`, `data/lost-entries` and `data/lost-tail` then say where the old log ended.
//!
//! Worked example: the checkpoint ends with entry 90, and entry 93 of 95 is damaged. The result has the
//! entries 91, 92, 94 and 95, and knows that no entry follows 95.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position};
use holdfast_core::message::repair::Fragment;
use holdfast_core::node::repair::{Fragments, UNKNOWN_END};
use holdfast_core::store::{Cause, Fault, FaultKind, Mark};
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::EngineIdentity;
use holdfast_storage::wal::{LogInspection, Salvage, Wal, WalOptions};

use crate::datadir::log::check_id;
use crate::restore::stopped::{MemberFiles, log_identity};

/// The size limit for a log that is replayed from its first entry. All entries stay in memory.
const WHOLE_BYTES_MAX: u64 = 512 << 20;

/// What is left of the log after a checkpoint.
pub(super) struct ReadableLog {
    pub entries: BTreeMap<Index, Entry>,
    /// The data of entries that must not be applied. They can still show which keys were changed.
    pub unverified: BTreeMap<Index, Bytes>,
    /// The last entry that the log is known to have had.
    pub last: Index,
    /// Whether `last` is certainly the end of the log.
    pub has_end: bool,
}

impl ReadableLog {
    pub(super) fn read(
        files: &MemberFiles,
        owner: Option<EngineIdentity>,
        after: Position,
    ) -> Result<ReadableLog, Cause> {
        let (disk, own) = (files.disk(), owner.filter(|_| check_id(&files.folder).is_ok()));
        let reopen = |own| Wal::reopen(&disk, log_identity(own), WalOptions::default(), after).ok();
        let mut log = match own.and_then(reopen) {
            Some((wal, log)) => ReadableLog {
                entries: log.entries.into_iter().map(|entry| (entry.at.index, entry)).collect(),
                unverified: BTreeMap::new(),
                last: wal.last().index,
                has_end: true,
            },
            None => {
                let LogInspection { entries, unverified, last, has_end, .. } =
                    inspect_log(files, owner, after)?;
                // A log that ends before its checkpoint is an older copy.
                ReadableLog { entries, unverified, last, has_end: has_end && last >= after.index }
            }
        };
        log.add_earlier_loss(&disk, after)?;
        // Entries of an earlier term than the checkpoint's were replaced by a snapshot.
        log.entries.retain(|_, entry| entry.at.term >= after.term);
        Ok(log)
    }

    /// The log from its first entry on, if it is complete and includes the checkpoint at `mark`.
    pub(super) fn whole(
        files: &MemberFiles,
        owner: Option<EngineIdentity>,
        mark: Mark,
    ) -> Result<Option<ReadableLog>, Cause> {
        let listed =
            files.disk().list("wal").map_err(|error| Cause::disk("cannot list the log", error))?;
        if listed.iter().map(|(_, len)| len).sum::<u64>() > WHOLE_BYTES_MAX {
            return Ok(None);
        }
        let log = ReadableLog::read(files, owner, Position::default())?;
        let has_all = log.has_end && log.entries.len() as u64 == log.last.0;
        let term = log.entries.get(&mark.applied.index).map(|entry| entry.at.term);
        let is_own = mark.applied.index == Index(0) || term == Some(mark.applied.term);
        Ok((has_all && is_own && !log.entries.is_empty()).then_some(log))
    }

    fn add_earlier_loss(&mut self, disk: &dyn Disk, after: Position) -> Result<(), Fault> {
        let files =
            disk.list("data").map_err(|error| Fault::disk("cannot list files", "data", error))?;
        let names = [Salvage::unfinished_file(), Salvage::file(), Salvage::named_tail_file()];
        for file in files.iter().filter(|(name, _)| names.contains(name)) {
            let Some(left) = Salvage::load(disk, file, after)? else {
                self.has_end = false;
                continue;
            };
            for entry in left.fragments.from(after.index.next()).map(|one| &one.entry) {
                self.unverified.insert(entry.at.index, entry.data.clone());
            }
            for entry in entries_before(left.tail.unwrap_or_default(), &left.fragments) {
                if entry.at.index > after.index {
                    self.unverified.remove(&entry.at.index);
                    self.last = self.last.max(entry.at.index);
                    self.entries.entry(entry.at.index).or_insert(entry);
                }
            }
            for entry in left.entries {
                self.last = self.last.max(entry.at.index);
                self.entries.entry(entry.at.index).or_insert(entry);
            }
            match left.tail {
                Some(tail) if tail.index == UNKNOWN_END => self.has_end = false,
                tail => self.last = self.last.max(tail.unwrap_or_default().index),
            }
        }
        Ok(())
    }
}

/// The entries among `fragments` that certainly belong to the log that ends at `tail`. One leader
/// has made all entries of a term, so an entry is in that log if a later entry of the same term is.
fn entries_before(tail: Position, fragments: &Fragments) -> Vec<Entry> {
    let all: Vec<_> = fragments.from(Index(0)).collect();
    let (mut entries, mut last) = (Vec::new(), tail);
    for Fragment { prev_term, entry } in all.into_iter().rev() {
        if entry.at.term == last.term && entry.at.index <= last.index {
            last = Position { term: *prev_term, index: Index(entry.at.index.0 - 1) };
            entries.push(entry.clone());
        }
    }
    entries
}

/// Verifies the log that follows the checkpoint at `after`. A log that belongs to other data counts
/// as lost.
pub(in crate::restore) fn inspect_log(
    files: &MemberFiles,
    owner: Option<EngineIdentity>,
    after: Position,
) -> Result<LogInspection, Cause> {
    let lost = |cause: String| {
        let damaged =
            vec![Fault::of(FaultKind::DamagedLog, "cannot read a part of the log", "wal", cause)];
        Ok(LogInspection { damaged, ..LogInspection::default() })
    };
    if let Err(why) = check_id(&files.folder) {
        return lost(why.text);
    }
    let Some(owner) = owner else { return lost("the log is missing".into()) };
    match LogInspection::new(&files.disk(), &log_identity(owner), after.index.next()..=UNKNOWN_END)
    {
        Ok(log) => Ok(log),
        Err(fault) if fault.kind == FaultKind::NewerFormat => Err(fault.into()),
        Err(fault) => lost(format!("{}: {}", fault.place, fault.cause)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::entry::EntryKind;
    use holdfast_core::id::Term;

    use super::*;

    #[test]
    fn entries_before_a_gap_are_used_unless_a_leader_may_have_replaced_them() {
        let mut fragments = Fragments::default();
        // 3@1 lies before a gap at which the term changes, and a leader has replaced 6@2.
        for (index, term, prev_term) in [(3, 1, 1), (5, 2, 2), (6, 2, 2), (6, 3, 2), (8, 3, 3)] {
            let (at, kind) = (Position::new(index, term), EntryKind::Normal);
            let entry = Entry { at, kind, data: Bytes::new() };
            fragments.add(Fragment { prev_term: Term(prev_term), entry });
        }
        let entries = entries_before(Position::new(9, 3), &fragments);
        let positions: Vec<_> = entries.iter().map(|entry| entry.at.to_string()).collect();
        assert_eq!(positions, ["8@3", "6@3", "5@2"]);
    }
}
