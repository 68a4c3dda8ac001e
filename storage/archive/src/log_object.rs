//! Encodes and decodes log objects ([format](../FORMAT.md)).
//!
//! Laws: (1) a torn or changed object is refused; (2) decoding copies no data, and its memory is bounded
//! by the object's size: about 64 bytes for each entry, which takes at least 21 bytes in the object.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{ClusterId, Index, Position, Term};
use holdfast_core::store::{Cause, FaultKind};
use sha2::{Digest, Sha256};

use crate::name::{Content, Name};
use crate::time::Time;

const MAGIC: &[u8; 8] = b"HFARCLOG";
const FORMAT: u32 = 2;
/// Bytes of the header without the link field, which format 1 lacks.
const HEAD: usize = 40;
const LINK: usize = 20;
const SUM: usize = 32;

/// Bytes of an entry in an object besides its data.
pub(crate) const ENTRY_HEAD: usize = 21;

/// An entry of the log, and its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dated {
    pub entry: Entry,
    /// See [`Dated::new`]. Earlier releases wrote the time at which they applied the entry.
    pub time: Time,
}

impl Dated {
    /// Dates an entry with the time that its leader put into it. An entry without commands has no such
    /// time, and takes `before`, the time of the previous entry. If neither applies, it takes `now`.
    pub fn new(entry: Entry, before: Option<Time>, now: Time) -> Dated {
        let own = codec::time_of(&entry.data).map(Time);
        Dated { time: own.or(before.filter(|_| !has_commands(&entry))).unwrap_or(now), entry }
    }
}

fn has_commands(entry: &Entry) -> bool {
    entry.kind == EntryKind::Normal && !entry.data.is_empty()
}

/// Identifies an entry with commands by its content. A state's last such entry identifies that
/// state's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor {
    pub index: Index,
    /// The time that the leader has put into the entry.
    pub time: Option<Time>,
    /// The CRC-32 of the entry's data.
    pub sum: u32,
}

impl Anchor {
    /// `None` for an entry without commands.
    pub(crate) fn of(entry: &Entry) -> Option<Anchor> {
        has_commands(entry).then(|| Anchor {
            index: entry.at.index,
            time: codec::time_of(&entry.data).filter(|time| *time > 0).map(Time),
            sum: crc32fast::hash(&entry.data),
        })
    }
}

/// What a log object says about the content of the log before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// The log object has format 1.
    Absent,
    /// The writer's log did not reach back to the last entry with commands.
    Unknown,
    To(Anchor),
}

impl Link {
    fn encode(self, to: &mut BytesMut) {
        match self {
            Link::Absent => {}
            Link::Unknown => to.put_bytes(0, LINK),
            Link::To(Anchor { index, time, sum }) => {
                to.put_u64_le(index.0);
                to.put_u64_le(time.unwrap_or_default().0);
                to.put_u32_le(sum);
            }
        }
    }

    /// `bytes` is empty in format 1.
    fn decode(bytes: &[u8]) -> Link {
        if bytes.iter().all(|byte| *byte == 0) {
            return if bytes.is_empty() { Link::Absent } else { Link::Unknown };
        }
        let [index, time] = [0, 8].map(|at| u64::from_le_bytes(array(bytes, at)));
        let sum = u32::from_le_bytes(array(bytes, 16));
        Link::To(Anchor { index: Index(index), time: (time > 0).then_some(Time(time)), sum })
    }
}

/// A log object: consecutive entries that the archive stores as one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogObject {
    /// The cluster that wrote the log.
    pub cluster: ClusterId,
    /// The entry before the first one.
    pub before: Position,
    /// The last entry with commands before the first one.
    pub link: Link,
    /// The entries, at least one.
    pub entries: Vec<Dated>,
}

impl LogObject {
    /// Whether this object begins and ends with the entries that `name` states.
    pub fn is(&self, name: &Name) -> bool {
        let last = self.entries.last().map(|last| last.entry.at);
        matches!(name.content, Content::Log { first, end } if first == self.before.index.next() && last == Some(end.at))
    }

    pub fn encode(&self) -> Bytes {
        let data: usize =
            self.entries.iter().map(|dated| dated.entry.data.len() + ENTRY_HEAD).sum();
        let mut to = BytesMut::with_capacity(HEAD + LINK + data + SUM);
        to.put_slice(MAGIC);
        to.put_u32_le(if self.link == Link::Absent { 1 } else { FORMAT });
        to.put_u32_le(u32::try_from(self.entries.len()).expect("a piece has few entries"));
        to.put_u64_le(self.cluster.0);
        to.put_u64_le(self.before.index.0);
        to.put_u64_le(self.before.term.0);
        self.link.encode(&mut to);
        for Dated { entry, time } in &self.entries {
            to.put_u64_le(entry.at.term.0);
            to.put_u64_le(time.0);
            to.put_u8(entry.kind as u8);
            to.put_u32_le(u32::try_from(entry.data.len()).expect("an entry is below 4 GiB"));
            to.put_slice(&entry.data);
        }
        let sum = Sha256::digest(&to);
        to.put_slice(&sum);
        to.freeze()
    }

