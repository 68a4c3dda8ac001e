//! Verifies every batch of a log, names each damaged place, and collects the readable entries.
//!
//! Recovery stops at the first damage, and [`salvage`](super::salvage) needs the member's vote. This
//! module needs neither, because no member starts from its result.
//!
//! Laws:
//!  1. Nothing is written to the disk.
//!  2. The log ends where recovery would end it. An interrupted write is not reported as damage.
//!  3. An entry of the result has passed its checksum, and no later batch has replaced it.
//!
//! Worked example: the batches have 5@1, 6@1 and 7@1, and a bit of 6@1 has flipped. The result has
//! one damaged place, the entries 5 and 7, and the bytes of 6 as unverified.

mod included;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use holdfast_core::entry::Entry;
use holdfast_core::id::{ClusterId, Index, MemberId};
use holdfast_core::store::{Fault, FaultKind};

use super::WalIdentity;
use super::batch::{RESTART, VOID};
use super::recover::classify::Descriptor;
use super::recover::scan::Scan;
use super::salvage::remains::{Batch, Remains};
use super::segment::{FOLDER, SegmentHeader, file_name, segments};
use super::witness::{Reached, Witness};
use crate::disk::{BLOCK, Disk, FileName, MemoryDisk};

const CHECKING: &str = "cannot read a part of the log";

/// The entries and the damage that a read-only check finds in a range of the log.
#[derive(Debug, Default)]
pub struct LogInspection {
    /// The damaged places that affect no entry in the requested range.
    pub redundant: Vec<Fault>,
    /// The other damaged places.
    pub damaged: Vec<Fault>,
    /// The readable entries in the requested range.
    pub entries: BTreeMap<Index, Entry>,
    /// The data of requested entries that are damaged or may have been replaced. Any byte may be wrong.
    pub unverified: BTreeMap<Index, Bytes>,
    /// The last entry that the log is known to have had.
    pub last: Index,
    /// Whether it is certain that the log had no entry after `last`.
    pub has_end: bool,
}

impl LogInspection {
    /// The cluster and the member that a segment of the log names.
    pub fn owner(disk: &dyn Disk) -> Option<(ClusterId, MemberId)> {
        let files = disk.list(FOLDER).ok()?;
        let mut copies =
            segments(&files).flat_map(|(file, _)| [(file.clone(), 0), (file, BLOCK as u64)]);
        copies.find_map(|(file, offset)| {
            let mut bytes = [0; BLOCK];
            disk.read(&file, offset, &mut bytes).ok()?;
            SegmentHeader::decode(&bytes).ok().map(|head| (head.cluster, head.member))
        })
    }

    /// Reads all files of the log.
    ///
    /// # Errors
    /// The files are of another member or of a newer release, or cannot be listed.
    pub fn new(
        disk: &dyn Disk,
        identity: &WalIdentity,
        wanted: RangeInclusive<Index>,
    ) -> Result<LogInspection, Fault> {
        let files = disk.list(FOLDER).map_err(|error| Fault::disk(CHECKING, FOLDER, error))?;
        let witnessed = Witness::read(disk, &files, identity)?.1;
        let (mut log, mut has_witness) = (LogInspection::default(), false);
        let skipped = Index(wanted.start().0.saturating_sub(1));
        let remains =
            Remains::read((disk, identity), &files, witnessed, skipped, |scan, bytes| {
                has_witness |= scan.has_witness();
                log.check_segment(scan, bytes);
            })?;
        if has_witness || witnessed.is_some() {
            log.check_witness(disk, identity, witnessed.is_some());
        }
        log.has_end = witnessed.is_some() && remains.last().is_some();
        let Remains { batches, newest } = remains;
        let end = batches.last_key_value().map(|(_, last)| (last.header.number, last.end()));
        log.replay(batches, *wanted.start());
        log.entries.retain(|index, _| wanted.contains(index));
        log.unverified.retain(|index, _| wanted.contains(index));
        log.check_end(end, newest, witnessed);
        Ok(log)
    }

    /// Checks the length, the two headers and the directory of a segment that has a header.
    fn check_segment(&mut self, scan: &Scan, bytes: &[u8]) {
        let Some(head) = &scan.head else { return };
        for offset in
            [0, BLOCK].into_iter().filter(|at| SegmentHeader::decode(&bytes[*at..]).is_err())
        {
            let cause = "one of the two headers of the file is damaged";
            self.redundant.push(damage(&scan.file, offset as u64, cause));
        }
        if scan.len < scan.geometry.len {
            let cause =
                format!("the file is cut here, and should have {} bytes", scan.geometry.len);
            self.damaged.push(damage(&scan.file, scan.len, cause));
        }
        let mut undescribed = scan.found.iter().filter(|(number, found)| {
            found.descriptor != Descriptor::Same && scan.has_described(**number)
        });
        if let Some((number, _)) = undescribed.next() {
            let offset = 2 * BLOCK + scan.slot(number - head.first_number);
            let cause = format!("damaged descriptors of batches: {}", 1 + undescribed.count());
            self.redundant.push(damage(&scan.file, offset as u64, cause));
        }
    }

