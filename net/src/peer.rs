//! The protocol between members: messages in frames with checksums, versions and size limits.
//!
//! [`frame`] finds frames in a byte stream, [`codec`] encodes and decodes messages, [`link`] runs
//! the handshake of one connection. All three are state machines without I/O: the server connects
//! them with sockets, the simulator with its network. Not handled here: sockets, reconnecting,
//! queues, and the list of members. `net/PEER.md` defines every byte.
//!
//! ```text
//!  0        4   5    6      8        12       16              16 + length
//!  | magic  | v | k  | head | length | crc    | payload ...   |     integers are little-endian
//!  F5 'HFP'   1   1..  u16    u32      u32
//!
//!  head   low half of crc32(bytes 0..6, bytes 8..12), which shows a damaged length
//!  crc    crc32(bytes 0..12, payload)
//! ```
//!
//! Laws: (1) any bytes result in frames or one typed error, never in a panic; (2) memory grows only
//! with the bytes that have arrived; (3) a reader or link does not continue after an error; (4) a
//! message leaves a link only after both sides have checked each other's cluster, member id and
//! version.
//!
//! Worked example: member `n1` connects to `n2` and sends Hello{cluster, from n1, to n2}. `n2`
//! checks it and answers with its own Hello. Both links report `Opened`, and all later frames are
//! messages. If `n2` belonged to another cluster, it would send Refuse{wrong cluster, c9}, and both
//! members would log the reason.

pub mod codec;
pub mod frame;
pub mod link;
#[doc(hidden)]
pub mod newcomer;
pub mod roster;
mod standing;

use bytes::BytesMut;
use holdfast_core::id::{ClusterId, Incarnation, MemberId, Position};
use holdfast_core::message::PeerHello;

pub use codec::encode_frame;
pub use frame::{FrameError, FrameReader, Seen};
pub use link::{Link, LinkError, LinkEvent, LocalPeer, Refusal, Role, SendError};
pub use roster::{MemberList, MemberListRequest};

/// The oldest and the newest protocol that this build supports. Protocol 2 adds the messages for
/// comparing hashes. Since protocol 3, a leader checks the term that a proposal names. Since protocol
/// 4, a snapshot may have change files and compressed values. Since protocol 5, a Hello names the
/// sender's history. Protocol 6 adds the messages of repairs. Since protocol 7, a process without data
/// can ask to replace a member. Since protocol 8, members compare their logs by content, and report
/// full disks.
pub const PROTOCOLS: (u16, u16) = (1, 8);

/// The default limit for the size of a frame.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

/// The fuzz target `peer_frame`: passes any bytes to the frame reader, the codec and both ends of a
/// link.
///
/// The first byte is the size of the reads into which the rest is split. A frame that can be
/// decoded must encode to the same bytes.
pub fn fuzz_peer_frame(data: &[u8]) {
    let Some((cut, bytes)) = data.split_first() else { return };
    let size = usize::from(*cut).max(1);
    let mut reader = FrameReader::new(1 << 20);
    for chunk in bytes.chunks(size) {
        reader.push(chunk);
        while let Ok(Some(frame)) = reader.pop() {
            let Ok(message) = codec::decode(&frame) else { continue };
            let mut again = BytesMut::new();
            encode_frame(&message, &mut again);
            assert_eq!(again[frame::HEADER..], frame.payload[..], "one message has one encoding");
        }
    }
    let (incarnation, last) = (Incarnation(7), Position::new(3, 2));
    let hello = PeerHello { incarnation, last, birth: 9, checks_terms: true, reads_changes: true };
    let urls = vec!["http://a:1".to_string()];
    let local = LocalPeer { cluster: ClusterId(1), member: MemberId(1), hello, urls };
    for role in [Role::Dialer, Role::Acceptor] {
        let mut link = Link::new(role, local.clone(), None);
        let mut events = Vec::new();
        for chunk in bytes.chunks(size) {
            link.receive(chunk, &mut events);
        }
        let closings = events.iter().filter(|event| matches!(event, LinkEvent::Closed(_))).count();
        assert!(closings <= 1, "a link closes once");
    }
    let (mut inquiry, mut first) =
        (MemberListRequest::default(), newcomer::FirstFrame::of_answer());
    for chunk in bytes.chunks(size) {
        drop(first.receive(chunk));
        if let Ok(Some(roster)) = inquiry.receive(chunk) {
            let mut again = BytesMut::new();
            roster.write(&mut again);
            let answer = MemberListRequest::default().receive(&again);
            assert_eq!(answer, Ok(Some(roster)), "a roster comes back as it was");
        }
    }
}
