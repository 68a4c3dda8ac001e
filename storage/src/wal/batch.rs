//! Encodes and decodes batches, the units that the log writes and flushes.
//!
//! A batch consists of a header, records, and zeros to the end of the block. A *descriptor* is an
//! identical copy of the header in the segment's directory. FORMAT.md defines both. Left out: the
//! places of batches ([`segment`](super::segment)), and whether recovery accepts them
//! ([`classify`](super::recover::classify)).
//!
//! Laws:
//!  1. Any bytes decode to a value or to nothing. Decoding never panics, and never takes more
//!     memory than the bytes.
//!  2. A header that decodes was written completely: its checksum covers every other byte of it.
//!  3. Records are consecutive. The first has the header's first index.
//!
//! Worked example: the entries `10@4` and `11@4` make one batch with `first` 10, `count` 2 and
//! `last_term` t4. `prev_term` is the term of entry 9.

use bytes::Bytes;
use holdfast_core::entry::{Entry, EntryKind, HardState};
use holdfast_core::id::{Incarnation, Index, MemberId, Position, Term, WalSeq};

use crate::disk::Buffer;

/// Size of a header and of a descriptor, in bytes.
pub(super) const HEADER: usize = 128;
/// Size of a record without its data, in bytes.
pub(super) const RECORD: usize = 32;
/// The version of batches and segments that this code writes, and the only one that it reads.
pub(super) const FORMAT: u16 = 1;

const MAGIC: u32 = u32::from_le_bytes(*b"HFWB");
/// The bytes of a header that hold its segment's `uuid`, which changes whenever the file is reused.
const UUID: std::ops::Range<usize> = 32..40;
/// Records begin at multiples of this many bytes.
const RECORD_ALIGN: usize = 8;

/// Flag of a restart: the log continues after a snapshot. `first` is the next index, and
/// `prev_term` is the term of the snapshot.
pub(super) const RESTART: u16 = 1;
/// Flag of a batch that follows a restart whose snapshot was never installed. It cancels that restart.
pub(crate) const VOID: u16 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub body_crc: u32,
    /// The checksum of the previous batch's header.
    pub chain: u32,
    /// A combination of [`RESTART`] and [`VOID`].
    pub flags: u16,
    pub count: u32,
    /// The size of the records, in bytes.
    pub body_len: u32,
    pub offset: u64,
    /// The id of its segment. It changes whenever the file is reused.
    pub uuid: u64,
    /// The number of the batch, consecutive over the whole log.
    pub number: u64,
    /// The sequence number of the last `Append` in this batch or an earlier one.
    pub seq: WalSeq,
    /// Index of the first record; without records, the index that comes next.
    pub first: Index,
    /// The term of the entry before the first record.
    pub prev_term: Term,
    /// Term of the last record; without records the same as `prev_term`.
    pub last_term: Term,
    pub hard_state: HardState,
    /// Every batch up to this number was durable when this one was issued.
    pub watermark: u64,
    pub incarnation: Incarnation,
    /// The kernel's boot id when the batch was issued, folded to 64 bits.
    pub boot: u64,
}

