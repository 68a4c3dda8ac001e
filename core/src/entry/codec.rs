//! The encoding of a log entry: its commands, each with its user and the request that it answers.
//!
//! Leaves out whether a command makes sense or is allowed.
//!
//! ```text
//! entry    := version:01 count:varint command * count
//!           | version:02 original:bytes command              (from etcd, with the bytes of its entry)
//!           | version:03 original:bytes command              (the same, if it cannot be translated)
//! command  := member:u64le incarnation:u64le sequence:varint auth_revision:varint user:bytes op
//! op       := 01 put | 02 delete | 03 txn | 04 revision:int          (put, delete, txn, compact)
//!           | 05 lease:i64le ttl:int | 06 lease:i64le                (lease grant, lease revoke)
//!           | 07 | 08 member:u64le name:bytes urls                   (alarm list, publish)
//!           | 09 list(lease:i64le granted:varint left:int)           (lease checkpoint)
//!           | 0a lease:i64le granted:varint                          (lease expiry)
//!           | 0b only_at:int archived:int doubtful:varint unix_ms:varint      (raise; only_at 0: always)
//!           | 40 id urls learner:(00|01) max:varint | 41 id | 42 id urls | 43 id | 44 id
//!                                       (member add, promote, update, remove, force new cluster)
//!           | 45 id birth:u64le version | 46 version                 (started, cluster version)
//!           | 50 auth | 60 alarm                                     (Auth call, Alarm call)
//!           | 61 from:varint digests:list(u32le)                     (audit)
//! id       := member:u64le      urls := list(bytes)      version := major:byte minor:byte
//! auth     := 01 | 02 | 03                                           (enable, disable, status)
//!           | 04 user:bytes token:bytes checked:varint         (authenticate; no user and 0: log out)
//!           | 05 flags name:bytes hash:bytes                  (user add, flag 1: no password)
//!           | 06 name:bytes | 07 | 08 name:bytes                     (user get, list, delete)
//!           | 09 flags name:bytes hash:bytes                  (user password, flag 1: not a hash)
//!           | 0a user:bytes role:bytes | 0b user:bytes role:bytes    (user grant, revoke role)
//!           | 0c name:bytes | 0d name:bytes | 0e | 0f name:bytes     (role add, get, list, delete)
//!           | 10 flags role:bytes (kind:int key:bytes end:bytes)?
//!                                              (grant permission, flag 1: permission follows)
//!           | 11 role:bytes key:bytes end:bytes                      (revoke permission)
//! alarm    := 00 | 01 kind | 02 member:u64le kind automatic:(00|01) | 03 member:u64le kind
//!                                        (nothing, list, raise, clear; kind: 01 space, 02 corrupt)
//! put      := flags key:bytes value:bytes lease:i64le?
//!             flags: 1 prev_kv, 2 ignore_value, 4 ignore_lease, 8 lease follows
//! delete   := flags keys                                  flags: 1 prev_kv
//! keys     := start:bytes (00 | 01 end:bytes | 02)        (one key, before end, open)
//! range    := flags order target keys limit:int revision:int filter:int * 4?
//!             flags: 1 serializable, 2 keys_only, 4 count_only, 8 filters follow:
//!             mod_min, mod_max, create_min, create_max
//!             order: 00 none, 01 ascend, 02 descend
//!             target: 00 key, 01 version, 02 create, 03 mod, 04 value
//! txn      := compares:list success:list failure:list
//! compare  := keys result target operand?
//!             result: 00 equal, 01 greater, 02 less, 03 not equal, 04 unknown
//!             target: 00 version, 01 create, 02 mod, 03 value, 04 lease, 05 unknown
//!             operand: bytes for a value, none for unknown, else int
//! txn op   := 01 range | 02 put | 03 delete | 04 txn
//! flags    := byte, one bit for each flag
//! list     := count:varint item * count       bytes := length:varint byte * length
//! int      := varint, zigzag (0, -1, 1, -2, … become 0, 1, 2, 3, …)
//! varint   := base 128, least significant group first, at most 64 bits
//! ```
//!
//! Laws:
//!  1. `decode_entry(encode_entry(c)) == c`. Decoded keys and values are slices of the entry's
//!     buffer. Nothing is copied, and each slice keeps the whole buffer in memory.
//!  2. Any bytes decode to commands or to a [`CodecError`]. There is no panic, recursion is at most
//!     160 deep, and memory stays within a constant factor of the input.
//!  3. An entry begins with the version of its encoding. A member that does not know the version
//!     halts: with half of an entry applied, its data would differ from the other members'.
//!  4. An entry of kind `ConfChange` has one command, a membership change. No other entry contains
//!     a membership change.
//!  5. The first command of an entry may carry the time of the entry ([`time_of`]).
//!  6. Some values are reserved for commands that older releases must be able to decode
//!     (`codec/takeover.rs`, [`crate::fencing::marker`]). The round trip of law 1 does not hold for
//!     other uses of these values.
//!
//! Worked example: `put a=b` as request 5 of member n1 in run i2 is
//! `01 01 | 01 00×7 | 02 00×7 | 05 | 00 | 00 | 01 | 00 01 61 01 62`.

