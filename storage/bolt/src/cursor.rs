//! Reads the sorted entries of a bucket.
//!
//! The cursor holds the pages from the root of the tree to the current leaf, and nothing else.
//!
//! Law: every page lies within the range of keys that its parents give it. These ranges do not
//! overlap and no page is empty, so no damage can lead the cursor to a page twice.

use crate::error::{Error, Place};
use crate::page::Page;
use crate::reader::{Reader, Root, Visit, unnoticed};
use crate::source::ReadAt;

/// The most levels of a tree. No file has the 2^32 pages that a deeper tree needs.
const DEPTH_MAX: usize = 32;

/// A position in a bucket.
pub struct Cursor<'r, S> {
    reader: &'r Reader<S>,
    /// The pages from the root down. Never empty.
    path: Vec<Step>,
}

struct Step {
    page: Page,
    /// The next element to read or to descend into.
    next: usize,
}

pub type Pair<'c> = (&'c [u8], &'c [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry<'c> {
    Pair {
        /// Never empty.
        key: &'c [u8],
        /// May be empty.
        value: &'c [u8],
    },
    Bucket {
        /// Never empty.
        name: &'c [u8],
    },
}

impl<'r, S: ReadAt> Cursor<'r, S> {
    pub(crate) fn open(
        reader: &'r Reader<S>,
        root: Root,
        visit: &mut Visit<'_>,
    ) -> Result<Self, Error> {
        let page = match root {
            Root::Page { id, named_by } => reader.load(id, named_by, visit)?,
            Root::Inline(page) => page,
        };
        Ok(Self { reader, path: vec![Step { page, next: 0 }] })
    }

    /// Goes to the first entry whose key is not below `key`.
    ///
    /// # Errors
    /// The source cannot be read or is damaged. The cursor then has no certain position: seek
    /// again.
    pub fn seek(&mut self, key: &[u8]) -> Result<(), Error> {
        self.descend_from_root(|page| match page.is_leaf {
            true => page.partition(|found| found < key),
            false => page.partition(|found| found <= key).saturating_sub(1),
        })
    }

    /// Goes to the last entry.
    ///
    /// # Errors
    /// As [`Cursor::seek`].
    pub fn seek_last(&mut self) -> Result<(), Error> {
        self.descend_from_root(|page| page.count.saturating_sub(1))
    }

    /// Goes from the root to a leaf. `choose` returns the element to take in each page.
    fn descend_from_root(&mut self, choose: impl Fn(&Page) -> usize) -> Result<(), Error> {
        self.path.truncate(1);
        loop {
            let Step { page, next } = self.path.last_mut().expect("the root stays");
            *next = choose(page);
            if page.is_leaf {
                return Ok(());
            }
            self.descend(&mut unnoticed)?;
        }
    }

    /// The next entry, or `None` at the end of the bucket.
    ///
    /// # Errors
    /// The source cannot be read or is damaged. Another call tries the same again.
    pub fn next_entry(&mut self) -> Result<Option<Entry<'_>>, Error> {
        let Some((page, element)) = self.advance(&mut unnoticed)? else { return Ok(None) };
        let key = page.key(element);
        if page.is_bucket(element) {
            return Ok(Some(Entry::Bucket { name: key }));
        }
        Ok(Some(Entry::Pair { key, value: page.value(element) }))
    }

    /// The next key with its value, or `None` at the end of the bucket.
    ///
    /// # Errors
    /// As [`Cursor::next_entry`], and if the entry is a bucket. etcd has no nested buckets, so in
    /// its files that means damage.
    pub fn next_pair(&mut self) -> Result<Option<Pair<'_>>, Error> {
        let Some((page, element)) = self.advance(&mut unnoticed)? else { return Ok(None) };
        if page.is_bucket(element) {
            let why = format!("element {element} is a bucket, where only pairs are expected");
            return Err(page.place.damaged(why));
        }
        Ok(Some((page.key(element), page.value(element))))
    }

    pub(crate) fn find(&mut self, key: &[u8]) -> Result<Option<(&Page, usize)>, Error> {
        self.seek(key)?;
        Ok(self.advance(&mut unnoticed)?.filter(|(page, element)| page.key(*element) == key))
    }

    /// Moves to the next leaf element, and returns it.
    pub(crate) fn advance(
        &mut self,
        visit: &mut Visit<'_>,
    ) -> Result<Option<(&Page, usize)>, Error> {
        loop {
            let depth = self.path.len();
            let step = self.path.last().expect("the root stays");
            if step.next < step.page.count {
                if step.page.is_leaf {
                    break;
                }
                self.descend(visit)?;
            } else if depth == 1 {
                return Ok(None);
            } else {
                self.path.pop();
                self.path[depth - 2].next += 1;
            }
        }
        let step = self.path.last_mut().expect("the root stays");
        step.next += 1;
        Ok(Some((&step.page, step.next - 1)))
    }

    /// Loads the current child of the last page in the path.
    fn descend(&mut self, visit: &mut Visit<'_>) -> Result<(), Error> {
        let parent = self.path.last().expect("the root stays");
        let (id, named_by) = (parent.page.child(parent.next), parent.page.place);
        if self.path.iter().any(|step| step.page.place.page == id) {
            let why = format!("it refers to page {id}, which is above it in the same tree");
            return Err(named_by.damaged(why));
        }
        if self.path.len() == DEPTH_MAX {
            return Err(named_by.damaged(format!("its tree has more than {DEPTH_MAX} levels")));
        }
        let page = self.reader.load(id, named_by, visit)?;
        self.check_range(&page)?;
        self.path.push(Step { page, next: 0 });
        Ok(())
    }

    /// Checks that a child page's keys lie between the neighbouring keys of its ancestors.
    fn check_range(&self, page: &Page) -> Result<(), Error> {
        let Some(last) = page.count.checked_sub(1) else {
            return Err(page.place.damaged("it is empty, and not the only page of its tree"));
        };
        let parent = self.path.last().expect("the root stays");
        if page.key(0) < parent.page.key(parent.next) {
            return Err(outside(page.place, "first", "below", parent.page.place));
        }
        let after = self.path.iter().rev().find(|step| step.next + 1 < step.page.count);
        let Some(after) = after else { return Ok(()) };
        if page.key(last) >= after.page.key(after.next + 1) {
            return Err(outside(page.place, "last", "not below", after.page.place));
        }
        Ok(())
    }
}

fn outside(place: Place, which: &str, side: &str, parent: Place) -> Error {
    let Place { page, offset } = parent;
    let why = format!("its {which} key is {side} the key in page {page} at offset {offset}");
    place.damaged(why)
}
