//! The open streams of a connection, found by slot or by HTTP/2's id, and the streams that were
//! closed lately.
//!
//! Streams that follow each other use the same slot with its buffers, so that a call allocates
//! nothing here. Not handled here: the work of a stream.
//!
//! Laws: (1) an id is in the index exactly while its stream is open; (2) the last [`RECENT`] closed
//! streams are known by id, and all others are only known to be closed (RFC 9113, 5.1.1); (3)
//! visiting all open streams takes time in proportion to their current number, not to an earlier
//! peak, and a large slab frees the unused slots at its end.
//!
//! Worked example: streams 1 and 3 open in slots 0 and 1; 1 closes; 5 opens in slot 0.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use holdfast_core::time::Instant;

use super::connection::{Grant, Parking};
use super::gzip::Compressor;
use super::head::{Head, HttpHead, NotGrpc};
use super::inbox::Inbox;
use super::piece::Piece;
use crate::call::{GrpcStatus, StreamId};

/// The number of closed streams that are remembered.
const RECENT: usize = 64;

/// An empty slab with at most this many slots is not shrunk. The limit is lower while memory is scarce.
pub(super) const SLOTS_KEPT: usize = 256;
pub(super) const SLOTS_KEPT_UNDER_PRESSURE: usize = 16;

/// The memory of an open stream without its contents: its slot, and its entries in the index and
/// the lists.
pub(super) const STREAM_BYTES: usize = 432;

#[derive(Debug, Default)]
pub(super) struct Stream {
    /// HTTP/2's id; 0 when the slot is free.
    pub(super) id: u32,
    pub(super) opened: Instant,
    /// The id by which the services know the call. `None` until the call is passed to them.
    pub(super) name: Option<StreamId>,
    /// Whether the services have given their last reply.
    pub(super) answered: bool,
    /// Whether the client may send more than one message.
    pub(super) client_stream: bool,
    /// The head of the request, until the services get the call.
    pub(super) head: Option<Head>,
    /// Compresses the answers, if the client compresses its messages.
    pub(super) packer: Option<Box<Compressor>>,
    /// The answer to a request that is not gRPC. It is sent when the request has ended.
    pub(super) foreign: Option<Box<NotGrpc>>,

    /// Whether the request is plain HTTP instead of gRPC. Its body waits in `held`.
    pub(super) is_http: bool,
    /// The head of a plain HTTP request, until it is taken.
    pub(super) http_head: Option<Box<HttpHead>>,
    pub(super) recv_ended: bool,
    /// Bytes that the client may still send before its window is enlarged.
    pub(super) recv_window: i64,
    /// Bytes that were handled since the window was last enlarged.
    pub(super) recv_unreturned: u32,
    /// The bytes of the client's `content-length` that have not arrived yet.
    pub(super) recv_promised: Option<u64>,
    /// The bytes of an incomplete message.
    pub(super) inbox: Inbox,
    /// The message of a unary call, until the client ends its side and so confirms that it is the
    /// only one. A compressed message is decompressed then.
    pub(super) message: Option<bytes::Bytes>,
    /// Received bytes that are not handled while the stream is full.
    pub(super) held: Vec<u8>,
    /// What the message adds to the connection's `unfinished` bytes, until the services get the call.
    pub(super) counted: usize,
    /// What the headers and the slot add to the connection's `unfinished` bytes, until the stream ends.
    pub(super) kept: usize,
    /// The memory that the services hold for the call, in addition to the fixed amount per call.
    pub(super) of_services: u32,
    /// Whether the request exceeds its window, and whether its client may send the rest.
    pub(super) grant: Grant,
    pub(super) parking: Parking,
    /// Whether the stream's messages use up the connection's credit (law 4 of `connection/sharing.rs`).
    pub(super) uses_credit: bool,

    /// Bytes that the client allows us to send.
    pub(super) send_window: i64,
    pub(super) head_sent: bool,
    /// Messages that wait for a window or for the connection's buffer.
    pub(super) queue: VecDeque<Piece>,
    /// The number of bytes in `queue`.
    pub(super) queued: usize,
    /// Whether the queue has become non-empty, or has sent bytes, since the last check for stalled
    /// streams.
    pub(super) has_moved: bool,
    /// Whether the services have given only some parts of a long message.
    pub(super) is_within_message: bool,
    /// Whether too many bytes are unsent. The services then wait for `Writable`.
    pub(super) full: bool,
    /// The status that follows the queued messages.
    pub(super) ending: Option<GrpcStatus>,
    /// Whether the slot is in the list of streams that can send.
    pub(super) listed: bool,
    /// The index of the slot in the slab's list of open slots.
    place: u32,
}

impl Stream {
    #[inline]
    pub(super) fn is_waiting(&self) -> bool {
        !self.queue.is_empty() || self.packer.as_ref().is_some_and(|packer| packer.is_busy())
    }

