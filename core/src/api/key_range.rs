//! A set of keys of the store: one key, an interval, or all keys from one on.
//!
//! Requests name the keys that they read, watch or delete in this form, and the store scans them in
//! this form. Keys are compared byte by byte.
//!
//! Left out: which ranges a request may have. `net/wire` checks that.
//!
//! Law: a range that contains no key is allowed, and is no error.
//!
//! Worked example: etcd's pair `key = "a"`, `range_end = "c"` is the range from `a` up to, but not
//! including, `c`. It contains `a`, `ab` and `b`.

use bytes::Bytes;

/// A set of keys, as etcd's `key` and `range_end` pair describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// First key. Not empty, except in a watch, where etcd reads an empty key as `"\0"`.
    pub start: Bytes,
    pub end: RangeEnd,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RangeEnd {
    /// The range is the one key `start` (an empty `range_end`).
    #[default]
    Single,
    /// Keys below this one. If it is not above `start` the range is empty, which is no error.
    Before(Bytes),
    /// All keys from `start` on (`range_end` is `"\0"`).
    Open,
}

impl KeyRange {
    pub fn single(key: impl Into<Bytes>) -> KeyRange {
        KeyRange { start: key.into(), end: RangeEnd::Single }
    }

    /// Builds the range from etcd's `key` and `range_end` fields.
    pub fn from_wire(key: Bytes, range_end: Bytes) -> KeyRange {
        let end = match &range_end[..] {
            b"" => RangeEnd::Single,
            b"\0" => RangeEnd::Open,
            _ => RangeEnd::Before(range_end),
        };
        KeyRange { start: key, end }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            RangeEnd::Single => key == self.start,
            RangeEnd::Before(end) => key >= &self.start[..] && key < &end[..],
            RangeEnd::Open => key >= &self.start[..],
        }
    }

    pub fn is_empty(&self) -> bool {
        matches!(&self.end, RangeEnd::Before(end) if end <= &self.start)
    }

    pub fn overlaps(&self, other: &KeyRange) -> bool {
        !self.is_empty()
            && !other.is_empty()
            && self.starts_before_end_of(other)
            && other.starts_before_end_of(self)
    }

    fn starts_before_end_of(&self, other: &KeyRange) -> bool {
        match &other.end {
            RangeEnd::Single => self.start <= other.start,
            RangeEnd::Before(end) => self.start < *end,
            RangeEnd::Open => true,
        }
    }
}
