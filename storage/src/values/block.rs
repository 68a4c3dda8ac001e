//! The encoding of records, and of the blocks that contain them.
//!
//! ```text
//! record   crc32 u32 | main | sub | flags u8 | [prev main | prev sub] | kv length | kv bytes
//! block    crc32 u32 | length u32 | file id u64 | number u32 | count u32
//!          | first main i64 | first sub u32 | expanded u32 | records …
//! ```
//!
//! The numbers of a record are varints. Bit 0 of `flags` means "tombstone", bit 1 means "`prev` is
//! known". A record's crc covers the rest of the record. A block's crc covers the rest of the
//! block, which includes its length, file id and number. So a partly written block, or a block from
//! another place or file, is detected. If `expanded` is not 0, the records are compressed, and have
//! that many bytes. A [`Block`] in memory always has them expanded.
//!
//! Laws:
//!  1. The records of a block ascend strictly by revision. The header has the revision of the
//!     first.
//!  2. A block longer than [`BLOCK_BYTES_MAX`] contains exactly one record. A block of large records
//!     ends earlier ([`LARGE_RECORDS_MAX`]), but a reader accepts any number.
//!
//! Worked example: a block contains `r5.0`, `r5.1` and `r7.0`. `find(r6.0)` is `None`.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::id::RevSub;
use holdfast_core::store::Record;

use super::compress;
use crate::numbers::{Reader, put_i64, put_u32, put_u64, put_varint};

/// The largest size of a block with several records, in bytes.
pub(crate) const BLOCK_BYTES_MAX: usize = 16 << 10;

pub(crate) const BLOCK_HEADER: usize = 40;

/// Values of at least this size are returned as a slice of their block. Shorter ones are copied, so
/// that a few hundred bytes do not keep a whole block in memory.
const SHARE_BYTES: usize = 4 << 10;

/// From this average size on, the records of a block are cached one by one.
pub(crate) const LARGE_RECORD_BYTES: usize = 768;

/// A block of large records ends when it reaches both this many records and `LARGE_BLOCK_BYTES`. More
/// records would slow down reads, which decompress the whole block. Fewer would compress much worse.
const LARGE_RECORDS_MAX: usize = 3;
const LARGE_BLOCK_BYTES: usize = 4 << 10;

const TOMBSTONE: u8 = 1;
const HAS_PREV: u8 = 2;

/// The expected address of a block, which its header must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockAddress {
    pub(crate) file_id: u64,
    pub(crate) number: u32,
    /// The revision of its first record.
    pub(crate) first: RevSub,
}

#[derive(Debug)]
pub(crate) struct BlockBuilder {
    bytes_max: usize,
    bytes: Vec<u8>,
    first: RevSub,
    last: RevSub,
    /// The offset of each record.
    starts: Vec<u32>,
}

