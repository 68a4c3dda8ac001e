//! Replaces a damaged log by a new one, and keeps the rest of the old one beside it.
//!
//! So a running log never has a hole. The steps are:
//!  1. `data/new-log` is written. It has all of the [`Salvage`].
//!  2. The files of the log are removed, and a new log gets the entries without a gap.
//!  3. `data/new-log` becomes `data/lost-entries` if there is a *virtual tail*: a lost entry that
//!     the member may have acknowledged. Otherwise it is removed.
//!
//! A start that finds `data/new-log` begins again at step 2. The driver removes `data/lost-entries`
//! when the durable log has reached the tail. FORMAT.md defines the content of the two files.
//!
//! Price: the entries up to the checkpoint are dropped. A follower that needs them gets a snapshot.
//!
//! Worked example: the power fails in step 2. The next start finds half a log, and does not read it.
//! It makes the log from `data/new-log` again.

use bytes::Bytes;
use holdfast_core::entry::{Append, Entry, EntryKind, HardState};
use holdfast_core::id::{Index, MemberId, Position, Term};
use holdfast_core::message::repair::Fragment;
use holdfast_core::node::repair::Fragments;
use holdfast_core::store::{Fault, FaultKind};

use super::salvage::Salvage;
use super::segment::{FOLDER, segments};
use super::witness::{Origin, Witness};
use super::{NO_ROOM, Wal, WalIdentity, WalOptions};
use crate::disk::{BLOCK, Buffer, Disk, DiskOp, FileName, perform, read_what_is_left};
use crate::numbers::{Reader, put_u32, put_u64};

const MAGIC: &[u8; 8] = b"HFWALOST";
const FORMAT: u32 = 1;
const REBUILDING: &str = "cannot replace the damaged log";

/// The bytes of entries in one batch of the new log.
const APPEND_BYTES: usize = 1 << 20;

impl Salvage {
    /// The file that exists while a rebuild is under way.
    pub fn unfinished_file() -> FileName {
        FileName::new("data", "new-log")
    }

    /// The file that exists while the log still lacks entries that the member may have acknowledged.
    pub fn file() -> FileName {
        FileName::new("data", "lost-entries")
    }

    /// The file that stores the last entry that the log may have lost, as a leader has named it.
    pub fn named_tail_file() -> FileName {
        FileName::new("data", "lost-tail")
    }

    /// Writes `tail` to the file `data/lost-tail`.
    pub fn save_named_tail(disk: &dyn Disk, tail: Position) -> Result<(), Fault> {
        let content =
            Salvage { tail: Some(tail), ..Salvage::default() }.encode(Position::default());
        replace_file(disk, Salvage::named_tail_file(), content)
    }

    /// Saves the salvage as `data/new-log` (step 1), for the log that continues the checkpoint at `after`.
    pub fn save(&self, disk: &dyn Disk, after: Position) -> Result<(), Fault> {
        replace_file(disk, Salvage::unfinished_file(), self.encode(after))
    }

    /// Replaces the log by a new one, then renames or removes `data/new-log` (steps 2 and 3).
    ///
    /// # Errors
    /// The disk fails, or has no room for the new log.
    pub fn rebuild(
        &self,
        disk: &dyn Disk,
        (identity, options): (WalIdentity, WalOptions),
        after: Position,
    ) -> Result<(), Fault> {
        let files = disk.list(FOLDER).map_err(|error| Fault::disk(REBUILDING, FOLDER, error))?;
        for (file, _) in segments(&files) {
            perform(disk, DiskOp::Remove { file }, REBUILDING)?;
        }
        let noted = Witness::peek(disk, &identity).unwrap_or_default().1;
        let may_be_outdated = self.is_copy || noted.are_outdated(Origin::files_on(disk));
        let (mut wal, mut ops) = (Wal::create(disk, identity, options)?, Vec::new());
        let origin = &mut wal.witness.origin;
        (origin.is_copy, origin.may_be_outdated) = (self.is_copy, may_be_outdated);
        wal.push_restart(after, self.hard_state, &mut ops);
        wal.perform_all(disk, ops)?;
        let mut rest = &self.entries[..];
        // Append at least once, even without entries, because only a later batch confirms the restart.
        loop {
            let sums = rest
                .iter()
                .scan(0, |bytes, entry| Some(std::mem::replace(bytes, *bytes + entry.data.len())));
            let count = sums.take_while(|before| *before < APPEND_BYTES).count();
            let (entries, mut ops) = (rest[..count].to_vec(), Vec::new());
            wal.append(
                Append { seq: wal.next_seq(), hard_state: self.hard_state, entries },
                &mut ops,
            );
            wal.perform_all(disk, ops)?;
            if wal.synced().next() != wal.next_seq() {
                let cause = "the disk has no room for it";
                return Err(Fault::of(NO_ROOM, REBUILDING, FOLDER, cause));
            }
            rest = &rest[count..];
            if rest.is_empty() {
                break;
            }
        }
        let mut ops = Vec::new();
        wal.witness(&mut ops);
        wal.perform_all(disk, ops)?;
        let from = Salvage::unfinished_file();
        let op = match self.tail {
            Some(_) => DiskOp::Rename { from, to: Salvage::file() },
            None => DiskOp::Remove { file: from },
        };
        perform(disk, op, REBUILDING).map(drop)
    }