impl Header {
    pub(crate) fn encode(&self) -> [u8; HEADER] {
        let mut bytes = [0; HEADER];
        let mut writer = Writer { bytes: &mut bytes, at: 8 };
        writer.u32(self.body_crc);
        writer.u32(self.chain);
        writer.u32(u32::from(FORMAT) | u32::from(self.flags) << 16);
        writer.u32(self.count);
        writer.u32(self.body_len);
        writer.u32(u32::try_from(self.offset / crate::disk::BLOCK as u64).expect("fits: < 16 TiB"));
        writer.u64(self.uuid);
        writer.u64(self.boot);
        writer.u64(self.number);
        writer.u64(self.seq.0);
        writer.u64(self.first.0);
        writer.u64(self.prev_term.0);
        writer.u64(self.last_term.0);
        writer.u64(self.hard_state.term.0);
        writer.u64(self.hard_state.vote.map_or(0, |member| member.0));
        writer.u64(self.hard_state.commit.0);
        writer.u64(self.watermark);
        writer.u64(self.incarnation.0);
        debug_assert_eq!(writer.at, HEADER);
        bytes[..4].copy_from_slice(&MAGIC.to_le_bytes());
        let crc = crc32fast::hash(&bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Whether a batch of the segment with this `uuid` begins here. The batch's header may be damaged.
    pub(crate) fn is_begun(bytes: &[u8], uuid: u64) -> bool {
        let life = bytes.get(UUID).filter(|_| bytes[..4] == MAGIC.to_le_bytes());
        life.is_some_and(|life| life == uuid.to_le_bytes())
    }

    /// Decodes the first [`HEADER`] bytes. `None` unless they are complete and of this version.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Header> {
        let bytes = bytes.get(..HEADER)?;
        if bytes[..4] != MAGIC.to_le_bytes() {
            return None;
        }
        if header_crc(bytes) != crc32fast::hash(&bytes[8..]) {
            return None;
        }
        let mut reader = Reader { bytes, at: 8 };
        let (body_crc, chain, kind) = (reader.u32(), reader.u32(), reader.u32());
        let (count, body_len, block) = (reader.u32(), reader.u32(), reader.u32());
        let header = Header {
            body_crc,
            chain,
            flags: (kind >> 16) as u16,
            count,
            body_len,
            offset: u64::from(block) * crate::disk::BLOCK as u64,
            uuid: reader.u64(),
            boot: reader.u64(),
            number: reader.u64(),
            seq: WalSeq(reader.u64()),
            first: Index(reader.u64()),
            prev_term: Term(reader.u64()),
            last_term: Term(reader.u64()),
            hard_state: HardState {
                term: Term(reader.u64()),
                vote: Some(reader.u64()).filter(|member| *member != 0).map(MemberId),
                commit: Index(reader.u64()),
            },
            watermark: reader.u64(),
            incarnation: Incarnation(reader.u64()),
        };
        // No log has such large numbers, and calculating with them could overflow.
        let counts = header.first.0 >= 1 && header.first.0 < u64::MAX / 2;
        (kind as u16 == FORMAT && counts && header.number < u64::MAX / 2).then_some(header)
    }

    pub(crate) fn last(&self) -> Position {
        Position::new(self.first.0 - 1 + u64::from(self.count), self.last_term.0)
    }

    /// The checksum that the next batch contains as `chain`.
    pub(crate) fn crc(&self) -> u32 {
        header_crc(&self.encode())
    }

    /// The position of the entry before the first record.
    pub(crate) fn before(&self) -> Position {
        Position { index: Index(self.first.0 - 1), term: self.prev_term }
    }

    /// The offset at which the next batch begins.
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.extent()
    }

    /// The size of the batch on disk, including header and padding, in bytes.
    pub(crate) fn extent(&self) -> u64 {
        extent(HEADER + self.body_len as usize)
    }
}

/// `len` rounded up to whole blocks, in bytes.
pub(super) fn extent(len: usize) -> u64 {
    (len as u64).next_multiple_of(crate::disk::BLOCK as u64)
}

/// The checksum of an encoded header. The next batch contains it as `chain`.
pub(crate) fn header_crc(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes[4..8].try_into().expect("four bytes"))
}

pub(crate) fn record_len(entry: &Entry) -> usize {
    (RECORD + entry.data.len()).next_multiple_of(RECORD_ALIGN)
}

pub(crate) fn push_record(into: &mut Buffer, entry: &Entry) {
    let mut head = [0; RECORD];
    let mut writer = Writer { bytes: &mut head, at: 4 };
    writer.u32(u32::try_from(entry.data.len()).expect("the core bounds an entry far below 4 GiB"));
    writer.u64(entry.at.index.0);
    writer.u64(entry.at.term.0);
    writer.u64(entry.kind as u64);
    let mut crc = crc32fast::Hasher::new();
    crc.update(&head[4..]);
    crc.update(&entry.data);
    head[..4].copy_from_slice(&crc.finalize().to_le_bytes());
    into.extend(&head);
    into.extend(&entry.data);
    into.pad_to(RECORD_ALIGN);
}

