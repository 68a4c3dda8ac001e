//! Encodes and decodes each [`Message`] as `net/PEER.md` defines it: fixed-width little-endian
//! fields, with counts and lengths as u32.
//!
//! Not handled here: frames and checksums. Laws: a message has exactly one encoding, so an unknown
//! flag, an unknown tag or a trailing byte is an error; a count is accepted only if enough bytes
//! follow; the entries of an Append are consecutive. Data of 16 KiB and more remains a slice of the
//! receive buffer. Smaller data is copied, because a small entry that stays in the log cache for
//! long must not keep a large buffer in memory.
//!
//! An [`Extension`] has no bytes of its own. It travels in a field that its kind of message does
//! not use, so that older members can read the message. Zero in that field means no extension.
//!
//! Worked example: `LeaseAsk{number: 7, id: l5, renew: true, term: t0}` is 17 bytes: 7 as u64, 5 as i64, 01.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::entry::{Entry, EntryKind};
use holdfast_core::id::{Incarnation, Index, LeaseId, MemberId, Position, Term};
use holdfast_core::message::{
    ChangeRefused, Extension, HashAnswer, HashOutcome, LeaseAnswer, LeaseAsk, LeaseOutcome,
    Message, RaftKind, RaftMessage, SnapshotMeta, Transfer,
};

use super::frame::{Frame, FrameError, HEADER, Kind, write_frame};

mod distance;
mod hash;
mod health;
mod lineage;
mod repair;
mod space;

/// Data of at least this size remains a slice of the receive buffer.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// The size of an entry without its data.
const ENTRY_BYTES: usize = 8 + 8 + 1 + 4;

/// The size of the fixed part of a Raft message: kind, flags, ten 8-byte numbers, entry count,
/// context length.
const RAFT_BYTES: usize = 2 + 10 * 8 + 4 + 4;

const FLAG_REJECT: u8 = 1;
const FLAG_SNAPSHOT: u8 = 2;
const FLAG_PROOF: u8 = 4;

const ASK_RENEW: u8 = 1;
const ASK_TERM: u8 = 2;

pub fn encode_frame(message: &Message, out: &mut BytesMut) {
    out.reserve(frame_len(message));
    match message {
        Message::Raft(raft) => write_frame(Kind::Raft, out, |out| put_raft(raft, out)),
        Message::LeaseAsk(ask) => write_frame(Kind::LeaseAsk, out, |out| put_ask(*ask, out)),
        Message::LeaseAnswer(answer) => {
            write_frame(Kind::LeaseAnswer, out, |out| put_answer(*answer, out));
        }
        Message::Transfer(transfer) => {
            write_frame(Kind::Transfer, out, |out| put_transfer(transfer, out));
        }
        Message::ChangeRefused(refused) => {
            write_frame(Kind::ChangeRefused, out, |out| put_refused(*refused, out));
        }
        Message::HashAsk(ask) => write_frame(Kind::HashAsk, out, |out| hash::put_ask(ask, out)),
        Message::HashAnswer(answer) => {
            write_frame(Kind::HashAnswer, out, |out| hash::put_answer(answer, out));
        }
        Message::Repair(message) => write_frame(Kind::Repair, out, |out| repair::put(message, out)),
        Message::Space(note) => write_frame(Kind::Space, out, |out| space::put(*note, out)),
        Message::Health(note) => write_frame(Kind::Health, out, |out| health::put(*note, out)),
        Message::Distance(note) => {
            write_frame(Kind::Distance, out, |out| distance::put(*note, out))
        }
        Message::Summary(summary) => {
            write_frame(Kind::Summary, out, |out| lineage::put_summary(summary, out))
        }
    }
}

