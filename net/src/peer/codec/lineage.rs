//! Encodes and decodes what members use to compare logs by content: the fingerprints
//! in a Raft message (`Proof`), and the summary of a log.

use std::num::NonZeroU64;

use bytes::{BufMut, BytesMut};
use holdfast_core::fencing::lineage::{Lineage, Point, Proof, Summary};
use holdfast_core::id::Index;

use super::{Fields, FrameError, put_len, put_position};

pub(super) const POINT_BYTES: usize = 24;
pub(super) const PROOF_BYTES: usize = 2 * POINT_BYTES;

const FLAG_KEYS: u8 = 1;
const FLAG_ANSWER: u8 = 2;

pub(super) fn put_proof(proof: &Proof, out: &mut BytesMut) {
    put_point(proof.committed, out);
    put_point(proof.entry, out);
}

pub(super) fn take_proof(fields: &mut Fields) -> Result<Proof, FrameError> {
    Ok(Proof { committed: take_point(fields)?, entry: take_point(fields)? })
}

pub(super) fn summary_len(summary: &Summary) -> usize {
    1 + 8 + 8 + 4 + POINT_BYTES * summary.lineage.points().len()
}

pub(super) fn put_summary(summary: &Summary, out: &mut BytesMut) {
    out.put_u8(
        u8::from(summary.has_keys) * FLAG_KEYS + u8::from(summary.wants_answer) * FLAG_ANSWER,
    );
    out.put_u64_le(summary.committed.0);
    out.put_u64_le(summary.last.0);
    put_len(summary.lineage.points().len(), out);
    summary.lineage.points().iter().for_each(|point| put_point(*point, out));
}

pub(super) fn take_summary(fields: &mut Fields) -> Result<Summary, FrameError> {
    let flags = fields.u8()?;
    if flags & !(FLAG_KEYS | FLAG_ANSWER) != 0 {
        return Err(fields.bad("flag"));
    }
    let (committed, last) = (Index(fields.u64()?), Index(fields.u64()?));
    let points = (0..fields.count(POINT_BYTES)?).map(|_| take_point(fields));
    let lineage = Lineage::of(points.collect::<Result<_, _>>()?).ok_or(fields.bad("lineage"))?;
    let (has_keys, wants_answer) = (flags & FLAG_KEYS != 0, flags & FLAG_ANSWER != 0);
    Ok(Summary { lineage, committed, last, has_keys, wants_answer })
}

pub(super) fn put_point(point: Point, out: &mut BytesMut) {
    put_position(point.at, out);
    out.put_u64_le(point.fingerprint.map_or(0, NonZeroU64::get));
}

pub(super) fn take_point(fields: &mut Fields) -> Result<Point, FrameError> {
    Ok(Point { at: fields.position()?, fingerprint: NonZeroU64::new(fields.u64()?) })
}
