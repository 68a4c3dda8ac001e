//! Splits the body of a request, or the messages of a WebSocket, into JSON objects.
//!
//! Nothing is parsed here: a scanner finds the end of each object. If a call has only one request,
//! everything after the first object is ignored, as in etcd.
//!
//! Laws: (1) the size of an object is limited, and so is the time from its first byte to its last;
//! (2) a large object takes memory from the gateway's budget while it grows.
//!
//! Worked example: `{"ID":1} {"ID":2}` are two objects, whatever pieces they arrive in.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use super::memory_budget::{MemoryBudget, SMALL_BYTES};
use crate::http::RequestBody;

/// The most bytes that are read and discarded from a refused request, so that its client can read
/// the answer.
const DISCARDED_BYTES_MAX: usize = 64 << 20;

/// How long an object may take to arrive.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) enum Source {
    Body(RequestBody),
    Messages(Receiver<Bytes>),
}

impl Source {
    async fn next(&mut self) -> Option<std::io::Result<Bytes>> {
        match self {
            Source::Body(body) => {
                let frame = body.frame().await?;
                Some(frame.map(|frame| frame.into_data().unwrap_or_default()))
            }
            Source::Messages(messages) => messages.recv().await.map(Ok),
        }
    }
}

pub(super) struct Object {
    pub json: Bytes,
    /// The object's share of the gateway's memory budget, to be held as long as the text is needed.
    /// `None` for a small object.
    pub room: Option<OwnedSemaphorePermit>,
}

pub(super) struct Objects {
    source: Source,
    buffer: BytesMut,
    scanner: Scanner,
    bytes_max: usize,
    room: MemoryBudget,
    taken: Option<OwnedSemaphorePermit>,
    taken_bytes: usize,
}

impl Objects {
    /// The objects in `source`, of at most `bytes_max` each.
    pub(super) fn new(source: Source, bytes_max: usize, room: MemoryBudget) -> Objects {
        Objects {
            source,
            buffer: BytesMut::new(),
            scanner: Scanner::default(),
            bytes_max,
            room,
            taken: None,
            taken_bytes: SMALL_BYTES,
        }
    }

    /// The next object; `None` at the end of the body. With `is_patient`, the time limit starts
    /// only at the object's first byte.
    ///
    /// # Errors
    /// The text is no object, is too large or too slow, or the client has gone.
    pub(super) async fn next(&mut self, is_patient: bool) -> Result<Option<Object>, Status> {
        let mut deadline = (!is_patient).then(|| Instant::now() + PATIENCE);
        loop {
            if let Some(end) = self.scanner.scan(&self.buffer)? {
                if let (Source::Messages(messages), false) = (&mut self.source, is_patient) {
                    // The call takes no more messages. The connection is still read, to notice its
                    // end.
                    messages.close();
                }
                return Ok(Some(self.split_off(end)));
            }
            if self.scanner.depth == 0 {
                // The buffer has only the white space between two objects.
                self.buffer.clear();
                self.scanner = Scanner::default();
            } else if deadline.is_none() {
                deadline = Some(Instant::now() + PATIENCE);
            }
            self.make_room().await?;
            let late = |_| Status::deadline_exceeded("the request has not arrived in time");
            let bytes = match deadline {
                Some(deadline) => timeout_at(deadline, self.source.next()).await.map_err(late)?,
                None => self.source.next().await,
            };
            match bytes {
                Some(Ok(bytes)) => self.buffer.extend_from_slice(&bytes),
                Some(Err(_)) => return Err(Status::cancelled("context canceled")),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(Status::invalid_argument("unexpected EOF")),
            }
        }
    }