pub fn frame_len(message: &Message) -> usize {
    let payload = match message {
        Message::Raft(raft) => {
            let entries = raft.entries.iter().map(|entry| ENTRY_BYTES + entry.data.len());
            let snapshot = raft.snapshot.as_ref().map_or(0, meta_len);
            let proof = raft.proof.map_or(0, |_| lineage::PROOF_BYTES);
            RAFT_BYTES + entries.sum::<usize>() + raft.context.len() + snapshot + proof
        }
        Message::Summary(summary) => lineage::summary_len(summary),
        Message::LeaseAsk(ask) if ask.term != Term(0) => 25,
        Message::LeaseAsk(_) | Message::ChangeRefused(_) => 17,
        Message::LeaseAnswer(LeaseAnswer { outcome: LeaseOutcome::Alive { .. }, .. }) => 33,
        Message::LeaseAnswer(_) => 9,
        Message::Repair(message) => repair::payload_len(message),
        Message::Space(note) => space::payload_len(*note),
        Message::Health(note) => health::payload_len(*note),
        Message::Distance(note) => distance::payload_len(*note),
        Message::HashAsk(_) => 24,
        Message::HashAnswer(HashAnswer { outcome: HashOutcome::Hash(_), .. }) => 37,
        Message::HashAnswer(_) => 17,
        Message::Transfer(Transfer::Offer { meta, files, .. }) => {
            let names = files.iter().map(|(name, _)| 4 + name.len() + 8);
            1 + 8 + 8 + meta_len(meta) + 4 + names.sum::<usize>()
        }
        Message::Transfer(Transfer::Chunk { data, .. }) => 1 + 8 + 4 + 8 + 4 + data.len(),
        Message::Transfer(Transfer::Probe { .. }) => 1 + 8 + 4 + 8 + 4,
        Message::Transfer(Transfer::Have { .. }) => 1 + 8 + 4 + 8,
        Message::Transfer(Transfer::Stop { .. }) => 1 + 8,
    };
    HEADER + payload
}

/// Decodes a message. Frames of the handshake, and pings, are not messages.
pub fn decode(frame: &Frame) -> Result<Message, FrameError> {
    let mut fields = Fields::of(frame);
    let message = match frame.kind {
        Kind::Hello | Kind::Refuse | Kind::Inquire | Kind::Roster | Kind::Ping | Kind::Pong => {
            return Err(fields.bad("place: it belongs to the handshake"));
        }
        Kind::Raft => Message::Raft(take_raft(&mut fields)?),
        Kind::LeaseAsk => Message::LeaseAsk(take_ask(&mut fields)?),
        Kind::LeaseAnswer => Message::LeaseAnswer(take_answer(&mut fields)?),
        Kind::Transfer => Message::Transfer(take_transfer(&mut fields)?),
        Kind::ChangeRefused => Message::ChangeRefused(take_refused(&mut fields)?),
        Kind::HashAsk => Message::HashAsk(hash::take_ask(&mut fields)?),
        Kind::HashAnswer => Message::HashAnswer(hash::take_answer(&mut fields)?),
        Kind::Repair => Message::Repair(repair::take(&mut fields)?),
        Kind::Space => Message::Space(space::take(&mut fields)?),
        Kind::Health => Message::Health(health::take(&mut fields)?),
        Kind::Distance => Message::Distance(distance::take(&mut fields)?),
        Kind::Summary => Message::Summary(lineage::take_summary(&mut fields)?),
    };
    fields.end()?;
    Ok(message)
}

fn put_raft(raft: &RaftMessage, out: &mut BytesMut) {
    out.put_u8(raft.kind as u8);
    let reject = if raft.reject { FLAG_REJECT } else { 0 };
    let proof = if raft.proof.is_some() { FLAG_PROOF } else { 0 };
    out.put_u8(reject | proof | if raft.snapshot.is_some() { FLAG_SNAPSHOT } else { 0 });
    out.put_u64_le(raft.from.0);
    out.put_u64_le(raft.to.0);
    out.put_u64_le(raft.term.0);
    put_position(raft.lost_entry().unwrap_or(raft.log), out);
    out.put_u64_le(raft.commit.0);
    out.put_u64_le(raft.sender_term().unwrap_or(raft.commit_term).0);
    out.put_u64_le(raft.reject_hint.0);
    out.put_u64_le(raft.request_snapshot.0);
    out.put_i64_le(raft.priority);
    put_len(raft.entries.len(), out);
    raft.entries.iter().for_each(|entry| put_entry(entry, out));
    put_bytes(&raft.context, out);
    if let Some(meta) = &raft.snapshot {
        put_meta(meta, out);
    }
    if let Some(proof) = &raft.proof {
        lineage::put_proof(proof, out);
    }
}

