//! Records of the bucket `key`: one for each change of a key, in the order of revisions.
//!
//! ```text
//! key    main revision, 8 bytes | `_` | sub-revision, 8 bytes | `t` if deleted; big-endian
//! value  a KeyValue
//! ```
//!
//! A restore with `--bump-revision` adds a record without a value. It raises the revision, and etcd
//! hashes it.

use std::fmt;

use prost::Message;

use crate::error::Error;
use crate::messages::KeyValue;

pub(crate) const BUCKET: &str = "key";

/// The length of a record's key, without the byte that marks a deletion.
const KEY_BYTES: usize = 17;

/// The key of a record: it identifies one change. Keys sort in the order of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKey {
    pub main: i64,
    /// The number of the change within its revision, from 0.
    pub sub: i64,
    pub deleted: bool,
}

/// A change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'c> {
    pub key: RecordKey,
    /// The encoded [`KeyValue`].
    pub value: &'c [u8],
}

impl RecordKey {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let damaged = |why: &str| Err(Error::row(BUCKET, bytes, why));
        let (key, deleted) = match bytes.split_at_checked(KEY_BYTES) {
            Some((key, b"")) => (key, false),
            Some((key, b"t")) => (key, true),
            _ => return damaged("it is no revision of 17 bytes, or of 18 that end with t"),
        };
        if key[8] != b'_' {
            return damaged("there is no _ between the parts of the revision");
        }
        let (main, sub) = (number(key), number(&key[9..]));
        if main < 0 || sub < 0 {
            return damaged("the revision is negative");
        }
        Ok(Self { main, sub, deleted })
    }

    /// The key in the file, and its length.
    pub fn encode(self) -> ([u8; KEY_BYTES + 1], usize) {
        let mut bytes = [b't'; KEY_BYTES + 1];
        bytes[..8].copy_from_slice(&self.main.to_be_bytes());
        bytes[8] = b'_';
        bytes[9..KEY_BYTES].copy_from_slice(&self.sub.to_be_bytes());
        (bytes, KEY_BYTES + usize::from(self.deleted))
    }
}

fn number(bytes: &[u8]) -> i64 {
    i64::from_be_bytes(*bytes.first_chunk().expect("callers check the length"))
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { main, sub, deleted } = self;
        write!(f, "r{main}.{sub}{}", if *deleted { " (deletion)" } else { "" })
    }
}

impl Record<'_> {
    /// Decodes the key-value pair. The pair is empty if the record only raises the revision.
    pub fn key_value(&self) -> Result<KeyValue, Error> {
        KeyValue::decode(self.value).map_err(|cause| {
            let (key, length) = self.key.encode();
            Error::row(BUCKET, &key[..length], cause.to_string())
        })
    }
}