    /// Reads one of the files `new-log`, `lost-entries` and `lost-tail`, of `len` bytes. Damaged
    /// entries in it count as lost, too. `None` if both copies of its header are damaged.
    ///
    /// # Errors
    /// The file is of a newer release.
    pub fn load(
        disk: &dyn Disk,
        (file, len): &(FileName, u64),
        after: Position,
    ) -> Result<Option<Salvage>, Fault> {
        let mut bytes = vec![0; *len as usize];
        read_what_is_left(disk, file, &mut bytes);
        Salvage::decode(&bytes, after).map_err(|cause| {
            Fault::of(FaultKind::NewerFormat, "cannot read the log", file.to_string(), cause)
        })
    }

    fn encode(&self, after: Position) -> Buffer {
        let last = self.entries.last().map_or(after, |entry| entry.at);
        let (HardState { term, vote, commit }, tail) = (self.hard_state, self.tail.unwrap_or(last));
        let mut fields = FORMAT.to_le_bytes().to_vec();
        let vote = vote.map_or(0, |member| member.0);
        for field in [term.0, vote, commit.0, last.index.0, last.term.0, tail.index.0, tail.term.0]
        {
            put_u64(&mut fields, field);
        }
        put_u64(&mut fields, self.is_copy.into());
        let mut out = Buffer::with_capacity(2 * BLOCK);
        for _copy in 0..2 {
            out.extend(MAGIC);
            push_checked(&mut out, &fields, &[]);
            out.pad_to(BLOCK);
        }
        let terms = [after.term].into_iter().chain(self.entries.iter().map(|entry| entry.at.term));
        let loose =
            self.fragments.from(Index(0)).map(|fragment| (fragment.prev_term, &fragment.entry));
        for (prev_term, entry) in terms.zip(&self.entries).chain(loose) {
            let mut fields = Vec::new();
            for field in [entry.at.index.0, entry.at.term.0, prev_term.0, entry.kind as u64] {
                put_u64(&mut fields, field);
            }
            push_checked(&mut out, &fields, &entry.data);
        }
        out.pad_to(BLOCK);
        out
    }

    /// Decodes the content of `new-log`, `lost-entries` or `lost-tail`.
    fn decode(bytes: &[u8], after: Position) -> Result<Option<Salvage>, String> {
        let copy = |at| take_checked(&mut Reader::new(bytes.get(at..)?.strip_prefix(MAGIC)?))?;
        let Some(mut header) = copy(0).or_else(|| copy(BLOCK)).map(Reader::new) else {
            return Ok(None);
        };
        if let Some(format) = header.u32().filter(|format| *format != FORMAT) {
            return Err(format!("its format is {format}; this program reads format {FORMAT}"));
        }
        let [term, vote, commit, last, last_term, tail, tail_term, is_copy] =
            [(); 8].map(|()| header.u64().unwrap_or(0));
        let (mut records, mut fragments) =
            (Reader::new(bytes.get(2 * BLOCK..).unwrap_or_default()), Fragments::default());
        while let Some(record) = take_checked(&mut records) {
            record.and_then(fragment_of).into_iter().for_each(|fragment| fragments.add(fragment));
        }
        let (last, tail) = (Position::new(last, last_term), Position::new(tail, tail_term));
        let is_whole = fragments.reachable(after).contains(&last);
        let entries = if is_whole { fragments.chain(after, last) } else { Vec::new() };
        let end = if is_whole { last } else { after };
        let (commit, vote) =
            (Index(commit).clamp(after.index, end.index), Some(vote).filter(|id| *id != 0));
        let hard_state = HardState { term: Term(term), vote: vote.map(MemberId), commit };
        fragments.forget_upto(end.index.min(commit));
        Ok(Some(Salvage {
            hard_state,
            entries,
            tail: Some(tail.max(last)).filter(|tail| *tail > end),
            fragments,
            is_copy: is_copy == 1,
        }))
    }
}