    /// Takes the object that ends at `end` out of the buffer, along with its memory reservation.
    /// Otherwise a long watch would keep the reservation after each large request.
    fn split_off(&mut self, end: usize) -> Object {
        self.scanner = Scanner::default();
        self.taken_bytes = SMALL_BYTES;
        let json = self.buffer.split_to(end).freeze();
        if end > SMALL_BYTES {
            // Copy the rest, which would otherwise keep the object's allocation alive.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Object { json, room: self.taken.take() }
    }

    /// Checks the size of the object, and takes memory for it (laws 1 and 2).
    async fn make_room(&mut self) -> Result<(), Status> {
        if self.buffer.len() > self.bytes_max {
            let text = format!("the JSON of a request has more than {} bytes", self.bytes_max);
            return Err(Status::resource_exhausted(text));
        }
        while self.buffer.len() >= self.taken_bytes {
            let more = self.room.take(self.taken_bytes + 1).await?;
            match (&mut self.taken, more) {
                (Some(taken), Some(more)) => taken.merge(more),
                (taken, more) => *taken = more,
            }
            self.taken_bytes *= 2;
        }
        Ok(())
    }

    /// Reads and drops the rest of the body, up to a limit, because a client that is still sending
    /// does not read the answer. A body of unknown length may never end, so it is only read if its
    /// object was too large.
    pub(super) async fn discard(mut self) {
        let is_large = self.buffer.len() > self.bytes_max;
        let Source::Body(mut body) = self.source else { return };
        if body.is_end_stream() || (body.size_hint().exact().is_none() && !is_large) {
            return;
        }
        self.buffer = BytesMut::new();
        let mut left = DISCARDED_BYTES_MAX;
        let read = async {
            while let Some(Ok(frame)) = body.frame().await {
                match left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) {
                    Some(rest) => left = rest,
                    None => return,
                }
            }
        };
        _ = timeout(PATIENCE, read).await;
    }
}

/// Finds the end of an object, without checking whether the object is valid.
#[derive(Debug, Default)]
struct Scanner {
    /// The number of bytes in the buffer that were scanned.
    at: usize,
    depth: usize,
    in_text: bool,
    is_escaped: bool,
}

impl Scanner {
    /// Scans the new bytes in `buffer`. Returns the end of the object once it is there.
    fn scan(&mut self, buffer: &[u8]) -> Result<Option<usize>, Status> {
        for byte in &buffer[self.at..] {
            self.at += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_text => self.is_escaped = true,
                b'"' if self.depth > 0 => self.in_text = !self.in_text,
                _ if self.in_text => {}
                b'{' => self.depth += 1,
                b'}' if self.depth == 1 => return Ok(Some(self.at)),
                b'}' if self.depth > 1 => self.depth -= 1,
                _ if self.depth > 0 || byte.is_ascii_whitespace() => {}
                _ => {
                    let shown = char::from(*byte);
                    let text = format!("invalid character {shown:?} looking for an object");
                    return Err(Status::invalid_argument(text));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_ends_at_its_last_brace_however_its_bytes_are_split() {
        for (text, end) in
            [(r#"{} x"#, 2), (r#"  {"a":{"b":"}\"}"},"c":[{}]}{"#, 29), (r#"{"a\\":"\\"}"#, 12)]
        {
            for piece in 1..=text.len() {
                let mut scanner = Scanner::default();
                let found = (0..=text.len()).step_by(piece).chain([text.len()]).find_map(|until| {
                    scanner.scan(&text.as_bytes()[..until]).expect("it begins well")
                });
                assert_eq!(found, Some(end), "{text} in pieces of {piece}");
            }
        }
    }

    #[test]
    fn text_that_is_not_a_json_object_is_refused_at_its_first_byte() {
        for text in ["[]", "5", " \"x\"", "null", "}", "a=b", "\u{e9}"] {
            Scanner::default().scan(text.as_bytes()).expect_err(text);
        }
        for text in ["", " \r\n\t", "{", "{\"}", "{\"a\":{}"] {
            let end = Scanner::default().scan(text.as_bytes()).expect("more may follow");
            assert_eq!(end, None, "{text}");
        }
    }
}
