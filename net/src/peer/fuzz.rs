//! The fuzz target `peer_frame`.

use bytes::BytesMut;
use holdfast_core::id::{ClusterId, Incarnation, MemberId, Position};
use holdfast_core::message::PeerHello;

use super::{
    FrameReader, Link, LinkEvent, LinkOptions, LocalPeer, MemberListRequest, Role, codec,
    encode_frame, frame, newcomer,
};

/// Passes any bytes to the frame reader, the codec and both ends of a link.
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
    let hello = PeerHello { incarnation, last, birth: 9, checks_terms: true, knows_raise: true };
    let urls = vec!["http://a:1".to_string()];
    let local = LocalPeer { cluster: ClusterId(1), member: MemberId(1), hello, urls };
    for role in [Role::Dialer, Role::Acceptor] {
        let mut link = Link::open(role, local.clone(), LinkOptions::to(None));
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
