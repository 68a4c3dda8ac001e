//! Opens the state and the log of a member, also if they are damaged.
//!
//! Laws:
//!  1. A member starts without its state, or without entries that it may have acknowledged, only if it
//!     has peers. Otherwise the start is refused, and the files stay as they are.
//!  2. Only an error that shows a bad medium or a bad file counts as damage. A missing permission
//!     does not.
//!  3. `--force-new-cluster` gives up lost entries only if an earlier start has reported them.
//!
//! Worked example: an entry below the checkpoint is damaged. Nothing is lost, so even a member without
//! peers gets a new log, and starts.

use std::sync::Arc;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::entry::codec::decode_change;
use holdfast_core::entry::{Entry, EntryKind};
use holdfast_core::id::{Index, Position, Term};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::repair::{Losses, UNKNOWN_END};
use holdfast_core::store::{Fault, FaultKind};
use holdfast_storage::disk::{Disk, DiskOp, FileName, shows_damage};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions, KnownPeers};
use holdfast_storage::wal::{
    RecoveredLog, RecoveryNote, Salvage, Wal, WalIdentity, WalOptions, salvage,
};

/// The last sentence of the error for a member that has lost both copies of its term and vote.
const VOTE_IS_LOST: &str = "No file shows the member's last term and vote for certain";

/// Opens the files of a member that already has data.
pub(super) struct Opening<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub files: Vec<(FileName, u64)>,
    pub log: (WalIdentity, WalOptions),
    pub is_forced: bool,
}

