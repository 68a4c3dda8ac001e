//! The client side of one HTTP/2 connection.
//!
//! It turns calls into bytes, and received bytes into results.
//!
//! The client follows the protocol. Where the protocol leaves a choice, it decides at random:
//! padding, split frames, and small windows that it enlarges late. It does not check the server.
//! The checkers do that, with the list of [`Note`]s that the client makes.
//!
//! ```text
//!  call, say, reset ──► frames ──► out            bytes ──► frames ──► notes
//!                                                              └────► heard (messages, ends)
//! ```
//!
//! Leaves out sockets, time, and the content of messages.
//!
//! Laws:
//!  1. Each call ends once: by its trailers, by a reset from the server, by a GOAWAY with a lower stream
//!     id, or with the connection. If the client resets a call, there is no [`Heard::Ended`].
//!  2. The client never exceeds the server's windows or its limit of open streams.
//!
//! Worked example: `call` for `/etcdserverpb.KV/Put`, and then `say` with `ends` set, make the
//! frames HEADERS and DATA on stream 1. The server answers with HEADERS, DATA, and HEADERS with
//! `grpc-status: 0`. The client reports one `Ended` with the message.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::support::rng::Rng;

use crate::clients::history::OpId;
use crate::clients::wire::frame::{Frame, Reader};
use crate::clients::wire::hpack::Encoder;
use crate::clients::wire::{Breach, frame};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A request of the operation history.
    Op(OpId),
    Watch {
        client: usize,
        /// The client's own number for the watch stream.
        stream: u64,
    },
    /// A call with a known answer.
    Probe(Probe),
}

/// Calls with a known answer, which are not in the operation history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Calls a method that does not exist.
    Unknown,
    /// Asks for the health of the server.
    Health,
    /// Asks for the health of a service that does not exist.
    HealthUnknown,
    HealthWatch,
}

/// The form of a call, which determines when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One message each way.
    Unary,
    /// One request, and one response in several messages.
    Pieces,
    /// A stream that the client closes once its request is answered.
    Asking,
    /// A stream that stays open until it is cancelled or breaks.
    Lasting,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The call ended with trailers that contain this status and text.
    Status(u32, String),
    /// The server has reset the stream, for this reason.
    Reset(u32),
    /// A GOAWAY says that the server ignores the stream.
    Ignored,
    /// The connection has broken.
    Lost,
}

/// Something that a client learns about its calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// A message has arrived on a streaming call.
    Message(Purpose, Bytes),
    /// A call has ended. For a call with a single response, this includes the response, if one came.
    Ended(Purpose, Option<Bytes>, End),
}

/// An event on a connection, as its client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    Opened(u32, Kind),
    /// The call that the client has just opened has this timeout.
    Timeout(u32, Duration),
    /// The client ends its side of a stream.
    HalfClosed(u32),
    Reset(u32),
    /// The client sends SETTINGS, perhaps with a new initial window.
    Settings(Option<u32>),
    Ping([u8; 8]),
    /// The client enlarges the window of a stream. Stream 0 is the connection.
    Window(u32, u32),
    /// The client receives a frame.
    Heard(Frame),
    Closed,
}

#[derive(Clone, Debug)]
pub(crate) struct Habits {
    /// The initial window of streams.
    pub window: u32,
    /// The connection's flow-control window. The client restores this size when half of it is used.
    pub connection: u32,
    /// Whether the client enlarges windows only in [`Http2Client::ease`].
    pub slow: bool,
    /// The percentage of frames that are padded or split.
    pub irregular_percent: u64,
}

#[derive(Debug)]
struct Call {
    purpose: Purpose,
    kind: Kind,
    /// The bytes that the client may send.
    window: i64,
    unsent: Vec<u8>,
    ends: bool,
    half_closed: bool,
    inbox: Vec<u8>,
    message: Option<Bytes>,
    status: (Option<u32>, String),
    /// The bytes that the server may send.
    allowed: i64,
    grant: u32,
}

