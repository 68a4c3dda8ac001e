//! Writes batches to the disk, several at a time, and reports them as durable in order.
//!
//! A batch is issued when there is room in the pipeline and in a segment. It *settles* when it
//! counts as durable. Left out: joining appends into batches ([`pending`](super::pending)), and the
//! files.
//!
//! Laws:
//!  1. At most `depth` batches are in flight, and fewer on a slow disk ([`Pace`]).
//!  2. A batch settles when it and all earlier batches are written and synced. Also, the
//!     [`witness`](super::witness) (the file `wal/end`) must name a batch of its segment, and have
//!     its term and vote. Law 4 adds a condition.
//!  3. A header's watermark is the newest batch that had settled when this one was issued. So batch
//!     `n` is issued only after `n - depth` has settled.
//!  4. The directory of a full segment is completed only when the first batch of the next segment
//!     is durable. If the witness file is lost, recovery concludes from a complete directory that a
//!     further file existed. So that first batch settles only after the directory is written, and a
//!     purge of the full segment waits for that batch.
//!
//! Worked example: the depth is 2, and batches 5 and 6 are in flight. 6 completes, and nothing
//! settles. 5 completes, and both settle. The appends that have arrived meanwhile leave as batch 7
//! with watermark 6.

mod pace;

use std::io;

use holdfast_core::id::{Index, WalSeq};
use holdfast_core::store::Fault;

use super::batch::{self, HEADER, Header, extent, header_crc};
use super::pending::Pending;
use super::segment::{self, SegmentHeader, file_name};
use super::spares::Spare;
use super::tail::Tail;
use super::witness::Reached;
use super::{Flight, Purpose, Segment, Wal, fold, span_of};
use crate::disk::{BLOCK, Buffer, Disk, DiskOp, Done, FileName, Owner, Token, is_full};
pub(super) use pace::Pace;

/// The number of buffers of each kind that are kept for reuse, and the largest size of such a
/// buffer.
const BUFFERS_MAX: usize = 8;
const BUFFER_BYTES_MAX: usize = 2 << 20;
/// The smallest buffer for a batch. It has room for many records, so that adding records seldom
/// moves the batch.
const BUFFER_BYTES_MIN: usize = 64 << 10;

/// The error text if the disk is full at a sync. It is then unknown which data is on the disk.
const FULL_AT_SYNC: &str =
    "the disk was full when this was to be synced. Nothing that was acknowledged is lost";

impl Wal {
    /// Issues waiting batches while there is room in the pipeline and in a segment. Also keeps a
    /// preallocated segment ready.
    pub(super) fn pump(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        if self.fault.is_some() {
            return;
        }
        let depth = if self.pace.is_slow { 1 } else { self.options.depth };
        while self.flights.len() < depth && !self.must_write_first() {
            let Some(pending) = self.queue.front() else { break };
            let bytes = extent(pending.buffer.len());
            let mut describe = None;
            if !self.tail.as_ref().is_some_and(|tail| tail.has_room(bytes)) {
                let Some(spare) = self.spares.take(bytes) else {
                    self.make(bytes, ops);
                    break;
                };
                describe = self.enter(spare);
            }
            let pending = self.queue.pop_front().expect("it was there");
            self.issue(pending, describe, ops);
            self.spares.count_batch(bytes);
        }
        self.keep_room(ops);
    }

    /// Whether to preallocate a segment. [`spares`](super::spares) has the reasons.
    pub(super) fn wants_spare(&self) -> bool {
        let is_only_file = self.segments.len() == 1 && self.purged.is_empty();
        is_only_file
            || self.tail.as_ref().is_some_and(|tail| !tail.has_room(self.spares.room() / 2 + 1))
    }

    /// Switches to a new segment. Returns the write of the directory blocks that the full segment
    /// still lacks.
    fn enter(&mut self, spare: Spare) -> Option<DiskOp> {
        let full = self.tail.replace(Tail::new(spare.geometry)).zip(self.segments.back().copied());
        self.segments.push_back(Segment {
            sequence: spare.sequence,
            geometry: spare.geometry,
            uuid: segment::life(self.identity.incarnation, self.next_number),
            first_number: self.next_number,
        });
        self.spares.entered(spare.geometry.len, self.size_bytes());
        let (full, segment) = full?;
        let parts: Vec<_> = full.end().map(|(offset, block)| (offset, self.block(block))).collect();
        let file = self.name_of(segment.sequence);
        (!parts.is_empty()).then_some(DiskOp::Write { file, parts, sync: true })
    }

