//! The superblock: the file that says which state in the data folder is the current one.
//!
//! `data/superblock` is the only data file that is overwritten. It has four copies, [`STRIDE`]
//! bytes apart. A checkpoint writes one pair of them (0 and 1, or 2 and 3) in one synced write,
//! never the pair with the last durable superblock. The valid copy with the highest sequence
//! counts. The file gets its name only when it is complete.
//!
//! ```text
//! copy   magic "HFSUPERB" | format u32 = 2 | crc32 u32 | sequence u64 | cluster u64 | member u64
//!        | mark: index u64, term u64, revision i64, compacted i64
//!        | meta: index u64, term u64, voters u16, learners u16, ids u64 …
//!        | manifest: id u64, length u64, crc32 u32 | root: page u64, crc32 u32
//!        | log restart: index u64, term u64 | birth u64 | zeros up to 4096
//! ```
//!
//! The crc covers the whole copy, with zero in the crc's own field. Format 1 has no birth (random
//! id of the data directory), which is then read as 0.
//!
//! Laws:
//!  1. A superblock is written only when all files that it refers to are durable.
//!  2. The files of an older superblock are removed only when the newer one is durable.
//!
//! So a crash at any moment leaves one complete pair, and with it the old or the new state.
//!
//! Worked example: sequence 8 is durable in the high pair. Sequence 9 goes to the low pair. If that
//! fails, sequence 10 goes there, too.

use std::io;

use holdfast_core::id::{ClusterId, MemberId, Position};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Cause, Fault, FaultKind, Mark, SystemError};

use crate::data_files::{DataFile, FOLDER, Kind};
use crate::disk::{BLOCK, Buffer, Disk, DiskOp, FileName, explained, read_bytes, unreadable};
use crate::numbers::{Reader, put_u16, put_u32, put_u64};
use crate::state_files::manifest::{
    FileRef, Manifest, put_mark, put_page, put_position, take_mark, take_page, take_position,
};
use crate::tree::PageRef;

/// The distance between two copies, in bytes.
pub(crate) const STRIDE: u64 = 16 << 10;

pub(crate) const COPIES: u64 = 4;

/// The largest number of voters and learners in a superblock.
pub(crate) const MEMBERS_MAX: usize = 400;

const MAGIC: &[u8; 8] = b"HFSUPERB";
const FORMAT: u32 = 2;
const CRC_AT: usize = 12;
const READING: &str = "cannot read the state of this member";

/// The cluster and the member that own the state in a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineIdentity {
    pub cluster: ClusterId,
    pub member: MemberId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pair {
    Low,
    High,
}

impl Pair {
    pub(crate) fn other(self) -> Pair {
        match self {
            Pair::Low => Pair::High,
            Pair::High => Pair::Low,
        }
    }

