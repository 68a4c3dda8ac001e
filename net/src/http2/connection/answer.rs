//! Turns the replies of the services into frames, within the client's windows and the room of the
//! output.
//!
//! A reply that can be sent at once is written to the output. Any other reply waits in the queue of
//! its stream. Streams that can send take turns, with one frame each.
//!
//! Not handled here: the meaning of replies. Laws: (1) the bytes of a stream leave in the order in
//! which they were given; (2) no stream waits for another stream's window; (3) when a full stream
//! has room again, the services are told once. Replies to a full stream are still accepted. They
//! are few (the answer to one request, or one revision of a watch), because the stream's requests
//! are held back; (4) trailers never follow an incomplete message, because gRPC's clients would
//! report `unexpected EOF` instead of the status. A call that ends within a message is reset.
//!
//! Worked example: a watch sends 20 KiB, and the client's window has room for 16 KiB. One frame
//! leaves at once. The other 4 KiB leave after the next WINDOW_UPDATE.

use holdfast_core::support::answer_memory::ANSWER_BYTES_MAX;

use super::super::gzip::STEP_BYTES;
use super::super::head::NotGrpc;
use super::super::inbox::Inbox;
use super::super::piece::{PREFIX, Piece};
use super::super::slab::Stream;
use super::*;
use crate::call::Reply;
use crate::payload::Payload;

const OK: GrpcStatus = GrpcStatus { code: Code::Ok, message: String::new() };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The reply will be sent.
    Yes,
    /// The reply will be sent. The services should send no more on this stream until
    /// `FromClient::Writable`.
    Full,
    /// The call has ended. The reply was dropped.
    Gone,
}

impl Connection {
    pub fn reply(&mut self, slot: u32, reply: Reply) -> Taken {
        let taken = match reply {
            Reply::Message { stream, message, last } => {
                let Some(known) = self.wanted(slot, stream) else { return Taken::Gone };
                let packs = known.packer.is_some();
                if known.uses_credit {
                    self.sharing.spend(message.len());
                }
                if message.len() > ANSWER_BYTES_MAX {
                    let text = format!(
                        "grpc: trying to send message larger than max ({} vs. {ANSWER_BYTES_MAX})",
                        message.len()
                    );
                    self.fail(slot, status(Code::ResourceExhausted, &text));
                    return Taken::Gone;
                }
                match last {
                    _ if packs => self.packed_message(slot, message, last),
                    true => self.last_message(slot, message),
                    false => self.message(slot, message),
                }
            }
            Reply::Part { stream, part, rest, last } => {
                let Some(known) = self.wanted(slot, stream) else { return Taken::Gone };
                if known.uses_credit {
                    self.sharing.spend(part.len());
                }
                self.part(slot, part, rest, last)
            }
            Reply::End { stream, status } => {
                if self.wanted(slot, stream).is_none() {
                    return Taken::Gone;
                }
                self.stop_hearing(slot);
                let Some(stream) = self.slab.get(slot) else { return Taken::Gone };
                if stream.is_within_message && stream.is_cut() {
                    let reason = reset_for(status.code).unwrap_or(Reason::Protocol);
                    frame::put_reset(&mut self.out.bytes, stream.id, reason);
                    self.cancel(slot, true);
                } else if stream.is_waiting() && !stream.is_within_message {
                    stream.ending = Some(status);
                } else {
                    self.conclude(slot, &status);
                }
                Taken::Yes
            }
        };
        self.restore_invariants();
        taken
    }

    /// The stream in a slot, if it belongs to this call and waits for replies.
    #[inline]
    fn wanted(&mut self, slot: u32, name: StreamId) -> Option<&mut Stream> {
        self.slab.get(slot).filter(|stream| stream.name == Some(name) && !stream.answered)
    }

    /// Stops the input of a call after its last reply, and drops the messages that the services did
    /// not get. Later input is discarded, but still credited to the client's window.
    #[inline]
    fn stop_hearing(&mut self, slot: u32) {
        self.return_grant(slot);
        let Some(stream) = self.slab.get(slot) else { return };
        stream.answered = true;
        if stream.client_stream {
            stream.inbox = Inbox::default();
            self.unfinished -= std::mem::take(&mut stream.counted);
            let held = std::mem::take(&mut stream.held).len() as u32;
            self.recv_unreturned += held;
            self.return_window(slot, held);
        }
    }

    fn last_message(&mut self, slot: u32, mut message: Payload) -> Taken {
        self.stop_hearing(slot);
        if self.write_at_once(slot, &mut message) {
            self.conclude(slot, &OK);
            return Taken::Yes;
        }
        if let Some(stream) = self.slab.get(slot) {
            stream.ending = Some(OK);
        }
        self.queue(slot, Piece::new(message));
        Taken::Yes
    }

    fn message(&mut self, slot: u32, mut message: Payload) -> Taken {
        if self.write_at_once(slot, &mut message) {
            return Taken::Yes;
        }
        self.queue(slot, Piece::new(message));
        self.fill(slot)
    }

