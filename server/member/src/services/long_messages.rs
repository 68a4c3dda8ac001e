//! Sends long messages in pieces: large answers, and the events of a large revision.
//!
//! The client still gets one message. The edge reads each piece ([`holdfast_core::pieces`]) when the
//! stream has room for it. So the length of a message costs no memory.
//!
//! Laws:
//!  1. The messages of a stream keep their order. A watch stream is not polled while it has an entry here.
//!  2. At most [`READS_MAX`] pieces are read at a time, and the streams are served round robin.
//!     Measuring the size of a revision takes long, so those reads have a separate queue.
//!  3. A message keeps old files and memory only within limits (`long_messages/old_states.rs`).
//!  4. A call that is ended within a message gets the rest of that message before its status.
//!  5. The bytes that are buffered here count towards the memory of their connection.
//!
//! Price: a message cannot be taken back. If a piece cannot be read, the stream is reset, and the client
//! does not get the error's text.
//!
//! Worked example: a list has 600 MB. Its length and its header are sent at once. Then 300 pieces follow,
//! each when the client has taken most of the earlier ones.

mod old_states;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::unread::Unread;
use holdfast_core::id::{Revision, Term};
use holdfast_core::pieces::Piece;
use holdfast_core::time::Instant;
use holdfast_core::watch::{SharedView, WatchResponse, WatchStreamId};
use holdfast_net::call::{GrpcStatus, Reply, StreamId};
use holdfast_net::grpc::Taken;
use holdfast_net::payload::{Part, Payload};
use holdfast_net::wire;

use super::context::CallContext;
pub(super) use old_states::STALL_MAX;

const READS_MAX: usize = 8;
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The indexes of the two kinds of reads in [`LongMessages::lanes`].
const PIECES: usize = 0;
const MEASURES: usize = 1;

#[derive(Default)]
pub(super) struct LongMessages {
    streams: BTreeMap<StreamId, Outflow>,
    lanes: [Lane; 2],
    checked_at: Instant,
}

#[derive(Default)]
struct Lane {
    /// The streams that wait to read, in round-robin order. Ended streams are skipped.
    turns: VecDeque<StreamId>,
    reads: usize,
}

impl Lane {
    fn is_ready(&self) -> bool {
        !self.turns.is_empty() && self.reads < READS_MAX
    }
}

/// What a stream must still send.
#[derive(Default)]
struct Outflow {
    items: VecDeque<Item>,
    /// The bytes of the current message that are still to be sent.
    rest: usize,
    /// Whether the call ends with the current message.
    ends_call: bool,
    state: State,
}

impl Outflow {
    fn held_bytes(&self) -> usize {
        let bytes = |item: &Item| match item {
            Item::Message(bytes, _) | Item::Bytes(bytes) => bytes.len(),
            Item::Unread(_) | Item::End(_) | Item::Revision(..) => 0,
        };
        self.items.iter().map(|item| size_of::<Item>() + bytes(item)).sum()
    }

