//! The questions that a process without data asks the members, and their answers.
//!
//! They are the frames of [`super::member_list`] with further fields.
//!
//! Not handled here: what follows from the answers ([`holdfast_core::fencing::newcomer`]).
//!
//! Worked example: b sends Inquire{c9, n2} to a. a answers with its members, and with the ids that
//! were used or removed. A process that has no data either answers with the cluster 0.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_core::fencing::newcomer::Listing;
use holdfast_core::id::{ClusterId, MemberId};

use super::codec::{Fields, put_ids, take_ids};
use super::frame::{Frame, FrameError, FrameReader, Kind, write_frame};
use super::link::{GREETING_BYTES_MAX, Greeting};
use super::member_list::{MemberList, ROSTER_BYTES_MAX, put_members, take_members};

/// The most ids of removed members in an answer, so that the answer fits into its frame.
const REMOVED_MAX: usize = 1 << 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Question {
    /// Only asks for the members. Both ids in the frame are 0.
    #[default]
    Members,
    /// Also asks to take the place of the given member.
    Claim { cluster: ClusterId, member: MemberId },
}

impl Question {
    pub fn encode(self) -> Bytes {
        let ids = match self {
            Question::Members => [0, 0],
            Question::Claim { cluster, member } => [cluster.0, member.0],
        };
        let mut out = BytesMut::new();
        write_frame(Kind::Inquire, &mut out, |out| ids.iter().for_each(|id| out.put_u64_le(*id)));
        out.freeze()
    }

    /// Decodes the question in an Inquire. `None` if the frame has no payload.
    pub(super) fn read(frame: &Frame) -> Option<Question> {
        let mut fields = Fields::of(frame);
        Some(match (fields.u64().ok()?, fields.u64().ok()?) {
            (0, 0) => Question::Members,
            (cluster, id) => Question::Claim { cluster: ClusterId(cluster), member: MemberId(id) },
        })
    }
}

/// The answer of a process that has never had data.
pub fn empty_answer() -> Bytes {
    let mut out = BytesMut::new();
    MemberList::default().write(&mut out);
    out.freeze()
}

/// Appends the answer of a member that has data.
pub(super) fn put_listing(listing: &Listing, out: &mut BytesMut) {
    write_frame(Kind::Roster, out, |out| {
        out.put_u64_le(listing.cluster.0);
        put_members(&listing.members, out);
        put_members(&listing.genesis, out);
        put_ids(&listing.born, out);
        put_ids(&listing.removed[..listing.removed.len().min(REMOVED_MAX)], out);
    });
}

/// The first frame that a process without data receives on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// Another process asks for the members.
    Question,
    /// A member has connected and sent its Hello.
    Call {
        cluster: ClusterId,
        /// The member that the caller expects to reach.
        to: MemberId,
        /// The caller's peer URLs.
        urls: Vec<String>,
    },
    /// The asked process has never had data.
    Empty,
    /// The asked process has data.
    Listing(Listing),
}

#[derive(Debug)]
pub struct FirstFrame(FrameReader);

impl FirstFrame {
    /// Reads the first frame of a connection that the other end has opened.
    pub fn of_caller() -> FirstFrame {
        FirstFrame(FrameReader::new(GREETING_BYTES_MAX))
    }

    /// Reads the answer on a connection where this process has sent a [`Question`].
    pub fn of_answer() -> FirstFrame {
        FirstFrame(FrameReader::new(ROSTER_BYTES_MAX))
    }

    /// Handles received bytes. Returns the content of the frame once it is complete.
    ///
    /// # Errors
    /// The bytes are not a frame that can begin a connection.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Option<Received>, FrameError> {
        self.0.push(bytes);
        let Some(frame) = self.0.pop()? else { return Ok(None) };
        Ok(Some(match frame.kind {
            Kind::Inquire => Received::Question,
            Kind::Hello => {
                let Greeting { cluster, to, urls, .. } = Greeting::read(&frame)?;
                Received::Call { cluster, to, urls }
            }
            Kind::Roster => take_answer(&mut Fields::of(&frame))?,
            _ => return Err(Fields::of(&frame).bad("place: it does not begin a connection")),
        }))
    }
}

