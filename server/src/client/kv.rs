//! Reads, puts, deletes and compactions.
//!
//! [`Get`], [`Put`] and [`Delete`] describe one operation, for a call of its own or for a
//! transaction.
//!
//! Worked example: `range(Get::new(Keys::prefix("jobs/")).limit(10))` lists the first ten jobs.

use bytes::Bytes;
use holdfast_client::{method, prefix_end};
use holdfast_core::id::{LeaseId, Revision};
use holdfast_net::proto::{etcdserverpb as pb, mvccpb};
use pb::range_request::{SortOrder, SortTarget};

use super::{Client, revision_of};
use crate::error::Error;

/// The smallest key. As the end of a range it means that there is no end.
const ZERO: Bytes = Bytes::from_static(&[0]);

impl Client {
    /// Reads one key. The read sees every write that was acknowledged before.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        Ok(self.range(Keys::from(key)).await?.entries.pop())
    }

    /// Reads some [`Keys`], or what a [`Get`] describes.
    pub async fn range(&self, get: impl Into<Get>) -> Result<Listing, Error> {
        let answer = self.timed().ask(&method::RANGE, &get.into().0).await;
        answer.map(Listing::of).map_err(Error::of_call)
    }

    /// Sets the value of a key. Returns the revision of the write.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Revision, Error> {
        Ok(self.put_with(Put::new(key, value)).await?.revision)
    }

    /// Sets the value of a key, with the options of a [`Put`].
    pub async fn put_with(&self, put: Put) -> Result<Written, Error> {
        self.timed().ask(&method::PUT, &put.0).await.map(Written::of).map_err(Error::of_call)
    }

    /// Deletes one key, some [`Keys`], or what a [`Delete`] describes.
    pub async fn delete(&self, delete: impl Into<Delete>) -> Result<Deleted, Error> {
        let answer = self.timed().ask(&method::DELETE_RANGE, &delete.into().0).await;
        answer.map(Deleted::of).map_err(Error::of_call)
    }

    /// Discards the history before `revision`. Reads and watches of earlier revisions then fail.
    pub async fn compact(&self, revision: Revision) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision: revision.0, physical: false };
        self.timed().ask(&method::COMPACT, &request).await.map(drop).map_err(Error::of_call)
    }
}

/// One key, or a range of keys. A string or bytes convert into the one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    pub(super) start: Bytes,
    /// Empty for one key.
    pub(super) end: Bytes,
}

impl Keys {
    /// All keys.
    pub fn all() -> Keys {
        Keys::starting_at("")
    }

    /// The keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Keys {
        Keys { end: prefix_end(prefix.as_ref()).into(), ..Keys::starting_at(prefix) }
    }

    /// The keys from `start` on.
    pub fn starting_at(start: impl AsRef<[u8]>) -> Keys {
        // No key is empty, and members refuse an empty start.
        Keys { start: copy(start).max(ZERO), end: ZERO }
    }

    /// The keys from `start` on that are below `end`.
    pub fn between(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Keys {
        match end.as_ref() {
            // The range is empty. etcd would read these two ends as "one key" and "no upper bound".
            [] | [0] => Keys::between([1], [1]),
            end => Keys { end: copy(end), ..Keys::starting_at(start) },
        }
    }
}

impl<K: AsRef<[u8]>> From<K> for Keys {
    fn from(key: K) -> Keys {
        Keys { start: copy(key), end: Bytes::new() }
    }
}

/// A key with its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The revision that has created the key.
    pub created: Revision,
    /// The revision of the key's last change.
    pub modified: Revision,
    /// The number of puts since the key was created, including the first.
    pub version: i64,
    /// The lease whose end deletes the key.
    pub lease: Option<LeaseId>,
}

impl Entry {
    pub(super) fn of(kv: mvccpb::KeyValue) -> Entry {
        Entry {
            key: kv.key,
            value: kv.value,
            created: Revision(kv.create_revision),
            modified: Revision(kv.mod_revision),
            version: kv.version,
            lease: (kv.lease != 0).then_some(LeaseId(kv.lease)),
        }
    }
}

/// A read with options. By default it returns all its keys in ascending order, with their values.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Get(pub(super) pb::RangeRequest);

/// What the entries of a read are sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortBy {
    /// [`Entry::key`]
    Key,
    /// [`Entry::value`]
    Value,
    /// [`Entry::created`]
    Created,
    /// [`Entry::modified`]
    Modified,
    /// [`Entry::version`]
    Version,
}

