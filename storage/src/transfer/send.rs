//! Sends the files of a checkpoint, and holds them until the transfer ends.
//!
//! Laws:
//!  1. The chunks in flight follow each other in one file, from the receiver's last `Have` on. The
//!     receiver may skip the next file.
//!  2. Heartbeats share the connection, so a slow link must get small chunks. The chunk size begins
//!     at a sixteenth of the configured size. It grows to what the receiver has recently confirmed
//!     in a sixth of a second, and is halved after each tick without a confirmation.
//!  3. The *window* limits the number of chunks in flight. It is two chunks, plus what the receiver has
//!     lately confirmed in a tenth of a second.
//!  4. If no answer comes, a probe is sent. The first chunk is repeated only if the answer to a probe
//!     asks for it ([`LossProbe`]). The later ones count as lost then.
//!
//! Price: chunks do not grow if a round trip takes more than a third of a second.
//!
//! Worked example: chunks have 1 MiB, file 2 has 2.5 MiB, and the window is 4. `Have 2, 1 MiB` is
//! answered with a whole chunk and a half one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use holdfast_core::id::{MemberId, Term};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::support::loss_probe::LossProbe;
use holdfast_core::support::rng::Rng;

use super::{PIECE_BYTES_MAX, WINDOW_CHUNKS_MAX};
use crate::disk::operation_queue::OperationQueue;
use crate::disk::{BLOCK, DiskOp, Job, Owner, Token};
use crate::event::EngineEvent;
use crate::state_files::checked::{CheckedReader, StateFile};
use crate::values::sealed::Source;

/// A transfer ends after this many probes or offers without an answer.
const TRIES_MAX: u32 = 20;

/// The bytes confirmed between two calls of [`Sender::retry`] are divided by these numbers to size
/// the window and the chunks, respectively.
const WINDOWS_PER_PERIOD: usize = 5;
const CHUNKS_PER_PERIOD: usize = 3;

/// The ratio of the largest chunk size to the smallest.
const CHUNK_RANGE: usize = 16;

/// A position in the files of a transfer. Positions are in the order in which the files are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FilePosition {
    /// The index of the file in the offer.
    pub(crate) file: u32,
    pub(crate) offset: u64,
}

/// All transfers to other members, by number.
pub(crate) struct Sender {
    chunk_bytes: usize,
    numbers: Rng,
    shipments: BTreeMap<u64, Shipment>,
}

struct Shipment {
    to: MemberId,
    files: Vec<StateFile>,
    source: Source,
    reader: Arc<Mutex<ChunkReader>>,
    offer: Transfer,
    /// The furthest position that the receiver has confirmed with a `Have`; `None` before the first one.
    wanted: Option<FilePosition>,
    in_flight: VecDeque<Bytes>,
    window_chunks: usize,
    chunk_bytes: usize,
    /// The bytes that were confirmed since the last tick.
    confirmed_bytes: usize,
    /// The bytes that were confirmed between the last two ticks.
    confirmed_before: usize,
    loss: LossProbe,
    /// The disk operation that reads a chunk, and the start of that chunk.
    reading: Option<(u64, FilePosition)>,
    quiet: Quiet,
}

/// The state that is shared with the disk's thread. Only one operation runs at a time, so nobody
/// waits for the lock.
#[derive(Default)]
struct ChunkReader {
    /// The reader of the file with this index in the offer.
    file: Option<(u32, CheckedReader)>,
    /// The chunk that was read last, unless it is damaged.
    chunk: Option<Bytes>,
}

fn lock(reader: &Mutex<ChunkReader>) -> MutexGuard<'_, ChunkReader> {
    reader.lock().expect("reading a chunk does not panic")
}

/// The ticks since a chunk was last sent or requested, and the probes since the last answer.
#[derive(Debug, Default)]
struct Quiet {
    periods: u32,
    tries: u32,
}

impl Sender {
    /// Transfer numbers are drawn from `numbers`, so that they differ from those before a restart.
    pub(crate) fn new(chunk_bytes: usize, numbers: Rng) -> Sender {
        let chunk_bytes = whole_blocks(chunk_bytes).min(PIECE_BYTES_MAX);
        Sender { chunk_bytes, numbers, shipments: BTreeMap::new() }
    }

