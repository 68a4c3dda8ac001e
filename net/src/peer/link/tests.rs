//! Tests with two connected links: they open, or both learn why the handshake was refused.

use super::*;
use holdfast_core::id::{LeaseId, Position, Term};
use holdfast_core::message::LeaseAsk;

fn member(cluster: u64, member: u64) -> LocalPeer {
    let hello = PeerHello {
        incarnation: Incarnation(member * 100),
        last: Position::new(member, 1),
        birth: member,
        checks_terms: true,
        knows_raise: true,
    };
    LocalPeer {
        cluster: ClusterId(cluster),
        member: MemberId(member),
        hello,
        urls: vec![format!("http://n{member}:1")],
    }
}

/// Passes bytes between two links, at most `size` at a time, until neither has more to send.
fn exchange(dialer: &mut Link, acceptor: &mut Link, size: usize) -> [Vec<LinkEvent>; 2] {
    let mut events = [Vec::new(), Vec::new()];
    loop {
        let there = dialer.take_output();
        there.chunks(size).for_each(|chunk| acceptor.receive(chunk, &mut events[1]));
        let back = acceptor.take_output();
        back.chunks(size).for_each(|chunk| dialer.receive(chunk, &mut events[0]));
        if there.is_empty() && back.is_empty() {
            return events;
        }
    }
}

/// The link of member 2 after it has received these first bytes, and its events.
fn accept(bytes: &[u8]) -> (Link, Vec<LinkEvent>) {
    let mut acceptor = Link::open(Role::Acceptor, member(1, 2), LinkOptions::to(None));
    let mut events = Vec::new();
    acceptor.receive(bytes, &mut events);
    (acceptor, events)
}

fn ask(number: u64) -> Message {
    Message::LeaseAsk(LeaseAsk { number, id: LeaseId(5), renew: true, term: Term(0) })
}

#[test]
fn two_members_complete_the_handshake_and_exchange_messages() {
    for size in [1, 7, 4096] {
        let mut dialer = Link::open(Role::Dialer, member(1, 1), LinkOptions::to(Some(MemberId(2))));
        let mut acceptor = Link::open(Role::Acceptor, member(1, 2), LinkOptions::to(None));
        assert_eq!(dialer.send(&ask(0)), Err(SendError::NotOpen));
        let [at_dialer, at_acceptor] = exchange(&mut dialer, &mut acceptor, size);
        let opened = |of: LocalPeer| {
            vec![LinkEvent::Opened { peer: of.member, hello: of.hello, urls: of.urls }]
        };
        assert_eq!(at_dialer, opened(member(1, 2)));
        assert_eq!(at_acceptor, opened(member(1, 1)));
        dialer.send(&ask(1)).expect("the link is open");
        acceptor.send(&ask(2)).expect("the link is open");
        let [at_dialer, at_acceptor] = exchange(&mut dialer, &mut acceptor, size);
        assert_eq!(at_dialer, [LinkEvent::Message(ask(2))]);
        assert_eq!(at_acceptor, [LinkEvent::Message(ask(1))]);
    }
}

#[test]
fn a_ping_is_answered_and_both_know_that_the_other_lives() {
    let mut dialer = Link::open(Role::Dialer, member(1, 1), LinkOptions::to(Some(MemberId(2))));
    let mut acceptor = Link::open(Role::Acceptor, member(1, 2), LinkOptions::to(None));
    dialer.ping();
    exchange(&mut dialer, &mut acceptor, 4096);
    dialer.ping();
    let [at_dialer, at_acceptor] = exchange(&mut dialer, &mut acceptor, 5);
    assert_eq!(at_dialer, [LinkEvent::Alive]);
    assert_eq!(at_acceptor, [LinkEvent::Alive]);
}

#[test]
fn a_large_frame_is_refused_before_the_handshake() {
    let mut bytes = BytesMut::new();
    write_frame(Kind::Hello, &mut bytes, |out| out.put_bytes(0, GREETING_BYTES_MAX));
    let (_, events) = accept(&bytes[..16]);
    let [LinkEvent::Closed(LinkError::Frame(FrameError::TooLarge { .. }))] = events[..] else {
        panic!("its head is enough: {events:?}")
    };
}