impl Opening<'_> {
    /// Opens the state and the log. `check` may refuse the state before the log is touched.
    pub(super) fn open(
        mut self,
        options: &EngineOptions,
        check: impl FnOnce(&Engine) -> Result<(), Fault>,
    ) -> Result<(Engine, (Wal, RecoveredLog), Losses), Fault> {
        let identity = EngineIdentity { cluster: self.log.0.cluster, member: self.log.0.member };
        let log_reaches = |at: Position| {
            let left = salvage(&**self.disk, self.log.0, at).ok().flatten();
            left.is_some_and(|left| continues(&left, at))
        };
        let (engine, refusal) = match Engine::open(self.disk.clone(), identity, options.clone()) {
            Ok(engine) => (engine, None),
            Err(fault) if !self.may_be_damage() => return Err(fault),
            Err(fault) => (
                Engine::rescue(self.disk.clone(), identity, options.clone(), &log_reaches)?,
                Some(fault),
            ),
        };
        check(&engine)?;
        let (checkpoint, birth) = (engine.checkpoint().0, engine.birth());
        let is_stranded =
            engine.lacks_state() && (self.is_forced || !self.has_peers(&checkpoint, birth));
        if let Some(fault) = refusal.filter(|_| is_stranded) {
            return Err(fault);
        }
        let (log, losses) = self.open_log(&checkpoint, birth)?;
        let (lacks_state, has_discarded_state) =
            (engine.lacks_state(), engine.has_discarded_state());
        let losses = Losses { lacks_state, has_discarded_state, ..losses };
        Ok((engine, log, losses))
    }

    fn open_log(
        &mut self,
        checkpoint: &SnapshotMeta,
        birth: u64,
    ) -> Result<((Wal, RecoveredLog), Losses), Fault> {
        let after = checkpoint.at;
        self.finish_rebuild(after)?;
        let mut notes = Vec::new();
        let (wal, mut log) = match self.reopen(after) {
            Ok(opened) if !self.is_forced || self.find(Salvage::file()).is_none() => opened,
            Err(fault) if !Wal::refuses_content(&fault) => return Err(fault),
            refused => {
                notes.extend(self.replace_log(refused.err(), checkpoint, birth)?);
                self.reopen(after)?
            }
        };
        let lost = self.earlier_loss(after, log.hard_state.term)?;
        let mut named = self.named_tail(wal.last(), log.hard_state.term)?;
        if named.take_if(|_| self.is_forced).is_some() {
            notes.push(RecoveryNote::GivenUp { after: wal.last() });
        }
        let is_copy = wal.is_copy() && named.is_none() && lost.as_ref().is_none_or(|it| it.is_copy);
        let Salvage { tail, fragments, .. } = lost.unwrap_or_default();
        let earlier = self.find(Salvage::file()).map(|(file, _)| file.clone());
        let earlier = earlier.or(named.map(|_| Salvage::named_tail_file()));
        if is_copy && earlier.is_some() {
            notes.push(RecoveryNote::Copy { last: wal.last(), tail, aside: None });
        } else if let Some(file) = earlier.filter(|_| notes.is_empty()) {
            let cause = "an earlier run has found that the log has lost entries".into();
            notes.push(RecoveryNote::Damaged { place: file.to_string(), cause, has_lost: true });
        }
        log.notes.append(&mut notes);
        Ok(((wal, log), Losses { tail: tail.max(named), fragments, is_copy, ..Losses::default() }))
    }

    /// Makes the log from `data/new-log`, if that file exists.
    pub(super) fn finish_rebuild(&mut self, after: Position) -> Result<(), Fault> {
        if let Some(file) = self.find(Salvage::unfinished_file()) {
            let cause = "it is damaged, and the log was being made anew from it";
            let cause = format!("{cause}. {VOTE_IS_LOST}");
            let unreadable = || {
                Fault::of(FaultKind::LostVote, "cannot recover the log", file.0.to_string(), cause)
            };
            self.rebuild(&self.load(file, after)?.ok_or_else(unreadable)?, after)?;
        }
        Ok(())
    }

    /// The virtual tail (last lost entry) that a leader reported in an earlier run, if the log
    /// still ends before it. A forced start discards it.
    fn named_tail(&self, last: Position, term: Term) -> Result<Option<Position>, Fault> {
        let Some(file) = self.find(Salvage::named_tail_file()) else { return Ok(None) };
        let saved = self.load(file, Position::default())?;
        let tail = saved.map_or(Some(Position { term, index: UNKNOWN_END }), |saved| saved.tail);
        let tail = tail.filter(|tail| *tail > last);
        if tail.is_none() || self.is_forced {
            let removed = self.disk.perform(DiskOp::Remove { file: file.0.clone() });
            removed.map_err(|error| {
                Fault::disk("cannot clean up the log", file.0.to_string(), error)
            })?;
        }
        Ok(tail)
    }

    /// Makes a new log from the remains of the old one. `fault` says why the old log was refused.
    /// If it is `None`, the entries that an earlier start reported as lost are abandoned (law 3).
    fn replace_log(
        &mut self,
        fault: Option<Fault>,
        checkpoint: &SnapshotMeta,
        birth: u64,
    ) -> Result<Vec<RecoveryNote>, Fault> {
        let (disk, after) = (&**self.disk, checkpoint.at);
        let is_damage = self.may_be_damage();
        let left = if is_damage { salvage(disk, self.log.0, after)? } else { None };
        if let Some(fault) = fault.clone().filter(|_| is_damage && left.is_none()) {
            let cause = format!("{}. {VOTE_IS_LOST}", fault.cause);
            return Err(self.offer_to_accept(Fault { kind: FaultKind::LostVote, cause, ..fault }));
        }
        // The first checkpoint of a member that has joined a cluster of etcd lists no voters.
        let has_joined = checkpoint.voters.is_empty();
        let can_refill = || !self.is_forced && (has_joined || self.has_peers(checkpoint, birth));
        let Some(mut left) = left.filter(|left| left.tail.is_none() || can_refill()) else {
            return Err(fault.map(|fault| self.offer_to_accept(fault)).unwrap_or_else(|| {
                Fault::of(
                    FaultKind::DamagedLog,
                    "cannot recover the log",
                    "wal",
                    "it cannot be read again",
                )
            }));
        };
        let Salvage { tail, fragments, .. } =
            self.earlier_loss(after, left.hard_state.term)?.unwrap_or_default();
        left.tail = left.tail.max(tail);
        fragments.from(Index(0)).for_each(|fragment| left.fragments.add(fragment.clone()));
        let mut notes = Vec::new();
        if self.is_forced
            && let Some(tail) = left.tail.take()
        {
            let last = left.entries.last().map_or(after, |entry| entry.at);
            let best = left.fragments.reachable(last).pop_last().unwrap_or(last);
            left.entries.extend(left.fragments.chain(last, best));
            notes.extend((best < tail).then_some(RecoveryNote::GivenUp { after: best }));
        }
        left.save(disk, after)?;
        self.rebuild(&left, after)?;
        notes.extend(fault.map(|fault| {
            let (cause, place) = (fault.bare_cause().to_owned(), fault.place);
            RecoveryNote::Damaged { place, cause, has_lost: left.tail.is_some() }
        }));
        Ok(notes)
    }

    fn reopen(&self, after: Position) -> Result<(Wal, RecoveredLog), Fault> {
        Wal::reopen(&**self.disk, self.log.0, self.log.1, after)
    }

    fn rebuild(&mut self, left: &Salvage, after: Position) -> Result<(), Fault> {
        let failed = |error| Fault::disk("cannot replace the damaged log", "data", error);
        // The file can be removed, because `left` includes all its content.
        self.disk.perform(DiskOp::Remove { file: Salvage::file() }).map_err(failed)?;
        left.rebuild(&**self.disk, self.log, after)?;
        self.list_files()
    }

    pub(super) fn list_files(&mut self) -> Result<(), Fault> {
        self.files = super::list_data(&**self.disk)?;
        Ok(())
    }

    /// The last lost entry and the fragments that an earlier rebuild of the log has saved.
    pub(super) fn earlier_loss(
        &self,
        after: Position,
        term: Term,
    ) -> Result<Option<Salvage>, Fault> {
        let Some(file) = self.find(Salvage::file()) else { return Ok(None) };
        let unknown =
            Salvage { tail: Some(Position { term, index: UNKNOWN_END }), ..Salvage::default() };
        Ok(self.load(file, after)?.or(Some(unknown)))
    }

    /// Reads `new-log`, `lost-entries` or `lost-tail`. `None` if the file is damaged (law 2).
    pub(super) fn load(
        &self,
        file: &(FileName, u64),
        after: Position,
    ) -> Result<Option<Salvage>, Fault> {
        let left = Salvage::load(&**self.disk, file, after)?;
        if left.is_none()
            && let Err(error) = self.disk.read(&file.0, 0, &mut [0])
            && !shows_damage(&error)
        {
            return Err(Fault::disk("cannot read the log", file.0.to_string(), error));
        }
        Ok(left)
    }

    /// Whether another member may exist now. The checkpoint may be older than changes of the members, so
    /// the log and `data/peers` count, too. Only `data/peers` proves a removal, because the entry in the log
    /// may not be committed, or may have been refused. A forced start needs no proof.
    pub(super) fn has_peers(&self, checkpoint: &SnapshotMeta, birth: u64) -> bool {
        let (disk, own) = (&**self.disk, self.log.0.member);
        let known = KnownPeers::recall(disk, birth);
        if !known.births.is_empty() || self.find(Salvage::file()).is_some() {
            return true;
        }
        let mut members: Vec<_> =
            checkpoint.voters.iter().chain(&checkpoint.learners).copied().collect();
        let left = salvage(disk, self.log.0, checkpoint.at).ok().flatten().unwrap_or_default();
        let loose = left.fragments.from(Index(0)).map(|fragment| &fragment.entry);
        for change in changes_of_members(left.entries.iter().chain(loose)) {
            match change {
                MemberChange::Add { id, .. } => members.push(id),
                MemberChange::ForceNew { id } => members = vec![id],
                _ => {}
            }
        }
        members.iter().any(|id| *id != own && !known.removed.contains(id))
    }

    pub(super) fn find(&self, name: FileName) -> Option<&(FileName, u64)> {
        self.files.iter().find(|(file, _)| *file == name)
    }

    /// Whether every file either can be read, or fails with an error that indicates damage (law 2).
    pub(super) fn may_be_damage(&self) -> bool {
        let opens = |(file, _): &(FileName, u64)| {
            !file.is_own()
                || self.disk.read(file, 0, &mut [0]).err().as_ref().is_none_or(shows_damage)
        };
        ["data", "wal"]
            .into_iter()
            .all(|folder| self.disk.list(folder).is_ok_and(|files| files.iter().all(opens)))
    }
}