#[derive(Debug)]
pub(crate) struct Http2Client {
    rng: Rng,
    habits: Habits,
    reader: Reader,
    encoder: Encoder,
    out: Vec<u8>,
    notes: Vec<Note>,
    calls: BTreeMap<u32, Call>,
    next: u32,
    window: i64,
    window_initial: i64,
    calls_max: usize,
    allowed: i64,
    last_looked_at: Option<u32>,
    pings: u64,
}

impl Http2Client {
    /// Begins a new connection. The preface is ready to be sent.
    pub(crate) fn new(rng: Rng, habits: Habits) -> Http2Client {
        let mut caller = Http2Client {
            rng,
            reader: Reader::default(),
            encoder: Encoder::default(),
            out: frame::PREFACE.to_vec(),
            notes: Vec::new(),
            calls: BTreeMap::new(),
            next: 1,
            window: frame::WINDOW,
            window_initial: frame::WINDOW,
            calls_max: usize::MAX,
            allowed: frame::WINDOW,
            last_looked_at: None,
            pings: 0,
            habits: Habits { window: frame::WINDOW as u32, ..habits },
        };
        caller.resize(habits.window);
        caller
    }

    pub(crate) fn may_call(&self) -> bool {
        !self.is_leaving() && self.calls.len() < self.calls_max
    }

    /// Whether the server has sent GOAWAY.
    pub(crate) fn is_leaving(&self) -> bool {
        self.last_looked_at.is_some()
    }

    pub(crate) fn calls_open(&self) -> usize {
        self.calls.len()
    }

    /// Whether the client delays its window updates.
    pub(crate) fn is_sparing(&self) -> bool {
        self.habits.slow
    }

    /// The bytes to send.
    pub(crate) fn out(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// The events since the last call.
    pub(crate) fn take_notes(&mut self) -> Vec<Note> {
        std::mem::take(&mut self.notes)
    }

    /// Opens a call, and returns its stream id. The caller must send the call's first message next.
    pub(crate) fn call(
        &mut self,
        path: &str,
        kind: Kind,
        purpose: Purpose,
        more: &[(&str, &str)],
    ) -> u32 {
        let stream = self.next;
        self.next += 2;
        let mut fields = vec![
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "sim"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        fields.extend_from_slice(more);
        let block = self.encoder.block(&mut self.rng, &fields);
        if self.rng.chance(self.habits.irregular_percent) && block.len() > 1 {
            let (first, rest) = block.split_at(self.rng.below(block.len() as u64) as usize);
            frame::put(&mut self.out, frame::HEADERS, 0, (stream, first));
            frame::put(&mut self.out, frame::CONTINUATION, frame::END_HEADERS, (stream, rest));
        } else {
            frame::put(&mut self.out, frame::HEADERS, frame::END_HEADERS, (stream, &block));
        }
        self.notes.push(Note::Opened(stream, kind));
        let header = more.iter().find(|(name, _)| *name == "grpc-timeout");
        let millis = header.and_then(|(_, value)| value.strip_suffix('m')?.parse().ok());
        self.notes
            .extend(millis.map(|millis| Note::Timeout(stream, Duration::from_millis(millis))));
        let call = Call {
            purpose,
            kind,
            window: self.window_initial,
            unsent: Vec::new(),
            ends: false,
            half_closed: false,
            inbox: Vec::new(),
            message: None,
            status: (None, String::new()),
            allowed: i64::from(self.habits.window),
            grant: 64,
        };
        self.calls.insert(stream, call);
        self.top_up();
        stream
    }

    /// Sends a message. With `ends`, it also closes the client's side of the call.
    pub(crate) fn say(&mut self, stream: u32, message: &[u8], ends: bool) {
        let Some(call) = self.calls.get_mut(&stream).filter(|call| !call.ends) else { return };
        call.unsent.extend(frame::framed(message));
        call.ends = ends;
        self.send(stream);
    }

    /// Sends only the first `bytes` bytes of a longer message. The rest never follows.
    pub(crate) fn say_beginning(&mut self, stream: u32, bytes: usize) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        call.unsent.extend(&frame::framed(&vec![7; bytes])[..bytes]);
        self.send(stream);
    }

    /// The bytes of open calls that flow control keeps from being sent.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.calls.values().map(|call| call.unsent.len()).sum()
    }

