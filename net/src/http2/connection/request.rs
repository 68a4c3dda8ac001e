//! Handles HEADERS, CONTINUATION and DATA: the beginning of calls, their messages, and the end of
//! the client's side.
//!
//! Not handled here: the evaluation of header lists ([`super::super::head`]), and answers. Laws:
//! (1) every header block is decoded, also for refused streams, because it can change HPACK's
//! table; (2) an error in a stream ends the stream, and the connection only where RFC 9113 says so.
//!
//! Worked example: a client sends HEADERS for `Put`, then DATA with the message and the end of the
//! stream. At the end the call gets its id, and the services get the call with its message in one
//! event.

use std::time::Duration;

use holdfast_core::support::answer_memory::ALLOWANCE_BYTES;

use super::super::frame::{END_HEADERS, END_STREAM, Head, PRIORITY, Reason, number_31, unpadded};
use super::super::gzip;
use super::super::head::{self, Request};
use super::super::hpack::{Field, HpackError};
use super::super::inbox::{Keep, MessageRules};
use super::super::slab::{Closed, STREAM_BYTES};
use super::pressure::{NARROWED_BYTES, refusal};
use super::*;
use crate::call::Call;
use crate::trace::{self, TraceParent};

/// A header list above its limit is an error of the stream. A header block or list above the limit
/// times this factor is an error of the connection.
const BLOCK_FACTOR: usize = 4;

/// How many buffered bytes of a stream are handled at once when the stream is no longer full. The
/// number is smaller for compressed bytes, because a message can become a thousand times as long.
const RESUMED_BYTES: usize = 64 << 10;
const RESUMED_PACKED_BYTES: usize = 1 << 10;

/// A client that takes none of its answers for this long counts as not reading.
const UNREAD_TIME: Duration = Duration::from_secs(1);

/// The error of a call that would exceed `unfinished_bytes_max`.
const UNFINISHED: &str = "too many bytes of unfinished requests on this connection";

#[derive(Debug, Default)]
pub(super) struct Block {
    stream: u32,
    end_stream: bool,
    /// Whether the stream depends on itself, which is an error (RFC 7540, 5.3.1).
    depends_on_itself: bool,
    bytes: Vec<u8>,
}

impl Block {
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.stream != 0
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn is_of(&self, head: &Head) -> bool {
        self.stream == head.stream
    }
}

