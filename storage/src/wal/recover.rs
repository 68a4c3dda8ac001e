//! Recovers the log after a restart.
//!
//! Recovery scans each file that may have entries above the checkpoint, and finds the one chain of
//! batches. It cuts the batches that were being written when the last run ended, and returns the
//! rest. Left out: where the log ends ([`walk`](crate::wal::recover::walk)), and the
//! meaning of the batches ([`replay`](crate::wal::recover::replay)).
//!
//! Laws:
//!  1. Recovery fails if a batch is lost that a later header or the witness file (`wal/end`) shows
//!     to have been durable.
//!  2. Cut batches are gone from the disk when recovery returns. If the disk has no room even for
//!     that, they are gone before anything is appended ([`room`](super::room)).
//!  3. Recovering twice gives the same log as recovering once, except for the seal (an empty batch)
//!     that each recovery adds.
//!
//! Worked example: the batches 1 to 7 are complete, 8 is torn, and 9 is complete with watermark 7.
//! The log is 1 to 7. The headers of 8 and 9 are zeroed, a note says which entries are gone, and an
//! empty batch becomes the new batch 8.

pub(super) mod classify;
mod note;
pub(super) mod replay;
pub(super) mod scan;
pub(super) mod settled;
pub(super) mod walk;

use std::collections::BTreeMap;

use holdfast_core::entry::{Entry, HardState};
use holdfast_core::id::{Index, Position, WalSeq};
use holdfast_core::store::{Fault, FaultKind};

use super::batch::{HEADER, Header, RESTART, VOID};
use super::room::reserve::Reserve;
use super::segment::{self, list, segments, sequence_of};
use super::spares::{Spare, Spares};
use super::tail::Tail;
use super::witness::{Reached, Witness};
use super::{Segment, Wal, WalIdentity, WalOptions};
use crate::disk::{BLOCK, Buffer, Disk, DiskOp, FileName, NoRoom, perform};
use classify::Body;
pub use note::RecoveryNote;
use replay::Replay;
use scan::{Found, Scan, scan, survey};
use settled::settled;
use walk::{Evidence, LogRange, place};

const CLEANING: &str = "cannot clean up the log";

#[derive(Default, Clone, Debug, PartialEq, Eq)]
pub struct RecoveredLog {
    /// The newest hard state. `commit` lies between the checkpoint and the last entry.
    pub hard_state: HardState,
    /// The entries after the checkpoint, without gaps.
    pub entries: Vec<Entry>,
    /// The sequence number of the newest append in the log; 0 if there was none yet.
    pub last_seq: WalSeq,
    pub notes: Vec<RecoveryNote>,
}

impl Wal {
    /// Recovers the log after a restart. `after` is the position of the checkpoint: entries up to
    /// it are not returned. It is a fault if the log ends before the checkpoint, begins after it or
    /// has a gap, or if durable data is damaged. Batches that the last crash left half written are
    /// cut, with a note. Without a checkpoint, a folder without a batch gets a new log.
    pub fn recover(
        disk: &dyn Disk,
        identity: WalIdentity,
        options: WalOptions,
        after: Position,
    ) -> Result<(Wal, RecoveredLog), Fault> {
        let (mut recovery, judgement) = Recovery::judged(disk, identity, options, after)?;
        if judgement.end == judgement.start && judgement.start <= 1 && after.index.0 == 0 {
            recovery.clean(&judgement)?;
            return recovery.begin_anew();
        }
        recovery.resume(&judgement)
    }

    /// As [`Wal::recover`], for a log whose creation is known to be complete. A folder without a
    /// batch is a fault.
    pub fn reopen(
        disk: &dyn Disk,
        identity: WalIdentity,
        options: WalOptions,
        after: Position,
    ) -> Result<(Wal, RecoveredLog), Fault> {
        let (recovery, judgement) = Recovery::judged(disk, identity, options, after)?;
        recovery.resume(&judgement)
    }

