//! Handles the streams that ask for pages: requests of HTTP beside the calls of gRPC.
//!
//! Not handled here: the meaning of a request. Laws: (1) the body of a request waits within the
//! client's windows until it is read; (2) an answer has one waiting part at most; (3) an answer that
//! is cut short never gets the end of its stream.
//!
//! Worked example: HEADERS for `GET /health` arrive. `next_page` returns them. The parts `Head`,
//! `Data` and `End` become HEADERS, DATA, and an empty DATA that ends the stream.

use std::task::Poll;

use super::super::head::{PageFields, PageHead, PageMode};
use super::super::piece::Piece;
use super::super::slab::Stream;
use super::*;

/// About the most that the server of a page holds for it outside of its own budget.
const PAGE_BYTES: usize = 64 << 10;

/// The most bytes of a request's body that are read at once.
const READ_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) struct PageId {
    slot: u32,
    id: u32,
}

/// A part of a page. The head comes first, and only once.
#[derive(Debug)]
pub(crate) enum PagePart {
    Head(u16, PageFields),
    Data(Bytes),
    End,
}

impl Connection {
    /// Takes requests for pages from now on. Otherwise they get the status 415.
    pub(crate) fn serve_pages(&mut self, mode: PageMode) {
        self.reader.pages = Some(mode);
    }

    pub(super) fn begin_page(&mut self, slot: u32, head: Box<PageHead>) {
        let Some(stream) = self.slab.get(slot) else { return };
        stream.is_page = true;
        stream.recv_promised = head.content_length;
        stream.page = Some(head);
        self.new_pages.push_back(PageId { slot, id: stream.id });
        self.set_of_services(slot, PAGE_BYTES);
    }

    /// The next request for a page whose stream is still open.
    #[inline]
    pub(crate) fn next_page(&mut self) -> Option<(PageId, Box<PageHead>)> {
        loop {
            let page = self.new_pages.pop_front()?;
            if let Some(head) = self.page(page).and_then(|stream| stream.page.take()) {
                return Some((page, head));
            }
        }
    }

    fn page(&mut self, page: PageId) -> Option<&mut Stream> {
        self.slab.get(page.slot).filter(|stream| stream.id == page.id)
    }

    /// Whether the stream is open.
    pub(crate) fn has_page(&mut self, page: PageId) -> bool {
        self.page(page).is_some()
    }

    /// The next bytes of the request's body; `None` at its end.
    pub(crate) fn read_page(&mut self, page: PageId) -> Poll<Option<Bytes>> {
        let Some(stream) = self.page(page) else { return Poll::Pending };
        if stream.held.is_empty() {
            return if stream.recv_ended { Poll::Ready(None) } else { Poll::Pending };
        }
        let rest = stream.held.split_off(stream.held.len().min(READ_BYTES_MAX));
        let data = std::mem::replace(&mut stream.held, rest);
        self.recv_unreturned += data.len() as u32;
        self.return_window(page.slot, data.len() as u32);
        self.settle();
        Poll::Ready(Some(data.into()))
    }

    /// Whether the next part of the answer may be given.
    pub(crate) fn page_has_room(&mut self, page: PageId) -> bool {
        self.out.has_room() && self.page(page).is_some_and(|stream| !stream.is_waiting())
    }

    /// Sends a part of the answer. The page must have room.
    pub(crate) fn answer_page(&mut self, page: PageId, part: PagePart) {
        let Some(stream) = self.page(page) else { return };
        match part {
            PagePart::Head(http, fields) => {
                stream.head_sent = true;
                self.out.page_head(page.id, http, &fields);
            }
            PagePart::Data(data) if data.is_empty() => {}
            PagePart::Data(data) => self.queue(page.slot, Piece::raw(data.into())),
            PagePart::End => {
                let ended = stream.recv_ended;
                frame::put_head(&mut self.out.bytes, Kind::Data, frame::END_STREAM, (page.id, 0));
                if !ended {
                    // The client need not send the rest (RFC 9113, 8.1).
                    frame::put_reset(&mut self.out.bytes, page.id, Reason::NoError);
                }
                self.close(page.slot, !ended);
            }
        }
        self.pings.forgive();
        self.settle();
    }

    /// Gives up a page.
    pub(crate) fn reset_page(&mut self, page: PageId, reason: Reason) {
        if self.has_page(page) {
            frame::put_reset(&mut self.out.bytes, page.id, reason);
            self.close(page.slot, true);
            self.settle();
        }
    }
}

/// Reads the beginning of a connection without answering, to learn whether its client wants a page.
pub struct FirstRequest(Connection, HasCall);

/// Notes that a call has begun, and gives it no name.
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
        connection.serve_pages(PageMode::BesideGrpc);
        FirstRequest(connection, HasCall(false))
    }
}

impl FirstRequest {
    /// Takes the next bytes of the client. True if they complete the head of a request for a page.
    pub fn is_page(&mut self, bytes: &[u8]) -> bool {
        self.0.receive(Instant(0), bytes, &mut self.1);
        self.0.next_page().is_some()
    }

    /// Whether the bytes so far have a call of gRPC.
    pub fn has_call(&self) -> bool {
        self.1.0
    }
}
