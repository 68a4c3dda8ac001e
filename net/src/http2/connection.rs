//! One connection as a state machine: bytes and replies in, bytes and calls out.
//!
//! ```text
//!  bytes ── receive ──► control ─┐                          ┌─► events (calls, messages, ..)
//!                       request ─┴─► streams in their slab ─┤
//!  replies ── reply ──► answer  ────────────────────────────┴─► output
//!  time ── tick ──────► clock
//! ```
//!
//! It reads no clock and waits for nothing. `receive` handles the frames of a read as long as the
//! output has room for their answers. The remaining frames wait for room, and
//! [`Connection::resume`] handles them. The caller takes the events afterwards. All replies that
//! were given leave with the next write of `output`.
//!
//! Not handled here: sockets, and etcd's methods. Laws:
//! 1. Any input leads to events, output or the end of the connection, never to a panic.
//! 2. Each call that the services get ends once: by their last reply or by `Cancelled`, also when
//!    the connection ends. After their last reply they get no more events of the call.
//! 3. [`Http2Options`] limits everything that a client can make grow, except unary answers. The
//!    services limit those, and a client that does not read them can begin no new calls
//!    (`unsent_bytes_max`). `connection/pressure.rs` limits all connections together.
//! 4. DATA is written only within the stream's and the connection's window. Every received byte
//!    returns to the client's windows once, as soon as the connection does not hold it any more.
//! 5. The output exceeds its limit by the answer to one frame at most. The caller reads no more
//!    input until all received frames are handled.
//!
//! Worked example: 16 puts arrive in one read. `receive` makes 16 `Call` events. After one flush of
//! the log 16 replies are given, and `output` has 16 answers for one write.

mod answer;
mod clock;
mod control;
mod http;
mod pressure;
mod request;
mod sharing;

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Bytes;
use holdfast_core::time::Instant;

use super::frame::{self, HEAD, Head, Kind, MAX_31, PAYLOAD_MAX, Reason};
use super::head::HeadReader;
use super::hpack::Decoder;
use super::options::Http2Options;
use super::outbox::Outbox;
use super::police::{Bucket, PingLimit};
use super::slab::{SLOTS_KEPT, Slab};
use crate::call::{Code, FromClient, GrpcStatus, StreamId};
use crate::sniff::PREFACE;
pub use answer::Taken;
use clock::Clock;
pub use http::FirstRequest;
pub(crate) use http::{HttpPart, HttpStreamId};
pub(crate) use pressure::Pressure;
use request::Block;
use sharing::Sharing;
pub(super) use sharing::{Grant, Parking};
pub(crate) use sharing::{LargeRequest, MemoryUse};

/// Once this many bytes are decompressed, further frames wait until the services have the messages.
const UNPACKED_MAX: usize = 1 << 20;

/// The initial size of HTTP/2's windows (RFC 9113, 6.9.2).
const WINDOW: u32 = 65_535;

/// Parameters of SETTINGS.
const SETTINGS_HEADER_TABLE_SIZE: u16 = 1;
const SETTINGS_ENABLE_PUSH: u16 = 2;
const SETTINGS_MAX_CONCURRENT_STREAMS: u16 = 3;
const SETTINGS_INITIAL_WINDOW_SIZE: u16 = 4;
const SETTINGS_MAX_FRAME_SIZE: u16 = 5;
const SETTINGS_MAX_HEADER_LIST_SIZE: u16 = 6;

/// The most open streams of one connection, whatever the options say. A client can use more
/// connections.
const STREAMS_MAX: usize = 1 << 17;

/// The buffer of an incomplete frame is kept for the next one if its capacity is at most this.
const TAIL_KEPT: usize = 1 << 10;

/// Gives ids to calls, and memory to their messages.
pub trait Names {
    /// A new id for the call in a slot. `None` if there are too many calls.
    fn name(&mut self, slot: u32) -> Option<StreamId>;