fn refusal(local: LocalPeer, remote: LocalPeer, expect: Option<MemberId>) -> Refusal {
    let mut dialer = Link::open(Role::Dialer, local.clone(), LinkOptions::to(expect));
    let mut acceptor = Link::open(Role::Acceptor, remote, LinkOptions::to(None));
    let [at_dialer, at_acceptor] = exchange(&mut dialer, &mut acceptor, 4096);
    let [LinkEvent::Closed(LinkError::RefusedBy(told))] = at_dialer[..] else {
        panic!("the dialler is told: {at_dialer:?}")
    };
    let [LinkEvent::Closed(LinkError::Refused { why, peer, .. })] = at_acceptor[..] else {
        panic!("the acceptor knows: {at_acceptor:?}")
    };
    assert_eq!((told, peer), (why, local.member));
    assert_eq!(dialer.send(&ask(1)), Err(SendError::NotOpen));
    why
}

#[test]
fn both_sides_learn_the_reason_of_a_refusal() {
    let two = Some(MemberId(2));
    assert_eq!(refusal(member(8, 1), member(9, 2), two), Refusal::Cluster(ClusterId(9)));
    assert_eq!(refusal(member(8, 1), member(8, 3), two), Refusal::Member(MemberId(3)));
    assert_eq!(refusal(member(8, 1), member(8, 1), None), Refusal::SameMemberId);
    assert_eq!(refusal(member(8, 0), member(8, 2), two), Refusal::Unknown);
}

#[test]
fn the_text_of_a_refusal_names_both_sides() {
    let why = Refusal::Cluster(ClusterId(9));
    let here = LinkError::Refused { why, cluster: ClusterId(8), peer: MemberId(1) };
    assert_eq!(
        here.to_string(),
        "refused member n1 of cluster c8: this member belongs to cluster c9; check \
         --initial-cluster and --initial-cluster-token on both"
    );
    let there = LinkError::RefusedBy(why).to_string();
    assert!(there.starts_with("the peer refused this member: the peer belongs to cluster c9"));
}

#[test]
fn the_owner_of_a_link_can_refuse_an_unknown_member() {
    let mut dialer = Link::open(Role::Dialer, member(1, 7), LinkOptions::to(Some(MemberId(2))));
    let (mut acceptor, _) = accept(&dialer.take_output());
    acceptor.refuse(Refusal::Unknown);
    let [at_dialer, _] = exchange(&mut dialer, &mut acceptor, 4096);
    let told = LinkEvent::Closed(LinkError::RefusedBy(Refusal::Unknown));
    assert_eq!(at_dialer.last(), Some(&told));
}

#[test]
fn an_unsupported_protocol_is_refused_with_the_supported_versions() {
    let mut hello = BytesMut::new();
    write_frame(Kind::Hello, &mut hello, |out| {
        out.put_u16_le(PROTOCOLS.1 + 1);
        out.put_u16_le(PROTOCOLS.1 + 3);
        out.put_bytes(0, 60);
    });
    let (mut acceptor, events) = accept(&hello);
    let why = Refusal::Protocol(PROTOCOLS.0, PROTOCOLS.1);
    assert!(
        matches!(events[..], [LinkEvent::Closed(LinkError::Refused { why: said, .. })] if said == why)
    );
    let mut dialer = Link::open(Role::Dialer, member(1, 1), LinkOptions::to(None));
    let mut told = Vec::new();
    dialer.receive(&acceptor.take_output(), &mut told);
    assert_eq!(told, [LinkEvent::Closed(LinkError::RefusedBy(why))]);
}

