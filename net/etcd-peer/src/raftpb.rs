//! The messages of etcd's Raft, as protobuf. The crate `raft` gives some fields other numbers, so it
//! never sees these bytes.
//!
//! Laws: (1) zeros are written, as etcd 3.6 does, and a missing field is read as zero; (2) a decoded
//! message needs memory for at most [`ENTRIES_MAX`] entries beside its bytes.
//!
//! Worked example: `08 08` is a heartbeat without a sender, which only shows that a stream is alive.

use bytes::{Buf, Bytes};
use holdfast_core::store::Cause;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::invalid;

/// The most bytes of a message. etcd sends 1 MiB of entries at a time, or one larger entry.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The most entries of a message: more than fit into 1 MiB.
pub const ENTRIES_MAX: usize = 1 << 18;

/// Kinds of a [`Message`] that the transport treats specially.
pub const PROPOSE: i32 = 2;
pub const APPEND: i32 = 3;
pub const SNAPSHOT: i32 = 7;
pub const HEARTBEAT: i32 = 8;

/// The id in etcd's log of every request that comes from Holdfast. An etcd answers whichever client
/// waits for an entry's id. etcd's own ids contain the time, so none equals this one.
pub(crate) const FOREIGN_ID: u64 = 1;

/// Kinds of an [`Entry`].
pub const NORMAL: i32 = 0;
pub const CONF_CHANGE: i32 = 1;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    #[prost(int32, required, tag = "1")]
    pub kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub to: u64,
    #[prost(uint64, required, tag = "3")]
    pub from: u64,
    #[prost(uint64, required, tag = "4")]
    pub term: u64,
    #[prost(uint64, required, tag = "5")]
    pub log_term: u64,
    #[prost(uint64, required, tag = "6")]
    pub index: u64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    #[prost(uint64, required, tag = "8")]
    pub commit: u64,
    #[prost(message, optional, tag = "9")]
    pub snapshot: Option<Snapshot>,
    #[prost(bool, required, tag = "10")]
    pub reject: bool,
    #[prost(uint64, required, tag = "11")]
    pub reject_hint: u64,
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
}

/// An entry of the log, or the context of a read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(int32, required, tag = "1")]
    pub kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub term: u64,
    #[prost(uint64, required, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// The description of a snapshot. The database follows after the message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<Metadata>,
}

/// The last entry and the members of a snapshot.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    #[prost(message, optional, tag = "1")]
    pub members: Option<ConfState>,
    #[prost(uint64, required, tag = "2")]
    pub index: u64,
    #[prost(uint64, required, tag = "3")]
    pub term: u64,
}

/// The members. etcd's server never uses a joint configuration.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
}

/// A change of the members. `context` is JSON.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfChange {
    #[prost(uint64, required, tag = "1")]
    pub id: u64,
    #[prost(int32, required, tag = "2")]
    pub kind: i32,
    #[prost(uint64, required, tag = "3")]
    pub member: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}

impl Message {
    pub fn read(bytes: Bytes) -> Result<Message, Cause> {
        let broken = |error| invalid(format!("a message cannot be decoded: {error}"));
        let (mut rest, mut fields) = (&bytes[..], 0..ENTRIES_MAX);
        while rest.has_remaining() {
            fields.next().ok_or_else(|| invalid("a message has too many entries"))?;
            let (number, wire_type) = decode_key(&mut rest).map_err(broken)?;
            skip_field(wire_type, number, &mut rest, DecodeContext::default()).map_err(broken)?;
        }
        prost::Message::decode(bytes).map_err(broken)
    }

    /// Merges the proposals of `next` into this message, if both propose only commands and the
    /// result stays small. Otherwise returns `next`. Merging matters because etcd drops proposals
    /// while 4,096 proposal messages are queued.
    pub fn join(&mut self, next: Message) -> Option<Message> {
        let entries = || self.entries.iter().chain(&next.entries);
        let fits = (self.kind, next.kind) == (PROPOSE, PROPOSE)
            && entries().count() <= 256
            && entries().all(|entry| entry.kind == NORMAL && entry.data.len() <= 4096);
        if !fits {
            return Some(next);
        }
        self.entries.extend(next.entries);
        None
    }
}