impl Connection {
    pub(super) fn headers(
        &mut self,
        head: Head,
        payload: &[u8],
        names: &mut dyn Names,
    ) -> Result<(), Broken> {
        if head.stream.is_multiple_of(2) {
            return Err(protocol("HEADERS on a stream that is not a client's"));
        }
        let unpadded = unpadded(&head, payload);
        let mut bytes = unpadded.ok_or(protocol("HEADERS with more padding than bytes"))?;
        let mut tangled = false;
        if head.has(PRIORITY) {
            let priority = number_31(bytes).and_then(|(on, rest)| Some((on, rest.get(1..)?)));
            let (on, rest) = priority.ok_or(frame_size("HEADERS too short for their priority"))?;
            tangled = on == head.stream;
            bytes = rest;
        }
        let block = Block {
            stream: head.stream,
            end_stream: head.has(END_STREAM),
            depends_on_itself: tangled,
            bytes: Vec::new(),
        };
        if head.has(END_HEADERS) {
            return self.block(&block, bytes, names);
        }
        self.block = block;
        self.block.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn continuation(
        &mut self,
        head: Head,
        payload: &[u8],
        names: &mut dyn Names,
    ) -> Result<(), Broken> {
        if !self.block.is_open() {
            return Err(protocol("CONTINUATION without HEADERS"));
        }
        self.block.bytes.extend_from_slice(payload);
        if self.block.bytes.len() > self.options.header_bytes_max as usize * BLOCK_FACTOR {
            return Err(calm("a header block is far too large"));
        }
        if payload.is_empty() {
            self.idle_frame()?;
        }
        if !head.has(END_HEADERS) {
            // Ends the whole connection, because a single stream cannot be refused before its block
            // is decoded.
            if self.is_refused() && self.block.bytes.len() > PAYLOAD_MAX {
                self.block.bytes = Vec::new();
                return Err(calm("no memory for a large header block"));
            }
            return Ok(());
        }
        let block = std::mem::take(&mut self.block);
        self.block(&block, &block.bytes, names)
    }

    fn block(&mut self, block: &Block, bytes: &[u8], names: &mut dyn Names) -> Result<(), Broken> {
        if let Some(slot) = self.slab.find(block.stream) {
            return self.trailers(slot, block, bytes, names);
        }
        if block.stream <= self.last_id {
            return self.block_on_closed(block.stream, bytes);
        }
        self.last_id = block.stream;
        let request = self.request(bytes)?;
        if self.clock.is_drained() {
            // The client was told that this stream is ignored.
            self.slab.remember(block.stream, true);
            return Ok(());
        }
        if self.slab.open() >= (self.options.concurrent_streams_max as usize).min(STREAMS_MAX) {
            return self.refuse(block.stream, Reason::RefusedStream);
        }
        let kept = STREAM_BYTES + request.heap_bytes();
        match request {
            _ if block.depends_on_itself => self.refuse(block.stream, Reason::Protocol),
            Request::Malformed => self.refuse(block.stream, Reason::Protocol),
            Request::TooLarge => self.refuse(block.stream, Reason::FrameSize),
            Request::Refused(http, status) => {
                self.out.outcome_only(block.stream, http, &status);
                self.answered_at_once(block)
            }
            Request::UnknownEncoding(status) => {
                self.out.unknown_encoding(block.stream, &status);
                self.answered_at_once(block)
            }
            // Only gRPC clients read a status in the trailers, so other requests get a reset.
            Request::Http(_) | Request::Foreign(_) if !self.has_room_for(kept) => {
                self.refuse(block.stream, Reason::RefusedStream)
            }
            _ if self.is_unread() => {
                self.exhausted(block, "the client of this connection does not read its answers")
            }
            _ if self.is_refused() => {
                self.out.outcome_only(block.stream, 200, &refusal());
                // This refusal does not count against the rate limit for cancellations, because a
                // pause in reading slows the client down.
                self.sharing.refusals += 1;
                self.late_frames += 2;
                self.end_at_once(block);
                Ok(())
            }
            _ if self.unfinished + kept > self.options.unfinished_bytes_max => {
                self.exhausted(block, UNFINISHED)
            }
            Request::Foreign(foreign) => {
                let slot = self.open(block.stream, kept);
                let stream = self.slab.get(slot).expect("it was opened above");
                stream.recv_promised = foreign.content_length;
                stream.foreign = Some(Box::new(foreign));
                if block.end_stream { self.end_of_stream(slot, names) } else { Ok(()) }
            }
            Request::Http(head) => {
                let slot = self.open(block.stream, kept);
                self.begin_http(slot, head);
                if block.end_stream { self.end_of_stream(slot, names) } else { Ok(()) }
            }
            Request::Call(head) => {
                let slot = self.open(block.stream, kept);
                self.begin(slot, block, head, names)
            }
        }
    }

    #[inline]
    fn request(&mut self, bytes: &[u8]) -> Result<Request, Broken> {
        if self.options.keeps_trace_parents {
            return self.traced_request(bytes);
        }
        let (size_max, reader) = (self.options.header_bytes_max as usize, &mut self.reader);
        let take = |field: Field<'_>| reader.take(field, size_max);
        let decoded = self.decoder.decode(bytes, size_max * BLOCK_FACTOR, take);
        let request = self.reader.finish(size_max);
        decoded.map_err(compression)?;
        Ok(request)
    }

    /// Like `request`, but also reads `traceparent`. The first valid one is used.
    #[cold]
    fn traced_request(&mut self, bytes: &[u8]) -> Result<Request, Broken> {
        let (size_max, reader) = (self.options.header_bytes_max as usize, &mut self.reader);
        let mut parent = None;
        let take = |field: Field<'_>| {
            if field.name == trace::FIELD && parent.is_none() {
                parent = TraceParent::parse(field.value);
            }
            reader.take(field, size_max);
        };
        let decoded = self.decoder.decode(bytes, size_max * BLOCK_FACTOR, take);
        let mut request = self.reader.finish(size_max);
        decoded.map_err(compression)?;
        if let Request::Call(head) = &mut request {
            head.metadata.trace_parent = parent.map(Box::new);
        }
        Ok(request)
    }

    /// Whether a new stream that holds `kept` bytes can be admitted.
    fn has_room_for(&self, kept: usize) -> bool {
        !self.is_unread()
            && !self.is_refused()
            && self.unfinished + kept <= self.options.unfinished_bytes_max
    }

    /// Whether the client sends requests without reading the answers: very many answers wait, and
    /// it has read none lately. Without a memory ceiling, the number of waiting answers alone
    /// decides, because nothing else bounds them.
    fn is_unread(&self) -> bool {
        let most = self.options.unsent_bytes_max;
        self.unsent >= most
            && self.streams_waiting >= most / ALLOWANCE_BYTES
            && (!self.sharing.takes_part || self.now.since(self.moved_at) >= UNREAD_TIME)
    }