pub(super) fn changes_of_members<'a>(
    entries: impl Iterator<Item = &'a Entry>,
) -> impl Iterator<Item = MemberChange> {
    let changes = entries.filter(|entry| entry.kind != EntryKind::Normal);
    changes.filter_map(|entry| match decode_change(&entry.data).ok()?.op {
        Op::Member(change) => Some(change),
        _ => None,
    })
}

/// Whether a log continues the state that ends at `at`. A log without the next entry may belong to a
/// later state, whose files must not be removed.
fn continues(left: &Salvage, at: Position) -> bool {
    let has_next = || !left.entries.is_empty() || left.fragments.reachable(at).last() > Some(&at);
    left.hard_state.term >= at.term
        && left.tail.is_none_or(|tail| tail.index != UNKNOWN_END && has_next())
}

#[cfg(test)]
mod tests {
    use holdfast_core::entry::Entry;
    use holdfast_core::id::{ClusterId, Incarnation, MemberId};
    use holdfast_core::message::repair::Fragment;
    use holdfast_storage::disk::FileDisk;

    use super::*;

    #[test]
    fn a_record_of_lost_entries_that_cannot_be_opened_is_no_damage() {
        let folder = tempfile::tempdir().expect("a folder");
        let disk = FileDisk::open_with(folder.path(), Default::default()).expect("opens");
        let disk: Arc<dyn Disk> = Arc::new(disk);
        disk.perform(DiskOp::Create { file: Salvage::file(), len: 8192 }).expect("is created");
        let (cluster, member, incarnation) = (ClusterId(1), MemberId(1), Incarnation(1));
        let log = (WalIdentity { cluster, member, incarnation, boot: 0 }, WalOptions::default());
        let tail = |disk: &Arc<dyn Disk>| {
            let files = vec![(Salvage::file(), 8192)];
            let opening = Opening { disk, files, log, is_forced: false };
            opening.earlier_loss(Position::default(), Term(1)).map(|lost| lost?.tail)
        };
        assert_eq!(tail(&disk), Ok(Some(Position { term: Term(1), index: UNKNOWN_END })));

        // Root ignores permissions, so this test makes the open fail with a symlink loop.
        drop(disk);
        let path = folder.path().join(Salvage::file().to_string());
        std::fs::remove_file(&path).expect("exists");
        std::os::unix::fs::symlink(&path, &path).expect("is linked");
        let disk = FileDisk::open_with(folder.path(), Default::default()).expect("opens");
        let fault = tail(&(Arc::new(disk) as _)).expect_err("the start is refused");
        assert!(matches!(fault.kind, FaultKind::Disk(_)), "{fault}");
    }