    fn offsets(self) -> [u64; 2] {
        match self {
            Pair::Low => [0, STRIDE],
            Pair::High => [2 * STRIDE, 3 * STRIDE],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Superblock {
    pub(crate) sequence: u64,
    pub(crate) identity: EngineIdentity,
    pub(crate) mark: Mark,
    pub(crate) meta: SnapshotMeta,
    pub(crate) manifest: FileRef,
    pub(crate) root: PageRef,
    /// The entry at which a snapshot has replaced the log. The log has no entries up to it.
    pub(crate) log_restart: Position,
    /// The birth (random id) of the data directory; 0 in format 1.
    pub(crate) birth: u64,
}

impl Superblock {
    pub(crate) const FILE_BYTES: u64 = COPIES * STRIDE;

    /// A superblock that names no state yet.
    pub(crate) fn blank(identity: EngineIdentity, birth: u64) -> Superblock {
        let (meta, manifest, log_restart) = Default::default();
        let (mark, root) = (Mark::EMPTY, PageRef { page: 0, crc: 0 });
        Superblock { sequence: 0, identity, mark, meta, manifest, root, log_restart, birth }
    }

    /// A superblock of the same data directory that names the state of `manifest`.
    pub(crate) fn naming(
        &self,
        sequence: u64,
        (manifest, reference): (&Manifest, FileRef),
        meta: SnapshotMeta,
    ) -> Superblock {
        let (mark, root) = (manifest.mark, manifest.index.root);
        Superblock { sequence, mark, meta, manifest: reference, root, ..*self }
    }

    pub(crate) fn file() -> FileName {
        FileName::new(FOLDER, "superblock")
    }

    pub(crate) fn file_unfinished() -> FileName {
        FileName::new(FOLDER, "superblock.new")
    }

    /// The operation that durably writes this superblock to one pair of copies in `file`.
    pub(crate) fn write(&self, file: FileName, pair: Pair) -> DiskOp {
        let bytes = self.encode();
        let parts = pair.offsets().map(|offset| (offset, Buffer::from_slice(&bytes))).into();
        DiskOp::Write { file, parts, sync: true }
    }

    /// Replaces a damaged superblock file by a new one that has only this superblock.
    pub(crate) fn replace_file(&self, disk: &dyn Disk, pair: Pair) -> io::Result<()> {
        let file = Superblock::file_unfinished();
        disk.perform(DiskOp::Remove { file: file.clone() })?;
        disk.perform(DiskOp::Create { file: file.clone(), len: Superblock::FILE_BYTES })?;
        // Drop the write that a `NoRoom` error contains: the caller must retry all steps, and not
        // only that write.
        disk.perform(self.write(file.clone(), pair))
            .map_err(|error| explained(SystemError::of(&error), error.to_string()))?;
        disk.perform(DiskOp::Rename { from: file, to: Superblock::file() }).map(drop)
    }

    /// Checks that both copies of a pair on the medium are this superblock.
    pub(crate) fn check(&self, disk: &dyn Disk, pair: Pair) -> Result<(), Fault> {
        let (file, mut bytes) = (Superblock::file(), vec![0; BLOCK]);
        pair.offsets().into_iter().try_for_each(|offset| {
            let read = match disk.read_medium(&file, offset, &mut bytes) {
                Err(error) if !crate::disk::shows_damage(&error) => return Ok(()),
                read => read.map_err(|error| error.to_string()),
            };
            let decode = |()| Superblock::decode(&bytes).map_err(|cause| cause.text);
            let is_same = read.and_then(decode).map(|found| found == *self);
            let cause = is_same
                .and_then(|is_same| is_same.then_some(()).ok_or("it is another superblock".into()));
            cause.map_err(|cause| Fault::damage(format!("{file} at offset {offset}"), cause))
        })
    }

    /// Reads all copies, and returns the valid one with the highest sequence.
    pub(crate) fn read(disk: &dyn Disk) -> Result<(Superblock, Pair), Fault> {
        let file = Superblock::file();
        let mut best: Option<(Superblock, Pair)> = None;
        let mut causes = Vec::new();
        for copy in 0..COPIES {
            match Superblock::read_copy(disk, copy) {
                Ok(found) if best.as_ref().is_none_or(|(b, _)| b.sequence < found.sequence) => {
                    best = Some((found, if copy < 2 { Pair::Low } else { Pair::High }));
                }
                Ok(_) => {}
                // Fail instead of using the other pair: its state may be older, and must not
                // replace the later one.
                Err(cause) if cause.kind == FaultKind::NewerFormat => {
                    return Err(cause.at(READING, file.to_string()));
                }
                Err(cause) => causes.push(format!("copy {copy}: {cause}")),
            }
        }
        best.ok_or_else(|| {
            // A missing permission must not look like the loss of the member's identity.
            let unreadable = disk.read(&file, 0, &mut [0]).err();
            if let Some(error) = unreadable.filter(|error| !crate::disk::shows_damage(error)) {
                return Fault::disk(READING, file.to_string(), error);
            }
            let what = "cannot find the state of this member";
            let cause = format!("no copy of the superblock is valid ({})", causes.join(", "));
            Fault::of(FaultKind::LostBirth, what, file.to_string(), cause)
        })
    }

    /// Reads the two copies of a pair, and returns the valid one with the higher sequence.
    pub(crate) fn read_pair(disk: &dyn Disk, pair: Pair) -> Option<Superblock> {
        let copies = pair.offsets().map(|offset| offset / STRIDE);
        let valid = copies.into_iter().filter_map(|copy| Superblock::read_copy(disk, copy).ok());
        valid.max_by_key(|superblock| superblock.sequence)
    }

    /// The files of this superblock's state, the manifest last. `read` reads a whole file of a
    /// given length.
    pub(crate) fn files(
        &self,
        read: impl FnOnce(&FileName, u64) -> io::Result<Vec<u8>>,
    ) -> Result<Vec<DataFile>, String> {
        let manifest = self.manifest.file(Kind::Manifest);
        let bytes = read(&manifest.name, manifest.len).map_err(|error| error.to_string())?;
        let (state, stated) = Manifest::decode(&bytes).map_err(|cause| cause.text)?;
        match stated == self.manifest.crc {
            true => Ok(state.files().chain([manifest]).collect()),
            false => Err(format!("{} is another manifest than it names", manifest.name)),
        }
    }

    pub(crate) fn read_copy(disk: &dyn Disk, copy: u64) -> Result<Superblock, Cause> {
        let read = read_bytes(disk, &Superblock::file(), copy * STRIDE, BLOCK);
        Superblock::decode(&read.map_err(|error| unreadable(&error, FaultKind::DamagedState))?)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(BLOCK);
        out.extend_from_slice(MAGIC);
        put_u32(&mut out, FORMAT);
        put_u32(&mut out, 0);
        put_u64(&mut out, self.sequence);
        put_u64(&mut out, self.identity.cluster.0);
        put_u64(&mut out, self.identity.member.0);
        put_mark(&mut out, &self.mark);
        put_position(&mut out, self.meta.at);
        put_u16(&mut out, self.meta.voters.len() as u16);
        put_u16(&mut out, self.meta.learners.len() as u16);
        for id in self.meta.voters.iter().chain(&self.meta.learners) {
            put_u64(&mut out, id.0);
        }
        self.manifest.put(&mut out);
        put_page(&mut out, self.root);
        put_position(&mut out, self.log_restart);
        put_u64(&mut out, self.birth);
        assert!(out.len() <= BLOCK, "at most {MEMBERS_MAX} members were let through");
        out.resize(BLOCK, 0);
        let crc = crc32fast::hash(&out);
        out[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Superblock, Cause> {
        let damaged = |cause: &str| FaultKind::DamagedState.because(cause);
        let mut reader = Reader::new(bytes);
        if reader.take(8) != Some(MAGIC) {
            return Err(damaged("it is empty or not a superblock"));
        }
        let mut covered = bytes.to_vec();
        covered[CRC_AT..CRC_AT + 4].fill(0);
        let format = reader.u32().unwrap_or(0);
        if reader.u32() != Some(crc32fast::hash(&covered)) {
            return Err(damaged("its checksum does not match"));
        }
        if !(1..=FORMAT).contains(&format) {
            let cause = format!("its format is {format}; this program reads up to {FORMAT}");
            return Err(FaultKind::NewerFormat.because(cause));
        }
        Superblock::fields(&mut reader).ok_or_else(|| damaged("its fields do not fit"))
    }

    fn fields(reader: &mut Reader<'_>) -> Option<Superblock> {
        let sequence = reader.u64()?;
        let cluster = ClusterId(reader.u64()?);
        let identity = EngineIdentity { cluster, member: MemberId(reader.u64()?) };
        let mark = take_mark(reader)?;
        let at = take_position(reader)?;
        let (voters, learners) = (reader.u16()?, reader.u16()?);
        let mut ids = |count: u16| -> Option<Vec<MemberId>> {
            (0..count).map(|_| reader.u64().map(MemberId)).collect()
        };
        let meta = SnapshotMeta { at, voters: ids(voters)?, learners: ids(learners)? };
        let manifest = FileRef::take(reader)?;
        let root = take_page(reader)?;
        let log_restart = take_position(reader)?;
        let birth = reader.u64()?; // zeros in format 1
        Some(Superblock { sequence, identity, mark, meta, manifest, root, log_restart, birth })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::Revision;

    use super::*;

    fn superblock(sequence: u64) -> Superblock {
        Superblock {
            sequence,
            identity: EngineIdentity { cluster: ClusterId(1), member: MemberId(2) },
            mark: Mark { applied: Position::new(9, 4), revision: Revision(7), ..Mark::EMPTY },
            meta: SnapshotMeta {
                at: Position::new(9, 4),
                voters: (1..=MEMBERS_MAX as u64).map(MemberId).collect(),
                learners: Vec::new(),
            },
            manifest: FileRef { id: 3, len: 4096, crc: 5 },
            root: PageRef { page: 6, crc: 7 },
            log_restart: Position::new(1, 1),
            birth: 8,
        }
    }

    #[test]
    fn a_superblock_round_trips_and_any_flipped_bit_is_noticed() {
        let good = superblock(12);
        let bytes = good.encode();
        assert_eq!(Superblock::decode(&bytes), Ok(good));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Superblock::decode(&bad).is_err(), "bit {bit}");
        }
        assert!(Superblock::decode(&bytes[..100]).is_err());
    }

    #[test]
    fn a_superblock_of_format_1_is_read_with_birth_zero() {
        let before = Superblock { birth: 0, ..superblock(12) };
        let mut bytes = before.encode();
        bytes[8] = 1;
        bytes[CRC_AT..CRC_AT + 4].fill(0);
        let crc = crc32fast::hash(&bytes);
        bytes[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Superblock::decode(&bytes), Ok(before));
    }
}