impl BlockBuilder {
    /// Blocks with several records will have at most `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> BlockBuilder {
        let (first, last) = (RevSub::default(), RevSub::default());
        BlockBuilder { bytes_max, bytes: Vec::new(), first, last, starts: Vec::new() }
    }

    /// Adds a record unless the block is full. Returns whether it was added. An empty block takes
    /// any record.
    pub(crate) fn push(&mut self, record: &Record) -> bool {
        let len = encoded_len_max(record);
        if self.starts.is_empty() {
            self.bytes = Vec::with_capacity(self.bytes_max.max(BLOCK_HEADER + len));
            self.bytes.resize(BLOCK_HEADER, 0);
            self.first = record.at;
        } else if self.bytes.len() + len > self.bytes_max || self.has_enough_large_records() {
            return false;
        }
        self.last = record.at;
        self.starts.push(self.bytes.len() as u32);
        encode(record, &mut self.bytes);
        true
    }

    fn has_enough_large_records(&self) -> bool {
        self.starts.len() >= LARGE_RECORDS_MAX
            && self.bytes.len() >= LARGE_BLOCK_BYTES.max(self.starts.len() * LARGE_RECORD_BYTES)
    }

    pub(crate) fn first(&self) -> Option<RevSub> {
        (!self.starts.is_empty()).then_some(self.first)
    }

    /// The finished block; the builder is empty again.
    pub(crate) fn finish(&mut self, file_id: u64, number: u32) -> Block {
        let mut block = std::mem::take(&mut self.bytes);
        let mut header = Vec::with_capacity(BLOCK_HEADER);
        put_u32(&mut header, 0);
        put_u32(&mut header, u32::try_from(block.len()).expect("a record is far below 4 GiB"));
        put_u64(&mut header, file_id);
        put_u32(&mut header, number);
        put_u32(&mut header, self.starts.len() as u32);
        put_i64(&mut header, self.first.main.0);
        put_u32(&mut header, self.first.sub);
        put_u32(&mut header, 0);
        block[..BLOCK_HEADER].copy_from_slice(&header);
        let crc = crc32fast::hash(&block[4..]);
        block[..4].copy_from_slice(&crc.to_le_bytes());
        let starts = self.starts[..].into();
        self.starts.clear();
        let (first, last) = (self.first, self.last);
        Block(Arc::new(Inner { bytes: block.into(), starts, first, last }))
    }
}

/// A block that was made here, or whose checksum and address were verified. Clones share its
/// memory.
#[derive(Clone, Debug)]
pub(crate) struct Block(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    bytes: Bytes,
    /// The offset of each record, because a cached block is searched often.
    starts: Box<[u32]>,
    first: RevSub,
    last: RevSub,
}

