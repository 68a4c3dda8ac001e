//! The witness: the file `wal/end`, which names a batch that was durable.
//!
//! The watermark in a batch shows only that earlier batches were durable, and is stored next to them. So a
//! log that has lost its end, or its newest file, would look like a shorter log. The witness records the
//! end in a separate file. It also has a second copy of what no peer can give back: the term, the vote and
//! the birth (id of the data directory). Its third part lets a start recognise a copied directory
//! ([`origin`]). Left out: how recovery uses the witness ([`recover`](super::recover)).
//!
//! Laws:
//!  1. The witness names only a batch that is durable, like all batches before it.
//!  2. A batch is acknowledged only when a durable witness names a batch of its segment. That costs
//!     one more flush for each segment.
//!  3. The two copies are written in turn, one at a time. So a torn write leaves the other copy.
//!  4. Each run writes the witness before it relies on it: a killed process may have written the
//!     file without a sync.
//!  5. A batch is acknowledged only when a durable witness has its term and vote. That costs one more
//!     flush for each vote.
//!  6. The term and the vote of the witness count only if both copies are valid, because a damaged
//!     copy may have been the newer one.
//!
//! The file is also written twice a second while there are writes, and at an orderly stop. Recovery
//! refuses a log that ends before the named batch. So a lost file is always noticed. A damaged end
//! is noticed too, unless it affects only the writes of the last second before a crash.
//!
//! Worked example: batch 90 is the first of a segment, and is durable. It is acknowledged when the
//! witness names 90. Batches 91 to 500 are acknowledged at once. [`Wal::witness`] then names 500.

mod origin;

use std::cell::Cell;
use std::io;

use holdfast_core::entry::HardState;
use holdfast_core::id::{ClusterId, Index, MemberId, Term, WalSeq};
use holdfast_core::store::Fault;

use super::batch::{Header, Reader, Writer};
use super::recover::scan::newer_format;
use super::room::reserve::Reserve;
use super::segment::FOLDER;
use super::{Purpose, Wal, WalIdentity};
use crate::disk::{BLOCK, Buffer, Disk, DiskOp, Done, FileName, Token, is_full, shows_damage};
pub(super) use origin::Origin;

const MAGIC: u64 = u64::from_le_bytes(*b"HFWALEND");
const FORMAT: u32 = 1;
/// The size in bytes of the first part of each copy of the witness. Earlier releases read and write
/// only this part.
const FIRST: usize = 64;
/// The format of the second part, and the size of the first two parts in bytes.
const SECOND_FORMAT: u32 = 1;
const SECOND: usize = 96;
const USED: usize = SECOND + origin::BYTES;
const COPIES: u64 = 2;

/// A durable batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reached {
    pub number: u64,
    /// The number in the name of its segment.
    pub sequence: u64,
    /// The index of the log's last entry as of this batch.
    pub last: Index,
    /// The newest append in this batch or an earlier one.
    pub seq: WalSeq,
    /// Its term and vote, if they are known.
    pub vote: Option<(Term, Option<MemberId>)>,
}

/// The content of one of the two copies in the witness file.
#[derive(Clone, Copy, Debug)]
struct Content {
    owner: (ClusterId, MemberId),
    /// The birth (random id) of the data directory; 0 if it is unknown.
    birth: u64,
    reached: Reached,
    origin: Origin,
}

impl Reached {
    /// The batch with this header, in the segment with the number `sequence`.
    pub(crate) fn of(header: &Header, sequence: u64) -> Reached {
        let vote = Some((header.hard_state.term, header.hard_state.vote));
        let (number, last, seq) = (header.number, header.last().index, header.seq);
        Reached { number, sequence, last, seq, vote }
    }
}

impl Content {
    fn encode(&self) -> [u8; BLOCK] {
        let mut bytes = [0; BLOCK];
        let mut writer = Writer { bytes: &mut bytes, at: 0 };
        writer.u64(MAGIC);
        writer.u32(0);
        writer.u32(FORMAT);
        let Reached { number, sequence, last, seq, vote } = self.reached;
        for field in [self.owner.0.0, self.owner.1.0, number, sequence, last.0, seq.0] {
            writer.u64(field);
        }
        let (term, vote) = vote.expect("a batch of this run has a term and a vote");
        writer.u32(0);
        writer.u32(SECOND_FORMAT);
        for field in [term.0, vote.map_or(0, |member| member.0), self.birth] {
            writer.u64(field);
        }
        let first = crc32fast::hash(&bytes[12..FIRST]);
        bytes[8..12].copy_from_slice(&first.to_le_bytes());
        let second = first ^ crc32fast::hash(&bytes[FIRST + 4..SECOND]);
        bytes[FIRST..FIRST + 4].copy_from_slice(&second.to_le_bytes());
        bytes[SECOND..USED].copy_from_slice(&self.origin.encode(first));
        bytes
    }