fn take_answer(fields: &mut Fields) -> Result<Received, FrameError> {
    let cluster = ClusterId(fields.u64()?);
    let (members, genesis) = (take_members(fields)?, take_members(fields)?);
    let mut listing = Listing { cluster, members, genesis, ..Listing::default() };
    if fields.end().is_err() {
        (listing.born, listing.removed) = (take_ids(fields)?, take_ids(fields)?);
    }
    Ok(if listing == Listing::default() { Received::Empty } else { Received::Listing(listing) })
}

#[cfg(test)]
mod tests {
    use holdfast_core::message::PeerHello;

    use super::*;
    use crate::peer::{Link, LinkEvent, LinkOptions, LocalPeer, MemberListRequest, Role};

    fn link(role: Role, expect: Option<MemberId>) -> Link {
        let (hello, urls) = (PeerHello::default(), vec!["http://a:1".to_owned()]);
        let local = LocalPeer { cluster: ClusterId(9), member: MemberId(1), hello, urls };
        Link::open(role, local, LinkOptions::to(expect))
    }

    #[test]
    fn a_question_is_two_ids() {
        let claim = Question::Claim { cluster: ClusterId(9), member: MemberId(2) };
        for (question, bytes) in
            [(Question::Members, &[0; 16]), (claim, b"\x09\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0")]
        {
            let payload = question.encode().slice(crate::peer::frame::HEADER..);
            assert_eq!(payload[..], bytes[..]);
            assert_eq!(Question::read(&Frame { kind: Kind::Inquire, payload }), Some(question));
        }
    }

    #[test]
    fn a_question_and_its_answer_arrive() {
        let question = Question::Claim { cluster: ClusterId(9), member: MemberId(2) };
        let (mut link, mut events) = (link(Role::Acceptor, None), Vec::new());
        link.receive(&question.encode(), &mut events);
        assert_eq!((&events[..], link.question()), (&[LinkEvent::Inquired][..], Some(question)));
        let (born, removed) = (vec![MemberId(1)], vec![MemberId(3), MemberId(4)]);
        let listing = Listing { cluster: ClusterId(9), born, removed, ..Listing::default() };
        link.tell_listing(&listing);
        let answer = FirstFrame::of_answer().receive(&link.take_output());
        assert_eq!(answer, Ok(Some(Received::Listing(listing))));
    }

    #[test]
    fn frames_without_the_further_fields_are_understood_in_both_directions() {
        let mut acceptor = link(Role::Acceptor, None);
        acceptor.receive(&MemberListRequest::question(), &mut Vec::new());
        assert_eq!(acceptor.question(), None);
        acceptor.tell_roster(&MemberList { cluster: ClusterId(9), ..MemberList::default() });
        let listing = Listing { cluster: ClusterId(9), ..Listing::default() };
        let answer = FirstFrame::of_answer().receive(&acceptor.take_output());
        assert_eq!(answer, Ok(Some(Received::Listing(listing))), "no members, but not empty");
        assert_eq!(FirstFrame::of_answer().receive(&empty_answer()), Ok(Some(Received::Empty)));
        let old = MemberListRequest::default().receive(&empty_answer());
        assert_eq!(old, Ok(Some(MemberList::default())));
    }

    #[test]
    fn a_received_hello_names_the_member_that_the_caller_expects() {
        let hello = link(Role::Dialer, Some(MemberId(2))).take_output();
        let urls = vec!["http://a:1".to_owned()];
        let call = Received::Call { cluster: ClusterId(9), to: MemberId(2), urls };
        assert_eq!(FirstFrame::of_caller().receive(&hello), Ok(Some(call)));
    }
}