    /// Copies a complete message of a method whose
    /// [request ends with the call](crate::call::Method::request_ends_with_call). The copy may share
    /// memory with others.
    fn keep(&mut self, message: &[u8]) -> Bytes {
        Bytes::copy_from_slice(message)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The client disconnected, or the connection was drained and has no open call.
    Closed,
    /// The client did not send the preface and SETTINGS in time.
    HandshakeTimeout,
    /// The client sent nothing for too long, not even the answer to a ping.
    KeepaliveTimeout,
    /// The client violated the protocol, or exceeded a limit.
    Broken(Broken),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The error code in GOAWAY.
    pub reason: Reason,
    /// The error as text, for the logs of both sides.
    pub text: &'static str,
}

fn broken(reason: Reason, text: &'static str) -> Broken {
    Broken { reason, text }
}

fn protocol(text: &'static str) -> Broken {
    broken(Reason::Protocol, text)
}

fn frame_size(text: &'static str) -> Broken {
    broken(Reason::FrameSize, text)
}

fn calm(text: &'static str) -> Broken {
    broken(Reason::EnhanceYourCalm, text)
}

/// How much of the connection's handshake has been received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// This many bytes of the preface have arrived.
    Preface(usize),
    /// The whole preface. SETTINGS must follow.
    Settings,
    Open,
}

pub struct Connection {
    options: Http2Options,
    now: Instant,
    last_read: Instant,
    phase: Phase,
    /// The first bytes of an incomplete frame.
    tail: Vec<u8>,
    /// Received frames that wait until the output has room, or the services have taken their events.
    rest: Vec<u8>,
    block: Block,
    decoder: Decoder,
    reader: HeadReader,
    /// The highest id of the streams that were begun.
    last_id: u32,
    recv_window: i64,
    recv_unreturned: u32,
    unfinished: usize,
    slab: Slab,
    out: Outbox,
    frame_max: usize,
    send_window: i64,
    send_window_initial: i64,
    /// Streams that have something to send and a window for it.
    ready: VecDeque<u32>,
    /// Streams that are no longer full, so that their buffered input can be handled.
    resumable: Vec<u32>,
    /// Streams with a long answer that is being compressed, or waits for compression.
    packing: VecDeque<u32>,
    /// Bytes that were decompressed since the services last got their events.
    unpacked: usize,
    unsent: usize,
    /// The number of streams with messages in their queues.
    streams_waiting: usize,
    /// When the client was last known to read its answers, and whether it has read any since.
    moved_at: Instant,
    has_moved: bool,
    pings: PingLimit,
    cancels: Bucket,
    /// How many frames for closed streams the client may still send without penalty. It cannot know
    /// at once that the server has ended a call.
    late_frames: u64,
    idle_frames: Bucket,
    clock: Clock,
    events: Vec<FromClient>,
    /// HTTP requests that are not gRPC and were not taken yet.
    new_http_requests: VecDeque<HttpStreamId>,
    sharing: Sharing,
    end: Option<End>,
}

impl Connection {
    /// A connection that a client has just opened. Its output begins with our SETTINGS.
    pub fn new(mut options: Http2Options, now: Instant) -> Connection {
        // The windows cannot be smaller than the default, because clients use it until they know
        // our SETTINGS.
        options.stream_window = options.stream_window.clamp(WINDOW, MAX_31);
        options.connection_window = options.connection_window.clamp(WINDOW, MAX_31);
        let mut connection = Connection {
            now,
            last_read: now,
            phase: Phase::Preface(0),
            tail: Vec::new(),
            rest: Vec::new(),
            block: Block::default(),
            decoder: Decoder::default(),
            reader: HeadReader::default(),
            last_id: 0,
            recv_window: i64::from(options.connection_window),
            recv_unreturned: 0,
            unfinished: 0,
            slab: Slab::default(),
            out: Outbox::new(options.output_bytes_max),
            frame_max: PAYLOAD_MAX,
            send_window: i64::from(WINDOW),
            send_window_initial: i64::from(WINDOW),
            ready: VecDeque::new(),
            resumable: Vec::new(),
            packing: VecDeque::new(),
            unpacked: 0,
            unsent: 0,
            streams_waiting: 0,
            moved_at: now,
            has_moved: false,
            pings: PingLimit::new(options.keepalive_min),
            cancels: Bucket::new(options.cancels),
            late_frames: 0,
            idle_frames: Bucket::new(options.idle_frames),
            clock: Clock::new(&options, now),
            events: Vec::new(),
            new_http_requests: VecDeque::new(),
            sharing: Sharing::default(),
            end: None,
            options,
        };
        connection.greet();
        connection
    }