fn take_raft(fields: &mut Fields) -> Result<RaftMessage, FrameError> {
    let kind = RaftKind::from_wire(fields.u8()?).ok_or(fields.bad("raft kind"))?;
    let flags = fields.u8()?;
    if flags & !(FLAG_REJECT | FLAG_SNAPSHOT | FLAG_PROOF) != 0 {
        return Err(fields.bad("flag"));
    }
    let mut raft = RaftMessage {
        kind,
        from: MemberId(fields.u64()?),
        to: MemberId(fields.u64()?),
        term: Term(fields.u64()?),
        log: fields.position()?,
        entries: Vec::new(),
        commit: Index(fields.u64()?),
        commit_term: Term(fields.u64()?),
        reject: flags & FLAG_REJECT != 0,
        reject_hint: Index(fields.u64()?),
        request_snapshot: Index(fields.u64()?),
        snapshot: None,
        context: Bytes::new(),
        priority: fields.u64()? as i64,
        proof: None,
        extension: None,
    };
    raft.extension = take_extension(&mut raft).map(Box::new);
    raft.entries = take_entries(fields, &raft)?;
    raft.context = fields.bytes()?;
    if flags & FLAG_SNAPSHOT != 0 {
        raft.snapshot = Some(take_meta(fields)?);
    }
    if flags & FLAG_PROOF != 0 {
        raft.proof = Some(lineage::take_proof(fields)?);
    }
    Ok(raft)
}

fn take_extension(raft: &mut RaftMessage) -> Option<Extension> {
    match raft.kind {
        RaftKind::Heartbeat if raft.log != Position::default() => {
            Some(Extension::LostEntry(std::mem::take(&mut raft.log)))
        }
        kind if kind.is_forwarded() && raft.commit_term != Term(0) => {
            Some(Extension::SenderTerm(std::mem::take(&mut raft.commit_term)))
        }
        _ => None,
    }
}

fn take_entries(fields: &mut Fields, raft: &RaftMessage) -> Result<Vec<Entry>, FrameError> {
    let count = fields.count(ENTRY_BYTES)?;
    let mut entries = Vec::with_capacity(count);
    let mut before = raft.log;
    for _ in 0..count {
        let entry = take_entry(fields)?;
        let at = entry.at;
        // Raft relies on the positions that an Append states, so they are checked here (thesis
        // 3.5).
        let follows = Some(at.index.0) == before.index.0.checked_add(1) && at.term >= before.term;
        if raft.kind == RaftKind::Append && !follows {
            return Err(fields.bad("sequence of entries"));
        }
        before = at;
        entries.push(entry);
    }
    Ok(entries)
}

fn put_entry(entry: &Entry, out: &mut BytesMut) {
    put_position(entry.at, out);
    out.put_u8(entry.kind as u8);
    put_bytes(&entry.data, out);
}

fn take_entry(fields: &mut Fields) -> Result<Entry, FrameError> {
    let at = fields.position()?;
    let kind = match fields.u8()? {
        0 => EntryKind::Normal,
        1 => EntryKind::ConfChange,
        2 => EntryKind::ConfChangeV2,
        _ => return Err(fields.bad("entry kind")),
    };
    Ok(Entry { at, kind, data: fields.bytes()? })
}

fn put_ask(ask: LeaseAsk, out: &mut BytesMut) {
    out.put_u64_le(ask.number);
    out.put_i64_le(ask.id.0);
    let has_term = ask.term != Term(0);
    out.put_u8(u8::from(ask.renew) | if has_term { ASK_TERM } else { 0 });
    if has_term {
        out.put_u64_le(ask.term.0);
    }
}

fn take_ask(fields: &mut Fields) -> Result<LeaseAsk, FrameError> {
    let (number, id, flags) = (fields.u64()?, LeaseId(fields.u64()? as i64), fields.u8()?);
    let term = Term(if flags & ASK_TERM != 0 { fields.u64()? } else { 0 });
    if flags & !ASK_RENEW != if term == Term(0) { 0 } else { ASK_TERM } {
        return Err(fields.bad("flag"));
    }
    Ok(LeaseAsk { number, id, renew: flags & ASK_RENEW != 0, term })
}

