//! The witness: the file `wal/end`, which names a batch that was durable.
//!
//! A watermark proves only earlier batches, and lies next to them. So a log that has lost its end,
//! or its newest file, would look like a shorter log. The witness is the proof that lies elsewhere.
//! Left out: the verdict on a batch that it proves ([`recover`](super::recover)).
//!
//! Laws:
//!  1. The witness names only a batch that is durable, like all batches before it.
//!  2. A batch is acknowledged only when a durable witness names a batch of its segment. That costs
//!     one more flush for each segment.
//!  3. The two copies are written in turn, one at a time. So a torn write leaves the other copy.
//!  4. Each run writes the witness before it relies on it: a killed process may have written the
//!     file without a sync.
//!
//! The file is also written twice a second while there are writes, and at an orderly stop. A member
//! refuses to start if its log ends before the named batch. So a lost file is always noticed, and a
//! damaged end for all writes but those of the last second before a crash.
//!
//! Worked example: batch 90 is the first of a segment, and is durable. It is acknowledged when the
//! witness names 90. Batches 91 to 500 are acknowledged at once. [`Wal::witness`] then names 500.

use std::io;

use holdfast_core::id::{Index, WalSeq};
use holdfast_core::store::Fault;

use super::batch::{Header, Reader, Writer};
use super::segment::FOLDER;
use super::{Purpose, Wal, WalIdentity};
use crate::disk::{BLOCK, Disk, DiskOp, Done, FileName, Token, is_full};

const MAGIC: u64 = u64::from_le_bytes(*b"HFWALEND");
const FORMAT: u32 = 1;
/// The size of a copy without the zeros behind it, in bytes.
const USED: usize = 64;
const COPIES: u64 = 2;

/// A durable batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// Its number.
    pub number: u64,
    /// The number in the name of its segment.
    pub sequence: u64,
    /// The index of the log's last entry after it.
    pub last: Index,
    /// The newest append in it or before it.
    pub seq: WalSeq,
}

impl Reached {
    /// The batch with this header, in the segment with the number `sequence`.
    pub fn of(header: &Header, sequence: u64) -> Reached {
        Reached { number: header.number, sequence, last: header.last().index, seq: header.seq }
    }

