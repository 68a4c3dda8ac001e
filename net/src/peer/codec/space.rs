//! Encodes and decodes the messages about full disks.
//!
//! Worked example: `Spared` is the single byte 03.

use bytes::{BufMut, BytesMut};
use holdfast_core::message::SpaceNote;

use super::Fields;
use crate::peer::frame::FrameError;

pub(super) fn payload_len(note: SpaceNote) -> usize {
    if matches!(note, SpaceNote::Full { .. }) { 9 } else { 1 }
}

pub(super) fn put(note: SpaceNote, out: &mut BytesMut) {
    match note {
        SpaceNote::Full { clear_below_bytes } => {
            out.put_u8(1);
            out.put_u64_le(clear_below_bytes);
        }
        SpaceNote::HasRoom => out.put_u8(2),
        SpaceNote::Spared => out.put_u8(3),
        SpaceNote::Needed => out.put_u8(4),
    }
}

pub(super) fn take(fields: &mut Fields) -> Result<SpaceNote, FrameError> {
    Ok(match fields.u8()? {
        1 => SpaceNote::Full { clear_below_bytes: fields.u64()? },
        2 => SpaceNote::HasRoom,
        3 => SpaceNote::Spared,
        4 => SpaceNote::Needed,
        _ => return Err(fields.bad("tag of a note about space")),
    })
}