#[test]
fn a_message_before_the_handshake_or_with_wrong_ids_closes_the_link() {
    let mut frame = BytesMut::new();
    codec::encode_frame(&ask(1), &mut frame);
    let (mut acceptor, mut events) = accept(&frame);
    assert_eq!(events, [LinkEvent::Closed(LinkError::OutOfOrder(Kind::LeaseAsk))]);
    events.clear();
    acceptor.receive(&frame, &mut events);
    assert_eq!(events, [], "closed is the last event");

    for (kind, from, to, good) in [
        (RaftKind::Heartbeat, 1, 2, true),
        (RaftKind::Heartbeat, 3, 2, false),
        (RaftKind::Heartbeat, 1, 3, false),
        (RaftKind::TransferLeader, 3, 2, true),
    ] {
        let mut dialer = Link::open(Role::Dialer, member(1, 1), LinkOptions::to(None));
        let mut acceptor = Link::open(Role::Acceptor, member(1, 2), LinkOptions::to(None));
        exchange(&mut dialer, &mut acceptor, 4096);
        dialer.send(&raft(kind, from, to)).expect("the link is open");
        let [_, events] = exchange(&mut dialer, &mut acceptor, 4096);
        assert_eq!(matches!(events[..], [LinkEvent::Message(_)]), good, "{kind:?} {from} to {to}");
    }
}

fn raft(kind: RaftKind, from: u64, to: u64) -> Message {
    Message::Raft(RaftMessage::new(kind, MemberId(from), MemberId(to), Term(1)))
}

#[test]
fn an_http_client_gets_status_400_and_the_error_quotes_its_request() {
    let (mut acceptor, events) = accept(b"GET /raft/probing HTTP/1.1\r\n\r\n");
    let [LinkEvent::Closed(error)] = &events[..] else { panic!("{events:?}") };
    assert!(error.to_string().contains("GET /raft/probing"), "{error}");
    assert!(acceptor.take_output().starts_with(b"HTTP/1.1 400 "));
}

#[test]
fn a_message_over_the_bound_is_not_sent() {
    let options = LinkOptions { frame_max: 100, ..LinkOptions::to(None) };
    let mut dialer = Link::open(Role::Dialer, member(1, 1), options.clone());
    let mut acceptor = Link::open(Role::Acceptor, member(1, 2), options);
    exchange(&mut dialer, &mut acceptor, 4096);
    assert_eq!(dialer.send(&raft(RaftKind::Heartbeat, 1, 2)), Err(SendError::TooLarge));
    assert_eq!(dialer.output_len(), 0);
}

/// The link that accepts a peer which knows the protocols 1 to `newest`, and its events.
fn accepting(newest: u16) -> (Link, Vec<LinkEvent>) {
    let mut hello = BytesMut::new();
    write_frame(Kind::Hello, &mut hello, |out| {
        out.put_u16_le(1);
        out.put_u16_le(newest);
        [1, 1, 2, 100].into_iter().for_each(|number| out.put_u64_le(number));
        codec::put_position(Position::new(1, 1), out);
        out.put_u64_le(1);
        put_texts(&[], out);
    });
    accept(&hello)
}

#[test]
fn a_peer_before_the_last_release_is_refused_with_the_way_to_upgrade() {
    let (_, events) = accepting(PROTOCOLS.0 - 1);
    let [LinkEvent::Closed(refusal)] = &events[..] else { panic!("{events:?}") };
    assert!(refusal.to_string().ends_with("older member first, one release at a time"));
}

#[test]
fn a_peer_gets_nothing_that_its_protocol_lacks() {
    let note = Message::Health(HealthNote::SavesVote { term: Term(1), candidate: MemberId(1) });
    let named = LeaseAsk { number: 1, id: LeaseId(5), renew: true, term: Term(1) };
    let durable = RaftMessage::new(RaftKind::Durable, MemberId(2), MemberId(1), Term(1));
    let stay = Message::Distance(holdfast_core::message::DistanceNote::Stay);
    for (since, message) in [
        (11, ask(1)),
        (12, note),
        (13, Message::LeaseAsk(named)),
        (13, Message::Raft(durable)),
        (13, stay),
    ] {
        for newest in 11..=13 {
            let taken = if newest < since { Err(SendError::TooOld) } else { Ok(()) };
            assert_eq!(accepting(newest).0.send(&message), taken, "protocol {newest}: {message:?}");
        }
    }
}
