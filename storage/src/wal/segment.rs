//! A segment: one file of the log, with its name, its layout and its header.
//!
//! ```text
//! block 0, 1    segment header, twice
//! block 2 ..    directory: one descriptor per batch
//! then          batches, each on a block of its own
//! ```
//!
//! Files are used again. When the log does not need a segment any more, its headers are zeroed, and
//! the file waits as a *spare*. Each use is a *life* of the file, with a `uuid` of its own. Left
//! out: the content of the batches.
//!
//! Laws:
//!  1. The header is written together with the segment's first batch. So a file without a readable
//!     header contains nothing that was acknowledged, or is damaged.
//!  2. The directory has a slot for each batch that fits into the data area, so the directory is
//!     never full first.
//!  3. Segments are ordered by their first batch numbers. The numbers in file names only tell files apart.
//!
//! Worked example: a file of 64 KiB has 16 blocks: 2 for the header, 4 for the directory, 10 for
//! batches.

use holdfast_core::id::{ClusterId, Incarnation, Index, MemberId};
use holdfast_core::store::Fault;

use super::batch::{FORMAT, HEADER, Reader, Writer};
use crate::disk::{BLOCK, Disk, FileName};

pub(super) const FOLDER: &str = "wal";
/// The shortest file that has room for a batch. Any shorter file has been truncated.
pub(crate) const LEN_MIN: u64 = (2 + LANES + 1) * BLOCK as u64;
/// Successive descriptors are spread round-robin over this many blocks. This is also the most
/// batches that may be in flight.
pub(crate) const LANES: u64 = 4;
/// Descriptors in one block.
pub(crate) const SLOTS: u64 = (BLOCK / HEADER) as u64;

const MAGIC: u64 = u64::from_le_bytes(*b"HFWALSEG");
const BLOCK_BYTES: u64 = BLOCK as u64;
/// The size of a segment header without its zero padding, in bytes.
const USED: usize = 96;

pub(super) fn file_name(sequence: u64) -> FileName {
    FileName::new(FOLDER, &format!("{sequence:016x}.seg"))
}

pub(crate) fn new_name(sequence: u64) -> FileName {
    FileName::new(FOLDER, &format!("{sequence:016x}.new"))
}

/// The number in a segment's name; `None` for any other name.
pub(crate) fn sequence_of(file: &FileName) -> Option<u64> {
    let sequence = u64::from_str_radix(file.name().strip_suffix(".seg")?, 16).ok()?;
    (file_name(sequence) == *file).then_some(sequence)
}

/// All files in the folder of the log, with their lengths.
pub(super) fn list(disk: &dyn Disk) -> Result<Vec<(FileName, u64)>, Fault> {
    disk.list(FOLDER).map_err(|error| Fault::disk("cannot list the log's files", FOLDER, error))
}