    /// Refuses a call for which there is no room.
    fn exhausted(&mut self, block: &Block, text: &str) -> Result<(), Broken> {
        self.out.outcome_only(block.stream, 200, &status(Code::ResourceExhausted, text));
        self.answered_at_once(block)
    }

    /// Finishes a call that was answered without opening a stream. Such a call costs the client
    /// less than the server, so it counts against the rate limit for cancellations.
    fn answered_at_once(&mut self, block: &Block) -> Result<(), Broken> {
        self.end_at_once(block);
        self.count_cancel()
    }

    fn end_at_once(&mut self, block: &Block) {
        self.pings.forgive();
        if !block.end_stream {
            frame::put_reset(&mut self.out.bytes, block.stream, Reason::NoError);
        }
        self.slab.remember(block.stream, !block.end_stream);
    }

    fn begin(
        &mut self,
        slot: u32,
        block: &Block,
        head: head::Head,
        names: &mut dyn Names,
    ) -> Result<(), Broken> {
        let stream = self.slab.get(slot).expect("it was opened above");
        stream.recv_promised = head.content_length;
        stream.client_stream = head.method.is_client_stream();
        if head.gzip {
            stream.packer = Some(Box::default());
        }
        let introduced = stream.client_stream;
        let timeout = head.timeout;
        stream.head = Some(head);
        if let Some(timeout) = timeout {
            self.expire_at(self.now + timeout, slot, block.stream);
        }
        if introduced {
            self.introduce(slot, Bytes::new(), names);
        }
        if block.end_stream { self.end_of_stream(slot, names) } else { Ok(()) }
    }

    /// Opens a stream with its windows. `kept` bytes are counted for it until its end.
    fn open(&mut self, id: u32, kept: usize) -> u32 {
        let slot = self.slab.insert(id);
        let stream = self.slab.get(slot).expect("it was opened above");
        stream.send_window = self.send_window_initial;
        stream.recv_window = i64::from(self.options.stream_window);
        stream.client_stream = false;
        stream.opened = self.now;
        stream.kept = kept;
        self.unfinished += kept;
        slot
    }

    /// Handles HEADERS on a stream that was closed or skipped (5.1 and 5.1.1).
    fn block_on_closed(&mut self, stream: u32, bytes: &[u8]) -> Result<(), Broken> {
        match self.slab.closed(stream) {
            Closed::ByUs => {
                self.idle_frame()?;
                let size_max = self.options.header_bytes_max as usize * BLOCK_FACTOR;
                self.decoder.decode(bytes, size_max, |_| {}).map_err(compression)
            }
            Closed::Known => Err(broken(Reason::StreamClosed, "HEADERS on a closed stream")),
            Closed::Forgotten => Err(protocol("HEADERS on a stream that is below the last")),
        }
    }

    fn trailers(
        &mut self,
        slot: u32,
        block: &Block,
        bytes: &[u8],
        names: &mut dyn Names,
    ) -> Result<(), Broken> {
        let (size_max, mut size, mut malformed) =
            (self.options.header_bytes_max as usize, 0, false);
        self.decoder
            .decode(bytes, size_max * BLOCK_FACTOR, |field| {
                size += field.name.len() + field.value.len() + 32;
                malformed |=
                    field.tag == super::super::field::Tag::Malformed || field.tag.is_pseudo();
            })
            .map_err(compression)?;
        let Some(stream) = self.slab.get(slot) else { return Ok(()) };
        if stream.recv_ended {
            return self.reset(slot, Reason::StreamClosed);
        }
        if malformed || block.depends_on_itself || !block.end_stream || size > size_max {
            return self.reset(slot, Reason::Protocol);
        }
        self.end_of_stream(slot, names)
    }

    pub(super) fn data(
        &mut self,
        head: Head,
        payload: &[u8],
        names: &mut dyn Names,
    ) -> Result<(), Broken> {
        self.recv_window -= payload.len() as i64;
        if self.recv_window < 0 {
            return Err(broken(Reason::FlowControl, "more DATA than the connection's window"));
        }
        // All bytes count as handled, and so as due to be returned to the window. Bytes that a full
        // stream buffers are subtracted later.
        self.recv_unreturned += payload.len() as u32;
        let data = unpadded(&head, payload);
        let data = data.ok_or(protocol("DATA with more padding than bytes"))?;
        self.check_begun(head.stream)?;
        let Some(slot) = self.slab.find(head.stream) else {
            return self.data_on_closed(head.stream, data);
        };
        let Some(stream) = self.slab.get(slot) else { return Ok(()) };
        stream.recv_window -= payload.len() as i64;
        if stream.recv_ended {
            return self.reset(slot, Reason::StreamClosed);
        }
        if stream.recv_window < self.sharing.narrowed_at.map_or(0, |_| -NARROWED_BYTES) {
            return self.reset(slot, Reason::FlowControl);
        }
        if let Some(promised) = &mut stream.recv_promised {
            let Some(left) = promised.checked_sub(data.len() as u64) else {
                return self.reset(slot, Reason::Protocol);
            };
            *promised = left;
        }
        if data.is_empty() && !head.has(END_STREAM) {
            self.idle_frame()?;
        }
        self.hear(slot, data, payload.len() as u32, head.has(END_STREAM), names);
        if head.has(END_STREAM) { self.end_of_stream(slot, names) } else { Ok(()) }
    }