mod auth;
mod date;
mod decode;
mod encode;
mod member;
mod takeover;

use std::fmt;

use bytes::Bytes;

use crate::api::request::{Op, TakeoverOp, Txn, TxnOp};
use crate::entry::command::Command;
pub(crate) use date::{ROOM_BYTES, finish_in_room};
pub use date::{time_of, with_time};
pub use takeover::with_decoded_sender;

/// Deepest nesting of transactions that an entry can carry. The outermost transaction has depth 1.
/// Protobuf decoders stop at about 50, so no client reaches this limit.
pub const TXN_DEPTH_MAX: usize = 64;

/// The version of entries that a member of Holdfast makes.
const VERSION: u8 = 1;

/// The version of entries that were translated from etcd's log, and keep their original bytes.
const WITH_ORIGINAL: u8 = 2;

/// The version of translated entries with [`TakeoverOp::Unreadable`]. An earlier release halts at
/// this version. Otherwise it would silently skip the command.
const UNREADABLE: u8 = 3;

/// Deepest nesting of transactions in a translated entry. etcd allows 129 levels by default.
const ORIGINAL_DEPTH_MAX: usize = 160;

/// The maximum size of an entry's header: its version and the count of commands.
pub const HEAD_BYTES_MAX: usize = 11;

/// Encodes `commands` as one entry.
///
/// Every command must have an [`encoded_len`] other than `usize::MAX`. Admission refuses the others
/// as too large.
pub fn encode_entry(commands: &[Command]) -> Bytes {
    let mut encoded = vec![0; ROOM_BYTES];
    for command in commands {
        append_command(command, &mut encoded)
            .expect("admission refuses a command that cannot be encoded");
    }
    finish_in_room(commands.len() as u64, None, encoded)
}

/// Appends an encoded command to `out`, and returns its length in bytes. If its transactions are
/// nested deeper than [`TXN_DEPTH_MAX`], appends nothing and returns `None`.
pub(crate) fn append_command(command: &Command, out: &mut Vec<u8>) -> Option<usize> {
    if !can_be_encoded(command) {
        return None;
    }
    let mut writer = encode::Writer::appending(std::mem::take(out));
    writer.command(command);
    let bytes = writer.len();
    *out = writer.finish();
    Some(bytes)
}

/// Bytes that `command` takes in an entry, computed without encoding it. `usize::MAX` if its
/// transactions are nested deeper than [`TXN_DEPTH_MAX`], since it cannot be encoded.
pub fn encoded_len(command: &Command) -> usize {
    if !can_be_encoded(command) {
        return usize::MAX;
    }
    let mut writer = encode::Writer::counting();
    writer.command(command);
    writer.len()
}

/// Decodes the entry of a membership change: exactly one command, which is a membership change.
pub fn decode_change(data: &Bytes) -> Result<Command, CodecError> {
    let problem = Problem::Alone;
    let [command] = <[Command; 1]>::try_from(decode_any(data)?)
        .map_err(|_| CodecError { offset: 0, problem })?;
    match command.op {
        Op::Member(_) => Ok(command),
        _ => Err(CodecError { offset: 0, problem }),
    }
}