    /// Begins to send `files`, the manifest first. Replaces a transfer to the same member. Returns
    /// the offer, which is the first message.
    pub(crate) fn offer(
        &mut self,
        to: MemberId,
        meta: &SnapshotMeta,
        term: Term,
        (files, source): (Vec<StateFile>, Source),
    ) -> Transfer {
        self.shipments.retain(|_, shipment| shipment.to != to);
        let number = self.numbers.next();
        let names = files
            .iter()
            .map(StateFile::file)
            .map(|file| (file.name.name().to_string(), file.len))
            .collect();
        let offer = Transfer::Offer { number, meta: meta.clone(), term, files: names };
        let shipment = Shipment {
            to,
            files,
            source,
            reader: Arc::default(),
            offer: offer.clone(),
            wanted: None,
            in_flight: VecDeque::new(),
            window_chunks: 1,
            chunk_bytes: whole_blocks(self.chunk_bytes / CHUNK_RANGE),
            confirmed_bytes: 0,
            confirmed_before: 0,
            loss: LossProbe::default(),
            reading: None,
            quiet: Quiet::default(),
        };
        self.shipments.insert(number, shipment);
        offer
    }

    /// Handles a `Have`: the other member has everything before `position`. Returns a chunk to send
    /// again.
    pub(crate) fn have(
        &mut self,
        from: MemberId,
        number: u64,
        position: FilePosition,
        events: &mut Vec<EngineEvent>,
    ) -> Option<Transfer> {
        let shipment = self.shipments.get_mut(&number).filter(|it| it.to == from)?;
        // Any answer proves that the receiver is alive. The receiver repeats its `Have` while it
        // verifies the files.
        shipment.quiet.tries = 0;
        let Some(file) = shipment.files.get(position.file as usize) else {
            self.shipments.remove(&number);
            events.push(EngineEvent::Shipped { to: from, complete: true });
            return None;
        };
        let is_chunk =
            position.offset < file.file().len && position.offset.is_multiple_of(BLOCK as u64);
        if !is_chunk || Some(position) < shipment.wanted {
            return None;
        }
        shipment.quiet.periods = 0;
        if Some(position) == shipment.wanted {
            return shipment.take_denial().map(|data| position.chunk(number, data));
        }
        shipment.loss.await_next();
        shipment.confirm(position);
        shipment.adapt(self.chunk_bytes);
        None
    }

    /// Begins to read the next chunk of each transfer whose window has room.
    pub(crate) fn start_reads(
        &mut self,
        operations: &mut OperationQueue,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        for shipment in self.shipments.values_mut() {
            let has_room =
                shipment.reading.is_none() && shipment.in_flight.len() < shipment.window_chunks;
            if has_room && let Some(position) = shipment.next_chunk() {
                let token = Token { owner: Owner::Check, ..operations.token() };
                shipment.reading = Some((token.number, position));
                ops.push((token, shipment.read(position)));
            }
        }
    }

    /// Handles a completed disk operation. If it has read a chunk, the chunk is sent. A damaged chunk
    /// ends the transfer.
    pub(crate) fn read(
        &mut self,
        order: u64,
        out: &mut Vec<(MemberId, Transfer)>,
        events: &mut Vec<EngineEvent>,
    ) {
        let ours = self.shipments.iter_mut().find_map(|(number, shipment)| {
            let (_, position) = shipment.reading.take_if(|(running, _)| *running == order)?;
            Some((*number, shipment, position))
        });
        let Some((number, shipment, position)) = ours else { return };
        let chunk = lock(&shipment.reader).chunk.take();
        match chunk {
            // The receiver has skipped this chunk meanwhile.
            Some(_) if shipment.next_chunk() != Some(position) => {}
            Some(data) => {
                shipment.in_flight.push_back(data.clone());
                shipment.quiet = Quiet::default();
                out.push((shipment.to, position.chunk(number, data)));
            }
            None => {
                out.push((shipment.to, Transfer::Stop { number }));
                self.end(number, events);
            }
        }
    }

    /// Handles a `Stop`: the other member does not want the transfer.
    pub(crate) fn stopped(&mut self, from: MemberId, number: u64, events: &mut Vec<EngineEvent>) {
        if self.shipments.get(&number).is_some_and(|shipment| shipment.to == from) {
            self.end(number, events);
        }
    }

