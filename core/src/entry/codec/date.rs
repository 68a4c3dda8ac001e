//! Puts the leader's wall clock into an entry, and reads it from there.
//!
//! The time is the first command of the entry: an audit without digests, from member 0, with the
//! time in the place of the incarnation. Every release applies that command, and it changes no
//! data. So members that know nothing of times have the same state and the same digests.
//!
//! Law: no client can forge a time, because no member has the id 0, and no client sends an audit.
//!
//! Worked example: 5 ms after 1970 is `00×8 | 05 00×7 | 00 | 00 | 00 | 61 00 00`.

use bytes::Bytes;

use super::{HEAD_BYTES_MAX, VERSION};
use crate::support::varint::{put_varint, take_varint, varint_len};

/// The rest of the timestamp command: sequence, auth revision, user, and an empty audit.
const TAIL: [u8; 6] = [0, 0, 0, 0x61, 0, 0];

const DATE_BYTES: usize = 16 + TAIL.len();

/// The maximum size of an entry's header, including the time.
pub(crate) const ROOM_BYTES: usize = HEAD_BYTES_MAX + DATE_BYTES;

/// The time at which the leader appended an entry, in milliseconds since 1970. `None` for an empty
/// entry, a membership change, and an entry of a leader that writes no times.
pub fn time_of(data: &[u8]) -> Option<u64> {
    let (count, commands) = split(data)?;
    let (member, rest) = commands.split_first_chunk::<8>()?;
    let (time, rest) = rest.split_first_chunk::<8>()?;
    (count > 0 && *member == [0; 8] && rest.starts_with(&TAIL)).then(|| u64::from_le_bytes(*time))
}

/// A copy of an entry of commands, with a time. An empty entry stays empty.
pub fn with_time(data: &Bytes, time: u64) -> Bytes {
    let Some((count, commands)) = split(data) else { return data.clone() };
    let mut encoded = Vec::with_capacity(ROOM_BYTES + commands.len());
    encoded.resize(ROOM_BYTES, 0);
    encoded.extend_from_slice(commands);
    finish_in_room(count, Some(time), encoded)
}

/// Makes an entry of `count` commands that follow [`ROOM_BYTES`] bytes reserved for the header.
/// Copies no command.
pub(crate) fn finish_in_room(count: u64, time: Option<u64>, mut encoded: Vec<u8>) -> Bytes {
    let count = count.saturating_add(u64::from(time.is_some()));
    let mut head = Vec::with_capacity(1 + varint_len(count) + DATE_BYTES);
    head.push(VERSION);
    put_varint(&mut head, count);
    if let Some(time) = time {
        head.extend([0; 8]);
        head.extend(time.to_le_bytes());
        head.extend(TAIL);
    }
    let start = ROOM_BYTES - head.len();
    encoded[start..ROOM_BYTES].copy_from_slice(&head);
    Bytes::from(encoded).slice(start..)
}

fn split(data: &[u8]) -> Option<(u64, &[u8])> {
    let mut rest = data.strip_prefix(&[VERSION])?;
    Some((take_varint(&mut rest)?, rest))
}