    /// Whether the client may have only a part of a message, so that no trailers may follow.
    pub(super) fn is_cut(&self) -> bool {
        let has_part = self.packer.as_ref().is_some_and(|packer| packer.begins_with_part());
        self.queue.front().map_or(self.is_within_message || has_part, Piece::is_begun)
    }

    /// Bytes that wait to be sent or compressed.
    #[inline]
    pub(super) fn unsent(&self) -> usize {
        self.queued + self.packer.as_ref().map_or(0, |packer| packer.bytes())
    }

    /// Empties the slot. Small buffers are kept, large ones are freed.
    fn clear(&mut self) {
        self.id = 0;
        self.name = None;
        self.answered = false;
        self.head = None;
        self.packer = None;
        self.foreign = None;
        self.is_http = false;
        self.http_head = None;
        self.recv_ended = false;
        self.recv_unreturned = 0;
        self.recv_promised = None;
        self.inbox = Inbox::default();
        self.message = None;
        self.held = Vec::new();
        self.counted = 0;
        self.kept = 0;
        self.of_services = 0;
        self.head_sent = false;
        self.queue.clear();
        if self.queue.capacity() > 16 {
            self.queue = VecDeque::new();
        }
        self.queued = 0;
        self.is_within_message = false;
        self.full = false;
        self.parking = Parking::No;
        self.uses_credit = false;
        self.ending = None;
        // `listed` is not reset, because the list of streams that can send still has the slot.
    }
}