    /// Call this at each tick of the engine.
    pub(crate) fn retry(
        &mut self,
        out: &mut Vec<(MemberId, Transfer)>,
        events: &mut Vec<EngineEvent>,
    ) {
        let mut given_up = Vec::new();
        for (number, shipment) in &mut self.shipments {
            shipment.confirmed_before = std::mem::take(&mut shipment.confirmed_bytes);
            if shipment.confirmed_before == 0 && !shipment.in_flight.is_empty() {
                shipment.chunk_bytes /= 2;
            }
            shipment.adapt(self.chunk_bytes);
            if shipment.reading.is_some() {
                continue;
            }
            shipment.quiet.periods += 1;
            if shipment.quiet.periods < 2 {
                continue;
            }
            shipment.quiet.tries += 1;
            match shipment.quiet.tries > TRIES_MAX {
                true => given_up.push(*number),
                false => out.push((shipment.to, shipment.probe(*number))),
            }
        }
        given_up.into_iter().for_each(|number| self.end(number, events));
    }

    fn end(&mut self, number: u64, events: &mut Vec<EngineEvent>) {
        if let Some(shipment) = self.shipments.remove(&number) {
            events.push(EngineEvent::Shipped { to: shipment.to, complete: false });
        }
    }
}

impl Shipment {
    /// Drops the chunks in flight that lie before `position`. Drops all of them if none begins at
    /// `position`, because the window must start at the last `Have` (law 1).
    fn confirm(&mut self, position: FilePosition) {
        let Some(mut start) = self.wanted.replace(position) else { return };
        while start != position
            && let Some(chunk) = self.in_flight.pop_front()
        {
            start.offset += chunk.len() as u64;
            self.confirmed_bytes += chunk.len();
        }
    }

    /// Adapts the chunk size and the window to the link's throughput (laws 2 and 3). Each confirmation
    /// counts at once, so that a fast link does not wait for the next tick.
    fn adapt(&mut self, chunk_bytes_max: usize) {
        let confirmed = self.confirmed_bytes.max(self.confirmed_before);
        let bytes = self.chunk_bytes.max(confirmed / CHUNKS_PER_PERIOD);
        self.chunk_bytes =
            whole_blocks(bytes.clamp(chunk_bytes_max / CHUNK_RANGE, chunk_bytes_max));
        let more = confirmed / WINDOWS_PER_PERIOD / self.chunk_bytes;
        self.window_chunks = (2 + more).min(WINDOW_CHUNKS_MAX);
    }

    /// The start of the next chunk after those in flight. `None` at the end of the file.
    fn next_chunk(&self) -> Option<FilePosition> {
        let FilePosition { file, offset } = self.wanted?;
        let offset = offset + self.in_flight.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        (offset < self.files[file as usize].file().len).then_some(FilePosition { file, offset })
    }

    fn read(&self, position: FilePosition) -> DiskOp {
        let file = self.files[position.file as usize].clone();
        let part = position.offset..file.file().len.min(position.offset + self.chunk_bytes as u64);
        let (reader, source) = (self.reader.clone(), self.source.clone());
        DiskOp::Compute(Job::new(move || {
            let ChunkReader { file: open, chunk } = &mut *lock(&reader);
            open.take_if(|(index, _)| *index != position.file);
            let begin = || (position.file, CheckedReader::new(file, source));
            *chunk = open.get_or_insert_with(begin).1.read(part).ok();
            DiskOp::Finished(Ok(()))
        }))
    }

    /// The message for a receiver that does not answer (law 4). If it has never answered, the offer
    /// is repeated, because it may have been lost.
    fn probe(&mut self, number: u64) -> Transfer {
        self.loss.probed();
        if self.wanted.is_some() { Transfer::Probe { number } } else { self.offer.clone() }
    }

    /// Handles a repeated request for the first chunk in flight. Returns that chunk if it counts as lost.
    fn take_denial(&mut self) -> Option<Bytes> {
        if !self.loss.denied() {
            return None;
        }
        self.in_flight.truncate(1);
        self.in_flight.front().cloned()
    }
}

/// Rounds down to whole blocks, but to at least one.
fn whole_blocks(bytes: usize) -> usize {
    (bytes / BLOCK).max(1) * BLOCK
}

impl FilePosition {
    fn chunk(self, number: u64, data: Bytes) -> Transfer {
        Transfer::Chunk { number, file: self.file, offset: self.offset, data }
    }
}