    pub(crate) fn half_close(&mut self, stream: u32) {
        let Some(call) = self.calls.get_mut(&stream).filter(|call| !call.ends) else { return };
        call.ends = true;
        self.send(stream);
    }

    pub(crate) fn reset(&mut self, stream: u32) {
        if self.calls.remove(&stream).is_some() {
            let reason = frame::CANCEL.to_be_bytes();
            frame::put(&mut self.out, frame::RST_STREAM, 0, (stream, &reason));
            self.notes.push(Note::Reset(stream));
        }
    }

    pub(crate) fn reset_all(&mut self) {
        for stream in self.calls.keys().copied().collect::<Vec<_>>() {
            self.reset(stream);
        }
    }

    pub(crate) fn ping(&mut self) {
        self.pings += 1;
        let data = self.pings.to_be_bytes();
        frame::put(&mut self.out, frame::PING, 0, (0, &data));
        self.notes.push(Note::Ping(data));
    }

    /// Announces a new initial window for streams.
    pub(crate) fn resize(&mut self, window: u32) {
        let by = i64::from(window) - i64::from(self.habits.window);
        self.habits.window = window;
        for call in self.calls.values_mut() {
            call.allowed += by;
        }
        frame::put_settings(&mut self.out, &[(frame::SETTING_WINDOW, window)]);
        self.notes.push(Note::Settings(Some(window)));
        self.top_up();
    }

    /// Sends SETTINGS that change nothing. The server must acknowledge them too.
    pub(crate) fn send_empty_settings(&mut self) {
        frame::put_settings(&mut self.out, &[]);
        self.notes.push(Note::Settings(None));
    }

    /// From now on, the client enlarges windows without delay.
    pub(crate) fn calm(&mut self) {
        self.habits.slow = false;
        self.top_up();
    }

    /// Enlarges the windows of a slow client.
    pub(crate) fn ease(&mut self) {
        let slow = std::mem::replace(&mut self.habits.slow, false);
        self.top_up();
        self.habits.slow = slow;
    }

    /// Handles the loss of the connection.
    pub(crate) fn lose(&mut self) -> Vec<Heard> {
        self.notes.push(Note::Closed);
        let calls = std::mem::take(&mut self.calls).into_values();
        calls.map(|call| Heard::Ended(call.purpose, None, End::Lost)).collect()
    }

    /// Receives bytes from the server.
    ///
    /// # Errors
    /// The bytes break the protocol. The connection cannot be used any more.
    pub(crate) fn receive(&mut self, bytes: &[u8]) -> Result<Vec<Heard>, Breach> {
        let mut heard = Vec::new();
        self.reader.push(bytes);
        while let Some(frame) = self.reader.pop()? {
            self.notes.push(Note::Heard(frame.clone()));
            self.frame(frame, &mut heard)?;
        }
        self.top_up();
        Ok(heard)
    }

    fn frame(&mut self, frame: Frame, heard: &mut Vec<Heard>) -> Result<(), Breach> {
        match frame {
            Frame::Settings(settings) => self.settings(&settings),
            Frame::Ping(data) => frame::put(&mut self.out, frame::PING, frame::ACK, (0, &data)),
            Frame::SettingsAck | Frame::Pong(_) => {}
            Frame::Window { stream: 0, by } => {
                self.window += i64::from(by);
                self.send_all();
            }
            Frame::Window { stream, by } => {
                if let Some(call) = self.calls.get_mut(&stream) {
                    call.window += i64::from(by);
                }
                self.send(stream);
            }
            Frame::Goaway { last, .. } => self.goaway(last, heard),
            Frame::Reset { stream, reason } => self.end(stream, Some(End::Reset(reason)), heard),
            Frame::Headers { stream, fields, end } => {
                let Some(call) = self.calls.get_mut(&stream) else { return Ok(()) };
                for (name, value) in fields {
                    match &name[..] {
                        "grpc-status" => call.status.0 = value.parse().ok(),
                        "grpc-message" => call.status.1 = unescaped(&value),
                        _ => {}
                    }
                }
                if end {
                    self.end(stream, None, heard);
                }
            }
            Frame::Data { stream, bytes, end } => {
                self.allowed -= bytes.len() as i64;
                self.data(stream, &bytes, heard)?;
                if end {
                    self.end(stream, None, heard);
                }
            }
        }
        Ok(())
    }