    /// Handles DATA on a closed stream. If the server closed the stream, the client may have sent
    /// data before it knew. All such data counts as only one late frame, because skipping it is
    /// cheaper than sending it. Its bytes return to the connection's window. A stream that is no
    /// longer remembered is treated as closed by the server.
    fn data_on_closed(&mut self, stream: u32, data: &[u8]) -> Result<(), Broken> {
        match self.slab.closed(stream) {
            Closed::ByUs => match self.slab.charge(stream) {
                true => self.count_late_frame(),
                false if data.is_empty() => self.idle_frame(),
                false => Ok(()),
            },
            Closed::Known => {
                self.refuse(stream, Reason::StreamClosed)?;
                self.slab.charge(stream);
                Ok(())
            }
            Closed::Forgotten => {
                self.slab.remember(stream, true);
                self.slab.charge(stream);
                self.count_late_frame()
            }
        }
    }

    /// Handles the DATA payload of a call. `length` includes the padding.
    #[inline]
    fn hear(&mut self, slot: u32, data: &[u8], length: u32, ended: bool, names: &mut dyn Names) {
        let Some(stream) = self.slab.get(slot) else { return };
        if stream.foreign.is_some() || stream.answered {
            return self.return_window(slot, length);
        }
        if stream.full || stream.is_http || !stream.held.is_empty() {
            stream.held.extend_from_slice(data);
            self.recv_unreturned -= data.len() as u32;
            return self.return_window(slot, length - data.len() as u32);
        }
        // A message is copied to a shared buffer only if it is short-lived: its request is
        // complete, and is not kept after the call.
        let brief =
            ended && stream.head.as_ref().is_some_and(|head| head.method.request_ends_with_call());
        match brief {
            true => self.messages(slot, data, &mut |message| names.keep(message)),
            false => self.messages(slot, data, &mut Bytes::copy_from_slice),
        }
        if ended || !self.manages_window(slot) {
            self.return_window(slot, length);
        }
    }

    /// Returns handled bytes to the window of a stream. The client is told when they are half of
    /// the window.
    #[inline]
    pub(super) fn return_window(&mut self, slot: u32, by: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        stream.recv_unreturned += by;
        if stream.recv_unreturned >= self.options.stream_window / 2 && !stream.recv_ended {
            let by = std::mem::take(&mut stream.recv_unreturned);
            stream.recv_window += i64::from(by);
            frame::put_window(&mut self.out.bytes, stream.id, by);
        }
    }

    #[inline]
    fn messages(&mut self, slot: u32, mut data: &[u8], keep: &mut Keep<'_>) {
        let bytes_max = self.options.recv_bytes_max;
        while let Some(stream) = self.slab.get(slot) {
            let may_wait = self.sharing.takes_part
                && !stream.client_stream
                && !matches!(stream.grant, Grant::Given(_));
            let following_max =
                if may_wait { stream.recv_window.max(0) as usize } else { usize::MAX };
            let rules = MessageRules { bytes_max, gzip: stream.packer.is_some(), following_max };
            match (stream.inbox.next(&mut data, rules, keep), stream.name) {
                (Ok(None), _) => return self.count_unfinished(slot),
                (Ok(Some(message)), Some(name)) if stream.inbox.is_packed() => {
                    match self.unpack(&message) {
                        Ok(message) => {
                            self.events.push(FromClient::Message { stream: name, message });
                        }
                        Err(status) => return self.fail(slot, status),
                    }
                }
                (Ok(Some(message)), Some(stream)) => {
                    self.events.push(FromClient::Message { stream, message });
                }
                (Ok(Some(message)), None) => {
                    if stream.message.replace(message).is_some() {
                        let text = "more than one message in a unary call";
                        return self.fail(slot, status(Code::Internal, text));
                    }
                }
                (Err(status), _) => return self.fail(slot, status),
            }
        }
    }