impl Get {
    /// Reads these keys.
    pub fn new(keys: impl Into<Keys>) -> Get {
        let Keys { start: key, end: range_end } = keys.into();
        Get(pb::RangeRequest { key, range_end, ..Default::default() })
    }

    /// Returns at most this many entries. With 0, the read only counts the keys.
    pub fn limit(mut self, entries: usize) -> Get {
        (self.0.limit, self.0.count_only) = (entries.try_into().unwrap_or(0), entries == 0);
        self
    }

    /// Reads the keys as they were at this revision.
    pub fn at(mut self, revision: Revision) -> Get {
        self.0.revision = revision.0;
        self
    }

    /// Sorts the entries by another field than the key.
    pub fn sort_by(mut self, field: SortBy) -> Get {
        self.0.set_sort_target(match field {
            SortBy::Key => SortTarget::Key,
            SortBy::Value => SortTarget::Value,
            SortBy::Created => SortTarget::Create,
            SortBy::Modified => SortTarget::Mod,
            SortBy::Version => SortTarget::Version,
        });
        if self.0.sort_order() == SortOrder::None {
            self.0.set_sort_order(SortOrder::Ascend);
        }
        self
    }

    /// Returns the largest entry first.
    pub fn descending(mut self) -> Get {
        self.0.set_sort_order(SortOrder::Descend);
        self
    }

    /// Leaves the values empty.
    pub fn keys_only(mut self) -> Get {
        self.0.keys_only = true;
        self
    }

    /// Reads the member's own state, which needs no quorum, but may lack the latest writes.
    pub fn serializable(mut self) -> Get {
        self.0.serializable = true;
        self
    }
}

impl<K: Into<Keys>> From<K> for Get {
    fn from(keys: K) -> Get {
        Get::new(keys)
    }
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The entries that were found.
    pub entries: Vec<Entry>,
    /// The number of keys in the range, including those beyond the limit.
    pub count: u64,
    /// The newest revision at the time of the read. A watch that starts after this revision misses
    /// no change. If the read used [`Get::at`], watch after the revision given there instead.
    pub revision: Revision,
}

impl Listing {
    pub(super) fn of(answer: pb::RangeResponse) -> Listing {
        Listing {
            entries: answer.kvs.into_iter().map(Entry::of).collect(),
            count: answer.count.unsigned_abs(),
            revision: revision_of(answer.header),
        }
    }
}

/// A put with options.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Put(pub(super) pb::PutRequest);

impl Put {
    /// Sets the value of a key.
    pub fn new(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Put {
        Put(pb::PutRequest { key: copy(key), value: copy(value), ..Default::default() })
    }

    /// Attaches the key to a lease, whose end deletes it.
    pub fn lease(mut self, lease: LeaseId) -> Put {
        self.0.lease = lease.0;
        self
    }

    /// Returns the entry that the put replaces.
    pub fn with_previous(mut self) -> Put {
        self.0.prev_kv = true;
        self
    }
}

/// The result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The revision of the put.
    pub revision: Revision,
    /// The replaced entry, if there was one and [`Put::with_previous`] has asked for it.
    pub previous: Option<Entry>,
}

impl Written {
    pub(super) fn of(answer: pb::PutResponse) -> Written {
        Written { revision: revision_of(answer.header), previous: answer.prev_kv.map(Entry::of) }
    }
}

/// A delete with options.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Delete(pub(super) pb::DeleteRangeRequest);

impl Delete {
    /// Deletes these keys.
    pub fn new(keys: impl Into<Keys>) -> Delete {
        let Keys { start: key, end: range_end } = keys.into();
        Delete(pb::DeleteRangeRequest { key, range_end, prev_kv: false })
    }

    /// Returns the deleted entries.
    pub fn with_previous(mut self) -> Delete {
        self.0.prev_kv = true;
        self
    }
}

impl<K: Into<Keys>> From<K> for Delete {
    fn from(keys: K) -> Delete {
        Delete::new(keys)
    }
}

/// The result of a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// The newest revision after the delete.
    pub revision: Revision,
    /// The number of deleted keys.
    pub count: u64,
    /// The deleted entries, if [`Delete::with_previous`] has asked for them.
    pub previous: Vec<Entry>,
}

impl Deleted {
    pub(super) fn of(answer: pb::DeleteRangeResponse) -> Deleted {
        Deleted {
            revision: revision_of(answer.header),
            count: answer.deleted.unsigned_abs(),
            previous: answer.prev_kvs.into_iter().map(Entry::of).collect(),
        }
    }
}

pub(super) fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}
