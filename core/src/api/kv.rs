//! The exact bytes of `mvccpb.KeyValue`, as etcd stores them and sends them.
//!
//! Leaves out all other protobuf messages, which the crate `net` encodes. This one is here because
//! it is stored: records contain it, watch events and replies copy it, and etcd's members compute
//! hashes over it.
//!
//! ```text
//! 0a len key | 10 create_revision | 18 mod_revision | 20 version | 2a len value | 30 lease
//! ```
//!
//! Laws:
//!  1. Fields are written in ascending order of their numbers. Zero and empty fields are left out
//!     (proto3). Integers are plain varints, and a negative one takes ten bytes. etcd does the
//!     same, so equal pairs have equal bytes.
//!  2. `decode(encode(kv)) == Some(kv)`; decoding any bytes neither panics nor allocates.
//!  3. The record of a tombstone has only the key. The event of a deletion has the key and
//!     mod_revision.
//!
//! Worked example: key "a", value "b", created and modified at r2, version 1, no lease is
//! `0a 01 61 10 02 18 02 20 01 2a 01 62`.

use bytes::Bytes;

use crate::id::{LeaseId, Revision};
use crate::support::varint::{put_varint, take_bytes, take_varint, varint_len};

/// A key-value pair at one revision, borrowed from its encoded bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValue<'a> {
    pub key: &'a [u8],
    pub create_revision: Revision,
    pub mod_revision: Revision,
    /// The number of puts since the key was created, including the put that created it.
    pub version: i64,
    pub value: &'a [u8],
    pub lease: LeaseId,
}

impl<'a> KeyValue<'a> {
    /// The encoded form, in one allocation of the right size.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.write(&mut out);
        debug_assert_eq!(
            out.len(),
            self.encoded_len(),
            "the size is computed from the same fields"
        );
        out.into()
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        put_bytes(out, KEY, self.key);
        put_int(out, CREATE_REVISION, self.create_revision.0);
        put_int(out, MOD_REVISION, self.mod_revision.0);
        put_int(out, VERSION, self.version);
        put_bytes(out, VALUE, self.value);
        put_int(out, LEASE, self.lease.0);
    }

    pub fn encoded_len(&self) -> usize {
        self.encoded_len_with(self.value.len())
    }

    /// The encoded length if the value had this many bytes.
    pub(crate) fn encoded_len_with(&self, value_len: usize) -> usize {
        bytes_len(self.key.len())
            + int_len(self.create_revision.0)
            + int_len(self.mod_revision.0)
            + int_len(self.version)
            + bytes_len(value_len)
            + int_len(self.lease.0)
    }

    /// Decodes a pair; `None` if the bytes are malformed. Skips unknown fields. If a field is
    /// repeated, the last value counts, as in protobuf.
    pub fn decode(mut data: &'a [u8]) -> Option<KeyValue<'a>> {
        let mut kv = KeyValue::default();
        while !data.is_empty() {
            let tag = take_varint(&mut data)?;
            match tag {
                KEY => kv.key = take_bytes(&mut data)?,
                CREATE_REVISION => kv.create_revision = Revision(take_varint(&mut data)? as i64),
                MOD_REVISION => kv.mod_revision = Revision(take_varint(&mut data)? as i64),
                VERSION => kv.version = take_varint(&mut data)? as i64,
                VALUE => kv.value = take_bytes(&mut data)?,
                LEASE => kv.lease = LeaseId(take_varint(&mut data)? as i64),
                _ => skip_field(&mut data, tag)?,
            }
        }
        Some(kv)
    }

    pub(crate) fn without_value(self) -> KeyValue<'a> {
        KeyValue { value: b"", ..self }
    }
}

// A tag is the field's number times eight plus its wire type: 0 varint, 2 length-delimited.
const KEY: u64 = 1 << 3 | 2;
const CREATE_REVISION: u64 = 2 << 3;
const MOD_REVISION: u64 = 3 << 3;
const VERSION: u64 = 4 << 3;
const VALUE: u64 = 5 << 3 | 2;
const LEASE: u64 = 6 << 3;

fn put_int(out: &mut Vec<u8>, tag: u64, value: i64) {
    if value != 0 {
        out.push(tag as u8);
        put_varint(out, value as u64);
    }
}

fn put_bytes(out: &mut Vec<u8>, tag: u64, value: &[u8]) {
    if !value.is_empty() {
        out.push(tag as u8);
        put_varint(out, value.len() as u64);
        out.extend_from_slice(value);
    }
}

fn int_len(value: i64) -> usize {
    if value == 0 { 0 } else { 1 + varint_len(value as u64) }
}

fn bytes_len(len: usize) -> usize {
    if len == 0 { 0 } else { 1 + varint_len(len as u64) + len }
}

/// Returns the key of the encoded pair `kv` without copying. `len` is the key's length.
pub(crate) fn key_slice(kv: &Bytes, len: usize) -> Bytes {
    if len == 0 {
        return Bytes::new();
    }
    let start = 1 + varint_len(len as u64);
    kv.slice(start..start + len)
}

fn skip_field(data: &mut &[u8], tag: u64) -> Option<()> {
    match tag & 7 {
        0 => take_varint(data).map(drop),
        1 => data.split_at_checked(8).map(|(_, rest)| *data = rest),
        2 => take_bytes(data).map(drop),
        5 => data.split_at_checked(4).map(|(_, rest)| *data = rest),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_encoded_exactly_as_protobuf_encodes_it() {
        let kv = KeyValue {
            key: b"a",
            create_revision: Revision(2),
            mod_revision: Revision(300),
            version: 1,
            value: b"b",
            lease: LeaseId(-1),
        };
        let mut expected = b"\x0a\x01a\x10\x02\x18\xac\x02\x20\x01\x2a\x01b\x30".to_vec();
        expected.extend([0xff; 9]);
        expected.push(1);
        assert_eq!(kv.encode(), expected);
        assert_eq!(KeyValue::decode(&expected), Some(kv));
        assert_eq!(KeyValue { key: b"a", ..KeyValue::default() }.encode(), &b"\x0a\x01a"[..]);
    }

    #[test]
    fn damaged_bytes_are_refused() {
        for bad in
            [&b"\x0a\x02a"[..], b"\x10", b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", b"\x0b"]
        {
            assert_eq!(KeyValue::decode(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn unknown_fields_are_skipped() {
        let data = b"\x0a\x01a\x3a\x03xyz\x40\x05\x4d\0\0\0\0\x51\0\0\0\0\0\0\0\0\x20\x07";
        let kv = KeyValue::decode(data).expect("a valid message");
        assert_eq!((kv.key, kv.version), (&b"a"[..], 7));
    }
}
