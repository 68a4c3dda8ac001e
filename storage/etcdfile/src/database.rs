//! Opens a database of etcd, and streams the records of its keys.

use holdfast_bolt::{Cursor, ReadAt, Reader};

use crate::error::Error;
use crate::record::{BUCKET, Record, RecordKey};
use crate::state::State;

pub struct Database<S> {
    reader: Reader<S>,
}

/// Reads records in the order of their revisions.
pub struct Records<'r, S> {
    cursor: Cursor<'r, S>,
}

impl<S: ReadAt> Database<S> {
    /// Opens a file. A checksum at its end is ignored.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, or has no bucket for keys.
    pub fn open(source: S) -> Result<Self, Error> {
        let reader = Reader::open(source)?;
        if reader.bucket(BUCKET.as_bytes())?.is_none() {
            return Err(Error::Foreign);
        }
        Ok(Self { reader })
    }

    /// The underlying bbolt file, for functions that are not specific to etcd, such as
    /// [`Reader::check`].
    pub fn reader(&self) -> &Reader<S> {
        &self.reader
    }

    pub fn state(&self) -> Result<State, Error> {
        State::read(&self.reader)
    }

    /// The index of the last log entry that was applied to the database.
    pub fn consistent_index(&self) -> Result<u64, Error> {
        State::consistent_index(&self.reader)
    }

    /// The records from revision `from` on. 0 means all records.
    pub fn records(&self, from: i64) -> Result<Records<'_, S>, Error> {
        let mut records = self.open_records()?;
        let (key, length) = RecordKey { main: from, sub: 0, deleted: false }.encode();
        records.cursor.seek(&key[..length])?;
        Ok(records)
    }

    /// The revision that the cluster had reached. It is 1 if no key was ever written.
    pub fn newest_revision(&self, state: &State) -> Result<i64, Error> {
        let mut records = self.open_records()?;
        records.cursor.seek_last()?;
        let last = records.next_record()?.map_or(1, |record| record.key.main);
        // Compacting may have removed the record of the newest revision, if that was a deletion.
        let compacted = state.scheduled_compaction.max(state.finished_compaction);
        Ok(last.max(1).max(compacted.unwrap_or(1)))
    }

    fn open_records(&self) -> Result<Records<'_, S>, Error> {
        let bucket = self.reader.bucket(BUCKET.as_bytes())?.ok_or(Error::Foreign)?;
        Ok(Records { cursor: bucket.cursor()? })
    }
}

impl<S: ReadAt> Records<'_, S> {
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, Error> {
        let Some((key, value)) = self.cursor.next_pair()? else { return Ok(None) };
        Ok(Some(Record { key: RecordKey::decode(key)?, value }))
    }
}