    /// Decompresses a message. Its decompressed bytes are counted even if it is refused, because a
    /// few bytes can expand to many.
    fn unpack(&mut self, packed: &[u8]) -> Result<Bytes, GrpcStatus> {
        gzip::inflate_message(packed, self.options.recv_bytes_max, &mut self.unpacked)
    }

    /// Updates the connection's total of bytes in incomplete requests. If the total is too large,
    /// this stream's call fails.
    #[inline]
    fn count_unfinished(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        let count = stream.inbox.held() + stream.message.as_ref().map_or(0, Bytes::len);
        // A request with a grant of memory does not count as growing: the pool covers it, and its
        // end frees memory.
        let is_growing = stream.inbox.missing() > 0 && !matches!(stream.grant, Grant::Given(1..));
        self.unfinished = self.unfinished - stream.counted + count;
        stream.counted = count;
        if self.unfinished > self.options.unfinished_bytes_max {
            self.fail(slot, status(Code::ResourceExhausted, UNFINISHED));
        } else if is_growing && count > PAYLOAD_MAX && self.is_refused() {
            self.fail(slot, refusal());
        }
    }

    fn end_of_stream(&mut self, slot: u32, names: &mut dyn Names) -> Result<(), Broken> {
        let Some(stream) = self.slab.get(slot) else { return Ok(()) };
        stream.recv_ended = true;
        if stream.recv_promised.is_some_and(|left| left > 0) {
            return self.reset(slot, Reason::Protocol);
        }
        if stream.is_http {
            return Ok(());
        }
        if let Some(foreign) = stream.foreign.take() {
            self.answer_foreign(slot, *foreign);
            return Ok(());
        }
        if stream.client_stream {
            if stream.held.is_empty() {
                self.half_close(slot);
            }
            return Ok(());
        }
        let (message, packed) = (stream.message.take(), stream.inbox.is_packed());
        match message {
            _ if stream.inbox.is_cut() => self.fail(slot, status(Code::Internal, "unexpected EOF")),
            Some(message) if packed => match self.unpack(&message) {
                Ok(message) => self.introduce(slot, message, names),
                Err(status) => self.fail(slot, status),
            },
            Some(message) => self.introduce(slot, message, names),
            None => self.fail(slot, status(Code::Internal, "no message in a unary call")),
        }
        Ok(())
    }

    /// Tells the services that a client stream has no more messages, after they got all of them.
    fn half_close(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        if stream.answered {
            return;
        }
        if stream.inbox.is_cut() {
            return self.fail(slot, status(Code::Internal, "unexpected EOF"));
        }
        if let Some(stream) = stream.name {
            self.events.push(FromClient::HalfClosed { stream });
        }
    }

    /// Passes a call to the services.
    #[inline]
    fn introduce(&mut self, slot: u32, message: Bytes, names: &mut dyn Names) {
        let Some(stream) = self.slab.get(slot) else { return };
        let Some(head) = stream.head.take() else { return };
        self.unfinished -= std::mem::take(&mut stream.counted);
        let Some(name) = names.name(slot) else {
            let text = "too many open calls on this server";
            return self.fail(slot, status(Code::ResourceExhausted, text));
        };
        stream.name = Some(name);
        self.use_grant(slot, head.method, message.len());
        self.events.push(FromClient::Call(Call {
            stream: name,
            method: head.method,
            metadata: head.metadata,
            timeout: head.timeout,
            message,
        }));
    }

    /// Handles the buffered input of streams that are no longer full.
    pub(super) fn resume_streams(&mut self) {
        for slot in std::mem::take(&mut self.resumable) {
            let Some(stream) = self.slab.get(slot) else { continue };
            // An HTTP request may have taken the slot of a stream that was reset.
            if stream.full || stream.held.is_empty() || stream.is_http {
                continue;
            }
            let most = if stream.packer.is_some() { RESUMED_PACKED_BYTES } else { RESUMED_BYTES };
            let rest = stream.held.split_off(stream.held.len().min(most));
            let data = std::mem::replace(&mut stream.held, rest);
            let (more, ended) = (!stream.held.is_empty(), stream.recv_ended);
            self.recv_unreturned += data.len() as u32;
            self.messages(slot, &data, &mut Bytes::copy_from_slice);
            self.return_window(slot, data.len() as u32);
            if more {
                self.resumable.push(slot);
            } else if ended {
                self.half_close(slot);
            }
        }
    }
}

fn compression(error: HpackError) -> Broken {
    if error == HpackError::TooLarge {
        return calm(error.text());
    }
    broken(Reason::Compression, error.text())
}