/// Decodes an ordinary entry. An empty entry, the first of a new leader, has no commands.
pub fn decode_entry(data: &Bytes) -> Result<Vec<Command>, CodecError> {
    let commands = decode_any(data)?;
    match commands.iter().any(|command| matches!(command.op, Op::Member(_))) {
        true => Err(CodecError { offset: 0, problem: Problem::Alone }),
        false => Ok(commands),
    }
}

fn decode_any(data: &Bytes) -> Result<Vec<Command>, CodecError> {
    if data.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = decode::Reader::new(data);
    let version = reader.byte()?;
    if matches!(version, WITH_ORIGINAL | UNREADABLE) {
        reader.bytes()?;
        reader.depth_left = ORIGINAL_DEPTH_MAX;
        let command = reader.command()?;
        return reader.finish().map(|()| vec![command]);
    }
    if version != VERSION {
        return Err(CodecError { offset: 0, problem: Problem::Version(version) });
    }
    let commands = reader.list(decode::Reader::command)?;
    reader.finish()?;
    Ok(commands)
}

/// Encodes a command from etcd's log together with its original bytes. `None` if it is nested too deeply.
pub fn encode_with_original(command: &Command, original: &[u8]) -> Option<Bytes> {
    if matches!(&command.op, Op::Txn(txn) if !fits_depth(txn, ORIGINAL_DEPTH_MAX)) {
        return None;
    }
    let is_unreadable = command.op == Op::Takeover(TakeoverOp::Unreadable);
    let mut writer =
        encode::Writer::appending(vec![if is_unreadable { UNREADABLE } else { WITH_ORIGINAL }]);
    writer.bytes(original);
    writer.command(command);
    Some(writer.finish().into())
}

pub fn original_of(data: &Bytes) -> Option<Bytes> {
    let mut reader = decode::Reader::new(data);
    reader.byte().ok().filter(|version| matches!(*version, WITH_ORIGINAL | UNREADABLE))?;
    reader.bytes().ok()
}

/// The command in an entry of [`encode_with_original`], whether or not it is a membership change.
pub fn translated_command(data: &Bytes) -> Option<Command> {
    original_of(data).and_then(|_| decode_any(data).ok()?.pop())
}

fn can_be_encoded(command: &Command) -> bool {
    match &command.op {
        Op::Txn(txn) => fits_depth(txn, TXN_DEPTH_MAX),
        _ => true,
    }
}

fn fits_depth(txn: &Txn, left: usize) -> bool {
    left > 0
        && txn.success.iter().chain(&txn.failure).all(|op| match op {
            TxnOp::Txn(child) => fits_depth(child, left - 1),
            TxnOp::Range(_) | TxnOp::Put(_) | TxnOp::DeleteRange(_) => true,
        })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodecError {
    pub offset: usize,
    pub problem: Problem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Written by a newer version of the program.
    Version(u8),
    Truncated,
    /// A number of more than 64 bits.
    Number,
    /// An unknown kind or flag.
    Kind(u8),
    /// A name or URL that is not UTF-8.
    Text,
    Depth,
    Trailing,
    /// A membership change shares its entry with other commands, or is missing from its entry.
    Alone,
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offset = self.offset;
        match self.problem {
            Problem::Version(version) => write!(
                f,
                "entry codec version {version} is newer than this program's {UNREADABLE}: upgrade it"
            ),
            Problem::Truncated => write!(f, "the entry ends within an item at byte {offset}"),
            Problem::Number => write!(f, "a number of more than 64 bits at byte {offset}"),
            Problem::Kind(kind) => write!(f, "unknown kind or flags {kind:#04x} at byte {offset}"),
            Problem::Text => write!(f, "text that is not UTF-8 at byte {offset}"),
            Problem::Depth => {
                write!(f, "transactions nested deeper than {TXN_DEPTH_MAX} at byte {offset}")
            }
            Problem::Alone => write!(f, "a membership change is not alone in its entry"),
            Problem::Trailing => write!(f, "bytes after the last command at byte {offset}"),
        }
    }
}

impl std::error::Error for CodecError {}

#[cfg(test)]
mod tests;
