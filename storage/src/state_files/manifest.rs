//! The manifest: the file that lists the files of a state.
//!
//! ```text
//! manifest   magic "HFMANIFS" | format u32 | files u32 | id u64 | cluster u64
//!            | mark: index u64, term u64, revision i64, compacted i64
//!            | root: page u64, crc32 u32 | pages: id u64, length u64, crc32 u32
//!            | per value file: id u64, length u64, footer crc32 u32
//!            | only in format 2: change files u32, per file: id u64, length u64, crc32 u32
//!            | zeros | crc32 u32        the length is a multiple of 4096
//! ```
//!
//! The manifest's crc covers everything before it. The crc of the pages and of changes covers their
//! whole file, and that of a value file covers its footer. So the manifest's crc identifies the
//! whole state. A manifest without change files has format 1.
//!
//! Left out: the superblock, which says which manifest is the current one.
//!
//! Worked example: a state has one value file and a page file. Its manifest is one block long,
//! and lists both with their lengths and checksums.

use holdfast_core::id::{ClusterId, Index, Position, Revision, Term};
use holdfast_core::store::{Cause, FaultKind, Mark};

use crate::data_files::{DataFile, Kind};
use crate::disk::BLOCK;
use crate::numbers::{Reader, put_i64, put_u32, put_u64};
use crate::tree::PageRef;
use crate::values::sealed::Sealed;

/// The largest manifest that is accepted. It has room for three million value files.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 64 << 20;

const MAGIC: &[u8; 8] = b"HFMANIFS";
const FORMAT_PAGES: u32 = 1;
const FORMAT_CHANGES: u32 = 2;

/// The files of a state, with their checksums.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) id: u64,
    pub(crate) cluster: ClusterId,
    pub(crate) mark: Mark,
    pub(crate) index: IndexFiles,
    pub(crate) value_files: Vec<FileRef>,
}

/// The files of a key tree: all pages of an earlier version, and the changes since, oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexFiles {
    pub(crate) root: PageRef,
    pub(crate) pages: FileRef,
    pub(crate) changes: Vec<FileRef>,
}

impl IndexFiles {
    /// The files, the page file last.
    pub(crate) fn files(&self) -> impl Iterator<Item = DataFile> + '_ {
        let changes = self.changes.iter().map(|file| file.file(Kind::Changes));
        changes.chain([self.pages.file(Kind::Pages)])
    }
}

/// A file, and the crc that identifies its content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileRef {
    pub(crate) id: u64,
    pub(crate) len: u64,
    pub(crate) crc: u32,
}

impl FileRef {
    pub(crate) fn of(value_file: &Sealed) -> FileRef {
        FileRef { id: value_file.footer.file_id, len: value_file.file.len, crc: value_file.crc }
    }

    pub(crate) fn file(self, kind: Kind) -> DataFile {
        DataFile::new(kind, self.id, self.len)
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        put_u64(out, self.id);
        put_u64(out, self.len);
        put_u32(out, self.crc);
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Option<FileRef> {
        Some(FileRef { id: reader.u64()?, len: reader.u64()?, crc: reader.u32()? })
    }
}

impl Manifest {
    /// Encodes the manifest. Also returns the reference to it that the superblock stores.
    pub(crate) fn encode(&self) -> (Vec<u8>, FileRef) {
        let mut out = Vec::with_capacity(BLOCK);
        out.extend_from_slice(MAGIC);
        let changes = &self.index.changes;
        put_u32(&mut out, if changes.is_empty() { FORMAT_PAGES } else { FORMAT_CHANGES });
        put_u32(&mut out, self.value_files.len() as u32);
        put_u64(&mut out, self.id);
        put_u64(&mut out, self.cluster.0);
        put_mark(&mut out, &self.mark);
        put_page(&mut out, self.index.root);
        self.index.pages.put(&mut out);
        self.value_files.iter().for_each(|value_file| value_file.put(&mut out));
        if !changes.is_empty() {
            put_u32(&mut out, changes.len() as u32);
            changes.iter().for_each(|file| file.put(&mut out));
        }
        out.resize((out.len() + 4).next_multiple_of(BLOCK) - 4, 0);
        let crc = crc32fast::hash(&out);
        put_u32(&mut out, crc);
        let len = out.len() as u64;
        (out, FileRef { id: self.id, len, crc })
    }

    /// Decodes a manifest. Also returns its crc.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Manifest, u32), Cause> {
        let damaged = |cause: &str| FaultKind::DamagedState.because(cause);
        let short = || damaged("it is too short");
        let (covered, stated) = bytes.split_last_chunk::<4>().ok_or_else(short)?;
        let mut reader = Reader::new(covered);
        if reader.take(8) != Some(MAGIC) {
            return Err(damaged("it is not a manifest"));
        }
        let crc = crc32fast::hash(covered);
        if crc != u32::from_le_bytes(*stated) {
            return Err(damaged("its checksum does not match"));
        }
        let format = reader.u32().ok_or_else(short)?;
        if !(FORMAT_PAGES..=FORMAT_CHANGES).contains(&format) {
            let cause = format!("its format is {format}; this program reads formats 1 and 2");
            return Err(FaultKind::NewerFormat.because(cause));
        }
        let manifest = Manifest::fields(&mut reader, format).ok_or_else(short)?;
        Ok((manifest, crc))
    }

    fn fields(reader: &mut Reader<'_>, format: u32) -> Option<Manifest> {
        let value_files = reader.u32()?;
        let (id, cluster) = (reader.u64()?, ClusterId(reader.u64()?));
        let mark = take_mark(reader)?;
        let root = take_page(reader)?;
        let pages = FileRef::take(reader)?;
        let value_files = (0..value_files).map(|_| FileRef::take(reader)).collect::<Option<_>>()?;
        let changes = if format == FORMAT_CHANGES { reader.u32()? } else { 0 };
        let changes = (0..changes).map(|_| FileRef::take(reader)).collect::<Option<_>>()?;
        let index = IndexFiles { root, pages, changes };
        Some(Manifest { id, cluster, mark, index, value_files })
    }

    /// All files of the state except the manifest itself, in the order in which they are sent.
    pub(crate) fn files(&self) -> impl Iterator<Item = DataFile> + '_ {
        self.value_files.iter().map(|file| file.file(Kind::Values)).chain(self.index.files())
    }
}

pub(crate) fn put_mark(out: &mut Vec<u8>, mark: &Mark) {
    put_position(out, mark.applied);
    put_i64(out, mark.revision.0);
    put_i64(out, mark.compacted.0);
}

pub(crate) fn take_mark(reader: &mut Reader<'_>) -> Option<Mark> {
    let applied = take_position(reader)?;
    let revision = Revision(reader.i64()?);
    Some(Mark { applied, revision, compacted: Revision(reader.i64()?) })
}

pub(crate) fn put_page(out: &mut Vec<u8>, page: PageRef) {
    put_u64(out, page.page);
    put_u32(out, page.crc);
}

pub(crate) fn take_page(reader: &mut Reader<'_>) -> Option<PageRef> {
    Some(PageRef { page: reader.u64()?, crc: reader.u32()? })
}

pub(crate) fn put_position(out: &mut Vec<u8>, at: Position) {
    put_u64(out, at.index.0);
    put_u64(out, at.term.0);
}

pub(crate) fn take_position(reader: &mut Reader<'_>) -> Option<Position> {
    let index = Index(reader.u64()?);
    Some(Position { index, term: Term(reader.u64()?) })
}
