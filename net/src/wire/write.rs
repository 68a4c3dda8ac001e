//! Encodes protobuf fields, and computes their lengths in advance.
//!
//! As in proto3, a scalar that is zero or empty is left out. Messages are always written, because
//! their presence has a meaning.
//!
//! Worked example: `uint(out, 3, 17)` appends `18 11`; `uint_len(3, 17)` is 2.

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{encode_varint, encoded_len_varint};

use crate::payload::PayloadBuilder;

const VARINT: u32 = 0;
const LEN: u32 = 2;

pub(super) fn uint(out: &mut BytesMut, field: u32, value: u64) {
    if value != 0 {
        encode_varint(u64::from(field << 3 | VARINT), out);
        encode_varint(value, out);
    }
}

pub(super) fn uint_len(field: u32, value: u64) -> usize {
    if value == 0 { 0 } else { tag_len(field) + encoded_len_varint(value) }
}

/// Writes a signed scalar; a negative one takes ten bytes.
pub(super) fn int(out: &mut BytesMut, field: u32, value: i64) {
    uint(out, field, value as u64);
}

pub(super) fn int_len(field: u32, value: i64) -> usize {
    uint_len(field, value as u64)
}

pub(super) fn flag(out: &mut BytesMut, field: u32, value: bool) {
    uint(out, field, u64::from(value));
}

pub(super) fn flag_len(field: u32, value: bool) -> usize {
    uint_len(field, u64::from(value))
}

pub(super) fn text(out: &mut BytesMut, field: u32, value: &str) {
    if !value.is_empty() {
        open(out, field, value.len());
        out.put_slice(value.as_bytes());
    }
}

pub(super) fn text_len(field: u32, value: &str) -> usize {
    if value.is_empty() { 0 } else { framed_len(field, value.len()) }
}

/// Begins a message of `len` bytes, which the caller writes next.
pub(super) fn open(out: &mut BytesMut, field: u32, len: usize) {
    encode_varint(u64::from(field << 3 | LEN), out);
    encode_varint(len as u64, out);
}

/// The length of a message of `len` bytes, including what [`open`] writes before it.
pub(super) fn framed_len(field: u32, len: usize) -> usize {
    tag_len(field) + encoded_len_varint(len as u64) + len
}

/// Writes an already encoded message as a field. A large one may be shared instead of copied.
pub(super) fn message(out: &mut PayloadBuilder, field: u32, encoded: &Bytes) {
    open(out, field, encoded.len());
    out.share(encoded);
}

fn tag_len(field: u32) -> usize {
    encoded_len_varint(u64::from(field << 3))
}