    fn check_witness(&mut self, disk: &dyn Disk, identity: &WalIdentity, is_readable: bool) {
        let file = Witness::file();
        if !is_readable {
            let cause = "it is missing or damaged, so the end of the log cannot be checked";
            return self.damaged.push(fault(file.to_string(), cause));
        }
        for offset in [0, BLOCK as u64] {
            let mut copy = vec![0; BLOCK];
            let is_read = disk.read(&file, offset, &mut copy).is_ok();
            let alone = MemoryDisk::from_image([(file.clone(), copy)].into());
            let read = Witness::read(&alone, &[(file.clone(), BLOCK as u64)], identity);
            if !is_read || !read.is_ok_and(|(_, reached)| reached.is_some()) {
                self.redundant.push(damage(&file, offset, "one of its two copies is damaged"));
            }
        }
    }

    /// Processes the batches in order. `first` is the index of the first wanted entry.
    fn replay(&mut self, batches: BTreeMap<u64, Batch>, first: Index) {
        let (mut batches, mut before) = (batches.into_values().peekable(), None::<Batch>);
        while let Some(mut batch) = batches.next() {
            self.check_batch(&batch, before.as_ref(), first);
            let header = &batch.header;
            let is_void = batches.peek().is_some_and(|next| next.header.flags & VOID != 0);
            let is_restart = header.flags & RESTART != 0;
            if !is_restart || !is_void && header.first <= first {
                self.entries.split_off(&header.first);
                self.unverified.split_off(&header.first);
                self.last = header.last().index;
            }
            self.entries.extend(batch.entries.drain(..).map(|entry| (entry.at.index, entry)));
            self.unverified.extend(batch.unverified.drain(..));
            before = Some(batch);
        }
    }

    fn check_batch(&mut self, batch: &Batch, before: Option<&Batch>, first: Index) {
        let header = &batch.header;
        let (number, last) = (header.number, header.last().index);
        match before.map(|before| (before, &before.header)) {
            Some((before, old)) if old.number + 1 < number => {
                let cause = format!("the batches {} to {} are missing", old.number + 1, number - 1);
                let missing = old.last().index.next()..=header.before().index;
                self.note(before.end(), &cause, missing, first);
                // A missing batch of another term may have replaced entries that were not committed.
                if old.last_term != header.prev_term {
                    let unsure = self.entries.split_off(&old.hard_state.commit.next());
                    self.unverified.extend(unsure.into_iter().map(|(at, entry)| (at, entry.data)));
                }
            }
            Some((_, old)) if old.crc() != header.chain => {
                let cause = format!("batch {number} does not follow the batch before it");
                self.damaged.push(damage(&batch.file, header.offset, cause));
            }
            None if header.first > first && first > Index(0) => {
                let cause = "the batches before this one are missing";
                self.note(batch.start(), cause, first..=header.before().index, first);
            }
            _ => {}
        }
        if !batch.is_whole {
            let cause = format!("batch {number} is damaged");
            self.note(batch.start(), &cause, header.first..=last, first);
        }
    }

    fn note(&mut self, place: String, cause: &str, entries: RangeInclusive<Index>, first: Index) {
        let (from, to) = (entries.start().0, entries.end().0);
        let content = match from.cmp(&to) {
            Ordering::Less => format!("the entries {from} to {to}"),
            Ordering::Equal => format!("the entry {from}"),
            Ordering::Greater => "no entries".to_owned(),
        };
        let is_needed = from <= to && to >= first.0;
        let list = if is_needed { &mut self.damaged } else { &mut self.redundant };
        list.push(fault(place, format!("{cause}, with {content}")));
    }

    /// Checks whether the end of the log is lost. `end` is the number of the last known batch, and
    /// the place after it.
    fn check_end(&mut self, end: Option<(u64, String)>, newest: u64, witnessed: Option<Reached>) {
        let known = end.as_ref().map(|(number, _)| *number);
        if known == Some(newest) {
            return;
        }
        let later = witnessed.filter(|reached| Some(reached.number) > known);
        self.last = later.map_or(self.last, |reached| reached.last);
        let named = later.map(|reached| file_name(reached.sequence).to_string());
        let place = end.map(|(_, place)| place).or(named).unwrap_or_else(|| FOLDER.into());
        let cause = match self.last {
            Index(0) => "the log is missing".to_owned(),
            last => {
                format!("the end of the log is missing; it went at least up to entry {}", last.0)
            }
        };
        self.damaged.push(fault(place, cause));
    }
}

impl Batch {
    fn start(&self) -> String {
        place(&self.file, self.header.offset)
    }

    fn end(&self) -> String {
        place(&self.file, self.header.end())
    }
}

fn place(file: &FileName, offset: u64) -> String {
    format!("{file} at offset {offset}")
}

fn damage(file: &FileName, offset: u64, cause: impl std::fmt::Display) -> Fault {
    fault(place(file, offset), cause)
}

fn fault(place: String, cause: impl std::fmt::Display) -> Fault {
    Fault::of(FaultKind::DamagedLog, CHECKING, place, cause)
}
