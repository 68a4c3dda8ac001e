//! Reads a log that may be a copy. Finds the evidence for that, and the part of the copy that was
//! once a consistent log.
//!
//! A backup tool copies file by file, and block by block. So the copy of a running log may lack any
//! batch that was written meanwhile, and may have later ones. A backup that is unpacked over a
//! directory leaves newer segments beside its own. Left out: what a start does with the result
//! (`server/member/src/driver/recovery/copy.rs`).
//!
//! Laws:
//!  1. Nothing is written to the disk, except that [`CopiedLog::end_if_whole`] removes unfinished files.
//!  2. The entries of the result come from one *run*: intact batches that an unbroken chain of
//!     checksums links. So the member has had exactly this log at some moment.
//!  3. The term, the vote and the virtual tail (the last entry that may have been acknowledged) are
//!     the highest that any file shows.
//!
//! Worked example: the checkpoint is at 4@1, and the runs have 3@1 to 9@1, and 30@2 to 35@2. The result
//! has the entries 5 to 9, the term 2, and the tail 35@2.

use std::collections::BTreeMap;

use holdfast_core::entry::HardState;
use holdfast_core::id::{Index, Position, Term};
use holdfast_core::store::Fault;

use super::remains::{Batch, batches_of, read_segments};
use super::{Salvage, fragments_of};
use crate::disk::{BLOCK, Disk, FileName};
use crate::wal::batch::{HEADER, Header};
use crate::wal::recover::classify::Body;
use crate::wal::recover::end_if_whole;
use crate::wal::recover::scan::{Scan, scan_damaged};
use crate::wal::segment::{Geometry, LANES, SegmentHeader, list, segments};
use crate::wal::witness::{Origin, Reached, Witness};
use crate::wal::{WalIdentity, WalOptions};

/// A log whose witness file (`wal/end`, which records its durable end) has two valid copies.
pub struct CopiedLog<'a> {
    /// Whether the file ids of both the witness file and the superblock differ from the recorded ones.
    pub is_moved: bool,
    /// Whether the witness file was written at a clean shutdown.
    pub is_stopped: bool,
    /// The term in the witness.
    pub term: Term,
    reached: Reached,
    disk: &'a dyn Disk,
    identity: WalIdentity,
}

/// The best log that can be read from the files.
pub struct CopiedRest {
    pub left: Salvage,
    /// Whether the log reaches the last durable batch that the witness file (`wal/end`) records.
    pub has_witnessed: bool,
    /// Whether the files show a loss that copying cannot explain.
    pub is_damaged: bool,
    /// No batch continues the checkpoint, so a needed segment is missing.
    pub lacks_start: bool,
}

