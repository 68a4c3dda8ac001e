//! Passively observes the calls on a connection between a client and a member.
//!
//! Laws:
//!  1. The returned frames consist of exactly the pushed bytes, in order.
//!  2. No input causes a panic. Bytes that are not understood, such as TLS, belong to no call.
//!  3. The memory holds one frame, one header block, and the start of one message of each call.
//!
//! Worked example: a client sends HEADERS with the path of Put on stream 5. The member's DATA on
//! stream 5 is then known to be the answer of a put.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use super::frame::{
    END_HEADERS, END_STREAM, HEAD, Head, Kind, PADDED, PRIORITY, put_head, put_window, unpadded,
};
use super::hpack::Decoder;
use super::piece::PREFIX;
use crate::call::Method;
use crate::gateway::Route;
use crate::sniff::PREFACE;

/// The most bytes that are kept of a message or of a header block.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// The most calls of a connection that are observed. Further ones are ignored.
const CALLS_MAX: usize = 1 << 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Member,
}

/// A frame of HTTP/2, or some bytes of another protocol.
#[derive(Debug)]
pub struct Frame {
    pub bytes: Bytes,
    /// `None` if the frame neither carries data of a call nor ends one.
    pub part: Option<CallPart>,
    /// Where in `bytes` each message of `part` ends.
    message_ends: Vec<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct CallPart {
    pub stream: u32,
    pub method: Method,
    pub content: Content,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    /// The gRPC messages that the frame completes. Long ones are cut short.
    Data(Vec<Vec<u8>>),
    /// The member ends the call. The error is percent-encoded, and empty after a success.
    End {
        error: Vec<u8>,
    },
    Reset,
}

#[derive(Default)]
pub struct Tap {
    directions: [Direction; 2],
    calls: BTreeMap<u32, (Method, [Messages; 2])>,
    /// The method of the last request, on a connection to the JSON gateway over HTTP/1.
    gateway_method: Option<Method>,
    /// The bytes of frames that were withheld from the client, and not yet returned to the member's
    /// window.
    withheld_bytes: usize,
}

#[derive(Default)]
struct Direction {
    unread: BytesMut,
    is_http2: Option<bool>,
    decoder: Decoder,
    header_block: Vec<u8>,
    block_ends_stream: bool,
}

/// Cuts the data of one direction of a call into messages.
#[derive(Default)]
struct Messages {
    kept: Vec<u8>,
    seen_bytes: usize,
}

impl Frame {
    fn plain(bytes: Bytes, part: Option<CallPart>) -> Frame {
        Frame { bytes, part, message_ends: Vec::new() }
    }

    /// Appends a copy of the frame that is cut after its first `count` messages. Appends nothing if
    /// `count` is 0 or too large.
    pub fn put_first_messages(&self, count: usize, out: &mut Vec<u8>) {
        let end = count.checked_sub(1).and_then(|last| self.message_ends.get(last));
        if let (Some(end), Some(head)) = (end, self.bytes.first_chunk().map(Head::read)) {
            let data = &self.bytes[data_start(&head)..*end];
            put_head(out, Kind::Data, 0, (head.stream, data.len()));
            out.extend_from_slice(data);
        }
    }
}

/// The offset of the data in a DATA frame. The length of the padding precedes it.
fn data_start(head: &Head) -> usize {
    HEAD + usize::from(head.has(PADDED))
}

impl Tap {
    /// Whether the client certainly waits for no answer.
    pub fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.directions[Side::Client as usize].is_http2 == Some(true)
    }

    pub fn push(&mut self, from: Side, bytes: &[u8]) {
        self.directions[from as usize].unread.extend_from_slice(bytes);
    }

    /// Notes that the client will never get this DATA frame of the member.
    pub fn withhold(&mut self, frame: &Frame) {
        if self.directions[Side::Member as usize].is_http2 == Some(true) {
            self.withheld_bytes += frame.bytes.len() - HEAD;
        }
    }

    /// Appends a WINDOW_UPDATE for the member that returns the withheld bytes to the connection's
    /// window. No frame may interrupt a header block.
    pub fn refund(&mut self, out: &mut Vec<u8>) {
        if self.withheld_bytes > 0 && self.directions[Side::Client as usize].header_block.is_empty()
        {
            put_window(out, 0, std::mem::take(&mut self.withheld_bytes) as u32);
        }
    }

