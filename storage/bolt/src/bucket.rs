//! Finds the buckets of a database, and the keys in them.

use crate::cursor::Cursor;
use crate::error::Error;
use crate::reader::{Reader, Root, unnoticed};
use crate::source::ReadAt;

/// A bucket: sorted key-value pairs, and nested buckets.
pub struct Bucket<'r, S> {
    reader: &'r Reader<S>,
    root: Root,
    sequence: u64,
}

impl<S: ReadAt> Reader<S> {
    /// The root bucket, which contains all others.
    pub fn root(&self) -> Bucket<'_, S> {
        let root = Root::Page { id: self.meta.root, named_by: self.chosen };
        Bucket { reader: self, root, sequence: self.meta.sequence }
    }

    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'_, S>>, Error> {
        self.root().bucket(name)
    }
}

impl<'r, S: ReadAt> Bucket<'r, S> {
    /// The number that bbolt keeps for users of the bucket. etcd does not use it.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Reads the bucket from its first key on.
    pub fn cursor(&self) -> Result<Cursor<'r, S>, Error> {
        Cursor::open(self.reader, self.root.clone(), &mut unnoticed)
    }

    /// The value of a key. `None` if the key does not exist or is the name of a bucket.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let mut cursor = self.cursor()?;
        let found = cursor.find(key)?.filter(|(page, element)| !page.is_bucket(*element));
        Ok(found.map(|(page, element)| page.value(element).to_vec()))
    }

    /// The bucket of that name within this one, if there is one.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Self>, Error> {
        let mut cursor = self.cursor()?;
        let found = cursor.find(name)?.filter(|(page, element)| page.is_bucket(*element));
        let Some((page, element)) = found else { return Ok(None) };
        let header = page.bucket(element);
        let root = Root::of(page, element)?;
        Ok(Some(Self { reader: self.reader, root, sequence: header.sequence }))
    }
}
