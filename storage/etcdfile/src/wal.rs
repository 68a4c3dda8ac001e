//! Reads etcd's log, the files `member/wal/*.wal`, without changing them.
//!
//! ```text
//! name    SEQUENCE-INDEX.wal, 16 hexadecimal digits each; INDEX is that of the first entry
//! file    frame*, then zeros. The first record is a sum, the second one metadata
//! frame   length, 8 bytes, little-endian | record | padding to a multiple of 8 bytes
//! length  lower 56 bits: the record's; upper 8 bits: 0x80 + bytes of padding, or 0 without padding
//! record  type=1 sum=2 data=3, in protobuf. The sum is CRC-32C over the data of all records so far
//! ```
//!
//! Not handled here: the meaning of entries.
//!
//! Laws:
//! 1. Only the last write can be torn. As in etcd, its remains are not part of the log. Any other
//!    damage is an error that names the file and the position.
//! 2. A torn write stops at a sector boundary (512 bytes) or at the end of the file, and its header
//!    states its length. If more data follows, the write looks like damage, and the log is refused.
//!    Starting etcd once repairs such a log.
//! 3. An entry replaces an earlier one with the same index, and all entries after that. Its term
//!    may be lower than theirs (figure 8 of the Raft paper).
//! 4. A snapshot from the leader replaces all entries, as soon as the log shows that the member has
//!    accepted it. The database must then contain the snapshot.
//! 5. The needed memory does not depend on the size of the entries: [`Log::entries`] reads each of
//!    them again.
//!
//! Worked example: the database contains everything up to entry 90, and the log ends with entry 93.
//! `Log::open(folder, 90)` reads the files from the one with entry 90 on, and returns the entries
//! 91, 92 and 93.

use std::fs::{self, File};
use std::path::Path;

use bytes::Bytes;
use holdfast_bolt::ReadAt;
use prost::Message;
use prost::encoding::decode_varint;

use crate::error::Error;

/// The entries of etcd's log that its database has not applied.
pub struct Log<S> {
    files: Vec<(String, S)>,
    content: Content,
}

/// The state of the log according to the records that were read so far.
#[derive(Default)]
struct Content {
    metadata: Metadata,
    hard_state: HardState,
    last: u64,
    /// The first index of each term, with that term. The terms before the first of these are unknown.
    terms: Vec<(u64, u64)>,
    /// The indexes of all snapshots, the member's own and those from a leader.
    snapshots: Vec<u64>,
    /// A snapshot from the leader that the member is not yet known to have accepted.
    received: Option<SnapshotMark>,
    /// The index of the last entry that the database contains.
    after: u64,
    /// The positions of the entries that the database lacks.
    entries: Vec<Place>,
}

/// The member that has written the log.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Metadata {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    /// The last entry that is known to be committed. Later ones may be, too.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    /// 0 is a request, 1 a membership change.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// Empty in a new leader's first entry.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    sum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// The last entry that a snapshot contains. The list of voters in this message is not read.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct SnapshotMark {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const SUM: i64 = 4;
const SNAPSHOT: i64 = 5;

const FRAME_BYTES: u64 = 8;
const SECTOR_BYTES: u64 = 512;

/// The most bytes that a record has before its data.
const HEAD_BYTES: u64 = 32;

#[derive(Clone, Copy)]
struct Place {
    file: u32,
    length: u32,
    offset: u64,
}

/// The [`Entry::kind`] of a membership change.
pub const CHANGE: i32 = 1;

impl Log<File> {
    /// Reads the log in a folder, from the entry after `after` on.
    ///
    /// # Errors
    /// A file cannot be read or is damaged, or entries are missing.
    pub fn open(folder: &Path, after: u64) -> Result<Self, Error> {
        let failed = |path: &Path, cause| Error::unreadable(path.display(), cause);
        let mut names = Vec::new();
        for file in fs::read_dir(folder).map_err(|cause| failed(folder, cause))? {
            let path = file.map_err(|cause| failed(folder, cause))?.path();
            if is_log(&path) {
                names.push(path);
            }
        }
        names.sort();
        let mut files = Vec::new();
        for path in names {
            let file = File::open(&path).map_err(|cause| failed(&path, cause))?;
            files.push((path.display().to_string(), file));
        }
        if files.is_empty() {
            return Err(Error::log(folder.display(), 0, "there is no file of a log"));
        }
        Self::new(files, after)
    }
}

/// Whether `path` has the name of one of etcd's log files.
pub fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "wal")
}