    /// Whether a fault of [`Wal::reopen`] says that the files are damaged.
    pub fn refuses_content(fault: &Fault) -> bool {
        matches!(fault.kind, FaultKind::DamagedLog | FaultKind::LostVote)
    }

    /// Whether the folder shows that the log has ever had an entry or a vote. Changes nothing.
    pub fn was_used(disk: &dyn Disk, identity: WalIdentity) -> Result<bool, Fault> {
        let files = list(disk)?;
        let (_, witnessed) = Witness::read(disk, &files, &identity)?;
        let mut used = witnessed.is_some_and(|reached| reached.seq.0 > 0);
        let mut bytes = Vec::new();
        for file in segments(&files) {
            let is_used = |header: &Header| header.seq.0 > 0 || header.first.0 > 1;
            used = used
                || scan(disk, file, &identity, Index(0), &mut bytes)?.headers.iter().any(is_used);
        }
        Ok(used)
    }
}

/// The last position of the log, if [`Wal::reopen`] would accept the log. Changes no batch.
pub(super) fn end_if_whole(
    disk: &dyn Disk,
    identity: WalIdentity,
    options: WalOptions,
    after: Position,
) -> Option<Position> {
    let (mut recovery, judgement) = Recovery::judged(disk, identity, options, after).ok()?;
    let replay = recovery.replay(&judgement).ok()?.replay;
    recovery.check(&replay).ok().map(|()| replay.terms.last())
}

struct Recovery<'a> {
    disk: &'a dyn Disk,
    identity: WalIdentity,
    options: WalOptions,
    after: Position,
    /// Files with a header, in the order of their first batches.
    live: Vec<Scan>,
    /// Files without a header: unused or damaged ones.
    bare: Vec<Scan>,
    notes: Vec<RecoveryNote>,
    next_sequence: u64,
    reserve: Reserve,
    witness: Witness,
    /// The last durable batch according to the witness file (`wal/end`).
    witnessed: Option<Reached>,
    /// The writes that erase torn batches, if the disk had no room for them.
    refused: Vec<DiskOp>,
}

/// The state of the log that results from replaying its batches.
struct Replayed {
    replay: Replay,
    newest: Header,
    /// The commit index of the newest batch, ignoring a restart whose snapshot was never installed.
    commit: Index,
    /// Whether the newest batch is a restart whose snapshot was never installed.
    voided: bool,
}

impl<'a> Recovery<'a> {
    /// Reads the files, and finds the end of the log.
    fn judged(
        disk: &'a dyn Disk,
        identity: WalIdentity,
        options: WalOptions,
        after: Position,
    ) -> Result<(Recovery<'a>, LogRange), Fault> {
        options.check()?;
        let mut recovery = Recovery::read(disk, identity, options, after)?;
        let judgement = recovery.find_valid_range()?;
        recovery.note_cut(&judgement);
        Ok((recovery, judgement))
    }

    /// Reopens the log for writing. Changes no batch before the log is known to be good.
    fn resume(mut self, judgement: &LogRange) -> Result<(Wal, RecoveredLog), Fault> {
        let replayed = self.replay(judgement)?;
        self.check(&replayed.replay)?;
        self.check_unwitnessed()?;
        self.restore_witness(&replayed.newest)?;
        self.clean(judgement)?;
        self.notes.extend(self.witnessed.is_none().then_some(RecoveryNote::Unwitnessed));
        self.hand_out(replayed)
    }