impl Block {
    /// Accepts `bytes` if they are the block at `address`. Otherwise returns what is wrong.
    pub(crate) fn verify(bytes: Bytes, address: BlockAddress) -> Result<Block, &'static str> {
        let bytes = match Block::check(&bytes, address)? {
            0 => bytes,
            expanded => {
                let mut whole = bytes[..BLOCK_HEADER].to_vec();
                compress::expand(&bytes[BLOCK_HEADER..], expanded, &mut whole)?;
                whole.into()
            }
        };
        let (starts, last) = starts(&bytes).ok_or("a record of the block cannot be decoded")?;
        let first = address.first;
        Ok(Block(Arc::new(Inner { bytes, starts, first, last: last.unwrap_or(first) })))
    }

    /// Verifies the checksum and the address of a block. Returns the uncompressed size of its
    /// records, or 0 if they are not compressed.
    pub(crate) fn check(bytes: &[u8], address: BlockAddress) -> Result<usize, &'static str> {
        let (crc, rest) =
            bytes.split_first_chunk().ok_or("the block is shorter than its header")?;
        if u32::from_le_bytes(*crc) != crc32fast::hash(rest) {
            return Err("the block's checksum does not match");
        }
        match read_header(bytes) {
            Some((len, found, expanded)) if len as usize == bytes.len() && found == address => {
                Ok(expanded)
            }
            Some(_) => Err("the block belongs to another place"),
            None => Err("the block is shorter than its header"),
        }
    }

    /// The records of a damaged block that pass their own checksums, in order. `None` stands for
    /// one or more that do not. If the block's own checksum is valid, the block is misplaced, and
    /// no record is returned.
    pub(crate) fn remains(bytes: &[u8]) -> Vec<Option<Record>> {
        let is_whole = || bytes[..4] == crc32fast::hash(&bytes[4..]).to_le_bytes();
        let Some((.., expanded)) = read_header(bytes).filter(|_| !is_whole()) else {
            return vec![None];
        };
        let (stored, mut plain) = (&bytes[BLOCK_HEADER..], Vec::new());
        let is_short = expanded > 0 && compress::expand(stored, expanded, &mut plain).is_err();
        let (mut reader, mut found) =
            (Reader::new(if expanded > 0 { &plain } else { stored }), vec![]);
        while !reader.is_empty() {
            let raw = decode(&mut reader);
            let record = raw.as_ref().filter(|raw| raw.verify().is_ok()).map(RawRecord::copy);
            if record.is_some() || !matches!(found.last(), Some(None)) {
                found.push(record);
            }
            if raw.is_none() {
                break;
            }
        }
        found.extend(is_short.then_some(None));
        found
    }

    /// Reads the block's length and first revision from a header, without verifying them.
    pub(crate) fn announced(header: &[u8]) -> Option<(u32, RevSub)> {
        read_header(header).map(|(len, address, _)| (len, address.first))
    }

    /// The header and the decompressed records.
    pub(crate) fn bytes(&self) -> &Bytes {
        &self.0.bytes
    }

    pub(crate) fn is_unique(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// The header that this block gets in a file, if its records are stored as `compressed`.
    pub(crate) fn header_of(&self, compressed: &[u8]) -> [u8; BLOCK_HEADER] {
        let (header, records) = self.0.bytes.split_first_chunk().expect("a block has a header");
        let mut header: [u8; BLOCK_HEADER] = *header;
        header[4..8].copy_from_slice(&((BLOCK_HEADER + compressed.len()) as u32).to_le_bytes());
        header[BLOCK_HEADER - 4..].copy_from_slice(&(records.len() as u32).to_le_bytes());
        let mut crc = crc32fast::Hasher::new();
        crc.update(&header[4..]);
        crc.update(compressed);
        header[..4].copy_from_slice(&crc.finalize().to_le_bytes());
        header
    }

    /// Whether the records are large enough to be cached one by one.
    pub(crate) fn has_large_records(&self) -> bool {
        self.0.bytes.len() >= self.0.starts.len() * LARGE_RECORD_BYTES
    }

    /// Its records. Their own checksums are not verified.
    pub(crate) fn raw_records(&self) -> impl Iterator<Item = RawRecord<'_>> {
        self.0.starts.iter().filter_map(|start| self.raw(*start))
    }

    /// The size of the block in memory, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.bytes.len() + 4 * self.0.starts.len()
    }

    /// The record at a revision, if the block has it; `Err` if the content of the block is damaged.
    pub(crate) fn find(&self, at: RevSub) -> Result<Option<Record>, &'static str> {
        self.look(at).map(|raw| self.record(&raw)).transpose()
    }

    /// The encoded pair of the record at a revision, without a copy. Does not verify the record's
    /// own checksum, because the whole block was verified when it was loaded.
    pub(crate) fn pair(&self, at: RevSub) -> Option<&[u8]> {
        self.look(at).map(|raw| raw.kv)
    }

    /// Whether a revision lies between its first record and its last.
    pub(crate) fn may_have(&self, at: RevSub) -> bool {
        (self.0.first..=self.0.last).contains(&at)
    }

    /// The byte range of the record that [`Block::pair`] looks at first.
    pub(crate) fn extent_near(&self, at: RevSub) -> Range<usize> {
        let Inner { bytes, starts, .. } = &*self.0;
        let Some(nth) = self.guess(at).filter(|nth| *nth < starts.len()) else { return 0..0 };
        starts[nth] as usize..starts.get(nth + 1).map_or(bytes.len(), |end| *end as usize)
    }

    /// Guesses the index of a revision's record, assuming that all revisions have equally many records.
    fn guess(&self, at: RevSub) -> Option<usize> {
        let Inner { starts, first, last, .. } = &*self.0;
        let (count, subs) =
            (starts.len() as i64, |more: u32, less: u32| i64::from(more) - i64::from(less));
        if !self.may_have(at) {
            return None;
        }
        let nth = if at.main == first.main {
            subs(at.sub, first.sub)
        } else if at.main == last.main {
            count - 1 - subs(last.sub, at.sub)
        } else {
            let (mains, all) = (at.main.0 - first.main.0, last.main.0 - first.main.0);
            mains.checked_mul(count - 1)? / all + i64::from(at.sub)
        };
        usize::try_from(nth).ok()
    }

    /// The record at a revision. Its own checksum is not verified.
    pub(crate) fn look(&self, at: RevSub) -> Option<RawRecord<'_>> {
        let starts = &self.0.starts;
        let guess = self.guess(at).and_then(|nth| self.raw(*starts.get(nth)?));
        if let Some(found) = guess.filter(|raw| raw.at == at) {
            return Some(found);
        }
        let is_before = |start: &u32| self.raw(*start).is_some_and(|raw| raw.at < at);
        let index = starts.partition_point(is_before);
        let start = starts.get(index)?;
        self.raw(*start).filter(|raw| raw.at == at)
    }

    fn raw(&self, start: u32) -> Option<RawRecord<'_>> {
        decode(&mut Reader::new(&self.0.bytes[start as usize..]))
    }

    /// Verifies a record's checksum, and returns a copy of the record.
    pub(crate) fn record(&self, raw: &RawRecord<'_>) -> Result<Record, &'static str> {
        raw.verify()?;
        if raw.kv.len() < SHARE_BYTES {
            return Ok(raw.copy());
        }
        let kv = self.0.bytes.slice_ref(raw.kv);
        Ok(Record { at: raw.at, prev: raw.prev, tombstone: raw.tombstone, kv })
    }

    /// The number of records according to its header.
    pub(crate) fn count(&self) -> u32 {
        let bytes = &self.0.bytes[20..24];
        u32::from_le_bytes(bytes.try_into().expect("the slice has four bytes"))
    }
}

