//! gzip as gRPC uses it: each message is compressed by itself (RFC 1952, RFC 1951).
//!
//! Not handled here: frames, flags and header fields.
//!
//! Laws:
//! 1. [`inflate_message`] takes no more memory than the largest allowed message, whatever length the
//!    compressed message states. Its time is limited by the number of its input and output bytes.
//! 2. Any input results in a message, or in an error with the text of etcd's gRPC library, never in
//!    a panic.
//! 3. A message is compressed in steps ([`Compressor::step`]), because a thread that compresses a long
//!    answer at once can do nothing else meanwhile.
//!
//! Prices: a message is decompressed at once, 2 MiB in about 10 ms. Messages are compressed at the
//! fastest level. 16 KiB take a tenth of a millisecond, and the result is a fifth larger than at
//! gzip's default level.
//!
//! Unlike etcd, Holdfast refuses a message with far more deflate blocks than its size needs. Each
//! block costs time, even if it is almost empty.
//!
//! Worked example: 2,049 bytes of gzip contain 2 MiB of zeros. If the limit is 1 MiB, the message
//! is refused as soon as one byte more was decompressed.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use miniz_oxide::DataFormat;
use miniz_oxide::deflate::core::{
    CompressionStrategy, CompressorOxide, TDEFLFlush, compress_to_output,
};
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::inflate_flags::{
    TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY, TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
};
use miniz_oxide::inflate::core::{DecompressorOxide, decompress};

use super::piece::Piece;
use crate::call::{Code, GrpcStatus};
use crate::payload::Payload;

/// The first ten bytes of a gzip member: magic number, method, flags, time, level and operating
/// system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// Flags in the header of a gzip member. They announce a checksum of the header, and further fields.
const HEADER_CHECKSUM: u8 = 1 << 1;
const EXTRA: u8 = 1 << 2;
const NAME: u8 = 1 << 3;
const COMMENT: u8 = 1 << 4;

/// Each deflate block takes some microseconds, however short it is. Real compressors make blocks of
/// at least 2 KiB. So a message may have `BLOCKS_FREE` blocks, and one more for each `BLOCK_BYTES`
/// of its compressed length.
const BLOCKS_FREE: usize = 64;
const BLOCK_BYTES: usize = 1 << 10;

/// The highest compression ratio that deflate can reach.
const RATIO_MAX: usize = 1032;

pub(super) const STEP_BYTES: usize = 16 << 10;

/// An error in a compressed message. Its text is that of Go's library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    Empty,
    Cut,
    Header,
    Checksum,
    Corrupt,
    Blocks,
}

impl Flaw {
    fn text(self) -> &'static str {
        match self {
            Flaw::Empty => "EOF",
            Flaw::Cut => "unexpected EOF",
            Flaw::Header => "gzip: invalid header",
            Flaw::Checksum => "gzip: invalid checksum",
            Flaw::Corrupt => "flate: corrupt input",
            Flaw::Blocks => "flate: too many blocks for so few bytes",
        }
    }
}

/// Decompresses a client's message, and refuses it if the result exceeds `bytes_max`. The number of
/// decompressed bytes is added to `made`, even for a refused message.
pub(super) fn inflate_message(
    compressed: &[u8],
    bytes_max: usize,
    made: &mut usize,
) -> Result<Bytes, GrpcStatus> {
    let mut unpacking = Unpacking::new(compressed, bytes_max);
    let result = unpacking.message(compressed);
    *made += unpacking.made;
    result.map(|()| unpacking.finish())
}