impl<S: ReadAt> Log<S> {
    /// Reads the log from files with these names. They must be in the order of their sequence.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn new(mut files: Vec<(String, S)>, after: u64) -> Result<Self, Error> {
        let names: Result<Vec<(u64, u64)>, Error> =
            files.iter().map(|(name, _)| numbers(name)).collect();
        let names = names?;
        let file_with = |entry: u64| names.iter().rposition(|(_, index)| *index <= entry);
        // Begin with the file that has the entry `after`: it may record a snapshot that ends there.
        let Some(first) = file_with(after).or_else(|| file_with(after.saturating_add(1))) else {
            let why = format!(
                "the log begins with this file, but the database ends with entry {after}. Entries between them \
                 are missing"
            );
            return Err(Error::log(files.first().map_or("", |(name, _)| name), 0, why));
        };
        for (at, pair) in names.windows(2).enumerate().skip(first) {
            if pair[1].0 != pair[0].0 + 1 {
                return Err(Error::log(&files[at + 1].0, 0, "the file before this one is missing"));
            }
        }
        files.drain(..first);
        let last = names[first].1.saturating_sub(1);
        let mut log = Self { files, content: Content { last, after, ..Content::default() } };
        log.scan()?;
        Ok(log)
    }

    pub fn metadata(&self) -> Metadata {
        self.content.metadata
    }

    pub fn hard_state(&self) -> HardState {
        self.content.hard_state
    }

    /// The index and term of the last entry, even if the database contains it.
    pub fn last(&self) -> (u64, u64) {
        let last = self.content.last;
        (last, self.content.term_at(last).unwrap_or(0))
    }

    /// Whether the log records a snapshot that ends with this entry, and the entry is committed.
    /// etcd starts only from such a snapshot.
    pub fn has_snapshot(&self, index: u64) -> bool {
        index <= self.content.hard_state.commit && self.content.snapshots.contains(&index)
    }

    /// The number of entries that the database lacks.
    pub fn count(&self) -> usize {
        self.content.entries.len()
    }

    /// The entries that the database lacks, in order.
    pub fn entries(&self) -> impl Iterator<Item = Result<Entry, Error>> {
        self.content.entries.iter().map(|place| {
            let (name, file) = &self.files[place.file as usize];
            let mut bytes = vec![0; place.length as usize];
            let read = file.fill(&mut bytes, place.offset);
            read.map_err(|cause| Error::unreadable(name, cause))?;
            let record = decode::<Record>(bytes.into());
            let entry = record.and_then(|record| decode::<Entry>(record.data));
            entry.map_err(|why| Error::log(name, place.offset, why))
        })
    }

    fn scan(&mut self) -> Result<(), Error> {
        let mut sum = 0;
        for (file, (name, source)) in self.files.iter().enumerate() {
            let size = source.size().map_err(|cause| Error::unreadable(name, cause))?;
            let window = Window { source, size, start: 0, bytes: Vec::new() };
            let is_last = file + 1 == self.files.len();
            let mut frames = Frames { name: name.clone(), window, offset: 0, sum, is_last };
            let mut number = 0;
            while let Some((offset, length, record)) = frames.next_record(number)? {
                let damaged = |why: Error| Error::log(name, offset, why);
                let length = u32::try_from(length)
                    .map_err(|_| damaged(Error::malformed("it is too long")))?;
                let place = Place { file: file as u32, length, offset };
                self.content.take(record, number, place).map_err(damaged)?;
                number += 1;
            }
            if number < 2 && !(is_last && file > 0) {
                return Err(Error::log(name, frames.offset, "the file has no content"));
            }
            sum = frames.sum;
        }
        let (name, _) = self.files.last().expect("a log has files");
        self.content.end().map_err(|why| Error::log(name, 0, why))
    }
}

impl Content {
    /// Adds a record. `number` records of its file come before it.
    fn take(&mut self, record: Record, number: u64, place: Place) -> Result<(), Error> {
        match (number, record.kind) {
            (0, SUM) => {}
            (1, METADATA) => {
                let found: Metadata = decode(record.data)?;
                if self.metadata != Metadata::default() && self.metadata != found {
                    return Err(Error::malformed(
                        "the file belongs to another member than the one before",
                    ));
                }
                self.metadata = found;
            }
            (2.., ENTRY) => self.append(&decode(record.data)?, place)?,
            (2.., STATE) => {
                let (found, before) = (decode::<HardState>(record.data)?, self.hard_state.term);
                if found.term < before.max(1) {
                    return Err(Error::malformed(format!(
                        "term {} cannot follow {before}",
                        found.term
                    )));
                }
                self.hard_state = found;
                self.accept_snapshot_if(|index| index <= found.commit)?;
            }
            (2.., SNAPSHOT) => {
                let mark: SnapshotMark = decode(record.data)?;
                self.snapshots.push(mark.index);
                let conflicts = self.term_at(mark.index).is_some_and(|term| term != mark.term);
                if mark.index > self.last || conflicts {
                    self.received = Some(mark);
                }
            }
            (_, kind) => {
                return Err(Error::malformed(format!("a record of type {kind} cannot be here")));
            }
        }
        Ok(())
    }