    /// The next frame that has arrived completely.
    pub fn next(&mut self, from: Side) -> Option<Frame> {
        let Direction { unread, is_http2, .. } = &mut self.directions[from as usize];
        let first = *unread.first()?;
        if is_http2.is_none() && from == Side::Client {
            if unread.starts_with(PREFACE) {
                *is_http2 = Some(true);
                return Some(Frame::plain(unread.split_to(PREFACE.len()).freeze(), None));
            } else if PREFACE.starts_with(unread) {
                return None;
            }
        }
        // In HTTP/2, a member's first byte is 0: the high byte of its SETTINGS frame's length.
        if !*is_http2.get_or_insert(from == Side::Member && first == 0) {
            let bytes = unread.split().freeze();
            let part = self.gateway_part(from, &bytes);
            return Some(Frame::plain(bytes, part));
        }
        let head = Head::read(unread.first_chunk()?);
        let length = Some(HEAD + head.length).filter(|length| *length <= unread.len())?;
        let bytes = unread.split_to(length).freeze();
        let mut message_ends = Vec::new();
        let part = self.part(from, head, &bytes[HEAD..], &mut message_ends);
        Some(Frame { bytes, part, message_ends })
    }

    /// Observes a call of the JSON gateway. Assumes that the client sends each request line in one
    /// write, after the previous answer.
    fn gateway_part(&mut self, from: Side, bytes: &[u8]) -> Option<CallPart> {
        let mut words = bytes.split(|byte| b" ?".contains(byte));
        if from == Side::Client && matches!(words.next(), Some(b"POST" | b"GET")) {
            let path = words.next().and_then(|path| str::from_utf8(path).ok());
            let path = path.map(|path| path.replacen("/v3beta/", "/v3/", 1));
            self.gateway_method = path.as_deref().and_then(Route::find).map(|route| route.method);
        }
        Some(CallPart {
            stream: 0,
            method: self.gateway_method?,
            content: Content::Data(Vec::new()),
        })
    }

    fn part(
        &mut self,
        from: Side,
        head: Head,
        payload: &[u8],
        ends: &mut Vec<usize>,
    ) -> Option<CallPart> {
        let stream = head.stream;
        let content = match head.kind {
            Kind::Data => {
                let (method, messages) = self.calls.get_mut(&stream)?;
                let mut complete = Vec::new();
                messages[from as usize].cut(unpadded(&head, payload)?, |message, end| {
                    complete.push(message);
                    ends.push(data_start(&head) + end);
                });
                let content = Content::Data(complete);
                return Some(CallPart { stream, method: *method, content });
            }
            Kind::Headers | Kind::Continuation => self.headers(from, head, payload)?,
            Kind::RstStream => Content::Reset,
            _ => return None,
        };
        Some(CallPart { stream, method: self.calls.remove(&stream)?.0, content })
    }

    /// Handles HEADERS: records a new call, or returns the end of a call.
    fn headers(&mut self, from: Side, head: Head, mut payload: &[u8]) -> Option<Content> {
        let direction = &mut self.directions[from as usize];
        if head.kind == Kind::Headers {
            payload = unpadded(&head, payload)?.get(if head.has(PRIORITY) { 5 } else { 0 }..)?;
            direction.block_ends_stream = head.has(END_STREAM);
        }
        keep(&mut direction.header_block, payload);
        let block = head.has(END_HEADERS).then(|| std::mem::take(&mut direction.header_block))?;
        let (mut method, mut error) = (None, Vec::new());
        let decoded = direction.decoder.decode(&block, KEPT_BYTES_MAX, |field| match field.name {
            b":path" => method = str::from_utf8(field.value).ok().and_then(Method::from_path),
            b"grpc-message" => error = field.value.to_vec(),
            _ => {}
        });
        decoded.ok()?;
        if let Some(method) = method.filter(|_| self.calls.len() < CALLS_MAX) {
            self.calls.insert(head.stream, (method, Default::default()));
        }
        (from == Side::Member && direction.block_ends_stream).then_some(Content::End { error })
    }
}

