//! The checksum at the end of a snapshot.
//!
//! `etcdctl snapshot save` writes the database as it receives it, and then the SHA-256 of all that,
//! in 32 bytes. The length of a database is a multiple of 512, so the length of the file tells
//! whether it has a checksum. A copy of etcd's own file has none.
//!
//! AWS-LC computes the checksum. It has vector code for processors without SHA instructions.

use std::io::{self, Write};

use aws_lc_rs::digest::{Context, SHA256};
use holdfast_bolt::ReadAt;

use crate::error::Error;

const SUM_BYTES: u64 = 32;

/// Bytes that are read at once.
const PART: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sum {
    Right,
    Missing,
}

/// The size of the database in a file of `file_bytes`: everything but the checksum, if there is one.
#[must_use]
pub fn database_bytes(file_bytes: u64) -> u64 {
    if file_bytes % 512 == SUM_BYTES { file_bytes - SUM_BYTES } else { file_bytes }
}

/// Reads a whole snapshot and compares its checksum.
///
/// # Errors
/// The file cannot be read, or the checksum is wrong.
pub fn check_sum(source: &(impl ReadAt + ?Sized)) -> Result<Sum, Error> {
    let read_error = |offset| move |cause| holdfast_bolt::Error::Read { offset, cause };
    let size = source.size().map_err(read_error(0))?;
    let end = database_bytes(size);
    if end == size {
        return Ok(Sum::Missing);
    }
    let mut sum = Context::new(&SHA256);
    let mut part = vec![0; end.min(PART) as usize];
    let mut offset = 0;
    while offset < end {
        let part = &mut part[..(end - offset).min(PART) as usize];
        source.fill(part, offset).map_err(read_error(offset))?;
        sum.update(part);
        offset += part.len() as u64;
    }
    let mut stored = [0; SUM_BYTES as usize];
    source.fill(&mut stored, end).map_err(read_error(end))?;
    let found = sum.finish();
    if found.as_ref() == stored {
        return Ok(Sum::Right);
    }
    Err(Error::Sum { stored: hex(&stored), found: hex(found.as_ref()) })
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A writer that forwards all bytes, and appends their checksum at the end.
pub struct Summed<W> {
    sink: W,
    sum: Context,
}

impl<W: Write> Summed<W> {
    pub fn new(sink: W) -> Self {
        Self { sink, sum: Context::new(&SHA256) }
    }

    pub fn sink_mut(&mut self) -> &mut W {
        &mut self.sink
    }

    pub fn finish(mut self) -> io::Result<W> {
        self.sink.write_all(self.sum.finish().as_ref())?;
        Ok(self.sink)
    }
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.sink.write(bytes)?;
        self.sum.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}