    fn read(
        disk: &'a dyn Disk,
        identity: WalIdentity,
        options: WalOptions,
        after: Position,
    ) -> Result<Recovery<'a>, Fault> {
        let files = list(disk)?;
        let (witness, witnessed) = Witness::read(disk, &files, &identity)?;
        let (mut live, mut bare, mut notes, mut next_sequence) = (vec![], vec![], vec![], 1);
        let mut surveys = Vec::new();
        for file in segments(&files) {
            surveys.extend(survey(disk, file, &identity)?);
        }
        let mut settled = settled(surveys, after.index);
        let mut reserve = Reserve::new(options.reserve_bytes);
        let mut bytes = Vec::new();
        for (file, len) in files {
            if let Some(sequence) = sequence_of(&file) {
                next_sequence = next_sequence.max(sequence.saturating_add(1));
                let scan = match settled.remove(&sequence) {
                    Some(settled) => settled,
                    None => scan(disk, (file, len), &identity, after.index, &mut bytes)?,
                };
                if scan.head.is_some() { live.push(scan) } else { bare.push(scan) }
            } else if file.is_unfinished() {
                notes.push(RecoveryNote::Unfinished { file: file.clone() });
                perform(disk, DiskOp::Remove { file }, CLEANING)?;
            } else if file == Reserve::file() && !reserve.find(len) {
                perform(disk, DiskOp::Remove { file }, CLEANING)?;
            }
        }
        live.sort_by_key(Scan::first_number);
        Ok(Recovery {
            disk,
            identity,
            options,
            after,
            live,
            bare,
            notes,
            next_sequence,
            reserve,
            witness,
            witnessed,
            refused: Vec::new(),
        })
    }

    /// The batches in the files with a header by their numbers, each with its file.
    fn batches(&self) -> Result<BTreeMap<u64, (&Scan, &Found)>, Fault> {
        let mut batches = BTreeMap::new();
        for (number, batch @ (scan, _)) in self.live.iter().flat_map(Scan::batches) {
            if let Some((Scan { file: other, .. }, _)) = batches.insert(number, batch) {
                let cause = format!("batch {number} is in {other}, too: one of them is a copy");
                return Err(scan::damaged(&scan.file, cause));
            }
        }
        Ok(batches)
    }

    /// The batches after `newest` that are found in files without a header. Those in a segment's
    /// directory are genuine. Those in the data area could be forged by a client's value, so they
    /// count only if they continue the chain of checksums.
    fn headerless_batches(&self, newest: Option<&Header>) -> Vec<&Header> {
        let number = newest.map_or(0, |newest| newest.number);
        let listed = self.bare.iter().flat_map(|scan| scan.found.range(number + 1..));
        let mut strays: Vec<&Header> = listed.map(|(_, found)| &found.header).collect();
        let shown = self.bare.iter().flat_map(|scan| &scan.headers);
        let shown: BTreeMap<(u64, u32), &Header> =
            shown.map(|header| ((header.number, header.chain), header)).collect();
        let behind = |number: u64, chain| shown.get(&(number.checked_add(1)?, chain)).copied();
        let mut next = behind(number, newest.map_or(0, Header::crc));
        while let Some(header) = next {
            strays.push(header);
            next = behind(header.number, header.crc());
        }
        strays
    }

    /// Finds the batches that belong to the log. Refuses a log with damage (law 1).
    fn find_valid_range(&self) -> Result<LogRange, Fault> {
        let batches = self.batches()?;
        let strays =
            self.headerless_batches(batches.values().next_back().map(|(_, it)| &it.header));
        let evidence = Evidence { live: &self.live, batches, strays, witnessed: self.witnessed };
        let head = self.live.first().and_then(|scan| scan.head.as_ref());
        let (start, chain) = head.map_or((1, 0), |head| (head.first_number, head.chain));
        let range = evidence.walk(start, chain);
        match range.damage {
            Some((number, body)) => Err(self.rot(number, body, &evidence)),
            None => self.check_length(range.end).map(|()| range),
        }
    }

    fn rot(&self, number: u64, body: Body, Evidence { batches, .. }: &Evidence<'_>) -> Fault {
        let before = batches.range(..number).next_back();
        let last = before.map(|(_, (_, found))| found.header.last().index.0);
        let next = batches.range(number + 1..).next().map(|(_, (_, found))| found.header.first.0);
        let (first, last, place) = match batches.get(&number) {
            Some((scan, Found { header, .. })) => {
                let place = format!("{} at {}", scan.file, header.offset);
                (Some(header.first.0), Some(header.last().index.0), place)
            }
            None => {
                if let Some(fault) = self.lost_file().filter(|_| next.is_none()) {
                    return fault;
                }
                (last.map(|last| last + 1), next.map(|next| next - 1), self.place_behind(number))
            }
        };
        let lost = match (first, last) {
            (Some(first), Some(last)) if first <= last => {
                format!("entries {first} to {last} are lost")
            }
            (Some(_), Some(_)) => String::from("it held no entries, only votes and terms"),
            (Some(first), None) => format!("entries from {first} on are lost"),
            _ => String::from("which entries are lost is not known"),
        };
        let what = match body {
            Body::Whole => "does not follow the batch before it: a write was lost or went astray",
            Body::Broken => "was durable and is damaged now",
            Body::Absent => "was durable and is missing now",
        };
        let cause = format!("batch {number} {what}; {lost}. Replace the disk if it reports errors");
        refusal(place, cause)
    }

    /// Refuses a log whose witness file (`wal/end`) is lost, if a further segment may have existed.
    fn check_unwitnessed(&self) -> Result<(), Fault> {
        let Some(scan) = self.live.last().filter(|_| self.witnessed.is_none()) else {
            return Ok(());
        };
        if !scan.has_witness() || scan.found.is_empty() || !scan.may_have_ended() {
            return Ok(());
        }
        let cause = format!(
            "it is missing or damaged, and so probably is the file after {}: acknowledged writes \
             may be lost. Put the files back if they were moved",
            scan.file
        );
        Err(refusal(Witness::file(), cause))
    }

    /// Recreates a lost witness file (`wal/end`) before any descriptor is written. Otherwise, after
    /// a power failure, the next start would take the segment for full, and suspect that a later
    /// one is missing.
    fn restore_witness(&mut self, newest: &Header) -> Result<(), Fault> {
        let has_it = |scan: &&Scan| scan.found.contains_key(&newest.number);
        let scan = self.live.iter().find(has_it).filter(|scan| scan.has_witness());
        let Some(scan) = scan.filter(|_| self.witnessed.is_none()) else { return Ok(()) };
        // A killed process may have written these files without a sync.
        for Scan { file, .. } in self.live.iter().rev().take(2) {
            perform(self.disk, DiskOp::sync(file.clone()), CLEANING)?;
        }
        let reached = Reached::of(newest, scan.sequence);
        self.witness.restore(self.disk, &self.identity, reached, &mut self.reserve)
    }

    /// The fault if the witness file (`wal/end`) names a segment that the log lacks.
    fn lost_file(&self) -> Option<Fault> {
        let Reached { number, sequence, last, .. } = self.witnessed?;
        let is_later = |scan: &Scan| scan.sequence == sequence || scan.first_number() > number;
        if self.live.iter().any(is_later) {
            return None;
        }
        let exists = self.bare.iter().any(|scan| scan.sequence == sequence);
        let what = if exists { "its content" } else { "the file" };
        let cause = format!(
            "{what} was durable and is missing now, so acknowledged writes are lost; the log went \
             at least up to entry {last}. Put the file back if it was moved"
        );
        Some(refusal(segment::file_name(sequence), cause))
    }

    /// Refuses the log if the file that would hold batch `number` is truncated: the log only seems
    /// to end there, and more batches may have followed.
    fn check_length(&self, number: u64) -> Result<(), Fault> {
        let place = place(&self.live, number).filter(|(scan, _)| scan.len < scan.geometry.len);
        let Some((scan, _)) = place else { return Ok(()) };
        let cause = format!(
            "it has been truncated to {} of {} bytes: what came behind batch {} is lost, if there was anything",
            scan.len,
            scan.geometry.len,
            number - 1
        );
        Err(refusal(&scan.file, cause))
    }

    fn place_behind(&self, number: u64) -> String {
        let place = place(&self.live, number);
        place.map_or(segment::FOLDER.into(), |(scan, at)| format!("{} at {at}", scan.file))
    }

    fn note_cut(&mut self, judgement: &LogRange) {
        if !judgement.is_torn {
            return;
        }
        let number = judgement.end;
        let headers = self.live.iter().chain(&self.bare).flat_map(Scan::found_headers);
        let gone: Vec<&Header> = headers.filter(|header| header.number >= number).collect();
        let complete = gone.iter().any(|header| header.number == number);
        let first = gone.iter().filter(|header| header.count > 0).map(|header| header.first).min();
        let last = gone.iter().map(|header| header.last().index).max();
        let entries = match (first, last) {
            (Some(first), Some(last)) => Some((first, last)),
            (None, last) => last.map(|last| (last.next(), last)),
            _ => None,
        };
        let boot = super::fold(self.identity.boot);
        let rebooted = gone.iter().any(|header| header.boot != boot);
        let place = self.place_behind(number);
        let entries = entries.filter(|_| complete);
        self.notes.push(RecoveryNote::Cut { number, place, entries, rebooted });
    }

    /// Zeroes every trace of the batches after the end of the log, and restores missing
    /// descriptors. All of that is durable afterwards (law 2).
    fn clean(&mut self, judgement: &LogRange) -> Result<(), Fault> {
        let LogRange { start, end, redescribed, .. } = *judgement;
        let mut writes = Vec::new();
        for scan in self.live.iter_mut().chain(&mut self.bare) {
            let whole_lap = scan.head.as_ref().is_some_and(|head| head.first_number >= end);
            let parts = parts_to_clean(scan, start, end, whole_lap);
            if whole_lap {
                scan.head = None;
            }
            writes.push((scan.file.clone(), parts));
        }
        for (file, parts) in writes.into_iter().filter(|(_, parts)| !parts.is_empty()) {
            self.write_synced(file, parts)?;
        }
        if redescribed > 0 {
            self.notes.push(RecoveryNote::Redescribed { batches: redescribed });
        }
        let live = std::mem::take(&mut self.live);
        let (live, emptied): (Vec<Scan>, Vec<Scan>) =
            live.into_iter().partition(|scan| scan.head.is_some());
        self.live = live;
        self.bare.extend(emptied);
        // A killed process may have written these files without a sync. This includes files without
        // a header: if a power failure brought an old header back, a segment that the log has given
        // up would come back with it.
        for scan in self.live.iter().rev().take(2).chain(&self.bare) {
            perform(self.disk, DiskOp::sync(scan.file.clone()), CLEANING)?;
        }
        Ok(())
    }

    /// Performs a write. If the disk has no room for it, the running log performs it later.
    fn write_synced(&mut self, file: FileName, parts: Vec<(u64, Buffer)>) -> Result<(), Fault> {
        let place = file.to_string();
        let done = self.disk.perform(DiskOp::Write { file, parts, sync: true });
        match done.map_err(NoRoom::take) {
            Ok(_) => {}
            Err(Ok(refused)) => self.refused.push(refused.into_order()),
            Err(Err(error)) => return Err(Fault::disk(CLEANING, place, error)),
        }
        Ok(())
    }

    /// Keeps complete files without content for reuse, and removes the others.
    fn spares(&mut self) -> Result<Spares, Fault> {
        let mut spares = Spares::new(&self.options, self.next_sequence);
        for scan in self.bare.drain(..) {
            let spare = Spare { sequence: scan.sequence, geometry: scan.geometry };
            if scan.len == scan.geometry.len && spares.accepts(scan.geometry) {
                spares.add(spare);
            } else {
                self.refused.retain(|op| op.file() != Some(&scan.file));
                perform(self.disk, DiskOp::Remove { file: scan.file }, CLEANING)?;
            }
        }
        Ok(spares)
    }

    fn begin_anew(mut self) -> Result<(Wal, RecoveredLog), Fault> {
        self.notes.push(RecoveryNote::Empty);
        let spares = self.spares()?;
        let mut wal = Wal::empty(self.identity, self.options, spares, self.reserve);
        wal.witness = self.witness;
        self.refused.into_iter().for_each(|op| wal.clean_later(op));
        let wal = Wal::begin(self.disk, wal)?;
        let (hard_state, last_seq) = (HardState::default(), WalSeq(0));
        let (entries, notes) = (Vec::new(), self.notes);
        Ok((wal, RecoveredLog { hard_state, entries, last_seq, notes }))
    }

    fn hand_out(mut self, replayed: Replayed) -> Result<(Wal, RecoveredLog), Fault> {
        let Replayed { replay, newest, commit, voided } = replayed;
        let mut hard_state = newest.hard_state;
        hard_state.commit = commit.min(replay.terms.last().index).max(self.after.index);
        let entries = replay.entries.into_values().collect();
        let (segments, tail, mut spares) = (self.segments(), self.tail(), self.spares()?);
        segments.iter().for_each(|segment| spares.grow_to(segment.geometry.len));
        let mut wal = Wal {
            segments,
            tail,
            witness: self.witness,
            terms: replay.terms,
            spans: replay.spans,
            next_number: newest.number + 1,
            chain: newest.crc(),
            durable: newest.number,
            synced: newest.seq,
            next_seq: newest.seq.next(),
            hard_state,
            ..Wal::empty(self.identity, self.options, spares, self.reserve)
        };
        self.refused.into_iter().for_each(|op| wal.clean_later(op));
        wal.write_empty(self.disk, if voided { VOID } else { 0 })?;
        let log = RecoveredLog { hard_state, entries, last_seq: newest.seq, notes: self.notes };
        Ok((wal, log))
    }

    fn replay(&mut self, judgement: &LogRange) -> Result<Replayed, Fault> {
        let range = judgement.start..judgement.end;
        let found = self.live.iter().flat_map(|scan| scan.found.range(range.clone()));
        let headers: Vec<Header> = found.map(|(_, found)| found.header.clone()).collect();
        let (Some(first), Some(newest)) = (headers.first(), headers.last().cloned()) else {
            let cause = "the log is missing or holds no batch, and there is a checkpoint: put the \
                         files back if they were moved";
            return Err(refusal(segment::FOLDER, cause));
        };
        let undone: Vec<bool> =
            (0..headers.len()).map(|nth| self.is_undone(&headers[nth..])).collect();
        // A cancelled restart does not tell where the log begins. The batch after it does.
        let begin = headers.iter().zip(&undone).find(|(_, undone)| !**undone);
        let begin = begin.map_or(first, |(header, _)| header);
        let mut replay = Replay::new(begin);
        let mut commit = Index(0);
        let voided = undone.last() == Some(&true);
        let mut undone = undone.into_iter();
        for scan in &mut self.live {
            let inside = scan.found.range_mut(range.clone());
            for (_, found) in inside {
                if undone.next().expect("there is one for each batch") {
                    continue;
                }
                commit = found.header.hard_state.commit;
                if found.header.flags & RESTART == 0 {
                    replay.batch(found, scan.sequence)?;
                } else {
                    replay.restart(found.header.before());
                }
            }
        }
        if voided {
            self.notes.push(RecoveryNote::RestartVoid { at: newest.before() });
        }
        Ok(Replayed { replay, newest, commit, voided })
    }

    /// Whether the first of these batches is a restart whose snapshot was never installed. That is
    /// so if the next batch has the flag `VOID`, or if there is no next batch and the checkpoint is
    /// older than the snapshot.
    fn is_undone(&self, batches: &[Header]) -> bool {
        let restart = batches[0].flags & RESTART != 0;
        let above = batches[0].before().index > self.after.index;
        restart && batches.get(1).map_or(above, |next| next.flags & VOID != 0)
    }

    /// Refuses a log that does not match the checkpoint.
    fn check(&self, replay: &Replay) -> Result<(), Fault> {
        let (base, last, after) = (replay.terms.base(), replay.terms.last(), self.after);
        let cause = if base.index > after.index {
            format!(
                "it begins behind entry {}, so entries {} to {} are lost",
                base.index,
                after.index.next(),
                base.index
            )
        } else if last.index < after.index {
            format!("it ends with entry {}, so what came behind the checkpoint is lost", last.index)
        } else if replay.terms.at(after.index).is_some_and(|term| term != after.term) {
            let term = replay.terms.at(after.index).unwrap_or_default();
            format!("it has term {term} at that index: log and checkpoint are of different members")
        } else {
            return Ok(());
        };
        let cause = format!("the checkpoint is at {after}; the log does not meet it: {cause}");
        Err(refusal(segment::FOLDER, cause))
    }

    fn segments(&self) -> std::collections::VecDeque<Segment> {
        let heads = self.live.iter().filter_map(|scan| Some((scan, scan.head.as_ref()?)));
        heads
            .map(|(scan, head)| Segment {
                sequence: scan.sequence,
                geometry: scan.geometry,
                uuid: head.uuid,
                first_number: head.first_number,
            })
            .collect()
    }

    fn tail(&self) -> Option<Tail> {
        let scan = self.live.last()?;
        let (nth, at) = scan.extent();
        Some(Tail::resume(scan.geometry, at, nth, &scan.directory))
    }
}