    #[test]
    fn a_log_with_losses_continues_a_state_only_with_a_known_end_and_the_next_entry() {
        let at = |index| Position::new(index, 5);
        let entry = |index| Entry { at: at(index), kind: EntryKind::Normal, data: "a".into() };
        // The columns: the log's term, its last lost entry, its intact entry, a fragment (index and
        // previous term), and the expected result.
        for case @ (term, tail, whole, loose, is_continued) in [
            (5, None, None, None, true),
            (6, None, None, None, true),
            (4, None, None, None, false),
            (5, Some(99), Some(91), None, true),
            (4, Some(99), Some(91), None, false),
            (5, Some(UNKNOWN_END.0), Some(91), None, false),
            (5, Some(99), None, None, false),
            (5, Some(99), None, Some((91, 5)), true),
            (5, Some(99), None, Some((91, 4)), false),
            (5, Some(99), None, Some((92, 5)), false),
        ] {
            let entries = Vec::from_iter(whole.map(entry));
            let mut left = Salvage { entries, tail: tail.map(at), ..Salvage::default() };
            left.hard_state.term = Term(term);
            if let Some((index, before)) = loose {
                left.fragments.add(Fragment { prev_term: Term(before), entry: entry(index) });
            }
            assert_eq!(continues(&left, at(90)), is_continued, "{case:?}");
        }
    }
}