/// The segments among `files`.
pub(super) fn segments(files: &[(FileName, u64)]) -> impl Iterator<Item = (FileName, u64)> {
    files.iter().filter(|(file, _)| sequence_of(file).is_some()).cloned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Geometry {
    /// The length of the file, in bytes.
    pub len: u64,
    /// Offset of the first batch.
    pub data: u64,
}

impl Geometry {
    /// The layout of a file of `len` bytes; `None` if no segment has this length.
    pub(super) fn of(len: u64) -> Option<Geometry> {
        if len < LEN_MIN || !len.is_multiple_of(BLOCK_BYTES) {
            return None;
        }
        let blocks = len / BLOCK_BYTES - 2;
        let directory = blocks.div_ceil(SLOTS + 1).next_multiple_of(LANES);
        Some(Geometry { len, data: (2 + directory) * BLOCK_BYTES })
    }

    /// The layout of the shortest file with room for `bytes` bytes of batches.
    pub(super) fn holding(bytes: u64) -> Geometry {
        let data_blocks = bytes.div_ceil(BLOCK_BYTES);
        let directory = data_blocks.div_ceil(SLOTS).next_multiple_of(LANES);
        let len = (2 + directory + data_blocks) * BLOCK_BYTES;
        Geometry::of(len).expect("room for a batch makes it long enough")
    }

    /// The size of the data area, in bytes.
    pub(super) fn room(&self) -> u64 {
        self.len - self.data
    }

    pub(super) fn slots(&self) -> u64 {
        (self.data / BLOCK_BYTES - 2) * SLOTS
    }

    /// The place for the descriptor of the segment's `nth` batch (from 0): the offset of its block,
    /// and the offset within the block.
    pub(super) fn slot(&self, nth: u64) -> (u64, usize) {
        let group = nth / (LANES * SLOTS);
        let within = nth % (LANES * SLOTS);
        let block = 2 + group * LANES + within % LANES;
        (block * BLOCK_BYTES, (within / LANES) as usize * HEADER)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// Identifies the process that began this segment.
    pub incarnation: Incarnation,
    /// Identifies this segment. It changes whenever the file is reused.
    pub uuid: u64,
    /// The number in the file's name.
    pub sequence: u64,
    /// The length of the file, in bytes.
    pub len: u64,
    /// Number of its first batch.
    pub first_number: u64,
    /// First index of that batch.
    pub first: Index,
    /// The checksum of the last batch header before this segment.
    pub chain: u32,
    /// Whether the release that wrote the segment keeps a [`witness`](super::witness) file.
    pub has_witness: bool,
}

/// Why a block contains no header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    /// The block is zeroed or damaged.
    Nothing,
    /// A complete header of another version.
    Version(u32),
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> [u8; BLOCK] {
        let mut bytes = [0; BLOCK];
        let mut writer = Writer { bytes: &mut bytes, at: 0 };
        writer.u64(MAGIC);
        writer.u32(0);
        writer.u32(u32::from(FORMAT));
        writer.u64(self.cluster.0);
        writer.u64(self.member.0);
        writer.u64(self.incarnation.0);
        writer.u64(self.uuid);
        writer.u64(self.sequence);
        writer.u64(self.len);
        writer.u64(self.first_number);
        writer.u64(self.first.0);
        writer.u32(self.chain);
        writer.u32(u32::from(self.has_witness));
        let crc = crc32fast::hash(&bytes[12..USED]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<SegmentHeader, Unreadable> {
        let bytes = bytes.get(..USED).ok_or(Unreadable::Nothing)?;
        let mut reader = Reader { bytes, at: 0 };
        let (magic, crc, format) = (reader.u64(), reader.u32(), reader.u32());
        if magic != MAGIC || crc != crc32fast::hash(&bytes[12..]) {
            return Err(Unreadable::Nothing);
        }
        if format != u32::from(FORMAT) {
            return Err(Unreadable::Version(format));
        }
        Ok(SegmentHeader {
            cluster: ClusterId(reader.u64()),
            member: MemberId(reader.u64()),
            incarnation: Incarnation(reader.u64()),
            uuid: reader.u64(),
            sequence: reader.u64(),
            len: reader.u64(),
            first_number: reader.u64(),
            first: Index(reader.u64()),
            chain: reader.u32(),
            has_witness: reader.u32() == 1,
        })
    }
}

/// The `uuid` of a new segment. It is unique, because a process never begins two segments with the
/// same batch number, and each process has its own incarnation.
pub(super) fn life(incarnation: Incarnation, first_number: u64) -> u64 {
    mix(incarnation.0 ^ mix(first_number))
}

fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_of_a_segment_never_fills_before_its_data_area() {
        for blocks in LEN_MIN / BLOCK_BYTES..3_000 {
            let geometry = Geometry::of(blocks * BLOCK_BYTES).expect("long enough");
            assert!(geometry.slots() >= geometry.room() / BLOCK_BYTES, "{geometry:?}");
            assert!(geometry.room() > 0, "{geometry:?}");
            let last = geometry.slots() - 1;
            assert!(geometry.slot(last).0 < geometry.data, "{geometry:?}");
        }
    }

    #[test]
    fn slots_are_distinct_and_neighbours_lie_in_different_blocks() {
        let geometry = Geometry::of(4 << 20).expect("long enough");
        let slots: Vec<_> = (0..geometry.slots()).map(|nth| geometry.slot(nth)).collect();
        let distinct: std::collections::BTreeSet<_> = slots.iter().collect();
        assert_eq!(distinct.len(), slots.len());
        for window in slots.windows(LANES as usize) {
            let blocks: std::collections::BTreeSet<_> = window.iter().map(|slot| slot.0).collect();
            assert_eq!(blocks.len(), window.len(), "{window:?}");
        }
    }

    #[test]
    fn a_file_can_be_made_for_any_batch() {
        for bytes in [1, 4096, 4097, 100_000, 10 << 20, 200 << 20] {
            let geometry = Geometry::holding(bytes);
            assert!(geometry.room() >= bytes, "{geometry:?} for {bytes}");
            assert!(geometry.len < bytes * 21 / 20 + 8 * BLOCK_BYTES, "{geometry:?} for {bytes}");
        }
    }

    #[test]
    fn segment_names_are_parsed_strictly() {
        assert_eq!(sequence_of(&file_name(0x1f)), Some(0x1f));
        for name in
            ["1f.seg", "000000000000001F.seg", "000000000000001f.new", "+00000000000001f.seg"]
        {
            assert_eq!(sequence_of(&FileName::new(FOLDER, name)), None, "{name}");
        }
    }
}