    fn encode(&self, identity: &WalIdentity) -> [u8; BLOCK] {
        let mut bytes = [0; BLOCK];
        let mut writer = Writer { bytes: &mut bytes, at: 0 };
        writer.u64(MAGIC);
        writer.u32(0);
        writer.u32(FORMAT);
        let Reached { number, sequence, last, seq } = *self;
        for field in [identity.cluster.0, identity.member.0, number, sequence, last.0, seq.0] {
            writer.u64(field);
        }
        let crc = crc32fast::hash(&bytes[12..USED]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// `None` for a copy that is damaged, or belongs to another log.
    fn decode(bytes: &[u8; USED], identity: &WalIdentity) -> Result<Option<Reached>, Fault> {
        let mut reader = Reader { bytes, at: 0 };
        let (magic, crc, format) = (reader.u64(), reader.u32(), reader.u32());
        if magic != MAGIC || crc != crc32fast::hash(&bytes[12..]) {
            return Ok(None);
        }
        if format != FORMAT {
            let cause = format!(
                "it is of format {format}, this program reads format {FORMAT}: use the version \
                 that wrote it"
            );
            return Err(Fault::new("read the log", Witness::file().to_string(), cause));
        }
        let is_own = (reader.u64(), reader.u64()) == (identity.cluster.0, identity.member.0);
        let (number, sequence) = (reader.u64(), reader.u64());
        let (last, seq) = (Index(reader.u64()), WalSeq(reader.u64()));
        Ok(is_own.then_some(Reached { number, sequence, last, seq }))
    }
}

/// The state of the file.
#[derive(Debug, Default)]
pub struct Witness {
    /// The length of the file; `None` if it does not exist.
    len: Option<u64>,
    /// The copy that is written next.
    copy: u64,
    /// The newest batch that this run has named durably.
    named: u64,
    /// The batch that the running operation is for.
    naming: Option<Reached>,
    /// The newest batch that is to be named.
    wanted: Reached,
    /// The newest durable batch whose loss would matter: any but a seal.
    pub newest: Reached,
}

impl Witness {
    /// The file.
    pub fn file() -> FileName {
        FileName::new(FOLDER, "end")
    }

    /// Reads the file, if it is among the `files` of the log. Also returns the batch that it names.
    /// An unreadable copy counts as damaged.
    pub fn read(
        disk: &dyn Disk,
        files: &[(FileName, u64)],
        identity: &WalIdentity,
    ) -> Result<(Witness, Option<Reached>), Fault> {
        let file = Witness::file();
        let len = files.iter().find(|(name, _)| *name == file).map(|(_, len)| *len);
        let (mut witness, mut best) = (Witness { len, ..Witness::default() }, None::<Reached>);
        for copy in (0..COPIES).filter(|_| len.is_some()) {
            let mut bytes = [0; USED];
            if disk.read(&file, copy * BLOCK as u64, &mut bytes).is_ok()
                && let Some(reached) = Reached::decode(&bytes, identity)?
                && best.is_none_or(|best| best.number < reached.number)
            {
                (best, witness.copy) = (Some(reached), (copy + 1) % COPIES);
            }
        }
        Ok((witness, best))
    }

    /// Whether a durable copy names this batch or a later one.
    pub fn covers(&self, number: u64) -> bool {
        self.named >= number
    }
}

impl Wal {
    /// Notes the end of the durable log in a file of its own, unless it is noted already. Recovery
    /// then refuses a log that ends earlier. Call this every few hundred milliseconds.
    pub fn witness(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        self.name(self.witness.newest, ops);
    }

    /// The batch that [`Wal::witness`] notes if it is called now.
    pub fn to_witness(&self) -> u64 {
        self.witness.newest.number
    }

    /// Whether recovery would notice the loss of this batch.
    pub fn is_witnessed(&self, number: u64) -> bool {
        self.witness.covers(number)
    }

    /// Lets the witness name a durable batch, now or after the running write.
    pub(super) fn name(&mut self, reached: Reached, ops: &mut Vec<(Token, DiskOp)>) {
        let witness = &mut self.witness;
        if reached.number > witness.wanted.number {
            witness.wanted = reached;
        }
        let wanted = witness.wanted;
        if self.fault.is_some() || witness.naming.is_some() || witness.covers(wanted.number) {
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
        let (bytes, next) = (reached.encode(&self.identity), self.witness.copy);
        let copies = (0..COPIES).filter(|copy| is_short || *copy == next);
        let parts = copies.map(|copy| (copy * BLOCK as u64, self.block(&bytes))).collect();
        DiskOp::Write { file, parts, sync: true }
    }

    /// Handles the end of the witness's operation with this number.
    pub(super) fn witnessed(
        &mut self,
        number: u64,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        let reached = self.witness.naming.expect("an operation was running");
        match (result, self.witness.len) {
            (Ok(_), None) => self.witness.len = Some(0),
            (Ok(done), Some(_)) => {
                done.buffers.into_iter().for_each(|buffer| self.keep(buffer));
                self.witness.len = Some(COPIES * BLOCK as u64);
                self.witness.copy = (self.witness.copy + 1) % COPIES;
                self.witness.named = reached.number;
            }
            (Err(error), None) if is_full(&error) => {
                self.orders.insert(number, Purpose::Witness);
                let op = self.witness_op(reached);
                self.wait_for_room(number, op, ops);
                return self.report_full(error.to_string());
            }
            (Err(error), _) => {
                let place = Witness::file().to_string();
                return self.poison(Fault::new("note the end of the log", place, error));
            }
        }
        self.witness.naming = None;
        self.settle_flights(ops);
        self.name(reached, ops);
    }
}
