//! Loads what is left of a damaged key index, and makes the missing rows from the records.
//!
//! Each page has a checksum of its own. So a damaged leaf costs only the keys between its neighbours.
//! A change file has one checksum, and may have changed any key.
//!
//! A key's row is rebuilt from its newest record. That row is wrong if a later record is gone,
//! either through damage or because it was a deletion that a compaction has removed.
//!
//! Law: a row that the index does not confirm is doubtful, unless all later records are there.
//!
//! Worked example: the leaf with `b` and `c` is damaged, and the store was compacted at r10. The newest
//! records are `b` at r4 and `c` at r12. `c` is certain. `b` may have been deleted at r7.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::RevSub;
use holdfast_core::store::{Fault, Record, Row};

use super::{CHECKING, damage, damaged, is_missing, missing, unless_newer};
use crate::data_files::{DataFile, Kind};
use crate::disk::{BLOCK, Disk, FileName, read_bytes};
use crate::numbers::Reader;
use crate::state_files::changes::{self, FILE_BYTES_MAX};
use crate::state_files::load::load_tree;
use crate::state_files::manifest::{FileRef, IndexFiles};
use crate::state_files::superblock::Superblock;
use crate::tree::row::{self, KEYS, TreeKey};
use crate::tree::{PageRef, Tree};
use crate::values::Values;

/// The key tree, as far as it is known.
pub(super) struct Rows {
    pub(super) tree: Tree,
    /// The key ranges whose pages are lost, in descending order. `None` is the end of the key space.
    unknown: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Set if a change file is lost: the tree is complete up to this revision, and may lack later changes.
    outdated_after: Option<RevSub>,
}

impl Rows {
    pub(super) fn load(
        disk: &dyn Disk,
        files: &IndexFiles,
        findings: &mut Vec<Fault>,
    ) -> Result<Rows, Fault> {
        let fault = match unless_newer(load_tree(disk, files, 1 << 20))? {
            Ok(tree) => return Ok(Rows { tree, unknown: Vec::new(), outdated_after: None }),
            Err(fault) => fault,
        };
        let (known, file) = (findings.len(), files.pages.file(Kind::Pages));
        let mut rows = Pages { disk, file }.rows(files.root, findings);
        for file in &files.changes {
            if let Err(fault) = rows.apply(disk, *file) {
                rows.outdated_after
                    .get_or_insert_with(|| newest_row(&rows.tree).unwrap_or_default());
                findings.push(fault);
            }
        }
        findings.extend((findings.len() == known).then_some(fault));
        Ok(rows)
    }

    /// Loads only the page file. Without a manifest, it is unknown which change files follow it.
    pub(super) fn without_manifest(
        disk: &dyn Disk,
        files: &[(FileName, u64)],
        superblock: Option<&Superblock>,
    ) -> Rows {
        let found = superblock.and_then(|one| Some((page_file(disk, files, one.root)?, one.root)));
        let Some((file, root)) = found else { return Rows::none() };
        let rows = Pages { disk, file }.rows(root, &mut Vec::new());
        Rows { outdated_after: Some(newest_row(&rows.tree).unwrap_or_default()), ..rows }
    }

    fn none() -> Rows {
        Rows { tree: Tree::new(), unknown: vec![(Vec::new(), None)], outdated_after: None }
    }

    /// Whether the tables besides the key index are complete and up to date.
    pub(super) fn has_tables(&self) -> bool {
        let is_of_keys = |end: &Option<Vec<u8>>| end.as_ref().is_some_and(|end| end[0] == KEYS);
        self.outdated_after.is_none() && self.unknown.iter().all(|(_, end)| is_of_keys(end))
    }

    pub(super) fn lacks_keys(&self) -> bool {
        let is_of_keys = |start: &[u8]| start.first().is_none_or(|table| *table == KEYS);
        self.outdated_after.is_some() || self.unknown.iter().any(|(start, _)| is_of_keys(start))
    }

    /// Rebuilds the missing rows. All records from `complete_from` on exist. Returns the keys whose
    /// rows may be outdated.
    pub(super) fn complete(
        &mut self,
        values: &Values,
        complete_from: RevSub,
    ) -> Result<BTreeSet<Bytes>, Fault> {
        let mut doubtful = BTreeSet::new();
        if !self.lacks_keys() {
            return Ok(doubtful);
        }
        values.scan(RevSub::default(), &mut |record| {
            match self.take(record) {
                Some(key) if record.tombstone || record.at >= complete_from => {
                    doubtful.remove(key);
                }
                Some(key) => drop(doubtful.insert(Bytes::copy_from_slice(key))),
                None => {}
            }
            ControlFlow::Continue(())
        })?;
        if self.outdated_after.is_some_and(|after| after < complete_from) {
            scan_keys(&self.tree, &mut |key, row| {
                if !row.is_tombstone() && row.modified < complete_from {
                    doubtful.insert(Bytes::copy_from_slice(key));
                }
            });
        }
        Ok(doubtful)
    }

