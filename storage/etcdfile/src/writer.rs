//! Writes a database that etcd 3.5 to 3.7 can open, as a stream.
//!
//! The records of keys are given twice, in the order of their revisions: first to a [`Plan`], then
//! to a [`Writer`]. The other buckets come from the [`State`].

use std::collections::BTreeMap;
use std::io::Write;

use holdfast_bolt::WriteError;

use crate::record::{BUCKET, RecordKey};
use crate::state::{Rows, State};

/// The first pass over the records, which computes the layout of the file.
pub struct Plan {
    plan: holdfast_bolt::Plan,
    rows: Rows,
}

pub struct Layout {
    layout: holdfast_bolt::Layout,
    rows: Rows,
}

/// The second pass, which writes the records.
pub struct Writer<W> {
    writer: holdfast_bolt::Writer<W>,
    rows: Rows,
}

impl Plan {
    /// Begins a file with this state.
    ///
    /// # Errors
    /// A row of the state is too large.
    pub fn new(state: &State) -> Result<Self, WriteError> {
        let (mut plan, rows) = (holdfast_bolt::Plan::new(), state.rows());
        for (bucket, rows) in rows.range::<&str, _>(..BUCKET) {
            plan_rows(&mut plan, bucket, rows)?;
        }
        plan.bucket(BUCKET.as_bytes(), 0)?;
        Ok(Self { plan, rows })
    }

    /// Adds a record whose value has this many bytes.
    ///
    /// # Errors
    /// The record is too large, or its key is not greater than the previous record's.
    pub fn record(&mut self, key: RecordKey, value_bytes: usize) -> Result<(), WriteError> {
        let (key, length) = key.encode();
        self.plan.pair(&key[..length], value_bytes)
    }

    /// Ends the first pass.
    ///
    /// # Errors
    /// A row of the state is too large.
    pub fn finish(self) -> Result<Layout, WriteError> {
        let Self { mut plan, rows } = self;
        for (bucket, rows) in rows.range::<&str, _>(BUCKET..) {
            plan_rows(&mut plan, bucket, rows)?;
        }
        Ok(Layout { layout: plan.finish(), rows })
    }
}

fn plan_rows(
    plan: &mut holdfast_bolt::Plan,
    bucket: &str,
    rows: &BTreeMap<Vec<u8>, Vec<u8>>,
) -> Result<(), WriteError> {
    plan.bucket(bucket.as_bytes(), 0)?;
    rows.iter().try_for_each(|(key, value)| plan.pair(key, value.len()))
}

impl Layout {
    /// Length of the file in bytes, without a checksum at its end.
    pub fn file_bytes(&self) -> u64 {
        self.layout.file_bytes()
    }
}

impl<W: Write> Writer<W> {
    /// Writes everything that comes before the records.
    pub fn new(layout: Layout, sink: W) -> Result<Self, WriteError> {
        let Layout { layout, rows } = layout;
        let mut writer = Self { writer: holdfast_bolt::Writer::new(layout, sink)?, rows };
        let rows = writer.rows.split_off(BUCKET);
        writer.write_rows()?;
        writer.rows = rows;
        writer.writer.bucket(BUCKET.as_bytes())?;
        Ok(writer)
    }

    /// Writes the next record. Its value is an encoded [`KeyValue`](crate::KeyValue).
    ///
    /// # Errors
    /// The record differs from the plan, or writing to the sink fails.
    pub fn record(&mut self, key: RecordKey, value: &[u8]) -> Result<(), WriteError> {
        let (key, length) = key.encode();
        self.writer.pair(&key[..length], value)
    }

    pub fn sink_mut(&mut self) -> &mut W {
        self.writer.sink_mut()
    }

    /// Writes everything that comes after the records. The file is valid only after this call.
    ///
    /// # Errors
    /// More records were planned, or writing to the sink fails.
    pub fn finish(mut self) -> Result<W, WriteError> {
        self.write_rows()?;
        self.writer.finish()
    }

    fn write_rows(&mut self) -> Result<(), WriteError> {
        for (bucket, rows) in &self.rows {
            self.writer.bucket(bucket.as_bytes())?;
            for (key, value) in rows {
                self.writer.pair(key, value)?;
            }
        }
        Ok(())
    }
}
