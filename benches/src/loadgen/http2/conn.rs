//! One client connection: HTTP/2 frames, flow control both ways, and gRPC calls of every kind.
//!
//! A slot carries one stream at a time, so the number of slots is the number of calls in flight.
//! Whole messages are passed on from the read buffer, without a copy. Leaves out push and
//! priorities, which a client does not need.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::io::{self, ErrorKind};
use std::mem::take;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use holdfast_net::http2::hpack::Decoder;
use rustls::Connection;

use super::frame::{self, Call, Frame, frame, number, unpadded};
use super::hpack::{Encoder, Head};
use super::socket::Socket;
use crate::loadgen::Tls;

/// The flow-control windows that the client gives the server, for a stream and for the connection.
const STREAM_WINDOW: u32 = 16 << 20;
const CONN_WINDOW: u32 = 64 << 20;
const MESSAGE_MAX: usize = 1 << 30;
const BLOCK_MAX: usize = 1 << 20;

pub(in crate::loadgen) trait Answers {
    fn message(&mut self, _conn: &mut Conn, _slot: usize, _message: &[u8]) {}
    /// Receives the next raw bytes of a RangeStream answer, whose messages are not reassembled.
    fn bytes(&mut self, _conn: &mut Conn, _slot: usize, _bytes: &[u8]) {}
    /// The slot's stream is over; the slot may be used again at once.
    fn ended(&mut self, _conn: &mut Conn, _slot: usize, _end: Result<(), String>) {}
}

/// Whether the client sends further messages on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::loadgen) enum Says {
    Once,
    More,
}

#[derive(Default)]
struct Slot {
    /// The stream id; 0 while the slot is idle.
    stream: u32,
    send_window: i64,
    out: Vec<u8>,
    sent: usize,
    /// Whether the stream ends after the data in `out`. `closed` is set once the end was sent.
    last: bool,
    closed: bool,
    /// The beginning of a message whose rest has not come.
    partial: Vec<u8>,
    /// Whether the answer goes to [`Answers::bytes`].
    is_raw: bool,
    unconfirmed: u32,
    http: Option<u32>,
}

pub(in crate::loadgen) struct Conn {
    number: usize,
    authority: String,
    socket: Socket,
    closed: bool,
    /// The read buffer. The frames before `begun` were handled, and the data ends at `filled`.
    input: Vec<u8>,
    begun: usize,
    filled: usize,
    output: Vec<u8>,
    next_stream: u32,
    streams: HashMap<u32, usize, BuildHasherDefault<StreamHasher>>,
    slots: Vec<Slot>,
    /// Slots whose call waits for SETTINGS or for a free stream. The slots in `blocked` wait for a
    /// flow-control window.
    queued: VecDeque<(usize, Call)>,
    blocked: VecDeque<usize>,
    streams_max: usize,
    stream_window: i64,
    send_window: i64,
    unconfirmed: u32,
    settled: bool,
    joins_messages: bool,
    /// A header block whose end has not come: its stream, the flags of its HEADERS frame, its
    /// bytes.
    partial: Option<(u32, u8, Vec<u8>)>,
    /// Spare buffers for reassembling messages. The last is reused first, as it is still in the CPU
    /// cache.
    joints: Vec<Vec<u8>>,
    decoder: Decoder,
    encoder: Encoder,
}

impl Conn {
    /// Connects, and prepares the client's first frames. `number` is the connection's number in its
    /// thread.
    pub(crate) fn open(
        address: SocketAddr,
        tls: Option<&Tls>,
        slots: usize,
        number: usize,
    ) -> io::Result<Conn> {
        let socket = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
        let session = tls.map(|tls| tls.connect(address).map(Connection::Client)).transpose()?;
        let socket = Socket::new(socket, session)?;
        Ok(Conn {
            number,
            authority: address.to_string(),
            socket,
            closed: false,
            input: vec![0; 256 << 10],
            begun: 0,
            filled: 0,
            output: greeting(),
            next_stream: 1,
            streams: HashMap::default(),
            slots: (0..slots).map(|_| Slot::default()).collect(),
            queued: VecDeque::new(),
            blocked: VecDeque::new(),
            streams_max: usize::MAX,
            stream_window: frame::WINDOW,
            send_window: frame::WINDOW,
            unconfirmed: 0,
            settled: false,
            joins_messages: true,
            partial: None,
            joints: Vec::new(),
            decoder: Decoder::default(),
            encoder: Encoder::new(tls.is_some()),
        })
    }

