//! Encodes and decodes the messages of repairs, as `net/PEER.md` defines them.
//!
//! Worked example: a request for a snapshot has 9 bytes: 05, and the index that the snapshot must include.

use bytes::{BufMut, BytesMut};
use holdfast_core::id::{Index, RevSub, Revision, Term};
use holdfast_core::message::repair::{Fragment, LogAnswer, RecordsAnswer, Repair};
use holdfast_core::store::Record;

use super::super::frame::FrameError;
use super::{ENTRY_BYTES, Fields, put_bytes, put_entry, put_len, put_position, take_entry};

const REVISION_BYTES: usize = 8 + 4;

/// The encoded size of a record, without its key-value pair and its previous revision.
const RECORD_BYTES: usize = REVISION_BYTES + 1 + 4;

const TOMBSTONE: u8 = 1;
const HAS_PREV: u8 = 2;

/// An upper bound for real indexes and terms. Only the index of a virtual tail (the last entry that
/// a damaged member may have acknowledged) can reach it.
const NUMBERS_END: u64 = 1 << 62;

pub(super) fn payload_len(message: &Repair) -> usize {
    let record = |record: &Record| {
        RECORD_BYTES + record.prev.map_or(0, |_| REVISION_BYTES) + record.kv.len()
    };
    let fragment = |fragment: &Fragment| 8 + ENTRY_BYTES + fragment.entry.data.len();
    1 + 8
        + match message {
            Repair::AskRecords { .. } => 2 * REVISION_BYTES,
            Repair::Records { answer, .. } => {
                REVISION_BYTES + 8 + 4 + answer.records.iter().map(record).sum::<usize>()
            }
            Repair::AskEntries { .. } => 8,
            Repair::Entries { answer, .. } => {
                4 * 8 + 3 * 16 + 4 + answer.fragments.iter().map(fragment).sum::<usize>()
            }
            Repair::AskState { .. } | Repair::IsCopy { .. } => 0,
        }
}

pub(super) fn put(message: &Repair, out: &mut BytesMut) {
    let mut begin = |tag, number| {
        out.put_u8(tag);
        out.put_u64_le(number);
    };
    match message {
        Repair::AskRecords { number, from, below } => {
            begin(1, *number);
            put_revision(*from, out);
            put_revision(*below, out);
        }
        Repair::Records { number, answer } => {
            begin(2, *number);
            put_revision(answer.below, out);
            out.put_i64_le(answer.compacted.0);
            put_len(answer.records.len(), out);
            answer.records.iter().for_each(|record| put_record(record, out));
        }
        Repair::AskEntries { number, from } => {
            begin(3, *number);
            out.put_u64_le(from.unwrap_or_default().0);
        }
        Repair::Entries { number, answer } => {
            begin(4, *number);
            put_log(answer, out);
        }
        Repair::AskState { least } => begin(5, least.0),
        Repair::IsCopy { number } => begin(6, *number),
    }
}

pub(super) fn take(fields: &mut Fields) -> Result<Repair, FrameError> {
    let (tag, number) = (fields.u8()?, fields.u64()?);
    Ok(match tag {
        1 => Repair::AskRecords {
            number,
            from: take_revision(fields)?,
            below: take_revision(fields)?,
        },
        2 => {
            let (below, compacted) = (take_revision(fields)?, Revision(fields.u64()? as i64));
            let records = (0..fields.count(RECORD_BYTES)?).map(|_| take_record(fields));
            let records = records.collect::<Result<_, _>>()?;
            Repair::Records { number, answer: RecordsAnswer { records, below, compacted } }
        }
        3 => Repair::AskEntries { number, from: take_unless_zero(fields)?.map(Index) },
        4 => Repair::Entries { number, answer: Box::new(take_log(fields)?) },
        5 => Repair::AskState { least: Index(number) },
        6 => Repair::IsCopy { number },
        _ => return Err(fields.bad("repair tag")),
    })
}

fn put_revision(at: RevSub, out: &mut BytesMut) {
    out.put_i64_le(at.main.0);
    out.put_u32_le(at.sub);
}

fn take_revision(fields: &mut Fields) -> Result<RevSub, FrameError> {
    Ok(RevSub::new(fields.u64()? as i64, fields.u32()?))
}

fn take_unless_zero(fields: &mut Fields) -> Result<Option<u64>, FrameError> {
    Ok(Some(fields.u64()?).filter(|number| *number != 0))
}

fn put_record(record: &Record, out: &mut BytesMut) {
    put_revision(record.at, out);
    out.put_u8(if record.tombstone { TOMBSTONE } else { 0 } | record.prev.map_or(0, |_| HAS_PREV));
    record.prev.into_iter().for_each(|prev| put_revision(prev, out));
    put_bytes(&record.kv, out);
}

fn take_record(fields: &mut Fields) -> Result<Record, FrameError> {
    let (at, flags) = (take_revision(fields)?, fields.u8()?);
    let prev = (flags & HAS_PREV != 0).then(|| take_revision(fields)).transpose()?;
    if flags & !(TOMBSTONE | HAS_PREV) != 0 || prev.is_some_and(|prev| prev >= at) {
        return Err(fields.bad("record"));
    }
    Ok(Record { at, prev, tombstone: flags & TOMBSTONE != 0, kv: fields.bytes()? })
}

fn put_log(answer: &LogAnswer, out: &mut BytesMut) {
    let LogAnswer { leads_in, last, tail, commit, applied, from, fragments, next } = answer;
    out.put_u64_le(leads_in.unwrap_or_default().0);
    [last, tail, commit].into_iter().for_each(|at| put_position(*at, out));
    [Some(*applied), *from, *next]
        .into_iter()
        .for_each(|index| out.put_u64_le(index.unwrap_or_default().0));
    put_len(fragments.len(), out);
    for fragment in fragments {
        out.put_u64_le(fragment.prev_term.0);
        put_entry(&fragment.entry, out);
    }
}

fn take_log(fields: &mut Fields) -> Result<LogAnswer, FrameError> {
    let leads_in = take_unless_zero(fields)?.map(Term);
    let (last, tail, commit) = (fields.position()?, fields.position()?, fields.position()?);
    let applied = Index(fields.u64()?);
    let (from, next) = (take_unless_zero(fields)?.map(Index), take_unless_zero(fields)?.map(Index));
    let fragments = (0..fields.count(8 + ENTRY_BYTES)?).map(|_| {
        let (prev_term, entry) = (Term(fields.u64()?), take_entry(fields)?);
        match (1..NUMBERS_END).contains(&entry.at.index.0) {
            true => Ok(Fragment { prev_term, entry }),
            false => Err(fields.bad("index of an entry")),
        }
    });
    let fragments = fragments.collect::<Result<_, _>>()?;
    Ok(LogAnswer { leads_in, last, tail, commit, applied, from, fragments, next })
}
