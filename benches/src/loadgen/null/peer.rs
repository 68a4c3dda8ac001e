//! One connection of the null server.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use holdfast_net::http2::hpack::Decoder;

use super::canned::Canned;
use crate::loadgen::http2::frame;
use crate::loadgen::http2::frame::{Call, Frame, frame};
use crate::loadgen::http2::hpack::Head;
use crate::loadgen::http2::socket::Socket;

const STREAM_WINDOW: u32 = 16 << 20;
const CONN_WINDOW: u32 = 1 << 30;
const MESSAGE_MAX: usize = STREAM_WINDOW as usize;

/// `:status: 200`, the content type and the trailers. The last two are sent as literals once per
/// connection, and as HPACK indexes after that.
const STATUS: u8 = 0x88;
const CONTENT_TYPE: &[u8] = b"\x5f\x10application/grpc";
const TRAILERS: &[u8] = b"\x40\x0bgrpc-status\x010";

/// The number of writes and the streams of new watches that were read from a connection.
#[derive(Default)]
pub(super) struct Noticed {
    pub changes: u64,
    pub watches: Vec<u32>,
}

struct Stream {
    call: Call,
    answered: bool,
    partial: Vec<u8>,
}

pub(super) struct Peer {
    socket: Socket,
    open: bool,
    input: Vec<u8>,
    filled: usize,
    greeted: bool,
    output: Vec<u8>,
    decoder: Decoder,
    streams: BTreeMap<u32, Stream>,
    unconfirmed: u32,
    /// Whether the client's HPACK table holds our content type, and whether it holds our trailers.
    known: (bool, bool),
}

impl Peer {
    pub(super) fn new(socket: Socket) -> Peer {
        let mut output = Vec::new();
        frame(&mut output, 6, frame::SETTINGS, 0, 0);
        output.extend_from_slice(&[0, 4]);
        output.extend_from_slice(&STREAM_WINDOW.to_be_bytes());
        frame::put_window_update(&mut output, 0, CONN_WINDOW);
        Peer {
            socket,
            open: true,
            input: vec![0; 256 << 10],
            filled: 0,
            greeted: false,
            output,
            decoder: Decoder::default(),
            streams: BTreeMap::new(),
            unconfirmed: 0,
            known: (false, false),
        }
    }

    pub(crate) fn attend(&mut self, writable: bool, canned: &mut Canned) -> Noticed {
        let mut noticed = Noticed::default();
        self.socket.is_writable |= writable;
        while self.open {
            match self.socket.read(&mut self.input[self.filled..]) {
                Ok(0) => self.open = false,
                Ok(count) => {
                    self.filled += count;
                    let full = self.filled == self.input.len();
                    // A protocol error closes the connection. The client counts that as an error.
                    self.open = self.frames(canned, &mut noticed).is_ok();
                    if !full {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => self.open = false,
            }
        }
        self.flush();
        noticed
    }

    /// Sends a message on a stream that stays open.
    pub(super) fn tell(&mut self, stream: u32, message: &[u8]) {
        if self.open {
            put_data(&mut self.output, stream, message);
        }
    }

    pub(super) fn flush(&mut self) {
        self.open = self.open && self.socket.send(&mut self.output).is_ok();
        if !self.open {
            // The client notices the end, as with any server that is gone.
            let _ = self.socket.tcp().shutdown(std::net::Shutdown::Both);
        }
    }

    fn frames(&mut self, canned: &mut Canned, noticed: &mut Noticed) -> Result<(), String> {
        let input = std::mem::take(&mut self.input);
        let mut rest = &input[..self.filled];
        if !self.greeted {
            match rest.strip_prefix(frame::PREFACE) {
                Some(after) => (rest, self.greeted) = (after, true),
                None if rest.len() >= frame::PREFACE.len() => return Err("no preface".to_owned()),
                None => {}
            }
        }
        while self.greeted
            && let Some(frame) = frame::next_frame(&mut rest)?
        {
            self.frame(frame, canned, noticed)?;
        }
        let left = rest.len();
        let from = self.filled - left;
        self.input = input;
        self.input.copy_within(from..self.filled, 0);
        self.filled = left;
        if self.unconfirmed >= CONN_WINDOW / 2 {
            frame::put_window_update(&mut self.output, 0, std::mem::take(&mut self.unconfirmed));
        }
        Ok(())
    }

    fn frame(
        &mut self,
        frame: Frame<'_>,
        canned: &mut Canned,
        noticed: &mut Noticed,
    ) -> Result<(), String> {
        match frame.kind {
            frame::HEADERS => {
                let head = Head::decode(&mut self.decoder, frame::block_of(&frame)?)?;
                let call = head.call.ok_or("a path that nobody serves")?;
                let stream = Stream { call, answered: false, partial: Vec::new() };
                self.streams.insert(frame.stream, stream);
            }
            frame::DATA => self.data(frame, canned, noticed)?,
            frame::SETTINGS if !frame.is(frame::ACK) => {
                frame::frame(&mut self.output, 0, frame::SETTINGS, frame::ACK, 0);
            }
            _ => {}
        }
        Ok(())
    }

    fn data(
        &mut self,
        frame: Frame<'_>,
        canned: &mut Canned,
        noticed: &mut Noticed,
    ) -> Result<(), String> {
        self.unconfirmed += frame.payload.len() as u32;
        let Some(mut stream) = self.streams.remove(&frame.stream) else { return Ok(()) };
        let mut joined = std::mem::take(&mut stream.partial);
        let mut rest = frame.payload;
        if !joined.is_empty() {
            joined.extend_from_slice(frame.payload);
            rest = &joined;
        }
        while let Some(request) = frame::next_message(&mut rest, MESSAGE_MAX)? {
            let (answer, changes) = canned.answer(stream.call, request);
            noticed.changes += u64::from(changes);
            if !stream.answered {
                put_headers(&mut self.output, frame.stream, &mut self.known);
                stream.answered = true;
            }
            put_data(&mut self.output, frame.stream, answer);
            if stream.call == Call::Watch {
                noticed.watches.push(frame.stream);
            }
        }
        if frame.is(frame::END_STREAM) {
            put_trailers(&mut self.output, frame.stream, &mut self.known);
        } else {
            stream.partial = rest.to_vec();
            self.streams.insert(frame.stream, stream);
        }
        Ok(())
    }
}

fn put_headers(out: &mut Vec<u8>, stream: u32, known: &mut (bool, bool)) {
    let head = out.len();
    frame(out, 0, frame::HEADERS, frame::END_HEADERS, stream);
    out.push(STATUS);
    match *known {
        (false, _) => out.extend_from_slice(CONTENT_TYPE),
        (true, false) => out.push(0x80 | 62),
        (true, true) => out.push(0x80 | 63), // the trailers have shifted the index
    }
    known.0 = true;
    frame::close_frame(out, head);
}

fn put_data(out: &mut Vec<u8>, stream: u32, message: &[u8]) {
    for chunk in message.chunks(frame::FRAME_MAX) {
        frame(out, chunk.len(), frame::DATA, 0, stream);
        out.extend_from_slice(chunk);
    }
}

fn put_trailers(out: &mut Vec<u8>, stream: u32, known: &mut (bool, bool)) {
    let head = out.len();
    frame(out, 0, frame::HEADERS, frame::END_HEADERS | frame::END_STREAM, stream);
    if known.1 {
        out.push(0x80 | 62);
    } else {
        out.extend_from_slice(TRAILERS);
    }
    known.1 = true;
    frame::close_frame(out, head);
}