impl<'a> CopiedLog<'a> {
    pub fn find(disk: &'a dyn Disk, identity: WalIdentity) -> Option<CopiedLog<'a>> {
        let (reached, origin) = Witness::peek(disk, &identity)?;
        let is_moved = origin.is_moved(Origin::files_on(disk));
        let (term, is_stopped) = (reached.vote?.0, origin.is_stopped);
        Some(CopiedLog { is_moved, is_stopped, term, reached, disk, identity })
    }

    /// A token that identifies the current end of this log. An operator passes it to accept a loss,
    /// so that the consent does not cover a later loss.
    pub fn token(&self) -> u32 {
        let Reached { number, last, seq, .. } = self.reached;
        let fields = [self.identity.member.0, self.term.0, number, last.0, seq.0];
        crc32fast::hash(fields.map(u64::to_le_bytes).as_flattened())
    }

    /// The last durable entry according to the witness file (`wal/end`).
    pub fn last(&self) -> Index {
        self.reached.last
    }

    pub fn segments(&self) -> Result<Vec<(FileName, u64)>, Fault> {
        Ok(segments(&list(self.disk)?).collect())
    }

    /// Whether a segment is newer than the [`witness`](crate::wal::witness) file: it has an
    /// acknowledged batch, and begins after the recorded batch or term (laws 2 and 5 of the
    /// witness). After a clean shutdown, an unacknowledged batch counts too.
    ///
    /// # Errors
    /// The files are of another member or of a newer release, or cannot be listed.
    pub fn has_later_segment(&self) -> Result<bool, Fault> {
        for file in self.segments()? {
            let Some(first) = self.first_number_if_later(&file.0) else { continue };
            let scan =
                scan_damaged(self.disk, file, &self.identity, Index(u64::MAX), &mut Vec::new())?;
            if self.is_stopped || scan.found_headers().any(|header| header.watermark >= first) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The number of the segment's first batch, if that batch has a higher number or term than
    /// `wal/end` records. Reads only two headers, because this runs at each start.
    fn first_number_if_later(&self, file: &FileName) -> Option<u64> {
        let mut bytes = [0; BLOCK];
        self.disk.read_medium(file, 0, &mut bytes).ok()?;
        let head = SegmentHeader::decode(&bytes).ok().filter(|head| head.has_witness)?;
        self.disk.read_medium(file, Geometry::of(head.len)?.data, &mut bytes[..HEADER]).ok()?;
        let first = Header::decode(&bytes).filter(|first| first.uuid == head.uuid)?;
        (first.number > self.reached.number || first.hard_state.term > self.term)
            .then_some(first.number)
    }

    /// The end of the log, if recovery accepts it for the checkpoint at `after`.
    pub fn end_if_whole(&self, options: WalOptions, after: Position) -> Option<Position> {
        end_if_whole(self.disk, self.identity, options, after)
    }

    /// The log that continues the checkpoint at `after`. `newest` is the latest entry that a file
    /// of the state names.
    ///
    /// # Errors
    /// The files are of another member or of a newer release, or cannot be listed.
    pub fn rest(&self, after: Position, newest: Position) -> Result<CopiedRest, Fault> {
        let files = self.segments()?;
        let (mut is_damaged, mut headers) = (files.is_empty(), Vec::new());
        // Also read the checkpoint's last entry, because the next entry must follow its term.
        let skipped = Index(after.index.0.saturating_sub(1));
        let (live, _) =
            read_segments((self.disk, &self.identity), &files, skipped, |scan, bytes| {
                headers.extend(scan.found_headers().cloned());
                is_damaged |=
                    scan.len < scan.geometry.len || has_rot(scan, after) && !is_reused(scan, bytes);
            })?;
        let logs =
            runs(batches_of(live).collect()).into_iter().filter_map(|run| self.log_of(run, after));
        let end_of = |left: &Salvage| left.entries.last().map_or(after, |entry| entry.at);
        let best = logs.max_by_key(|(has_witnessed, left)| (*has_witnessed, end_of(left)));
        let lacks_start = best.is_none();
        let (has_witnessed, mut left) = best.unwrap_or_default();
        let votes = headers.iter().map(|header| (header.hard_state.term, header.hard_state.vote));
        let (term, vote) = votes.chain(self.reached.vote).fold((newest.term, None), Ord::max);
        left.hard_state = HardState { term, vote, commit: left.hard_state.commit.max(after.index) };
        // The witness file does not record the term of its last entry. Use the member's term as an
        // upper bound.
        let is_known = headers.iter().any(|header| self.is_witnessed(header));
        let witnessed =
            (!is_known).then_some(Position { term: self.term, index: self.reached.last });
        let tail = headers.iter().map(Header::last).chain(witnessed).fold(newest, Ord::max);
        left.tail = Some(tail).filter(|tail| *tail > end_of(&left));
        Ok(CopiedRest { left, has_witnessed, is_damaged, lacks_start })
    }

    /// Builds the log from a chain of batches, if the chain continues the checkpoint. Also returns
    /// whether it includes the batch that `wal/end` names.
    fn log_of(&self, mut run: Vec<Batch>, after: Position) -> Option<(bool, Salvage)> {
        let mut fragments = fragments_of(&mut run);
        fragments.forget_upto(after.index);
        let reachable = fragments.reachable(after);
        let end = run.iter().rposition(|batch| reachable.contains(&batch.header.last()))?;
        let (last, hard_state) = (run[end].header.last(), run[end].header.hard_state);
        let hard_state = HardState { commit: hard_state.commit.min(last.index), ..hard_state };
        let left =
            Salvage { hard_state, entries: fragments.chain(after, last), ..Salvage::default() };
        Some((run[..=end].iter().any(|batch| self.is_witnessed(&batch.header)), left))
    }

    fn is_witnessed(&self, header: &Header) -> bool {
        Reached::of(header, self.reached.sequence) == self.reached
    }
}

/// Whether a needed batch has damage that copying cannot explain. A backup tool reads a file from
/// front to back, directory first. So only a batch that was still being written can be half copied.
fn has_rot(scan: &Scan, after: Position) -> bool {
    let is_proven = |number: u64| {
        let mut next = scan.found.range(number + 1..=number + LANES).map(|(_, found)| found);
        next.any(|next| next.body == Body::Whole && next.header.watermark >= number)
    };
    let mut broken = scan.found.values().filter(|found| found.body == Body::Broken);
    !scan.begun.is_empty()
        || broken.any(|found| {
            let header = &found.header;
            header.last().index > after.index && is_proven(header.number)
        })
}

/// Whether the member began to reuse the file for a later segment while the backup tool was reading it.
fn is_reused(scan: &Scan, bytes: &[u8]) -> bool {
    let last = scan.found.keys().next_back();
    bytes.chunks(BLOCK).filter_map(Header::decode).any(|header| Some(&header.number) > last)
}

/// Groups the intact batches into unbroken chains of checksums (law 2). Batch numbers do not
/// suffice, because a rebuilt log repeats those of an earlier one.
fn runs(mut batches: Vec<(u64, Batch)>) -> Vec<Vec<Batch>> {
    batches.retain(|(_, batch)| batch.is_whole);
    batches.sort_by_key(|(number, _)| *number);
    let mut by_next: BTreeMap<(u64, u32), Vec<Batch>> = BTreeMap::new();
    for (number, batch) in batches {
        let mut run = by_next.remove(&(number, batch.header.chain)).unwrap_or_default();
        let next = (number.saturating_add(1), batch.header.crc());
        run.push(batch);
        by_next.insert(next, run);
    }
    by_next.into_values().collect()
}
