//! The third part of the witness file (`wal/end`): the ids of the files that it was written for,
//! and how their member has stopped.
//!
//! A start compares these ids with the files that it finds, and so recognises a copy
//! ([`copy`](crate::wal::salvage::copy)). A release without this part writes zeros, which mean "unknown".
//!
//! Worked example: `cp -a` copies a directory. The witness in the copy names the inodes and birth times of
//! the original's witness and superblock.

use super::Witness;
use crate::disk::{Disk, FileId};
use crate::state_files::superblock::Superblock;
use crate::wal::batch::{Reader, Writer};

pub(super) const BYTES: usize = 56;
const FORMAT: u32 = 1;
const STOPPED: u64 = 1;
const COPY: u64 = 2;
const OUTDATED: u64 = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::wal) struct Origin {
    /// The number of writes of the file. It tells which of two copies is newer if both record the
    /// same batch.
    pub writes: u64,
    /// The file ids of the witness file and of the superblock, if they are known.
    pub files: Option<[FileId; 2]>,
    /// The member has shut down cleanly.
    pub is_stopped: bool,
    /// The member has started from a copy, and has had no leader since.
    pub is_copy: bool,
    /// The original of that copy may have gone on, and the revision has not been raised since.
    pub may_be_outdated: bool,
}

impl Origin {
    pub(crate) fn files_on(disk: &dyn Disk) -> Option<[FileId; 2]> {
        Some([disk.file_id(&Witness::file())?, disk.file_id(&Superblock::file())?])
    }

    /// Whether the ids of both files have changed. A repair, or restoring an older log, changes only one.
    pub(crate) fn is_moved(&self, found: Option<[FileId; 2]>) -> bool {
        let differ = |(noted, found): ([FileId; 2], [FileId; 2])| {
            noted.into_iter().zip(found).all(|(noted, found)| noted.differs(found))
        };
        self.files.zip(found).is_some_and(differ)
    }

    /// Whether the files that were `found` may be outdated. The copy of a stopped member has the same
    /// bytes as a directory that was only moved, so it does not count.
    pub(crate) fn are_outdated(&self, found: Option<[FileId; 2]>) -> bool {
        self.may_be_outdated || self.is_moved(found) && !self.is_stopped
    }

    /// Encodes this part. It includes `first`, the checksum of the first part, to bind the two together.
    pub(super) fn encode(&self, first: u32) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let mut writer = Writer { bytes: &mut bytes, at: 4 };
        writer.u32(FORMAT);
        writer.u64(self.writes);
        let flags =
            [(self.is_stopped, STOPPED), (self.is_copy, COPY), (self.may_be_outdated, OUTDATED)];
        writer.u64(flags.map(|(is_set, flag)| u64::from(is_set) * flag).iter().sum());
        for FileId { inode, born_ns } in self.files.into_iter().flatten() {
            writer.u64(inode);
            writer.u64(born_ns);
        }
        let crc = first ^ crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8], first: u32) -> Origin {
        let mut reader = Reader { bytes, at: 0 };
        if (reader.u32(), reader.u32()) != (first ^ crc32fast::hash(&bytes[4..]), FORMAT) {
            return Origin::default();
        }
        let (writes, flags) = (reader.u64(), reader.u64());
        let files = [(); 2].map(|()| FileId { inode: reader.u64(), born_ns: reader.u64() });
        let files = Some(files).filter(|files| files[0] != FileId { inode: 0, born_ns: 0 });
        let [is_stopped, is_copy, may_be_outdated] =
            [STOPPED, COPY, OUTDATED].map(|flag| flags & flag != 0);
        Origin { writes, files, is_stopped, is_copy, may_be_outdated }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(witness: (u64, u64), superblock: (u64, u64)) -> Option<[FileId; 2]> {
        Some([witness, superblock].map(|(inode, born_ns)| FileId { inode, born_ns }))
    }

    #[test]
    fn the_origin_is_valid_only_with_the_first_part_that_it_was_written_with() {
        let origin = Origin {
            writes: 7,
            files: files((1, 2), (3, 4)),
            is_stopped: true,
            is_copy: true,
            may_be_outdated: true,
        };
        assert_eq!(Origin::decode(&origin.encode(9), 9), origin);
        assert_eq!(Origin::decode(&origin.encode(9), 8), Origin::default());
        assert_eq!(
            Origin::decode(&[0; BYTES], 9),
            Origin::default(),
            "an earlier release wrote it"
        );
    }

    #[test]
    fn a_directory_counts_as_a_copy_only_if_both_file_ids_differ() {
        let origin = Origin { files: files((1, 10), (2, 20)), ..Origin::default() };
        for (found, is_moved) in [
            (files((1, 10), (2, 20)), false),
            (files((1, 11), (2, 21)), true),
            (files((3, 10), (4, 20)), false),
            (files((3, 0), (4, 0)), true),
            (files((1, 0), (2, 0)), false),
            (files((3, 11), (2, 20)), false),
            (None, false),
        ] {
            assert_eq!(origin.is_moved(found), is_moved, "{found:?}");
        }
        assert!(!Origin::default().is_moved(origin.files));
    }
}
