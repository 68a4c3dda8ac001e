//! Encodes and decodes the messages of a member that cannot follow the log.
//!
//! Worked example: `IsWhole { number: 7 }` is the byte 06, followed by the number in eight bytes.

use bytes::{BufMut, BytesMut};
use holdfast_core::api::withdrawal::Trouble;
use holdfast_core::id::{Index, MemberId, Term};
use holdfast_core::message::{HealthNote, HealthReport};

use super::Fields;
use super::lineage::{POINT_BYTES, put_point, take_point};
use crate::peer::frame::FrameError;

pub(super) fn payload_len(note: HealthNote) -> usize {
    1 + match note {
        HealthNote::Report(_) => 1 + 1 + 8,
        HealthNote::Verdict { .. } => 1 + 8,
        HealthNote::AskToDiscard { .. } | HealthNote::AskWhole { .. } => 8 + POINT_BYTES,
        HealthNote::SavesVote { .. } => 8 + 8,
        HealthNote::MayDiscard { .. } | HealthNote::IsWhole { .. } => 8,
    }
}

pub(super) fn put(note: HealthNote, out: &mut BytesMut) {
    let (head, number, state): (&[u8], _, _) = match note {
        HealthNote::Report(HealthReport { trouble, drops_entries, kept_bytes }) => {
            (&[1, trouble.map_or(0, |it| it as u8), drops_entries.into()], kept_bytes, None)
        }
        HealthNote::Verdict { has_majority, commit } => (&[2, has_majority.into()], commit.0, None),
        HealthNote::AskToDiscard { number, state } => (&[3], number, Some(state)),
        HealthNote::MayDiscard { number } => (&[4], number, None),
        HealthNote::AskWhole { number, state } => (&[5], number, Some(state)),
        HealthNote::IsWhole { number } => (&[6], number, None),
        HealthNote::SavesVote { term, candidate } => {
            out.put_u8(7);
            (&term.0.to_le_bytes(), candidate.0, None)
        }
    };
    out.put_slice(head);
    out.put_u64_le(number);
    if let Some(state) = state {
        put_point(state, out);
    }
}

pub(super) fn take(fields: &mut Fields) -> Result<HealthNote, FrameError> {
    Ok(match fields.u8()? {
        1 => HealthNote::Report(HealthReport {
            trouble: take_trouble(fields)?,
            drops_entries: fields.flag("flag")?,
            kept_bytes: fields.u64()?,
        }),
        2 => {
            HealthNote::Verdict { has_majority: fields.flag("flag")?, commit: Index(fields.u64()?) }
        }
        3 => HealthNote::AskToDiscard { number: fields.u64()?, state: take_point(fields)? },
        4 => HealthNote::MayDiscard { number: fields.u64()? },
        5 => HealthNote::AskWhole { number: fields.u64()?, state: take_point(fields)? },
        6 => HealthNote::IsWhole { number: fields.u64()? },
        7 => {
            HealthNote::SavesVote { term: Term(fields.u64()?), candidate: MemberId(fields.u64()?) }
        }
        _ => return Err(fields.bad("tag of a note about health")),
    })
}

fn take_trouble(fields: &mut Fields) -> Result<Option<Trouble>, FrameError> {
    let number = fields.u8()?;
    let trouble = Trouble::ALL.into_iter().find(|trouble| *trouble as u8 == number);
    if number != 0 && trouble.is_none() { Err(fields.bad("trouble")) } else { Ok(trouble) }
}