    /// The watcher for which the size of a revision's events must be measured next.
    fn unmeasured(&self) -> Option<i64> {
        match self.items.front()? {
            Item::Revision(source, response, _) if source.unread.bytes == 0 => Some(response.id),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    WaitsForTurn,
    /// The stream has been full since this time.
    WaitsForRoom(Instant),
    /// A piece is being read, in the lane with this index.
    Reading(usize),
}

enum Item {
    /// A whole message that is queued behind a long one, and the id of the watcher that it
    /// advances. A progress notification for all watchers has the id -1.
    Message(Payload, Option<i64>),
    /// The next part of the long message.
    Bytes(Payload),
    Unread(Source),
    End(GrpcStatus),
    /// A watch response without its events. It is not measured yet, or is sent in fragments.
    Revision(Source, Box<WatchResponse>, Term),
}

/// Content that is not read yet, and a state from which it can be read.
struct Source {
    unread: Unread,
    view: SharedView,
    /// A compaction to this revision may remove the content from later states.
    revision: Revision,
    /// Since when newer states lack the content, because of a compaction.
    old_since: Option<Instant>,
}

impl Source {
    /// `revision` is that of the message's header.
    fn new(unread: Unread, view: SharedView, revision: Revision) -> Source {
        Source { revision: unread.revision().unwrap_or(revision), unread, view, old_since: None }
    }
}

impl Item {
    fn source(&mut self) -> Option<&mut Source> {
        match self {
            Item::Unread(source) | Item::Revision(source, ..) => Some(source),
            Item::Message(..) | Item::Bytes(_) | Item::End(_) => None,
        }
    }
}

impl LongMessages {
    pub(super) fn has(&self, stream: StreamId) -> bool {
        self.streams.contains_key(&stream)
    }

    /// The next time at which long messages have work, even if the driver has no turn.
    pub(super) fn deadline(&self) -> Instant {
        match self.streams.is_empty() {
            true => Instant::NEVER,
            false if self.lanes.iter().any(Lane::is_ready) => Instant(0),
            false => self.checked_at + CHECK_PERIOD,
        }
    }

    /// Continues a stream that has room again.
    pub(super) fn resume(&mut self, stream: StreamId) {
        let outflow = self.streams.get_mut(&stream);
        if let Some(outflow) = outflow.filter(|it| matches!(it.state, State::WaitsForRoom(_))) {
            outflow.state = State::WaitsForTurn;
            self.lanes[PIECES].turns.push_back(stream);
        }
    }

    /// Drops the messages of a call that has ended. Returns whether the edge is reading a piece for it.
    pub(super) fn forget(&mut self, stream: StreamId) -> bool {
        let is_reading = self.end_read(stream);
        self.streams.remove(&stream);
        is_reading
    }

    /// Ends the stream's current read, and queues the stream for the next. False if it was not reading.
    fn end_read(&mut self, stream: StreamId) -> bool {
        let Some(outflow) = self.streams.get_mut(&stream) else { return false };
        let State::Reading(lane) = outflow.state else { return false };
        outflow.state = State::WaitsForTurn;
        self.lanes[lane].reads -= 1;
        self.lanes[PIECES].turns.push_back(stream);
        true
    }

    fn outflow(&mut self, stream: StreamId) -> &mut Outflow {
        self.streams.entry(stream).or_insert_with(|| {
            self.lanes[PIECES].turns.push_back(stream);
            Outflow::default()
        })
    }
}

impl CallContext {
    /// Begins to send an answer, whose unread parts are in `view`. `revision` is that of its header.
    pub(crate) fn send_long_answer(
        &mut self,
        stream: StreamId,
        parts: Vec<Part>,
        view: &SharedView,
        revision: Revision,
    ) {
        let outflow = self.long.outflow(stream);
        (outflow.rest, outflow.ends_call) = (parts.iter().map(Part::bytes).sum(), true);
        outflow.items.extend(parts.into_iter().map(|part| match part {
            Part::Bytes(bytes) => Item::Bytes(bytes),
            Part::Unread(unread) => Item::Unread(Source::new(unread, view.clone(), revision)),
        }));
        self.count_held(stream);
    }

    /// Begins to send a watch response with these events. Call it right after the poll.
    pub(crate) fn send_long_events(
        &mut self,
        stream: StreamId,
        unread: Unread,
        response: WatchResponse,
        term: Term,
    ) {
        let view = self.edge.source_of(&unread);
        let source = Source::new(unread, view, response.revision);
        let outflow = self.long.outflow(stream);
        outflow.items.push_back(Item::Revision(source, Box::new(response), term));
    }

    /// Sends a whole message of a watch stream, after its long ones (law 1).
    pub(crate) fn send_in_order(
        &mut self,
        stream: StreamId,
        mut message: Payload,
        of: &WatchResponse,
    ) {
        match self.long.streams.get_mut(&stream) {
            Some(outflow) => {
                message.detach();
                outflow.items.push_back(Item::Message(
                    message,
                    (!of.created && !of.canceled).then_some(of.id),
                ));
            }
            None => _ = self.send(stream, message, false),
        }
    }

    /// Tells the connection how much memory a stream's watchers and queued messages hold (law 5).
    pub(crate) fn count_held(&self, stream: StreamId) {
        let waiting = self.long.streams.get(&stream).map_or(0, Outflow::held_bytes);
        let watchers = self.edge.watch_bytes(WatchStreamId(stream.0));
        self.calls.streams().set_held(stream, waiting + watchers);
    }

    /// Handles a failed read for a stream. If the read met damage in a revision of which nothing
    /// was sent yet, only that watcher is cancelled.
    pub(crate) fn fail_piece(&mut self, stream: StreamId, rejection: Rejection) {
        let outflow =
            self.long.streams.get_mut(&stream).filter(|_| rejection == Rejection::Corrupt);
        let Some((watcher, outflow)) = outflow.and_then(|it| Some((it.unmeasured()?, it))) else {
            return self.break_off(stream, wire::status_of(rejection));
        };
        // Drop the watcher's later events and progress notifications, which would hide the gap.
        outflow.items.retain(|item| match item {
            Item::Revision(_, response, _) => response.id != watcher,
            Item::Message(_, Some(advanced)) => ![watcher, -1].contains(advanced),
            _ => true,
        });
        self.long.end_read(stream);
        self.edge.cancel_damaged(WatchStreamId(stream.0), watcher);
    }

    /// Ends a call early. A partly sent message is completed before the status (law 4).
    pub(super) fn end(&mut self, stream: StreamId, status: GrpcStatus) {
        if self.long.streams.get(&stream).is_none_or(|outflow| outflow.rest == 0) {
            return self.break_off(stream, status);
        }
        let mut outflow = self.long.streams.remove(&stream).expect("it was found above");
        let is_full = self.calls.is_full(stream);
        self.forget(stream);
        let is_part = |item: &&Item| matches!(item, Item::Bytes(_) | Item::Unread(_));
        outflow.items.truncate(outflow.items.iter().take_while(is_part).count());
        outflow.items.push_back(Item::End(status));
        self.long.streams.insert(stream, outflow);
        if is_full {
            self.calls.set_full(stream);
        }
    }

    /// Sends the pieces that were read, and begins further ones.
    pub(crate) fn continue_long_messages(&mut self, now: Instant) {
        for (stream, piece) in self.edge.take_pieces() {
            self.take_piece(stream, piece);
        }
        if self.long.streams.is_empty() {
            return self.long.lanes = Default::default();
        }
        if self.long.checked_at + CHECK_PERIOD <= now {
            self.long.checked_at = now;
            self.leave_old_states(now);
        }
        for lane in [PIECES, MEASURES] {
            while self.long.lanes[lane].reads < READS_MAX
                && let Some(stream) = self.long.lanes[lane].turns.pop_front()
            {
                self.take_turn(stream, lane, now);
            }
        }
    }

    /// Queues the bytes of a piece that was read, ahead of the unread rest.
    fn take_piece(&mut self, stream: StreamId, piece: Piece) {
        let Some(outflow) = self.long.streams.get_mut(&stream) else { return };
        let Piece { chunks, count, rest } = piece;
        let (items, has_more) = (&mut outflow.items, rest.bytes > 0);
        let mut item = items.pop_front().expect("the piece was read for it");
        item.source().expect("only a source is read").unread = rest;
        let (bytes, left) = match item {
            Item::Revision(source, mut response, term) => {
                self.calls.streams().tallies().events.add(count as u64);
                response.fragment = has_more && source.unread.is_fragmented();
                let head = self.codec.encode_watch(term, &response);
                if !source.unread.is_fragmented() {
                    outflow.rest = head.len() + source.unread.bytes;
                    (Some(Item::Bytes(head)), Item::Unread(source))
                } else {
                    let fragment = head.pieces().cloned().chain(chunks).collect();
                    let fragment = (count > 0).then_some(Item::Message(fragment, None));
                    (fragment, Item::Revision(source, response, term))
                }
            }
            unread => {
                let events = if outflow.ends_call { 0 } else { count };
                self.calls.streams().tallies().events.add(events as u64);
                (Some(Item::Bytes(chunks.into_iter().collect())), unread)
            }
        };
        has_more.then_some(left).into_iter().chain(bytes).for_each(|item| items.push_front(item));
        self.long.end_read(stream);
        self.send_ready(stream);
    }

    /// Begins the stream's next piece, if it has room.
    fn take_turn(&mut self, stream: StreamId, lane: usize, now: Instant) {
        // The queue may still list a stream because of an earlier long message.
        if self.long.streams.get(&stream).is_none_or(|outflow| outflow.state != State::WaitsForTurn)
        {
            return;
        }
        self.send_ready(stream);
        let Some(outflow) = self.long.streams.get_mut(&stream) else { return };
        if lane == PIECES && outflow.unmeasured().is_some() {
            return self.long.lanes[MEASURES].turns.push_back(stream);
        }
        let room = self.calls.room(stream);
        if room == 0 {
            outflow.state = State::WaitsForRoom(now);
            return;
        }
        outflow.state = State::Reading(lane);
        self.long.lanes[lane].reads += 1;
        let source = outflow.items.front_mut().and_then(Item::source).expect("the rest was sent");
        self.edge.read_piece(stream, source.unread.clone(), source.view.clone(), room);
    }

    /// Sends the items before the next one that must be read. Removes the stream's entry if none is left.
    fn send_ready(&mut self, stream: StreamId) {
        while let Some(outflow) = self.long.streams.get_mut(&stream) {
            let reply = match outflow.items.pop_front_if(|item| item.source().is_none()) {
                Some(Item::Message(message, _)) => Reply::Message { stream, message, last: false },
                Some(Item::Bytes(part)) => {
                    outflow.rest -= part.len();
                    let (rest, last) = (outflow.rest, outflow.ends_call && outflow.rest == 0);
                    Reply::Part { stream, part, rest, last }
                }
                Some(Item::End(status)) => return self.break_off(stream, status),
                _ if outflow.items.is_empty() => break,
                _ => return self.count_held(stream),
            };
            if self.calls.reply(stream, reply) == Taken::Gone {
                return self.forget(stream);
            }
        }
        match self.long.streams.remove(&stream) {
            Some(Outflow { ends_call: true, .. }) => self.calls.set_writable(stream),
            Some(_) => self.edge.resume_watch(WatchStreamId(stream.0)),
            None => {}
        }
        self.count_held(stream);
    }
}