    /// `None` for a damaged copy.
    fn decode(bytes: &[u8; USED]) -> Result<Option<Content>, Fault> {
        let mut reader = Reader { bytes, at: 0 };
        let (magic, crc, format) = (reader.u64(), reader.u32(), reader.u32());
        if magic != MAGIC || crc != crc32fast::hash(&bytes[12..FIRST]) {
            return Ok(None);
        }
        if format != FORMAT {
            return Err(newer_format(&Witness::file(), format, FORMAT));
        }
        let owner = (ClusterId(reader.u64()), MemberId(reader.u64()));
        let (number, sequence) = (reader.u64(), reader.u64());
        let (last, seq) = (Index(reader.u64()), WalSeq(reader.u64()));
        let mut reached = Reached { number, sequence, last, seq, vote: None };
        let second = (crc ^ crc32fast::hash(&bytes[FIRST + 4..SECOND]), SECOND_FORMAT);
        let origin = Origin::decode(&bytes[SECOND..], crc);
        if (reader.u32(), reader.u32()) != second {
            return Ok(Some(Content { owner, birth: 0, reached, origin }));
        }
        let (term, vote) = (Term(reader.u64()), reader.u64());
        reached.vote = Some((term, (vote != 0).then_some(MemberId(vote))));
        Ok(Some(Content { owner, birth: reader.u64(), reached, origin }))
    }

    /// Reads both copies with `read`, which gets an offset. An unreadable copy counts as damaged.
    fn read_both(
        read: impl Fn(u64, &mut [u8]) -> io::Result<()>,
    ) -> Result<[Option<Content>; COPIES as usize], Fault> {
        let copy = |offset| {
            let mut bytes = [0; USED];
            read(offset, &mut bytes).map_or(Ok(None), |()| Content::decode(&bytes))
        };
        Ok([copy(0)?, copy(BLOCK as u64)?])
    }

