//! Recovers or inspects a damaged log.
//!
//! The first byte of an input selects the log, the kind of damage and the reader. The logs are as small
//! as the format allows, because copying and reading them takes most of an input's time.

use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;
use holdfast_core::entry::{Append, Entry, EntryKind, HardState};
use holdfast_core::id::{ClusterId, Incarnation, Index, MemberId, Position, Term, WalSeq};
use holdfast_storage::disk::{BLOCK, Disk, Image, MemoryDisk};
use holdfast_storage::wal::{LogInspection, Wal, WalIdentity, WalOptions, fuzz_recover};

use crate::patch::patched;

/// If an input begins with this byte, its other bytes are used as a segment.
pub(crate) const RAW: u8 = 0xff;
/// This bit of the first byte makes patches change batches, not files, and corrects the checksums.
const FORGES: u8 = 2;
/// The bit that selects the reader of `util check` instead of recovery.
const INSPECTS: u8 = 4;

// The layout of storage/FORMAT.md, in bytes.
const FIRST_BATCH: usize = 6 * BLOCK;
const HEADER: usize = 128;
const RECORD: usize = 32;

/// Damages a valid log, or takes the input as a segment. If recovery accepts a log, a second recovery
/// must find the same content. Unless checksums were forged, all its entries were really written.
pub fn wal_replay(data: &[u8]) {
    match data.split_first() {
        Some((&RAW, segment)) => fuzz_recover(&[segment.to_vec()]),
        Some((mode, patches)) => drop(replay(*mode, patches)),
        None => {}
    }
}

/// The entries that recovery has accepted.
fn replay(mode: u8, patches: &[u8]) -> Option<Vec<Entry>> {
    let mut files: Vec<Vec<u8>> = log(mode).values().cloned().collect();
    if mode & FORGES == 0 {
        patched(&mut files, patches)
    } else {
        forge(&mut files, patches)
    }
    let disk = MemoryDisk::from_image(log(mode).keys().cloned().zip(files).collect());
    if mode & INSPECTS != 0 {
        LogInspection::owner(&disk)?;
        // An error is allowed here, a panic is not.
        let _ = LogInspection::new(&disk, &identity(8), Index(1)..=Index(u64::MAX));
        return None;
    }
    let recover = |start| Wal::recover(&disk, identity(start), options(), Position::default());
    let (_, first) = recover(8).ok()?;
    let (_, again) = recover(9).expect("a log that was recovered can be recovered again");
    assert_eq!((&first.entries, first.hard_state), (&again.entries, again.hard_state));
    let is_prefix = || first.entries.iter().zip(1..).all(|(read, index)| *read == entry(index));
    assert!(mode & FORGES != 0 || is_prefix(), "recovery invents no entry, and leaves no gap");
    Some(first.entries)
}

/// Patches the batches. Then corrects their checksums, their chain and their descriptors.
fn forge(files: &mut [Vec<u8>], patches: &[u8]) {
    let mut places: Vec<(usize, Range<usize>)> = Vec::new();
    for (nth, file) in files.iter().enumerate() {
        let starts =
            (FIRST_BATCH..file.len()).step_by(BLOCK).filter(|at| file[*at..].starts_with(b"HFWB"));
        places.extend(starts.map(|at| (nth, at..at + HEADER + number(&file[at + 24..]))));
    }
    let mut batches =
        Vec::from_iter(places.iter().map(|(nth, at)| files[*nth][at.clone()].to_vec()));
    patched(&mut batches, patches);
    let mut chain = [0; 4];
    for ((nth, at), mut batch) in places.into_iter().zip(batches) {
        batch.resize(at.len(), 0);
        batch[12..16].copy_from_slice(&chain);
        seal(&mut batch);
        chain.copy_from_slice(&batch[4..8]);
        let (directory, data) = files[nth].split_at_mut(at.start);
        // In these test logs, a segment's directory uses only the first descriptor of each block.
        for block in directory.chunks_mut(BLOCK).filter(|block| block[..HEADER] == data[..HEADER]) {
            block[..HEADER].copy_from_slice(&batch[..HEADER]);
        }
        data[..batch.len()].copy_from_slice(&batch);
    }
}

fn seal(batch: &mut [u8]) {
    let checksum = |bytes: &[u8]| crc32fast::hash(bytes).to_le_bytes();
    let (header, body) = batch.split_at_mut(HEADER);
    let mut at = 0;
    while let Some(length) = body.get(at + 4..at + 8).map(number)
        && let Some(record) = body.get_mut(at..at + RECORD + length)
    {
        let (own, rest) = record.split_at_mut(4);
        own.copy_from_slice(&checksum(rest));
        at += record.len().next_multiple_of(8);
    }
    let length = number(&header[24..]).min(body.len());
    header[8..12].copy_from_slice(&checksum(&body[..length]));
    let (own, rest) = header[4..].split_at_mut(4);
    own.copy_from_slice(&checksum(rest));
}

fn number(bytes: &[u8]) -> usize {
    u32::from_le_bytes(*bytes.first_chunk().expect("the field lies inside")) as usize
}

/// The files of a log with one segment in use, or with two.
pub fn log(variant: u8) -> &'static Image {
    static LOGS: [OnceLock<Image>; 2] = [OnceLock::new(), OnceLock::new()];
    let variant = usize::from(variant % 2);
    LOGS[variant].get_or_init(|| write_log([2, 5][variant]))
}

fn write_log(batches: u64) -> Image {
    let disk = MemoryDisk::new();
    let mut wal = Wal::create(&disk, identity(7), options()).expect("an empty disk takes a log");
    let mut ops = Vec::new();
    for seq in 1..=batches {
        let entries = Vec::from_iter((2 * seq - 1..=2 * seq).map(entry));
        let (term, commit) = (Term(1 + seq / 2), Index(2 * seq - 2));
        let hard_state = HardState { term, vote: Some(MemberId(1)), commit };
        wal.append(Append { seq: WalSeq(seq), hard_state, entries }, &mut ops);
        while let Some((token, op)) = (!ops.is_empty()).then(|| ops.remove(0)) {
            wal.completed(token.number, disk.perform(op), &mut ops).expect("a memory disk works");
        }
    }
    disk.image()
}

/// The batch with entry 8 takes two blocks.
fn entry(index: u64) -> Entry {
    let data = Bytes::from(vec![index as u8; if index == 8 { BLOCK } else { 11 }]);
    Entry { at: Position::new(index, 1 + index / 4), kind: EntryKind::Normal, data }
}

fn identity(incarnation: u64) -> WalIdentity {
    let incarnation = Incarnation(incarnation);
    WalIdentity { cluster: ClusterId(1), member: MemberId(1), incarnation, boot: 1 }
}

fn options() -> WalOptions {
    let segment_bytes = (FIRST_BATCH + 4 * BLOCK) as u64;
    WalOptions { segment_bytes, depth: 2, reserve_bytes: 0, ..WalOptions::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards the target itself: if it refused every log, it would pass and test nothing.
    #[test]
    fn intact_logs_and_logs_with_corrected_checksums_are_accepted() {
        let counts = [0, 1, 2, 3].map(|mode| replay(mode, &[]).map(|entries| entries.len()));
        assert_eq!(counts, [4, 10, 4, 10].map(Some));
        let forged =
            replay(FORGES, &[1, (HEADER + RECORD) as u8, 0, 0, 1, 99]).expect("it is sealed");
        assert!(forged.iter().any(|entry| entry.data[0] == 99));
    }
}