    fn greet(&mut self) {
        let options = &self.options;
        let limited = options.concurrent_streams_max != u32::MAX;
        let settings = [
            (SETTINGS_INITIAL_WINDOW_SIZE, options.stream_window),
            (SETTINGS_MAX_HEADER_LIST_SIZE, options.header_bytes_max),
            (SETTINGS_MAX_CONCURRENT_STREAMS, options.concurrent_streams_max),
        ];
        let more = options.connection_window - WINDOW;
        frame::put_settings(&mut self.out.bytes, &settings[..if limited { 3 } else { 2 }]);
        if more > 0 {
            frame::put_window(&mut self.out.bytes, 0, more);
        }
    }

    /// Handles received bytes. The results are in [`Connection::events`] and
    /// [`Connection::output`].
    pub fn receive(&mut self, now: Instant, bytes: &[u8], names: &mut dyn Names) {
        if self.end.is_some() {
            return;
        }
        self.now = now;
        self.clock.heard(now);
        self.note_read();
        if std::mem::take(&mut self.has_moved) || self.unsent == 0 {
            self.moved_at = now;
        }
        if self.rest.is_empty() {
            self.handle_received(bytes, names);
        } else {
            self.rest.extend_from_slice(bytes);
        }
        self.restore_invariants();
    }

    /// Handles frames while the output has room, and keeps the rest.
    fn handle_received(&mut self, bytes: &[u8], names: &mut dyn Names) {
        self.unpacked = 0;
        match self.take(bytes, names) {
            Ok(rest) if self.end.is_none() => self.rest.extend_from_slice(rest),
            Ok(_) => {}
            Err(broken) => self.break_off(broken),
        }
    }

    /// Continues with frames that waited for room, with streams that were full, and with the
    /// compression of long answers. True if there is more to do at once.
    pub fn resume(&mut self, names: &mut dyn Names) -> bool {
        if self.can_handle_rest() {
            let rest = std::mem::take(&mut self.rest);
            self.handle_received(&rest, names);
        }
        self.unpark();
        self.resume_streams();
        self.pack();
        self.restore_invariants();
        self.is_resumable()
    }

    pub(crate) fn is_resumable(&self) -> bool {
        let streams = !self.resumable.is_empty() || !self.packing.is_empty() || self.can_unpark();
        self.can_handle_rest() || streams
    }

    fn can_handle_rest(&self) -> bool {
        !self.rest.is_empty() && self.end.is_none() && self.out.has_room()
    }

    /// The events for the services, in order.
    pub fn events(&mut self) -> &mut Vec<FromClient> {
        &mut self.events
    }

    /// The first part of the output. Empty if there is no output.
    pub fn output(&self) -> &[u8] {
        self.out.waiting()
    }

    /// Fills `slices` with the next parts of the output, at most `bytes` bytes. Returns the number
    /// of filled slices.
    pub(crate) fn output_slices<'a>(
        &'a self,
        slices: &mut [IoSlice<'a>],
        mut bytes: usize,
    ) -> usize {
        let parts = self.out.parts().map_while(|part| {
            let part = &part[..part.len().min(bytes)];
            bytes -= part.len();
            (!part.is_empty()).then_some(part)
        });
        slices.iter_mut().zip(parts).map(|(slice, part)| *slice = IoSlice::new(part)).count()
    }

    /// Takes the whole output, for callers without a socket. It counts as written.
    pub fn take_output(&mut self) -> Vec<u8> {
        let output = self.out.parts().collect::<Vec<_>>().concat();
        self.wrote(output.len());
        output
    }

    /// Removes the first `count` bytes of the output, which the socket has taken. More output may
    /// follow.
    pub fn wrote(&mut self, count: usize) {
        if count > 0 && !self.wants_input() {
            // Nothing is being read from the socket, so a ping's answer would go unseen. A client
            // that accepts output therefore counts as alive.
            self.clock.heard(self.now);
        }
        self.out.advance(count);
        self.sharing.earn(count);
        self.pump();
        self.restore_invariants();
    }