    fn settings(&mut self, settings: &[(u16, u32)]) {
        for (name, value) in settings {
            match *name {
                frame::SETTING_WINDOW => {
                    let by = i64::from(*value) - self.window_initial;
                    self.window_initial = i64::from(*value);
                    self.calls.values_mut().for_each(|call| call.window += by);
                }
                frame::SETTING_STREAMS => self.calls_max = *value as usize,
                _ => {}
            }
        }
        frame::put(&mut self.out, frame::SETTINGS, frame::ACK, (0, &[]));
        self.send_all();
    }

    fn goaway(&mut self, last: u32, heard: &mut Vec<Heard>) {
        self.last_looked_at = Some(last);
        for (_, call) in self.calls.split_off(&last.saturating_add(1)) {
            heard.push(Heard::Ended(call.purpose, None, End::Ignored));
        }
    }

    fn data(&mut self, stream: u32, bytes: &[u8], heard: &mut Vec<Heard>) -> Result<(), Breach> {
        let Some(call) = self.calls.get_mut(&stream) else { return Ok(()) };
        call.allowed -= bytes.len() as i64;
        call.inbox.extend_from_slice(bytes);
        while let Some(message) = frame::take_message(&mut call.inbox)? {
            match call.kind {
                Kind::Unary => call.message = Some(message),
                // The pieces are concatenated, which protobuf decodes as one merged message.
                Kind::Pieces => {
                    let before = call.message.take().unwrap_or_default();
                    call.message = Some([before, message].concat().into());
                }
                Kind::Asking | Kind::Lasting => heard.push(Heard::Message(call.purpose, message)),
            }
        }
        Ok(())
    }

    fn end(&mut self, stream: u32, end: Option<End>, heard: &mut Vec<Heard>) {
        let Some(call) = self.calls.remove(&stream) else { return };
        let (code, text) = call.status;
        let end = end.unwrap_or(End::Status(code.unwrap_or(u32::MAX), text));
        heard.push(Heard::Ended(call.purpose, call.message, end));
    }

    /// Enlarges windows that are almost used up.
    fn top_up(&mut self) {
        if self.habits.slow {
            return;
        }
        let whole = i64::from(self.habits.connection);
        if self.allowed <= whole / 2 {
            let by = (whole - self.allowed) as u32;
            self.allowed += i64::from(by);
            self.enlarge(0, by);
        }
        let low = i64::from(self.habits.window / 2).min(frame::WINDOW);
        let short = self.calls.iter_mut().filter(|(_, call)| call.allowed <= low);
        let mut grants = Vec::new();
        for (stream, call) in short {
            // The window grows more each time, so that a small window cannot delay a large answer
            // for ever.
            let by = call.grant.max((low - call.allowed) as u32);
            call.grant = (call.grant * 2).min(1 << 20);
            call.allowed += i64::from(by);
            grants.push((*stream, by));
        }
        for (stream, by) in grants {
            self.enlarge(stream, by);
        }
    }

    fn enlarge(&mut self, stream: u32, by: u32) {
        frame::put(&mut self.out, frame::WINDOW_UPDATE, 0, (stream, &by.to_be_bytes()));
        self.notes.push(Note::Window(stream, by));
    }

    fn send_all(&mut self) {
        for stream in self.calls.keys().copied().collect::<Vec<_>>() {
            self.send(stream);
        }
    }