fn put_answer(answer: LeaseAnswer, out: &mut BytesMut) {
    out.put_u64_le(answer.number);
    match answer.outcome {
        LeaseOutcome::Alive { ttl, granted, applied } => {
            out.put_u8(1);
            out.put_i64_le(ttl);
            out.put_i64_le(granted);
            out.put_u64_le(applied.0);
        }
        LeaseOutcome::Missing => out.put_u8(2),
        LeaseOutcome::NotLeader => out.put_u8(3),
    }
}

fn take_answer(fields: &mut Fields) -> Result<LeaseAnswer, FrameError> {
    let number = fields.u64()?;
    let outcome = match fields.u8()? {
        1 => LeaseOutcome::Alive {
            ttl: fields.u64()? as i64,
            granted: fields.u64()? as i64,
            applied: Index(fields.u64()?),
        },
        2 => LeaseOutcome::Missing,
        3 => LeaseOutcome::NotLeader,
        _ => return Err(fields.bad("lease outcome")),
    };
    Ok(LeaseAnswer { number, outcome })
}

/// The reasons of a refused change, in the order of their numbers.
fn refusal_reasons() -> impl Iterator<Item = Rejection> {
    ChangeRefused::REASONS.into_iter().chain([Rejection::Unhealthy])
}

fn put_refused(refused: ChangeRefused, out: &mut BytesMut) {
    let reason = refusal_reasons().position(|why| why == refused.why);
    out.put_u64_le(refused.sequence);
    out.put_u64_le(refused.incarnation.0);
    out.put_u8(reason.map_or(0, |reason| reason as u8 + 1));
}

fn take_refused(fields: &mut Fields) -> Result<ChangeRefused, FrameError> {
    let (sequence, incarnation) = (fields.u64()?, Incarnation(fields.u64()?));
    let reason = usize::from(fields.u8()?).checked_sub(1);
    let why = reason.and_then(|reason| refusal_reasons().nth(reason));
    Ok(ChangeRefused { sequence, incarnation, why: why.ok_or(fields.bad("reason"))? })
}

/// A probe of a snapshot transfer is an empty chunk with this file number. No snapshot has so many
/// files, so receivers of any protocol version answer with the position that they need next.
const PROBED_FILE: u32 = u32::MAX;

fn put_transfer(transfer: &Transfer, out: &mut BytesMut) {
    match transfer {
        Transfer::Offer { number, meta, term, files } => {
            out.put_u8(1);
            out.put_u64_le(*number);
            out.put_u64_le(term.0);
            put_meta(meta, out);
            put_len(files.len(), out);
            for (name, length) in files {
                put_bytes(name.as_bytes(), out);
                out.put_u64_le(*length);
            }
        }
        Transfer::Chunk { number, file, offset, data } => {
            out.put_u8(2);
            out.put_u64_le(*number);
            out.put_u32_le(*file);
            out.put_u64_le(*offset);
            put_bytes(data, out);
        }
        Transfer::Probe { number } => {
            let (number, data) = (*number, Default::default());
            put_transfer(&Transfer::Chunk { number, file: PROBED_FILE, offset: 0, data }, out);
        }
        Transfer::Have { number, file, offset } => {
            out.put_u8(3);
            out.put_u64_le(*number);
            out.put_u32_le(*file);
            out.put_u64_le(*offset);
        }
        Transfer::Stop { number } => {
            out.put_u8(4);
            out.put_u64_le(*number);
        }
    }
}

fn take_transfer(fields: &mut Fields) -> Result<Transfer, FrameError> {
    let tag = fields.u8()?;
    let number = fields.u64()?;
    Ok(match tag {
        1 => {
            let term = Term(fields.u64()?);
            Transfer::Offer { number, meta: take_meta(fields)?, term, files: take_files(fields)? }
        }
        2 => match (fields.u32()?, fields.u64()?, fields.bytes()?) {
            (PROBED_FILE, 0, data) if data.is_empty() => Transfer::Probe { number },
            (file, offset, data) => Transfer::Chunk { number, file, offset, data },
        },
        3 => Transfer::Have { number, file: fields.u32()?, offset: fields.u64()? },
        4 => Transfer::Stop { number },
        _ => return Err(fields.bad("transfer tag")),
    })
}

