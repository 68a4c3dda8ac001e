//! Handles the streams of HTTP requests that are not gRPC.
//!
//! Not handled here: the meaning of a request. Laws: (1) the body of a request is buffered within
//! the client's windows until it is read; (2) an answer has at most one queued part; (3) an answer
//! that is cut short never gets END_STREAM.
//!
//! Worked example: HEADERS for `GET /health` arrive. `next_http_request` returns them. The parts `Head`,
//! `Data` and `End` become HEADERS, DATA, and an empty DATA that ends the stream.

use std::task::Poll;

use super::super::head::{HttpFields, HttpHead, HttpMode};
use super::super::piece::Piece;
use super::super::slab::Stream;
use super::*;

/// About the most memory that the HTTP server holds for one request outside of its own budget.
const HTTP_REQUEST_BYTES: usize = 64 << 10;

const READ_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) struct HttpStreamId {
    slot: u32,
    id: u32,
}

/// A part of an HTTP response. The head comes first, and only once.
#[derive(Debug)]
pub(crate) enum HttpPart {
    Head(u16, HttpFields),
    Data(Bytes),
    End,
}

impl Connection {
    /// Accepts HTTP requests that are not gRPC from now on. Otherwise they get the status 415.
    pub(crate) fn serve_http(&mut self, mode: HttpMode) {
        self.reader.http_requests = Some(mode);
    }

    pub(super) fn begin_http(&mut self, slot: u32, head: Box<HttpHead>) {
        let Some(stream) = self.slab.get(slot) else { return };
        stream.is_http = true;
        stream.recv_promised = head.content_length;
        stream.http_head = Some(head);
        self.new_http_requests.push_back(HttpStreamId { slot, id: stream.id });
        self.set_of_services(slot, HTTP_REQUEST_BYTES);
    }

    /// The next new HTTP request whose stream is still open.
    #[inline]
    pub(crate) fn next_http_request(&mut self) -> Option<(HttpStreamId, Box<HttpHead>)> {
        loop {
            let which = self.new_http_requests.pop_front()?;
            if let Some(head) = self.http_stream(which).and_then(|stream| stream.http_head.take()) {
                return Some((which, head));
            }
        }
    }

    fn http_stream(&mut self, which: HttpStreamId) -> Option<&mut Stream> {
        self.slab.get(which.slot).filter(|stream| stream.id == which.id)
    }

    pub(crate) fn has_http(&mut self, which: HttpStreamId) -> bool {
        self.http_stream(which).is_some()
    }

    /// The next bytes of the request's body; `None` at its end.
    pub(crate) fn read_http(&mut self, which: HttpStreamId) -> Poll<Option<Bytes>> {
        let Some(stream) = self.http_stream(which) else { return Poll::Pending };
        if stream.held.is_empty() {
            return if stream.recv_ended { Poll::Ready(None) } else { Poll::Pending };
        }
        let rest = stream.held.split_off(stream.held.len().min(READ_BYTES_MAX));
        let data = std::mem::replace(&mut stream.held, rest);
        self.recv_unreturned += data.len() as u32;
        self.return_window(which.slot, data.len() as u32);
        self.restore_invariants();
        Poll::Ready(Some(data.into()))
    }

    /// Whether the stream has room for the next part of the response.
    pub(crate) fn http_has_room(&mut self, which: HttpStreamId) -> bool {
        self.out.has_room() && self.http_stream(which).is_some_and(|stream| !stream.is_waiting())
    }

    /// Sends a part of the answer. `http_has_room` must be true.
    pub(crate) fn answer_http(&mut self, which: HttpStreamId, part: HttpPart) {
        let Some(stream) = self.http_stream(which) else { return };
        match part {
            HttpPart::Head(status, fields) => {
                stream.head_sent = true;
                self.out.http_head(which.id, status, &fields);
            }
            HttpPart::Data(data) if data.is_empty() => {}
            HttpPart::Data(data) => self.queue(which.slot, Piece::raw(data.into())),
            HttpPart::End => {
                let ended = stream.recv_ended;
                frame::put_head(&mut self.out.bytes, Kind::Data, frame::END_STREAM, (which.id, 0));
                if !ended {
                    // The client need not send the rest (RFC 9113, 8.1).
                    frame::put_reset(&mut self.out.bytes, which.id, Reason::NoError);
                }
                self.close(which.slot, !ended);
            }
        }
        self.pings.forgive();
        self.restore_invariants();
    }

    /// Resets the stream of an HTTP request.
    pub(crate) fn reset_http(&mut self, which: HttpStreamId, reason: Reason) {
        if self.has_http(which) {
            frame::put_reset(&mut self.out.bytes, which.id, reason);
            self.close(which.slot, true);
            self.restore_invariants();
        }
    }
}

/// Reads the beginning of a connection without answering, to learn whether its first request is
/// plain HTTP or gRPC.
pub struct FirstRequest(Connection, HasCall);

/// Records that a gRPC call has begun, without giving it an id.
struct HasCall(bool);

impl Names for HasCall {
    fn name(&mut self, _: u32) -> Option<StreamId> {
        self.0 = true;
        None
    }
}

impl Default for FirstRequest {
    fn default() -> FirstRequest {
        let mut connection = Connection::new(Http2Options::default(), Instant(0));
        connection.serve_http(HttpMode::BesideGrpc);
        FirstRequest(connection, HasCall(false))
    }
}

impl FirstRequest {
    /// Takes the next bytes of the client. True if they complete the headers of an HTTP request
    /// that is not gRPC.
    pub fn is_http(&mut self, bytes: &[u8]) -> bool {
        self.0.receive(Instant(0), bytes, &mut self.1);
        self.0.next_http_request().is_some()
    }

    /// Whether the bytes so far have begun a gRPC call.
    pub fn has_call(&self) -> bool {
        self.1.0
    }
}