/// Appends a length, a checksum, and the two parts that they cover.
fn push_checked(out: &mut Buffer, fields: &[u8], data: &[u8]) {
    let (mut head, mut crc) = (Vec::new(), crc32fast::Hasher::new());
    crc.update(fields);
    crc.update(data);
    put_u32(&mut head, (fields.len() + data.len()) as u32);
    put_u32(&mut head, crc.finalize());
    [&head[..], fields, data].into_iter().for_each(|part| out.extend(part));
}

/// Reads what `push_checked` has appended. Returns `Some(None)` for a damaged record, and `None` at
/// the end.
fn take_checked<'a>(reader: &mut Reader<'a>) -> Option<Option<&'a [u8]>> {
    let (len, crc) = (reader.u32().filter(|len| *len > 0)?, reader.u32()?);
    Some(Some(reader.take(len as usize)?).filter(|bytes| crc32fast::hash(bytes) == crc))
}

fn fragment_of(record: &[u8]) -> Option<Fragment> {
    let mut reader = Reader::new(record);
    let index = reader.u64().filter(|index| (1..u64::MAX / 2).contains(index))?;
    let (at, prev_term) = (Position::new(index, reader.u64()?), Term(reader.u64()?));
    let kinds = [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2];
    let kind = *kinds.get(usize::try_from(reader.u64()?).ok()?)?;
    Some(Fragment {
        prev_term,
        entry: Entry { at, kind, data: Bytes::copy_from_slice(reader.rest()) },
    })
}

fn replace_file(disk: &dyn Disk, to: FileName, content: Buffer) -> Result<(), Fault> {
    crate::disk::replace_file(disk, to, content)
        .map_err(|(file, error)| Fault::disk(REBUILDING, file.to_string(), error))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    const AFTER: Position = Position::new(4, 1);

    fn entry(index: u64) -> Entry {
        Entry {
            at: Position::new(index, 2),
            kind: EntryKind::Normal,
            data: vec![index as u8; 50].into(),
        }
    }

    /// A salvage with the entries 5 and 6. Entry 7 is lost, and entry 8 is readable after that gap.
    fn example() -> Salvage {
        let mut fragments = Fragments::default();
        fragments.add(Fragment { prev_term: Term(2), entry: entry(8) });
        let hard_state = HardState { term: Term(3), vote: Some(MemberId(9)), commit: Index(6) };
        Salvage {
            hard_state,
            entries: vec![entry(5), entry(6)],
            tail: Some(entry(8).at),
            fragments,
            is_copy: true,
        }
    }

    #[test]
    fn a_salvage_round_trips_through_its_file() {
        let salvage = Salvage::decode(&example().encode(AFTER), AFTER).unwrap().unwrap();
        assert_eq!(format!("{salvage:?}"), format!("{:?}", example()));
    }

    proptest! {
        #[test]
        fn damage_to_the_salvage_file_may_lose_entries_but_not_the_vote_or_the_tail(
            flips in vec((0..2 * BLOCK + 300, 1..=255u8), 1..4),
            noise in vec(any::<u8>(), 0..200),
        ) {
            let mut bytes = example().encode(AFTER).to_vec();
            flips.into_iter().for_each(|(at, flip)| bytes[at] ^= flip);
            if let Some(salvage) = Salvage::decode(&bytes, AFTER).unwrap() {
                prop_assert_eq!((salvage.tail, salvage.hard_state.vote), (example().tail, Some(MemberId(9))));
                let loose = salvage.fragments.from(Index(0)).map(|fragment| &fragment.entry);
                prop_assert!(salvage.entries.iter().chain(loose).all(|read| *read == entry(read.at.index.0)));
            }
            prop_assert!(matches!(Salvage::decode(&noise, AFTER), Ok(None)));
        }
    }
}
