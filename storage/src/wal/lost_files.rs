//! Notices files of a running log that are truncated, gone or overwritten, and stops using them.
//!
//! Writes to a removed file succeed as long as the file is open. So do writes to a segment whose header
//! is destroyed. Without this check the log would acknowledge entries that no start can find. Left out:
//! the entries in a lost segment. They are safe again when a checkpoint includes them.
//!
//! Law: a file counts as lost only if the log has needed it both before and after the listing.
//!
//! Worked example: somebody removes the current segment. The next batch goes into another file, and
//! the driver asks for a checkpoint.

use holdfast_core::store::Fault;

use super::segment::{FOLDER, SegmentHeader, file_name};
use super::spares::Spare;
use super::witness::{Origin, Witness};
use super::{Purpose, Segment, Wal};
use crate::disk::{BLOCK, Disk, DiskOp, FileId, FileName, Token, shows_damage};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The file is truncated or gone, and is not used again.
    File,
    /// Only the header is destroyed. The file can be reused as a new segment.
    Header,
}

#[derive(Debug)]
pub struct FileCheck {
    needed: Vec<Spare>,
    witness_writes: Option<u64>,
    /// The files with their lengths, once they are listed.
    files: Option<Vec<(FileName, u64)>>,
    /// The offset of a damaged copy in the witness file (`wal/end`).
    damaged_copy: Option<u64>,
    /// At first, all segments whose headers are durable. After the check, only those that have lost
    /// both copies.
    headless: Vec<Segment>,
    ids: Option<[FileId; 2]>,
}

impl FileCheck {
    /// Performs the check. Blocks on the disk.
    pub fn perform(&mut self, disk: &dyn Disk) {
        self.files = disk.list(FOLDER).ok();
        self.damaged_copy = self.witness_writes.and_then(|_| Witness::damaged_copy(disk));
        self.headless.retain(|segment| has_lost_header(disk, segment));
        self.ids = Origin::files_on(disk);
    }
}

fn has_lost_header(disk: &dyn Disk, segment: &Segment) -> bool {
    let (file, mut block) = (file_name(segment.sequence), [0; BLOCK]);
    [0, BLOCK as u64].into_iter().all(|offset| match disk.read_medium(&file, offset, &mut block) {
        Ok(()) => !SegmentHeader::decode(&block).is_ok_and(|head| head.uuid == segment.uuid),
        Err(error) => shows_damage(&error),
    })
}

impl Wal {
    /// Prepares a check of the log's files, which another thread performs.
    pub fn file_check(&self) -> FileCheck {
        let (needed, witness_writes) = (self.needed_files(), self.witness.writes_at_rest());
        let headless =
            self.segments.iter().copied().filter(|it| it.first_number <= self.durable).collect();
        FileCheck { needed, witness_writes, files: None, damaged_copy: None, headless, ids: None }
    }

    /// Whether recovery would find the newest durable batch.
    pub fn has_whole_end(&self) -> bool {
        let newest = self.segments.iter().rfind(|segment| segment.first_number <= self.durable);
        newest.is_some_and(|segment| !self.lost.contains_key(&segment.sequence))
    }

    /// Replaces the files that a check has found damaged. Returns each fault, with whether its file
    /// had entries.
    pub fn files_checked(
        &mut self,
        check: FileCheck,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> Vec<(Fault, bool)> {
        let Some(files) = check.files.filter(|_| self.fault.is_none()) else {
            return Vec::new();
        };
        let len_of = |file| files.iter().find(|(name, _)| *name == file).map(|(_, len)| *len);
        let (mut findings, needed) = (Vec::new(), self.needed_files());
        // Skip a file that was recycled meanwhile: its header was zeroed on purpose.
        let is_in_use = |found: &Segment| self.segments.iter().any(|it| it.uuid == found.uuid);
        let headless: Vec<_> =
            check.headless.into_iter().filter(is_in_use).map(|it| it.sequence).collect();
        for segment in check.needed.into_iter().filter(|segment| needed.contains(segment)) {
            let file = file_name(segment.sequence);
            let len = len_of(file.clone());
            let loss = if len >= Some(segment.geometry.len) { Loss::Header } else { Loss::File };
            let fault = match len {
                None => Fault::damage(file.to_string(), "the file is gone"),
                Some(len) if len < segment.geometry.len => {
                    Fault::damage(format!("{file} at offset {len}"), "the file is cut")
                }
                Some(_) if headless.contains(&segment.sequence) => Fault::damage(
                    format!("{file} at offset 0"),
                    "both copies of the header are damaged",
                ),
                Some(_) => continue,
            };
            findings.push((fault, self.give_up(segment.sequence, loss, ops)));
        }
        let file = Witness::file();
        let is_unchanged = check.witness_writes == self.witness.writes_at_rest();
        if is_unchanged && check.witness_writes.is_some() {
            // A recreated witness file (`wal/end`) has a new file id, so record the ids if they are
            // unknown.
            self.witness.origin.files = self.witness.origin.files.or(check.ids);
        }
        let (fault, len) = match (len_of(file.clone()), check.damaged_copy) {
            _ if check.witness_writes.and(self.witness.writes_at_rest()).is_none() => {
                return findings;
            }
            (None, _) => (Fault::damage(file.to_string(), "the file is gone"), None),
            (Some(_), Some(offset)) if is_unchanged => {
                let place = format!("{file} at offset {offset}");
                (Fault::damage(place, "this copy is not valid"), Some(0))
            }
            (Some(_), _) => return findings,
        };
        self.rewrite_witness(len, ops);
        findings.push((fault, false));
        findings
    }

    /// The segments in use, and the files that are ready for reuse.
    fn needed_files(&self) -> Vec<Spare> {
        let used =
            self.segments.iter().filter(|segment| !self.lost.contains_key(&segment.sequence));
        let used = used.map(|used| Spare { sequence: used.sequence, geometry: used.geometry });
        used.chain(self.spares.ready().iter().copied()).collect()
    }

    /// Stops all writes to a lost segment file. Returns `false` if the file was only an unused spare.
    fn give_up(&mut self, sequence: u64, loss: Loss, ops: &mut Vec<(Token, DiskOp)>) -> bool {
        if self.spares.remove(sequence) {
            self.order(Purpose::Discard, DiskOp::Remove { file: file_name(sequence) }, ops);
            return false;
        }
        self.lost.insert(sequence, loss);
        if self.segments.back().is_some_and(|segment| segment.sequence == sequence) {
            // Allow another empty batch (seal), so that even an idle log begins a new segment.
            (self.tail, self.sealed) = (None, false);
        }
        true
    }
}
