//! Reads durable entries from the disk, for followers that need older ones than memory has.
//!
//! Each batch is verified when it is read. Left out: entries that are not durable yet; their sender
//! still has them in memory.
//!
//! Worked example: `entries(disk, 5, 100, 0)` returns entry 5 alone, because it returns at least
//! one.

use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, Position};
use holdfast_core::node::KeptLog;
use holdfast_core::store::{Fault, FaultKind};

use super::Wal;
use super::batch::{self, HEADER, Header};
use super::segment::file_name;
use super::spans::Span;
use crate::disk::{Disk, unreadable};

/// A prepared read of log entries, which any thread can perform. If the log drops their files
/// meanwhile, the read fails. It never returns wrong entries.
#[derive(Debug)]
pub struct LogRead {
    /// The batches, each with the `uuid` of its segment.
    spans: Vec<(Span, u64)>,
    from: Index,
    below: Index,
    bytes_max: u64,
    /// Whether it reads the medium instead of the system's cache.
    is_check: bool,
}

impl Wal {
    /// Prepares a read of the durable entries in `from..below`. The read returns at least one
    /// entry, and further ones while the total is at most `bytes_max` bytes. It returns none if the
    /// log does not have `from`.
    pub fn locate(&self, from: Index, below: Index, bytes_max: u64) -> LogRead {
        let mut read = LogRead { spans: Vec::new(), from, below, bytes_max, is_check: false };
        if self.restart.is_some_and(|restart| from <= restart) {
            return read;
        }
        let (mut next, mut bytes) = (from, 0u64);
        for span in self.spans.from(from) {
            if span.first > next || next >= below || bytes > bytes_max.saturating_add(SLACK_BYTES) {
                break;
            }
            let segment = self.segments.iter().find(|segment| segment.sequence == span.sequence);
            read.spans.push((*span, segment.expect("spans lie in segments that the log has").uuid));
            // Do not count the first batch: it may consist mostly of entries before `from`.
            bytes += if next == from { 0 } else { u64::from(span.body_len) };
            next = span.last.next();
        }
        read
    }

    /// Reads the entries that [`Wal::locate`] finds, on the calling thread.
    pub fn entries(
        &self,
        disk: &dyn Disk,
        from: Index,
        below: Index,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, Fault> {
        self.locate(from, below, bytes_max).entries(disk)
    }

    /// The earliest position whose term is known, then the first entry of each later term.
    pub fn terms(&self) -> Vec<Position> {
        self.terms.runs()
    }

    /// Describes the entries up to the checkpoint at `upto` that the log can still read.
    pub fn kept(&self, upto: Index) -> KeptLog {
        let Some(first) = self.first_index() else { return KeptLog::default() };
        let mut terms = self.terms.clone();
        terms.forget(Index(first.0 - 1));
        let spans = self.spans.iter().take_while(|span| span.last <= upto);
        let batches = spans.map(|span| (span.last, span.body_len.into())).collect();
        KeptLog { terms: terms.runs(), batches }
    }

    /// The segments that [`Wal::purge`] would give up for `upto`, the oldest first: the last entry
    /// of each, and its size in bytes.
    pub fn purgeable(&self, upto: Index) -> Vec<(Index, u64)> {
        let (mut spans, mut last) = (self.spans.iter().peekable(), Index(0));
        let closed = self.segments.iter().take(self.segments.len().saturating_sub(1));
        let ends = closed.map(|segment| {
            while let Some(span) = spans.next_if(|span| span.sequence == segment.sequence) {
                last = span.last;
            }
            (last, segment.geometry.len)
        });
        ends.take_while(|(last, _)| *last <= upto).collect()
    }

    /// The bytes that [`Wal::purge`] would free for `upto`. Segments that are kept for reuse free none.
    pub fn freed_by_purge(&self, upto: Index) -> u64 {
        self.spares.freed_by(self.purgeable(upto).into_iter().map(|(_, bytes)| bytes))
    }

    /// Whether the log has the entry `index` durably.
    pub fn has(&self, index: Index) -> bool {
        !self.locate(index, index.next(), 0).spans.is_empty()
    }
}

/// A read may cover this many bytes more than requested, because batches also contain headers and
/// replaced entries.
const SLACK_BYTES: u64 = 1 << 20;

fn extent_of(span: &Span) -> u64 {
    batch::extent(HEADER + span.body_len as usize)
}

impl LogRead {
    /// Turns this into a read for the scrubber. It bypasses the system's cache, and reads whole
    /// batches until they reach `disk_bytes`.
    #[must_use]
    pub fn checking(mut self, disk_bytes: u64) -> LogRead {
        let sums = self
            .spans
            .iter()
            .scan(0, |sum, (span, _)| Some(std::mem::replace(sum, *sum + extent_of(span))));
        self.spans.truncate(sums.take_while(|before| *before < disk_bytes).count());
        LogRead { bytes_max: u64::MAX, is_check: true, ..self }
    }

    pub fn disk_bytes(&self) -> u64 {
        self.spans.iter().map(|(span, _)| extent_of(span)).sum()
    }

    /// The index after the last entry that can be returned.
    pub fn end(&self) -> Index {
        self.spans.last().map_or(self.from.next(), |(span, _)| span.last.next().min(self.below))
    }

    pub fn entries(&self, disk: &dyn Disk) -> Result<Vec<Entry>, Fault> {
        let LogRead { below, bytes_max, .. } = *self;
        let (mut entries, mut next, mut bytes) = (Vec::new(), self.from, 0);
        for (span, uuid) in &self.spans {
            for entry in self.read_span(disk, span, *uuid)? {
                let wanted = entry.at.index == next && next < below && next <= span.last;
                if wanted && (entries.is_empty() || bytes + entry.data.len() as u64 <= bytes_max) {
                    bytes += entry.data.len() as u64;
                    next = next.next();
                    entries.push(entry);
                }
            }
            if next <= span.last {
                break;
            }
        }
        Ok(entries)
    }

    fn read_span(&self, disk: &dyn Disk, span: &Span, uuid: u64) -> Result<Vec<Entry>, Fault> {
        let file = file_name(span.sequence);
        let place = || format!("{file} at {}", span.offset);
        let mut bytes = vec![0; HEADER + span.body_len as usize];
        let read = match self.is_check {
            true => disk.read_medium(&file, span.offset, &mut bytes),
            false => disk.read(&file, span.offset, &mut bytes),
        };
        read.map_err(|error| {
            unreadable(&error, FaultKind::DamagedLog).at("cannot read the log", place())
        })?;
        let own = |header: &Header| header.uuid == uuid && header.offset == span.offset;
        let header = Header::decode(&bytes).filter(own).filter(|header| {
            header.body_len == span.body_len && batch::body_is_whole(header, &bytes[HEADER..])
        });
        let entries = header.and_then(|header| batch::decode_records(&header, &bytes[HEADER..]));
        entries.ok_or_else(|| {
            let cause = format!("entries {} to {} are damaged on disk", span.first, span.last);
            Fault::of(FaultKind::DamagedLog, "cannot read the log", place(), cause)
        })
    }
}