    /// Rebuilds a key's row from a record, unless the tree is already up to date. Returns the key
    /// if its row was written.
    fn take<'r>(&mut self, record: &'r Record) -> Option<&'r [u8]> {
        let pair = KeyValue::decode(&record.kv).filter(|pair| !pair.key.is_empty())?;
        let key = TreeKey::new(KEYS, pair.key);
        let known = self.tree.get(&key).map(|bytes| row::decode(&bytes));
        let is_news = match known {
            Some(known) => known.modified < record.at,
            None => self.is_unknown(&key) || self.outdated_after.is_some_and(|at| at < record.at),
        };
        if !is_news {
            return None;
        }
        let (created, value_len) = (pair.create_revision, pair.value.len() as u32);
        let (modified, version, lease) = (record.at, pair.version, pair.lease);
        let row = match record.tombstone {
            true => Row::tombstone(modified),
            false => Row { modified, created, version, lease, value_len },
        };
        let mut bytes = Vec::new();
        row::encode(&row, &mut bytes);
        self.tree.insert(&key, &bytes, !row.is_tombstone());
        Some(pair.key)
    }

    fn is_unknown(&self, key: &[u8]) -> bool {
        let nth = self.unknown.partition_point(|(start, _)| key <= &start[..]);
        self.unknown.get(nth).is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < &end[..]))
    }

    fn apply(&mut self, disk: &dyn Disk, file: FileRef) -> Result<(), Fault> {
        let name = Kind::Changes.file(file.id);
        if is_missing(disk, &name) {
            return Err(missing(&name));
        }
        let read = read_bytes(disk, &name, 0, file.len.min(FILE_BYTES_MAX) as usize);
        let bytes = read.map_err(|error| damaged(&name, error))?;
        if crc32fast::hash(&bytes) != file.crc {
            return Err(damaged(&name, "the checksum of the whole file does not match"));
        }
        changes::apply(&bytes, &mut self.tree).map_err(|cause| cause.at(CHECKING, name.to_string()))
    }
}

/// The highest modification revision among the rows of all keys.
pub(super) fn newest_row(tree: &Tree) -> Option<RevSub> {
    let mut newest = None;
    scan_keys(tree, &mut |_, row| newest = newest.max(Some(row.modified)));
    newest
}

fn scan_keys(tree: &Tree, visit: &mut dyn FnMut(&[u8], Row)) {
    tree.scan(&[KEYS], Some(&TreeKey::end_of(KEYS)), &mut |key, value| {
        visit(&key[1..], row::decode(value));
        ControlFlow::Continue(())
    });
}

pub(super) fn page_file(
    disk: &dyn Disk,
    files: &[(FileName, u64)],
    root: PageRef,
) -> Option<DataFile> {
    let number = u32::try_from(root.page).ok()?;
    Kind::Pages.among(files).find(|file| {
        Pages { disk, file: file.clone() }.read(number).is_some_and(|page| page.crc == root.crc)
    })
}

/// Reads the pages of a file one by one. FORMAT.md defines their bytes.
struct Pages<'a> {
    disk: &'a dyn Disk,
    file: DataFile,
}

/// A page that passes its own checksum.
struct Page {
    bytes: Vec<u8>,
    crc: u32,
    kind: u8,
    level: u8,
    /// The number of entries, or the bytes of data in an overflow page.
    count: usize,
}

const HEADER: usize = 40;
const LEAF: u8 = 1;
const BRANCH: u8 = 2;
const LONG_KEY: u8 = 2;
const LONG_VALUE: u8 = 4;
const WIDE_LENGTHS: u8 = 8;

