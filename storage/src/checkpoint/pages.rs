//! Encodes the key tree as the bytes of a page file, piece by piece.
//!
//! Law: the crc covers exactly the returned bytes.
//!
//! Worked example: with pieces of 256 KiB, a tree of 100 pages gives pieces of 64 and 36 pages.

use crate::disk::{BLOCK, Buffer};
use crate::state_files::manifest::FileRef;
use crate::tree::{PageRef, PageWriter, Root};

pub(super) struct PageFile {
    writer: PageWriter,
    /// The page written last; at the end, this is the root.
    last: PageRef,
    crc: crc32fast::Hasher,
    piece_bytes: usize,
}

impl PageFile {
    pub(super) fn new(root: &Root, piece_bytes: usize) -> PageFile {
        let last = PageRef { page: 0, crc: 0 };
        let (writer, crc) = (root.page_writer(), crc32fast::Hasher::new());
        PageFile { writer, last, crc, piece_bytes }
    }

    /// Appends the next pages to `out`. Returns whether they are the last.
    pub(super) fn next(&mut self, out: &mut Buffer) -> bool {
        let mut page = [0; BLOCK];
        while out.len() < self.piece_bytes {
            let Some(at) = self.writer.next(&mut page) else { return true };
            self.last = at;
            self.crc.update(&page);
            out.extend(&page);
        }
        false
    }

    /// The references to the root and to the file.
    pub(super) fn finish(self, id: u64, len: u64) -> (PageRef, FileRef) {
        (self.last, FileRef { id, len, crc: self.crc.finalize() })
    }
}