/// The bytes after the header of a gzip member.
fn skip_header(member: &[u8]) -> Result<&[u8], Flaw> {
    if member.is_empty() {
        return Err(Flaw::Empty);
    }
    let (fixed, mut rest) = member.split_first_chunk::<10>().ok_or(Flaw::Cut)?;
    let &[0x1f, 0x8b, 8, flags, ..] = fixed else { return Err(Flaw::Header) };
    if flags & EXTRA != 0 {
        let (length, after) = rest.split_first_chunk().ok_or(Flaw::Cut)?;
        rest = after.get(usize::from(u16::from_le_bytes(*length))..).ok_or(Flaw::Cut)?;
    }
    for text in [NAME, COMMENT] {
        if flags & text != 0 {
            let end = rest.iter().position(|byte| *byte == 0).ok_or(Flaw::Cut)?;
            rest = &rest[end + 1..];
        }
    }
    if flags & HEADER_CHECKSUM != 0 {
        let header = &member[..member.len() - rest.len()];
        let (sum, after) = rest.split_first_chunk().ok_or(Flaw::Cut)?;
        if u16::from_le_bytes(*sum) != crc32fast::hash(header) as u16 {
            return Err(Flaw::Header);
        }
        rest = after;
    }
    Ok(rest)
}

struct Unpacking {
    inflater: Box<DecompressorOxide>,
    /// The decompressed bytes, followed by zeros.
    out: Vec<u8>,
    made: usize,
    bytes_max: usize,
    blocks_left: usize,
}

impl Unpacking {
    fn new(packed: &[u8], bytes_max: usize) -> Unpacking {
        // A gzip member ends with its uncompressed length. The client may lie, so the highest
        // possible compression ratio also limits the allocation.
        let promised = packed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length)) as usize;
        let expected = promised.min(bytes_max).min(packed.len().saturating_mul(RATIO_MAX));
        Unpacking {
            inflater: Box::default(),
            out: vec![0; expected],
            made: 0,
            bytes_max,
            blocks_left: BLOCKS_FREE + packed.len() / BLOCK_BYTES,
        }
    }

    /// Decompresses all gzip members of a message.
    fn message(&mut self, packed: &[u8]) -> Result<(), GrpcStatus> {
        let refusal = |doing: &str, flaw: Flaw| GrpcStatus {
            code: Code::Internal,
            message: format!("grpc: failed to {doing}: {}", flaw.text()),
        };
        let header = skip_header(packed);
        let mut rest = header.map_err(|flaw| refusal("decompress the message", flaw))?;
        loop {
            rest = match self.member(rest) {
                Ok(Some(rest)) => rest,
                Ok(None) => {
                    let text = "grpc: received message after decompression larger than max";
                    let message = format!("{text} {}", self.bytes_max);
                    return Err(GrpcStatus { code: Code::ResourceExhausted, message });
                }
                Err(flaw) => return Err(refusal("read decompressed data", flaw)),
            };
            if rest.is_empty() {
                return Ok(());
            }
            rest = skip_header(rest).map_err(|flaw| refusal("read decompressed data", flaw))?;
        }
    }

    /// Decompresses a gzip member whose header was skipped. Returns the bytes after it, or `None`
    /// if the message becomes too long.
    fn member<'a>(&mut self, mut packed: &'a [u8]) -> Result<Option<&'a [u8]>, Flaw> {
        const FLAGS: u32 =
            TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF | TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
        let start = self.made;
        self.inflater.init();
        self.count_block()?;
        loop {
            let (own, at) = (&mut self.out[start..], self.made - start);
            let (status, read, made) = decompress(&mut self.inflater, packed, own, at, FLAGS);
            packed = packed.get(read..).ok_or(Flaw::Corrupt)?;
            self.made += made;
            if self.made > self.bytes_max {
                return Ok(None);
            }
            match status {
                TINFLStatus::Done => break,
                TINFLStatus::BlockBoundary => self.count_block()?,
                TINFLStatus::HasMoreOutput => self.grow(),
                TINFLStatus::FailedCannotMakeProgress => return Err(Flaw::Cut),
                _ => return Err(Flaw::Corrupt),
            }
        }
        let (trailer, rest) = packed.split_first_chunk::<8>().ok_or(Flaw::Cut)?;
        let own = &self.out[start..self.made];
        if *trailer != trailer_of(crc32fast::hash(own), own.len()) {
            return Err(Flaw::Checksum);
        }
        Ok(Some(rest))
    }

    /// Enlarges the output, up to one byte more than the limit. That byte shows that the message is
    /// too long.
    fn grow(&mut self) {
        let wanted = (2 * self.out.len()).max(STEP_BYTES);
        self.out.resize(wanted.min(self.bytes_max + 1), 0);
    }

    fn count_block(&mut self) -> Result<(), Flaw> {
        self.blocks_left = self.blocks_left.checked_sub(1).ok_or(Flaw::Blocks)?;
        Ok(())
    }

    fn finish(mut self) -> Bytes {
        self.out.truncate(self.made);
        self.out.shrink_to_fit();
        self.out.into()
    }
}