/// Returns the writes that erase the batches from `end` on, and that correct the descriptors of
/// earlier batches. Also corrects `scan.directory`.
fn parts_to_clean(scan: &mut Scan, start: u64, end: u64, whole_lap: bool) -> Vec<(u64, Buffer)> {
    let zeros = || Buffer::from_slice(&[0; BLOCK]);
    let mut parts = Vec::new();
    if whole_lap {
        parts.extend([(0, zeros()), (BLOCK as u64, zeros())]);
    }
    let cut = scan.headers.iter().filter(|header| header.number >= end);
    parts.extend(cut.map(|header| (header.offset, zeros())));
    let mut directory = scan.directory.clone();
    for slot in scan.descriptors() {
        if slot.header.number >= end {
            directory[slot.at..slot.at + HEADER].fill(0);
        }
    }
    scan.found.split_off(&end);
    if let (Some(head), false) = (&scan.head, whole_lap) {
        for (number, found) in scan.found.range(start..) {
            let at = scan.slot(number - head.first_number);
            if let Some(slot) = directory.get_mut(at..at + HEADER) {
                slot.copy_from_slice(&found.header.encode());
            }
        }
    }
    let blocks = directory.chunks(BLOCK).zip(scan.directory.chunks(BLOCK)).enumerate();
    for (nth, (new, _)) in blocks.filter(|(_, (new, old))| new != old) {
        let mut block = Buffer::from_slice(new);
        block.pad_to(BLOCK);
        parts.push((((2 + nth) * BLOCK) as u64, block));
    }
    scan.directory = directory;
    parts
}