    /// Issues a batch in one operation: header and records, the segment's header if this is its
    /// first batch, and the directory block that this batch fills, if there is one.
    fn issue(
        &mut self,
        pending: Pending,
        describe: Option<DiskOp>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        let segment = *self.segments.back().expect("there is a tail");
        let mut tail = self.tail.take().expect("the caller made sure of room");
        let mut buffer = pending.buffer;
        self.queue_bytes -= buffer.len();
        let header = Header {
            body_crc: crc32fast::hash(&buffer[HEADER..]),
            chain: self.chain,
            flags: pending.flags,
            count: pending.count,
            body_len: u32::try_from(buffer.len() - HEADER).expect("appends are far below 4 GiB"),
            offset: tail.at(),
            uuid: segment.uuid,
            number: self.next_number,
            seq: pending.seq,
            first: pending.first,
            prev_term: pending.prev_term,
            last_term: pending.last_term,
            hard_state: pending.hard_state,
            watermark: self.durable,
            incarnation: self.identity.incarnation,
            boot: fold(self.identity.boot),
        };
        let bytes = header.encode();
        buffer[..HEADER].copy_from_slice(&bytes);
        buffer.pad_to(BLOCK);
        let mut parts = Vec::with_capacity(4);
        if tail.is_new() {
            let head = self.segment_header(&segment, &header).encode();
            parts.extend([(0, self.block(&head)), (BLOCK as u64, self.block(&head))]);
        }
        let described = tail.place(header.extent(), &bytes);
        // An idle log must end with a batch whose descriptor is not written yet. Otherwise, if the
        // witness file is lost, recovery would take the segment for full, and suspect that a later
        // one is missing.
        let is_seal = header.count == 0 && header.flags == 0 && header.seq == self.issued_seq();
        self.sealed = is_seal && described.is_none();
        parts.extend(described.map(|(slot, descriptors)| (slot, self.block(descriptors))));
        parts.push((header.offset, buffer));
        self.tail = Some(tail);
        self.chain = header_crc(&bytes);
        self.next_number += 1;
        let file = self.name_of(segment.sequence);
        let order = self.order(Purpose::Batch, DiskOp::Write { file, parts, sync: true }, ops);
        let Segment { sequence, first_number, .. } = segment;
        let flight = Flight { order, header, sequence, first_number, describe, done: false };
        self.flights.push_back(flight);
    }

    fn name_of(&mut self, sequence: u64) -> FileName {
        let known = self.named.take_if(|(named, _)| *named == sequence);
        let (_, file) = self.named.insert(known.unwrap_or_else(|| (sequence, file_name(sequence))));
        file.clone()
    }

    /// The newest append in the batch issued last.
    fn issued_seq(&self) -> WalSeq {
        self.flights.back().map_or(self.synced, |flight| flight.header.seq)
    }

    fn segment_header(&self, segment: &Segment, header: &Header) -> SegmentHeader {
        SegmentHeader {
            cluster: self.identity.cluster,
            member: self.identity.member,
            incarnation: self.identity.incarnation,
            uuid: segment.uuid,
            sequence: segment.sequence,
            len: segment.geometry.len,
            first_number: header.number,
            first: header.first,
            chain: header.chain,
            has_witness: true,
        }
    }