/// A record that refers to the bytes of its block.
#[derive(Debug)]
pub(crate) struct RawRecord<'a> {
    pub(crate) at: RevSub,
    pub(crate) prev: Option<RevSub>,
    pub(crate) tombstone: bool,
    pub(crate) kv: &'a [u8],
    crc: u32,
    covered: &'a [u8],
}

impl RawRecord<'_> {
    pub(crate) fn copy(&self) -> Record {
        let RawRecord { at, prev, tombstone, kv, .. } = *self;
        Record { at, prev, tombstone, kv: Bytes::copy_from_slice(kv) }
    }

    pub(crate) fn verify(&self) -> Result<(), &'static str> {
        match self.crc == crc32fast::hash(self.covered) {
            true => Ok(()),
            false => Err("a record's checksum does not match"),
        }
    }
}

/// The length, the address and the expanded size in the header of a block.
fn read_header(block: &[u8]) -> Option<(u32, BlockAddress, usize)> {
    let mut header = Reader::new(block.get(4..)?);
    let (len, file_id, number, _count) =
        (header.u32()?, header.u64()?, header.u32()?, header.u32()?);
    let first = RevSub::new(header.i64()?, header.u32()?);
    Some((len, BlockAddress { file_id, number, first }, header.u32()? as usize))
}

/// The offset of each record of a block, and the revision of the last one.
fn starts(block: &[u8]) -> Option<(Box<[u32]>, Option<RevSub>)> {
    let mut reader = Reader::new(&block[BLOCK_HEADER..]);
    let (mut starts, mut last) = (Vec::new(), None);
    while !reader.is_empty() {
        starts.push((block.len() - reader.rest().len()) as u32);
        last = Some(decode(&mut reader)?.at);
    }
    Some((starts.into(), last))
}

fn encoded_len_max(record: &Record) -> usize {
    4 + 10 + 5 + 1 + 15 + 10 + record.kv.len()
}

fn encode(record: &Record, out: &mut Vec<u8>) {
    let start = out.len();
    put_u32(out, 0);
    put_varint(out, record.at.main.0 as u64);
    put_varint(out, u64::from(record.at.sub));
    let tombstone = if record.tombstone { TOMBSTONE } else { 0 };
    match record.prev {
        None => out.push(tombstone),
        Some(prev) => {
            out.push(tombstone | HAS_PREV);
            put_varint(out, prev.main.0 as u64);
            put_varint(out, u64::from(prev.sub));
        }
    }
    put_varint(out, record.kv.len() as u64);
    out.extend_from_slice(&record.kv);
    let crc = crc32fast::hash(&out[start + 4..]);
    out[start..start + 4].copy_from_slice(&crc.to_le_bytes());
}

