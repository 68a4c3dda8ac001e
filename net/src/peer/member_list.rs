//! The list of a cluster's members, for a member that wants to join: one question and one answer,
//! without a handshake.
//!
//! Not handled here: the use of the list. It contains nothing that a client could not list.
//!
//! ```text
//! asker              member
//!  Inquire  ───────►
//!           ◄───────  Roster, close      (or Refuse, close)
//! ```
//!
//! Worked example: a `MemberListRequest` sends 16 bytes, a frame without payload. The answer has
//! the id of cluster `c9`, its two current members, and its founding member.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, MemberId};

use super::codec::{Fields, put_bytes, put_len};
use super::frame::{FrameError, FrameReader, Kind, write_frame};

/// The largest answer, enough for four hundred members with long URLs.
pub(super) const ROSTER_BYTES_MAX: usize = 1 << 20;

/// The smallest encoded member: id, flag, name, and two lists.
const MEMBER_BYTES: usize = 8 + 1 + 4 + 4 + 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberList {
    pub cluster: ClusterId,
    /// The present members, as far as the answering member knows.
    pub members: Vec<Member>,
    /// The members that the cluster began with. Every member starts from this state.
    pub genesis: Vec<Member>,
}

impl MemberList {
    /// Appends the list as a frame.
    pub fn write(&self, out: &mut BytesMut) {
        write_frame(Kind::Roster, out, |out| {
            out.put_u64_le(self.cluster.0);
            put_members(&self.members, out);
            put_members(&self.genesis, out);
        });
    }

    fn read(fields: &mut Fields) -> Result<MemberList, FrameError> {
        let cluster = ClusterId(fields.u64()?);
        let roster =
            MemberList { cluster, members: take_members(fields)?, genesis: take_members(fields)? };
        fields.end()?;
        Ok(roster)
    }
}

/// The side that asks for the list of members.
#[derive(Debug)]
pub struct MemberListRequest {
    reader: FrameReader,
}

impl Default for MemberListRequest {
    fn default() -> MemberListRequest {
        MemberListRequest { reader: FrameReader::new(ROSTER_BYTES_MAX) }
    }
}

impl MemberListRequest {
    pub fn question() -> Bytes {
        let mut out = BytesMut::new();
        write_frame(Kind::Inquire, &mut out, |_| {});
        out.freeze()
    }

    /// Handles received bytes. Returns the list once it is complete.
    ///
    /// # Errors
    /// The bytes are not a list of members. This includes frames of other kinds.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Option<MemberList>, FrameError> {
        self.reader.push(bytes);
        let Some(frame) = self.reader.pop()? else { return Ok(None) };
        let mut fields = Fields::of(&frame);
        match frame.kind {
            Kind::Roster => MemberList::read(&mut fields).map(Some),
            _ => Err(fields.bad("place: a roster was asked for")),
        }
    }
}

pub(super) fn put_members(members: &[Member], out: &mut BytesMut) {
    put_len(members.len(), out);
    for member in members {
        out.put_u64_le(member.id.0);
        out.put_u8(u8::from(member.is_learner));
        put_bytes(member.name.as_bytes(), out);
        put_texts(&member.peer_urls, out);
        put_texts(&member.client_urls, out);
    }
}

pub(super) fn take_members(fields: &mut Fields) -> Result<Vec<Member>, FrameError> {
    let count = fields.count(MEMBER_BYTES)?;
    (0..count).map(|_| take_member(fields)).collect()
}

fn take_member(fields: &mut Fields) -> Result<Member, FrameError> {
    let id = MemberId(fields.u64()?);
    let is_learner = fields.flag("flag")?;
    let (name, peer_urls) = (take_text(fields)?, take_texts(fields)?);
    Ok(Member { id, name, peer_urls, client_urls: take_texts(fields)?, is_learner })
}

pub(super) fn put_texts(texts: &[String], out: &mut BytesMut) {
    put_len(texts.len(), out);
    texts.iter().for_each(|text| put_bytes(text.as_bytes(), out));
}

pub(super) fn take_texts(fields: &mut Fields) -> Result<Vec<String>, FrameError> {
    let count = fields.count(4)?;
    (0..count).map(|_| take_text(fields)).collect()
}

fn take_text(fields: &mut Fields) -> Result<String, FrameError> {
    let bytes = fields.bytes()?;
    str::from_utf8(&bytes).map(str::to_owned).map_err(|_| fields.bad("text"))
}

#[cfg(test)]
mod tests {
    use holdfast_core::message::PeerHello;

    use super::*;
    use crate::peer::{Link, LinkEvent, LinkOptions, LocalPeer, Role};

    fn member(id: u64) -> Member {
        Member {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: vec![format!("http://m{id}:2380"), "http://é:1".into()],
            client_urls: Vec::new(),
            is_learner: id.is_multiple_of(2),
        }
    }

    #[test]
    fn a_joining_member_gets_the_member_list_piece_by_piece() {
        let roster = MemberList {
            cluster: ClusterId(9),
            members: vec![member(1), member(2)],
            genesis: vec![],
        };
        let local = LocalPeer {
            cluster: ClusterId(9),
            member: MemberId(1),
            hello: PeerHello::default(),
            urls: Vec::new(),
        };
        let mut link = Link::open(Role::Acceptor, local, LinkOptions::to(None));
        let mut events = Vec::new();
        link.receive(&MemberListRequest::question(), &mut events);
        assert_eq!(events, [LinkEvent::Inquired]);
        link.tell_roster(&roster);
        let mut inquiry = MemberListRequest::default();
        let answer = link.take_output();
        let (last, before) = answer.split_last().expect("an answer has bytes");
        for byte in before {
            assert_eq!(inquiry.receive(&[*byte]), Ok(None));
        }
        assert_eq!(inquiry.receive(&[*last]), Ok(Some(roster)));
    }

    #[test]
    fn other_frames_and_bytes_are_refused_as_a_member_list() {
        let mut hello = BytesMut::new();
        write_frame(Kind::Hello, &mut hello, |_| {});
        assert!(MemberListRequest::default().receive(&hello).is_err());
        assert!(MemberListRequest::default().receive(b"HTTP/1.1 400 Bad Request\r\n").is_err());
        let mut cut = BytesMut::new();
        write_frame(Kind::Roster, &mut cut, |out| out.put_u64_le(9));
        assert!(MemberListRequest::default().receive(&cut).is_err());
    }
}
