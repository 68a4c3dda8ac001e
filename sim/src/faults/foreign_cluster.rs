//! A member of another cluster that is a copy of one of this cluster's members.
//!
//! The copy has the same ids and the same birth (random id of the data directory), but another
//! cluster id. It connects to a member, and sends a proposal if the shipped handshake accepts it.
//!
//! Nobody ever answers the copy, so it does nothing else.
//!
//! Worked example: the copy of m1 introduces itself to m0 as m1 of the cluster `bad`. The link code
//! of m0 refuses it.

use holdfast_core::api::request::{Identity, Op, Put};
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{ClusterId, Incarnation, Position, RequestId, Term};
use holdfast_core::message::{Message, PeerHello, RaftKind, RaftMessage};
use holdfast_core::node::input::Input;
use holdfast_member::driver::DriverInput;
use holdfast_net::peer::link::{Link, LinkEvent, LinkOptions, LocalPeer, Role};

use crate::cluster::Cluster;
use crate::config::{CLUSTER, member_id};
use crate::context::Context;

const OTHER: ClusterId = ClusterId(0x0bad_c1a5);

pub(super) fn connect_foreign_member(
    at: usize,
    copy: usize,
    cluster: &mut Cluster,
    cx: &mut Context,
) {
    let (own, peer) = (member_id(at), member_id(copy));
    let Some(process) = &cluster[at].process else { return };
    let Some(birth) = cluster[at].admission.membership().births.get(&peer).copied() else {
        return;
    };
    if own == peer {
        return;
    }
    let last = process.driver.hello().last;
    let incarnation = Incarnation(cx.chance.next() | 1);
    let hello = PeerHello { incarnation, last, birth, checks_terms: true, knows_raise: true };
    let urls = Vec::new;
    let local =
        LocalPeer { cluster: CLUSTER, member: own, hello: process.driver.hello(), urls: urls() };
    let mut here = Link::open(Role::Acceptor, local, LinkOptions::to(None));
    let local = LocalPeer { cluster: OTHER, member: peer, hello, urls: urls() };
    let mut there = Link::open(Role::Dialer, local, LinkOptions::to(Some(own)));
    let (mut heard, mut ignored) = (Vec::new(), Vec::new());
    here.receive(&there.take_output(), &mut heard);
    there.receive(&here.take_output(), &mut ignored);
    let refused = there.send(&foreign_put(at, copy, cx)).is_err();
    cx.counts.strangers_refused += u64::from(refused);
    here.receive(&there.take_output(), &mut heard);
    let objection = cluster[at].admission.membership().refusal(peer, birth);
    let Some(process) = cluster[at].process.as_mut().filter(|_| objection.is_none()) else {
        return;
    };
    for event in heard {
        if let LinkEvent::Message(message) = event {
            process.inbox.push(DriverInput::Core(Input::Message { from: peer, message }));
        }
    }
    cluster.wake_soon(at, cx);
}

/// A proposal with a request from the other cluster.
fn foreign_put(at: usize, copy: usize, cx: &mut Context) -> Message {
    let (from, to) = (member_id(copy), member_id(at));
    let (incarnation, sequence) = (Incarnation(cx.chance.next() | 1), 1);
    let put = Put { key: "k/of-another-cluster".into(), value: "x".into(), ..Put::default() };
    let id = RequestId { member: from, incarnation, sequence };
    let command = Command::new(id, Identity::default(), Op::Put(put));
    let data = codec::encode_entry(&[command]);
    let entries = vec![Entry { at: Position::default(), kind: EntryKind::Normal, data }];
    let plain = RaftMessage::new(RaftKind::Propose, from, to, Term(0));
    Message::Raft(RaftMessage { entries, ..plain })
}