    fn append(&mut self, entry: &Entry, place: Place) -> Result<(), Error> {
        let Entry { kind, term, index, .. } = *entry;
        let Some(previous) = index.checked_sub(1) else {
            return Err(Error::malformed("an entry has no index"));
        };
        self.accept_snapshot_if(|index| index == previous)?;
        // If the entry does not follow the received snapshot, the member was killed before it
        // accepted the snapshot.
        self.received = None;
        if previous > self.last {
            return Err(Error::malformed(format!(
                "entry {index} cannot follow entry {}",
                self.last
            )));
        }
        let before = self.term_at(previous).unwrap_or(0);
        if term < before.max(1) {
            return Err(Error::malformed(format!(
                "term {term} of entry {index} cannot follow term {before}"
            )));
        }
        if !matches!((kind, entry.data.is_empty()), (0, _) | (CHANGE, false)) {
            return Err(Error::malformed(format!(
                "entry {index} is of a kind that etcd does not write"
            )));
        }
        self.terms.truncate(self.terms.partition_point(|(first, _)| *first < index));
        if term != before {
            self.terms.push((index, term));
        }
        self.last = index;
        self.keep(previous, place)
    }

    /// Remembers the place of the entry after `previous`, if the database lacks it.
    fn keep(&mut self, previous: u64, place: Place) -> Result<(), Error> {
        let Some(at) = previous.checked_sub(self.after) else {
            // The database has this index. The entry truncates the log, so all remembered entries
            // are gone.
            self.entries.clear();
            return Ok(());
        };
        let count = self.entries.len() as u64;
        if at > count {
            return Err(Error::malformed(format!("entry {} is missing", self.after + count + 1)));
        }
        self.entries.truncate(at as usize);
        self.entries.push(place);
        Ok(())
    }

    /// Replaces all entries with the received snapshot (law 4), if `test` accepts the snapshot's index.
    fn accept_snapshot_if(&mut self, test: impl Fn(u64) -> bool) -> Result<(), Error> {
        let Some(SnapshotMark { index, term }) = self.received.take_if(|mark| test(mark.index))
        else {
            return Ok(());
        };
        if index > self.after {
            return Err(Error::malformed(format!(
                "the log continues from a snapshot up to entry {index}, but the database ends with entry {}, and \
                 there is no file {index:016x}.snap.db beside it",
                self.after
            )));
        }
        (self.last, self.terms) = (index, vec![(index, term)]);
        self.entries.clear();
        Ok(())
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        let later = self.terms.partition_point(|(first, _)| *first <= index);
        self.terms[..later].last().map(|(_, term)| *term)
    }

    /// Checks that the log reaches as far as the database and the commit index.
    fn end(&mut self) -> Result<(), Error> {
        let (after, commit) = (self.after, self.hard_state.commit);
        self.accept_snapshot_if(|index| index <= after)?;
        match self.last {
            last if last < after => Err(Error::malformed(format!(
                "the log ends with entry {last}, but the database has entry {after}"
            ))),
            last if last < commit => Err(Error::malformed(format!(
                "the log ends with entry {last}, but entry {commit} was committed"
            ))),
            _ => Ok(()),
        }
    }
}

/// Reads the records of one file.
struct Frames<'s, S> {
    name: String,
    window: Window<'s, S>,
    offset: u64,
    sum: u32,
    is_last: bool,
}