impl Messages {
    /// Splits data into messages. `complete` gets each message, with the offset of its end in `whole`.
    fn cut(&mut self, whole: &[u8], mut complete: impl FnMut(Vec<u8>, usize)) {
        let mut data = whole;
        while !data.is_empty() {
            let (taken, rest) = data.split_at(self.missing_bytes().min(data.len()));
            keep(&mut self.kept, taken);
            (self.seen_bytes, data) = (self.seen_bytes + taken.len(), rest);
            if self.missing_bytes() == 0 {
                complete(std::mem::take(self).kept.split_off(PREFIX), whole.len() - data.len());
            }
        }
    }

    /// The bytes that are missing from the prefix, or from the message once the prefix is complete.
    fn missing_bytes(&self) -> usize {
        let length = self.kept.first_chunk::<PREFIX>().map(|[_, length @ ..]| *length);
        PREFIX + length.map_or(0, u32::from_be_bytes) as usize - self.seen_bytes
    }
}

fn keep(kept: &mut Vec<u8>, more: &[u8]) {
    kept.extend_from_slice(&more[..more.len().min(KEPT_BYTES_MAX - kept.len())]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: Kind, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_head(&mut bytes, kind, flags, (5, payload.len()));
        [&bytes, payload].concat()
    }

    /// Pushes the bytes in reads of this size.
    fn parts(tap: &mut Tap, from: Side, bytes: &[u8], size: usize) -> Vec<(Method, Content)> {
        let (mut passed, mut parts) = (Vec::new(), Vec::new());
        for read in bytes.chunks(size) {
            tap.push(from, read);
            while let Some(frame) = tap.next(from) {
                passed.extend(frame.bytes);
                parts.extend(frame.part.map(|part| (part.method, part.content)));
            }
        }
        assert_eq!(passed, bytes);
        parts
    }

    #[test]
    fn a_call_is_observed_however_its_bytes_are_split() {
        let request = [
            PREFACE.to_vec(),
            frame(Kind::Headers, 0, b"\x04\x14/etcdserverpb"),
            frame(Kind::Continuation, END_HEADERS, b".KV/Put"),
            frame(Kind::Data, 0, b"\0\0\0"),
            frame(Kind::Data, END_STREAM, b"\0\x02ab\0\0\0\0\0"),
        ];
        let end = frame(Kind::Headers, END_HEADERS | END_STREAM, b"\0\x0cgrpc-message\x02no");
        for size in [1, 7, 1000] {
            let mut tap = Tap::default();
            let data =
                [vec![], vec![b"ab".to_vec(), vec![]]].map(|it| (Method::Put, Content::Data(it)));
            assert_eq!(parts(&mut tap, Side::Client, &request.concat(), size), data);
            let ended = (Method::Put, Content::End { error: b"no".to_vec() });
            assert_eq!(parts(&mut tap, Side::Member, &end, size), [ended]);
            assert!(tap.calls.is_empty());
        }
    }

    #[test]
    fn a_frame_is_shortened_to_its_first_messages() {
        let mut tap = Tap::default();
        let open = frame(Kind::Headers, END_HEADERS, b"\x04\x19/etcdserverpb.Watch/Watch");
        parts(&mut tap, Side::Client, &[PREFACE.to_vec(), open].concat(), 100);
        tap.push(Side::Member, &frame(Kind::Data, PADDED, b"\x01\0\0\0\0\x01a\0\0\0\0\x01b\0"));
        let (both, mut first) = (tap.next(Side::Member).expect("it is whole"), Vec::new());
        both.put_first_messages(0, &mut first);
        both.put_first_messages(1, &mut first);
        assert_eq!(first, frame(Kind::Data, 0, b"\0\0\0\0\x01a"));
        assert!(!tap.is_idle());
    }

    #[test]
    fn an_answer_over_http_1_belongs_to_the_last_request() {
        let mut tap = Tap::default();
        for (line, method) in
            [("POST /v3beta/kv/txn?a HTTP/1.1", Some(Method::Txn)), ("GET /health ", None)]
        {
            parts(&mut tap, Side::Client, line.as_bytes(), 100);
            let answer = parts(&mut tap, Side::Member, b"HTTP/1.1 200 OK", 100);
            assert_eq!(answer.first().map(|(method, _)| *method), method);
        }
    }
}