    /// Whether to read from the socket. While a client does not take its answers, nothing is read
    /// from it.
    pub(crate) fn wants_input(&self) -> bool {
        self.end.is_none() && self.out.has_room() && self.rest.is_empty() && !self.is_paused()
    }

    /// How the connection has ended, if it has. The caller then writes the remaining output, and
    /// closes the socket.
    pub fn end(&self) -> Option<End> {
        self.end
    }

    pub fn calls_open(&self) -> usize {
        self.slab.open()
    }

    /// Ends the connection because the client is gone. Its open calls are cancelled.
    pub fn hang_up(&mut self) {
        self.finish_with(End::Closed);
    }

    /// Handles frames while there is room. Returns the bytes that were not handled.
    fn take<'a>(&mut self, mut bytes: &'a [u8], names: &mut dyn Names) -> Result<&'a [u8], Broken> {
        if let Phase::Preface(seen) = self.phase {
            let count = bytes.len().min(PREFACE.len() - seen);
            if bytes[..count] != PREFACE[seen..seen + count] {
                return Err(protocol("the connection does not begin as HTTP/2"));
            }
            bytes = &bytes[count..];
            let whole = seen + count == PREFACE.len();
            self.phase = if whole { Phase::Settings } else { Phase::Preface(seen + count) };
        }
        if !self.tail.is_empty() {
            bytes = self.complete_tail(bytes, names)?;
        }
        while let Some(head) = bytes.first_chunk::<HEAD>().map(Head::read) {
            if !self.out.has_room() || self.unpacked >= UNPACKED_MAX {
                return Ok(bytes);
            }
            check_length(&head)?;
            let Some(payload) = bytes.get(HEAD..HEAD + head.length) else { break };
            self.frame(head, payload, names)?;
            bytes = &bytes[HEAD + head.length..];
        }
        self.tail.extend_from_slice(bytes);
        Ok(&[])
    }

    /// Adds `bytes` to the incomplete frame, and handles it if it is complete. Returns the bytes
    /// after it.
    fn complete_tail<'a>(
        &mut self,
        mut bytes: &'a [u8],
        names: &mut dyn Names,
    ) -> Result<&'a [u8], Broken> {
        loop {
            let head = self.tail.first_chunk::<HEAD>().map(Head::read);
            let whole = head.map_or(HEAD, |head| HEAD + head.length);
            if let Some(head) = head {
                check_length(&head)?;
            }
            let count = bytes.len().min(whole - self.tail.len());
            self.tail.extend_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
            if self.tail.len() < whole {
                return Ok(bytes);
            }
            // If `head` is `None`, this pass has only completed the frame's header. The next pass
            // reads the frame's length from it.
            let Some(head) = head else { continue };
            let mut tail = std::mem::take(&mut self.tail);
            self.frame(head, &tail[HEAD..], names)?;
            tail.clear();
            if tail.capacity() <= TAIL_KEPT {
                self.tail = tail;
            }
            return Ok(bytes);
        }
    }

    #[inline]
    fn frame(&mut self, head: Head, payload: &[u8], names: &mut dyn Names) -> Result<(), Broken> {
        if self.block.is_open() && (head.kind != Kind::Continuation || !self.block.is_of(&head)) {
            return Err(protocol("a header block is interrupted by another frame"));
        }
        if self.phase == Phase::Settings && head.kind != Kind::Settings {
            return Err(protocol("the first frame is not SETTINGS"));
        }
        match head.kind {
            Kind::Data => self.data(head, payload, names),
            Kind::Headers => self.headers(head, payload, names),
            Kind::Continuation => self.continuation(head, payload, names),
            Kind::Priority => self.priority(head, payload),
            Kind::RstStream => self.rst_stream(head, payload),
            Kind::Settings => self.settings(head, payload),
            Kind::PushPromise => Err(protocol("a client has nothing to promise")),
            Kind::Ping => self.ping(head, payload),
            Kind::Goaway => self.goaway(head, payload),
            Kind::WindowUpdate => self.window_update(head, payload),
            Kind::Unknown => self.idle_frame(),
        }
    }

    /// Counts a frame without effect. Too many of them end the connection.
    fn idle_frame(&mut self) -> Result<(), Broken> {
        let often = !self.idle_frames.take(self.now);
        if often { Err(calm("too many frames that say nothing")) } else { Ok(()) }
    }

    /// Resets a stream whose client violated the protocol.
    fn reset(&mut self, slot: u32, reason: Reason) -> Result<(), Broken> {
        let Some(stream) = self.slab.get(slot) else { return Ok(()) };
        frame::put_reset(&mut self.out.bytes, stream.id, reason);
        self.cancel(slot, true);
        self.count_cancel()
    }

    /// Resets a stream that was never opened.
    fn refuse(&mut self, id: u32, reason: Reason) -> Result<(), Broken> {
        frame::put_reset(&mut self.out.bytes, id, reason);
        self.slab.remember(id, true);
        self.count_cancel()
    }

    fn count_cancel(&mut self) -> Result<(), Broken> {
        let often = !self.cancels.take(self.now);
        if often { Err(calm("too many streams are cancelled")) } else { Ok(()) }
    }

    /// Counts a frame for a closed stream against the rate limit for cancellations. Frames that may
    /// have been in flight when the server ended a call are exempt (`late_frames`).
    fn count_late_frame(&mut self) -> Result<(), Broken> {
        let Some(left) = self.late_frames.checked_sub(1) else { return self.count_cancel() };
        self.late_frames = left;
        Ok(())
    }

    /// Ends a call without an answer. The services get `Cancelled` if they know the call and have
    /// not answered it.
    fn cancel(&mut self, slot: u32, by_us: bool) {
        let Some(stream) = self.slab.get(slot) else { return };
        if let (Some(stream), false) = (stream.name, stream.answered) {
            self.events.push(FromClient::Cancelled { stream });
        }
        self.close(slot, by_us);
    }

    /// Frees the slot and everything that was counted for it.
    fn close(&mut self, slot: u32, by_us: bool) {
        self.return_grant(slot);
        let Some(stream) = self.slab.get(slot) else { return };
        self.unfinished -= stream.counted + stream.kept;
        self.unsent -= stream.unsent();
        self.streams_waiting -= usize::from(!stream.queue.is_empty());
        self.sharing.of_services -= stream.of_services as usize;
        self.recv_unreturned += stream.held.len() as u32;
        self.slab.remove(slot, by_us);
        self.free_slots(SLOTS_KEPT);
    }

    fn free_slots(&mut self, kept: usize) {
        if self.slab.shrink(kept) {
            self.ready = VecDeque::new();
            self.resumable = Vec::new();
            self.packing = VecDeque::new();
        }
    }

    fn break_off(&mut self, broken: Broken) {
        let last = self.clock.last_promised(self.last_id);
        frame::put_goaway(&mut self.out.bytes, last, broken.reason, broken.text);
        self.finish_with(End::Broken(broken));
    }

    fn finish_with(&mut self, end: End) {
        self.end.get_or_insert(end);
        self.rest = Vec::new();
        for slot in self.slab.slots() {
            self.cancel(slot, true);
        }
    }

    /// Whether to send a WINDOW_UPDATE for the connection. It is due when the handled bytes reach
    /// half of the window, or reach what the client may still send. The second case matters when
    /// full streams hold most of the window.
    fn returns_window(&self) -> bool {
        let half = self.recv_unreturned >= self.options.connection_window / 2;
        half || self.recv_unreturned > 0 && i64::from(self.recv_unreturned) >= self.recv_window
    }

    /// Runs after every change: returns received bytes to the window, and ends a drained
    /// connection.
    fn restore_invariants(&mut self) {
        if self.end.is_none() && self.returns_window() {
            let by = std::mem::take(&mut self.recv_unreturned);
            self.recv_window += i64::from(by);
            frame::put_window(&mut self.out.bytes, 0, by);
        }
        if self.clock.is_drained() && self.slab.open() == 0 {
            self.end.get_or_insert(End::Closed);
        }
    }
}

fn check_length(head: &Head) -> Result<(), Broken> {
    if head.length > PAYLOAD_MAX {
        return Err(frame_size("a frame is longer than SETTINGS_MAX_FRAME_SIZE"));
    }
    Ok(())
}

fn status(code: Code, message: &str) -> GrpcStatus {
    GrpcStatus { code, message: message.to_string() }
}

#[cfg(test)]
mod tests;