impl Pages<'_> {
    /// The rows of all intact leaves. The file is read backwards, because parents are stored after
    /// their children.
    fn rows(&self, root: PageRef, findings: &mut Vec<Fault>) -> Rows {
        if is_missing(self.disk, &self.file.name) {
            findings.push(missing(&self.file.name));
            return Rows::none();
        }
        let last = root.page.min(self.file.len / BLOCK as u64) as u32;
        if self.read(last).is_some_and(|page| page.crc != root.crc) {
            findings.push(damage(&self.file.name, 0, "the pages are those of another state"));
            return Rows::none();
        }
        let mut rows = Rows { unknown: Vec::new(), ..Rows::none() };
        // The checksum of each page that a parent refers to, and whether the page is a leaf.
        let mut expected = BTreeMap::from([(last, (root.crc, false))]);
        let (mut above, mut is_open, mut damaged) = (None, false, Vec::<(u32, u32)>::new());
        for number in (0..=last).rev() {
            let reference = expected.remove(&number);
            let is_own = |page: &Page| reference.is_none_or(|(crc, _)| crc == page.crc);
            let Some(page) = self.read(number).filter(is_own) else {
                is_open |= reference.is_none_or(|(_, is_leaf)| is_leaf);
                match damaged.last_mut().filter(|(first, _)| *first == number + 1) {
                    Some(run) => *run = (number, run.1 + 1),
                    None => damaged.push((number, 1)),
                }
                continue;
            };
            for nth in (0..page.count).rev().filter(|_| [LEAF, BRANCH].contains(&page.kind)) {
                match self.entry(&page, nth) {
                    Some((_, child)) if page.kind == BRANCH => {
                        let mut child = Reader::new(&child);
                        let child = child.u32().zip(child.u32());
                        expected.extend(child.map(|(at, crc)| (at, (crc, page.level == 1))));
                    }
                    Some((key, value)) if row::is_valid(&key, &value) => {
                        if std::mem::take(&mut is_open) {
                            rows.unknown.push((key.clone(), above.take()));
                        }
                        rows.tree.insert(&key, &value, row::is_live(&key, &value));
                        above = Some(key);
                    }
                    _ => is_open |= page.kind == LEAF,
                }
            }
        }
        if is_open || above.is_none() {
            rows.unknown.push((Vec::new(), above));
        }
        findings.extend(damaged.into_iter().rev().map(|(first, count)| {
            let cause = format!("pages that are damaged or cannot be read: {count}");
            damage(&self.file.name, u64::from(first) * BLOCK as u64, cause)
        }));
        rows
    }

    fn read(&self, number: u32) -> Option<Page> {
        let offset = u64::from(number) * BLOCK as u64;
        let bytes = read_bytes(self.disk, &self.file.name, offset, BLOCK).ok()?;
        let mut header = Reader::new(&bytes);
        let (crc, own_number) = (header.u32()?, header.u32()?);
        let (kind, level, count) = (header.u8()?, header.u8()?, usize::from(header.u16()?));
        let is_whole = own_number == number && crc == crc32fast::hash(&bytes[4..]);
        is_whole.then_some(Page { bytes, crc, kind, level, count })
    }

    fn entry(&self, page: &Page, nth: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        let prefix_len = usize::from(Reader::new(&page.bytes[12..]).u16()?);
        let mut slots = Reader::new(&page.bytes[HEADER..]);
        let prefix = slots.take(prefix_len)?;
        slots.take(6 * nth)?;
        let (head, offset) = (slots.take(4)?, usize::from(slots.u16()?));
        let mut entry = Reader::new(page.bytes.get(offset..)?);
        let flags = entry.u8()?;
        let mut length = || match flags & WIDE_LENGTHS {
            0 => entry.u8().map(usize::from),
            _ => entry.u16().map(usize::from),
        };
        let (suffix_len, value_len) = (length()?, length()?);
        let rest = entry.take(suffix_len.saturating_sub(4))?;
        let mut key = [prefix, &head[..suffix_len.min(4)], rest].concat();
        let value = entry.take(value_len)?;
        if flags & LONG_KEY != 0 && page.kind == LEAF {
            key.extend(self.chain(entry.take(12)?)?);
        }
        Some((key, if flags & LONG_VALUE != 0 { self.chain(value)? } else { value.to_vec() }))
    }

    /// Reads a chain of overflow pages. `reference` has its first page and its length.
    fn chain(&self, reference: &[u8]) -> Option<Vec<u8>> {
        let mut reference = Reader::new(reference);
        let (mut number, mut crc, len) = (reference.u32()?, reference.u32()?, reference.u32()?);
        let mut bytes = Vec::new();
        loop {
            let page = self.read(number).filter(|page| page.crc == crc)?;
            bytes.extend_from_slice(page.bytes.get(HEADER..HEADER + page.count)?);
            if bytes.len() >= len as usize {
                return (bytes.len() == len as usize).then_some(bytes);
            }
            let mut next = Reader::new(&page.bytes[16..]);
            (number, crc) = (next.u32().filter(|next| *next < number)?, next.u32()?);
        }
    }
}
