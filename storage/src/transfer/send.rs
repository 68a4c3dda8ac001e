//! Sends the files of a checkpoint, and holds them until the transfer ends.
//!
//! Law: a chunk is sent only as the answer to a `Have` beyond the last chunk, or as a repetition.
//!
//! Worked example: chunks have 1 MiB, and file 2 has 1.5 MiB. `Have 2, 1 MiB` is answered with the
//! remaining half MiB.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use holdfast_core::id::{MemberId, Term};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::support::rng::Rng;

use super::PIECE_BYTES_MAX;
use crate::disk::{BLOCK, DiskOp, Job};
use crate::event::EngineEvent;
use crate::state_files::checked::{CheckedReader, Origin, StateFile};
use crate::values::sealed::Source;

/// A transfer ends when a message was repeated this often without an answer.
const TRIES_MAX: u32 = 20;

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
    last: Transfer,
    /// The start of the last chunk; `None` if only the offer was sent.
    sent: Option<FilePosition>,
    reading: Option<u64>,
    quiet: Quiet,
}

/// The part that the disk's thread uses, too. Only one operation runs at a time, so nobody waits for
/// the lock.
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

/// The periods since the last answer, and the repetitions since then.
#[derive(Debug, Default)]
struct Quiet {
    periods: u32,
    tries: u32,
}

impl Sender {
    /// No transfers. Their numbers are drawn from `numbers`, so that they differ from those of
    /// other runs.
    pub(crate) fn new(chunk_bytes: usize, numbers: Rng) -> Sender {
        let chunk_bytes = (chunk_bytes / BLOCK * BLOCK).clamp(BLOCK, PIECE_BYTES_MAX);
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
        let (last, quiet, reader) = (offer.clone(), Quiet::default(), Arc::default());
        self.shipments.insert(
            number,
            Shipment { to, files, source, reader, last, sent: None, reading: None, quiet },
        );
        offer
    }

    /// Handles a `Have`: the other member has everything before `position`. Returns the read of the
    /// next chunk, if that is new.
    pub(crate) fn have(
        &mut self,
        from: MemberId,
        number: u64,
        position: FilePosition,
        events: &mut Vec<EngineEvent>,
    ) -> Option<(u64, DiskOp)> {
        let shipment = self.shipments.get_mut(&number).filter(|shipment| shipment.to == from)?;
        // Any answer proves that the member is alive. It repeats its `Have` while it verifies the
        // files.
        shipment.quiet = Quiet::default();
        if shipment.reading.is_some() || shipment.sent.is_some_and(|sent| position <= sent) {
            return None;
        }
        let FilePosition { file, offset } = position;
        let Some(file) = shipment.files.get(file as usize) else {
            self.shipments.remove(&number);
            events.push(EngineEvent::Shipped { to: from, complete: true });
            return None;
        };
        let (file, len) = (file.clone(), file.file().len);
        if offset >= len || offset % BLOCK as u64 != 0 {
            return None;
        }
        shipment.sent = Some(position);
        let part = offset..len.min(offset + self.chunk_bytes as u64);
        let (reader, source) = (shipment.reader.clone(), shipment.source.clone());
        let job = Job::new(move || {
            let ChunkReader { file: open, chunk } = &mut *lock(&reader);
            open.take_if(|(index, _)| *index != position.file);
            let begin = || (position.file, CheckedReader::new(file, source, Origin::Cache));
            *chunk = open.get_or_insert_with(begin).1.read(part).ok();
            DiskOp::Finished(Ok(()))
        });
        Some((number, DiskOp::Compute(job)))
    }

    /// Records that the disk operation `order` reads the chunk that [`Sender::have`] returned.
    pub(crate) fn reading(&mut self, number: u64, order: u64) {
        if let Some(shipment) = self.shipments.get_mut(&number) {
            shipment.reading = Some(order);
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
        let ours = self.shipments.iter_mut().find(|(_, s)| s.reading == Some(order));
        let Some((&number, shipment)) = ours else { return };
        shipment.reading = None;
        let Some(FilePosition { file, offset }) = shipment.sent else { return };
        let chunk = lock(&shipment.reader).chunk.take();
        match chunk {
            Some(data) => {
                shipment.last = Transfer::Chunk { number, file, offset, data };
                shipment.quiet = Quiet::default();
                out.push((shipment.to, shipment.last.clone()));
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

    /// Call this once per period.
    pub(crate) fn retry(
        &mut self,
        out: &mut Vec<(MemberId, Transfer)>,
        events: &mut Vec<EngineEvent>,
    ) {
        let mut given_up = Vec::new();
        for (number, shipment) in &mut self.shipments {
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
                false => out.push((shipment.to, shipment.last.clone())),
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