impl<S: ReadAt> Frames<'_, S> {
    /// The next record, with its offset and length. `number` records were read from this file
    /// before.
    fn next_record(&mut self, number: u64) -> Result<Option<(u64, u64, Record)>, Error> {
        let start = self.offset;
        let rest = self.window.size - start;
        if rest < FRAME_BYTES {
            return self.end_of_file(rest == 0);
        }
        let frame = self.bytes(start, FRAME_BYTES)?;
        let frame = u64::from_le_bytes(*frame.first_chunk().expect("a frame has 8 bytes"));
        let (length, flags) = (frame & (u64::MAX >> 8), frame >> 56);
        if frame == 0 {
            return match self.is_empty_from(start)? {
                true => Ok(None),
                false => Err(self.damaged("there is no record, but more follows")),
            };
        }
        let padding = length.wrapping_neg() % 8;
        if flags != if padding == 0 { 0 } else { 0x80 | padding } {
            return Err(self.damaged("a record's length contradicts its padding"));
        }
        let offset = start + FRAME_BYTES;
        if length > rest - FRAME_BYTES {
            let is_torn = self.says_length(offset, length)?;
            return self.end_of_file(is_torn && self.is_last);
        }
        let bytes = Bytes::copy_from_slice(self.bytes(offset, length)?);
        let sum_before = self.sum;
        let record = decode::<Record>(bytes).ok().filter(|record| {
            if record.kind == SUM && number == 0 {
                // The checksum continues from the previous file. For the first file that is read,
                // it cannot be verified.
                let fits = sum_before == 0 || record.sum == sum_before;
                self.sum = record.sum;
                return fits;
            }
            self.sum = crc32c::crc32c_append(sum_before, &record.data);
            record.sum == self.sum
        });
        let Some(record) = record else {
            self.sum = sum_before;
            let is_torn = self.is_last && self.is_torn(offset, length)?;
            return match is_torn {
                true => Ok(None),
                false => Err(self.damaged("a record does not have its checksum")),
            };
        };
        self.offset = (offset + length + padding).min(self.window.size);
        Ok(Some((offset, length, record)))
    }

    fn end_of_file<T>(&self, is_expected: bool) -> Result<Option<T>, Error> {
        match is_expected || (self.is_last && self.window.size - self.offset < FRAME_BYTES) {
            true => Ok(None),
            false => Err(self.damaged("a record is longer than the rest of the file")),
        }
    }

    /// Whether the record is a torn write: its last sector was not written (law 2).
    fn is_torn(&mut self, offset: u64, length: u64) -> Result<bool, Error> {
        let last_sector = (offset + length - 1) / SECTOR_BYTES * SECTOR_BYTES;
        let spans_sectors = last_sector >= offset;
        Ok(spans_sectors && self.says_length(offset, length)? && self.is_empty_from(last_sector)?)
    }

    /// Whether the record's fields agree with `length`, as far as they were written.
    fn says_length(&mut self, offset: u64, length: u64) -> Result<bool, Error> {
        let size = length.min(self.window.size - offset).min(HEAD_BYTES);
        let head = self.bytes(offset, size)?;
        let is_cut = size < length.min(HEAD_BYTES);
        let mut rest = head;
        for tag in [0x08, 0x10, 0x1a] {
            match rest.split_first() {
                Some((found, more)) if *found == tag => rest = more,
                // The next sector was not written.
                Some((0, _)) => return Ok(true),
                Some(_) => return Ok(false),
                None => return Ok(is_cut || head.len() as u64 == length),
            }
            let Ok(number) = decode_varint(&mut rest) else { return Ok(is_cut) };
            if tag == 0x1a {
                let used = (head.len() - rest.len()) as u64;
                return Ok(used.checked_add(number) == Some(length));
            }
        }
        Ok(true)
    }

    /// Whether the rest of the file was never written.
    fn is_empty_from(&mut self, offset: u64) -> Result<bool, Error> {
        let mut offset = offset;
        while offset < self.window.size {
            let size = WINDOW_BYTES.min(self.window.size - offset);
            if self.bytes(offset, size)?.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            offset += size;
        }
        Ok(true)
    }

    fn bytes(&mut self, offset: u64, length: u64) -> Result<&[u8], Error> {
        let read = self.window.bytes(offset, length);
        read.map_err(|cause| Error::unreadable(&self.name, cause))
    }

    fn damaged(&self, why: &str) -> Error {
        Error::log(&self.name, self.offset, why)
    }
}

/// A part of a file in memory, so that small records need no system call each.
struct Window<'s, S> {
    source: &'s S,
    size: u64,
    start: u64,
    bytes: Vec<u8>,
}

const WINDOW_BYTES: u64 = 256 << 10;

impl<S: ReadAt> Window<'_, S> {
    /// Returns bytes of the file. The range must lie within the file.
    fn bytes(&mut self, offset: u64, length: u64) -> std::io::Result<&[u8]> {
        let end = self.start + self.bytes.len() as u64;
        if offset < self.start || offset + length > end {
            let wanted = length.max(WINDOW_BYTES).min(self.size - offset);
            self.bytes.clear();
            self.bytes.resize(wanted as usize, 0);
            self.start = offset;
            self.source.fill(&mut self.bytes, offset)?;
        }
        let from = (offset - self.start) as usize;
        Ok(&self.bytes[from..from + length as usize])
    }
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Error> {
    Ok(M::decode(bytes)?)
}

/// Parses the sequence number and the first index from a file's name.
fn numbers(name: &str) -> Result<(u64, u64), Error> {
    let file = name.rsplit('/').next().unwrap_or(name);
    let parts = file.strip_suffix(".wal").and_then(|file| file.split_once('-'));
    let number = |text: &str| {
        let is_number = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_number.then(|| u64::from_str_radix(text, 16).ok()).flatten()
    };
    let numbers = parts.and_then(|(sequence, index)| Some((number(sequence)?, number(index)?)));
    numbers.ok_or_else(|| Error::log(name, 0, "a file of etcd's log has another name"))
}