    /// Lets all calls carry a token. Call this before the first call.
    pub(crate) fn set_token(&mut self, token: Option<&str>) {
        self.encoder.token = token.map(str::to_owned);
    }

    /// Passes all answers to [`Answers::bytes`] without reassembly, so their size costs no memory.
    pub(crate) fn join_no_messages(&mut self) {
        self.joins_messages = false;
    }

    pub(crate) fn number(&self) -> usize {
        self.number
    }

    pub(crate) fn slots(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.socket.tcp()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Starts a call in an idle slot; `fill` writes the request message.
    pub(crate) fn call(
        &mut self,
        slot: usize,
        call: Call,
        says: Says,
        fill: impl FnOnce(&mut Vec<u8>),
    ) {
        let state = &mut self.slots[slot];
        state.out.clear();
        state.partial.clear();
        state.is_raw = call == Call::RangeStream || !self.joins_messages;
        (state.sent, state.unconfirmed, state.http) = (0, 0, None);
        (state.last, state.closed) = (says == Says::Once, false);
        frame::put_grpc(&mut state.out, fill);
        if self.may_begin() && self.queued.is_empty() {
            self.begin(slot, call);
        } else {
            self.queued.push_back((slot, call));
        }
    }

    /// Sends a further message on the open stream of a slot.
    pub(crate) fn say(&mut self, slot: usize, fill: impl FnOnce(&mut Vec<u8>)) {
        frame::put_grpc(&mut self.slots[slot].out, fill);
        self.pump(slot);
    }

    /// Handles a ready socket: reads its data, passes the answers on, and sends the requests that
    /// follow.
    pub(crate) fn ready(&mut self, writable: bool, readable: bool, answers: &mut impl Answers) {
        self.socket.is_writable |= writable;
        if self.closed {
            return;
        }
        if readable && let Err(why) = self.read(answers) {
            return self.close(&why, answers);
        }
        self.flush(answers);
    }

    /// Sends the waiting data, as far as the socket takes it.
    pub(crate) fn flush(&mut self, answers: &mut impl Answers) {
        if let Err(error) = self.socket.send(&mut self.output) {
            self.close(&format!("write: {}", error.kind()), answers);
        }
    }

    /// Closes the connection, and ends every call on it with an error.
    fn close(&mut self, why: &str, answers: &mut impl Answers) {
        self.closed = true;
        self.streams.clear();
        let queued = take(&mut self.queued);
        for slot in 0..self.slots.len() {
            let under_way = take(&mut self.slots[slot].stream) != 0;
            if under_way || queued.iter().any(|(queued, _)| *queued == slot) {
                answers.ended(self, slot, Err(why.to_owned()));
            }
        }
    }

    pub(crate) fn may_begin(&self) -> bool {
        self.settled && self.streams.len() < self.streams_max
    }

    fn begin(&mut self, slot: usize, call: Call) {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.streams.insert(stream, slot);
        let state = &mut self.slots[slot];
        (state.stream, state.send_window) = (stream, self.stream_window);
        let at = self.output.len();
        frame(&mut self.output, 0, frame::HEADERS, frame::END_HEADERS, stream);
        self.encoder.request(&mut self.output, &self.authority, call.path());
        frame::close_frame(&mut self.output, at);
        self.pump(slot);
    }

    /// Sends a slot's messages, as far as the windows allow.
    fn pump(&mut self, slot: usize) {
        let state = &mut self.slots[slot];
        while state.stream != 0 && state.sent < state.out.len() {
            let left = state.out.len() - state.sent;
            let room = self.send_window.min(state.send_window).max(0) as usize;
            let count = left.min(room).min(frame::FRAME_MAX);
            if count == 0 {
                return self.blocked.push_back(slot);
            }
            state.closed = state.last && count == left;
            let flags = if state.closed { frame::END_STREAM } else { 0 };
            frame(&mut self.output, count, frame::DATA, flags, state.stream);
            self.output.extend_from_slice(&state.out[state.sent..state.sent + count]);
            state.sent += count;
            state.send_window -= count as i64;
            self.send_window -= count as i64;
        }
        if state.stream != 0 {
            state.out.clear();
            state.sent = 0;
        }
    }

    fn unblock(&mut self) {
        for slot in take(&mut self.blocked) {
            self.pump(slot);
        }
    }

    fn read(&mut self, answers: &mut impl Answers) -> Result<(), String> {
        loop {
            match self.socket.read(&mut self.input[self.filled..]) {
                Ok(0) => return Err("the server closed the connection".to_owned()),
                Ok(count) => {
                    self.filled += count;
                    let full = self.filled == self.input.len();
                    self.frames(answers)?;
                    if !full {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(format!("read: {}", error.kind())),
            }
        }
    }

    /// Handles all whole frames that have arrived. The rest stays in the buffer, and moves only
    /// when the free space runs short.
    fn frames(&mut self, answers: &mut impl Answers) -> Result<(), String> {
        let input = take(&mut self.input);
        let mut rest = &input[self.begun..self.filled];
        while let Some(frame) = frame::next_frame(&mut rest)? {
            self.frame(frame, answers)?;
        }
        let left = rest.len();
        self.begun = self.filled - left;
        self.input = input;
        if left == 0 || self.filled > self.input.len() / 2 {
            self.input.copy_within(self.begun..self.filled, 0);
            (self.begun, self.filled) = (0, left);
        }
        if self.unconfirmed >= CONN_WINDOW / 2 {
            frame::put_window_update(&mut self.output, 0, take(&mut self.unconfirmed));
        }
        Ok(())
    }

    fn frame(&mut self, frame: Frame<'_>, answers: &mut impl Answers) -> Result<(), String> {
        if self.partial.is_some() != (frame.kind == frame::CONTINUATION) {
            return Err("a header block that is not continued, or none that could be".to_owned());
        }
        match frame.kind {
            frame::DATA => self.data(frame, answers),
            frame::HEADERS => {
                let block = frame::block_of(&frame)?;
                self.block(frame.flags, frame.stream, block.to_vec(), frame.flags, answers)
            }
            frame::CONTINUATION => {
                let (begun, first, mut block) = self.partial.take().expect("checked above");
                block.extend_from_slice(frame.payload);
                if begun != frame.stream || block.len() > BLOCK_MAX {
                    return Err("a bad CONTINUATION frame".to_owned());
                }
                self.block(first, begun, block, frame.flags, answers)
            }
            frame::RST_STREAM => {
                let why = format!("the stream was reset, code {}", number(frame.payload));
                self.end(frame.stream, Err(why), answers);
                Ok(())
            }
            frame::GOAWAY => {
                let code = number(frame.payload.get(4..).unwrap_or_default());
                Err(format!("the server goes away, code {code}"))
            }
            _ => self.housekeeping(frame),
        }
    }

    fn housekeeping(&mut self, frame: Frame<'_>) -> Result<(), String> {
        match frame.kind {
            frame::SETTINGS if !frame.is(frame::ACK) => self.settings(frame.payload),
            frame::PING if !frame.is(frame::ACK) => {
                let length = frame.payload.len();
                frame::frame(&mut self.output, length, frame::PING, frame::ACK, 0);
                self.output.extend_from_slice(frame.payload);
            }
            frame::WINDOW_UPDATE => {
                self.window(frame.stream, i64::from(number(frame.payload) & 0x7fff_ffff));
            }
            _ => {}
        }
        Ok(())
    }

    fn window(&mut self, stream: u32, more: i64) {
        if stream == 0 {
            self.send_window += more;
        } else if let Some(slot) = self.streams.get(&stream) {
            self.slots[*slot].send_window += more;
        }
        if !self.blocked.is_empty() {
            self.unblock();
        }
    }

    fn settings(&mut self, payload: &[u8]) {
        for setting in payload.as_chunks::<6>().0 {
            let value = number(&setting[2..]);
            match setting[1] {
                1 if value < 1024 => self.encoder.indexing = false, // arrives before our first request
                3 => self.streams_max = value as usize,
                4 => {
                    let more = i64::from(value) - self.stream_window;
                    self.stream_window += more;
                    for slot in self.slots.iter_mut().filter(|slot| slot.stream != 0) {
                        slot.send_window += more;
                    }
                }
                _ => {}
            }
        }
        frame(&mut self.output, 0, frame::SETTINGS, frame::ACK, 0);
        self.settled = true;
        self.unblock();
        self.begin_queued();
    }

    fn begin_queued(&mut self) {
        while self.may_begin()
            && let Some((slot, call)) = self.queued.pop_front()
        {
            self.begin(slot, call);
        }
    }

    fn data(&mut self, frame: Frame<'_>, answers: &mut impl Answers) -> Result<(), String> {
        self.unconfirmed += frame.payload.len() as u32;
        let Some(slot) = self.streams.get(&frame.stream).copied() else { return Ok(()) };
        let ends = frame.is(frame::END_STREAM);
        let state = &mut self.slots[slot];
        state.unconfirmed += frame.payload.len() as u32;
        if state.unconfirmed >= STREAM_WINDOW / 2 && !ends {
            frame::put_window_update(&mut self.output, frame.stream, take(&mut state.unconfirmed));
        }
        let payload = unpadded(frame.payload, frame.flags)?;
        if state.is_raw {
            answers.bytes(self, slot, payload);
        } else {
            self.messages(slot, payload, answers)?;
        }
        if ends {
            self.end(frame.stream, Err("the stream ended without trailers".to_owned()), answers);
        }
        Ok(())
    }

    /// Passes the complete messages on, and buffers an incomplete one in the slot.
    fn messages(
        &mut self,
        slot: usize,
        payload: &[u8],
        answers: &mut impl Answers,
    ) -> Result<(), String> {
        let mut joined = take(&mut self.slots[slot].partial);
        let mut rest = payload;
        if !joined.is_empty() {
            joined.extend_from_slice(payload);
            rest = &joined;
        }
        while let Some(message) = frame::next_message(&mut rest, MESSAGE_MAX)? {
            answers.message(self, slot, message);
        }
        let kept = rest.len();
        if !joined.is_empty() {
            joined.drain(..joined.len() - kept);
        } else if kept > 0 {
            joined = self.joints.pop().unwrap_or_default();
            joined.extend_from_slice(&payload[payload.len() - kept..]);
        }
        match joined.is_empty() {
            true if joined.capacity() > 0 => self.joints.push(joined),
            _ => self.slots[slot].partial = joined,
        }
        Ok(())
    }

    /// Handles a header block, or a part of one. `first` has the flags of its HEADERS frame, `last`
    /// those of its last frame so far.
    fn block(
        &mut self,
        first: u8,
        stream: u32,
        block: Vec<u8>,
        last: u8,
        answers: &mut impl Answers,
    ) -> Result<(), String> {
        if last & frame::END_HEADERS == 0 {
            self.partial = Some((stream, first, block));
            return Ok(());
        }
        let head = Head::decode(&mut self.decoder, &block)?;
        let Some(slot) = self.streams.get(&stream).copied() else { return Ok(()) };
        let state = &mut self.slots[slot];
        state.http = state.http.or(head.http);
        if first & frame::END_STREAM != 0 {
            let verdict = verdict(state.http, &head, !state.partial.is_empty());
            self.end(stream, verdict, answers);
        }
        Ok(())
    }

    /// Ends a stream, and begins the calls that wait for a free stream.
    fn end(&mut self, stream: u32, verdict: Result<(), String>, answers: &mut impl Answers) {
        let Some(slot) = self.streams.remove(&stream) else { return };
        let state = &mut self.slots[slot];
        state.stream = 0;
        if state.sent < state.out.len() {
            self.blocked.retain(|blocked| *blocked != slot);
        }
        answers.ended(self, slot, verdict);
        if !self.queued.is_empty() {
            self.begin_queued();
        }
    }
}

/// Hashes stream ids. One multiplication is enough to spread such consecutive numbers.
#[derive(Default)]
struct StreamHasher(u64);

impl Hasher for StreamHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u32(self.0 as u32 ^ u32::from(*byte));
        }
    }

    fn write_u32(&mut self, number: u32) {
        self.0 = u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

fn greeting() -> Vec<u8> {
    let mut output = frame::PREFACE.to_vec();
    frame(&mut output, 12, frame::SETTINGS, 0, 0);
    output.extend_from_slice(&[0, 2, 0, 0, 0, 0, 0, 4]); // no push; initial stream window
    output.extend_from_slice(&STREAM_WINDOW.to_be_bytes());
    frame::put_window_update(&mut output, 0, CONN_WINDOW - frame::WINDOW as u32);
    output
}

fn verdict(http: Option<u32>, trailers: &Head, partial: bool) -> Result<(), String> {
    match (http, trailers.grpc) {
        (Some(200), Some(0)) if partial => {
            Err("the stream ended in the middle of a message".to_owned())
        }
        (Some(200), Some(0)) => Ok(()),
        (Some(200), Some(code)) => {
            Err(format!("grpc-status {code}: {}", trailers.message.as_deref().unwrap_or("")))
        }
        (Some(200), None) => Err("no grpc-status in the trailers".to_owned()),
        _ => Err(format!("HTTP status {http:?}")),
    }
}
