//! Reads the files of a state part by part, and verifies each part. The sender of a snapshot and the
//! scrubber read this way. The reads bypass the system's cache, because each byte is needed once.
//!
//! Laws:
//!  1. The bytes that a read returns have passed their checksums.
//!  2. The engine is told of all damage that a read finds.
//!
//! A change file and a manifest have only one checksum. So the first read takes the whole file.
//!
//! Worked example: the second MiB of a value file is wanted. The read includes the two blocks that
//! cross the ends of that range, verifies 65 blocks, and returns the MiB.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::store::Fault;

use crate::data_files::{DataFile, Kind};
use crate::disk::{BLOCK, shows_damage};
use crate::values::gaps::Finding;
use crate::values::sealed::{Sealed, Source};

/// A file of a state, with the checksum that identifies its content.
#[derive(Clone, Debug)]
pub(crate) enum StateFile {
    Values(Arc<Sealed>),
    /// Any other file, with the checksum that the manifest or the superblock has for it.
    Other(Arc<DataFile>, u32),
}

impl StateFile {
    pub(crate) fn file(&self) -> &Arc<DataFile> {
        match self {
            StateFile::Values(value_file) => &value_file.file,
            StateFile::Other(file, _) => file,
        }
    }
}

/// Whether `block` is a valid page: its checksum is right, and its page number matches `offset`.
pub(crate) fn is_page(block: &[u8], offset: u64) -> bool {
    let number = ((offset / BLOCK as u64) as u32).to_le_bytes();
    block[..4] == crc32fast::hash(&block[4..]).to_le_bytes() && block[4..8] == number
}

pub(crate) struct CheckedReader {
    file: StateFile,
    source: Source,
    /// The content of a file that is read as a whole.
    whole: Option<Bytes>,
    /// The checksum of a page file up to an offset, while it is read from front to back.
    pages: (u64, crc32fast::Hasher),
}

impl CheckedReader {
    pub(crate) fn new(file: StateFile, source: Source) -> CheckedReader {
        CheckedReader { file, source, whole: None, pages: Default::default() }
    }

    /// Reads whole blocks of the disk. `part` must lie within the file.
    pub(crate) fn read(&mut self, part: Range<u64>) -> Result<Bytes, Fault> {
        let (file, crc) = match self.file.clone() {
            StateFile::Values(value_file) => {
                let read = |offset, len| self.bytes(offset, len);
                return value_file.read_checked(&self.source, part, &read);
            }
            StateFile::Other(file, crc) => (file, crc),
        };
        match Kind::parse(file.name.name()) {
            Some((Kind::Pages, _)) => self.read_pages(part, file.len, crc),
            Some((Kind::Manifest, _)) => self.read_whole(part, file.len, 4, crc),
            _ => self.read_whole(part, file.len, 0, crc),
        }
    }

    fn damaged(&self, offset: u64, cause: impl std::fmt::Display) -> Fault {
        let name = &self.file.file().name;
        let fault = Fault::damage(format!("{name} at offset {offset}"), cause.to_string());
        self.source.findings.push(Finding::File(name.clone(), fault.clone()));
        fault
    }

    fn unreadable(&self, offset: u64, error: &io::Error) -> Fault {
        match shows_damage(error) {
            true => self.damaged(offset, error),
            false => Fault::disk("cannot read a file", self.file.file().name.to_string(), error),
        }
    }

    fn bytes(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let (disk, name, mut bytes) = (&self.source.disk, &self.file.file().name, vec![0; len]);
        disk.read_medium(name, offset, &mut bytes)?;
        Ok(bytes.into())
    }

    fn read_pages(&mut self, part: Range<u64>, len: u64, crc: u32) -> Result<Bytes, Fault> {
        let bytes = self.bytes(part.start, (part.end - part.start) as usize);
        let bytes = bytes.map_err(|error| self.unreadable(part.start, &error))?;
        for (offset, page) in part.clone().step_by(BLOCK).zip(bytes.chunks(BLOCK)) {
            if !is_page(page, offset) {
                return Err(self.damaged(offset, "the page's checksum or number does not match"));
            }
        }
        if self.pages.0 == part.start {
            self.pages.0 = part.end;
            self.pages.1.update(&bytes);
            if part.end == len && self.pages.1.clone().finalize() != crc {
                return Err(self.damaged(0, "the checksum of the pages does not match"));
            }
        }
        Ok(bytes)
    }

    /// Reads and verifies the whole file, and returns `part`. The checksum covers all but the last
    /// `uncovered` bytes, which hold a copy of it.
    fn read_whole(
        &mut self,
        part: Range<u64>,
        len: u64,
        uncovered: usize,
        crc: u32,
    ) -> Result<Bytes, Fault> {
        let whole = match self.whole.take() {
            Some(whole) => whole,
            None => {
                let whole =
                    self.bytes(0, len as usize).map_err(|error| self.unreadable(0, &error))?;
                let (covered, stated) = whole.split_at(whole.len() - uncovered);
                if crc32fast::hash(covered) != crc || !crc.to_le_bytes().starts_with(stated) {
                    return Err(self.damaged(0, "the file's checksum does not match"));
                }
                whole
            }
        };
        Ok(self.whole.insert(whole).slice(part.start as usize..part.end as usize))
    }
}
