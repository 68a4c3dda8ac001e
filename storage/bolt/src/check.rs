//! Checks a whole database: reads all pages in use, and compares them with the list of free pages.
//!
//! It finds the same faults as `bbolt check`. It stops at the first error, and reads no page twice,
//! so it takes no longer than reading the file, whatever the damage.

use crate::cursor::Cursor;
use crate::error::{Error, Place};
use crate::format::{FREELIST, HEADER, NO_FREELIST, u64_at};
use crate::reader::{Reader, Root};
use crate::source::ReadAt;

/// Bytes of the list of free pages that are read at once.
const LIST_BYTES: usize = 64 << 10;

/// The content of a database without faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of buckets, without the root bucket.
    pub buckets: u64,
    pub pairs: u64,
    /// Bytes of all keys and values.
    pub pair_bytes: u64,
    /// Pages in use, meta pages included.
    pub pages_used: u64,
    pub pages_free: u64,
}

impl<S: ReadAt> Reader<S> {
    /// Reads everything. Each page must be reached once or be free, and all pages must be sound.
    ///
    /// Uses 3 bits of memory for each page of the file.
    ///
    /// # Errors
    /// The first fault that it finds.
    pub fn check(&self) -> Result<Summary, Error> {
        let mut check = Check::new(self);
        check.read_free()?;
        check.walk()?;
        check.finish()
    }
}

struct Check<'r, S> {
    reader: &'r Reader<S>,
    used: Pages,
    free: Pages,
    /// Pages that a bucket names as its root.
    roots: Pages,
    summary: Summary,
}

impl<'r, S: ReadAt> Check<'r, S> {
    fn new(reader: &'r Reader<S>) -> Self {
        let in_file = reader.size / u64::from(reader.meta.page_size);
        // Both meta pages count, even if the file ends within them.
        let pages = in_file.min(reader.meta.pages).max(2);
        let mut used = Pages::new(pages);
        used.insert(0);
        used.insert(1);
        let (free, roots) = (Pages::new(pages), Pages::new(pages));
        Self { reader, used, free, roots, summary: Summary::default() }
    }

    /// Reads the list of free pages, if it is stored.
    fn read_free(&mut self) -> Result<(), Error> {
        let (reader, id) = (self.reader, self.reader.meta.freelist);
        if id == NO_FREELIST {
            return Ok(());
        }
        let (place, header, first) = reader.first_part(id, reader.chosen)?;
        if header.kind != FREELIST {
            let why = format!("it is of kind {:#x}, not a list of free pages", header.kind);
            return Err(place.damaged(why));
        }
        let length = reader.length(place, header)?;
        reach(&mut self.used, place, 1 + u64::from(header.overflow))?;
        // A list that is too long for the count in the header begins with its length.
        let long = header.count == u16::MAX;
        let mut from = HEADER as u64 + if long { 8 } else { 0 };
        let count = if long { u64_at(&first, HEADER) } else { u64::from(header.count) };
        if count > (length - from) / 8 {
            return Err(place.damaged(format!("it claims to list {count} pages in {length} bytes")));
        }
        let end = from + count * 8;
        let mut part = vec![0; LIST_BYTES];
        while from < end {
            let bytes = (end - from).min(LIST_BYTES as u64);
            let part = &mut part[..bytes as usize];
            reader.fill(part, place.offset + from)?;
            for id in part.as_chunks().0 {
                self.add_free(place, u64::from_le_bytes(*id))?;
            }
            from += bytes;
        }
        Ok(())
    }

    fn add_free(&mut self, list: Place, id: u64) -> Result<(), Error> {
        if id < 2 || id >= self.reader.meta.pages {
            return Err(list.damaged(format!("it lists page {id} as free, which does not exist")));
        }
        // The file may be truncated before its last free pages. The set does not track those.
        if id < self.free.len && !self.free.insert(id) {
            return Err(list.damaged(format!("it lists page {id} twice")));
        }
        self.summary.pages_free += 1;
        Ok(())
    }

    /// Reads the trees of all buckets.
    fn walk(&mut self) -> Result<(), Error> {
        let root = self.reader.meta.root;
        let mut waiting = vec![(root, self.reader.chosen.page)];
        while let Some((id, named_by)) = waiting.pop() {
            let root = Root::Page { id, named_by: self.reader.place(named_by) };
            let used = &mut self.used;
            let mut visit = |place, pages| reach(used, place, pages);
            let mut cursor = Cursor::open(self.reader, root, &mut visit)?;
            while let Some((page, element)) = cursor.advance(&mut visit)? {
                if !page.is_bucket(element) {
                    self.summary.pairs += 1;
                    self.summary.pair_bytes += page.pair_bytes(element);
                    continue;
                }
                self.summary.buckets += 1;
                match Root::of(page, element)? {
                    Root::Page { id, .. } => {
                        // Without this check, a page that names the same root many times would fill
                        // the memory.
                        if id >= self.roots.len || !self.roots.insert(id) {
                            let why = format!("it refers to page {id}, which is missing or in use");
                            return Err(page.place.damaged(why));
                        }
                        waiting.push((id, page.place.page));
                    }
                    Root::Inline(inline) => {
                        self.summary.pairs += inline.count as u64;
                        let bytes = (0..inline.count).map(|element| inline.pair_bytes(element));
                        self.summary.pair_bytes += bytes.sum::<u64>();
                    }
                }
            }
        }
        Ok(())
    }

    /// Looks for pages that are neither in use nor listed as free. If no list is stored, all pages
    /// that are not in use are free.
    fn finish(mut self) -> Result<Summary, Error> {
        for id in 0..self.used.len {
            if self.used.contains(id) {
                if self.free.contains(id) {
                    return Err(self.reader.place(id).damaged("it is in use, and listed as free"));
                }
                self.summary.pages_used += 1;
            } else if self.reader.meta.freelist == NO_FREELIST {
                self.summary.pages_free += 1;
            } else if !self.free.contains(id) {
                let why = "nothing refers to it, and it is not listed as free";
                return Err(self.reader.place(id).damaged(why));
            }
        }
        Ok(self.summary)
    }
}

/// Marks a page and its overflow as used.
fn reach(used: &mut Pages, place: Place, pages: u64) -> Result<(), Error> {
    match (place.page..place.page + pages).find(|id| !used.insert(*id)) {
        Some(page) => Err(place.damaged(format!("page {page} is in use at two places"))),
        None => Ok(()),
    }
}

/// A set of page ids, with a bit for each.
struct Pages {
    bits: Vec<u64>,
    len: u64,
}

impl Pages {
    fn new(len: u64) -> Self {
        Self { bits: vec![0; len.div_ceil(64) as usize], len }
    }

    fn contains(&self, id: u64) -> bool {
        self.bits[(id / 64) as usize] >> (id % 64) & 1 == 1
    }

    /// Adds a page. Returns false if it was already in the set.
    fn insert(&mut self, id: u64) -> bool {
        let (word, bit) = (&mut self.bits[(id / 64) as usize], 1 << (id % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }
}