/// The trailer of a gzip member: the checksum and the number of its uncompressed bytes.
fn trailer_of(checksum: u32, length: usize) -> [u8; 8] {
    let [a, b, c, d] = checksum.to_le_bytes();
    let [e, f, g, h] = (length as u32).to_le_bytes();
    [a, b, c, d, e, f, g, h]
}

/// Compresses the answers of a call whose client uses gzip, before they enter the stream's queue.
#[derive(Default)]
pub(super) struct Compressor {
    /// Messages that wait to be compressed. Of the first one, only the unprocessed rest is here.
    waiting: VecDeque<Waiting>,
    bytes: usize,
    packing: Option<Packing>,
}

enum Waiting {
    Message(Payload),
    /// A part of a long message. It is not compressed, because the message's length is sent before
    /// the rest is read. It is queued here only to keep the messages in order.
    Part(Piece),
}

impl Compressor {
    pub(super) fn put(&mut self, message: Payload) {
        self.bytes += message.len();
        self.waiting.push_back(Waiting::Message(message));
    }

    pub(super) fn put_part(&mut self, part: Piece) {
        self.bytes += part.left();
        self.waiting.push_back(Waiting::Part(part));
    }

    pub(super) fn begins_with_part(&self) -> bool {
        matches!(self.waiting.front(), Some(Waiting::Part(_)))
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Bytes that are not compressed yet.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Detaches the newest message if it has to wait (see [`Payload::detach`]).
    pub(super) fn detach(&mut self) {
        if let Some(Waiting::Message(message)) = self.waiting.back_mut() {
            message.detach();
        }
    }

    /// Compresses up to [`STEP_BYTES`] more bytes. Returns the first message once it is complete.
    pub(super) fn step(&mut self) -> Option<Piece> {
        let Waiting::Message(message) = self.waiting.front_mut()? else {
            let Waiting::Part(part) = self.waiting.pop_front()? else { return None };
            self.bytes -= part.left();
            return Some(part);
        };
        if message.is_empty() && self.packing.is_none() {
            // As in etcd, an empty message is not compressed.
            self.waiting.pop_front();
            return Some(Piece::new(Payload::default()));
        }
        let packing = self.packing.get_or_insert_default();
        let mut most = STEP_BYTES;
        while most > 0 && !message.is_empty() {
            let part = message.take(most);
            packing.add(&part);
            most -= part.len();
            self.bytes -= part.len();
        }
        if !message.is_empty() {
            return None;
        }
        self.waiting.pop_front();
        self.packing.take().map(|packing| Piece::packed(packing.finish().into()))
    }
}

impl fmt::Debug for Compressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} messages of {} bytes", self.waiting.len(), self.bytes)
    }
}

struct Packing {
    deflater: Box<CompressorOxide>,
    checksum: crc32fast::Hasher,
    length: usize,
    out: Vec<u8>,
}

impl Default for Packing {
    fn default() -> Packing {
        let (format, strategy) = (DataFormat::Raw, CompressionStrategy::Default);
        Packing {
            deflater: Box::new(CompressorOxide::with_params(format, 1, strategy, 15)),
            checksum: crc32fast::Hasher::new(),
            length: 0,
            out: HEADER.to_vec(),
        }
    }
}