    /// Sends or queues one part of a long message.
    fn part(&mut self, slot: u32, part: Payload, rest: usize, last: bool) -> Taken {
        if last {
            self.stop_hearing(slot);
        } else if self.slab.get(slot).is_some_and(|stream| !stream.client_stream) {
            // The request's memory is released at the first part, because the client may never read
            // the rest of the answer.
            self.return_grant(slot);
        }
        let Some(stream) = self.slab.get(slot) else { return Taken::Gone };
        let is_first = !std::mem::replace(&mut stream.is_within_message, rest > 0);
        let piece = if is_first { Piece::first(part, rest) } else { Piece::raw(part) };
        stream.ending = last.then_some(OK);
        match stream.packer.as_mut().filter(|packer| packer.is_busy()) {
            Some(packer) => {
                self.unsent += piece.left();
                packer.put_part(piece);
            }
            None => self.queue(slot, piece),
        }
        if last { Taken::Yes } else { self.fill(slot) }
    }

    /// Marks a stream as full if it has too many unsent bytes.
    fn fill(&mut self, slot: u32) -> Taken {
        let Some(stream) = self.slab.get(slot) else { return Taken::Gone };
        let (unsent, bound) = (stream.unsent(), self.options.stream_bytes_max);
        let crowded = self.unsent >= self.options.unsent_bytes_max && unsent > 0;
        if unsent < bound && !crowded && !stream.full {
            return Taken::Yes;
        }
        stream.full = true;
        Taken::Full
    }

    /// Accepts a message for a client that uses gzip. A message that needs only one compression step is
    /// compressed at once. Longer ones take turns, because each needs the memory of a compressor.
    fn packed_message(&mut self, slot: u32, message: Payload, last: bool) -> Taken {
        if last {
            self.stop_hearing(slot);
        }
        let Some(stream) = self.slab.get(slot) else { return Taken::Gone };
        let Some(packer) = &mut stream.packer else { return Taken::Gone };
        stream.ending = last.then_some(OK);
        self.unsent += message.len();
        let is_listed = packer.is_busy();
        let begins = message.len() <= STEP_BYTES || self.packing.is_empty();
        packer.put(message);
        if !is_listed && (!begins || self.pack_step(slot)) {
            self.packing.push_back(slot);
        }
        if let Some(packer) = self.slab.get(slot).and_then(|stream| stream.packer.as_mut()) {
            packer.detach();
        }
        if last { Taken::Yes } else { self.fill(slot) }
    }

    /// Runs one compression step on the answer that has waited longest. Other answers of this
    /// connection wait until it is complete, so only one compressor is in memory.
    pub(super) fn pack(&mut self) {
        if let Some(slot) = self.packing.front().copied()
            && !self.pack_step(slot)
        {
            self.packing.pop_front();
        }
    }

    /// Runs one compression step on a stream's answers. True if there is more to compress.
    fn pack_step(&mut self, slot: u32) -> bool {
        let Some(stream) = self.slab.get(slot) else { return false };
        let Some(packer) = &mut stream.packer else { return false };
        let before = packer.bytes();
        let piece = packer.step();
        self.unsent -= before - packer.bytes();
        let is_busy = packer.is_busy();
        if let Some(piece) = piece {
            self.queue(slot, piece);
        }
        is_busy
    }

    /// Writes a message to the output if it fits into one frame, the windows and the output. False
    /// if it does not.
    #[inline]
    fn write_at_once(&mut self, slot: u32, message: &mut Payload) -> bool {
        let length = PREFIX + message.len();
        let Some(stream) = self.slab.get(slot) else { return false };
        let window = self.send_window.min(stream.send_window);
        let fits = length <= self.frame_max && length as i64 <= window && self.out.has_room();
        if !fits || stream.is_waiting() {
            return false;
        }
        stream.send_window -= length as i64;
        self.send_window -= length as i64;
        let id = stream.id;
        if !std::mem::replace(&mut stream.head_sent, true) {
            self.out.head(id);
        }
        self.out.message(id, message);
        self.pings.forgive();
        true
    }

    pub(super) fn queue(&mut self, slot: u32, piece: Piece) {
        self.enqueue(slot, piece);
        // The client gets the answer's head at once, whatever its window is.
        self.send_head(slot);
        self.list(slot);
        self.pump();
        // Most messages are completely in the output at this point, and only had to be cut into
        // frames. A remainder has to wait, so it is detached from its shared buffer.
        let left = self.slab.get(slot).and_then(|stream| stream.queue.back_mut());
        if let Some(left) = left {
            left.detach();
            self.expect_progress();
        }
    }

    fn enqueue(&mut self, slot: u32, piece: Piece) {
        let Some(stream) = self.slab.get(slot) else { return };
        stream.has_moved |= stream.queue.is_empty();
        self.streams_waiting += usize::from(stream.queue.is_empty());
        stream.queued += piece.left();
        self.unsent += piece.left();
        stream.queue.push_back(piece);
    }