fn refusal(place: impl ToString, cause: impl std::fmt::Display) -> Fault {
    Fault::of(FaultKind::DamagedLog, "cannot recover the log", place.to_string(), cause)
}

/// For fuzzing: recovers a log from files with any content. If recovery accepts the files, it must
/// accept them again, with the same result.
///
/// # Panics
/// If the second recovery fails or gives another result.
#[cfg(feature = "test-aids")]
pub fn fuzz_recover(segments: &[Vec<u8>]) {
    use holdfast_core::id::{ClusterId, Incarnation, MemberId};

    let name = |nth: usize| segment::file_name(nth as u64 + 1);
    let image = segments.iter().enumerate().map(|(nth, bytes)| (name(nth), bytes.clone()));
    let disk = crate::disk::MemoryDisk::from_image(image.collect());
    let identity = |incarnation| WalIdentity {
        cluster: ClusterId(1),
        member: MemberId(1),
        incarnation: Incarnation(incarnation),
        boot: 1,
    };
    let options =
        WalOptions { segment_bytes: 64 << 10, depth: 2, reserve_bytes: 0, ..WalOptions::default() };
    let Ok((_, log)) = Wal::recover(&disk, identity(100), options, Position::default()) else {
        return;
    };
    let (_, again) = Wal::recover(&disk, identity(101), options, Position::default())
        .expect("a log that was recovered can be recovered again");
    assert_eq!((log.entries, log.hard_state), (again.entries, again.hard_state));
}