impl Packing {
    fn add(&mut self, bytes: &[u8]) {
        self.checksum.update(bytes);
        self.length += bytes.len();
        self.deflate(bytes, TDEFLFlush::None);
    }

    fn deflate(&mut self, bytes: &[u8], flush: TDEFLFlush) {
        let out = &mut self.out;
        // The compressor takes all bytes, because the closure accepts all output.
        compress_to_output(&mut self.deflater, bytes, flush, |packed| {
            out.extend_from_slice(packed);
            true
        });
    }

    fn finish(mut self) -> Vec<u8> {
        self.deflate(&[], TDEFLFlush::Finish);
        self.out.extend(trailer_of(self.checksum.finalize(), self.length));
        self.out
    }
}

/// Compresses a whole message at once, for tests with short messages.
#[cfg(any(test, feature = "test-aids"))]
pub(super) fn compressed(message: &[u8]) -> Vec<u8> {
    let mut packing = Packing::default();
    packing.add(message);
    packing.finish()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const MAX: usize = 100_000;

    /// Compresses messages in steps, and returns them as the client gets them.
    fn answers(messages: &[Vec<u8>]) -> Vec<Bytes> {
        let mut packer = Compressor::default();
        messages.iter().for_each(|message| packer.put(message.clone().into()));
        let (mut pieces, mut left) = (Vec::new(), packer.bytes());
        while packer.is_busy() {
            pieces.extend(packer.step());
            assert!(left - packer.bytes() <= STEP_BYTES, "a step is short");
            left = packer.bytes();
        }
        assert_eq!(left, 0);
        pieces.iter_mut().map(sent).collect()
    }

    /// The bytes of a piece as the client receives them.
    fn sent(piece: &mut Piece) -> Bytes {
        let mut out = super::super::outbox::Outbox::new(usize::MAX);
        piece.write(piece.left(), &mut out);
        let bytes = out.parts().collect::<Vec<_>>().concat();
        let (prefix, body) = bytes.split_at(super::super::piece::PREFIX);
        assert_eq!(prefix[1..], (body.len() as u32).to_be_bytes());
        match prefix[0] {
            0 => Bytes::copy_from_slice(body),
            _ => inflate_message(body, MAX, &mut 0).expect("it was packed here"),
        }
    }

    fn refusal(packed: &[u8]) -> (Code, String) {
        let status = inflate_message(packed, MAX, &mut 0).expect_err("it is no message");
        (status.code, status.message)
    }

    /// The expected texts are those that etcd 3.7.1 returns for the same bytes.
    #[test]
    fn damaged_gzip_is_refused_with_etcds_error_texts() {
        let good = compressed(b"hello, hello, hello");
        let cut = |at: usize| good[..at].to_vec();
        let with = |more: &[u8]| [&good, more].concat();
        let mut changed = good.clone();
        let checksum = changed.len() - 8;
        changed[checksum] ^= 1;
        let (header, data) = ("decompress the message", "read decompressed data");
        for (bytes, doing, flaw) in [
            (cut(0), header, "EOF"),
            (cut(5), header, "unexpected EOF"),
            (b"0123456789abcdef".to_vec(), header, "gzip: invalid header"),
            (cut(14), data, "unexpected EOF"),
            (cut(good.len() - 3), data, "unexpected EOF"),
            (changed, data, "gzip: invalid checksum"),
            (with(b"ggg"), data, "unexpected EOF"),
            (with(&[0; 20]), data, "gzip: invalid header"),
            ([&HEADER[..], &[0xff; 9]].concat(), data, "flate: corrupt input"),
        ] {
            let text = format!("grpc: failed to {doing}: {flaw}");
            assert_eq!(refusal(&bytes), (Code::Internal, text), "{bytes:02x?}");
        }
    }

    #[test]
    fn optional_gzip_header_fields_are_skipped_and_the_header_checksum_is_verified() {
        let body = &compressed(b"x")[HEADER.len()..];
        let mut header = HEADER.to_vec();
        header[3] = EXTRA | NAME | COMMENT | HEADER_CHECKSUM;
        header.extend_from_slice(b"\x03\0abcname\0comment\0");
        let checksum = (crc32fast::hash(&header) as u16).to_le_bytes();
        let good = [&header, &checksum[..], body].concat();
        assert_eq!(inflate_message(&good, MAX, &mut 0), Ok(Bytes::from("x")));
        for end in 1..good.len() {
            assert!(refusal(&good[..end]).1.ends_with("unexpected EOF"), "{end}");
        }
        let bad = [&header, &[checksum[0] ^ 1, checksum[1]][..], body].concat();
        assert!(refusal(&bad).1.ends_with("gzip: invalid header"));
    }

    /// A message may state a wrong length, and a few compressed bytes may decompress to many.
    #[test]
    fn no_more_memory_is_taken_than_a_message_may_have() {
        let large = compressed(&vec![0; 50 << 20]);
        let text = format!("grpc: received message after decompression larger than max {MAX}");
        assert_eq!(refusal(&large), (Code::ResourceExhausted, text));
        for (length, fits) in [(MAX - 1, true), (MAX, true), (MAX + 1, false)] {
            assert_eq!(
                inflate_message(&compressed(&vec![7; length]), MAX, &mut 0).is_ok(),
                fits,
                "{length}"
            );
        }
        let mut lie = compressed(b"x");
        lie.truncate(lie.len() - 4);
        lie.extend_from_slice(&u32::MAX.to_le_bytes());
        assert!(Unpacking::new(&lie, usize::MAX).out.len() <= lie.len() * RATIO_MAX);
        assert_eq!(refusal(&lie).0, Code::Internal);
        let two = [compressed(&[1; 60_000]), compressed(&[2; 60_000])].concat();
        assert_eq!(refusal(&two).0, Code::ResourceExhausted, "together they are too long");
    }

    /// An empty block has one or two bytes, and takes some microseconds.
    #[test]
    fn a_message_with_too_many_empty_blocks_is_refused() {
        let members = compressed(b"").repeat(100_000);
        assert!(refusal(&members).1.ends_with("too many blocks for so few bytes"));
        // Four empty blocks of ten bits each. None is marked as the last one.
        let blocks = [&HEADER[..], &[0x02, 0x08, 0x20, 0x80, 0x00].repeat(100_000)].concat();
        assert!(refusal(&blocks).1.ends_with("too many blocks for so few bytes"));
        let few = compressed(b"ab").repeat(BLOCKS_FREE);
        assert_eq!(
            inflate_message(&few, MAX, &mut 0).map(|message| message.len()),
            Ok(2 * BLOCKS_FREE)
        );
    }

    fn message() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            4 => vec(any::<u8>(), 0..300),
            2 => vec(0..4u8, 0..60_000),
            1 => (any::<u8>(), 0..MAX).prop_map(|(byte, length)| vec![byte; length]),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(7),
            failure_persistence: None,
            ..ProptestConfig::with_cases(300)
        })]

        #[test]
        fn a_compressed_message_decompresses_to_the_original(messages in vec(message(), 0..5)) {
            prop_assert_eq!(answers(&messages), messages);
        }

        #[test]
        fn any_bytes_become_a_message_or_a_refusal(
            message in message(),
            damage in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
            (bytes_max, end) in (0..MAX, any::<prop::sample::Index>()),
        ) {
            let mut bytes = compressed(&message);
            for (at, with) in damage {
                let at = at.index(bytes.len());
                bytes[at] = with;
            }
            let cut = bytes.len() - end.index(bytes.len()) / 8;
            for bytes in [&bytes[..], &bytes[..cut]] {
                match inflate_message(bytes, bytes_max, &mut 0) {
                    Ok(message) => prop_assert!(message.len() <= bytes_max),
                    Err(status) => {
                        let known = [Code::Internal, Code::ResourceExhausted];
                        prop_assert!(known.contains(&status.code));
                    }
                }
            }
        }
    }
}