    pub(super) fn order(
        &mut self,
        order: Purpose,
        op: DiskOp,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> u64 {
        let number = self.next_order;
        self.next_order += 1;
        self.orders.insert(number, order);
        ops.push((Token { owner: Owner::Wal, number }, op));
        number
    }

    pub(super) fn batch_completed(
        &mut self,
        number: u64,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        let at = self.flights.iter().position(|flight| flight.order == number);
        let at = at.expect("a batch in flight has its order");
        match result {
            Ok(done) => done.buffers.into_iter().for_each(|buffer| self.keep(buffer)),
            Err(error) => {
                let place = file_name(self.flights[at].sequence).to_string();
                let mut fault = Fault::disk("cannot write to the log", place, &error);
                if is_full(&error) {
                    fault.cause = format!("{FULL_AT_SYNC} ({error})");
                }
                return self.poison(fault);
            }
        }
        self.flights[at].done = true;
        self.retire_durable_batches(ops);
    }

    /// Reports batches as durable, in order, as far as the witness file allows it (law 2).
    pub(super) fn retire_durable_batches(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        while let Some(flight) = self.flights.front_mut().filter(|flight| flight.done) {
            let (batch, first) =
                (Reached::of(&flight.header, flight.sequence), flight.first_number);
            if let Some(describe) = flight.describe.take() {
                self.order(Purpose::Describe, describe, ops);
            }
            if !self.witness.allows(&batch, first) {
                return self.name(batch, ops);
            }
            if batch.number == first && self.is_describing() {
                return;
            }
            let flight = self.flights.pop_front().expect("there is one");
            self.retire_batch(&flight);
        }
    }

    /// Whether the missing directory blocks of a full segment are being written.
    pub(super) fn is_describing(&self) -> bool {
        self.orders.values().any(|order| matches!(order, Purpose::Describe))
    }

    /// Handles a batch that is durable, like all batches before it (law 2).
    fn retire_batch(&mut self, flight: &Flight) {
        let header = &flight.header;
        if header.seq != self.synced || header.flags != 0 {
            self.witness.newest = Reached::of(header, flight.sequence);
        }
        self.durable = header.number;
        self.synced = header.seq;
        if header.flags & batch::RESTART != 0 {
            self.restart = Some(Index(header.first.0 - 1));
        }
        if header.count > 0 {
            if self.restart.take().is_some() {
                self.spans.clear();
            }
            self.spans.push(span_of(header, flight.sequence));
        }
    }

    pub(super) fn push_empty(&mut self, flags: u16) {
        let seq = WalSeq(self.next_seq.0 - 1);
        let (last, hard_state) = (self.terms.last(), self.hard_state);
        let buffer = self.body(HEADER);
        let mut pending = Pending::new(buffer, last, hard_state, seq);
        pending.flags = flags;
        self.queue_bytes += HEADER;
        self.queue.push_back(pending);
    }

    /// Performs recovery's writes that erase torn batches, writes an empty batch, and creates the reserve
    /// file if it is missing. Writes that do not fit on the disk are retried once the log runs.
    pub(super) fn write_empty(&mut self, disk: &dyn Disk, flags: u16) -> Result<(), Fault> {
        let mut ops = Vec::new();
        self.resubmit_refused(&mut ops);
        self.push_empty(flags);
        self.pump(&mut ops);
        self.perform_all(disk, ops)?;
        let mut ops = Vec::new();
        self.make_reserve(&mut ops);
        self.perform_all(disk, ops)?;
        if !self.reserve.is_whole() {
            self.report_full(String::from("there is no room for the log's reserve"));
        }
        self.starting = false;
        Ok(())
    }

    pub(super) fn perform_all(
        &mut self,
        disk: &dyn Disk,
        mut ops: Vec<(Token, DiskOp)>,
    ) -> Result<(), Fault> {
        while let Some((token, op)) = ops.pop() {
            self.completed(token.number, disk.perform(op), &mut ops)?;
        }
        Ok(())
    }

    pub(super) fn poison(&mut self, fault: Fault) {
        self.fault.get_or_insert(fault);
        self.queue.clear();
        self.queue_bytes = 0;
        self.flights.clear();
        self.orders.clear();
        self.refused.clear();
        self.cleaning = 0;
    }

    /// An empty buffer with room for a batch of `bytes` bytes.
    pub(super) fn body(&mut self, bytes: usize) -> Buffer {
        let fits = |buffer: &Buffer| buffer.capacity() >= bytes;
        let at = self.bodies.iter().position(fits);
        let mut buffer = match at {
            Some(at) => self.bodies.swap_remove(at),
            None => Buffer::with_capacity(bytes.max(BUFFER_BYTES_MIN)),
        };
        buffer.clear();
        buffer
    }

    pub(super) fn block(&mut self, bytes: &[u8]) -> Buffer {
        let mut buffer = self.blocks.pop().unwrap_or_else(|| Buffer::with_capacity(BLOCK));
        buffer.clear();
        buffer.extend(bytes);
        buffer
    }

    /// Keeps the buffer of a completed write for reuse.
    pub(super) fn keep(&mut self, buffer: Buffer) {
        let small = buffer.capacity() < BUFFER_BYTES_MIN;
        let kept = if small { &mut self.blocks } else { &mut self.bodies };
        if kept.len() < BUFFERS_MAX && buffer.capacity() <= BUFFER_BYTES_MAX {
            kept.push(buffer);
        }
    }
}