    /// Decodes an object.
    ///
    /// # Errors
    /// It is torn, damaged, or of another version. The text says which.
    pub fn decode(bytes: &Bytes) -> Result<LogObject, Cause> {
        let damaged = |why: &str| Err(FaultKind::DamagedSource.because(why).under("it is damaged"));
        if bytes.len() < HEAD + SUM || !bytes.starts_with(MAGIC) {
            return damaged("it does not begin as a piece of a log");
        }
        let format = u32::from_le_bytes(array(bytes, 8));
        if !(1..=FORMAT).contains(&format) {
            let kind =
                if format > FORMAT { FaultKind::NewerFormat } else { FaultKind::DamagedSource };
            return Err(kind
                .because(format!("its format is {format}, and this program reads 1 to {FORMAT}")));
        }
        let head = if format == 1 { HEAD } else { HEAD + LINK };
        let end = bytes.len() - SUM;
        if Sha256::digest(&bytes[..end])[..] != bytes[end..] {
            return damaged("its checksum is wrong");
        }
        let count = u32::from_le_bytes(array(bytes, 12)) as usize;
        let number = |at| u64::from_le_bytes(array(bytes, at));
        let (cluster, before) = (ClusterId(number(16)), Position::new(number(24), number(32)));
        if count == 0 || count > end.saturating_sub(head) / ENTRY_HEAD {
            return damaged("its number of entries is impossible");
        }
        let mut entries = Vec::with_capacity(count);
        let (mut at, mut index) = (head, before.index.0);
        for _ in 0..count {
            if end - at < ENTRY_HEAD {
                return damaged("an entry is cut off");
            }
            let (term, time) = (Term(number(at)), Time(number(at + 8)));
            let length = u32::from_le_bytes(array(bytes, at + 17)) as usize;
            let kind = match bytes[at + 16] {
                0 => EntryKind::Normal,
                1 => EntryKind::ConfChange,
                2 => EntryKind::ConfChangeV2,
                _ => return damaged("the kind of an entry is unknown"),
            };
            at += ENTRY_HEAD;
            let Some(next) = index.checked_add(1).filter(|_| length <= end - at) else {
                return damaged("an entry is cut off");
            };
            index = next;
            let data = bytes.slice(at..at + length);
            at += length;
            entries.push(Dated {
                entry: Entry { at: Position { index: Index(index), term }, kind, data },
                time,
            });
        }
        if at != end {
            return damaged("something follows its last entry");
        }
        Ok(LogObject { cluster, before, link: Link::decode(&bytes[HEAD..head]), entries })
    }
}

/// Decodes a log object after correcting its checksum, for fuzzing.
///
/// # Panics
/// If an accepted log object, encoded again, has other bytes.
#[cfg(feature = "test-aids")]
pub fn fuzz_log_object(mut object: Vec<u8>) {
    if let Some(end) = object.len().checked_sub(SUM) {
        let sum = Sha256::digest(&object[..end]);
        object[end..].copy_from_slice(&sum);
    }
    let object = Bytes::from(object);
    if let Ok(log_object) = LogObject::decode(&object) {
        assert_eq!(log_object.encode(), object);
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the caller has checked the length")
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn log_objects() -> impl Strategy<Value = LogObject> {
        let entry = (1_u64..9, 0_u64..99, 0_usize..3, vec(any::<u8>(), 0..40));
        (0_u64..1 << 40, vec(entry, 1..8)).prop_map(|(before, entries)| {
            let kinds = [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2];
            let entries = (before + 1..).zip(entries).map(|(index, (term, time, kind, data))| {
                let at = Position::new(index, term);
                Dated {
                    entry: Entry { at, kind: kinds[kind], data: data.into() },
                    time: Time(time),
                }
            });
            let anchor = Anchor { index: Index(before), time: Some(Time(9)), sum: 5 };
            LogObject {
                cluster: ClusterId(7),
                link: [Link::Absent, Link::Unknown, Link::To(anchor)][before as usize % 3],
                before: Position::new(before, 1),
                entries: entries.collect(),
            }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn a_log_object_round_trips(log_object in log_objects()) {
            prop_assert_eq!(LogObject::decode(&log_object.encode()), Ok(log_object));
        }

        #[test]
        fn a_changed_or_truncated_log_object_is_refused(log_object in log_objects(), place in any::<prop::sample::Index>(), cut in any::<bool>()) {
            let mut bytes = log_object.encode().to_vec();
            let place = place.index(bytes.len());
            match cut {
                true => bytes.truncate(place),
                false => bytes[place] ^= 1,
            }
            prop_assert!(LogObject::decode(&bytes.into()).is_err());
        }

        #[test]
        fn hostile_bytes_with_a_right_checksum_do_not_panic(mut bytes in vec(any::<u8>(), 0..120), count in 0_u32..4) {
            let mut head = MAGIC.to_vec();
            head.extend(FORMAT.to_le_bytes());
            head.extend(count.to_le_bytes());
            head.append(&mut bytes);
            head.extend(Sha256::digest(&head));
            let _ = LogObject::decode(&head.into());
        }
    }

    /// Format 1 must stay readable, so these bytes never change.
    #[test]
    fn format_1_is_read() {
        let fixture = "48464152434c4f4701000000010000000900000000000000020000000000000001000000000000000200000000000000\
            050000000000000000020000006162b49071154a07b47adf6cd74d9f2c7f973a814ac9558988de34ef0ddd0b434408";
        let digits: Vec<u8> = fixture.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
        let bytes: Option<Vec<u8>> = digits.chunks(2).map(byte).collect();
        let at = Position::new(3, 2);
        let entry = Entry { at, kind: EntryKind::Normal, data: Bytes::from_static(b"ab") };
        let entries = vec![Dated { entry, time: Time(5) }];
        let (before, link) = (Position::new(2, 1), Link::Absent);
        let log_object = LogObject { cluster: ClusterId(9), before, link, entries };
        let object = Bytes::from(bytes.expect("it is hexadecimal"));
        assert_eq!(LogObject::decode(&object), Ok(log_object));
    }
}