fn decode<'a>(reader: &mut Reader<'a>) -> Option<RawRecord<'a>> {
    let crc = reader.u32()?;
    let before = reader.rest();
    let at = rev_sub(reader)?;
    let flags = reader.u8()?;
    if flags & !(TOMBSTONE | HAS_PREV) != 0 {
        return None;
    }
    let prev = if flags & HAS_PREV != 0 { Some(rev_sub(reader)?) } else { None };
    let len = usize::try_from(reader.varint()?).ok()?;
    let kv = reader.take(len)?;
    let covered = &before[..before.len() - reader.rest().len()];
    Some(RawRecord { at, prev, tombstone: flags & TOMBSTONE != 0, kv, crc, covered })
}

fn rev_sub(reader: &mut Reader<'_>) -> Option<RevSub> {
    let main = reader.varint()? as i64;
    Some(RevSub::new(main, u32::try_from(reader.varint()?).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(main: i64, kv: usize) -> Record {
        let prev = (main % 2 == 0).then(|| RevSub::new(main - 1, 7));
        let kv = Bytes::from(vec![main as u8; kv]);
        Record { at: RevSub::new(main, 1), prev, tombstone: main % 3 == 0, kv }
    }

    fn address(first: RevSub) -> BlockAddress {
        BlockAddress { file_id: 9, number: 2, first }
    }

    #[test]
    fn a_block_returns_exactly_the_records_that_were_put_in() {
        let mut builder = BlockBuilder::new(BLOCK_BYTES_MAX);
        let records: Vec<Record> = (5..30).map(|main| record(main * 2, 100)).collect();
        assert!(records.iter().all(|record| builder.push(record)));
        let built = builder.finish(9, 2);
        let block = Block::verify(built.bytes().clone(), address(records[0].at)).unwrap();
        assert_eq!(block.count(), 25);
        assert_eq!(
            (&block.0.starts, block.0.last),
            (&built.0.starts, built.0.last),
            "a block says the same when it is made and when it is read"
        );
        for wanted in &records {
            assert_eq!(block.find(wanted.at).unwrap().as_ref(), Some(wanted));
        }
        for absent in
            [RevSub::new(9, 0), RevSub::new(11, 1), RevSub::new(10, 0), RevSub::new(99, 0)]
        {
            assert_eq!(block.find(absent), Ok(None));
        }
    }

    #[test]
    fn a_large_record_is_alone_in_its_block() {
        let mut builder = BlockBuilder::new(BLOCK_BYTES_MAX);
        let large = record(4, 1 << 20);
        assert!(builder.push(&large));
        assert!(!builder.push(&record(6, 1)));
        let block = Block::verify(builder.finish(9, 2).bytes().clone(), address(large.at)).unwrap();
        assert_eq!(block.find(large.at), Ok(Some(large)));
    }

    #[test]
    fn any_flipped_bit_or_wrong_address_is_noticed() {
        let mut builder = BlockBuilder::new(BLOCK_BYTES_MAX);
        assert!(builder.push(&record(4, 50)) && builder.push(&record(5, 50)));
        let good = builder.finish(9, 2).bytes().to_vec();
        let at = address(RevSub::new(4, 1));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Block::verify(bad.into(), at).is_err(), "bit {bit}");
        }
        for wrong in [
            BlockAddress { file_id: 8, ..at },
            BlockAddress { number: 3, ..at },
            BlockAddress { first: RevSub::new(4, 2), ..at },
        ] {
            assert!(Block::verify(good.clone().into(), wrong).is_err());
        }
    }
}