fn take_files(fields: &mut Fields) -> Result<Vec<(String, u64)>, FrameError> {
    let count = fields.count(4 + 8)?;
    let mut files = Vec::with_capacity(count);
    for _ in 0..count {
        let name = fields.bytes()?;
        let name = String::from_utf8(name.into()).map_err(|_| fields.bad("file name"))?;
        files.push((name, fields.u64()?));
    }
    Ok(files)
}

fn meta_len(meta: &SnapshotMeta) -> usize {
    16 + 4 + 8 * meta.voters.len() + 4 + 8 * meta.learners.len()
}

fn put_meta(meta: &SnapshotMeta, out: &mut BytesMut) {
    put_position(meta.at, out);
    put_ids(&meta.voters, out);
    put_ids(&meta.learners, out);
}

pub(super) fn put_ids(ids: &[MemberId], out: &mut BytesMut) {
    put_len(ids.len(), out);
    ids.iter().for_each(|id| out.put_u64_le(id.0));
}

fn take_meta(fields: &mut Fields) -> Result<SnapshotMeta, FrameError> {
    Ok(SnapshotMeta {
        at: fields.position()?,
        voters: take_ids(fields)?,
        learners: take_ids(fields)?,
    })
}

pub(super) fn take_ids(fields: &mut Fields) -> Result<Vec<MemberId>, FrameError> {
    let count = fields.count(8)?;
    (0..count).map(|_| fields.u64().map(MemberId)).collect()
}

/// Writes a position as term, then index.
pub(super) fn put_position(position: Position, out: &mut BytesMut) {
    out.put_u64_le(position.term.0);
    out.put_u64_le(position.index.0);
}

pub(super) fn put_len(length: usize, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(length).expect("a frame, and so each part of it, is below 4 GiB"));
}

pub(super) fn put_bytes(bytes: &[u8], out: &mut BytesMut) {
    put_len(bytes.len(), out);
    out.put_slice(bytes);
}

/// The unread fields of a payload.
pub(super) struct Fields {
    kind: Kind,
    rest: Bytes,
}

impl Fields {
    pub(super) fn of(frame: &Frame) -> Fields {
        Fields { kind: frame.kind, rest: frame.payload.clone() }
    }

    pub(super) fn bad(&self, what: &'static str) -> FrameError {
        FrameError::Malformed { kind: self.kind, what }
    }

    /// Checks that no bytes are left.
    pub(super) fn end(&self) -> Result<(), FrameError> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.bad("end: bytes are left over")) }
    }

    fn short(&self) -> FrameError {
        self.bad("length: it ends too early")
    }

    pub(super) fn u8(&mut self) -> Result<u8, FrameError> {
        self.rest.try_get_u8().map_err(|_| self.short())
    }

    pub(super) fn u16(&mut self) -> Result<u16, FrameError> {
        self.rest.try_get_u16_le().map_err(|_| self.short())
    }

    pub(super) fn u32(&mut self) -> Result<u32, FrameError> {
        self.rest.try_get_u32_le().map_err(|_| self.short())
    }

    pub(super) fn u64(&mut self) -> Result<u64, FrameError> {
        self.rest.try_get_u64_le().map_err(|_| self.short())
    }

    /// Term, then index.
    pub(super) fn position(&mut self) -> Result<Position, FrameError> {
        let term = Term(self.u64()?);
        Ok(Position { term, index: Index(self.u64()?) })
    }

    /// Reads a byte that must be 0 or 1. `what` names it in the error.
    pub(super) fn flag(&mut self, what: &'static str) -> Result<bool, FrameError> {
        let byte = self.u8()?;
        if byte > 1 { Err(self.bad(what)) } else { Ok(byte == 1) }
    }

    /// Reads a count of items, and checks that enough bytes follow. Each item has at least `each` bytes.
    pub(super) fn count(&mut self, each: usize) -> Result<usize, FrameError> {
        let count = self.u32()? as usize;
        if count > self.rest.len() / each { Err(self.short()) } else { Ok(count) }
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes, FrameError> {
        let length = self.u32()? as usize;
        if length > self.rest.len() {
            return Err(self.short());
        }
        let shared = self.rest.split_to(length);
        Ok(if length < SHARED_BYTES_MIN { Bytes::copy_from_slice(&shared) } else { shared })
    }
}

#[cfg(test)]
mod tests;