pub(crate) fn body_is_whole(header: &Header, body: &[u8]) -> bool {
    crc32fast::hash(body) == header.body_crc
}

/// Decodes the records of a batch. All of them must be there and consecutive (law 3).
pub(crate) fn decode_records(header: &Header, body: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::with_capacity((header.count as usize).min(body.len() / RECORD));
    let mut rest = body;
    let mut index = header.first;
    for _ in 0..header.count {
        let (entry, len) = decode_record(rest, index)?;
        rest = &rest[len..];
        index = index.next();
        entries.push(entry);
    }
    let ends = entries.last().is_none_or(|entry| entry.at.term == header.last_term);
    (rest.is_empty() && ends).then_some(entries)
}

/// The records of a damaged batch: the entry of an intact one, and the data of a damaged one. A
/// damaged record is skipped by its length. If the length is damaged too, the later records are lost.
pub(crate) fn damaged_records<'a>(
    header: &Header,
    mut body: &'a [u8],
) -> impl Iterator<Item = (Index, Result<Entry, &'a [u8]>)> + use<'a> {
    (header.first.0..).map(Index).take(header.count as usize).map_while(move |index| {
        let end = RECORD + Reader { bytes: body.get(..RECORD)?, at: 4 }.u32() as usize;
        let data = body.get(RECORD..end)?;
        let entry = decode_record(body, index).map(|(entry, _)| entry);
        body = body.get(end.next_multiple_of(RECORD_ALIGN)..).unwrap_or_default();
        Some((index, entry.ok_or(data)))
    })
}

/// Decodes the first record. Also returns the number of bytes that it takes.
fn decode_record(bytes: &[u8], index: Index) -> Option<(Entry, usize)> {
    let mut reader = Reader { bytes: bytes.get(..RECORD)?, at: 0 };
    let (crc, len) = (reader.u32(), reader.u32() as usize);
    let at = Position { index: Index(reader.u64()), term: Term(reader.u64()) };
    let kind = match reader.u64() {
        0 => EntryKind::Normal,
        1 => EntryKind::ConfChange,
        2 => EntryKind::ConfChangeV2,
        _ => return None,
    };
    let data = bytes.get(RECORD..)?.get(..len)?;
    let total = (RECORD + len).next_multiple_of(RECORD_ALIGN);
    let whole = crc32fast::hash(&bytes[4..RECORD + len]) == crc;
    let fits = whole && at.index == index && total <= bytes.len();
    fits.then(|| (Entry { at, kind, data: Bytes::copy_from_slice(data) }, total))
}

/// Writes little-endian numbers one after the other.
pub(super) struct Writer<'a> {
    pub bytes: &'a mut [u8],
    pub at: usize,
}

impl Writer<'_> {
    pub(super) fn u32(&mut self, value: u32) {
        self.bytes[self.at..self.at + 4].copy_from_slice(&value.to_le_bytes());
        self.at += 4;
    }

    pub(super) fn u64(&mut self, value: u64) {
        self.bytes[self.at..self.at + 8].copy_from_slice(&value.to_le_bytes());
        self.at += 8;
    }
}

/// Reads little-endian numbers one after the other. The caller has checked the length.
pub(super) struct Reader<'a> {
    pub bytes: &'a [u8],
    pub at: usize,
}

impl Reader<'_> {
    pub(super) fn u32(&mut self) -> u32 {
        let bytes = &self.bytes[self.at..self.at + 4];
        self.at += 4;
        u32::from_le_bytes(bytes.try_into().expect("four bytes"))
    }

    pub(super) fn u64(&mut self) -> u64 {
        let bytes = &self.bytes[self.at..self.at + 8];
        self.at += 8;
        u64::from_le_bytes(bytes.try_into().expect("eight bytes"))
    }
}
