//! Encodes and decodes the messages with which members measure their round trips.
//!
//! Worked example: `Ask` with the time 7 ns is the byte 01, followed by 7 in eight bytes.

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use holdfast_core::message::DistanceNote;
use holdfast_core::time::Instant;

use super::Fields;
use crate::peer::frame::FrameError;

/// Stands for no round trip.
const NONE: u64 = u64::MAX;

pub(super) fn payload_len(note: DistanceNote) -> usize {
    1 + match note {
        DistanceNote::Ask { .. } => 8,
        DistanceNote::Answer { .. } => 3 * 8,
        DistanceNote::Stay | DistanceNote::Nearer => 0,
    }
}

pub(super) fn put(note: DistanceNote, out: &mut BytesMut) {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(NONE);
    let (tag, numbers): (u8, &[u64]) = match note {
        DistanceNote::Ask { sent } => (1, &[sent.0]),
        DistanceNote::Answer { sent, flush, to_majority } => {
            (2, &[sent.0, nanos(flush), to_majority.map_or(NONE, nanos)])
        }
        DistanceNote::Stay => (3, &[]),
        DistanceNote::Nearer => (4, &[]),
    };
    out.put_u8(tag);
    numbers.iter().for_each(|number| out.put_u64_le(*number));
}

pub(super) fn take(fields: &mut Fields) -> Result<DistanceNote, FrameError> {
    Ok(match fields.u8()? {
        1 => DistanceNote::Ask { sent: Instant(fields.u64()?) },
        2 => DistanceNote::Answer {
            sent: Instant(fields.u64()?),
            flush: Duration::from_nanos(fields.u64()?),
            to_majority: Some(fields.u64()?).filter(|it| *it != NONE).map(Duration::from_nanos),
        },
        3 => DistanceNote::Stay,
        4 => DistanceNote::Nearer,
        _ => return Err(fields.bad("tag of a note about distance")),
    })
}
