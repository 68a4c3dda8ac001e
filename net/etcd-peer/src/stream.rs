//! The two streams on which an etcd sends messages to a peer.
//!
//! ```text
//! messages  := (length Message) *                  numbers have 8 bytes, big-endian
//! appends   := ( 00                                a sign of life
//!              | 01 count (length Entry) * commit  an append that continues the last one
//!              | 02 length Message ) *
//! ```
//!
//! Laws: (1) any bytes give messages or an error; (2) memory grows only with the bytes that have
//! arrived, up to the size of one message; (3) a writer never uses the short form `01`.
//!
//! Worked example: an append ends with entry 7 of term 2. `01`, one entry and the commit index 7 then
//! stand for an append of entry 8 in term 2.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_core::store::Cause;
use prost::Message as _;

use crate::invalid;
use crate::raftpb::{self, ENTRIES_MAX, Entry, MESSAGE_BYTES_MAX, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The stream for messages of any kind. A snapshot also begins with one message in this format.
    Messages,
    Appends,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Messages => "message",
            Kind::Appends => "msgapp",
        }
    }

    pub fn write(self, message: &Message, out: &mut BytesMut) {
        if self == Kind::Appends {
            out.put_u8(2);
        }
        out.put_u64(message.encoded_len() as u64);
        message.encode(out).expect("the buffer grows");
    }

    /// The keepalive bytes for an idle stream.
    pub fn sign_of_life(self) -> Bytes {
        Bytes::from_static(match self {
            Kind::Messages => &[0, 0, 0, 0, 0, 0, 0, 2, 8, 8],
            Kind::Appends => &[0],
        })
    }
}

/// Finds the messages in a stream. It must not be used after an error.
pub struct Reader {
    kind: Kind,
    buffer: BytesMut,
    /// The append in the short form (`01`) that is being read, with its entries so far.
    next: Message,
    /// While `next` is incomplete: the number of its missing entries, and its bytes so far.
    open: Option<(usize, usize)>,
}

impl Reader {
    pub fn new(kind: Kind, from: u64, to: u64) -> Reader {
        let next = Message { kind: raftpb::APPEND, from, to, ..Message::default() };
        Reader { kind, buffer: BytesMut::new(), next, open: None }
    }

    /// Takes more bytes. Call [`Reader::pop`] until it has no message.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The bytes after the last message.
    pub fn into_rest(self) -> Bytes {
        self.buffer.freeze()
    }

    /// The next whole message. Keepalive messages are skipped.
    pub fn pop(&mut self) -> Result<Option<Message>, Cause> {
        loop {
            let message = match (self.kind, self.buffer.first()) {
                (_, None) => return Ok(None),
                (Kind::Messages, _) => self.take(0)?.map(Message::read).transpose()?,
                _ if self.open.is_some() => self.continue_append()?,
                (_, Some(0)) => {
                    self.buffer.advance(1);
                    continue;
                }
                (_, Some(1)) => {
                    let Some(count) = self.number(1, ENTRIES_MAX)? else { return Ok(None) };
                    self.buffer.advance(9);
                    self.open = Some((count, 0));
                    continue;
                }
                (_, Some(2)) => self.take(1)?.map(Message::read).transpose()?,
                (_, Some(other)) => {
                    return Err(invalid(format!("a record has the unknown kind {other}")));
                }
            };
            let Some(message) = message else { return Ok(None) };
            if (message.kind, message.from, message.to) != (raftpb::HEARTBEAT, 0, 0) {
                (self.next.term, self.next.log_term) = (message.term, message.term);
                self.next.index = message.entries.last().map_or(message.index, |last| last.index);
                return Ok(Some(message));
            }
        }
    }

    fn continue_append(&mut self) -> Result<Option<Message>, Cause> {
        while let Some((missing @ 1.., bytes)) = self.open {
            let Some(entry) = self.take(0)? else { return Ok(None) };
            if bytes + entry.len() > MESSAGE_BYTES_MAX {
                return Err(invalid(format!("an append has more than {MESSAGE_BYTES_MAX} bytes")));
            }
            self.open = Some((missing - 1, bytes + entry.len()));
            self.next.entries.push(Entry::decode(entry).map_err(invalid)?);
        }
        let Ok(commit) = self.buffer.try_get_u64() else { return Ok(None) };
        self.open = None;
        let entries = std::mem::take(&mut self.next.entries);
        Ok(Some(Message { entries, commit, ..self.next.clone() }))
    }

    /// Takes the item whose length prefix is at `offset`, if all of it has arrived.
    fn take(&mut self, offset: usize) -> Result<Option<Bytes>, Cause> {
        let length = self.number(offset, MESSAGE_BYTES_MAX)?;
        Ok(length.filter(|length| self.buffer.len() >= offset + 8 + length).map(|length| {
            self.buffer.advance(offset + 8);
            self.buffer.split_to(length).freeze()
        }))
    }

    fn number(&self, offset: usize, max: usize) -> Result<Option<usize>, Cause> {
        match self.buffer[offset..].first_chunk().copied().map(u64::from_be_bytes) {
            Some(number) if number > max as u64 => {
                Err(invalid(format!("the size {number} is above the limit of {max}")))
            }
            number => Ok(number.map(|number| number as usize)),
        }
    }
}