    /// Returns the newer of two copies, and the position of the other. A copy that belongs to
    /// another log counts as damaged.
    fn newer(copies: [Option<Content>; 2], whose: &WalIdentity) -> (Option<Content>, u64) {
        let is_own = |copy: &Content| copy.owner == (whose.cluster, whose.member);
        let [first, second] = copies.map(|copy| copy.filter(is_own));
        let age = |copy: Option<Content>| copy.map(|it| (it.reached.number, it.origin.writes));
        let (mut newer, other) = if age(first) < age(second) { (second, 0) } else { (first, 1) };
        if let Some(newer) = newer.as_mut().filter(|_| first.and(second).is_none()) {
            newer.reached.vote = None;
        }
        (newer, other)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Witness {
    /// The length of the file; `None` if it does not exist.
    len: Option<u64>,
    /// The copy that is written next.
    copy: u64,
    /// The newest batch that this process has durably recorded in the file.
    named: Reached,
    /// The number of copies that this process has written.
    writes: u64,
    /// The birth (random id) of the data directory; 0 if it is unknown.
    birth: u64,
    /// The file ids and flags to write next. A start uses them to recognise a copied directory.
    pub(super) origin: Origin,
    /// Whether `origin` has changed since the last write began.
    is_outdated: bool,
    /// The batch that the running write records.
    naming: Option<Reached>,
    /// The newest batch that is to be recorded.
    wanted: Reached,
    /// The newest durable batch whose loss would matter. Seals (empty batches) do not count.
    pub newest: Reached,
}

impl Witness {
    pub(crate) fn file() -> FileName {
        FileName::new(FOLDER, "end")
    }

    /// Reads the file, if it is among the `files` of the log. Also returns the batch that it names.
    pub(crate) fn read(
        disk: &dyn Disk,
        files: &[(FileName, u64)],
        identity: &WalIdentity,
    ) -> Result<(Witness, Option<Reached>), Fault> {
        let file = Witness::file();
        let Some((_, len)) = files.iter().find(|(name, _)| *name == file) else {
            return Ok((Witness::default(), None));
        };
        let copies = Content::read_both(|offset, into| disk.read(&file, offset, into))?;
        let (best, copy) = Content::newer(copies, identity);
        let (birth, noted) = best.map(|best| (best.birth, best.origin)).unwrap_or_default();
        let files = Origin::files_on(disk);
        let is_copy = noted.is_copy || noted.is_moved(files);
        let may_be_outdated = noted.are_outdated(files);
        let origin = Origin { files, is_stopped: false, is_copy, may_be_outdated, ..noted };
        // If no copy is valid, treat the file as empty, so that the next write writes both copies.
        let len = Some(if best.is_some() { *len } else { 0 });
        Ok((Witness { len, copy, birth, origin, ..Witness::default() }, best.map(|it| it.reached)))
    }

    /// The newer copy as it is on the disk.
    pub(super) fn peek(disk: &dyn Disk, identity: &WalIdentity) -> Option<(Reached, Origin)> {
        let read = |offset, into: &mut [u8]| disk.read_medium(&Witness::file(), offset, into);
        let newer = Content::newer(Content::read_both(read).ok()?, identity).0?;
        Some((newer.reached, newer.origin))
    }

    /// Writes both copies during a recovery. On a full disk, deletes the reserve file to make room.
    pub(super) fn restore(
        &mut self,
        disk: &dyn Disk,
        identity: &WalIdentity,
        reached: Reached,
        reserve: &mut Reserve,
    ) -> Result<(), Fault> {
        let mut written = self.write_both(disk, identity, reached);
        if written.as_ref().is_err_and(is_full)
            && let Some(remove) = reserve.release()
        {
            written = disk.perform(remove).and_then(|_| self.write_both(disk, identity, reached));
            reserve.released();
        }
        let place = Witness::file().to_string();
        written.map_err(|error| Fault::disk("cannot note the end of the log", place, error))
    }

    fn write_both(
        &mut self,
        disk: &dyn Disk,
        whose: &WalIdentity,
        reached: Reached,
    ) -> io::Result<()> {
        let (file, owner) = (Witness::file(), (whose.cluster, whose.member));
        let bytes = Content { owner, birth: 0, reached, origin: self.origin }.encode();
        let copy = |copy| (copy * BLOCK as u64, Buffer::from_slice(&bytes));
        let create = self.len.is_none().then(|| DiskOp::Create { file: file.clone(), len: 0 });
        let write = DiskOp::Write { file, parts: (0..COPIES).map(copy).collect(), sync: true };
        for op in create.into_iter().chain([write]) {
            disk.perform(op)?;
            // Treat the file as empty for now: if a later step fails, the running log then writes
            // both copies.
            self.len = Some(0);
        }
        Ok(())
    }

    /// The ids of the cluster, the member and its data directory, if a valid copy has them.
    pub(crate) fn owner(disk: &dyn Disk) -> Option<(ClusterId, MemberId, u64)> {
        let copies = Content::read_both(|offset, into| disk.read(&Witness::file(), offset, into));
        let copy = copies.ok()?.into_iter().flatten().find(|copy| copy.birth != 0)?;
        Some((copy.owner.0, copy.owner.1, copy.birth))
    }

    /// The offset of a copy that is damaged on the medium.
    pub(super) fn damaged_copy(disk: &dyn Disk) -> Option<u64> {
        let is_certain = Cell::new(true);
        let copies = Content::read_both(|offset, into| {
            let read = disk.read_medium(&Witness::file(), offset, into);
            read.inspect_err(|error| is_certain.set(is_certain.get() && shows_damage(error)))
        });
        let is_damaged =
            |copy: &Option<Content>| copy.is_none_or(|copy| copy.reached.vote.is_none());
        let nth = copies.ok().filter(|_| is_certain.get())?.iter().position(is_damaged)?;
        Some((nth * BLOCK) as u64)
    }

    /// Whether a durable copy names this batch or a later one.
    pub(crate) fn covers(&self, number: u64) -> bool {
        self.named.number >= number
    }

    /// Whether a batch may be acknowledged. The file must record a batch of the same segment, and
    /// the same term and vote (laws 2 and 5). `first_number` is the first batch of that segment.
    pub(super) fn allows(&self, batch: &Reached, first_number: u64) -> bool {
        self.covers(first_number) && self.named.vote == batch.vote
    }

    pub(super) fn lacks_vote(&self, state: &HardState) -> bool {
        self.named.vote != Some((state.term, state.vote))
    }

    /// The number of writes by this process. `None` while a write is running, and until both copies
    /// are written.
    pub(super) fn writes_at_rest(&self) -> Option<u64> {
        (self.naming.is_none() && self.writes >= COPIES).then_some(self.writes)
    }
}

impl Wal {
    /// Records the end of the durable log in the witness file (`wal/end`), unless it is recorded
    /// already. Recovery then refuses a log that ends earlier.
    pub fn witness(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        self.name(self.witness.newest, ops);
    }

    /// The batch that [`Wal::witness`] would record if it were called now.
    pub fn to_witness(&self) -> u64 {
        self.witness.newest.number
    }

    /// Whether recovery would notice the loss of this batch.
    pub fn is_witnessed(&self, number: u64) -> bool {
        self.witness.covers(number)
    }

    /// Records the end of the log, and that the member is shutting down cleanly. Returns the
    /// recorded batch.
    pub fn note_stop(&mut self, ops: &mut Vec<(Token, DiskOp)>) -> u64 {
        (self.witness.origin.is_stopped, self.witness.is_outdated) = (true, true);
        self.witness(ops);
        self.to_witness()
    }

    /// Whether the witness file is up to date, with no write running.
    pub fn is_witness_at_rest(&self) -> bool {
        self.witness.naming.is_none() && !self.witness.is_outdated
    }

    /// Whether the member has started from a copy, and has had no leader since.
    pub fn is_copy(&self) -> bool {
        self.witness.origin.is_copy
    }

    /// Clears the flag that the member has started from a copy. From then on, missing entries count
    /// as lost data.
    pub fn forget_copy(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        (self.witness.origin.is_copy, self.witness.is_outdated) = (false, true);
        self.witness(ops);
    }

    /// Whether the files are a copy whose original may have given out later revisions.
    pub fn may_be_outdated(&self) -> bool {
        self.witness.origin.may_be_outdated
    }

    /// Clears that flag, because the member has learned of those revisions, or has skipped them.
    pub fn note_up_to_date(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        (self.witness.origin.may_be_outdated, self.witness.is_outdated) = (false, true);
        self.witness(ops);
    }

    /// Records in the witness file the birth (id of the data directory), and the file ids of the
    /// witness file and the superblock. Blocks if that needs a write.
    pub fn keep_birth(&mut self, disk: &dyn Disk, birth: u64) -> Result<(), Fault> {
        let mut ops = Vec::new();
        let (witness, files) = (&mut self.witness, Origin::files_on(disk));
        if (witness.birth, witness.origin.files) != (birth, files) {
            (witness.birth, witness.origin.files) = (birth, files);
            self.rewrite_witness(self.witness.len, &mut ops);
        }
        self.perform_all(disk, ops)
    }

    /// Writes the witness file again, unless a write is running. `len` is the file's length. If the
    /// file is too short for two copies, both are written.
    pub(super) fn rewrite_witness(&mut self, len: Option<u64>, ops: &mut Vec<(Token, DiskOp)>) {
        if self.witness.naming.is_none() {
            (self.witness.len, self.witness.named) = (len, Reached::default());
            self.name(self.witness.wanted, ops);
        }
    }

    /// Records a durable batch in the witness file, now or after the running write.
    pub(super) fn name(&mut self, reached: Reached, ops: &mut Vec<(Token, DiskOp)>) {
        let witness = &mut self.witness;
        if reached.number > witness.wanted.number {
            witness.wanted = reached;
        }
        let wanted = witness.wanted;
        // After a start on a full disk, there may be no durable batch to record yet.
        let is_due = !witness.covers(wanted.number) || witness.is_outdated && wanted.number > 0;
        if self.fault.is_some() || witness.naming.is_some() || !is_due {
            return;
        }
        witness.naming = Some(wanted);
        let op = self.witness_op(wanted);
        self.order(Purpose::Witness, op, ops);
    }

    fn witness_op(&mut self, reached: Reached) -> DiskOp {
        let file = Witness::file();
        let Some(len) = self.witness.len else { return DiskOp::Create { file, len: 0 } };
        // A short file gets both copies at once, so that later writes need no room.
        let is_short = len < COPIES * BLOCK as u64;
        let (owner, birth) = ((self.identity.cluster, self.identity.member), self.witness.birth);
        self.witness.origin.writes += 1;
        self.witness.is_outdated = false;
        let (origin, next) = (self.witness.origin, self.witness.copy);
        let bytes = Content { owner, birth, reached, origin }.encode();
        let copies = (0..COPIES).filter(|copy| is_short || *copy == next);
        let parts = copies.map(|copy| (copy * BLOCK as u64, self.block(&bytes))).collect();
        DiskOp::Write { file, parts, sync: true }
    }

    pub(super) fn witnessed(
        &mut self,
        number: u64,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        let reached = self.witness.naming.expect("an operation was running");
        match (result, self.witness.len) {
            (Ok(_), None) => (self.witness.len, self.witness.origin.files) = (Some(0), None),
            (Ok(done), Some(_)) => {
                self.witness.writes += done.buffers.len() as u64;
                done.buffers.into_iter().for_each(|buffer| self.keep(buffer));
                self.witness.len = Some(COPIES * BLOCK as u64);
                self.witness.copy = (self.witness.copy + 1) % COPIES;
                self.witness.named = reached;
            }
            (Err(error), None) if is_full(&error) => {
                self.orders.insert(number, Purpose::Witness);
                let op = self.witness_op(reached);
                self.wait_for_room(number, op, ops);
                return self.report_full(error.to_string());
            }
            (Err(error), _) => {
                let place = Witness::file().to_string();
                return self.poison(Fault::disk("cannot note the end of the log", place, error));
            }
        }
        self.witness.naming = None;
        self.retire_durable_batches(ops);
        self.name(reached, ops);
    }
}