/// Hashes stream ids, which clients increase by two.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u32(u32::from(*byte)));
    }

    #[inline]
    fn write_u32(&mut self, id: u32) {
        let product = u128::from(self.0 ^ u64::from(id)) * 0x9e37_79b9_7f4a_7c15_f39c_c060;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closed {
    /// The server closed it. The client may still send frames, which are ignored.
    ByUs,
    /// The client knows that the stream is closed.
    Known,
    /// The stream was closed too long ago to be remembered.
    Forgotten,
}

struct Recent {
    id: u32,
    by_us: bool,
    /// Whether a late frame for the stream was already counted.
    charged: bool,
}

#[derive(Default)]
pub(super) struct Slab {
    streams: Vec<Stream>,
    /// The free slots. Some may lie beyond the end of `streams`, if it has shrunk.
    free: Vec<u32>,
    /// The slots in use. When a slot is freed, the last one takes its place.
    open: Vec<u32>,
    index: HashMap<u32, u32, BuildHasherDefault<IdHasher>>,
    recent: VecDeque<Recent>,
}

impl Slab {
    pub(super) fn open(&self) -> usize {
        self.open.len()
    }

    /// The slots of all open streams. Their order depends only on which streams were opened and
    /// closed.
    pub(super) fn slots(&self) -> Vec<u32> {
        self.open.clone()
    }

    #[inline]
    pub(super) fn find(&self, id: u32) -> Option<u32> {
        self.index.get(&id).copied()
    }

    #[inline]
    pub(super) fn get(&mut self, slot: u32) -> Option<&mut Stream> {
        self.streams.get_mut(slot as usize).filter(|stream| stream.id != 0)
    }

    /// Records that the slot was removed from the list of streams that can send. True if its stream
    /// is open.
    pub(super) fn unlist(&mut self, slot: u32) -> bool {
        let Some(stream) = self.streams.get_mut(slot as usize) else { return false };
        stream.listed = false;
        stream.id != 0
    }

    /// Opens a stream. The caller sets its windows.
    pub(super) fn insert(&mut self, id: u32) -> u32 {
        let len = self.streams.len() as u32;
        let free = std::iter::from_fn(|| self.free.pop()).find(|slot| *slot < len);
        let slot = free.unwrap_or_else(|| {
            self.streams.push(Stream::default());
            len
        });
        let stream = &mut self.streams[slot as usize];
        stream.id = id;
        stream.place = self.open.len() as u32;
        self.open.push(slot);
        self.index.insert(id, slot);
        slot
    }

    /// Closes the stream in a slot. `by_us` is true if the client may not know it yet.
    pub(super) fn remove(&mut self, slot: u32, by_us: bool) {
        let Some(stream) = self.get(slot) else { return };
        let (id, place) = (stream.id, stream.place);
        stream.clear();
        self.open.swap_remove(place as usize);
        if let Some(moved) = self.open.get(place as usize) {
            self.streams[*moved as usize].place = place;
        }
        self.index.remove(&id);
        self.free.push(slot);
        self.remember(id, by_us);
    }

    /// The memory of the free slots, not counting the slots that a slab always keeps.
    pub(super) fn unused_bytes(&self) -> usize {
        (self.streams.len() - self.open.len()).saturating_sub(SLOTS_KEPT_UNDER_PRESSURE)
            * STREAM_BYTES
    }

    /// Frees unused slots if there are more than `kept` in all. If this returns true, no stream is open, and
    /// the caller must clear its lists of slots.
    pub(super) fn shrink(&mut self, kept: usize) -> bool {
        if self.streams.len() <= kept {
            return false;
        }
        if self.open.is_empty() {
            *self = Slab { recent: std::mem::take(&mut self.recent), ..Slab::default() };
            return true;
        }
        while self.streams.len() > kept.max(2 * self.open.len())
            && self.streams.pop_if(|stream| stream.id == 0 && !stream.listed).is_some()
        {}
        let len = self.streams.len();
        if len < self.streams.capacity() / 4 {
            self.streams.shrink_to_fit();
            self.free.retain(|slot| (*slot as usize) < len);
            self.free.shrink_to_fit();
            self.open.shrink_to_fit();
            self.index.shrink_to_fit();
        }
        false
    }

    /// Remembers a closed stream. It may never have been open.
    pub(super) fn remember(&mut self, id: u32, by_us: bool) {
        if self.recent.len() == RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(Recent { id, by_us, charged: false });
    }

    /// How a stream was closed. The stream must not be open.
    pub(super) fn closed(&self, id: u32) -> Closed {
        match self.recent.iter().rev().find(|recent| recent.id == id).map(|recent| recent.by_us) {
            Some(true) => Closed::ByUs,
            Some(false) => Closed::Known,
            None => Closed::Forgotten,
        }
    }

    /// Records a late frame for a stream that is not open. True if it is the first one.
    pub(super) fn charge(&mut self, id: u32) -> bool {
        let recent = self.recent.iter_mut().rev().find(|recent| recent.id == id);
        recent.is_none_or(|recent| !std::mem::replace(&mut recent.charged, true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_used_again_and_an_id_is_not_found_twice() {
        let mut slab = Slab::default();
        assert_eq!((slab.insert(1), slab.insert(3)), (0, 1));
        slab.get(0).expect("it is open").queued = 7;
        slab.remove(0, false);
        slab.remove(0, false);
        assert_eq!((slab.find(1), slab.open()), (None, 1));
        assert_eq!(slab.insert(5), 0);
        assert_eq!(slab.get(0).expect("it is open").queued, 0);
        assert_eq!((slab.find(5), slab.find(3), slab.open()), (Some(0), Some(1), 2));
    }

    #[test]
    fn closed_streams_are_not_visited_and_their_memory_is_freed() {
        let mut slab = Slab::default();
        let ids = (0..1000).map(|number| 2 * number + 1);
        let slots: Vec<u32> = ids.map(|id| slab.insert(id)).collect();
        // Removing in this order moves slots within the open list. Slots 500 and 7 stay open.
        let (left, right) = slots.split_at(500);
        for slot in left.iter().rev().chain(&right[1..]).filter(|slot| **slot != 7) {
            slab.remove(*slot, true);
            assert!(!slab.shrink(SLOTS_KEPT));
        }
        assert_eq!(slab.slots(), [500, 7]);
        slab.remove(7, true);
        slab.remove(500, true);
        assert!(slab.shrink(SLOTS_KEPT) && !slab.shrink(SLOTS_KEPT));
        let kept = slab.streams.capacity() + slab.free.capacity() + slab.index.capacity();
        assert_eq!((kept, slab.open(), slab.closed(1001)), (0, 0, Closed::ByUs));
        assert_eq!((slab.insert(2001), slab.find(2001)), (0, Some(0)));
    }

    #[test]
    fn a_burst_beside_a_long_lived_stream_leaves_few_slots_and_uses_no_slot_twice() {
        let (mut slab, mut ids) = (Slab::default(), (1..).step_by(2));
        slab.insert(ids.next().unwrap());
        for _ in 0..3 {
            let mut slots: Vec<u32> = ids.by_ref().take(5000).map(|id| slab.insert(id)).collect();
            for slot in &slots {
                slab.remove(*slot, true);
                assert!(!slab.shrink(SLOTS_KEPT));
            }
            slots.sort_unstable();
            assert!(slots.into_iter().eq(1..=5000));
            assert_eq!((slab.streams.capacity(), slab.find(1)), (SLOTS_KEPT, Some(0)));
        }
        assert!(slab.unused_bytes() > 0 && !slab.shrink(SLOTS_KEPT_UNDER_PRESSURE));
        assert_eq!(slab.unused_bytes(), 0);
    }

    #[test]
    fn the_size_of_a_stream_is_close_to_the_bytes_counted_for_it() {
        let size = size_of::<Stream>();
        assert!((STREAM_BYTES * 3 / 4..=STREAM_BYTES).contains(&size), "{size}");
    }

    #[test]
    fn recently_closed_streams_are_remembered() {
        let mut slab = Slab::default();
        for id in 0..RECENT as u32 + 1 {
            let slot = slab.insert(2 * id + 1);
            slab.remove(slot, id % 2 == 0);
        }
        assert_eq!(slab.closed(1), Closed::Forgotten);
        assert_eq!((slab.closed(3), slab.closed(5)), (Closed::Known, Closed::ByUs));
    }
}