    /// Sends the data of a call, as far as both windows allow.
    fn send(&mut self, stream: u32) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        loop {
            let window = self.window.min(call.window).max(0) as usize;
            // Padding counts for flow control, so it needs room in the window.
            let most = call.unsent.len().min(window).min(frame::PAYLOAD_MAX - 1);
            let odd = self.rng.chance(self.habits.irregular_percent);
            let count = if odd { self.rng.below(most as u64 + 1) as usize } else { most };
            if count == 0 && !call.unsent.is_empty() && most == 0 || call.half_closed {
                return;
            }
            let rest = call.unsent.split_off(count);
            let mut payload = std::mem::replace(&mut call.unsent, rest);
            let last = call.unsent.is_empty();
            let mut flags = if last && call.ends { frame::END_STREAM } else { 0 };
            if odd && window > count {
                flags |= frame::PADDED;
                payload.insert(0, 0);
            }
            if payload.is_empty() && flags == 0 {
                return;
            }
            self.window -= payload.len() as i64;
            call.window -= payload.len() as i64;
            frame::put(&mut self.out, frame::DATA, flags, (stream, &payload));
            if flags & frame::END_STREAM != 0 {
                call.half_closed = true;
                self.notes.push(Note::HalfClosed(stream));
            }
            if last {
                return;
            }
        }
    }
}

/// Decodes a percent-encoded status text.
fn unescaped(text: &str) -> String {
    let mut out = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let hex: Option<String> =
            (byte == b'%').then(|| bytes.by_ref().take(2).map(char::from).collect());
        let coded = hex.and_then(|hex| u8::from_str_radix(&hex, 16).ok());
        out.push(coded.unwrap_or(byte));
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// The value of the header `grpc-timeout`.
pub(crate) fn timeout(duration: Duration) -> String {
    format!("{}m", duration.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::wire::frame::{DATA, END_HEADERS, END_STREAM, HEADERS};

    #[test]
    fn a_call_comes_back_with_its_message_and_its_status() {
        let habits =
            Habits { window: 70_000, connection: 65_535, slow: false, irregular_percent: 0 };
        let mut caller = Http2Client::new(Rng::new(1), habits);
        let purpose = Purpose::Op(OpId(3));
        let stream = caller.call("/etcdserverpb.KV/Put", Kind::Unary, purpose, &[]);
        caller.say(stream, b"message", true);
        let mut bytes = Vec::new();
        frame::put_settings(&mut bytes, &[]);
        frame::put(&mut bytes, HEADERS, END_HEADERS, (1, &[0x88]));
        frame::put(&mut bytes, DATA, 0, (1, &frame::framed(b"answer")));
        let mut block = b"\0\x0bgrpc-status\x015\0\x0cgrpc-message\x0550%25".to_vec();
        frame::put(&mut bytes, HEADERS, END_HEADERS | END_STREAM, (1, &block));
        let heard = caller.receive(&bytes).expect("it is well formed");
        let end = End::Status(5, "50%".into());
        assert_eq!(heard, [Heard::Ended(purpose, Some("answer".into()), end)]);
        assert_eq!((caller.calls_open(), caller.lose().len()), (0, 0));
        block.clear();
    }

    #[test]
    fn the_client_keeps_to_the_flow_control_window_and_sends_everything_in_the_end() {
        for seed in 0..50 {
            let habits =
                Habits { window: 70_000, connection: 65_535, slow: false, irregular_percent: 50 };
            let mut caller = Http2Client::new(Rng::new(seed), habits);
            let stream = caller.call("/x/y", Kind::Unary, Purpose::Probe(Probe::Unknown), &[]);
            caller.out().clear();
            caller.say(stream, &[7; 100_000], true);
            let (mut sent, mut window) = (0, 65_535);
            for _ in 0..1_000 {
                let out = std::mem::take(caller.out());
                let (mut at, mut ended) = (0, false);
                while at < out.len() {
                    let length = usize::from(out[at + 1]) << 8 | usize::from(out[at + 2]);
                    if out[at + 3] == DATA {
                        sent += length;
                        ended |= out[at + 4] & END_STREAM != 0;
                    }
                    at += 9 + length;
                }
                assert!(sent <= window, "{sent} of {window}");
                if ended {
                    break;
                }
                window += 500;
                let mut bytes = Vec::new();
                if window == 66_035 {
                    frame::put_settings(&mut bytes, &[]);
                }
                for stream in [0, stream] {
                    let by = 500_u32.to_be_bytes();
                    frame::put(&mut bytes, frame::WINDOW_UPDATE, 0, (stream, &by));
                }
                caller.receive(&bytes).expect("it is well formed");
            }
            assert!(sent >= 100_005, "seed {seed} sent {sent}");
        }
    }
}