    /// Writes the head of an answer, unless it was written before.
    pub(super) fn send_head(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot).filter(|stream| !stream.head_sent) else { return };
        stream.head_sent = true;
        match stream.packer.is_some() {
            true => self.out.gzip_head(stream.id),
            false => self.out.head(stream.id),
        }
        self.pings.forgive();
    }

    /// Answers a request that is not gRPC with a text that a person can read.
    pub(super) fn answer_foreign(&mut self, slot: u32, foreign: NotGrpc) {
        let NotGrpc { http, status, .. } = foreign;
        let Some(stream) = self.slab.get(slot) else { return };
        let text = bytes::Bytes::from(format!("{}\n", status.message));
        stream.ending = Some(status);
        stream.head_sent = true;
        self.out.foreign_head(stream.id, http);
        self.enqueue(slot, Piece::raw(text.into()));
        self.pings.forgive();
        self.list(slot);
        self.pump();
    }

    /// Adds a stream to the ready queue, if it has something to send and a window for it.
    pub(super) fn list(&mut self, slot: u32) {
        self.window_opened(slot);
        let Some(stream) = self.slab.get(slot) else { return };
        if !stream.queue.is_empty() && stream.send_window > 0 && !stream.listed {
            stream.listed = true;
            self.ready.push_back(slot);
        }
    }

    /// Writes waiting messages while there is room. Streams take turns, with one frame each.
    pub(super) fn pump(&mut self) {
        while self.send_window > 0
            && self.out.has_room()
            && self.end.is_none()
            && let Some(slot) = self.ready.pop_front()
        {
            if self.slab.unlist(slot) {
                self.send_frame(slot);
                self.list(slot);
            }
        }
    }

    fn send_frame(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        let window = self.send_window.min(stream.send_window).max(0) as usize;
        let count = stream.queued.min(window).min(self.frame_max);
        if count == 0 {
            return;
        }
        self.out.data(stream.id, count);
        let mut left = count;
        while let Some(piece) = stream.queue.front_mut() {
            let part = piece.left().min(left);
            piece.write(part, &mut self.out);
            left -= part;
            if piece.left() > 0 {
                break;
            }
            stream.queue.pop_front();
        }
        stream.queued -= count;
        (stream.has_moved, self.has_moved, self.sharing.has_sent) = (true, true, true);
        self.streams_waiting -= usize::from(stream.queue.is_empty());
        stream.send_window -= count as i64;
        self.send_window -= count as i64;
        self.unsent -= count;
        self.pings.forgive();
        if !stream.is_waiting()
            && let Some(status) = stream.ending.take()
        {
            return self.conclude(slot, &status);
        }
        self.relieve(slot);
    }

    /// Tells the services when a full stream has room again.
    pub(super) fn relieve(&mut self, slot: u32) {
        let Some(stream) = self.slab.get(slot) else { return };
        let crowded = self.unsent >= self.options.unsent_bytes_max;
        let unsent = stream.unsent();
        let relieved = unsent <= self.options.stream_bytes_max / 2 && !crowded;
        if !stream.full || !(relieved || unsent == 0) {
            return;
        }
        stream.full = false;
        if let (Some(stream), false) = (stream.name, stream.answered) {
            self.events.push(FromClient::Writable { stream });
        }
        if !stream.held.is_empty() {
            self.resumable.push(slot);
        }
    }

    /// Ends an answer with its status, once all its messages are written.
    fn conclude(&mut self, slot: u32, status: &GrpcStatus) {
        let Some(stream) = self.slab.get(slot) else { return };
        let (id, ended) = (stream.id, stream.recv_ended);
        if stream.head_sent {
            self.out.trailers(id, status);
        } else {
            self.out.outcome_only(id, 200, status);
        }
        self.pings.forgive();
        if !ended {
            // The client need not send the rest (RFC 9113, 8.1).
            frame::put_reset(&mut self.out.bytes, id, Reason::NoError);
        }
        // The client's own reset may be on its way, and so may the rest of its request.
        self.late_frames += 1 + u64::from(!ended);
        self.close(slot, !ended);
    }

    /// Ends a call with an error of the transport. Waiting messages are dropped.
    pub(super) fn fail(&mut self, slot: u32, status: GrpcStatus) {
        let Some(stream) = self.slab.get(slot) else { return };
        if stream.is_http || stream.is_cut() {
            if let Some(reason) = reset_for(status.code) {
                frame::put_reset(&mut self.out.bytes, stream.id, reason);
            }
            return self.cancel(slot, true);
        }
        if let (Some(stream), false) = (stream.name, stream.answered) {
            self.events.push(FromClient::Cancelled { stream });
        }
        self.conclude(slot, &status);
    }
}

/// The RST_STREAM code that gRPC's clients report as `code`. They report CANCEL as DeadlineExceeded
/// once their deadline has passed.
///
/// Unavailable gets no reset: only REFUSED_STREAM maps to it, and that promises that the call had
/// no effect. A call fails with Unavailable only when its connection ends, which clients report as
/// Unavailable anyway.
fn reset_for(code: Code) -> Option<Reason> {
    match code {
        Code::Unavailable => None,
        Code::DeadlineExceeded => Some(Reason::Cancel),
        Code::ResourceExhausted => Some(Reason::EnhanceYourCalm),
        _ => Some(Reason::Protocol),
    }
}
