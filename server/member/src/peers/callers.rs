//! The open connections that peers have dialled. One of them may carry this member's messages, too.
//!
//! `dialler.rs` decides when such a connection is used for sending.
//!
//! Law: a caller (a peer that has dialled) gets messages only if its
//! Hello says that it is no clone. A peer that this member would dial only with TLS gets them only
//! over TLS. The caller must also name one of its URLs in the member list. Otherwise a copy of its
//! disk on another machine could take its place without being dialled.
//!
//! Worked example: the disk of n2 starts under another name, and dials n1 while n2 is down. Its Hello says that it
//! may be a clone. n1 answers its pings, and sends it nothing else.

use std::cell::Cell;
use std::rc::Rc;

use holdfast_core::id::MemberId;
use holdfast_core::message::PeerHello;
use holdfast_core::time::Instant;
use holdfast_net::peer::Link;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::is_secure;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;

use super::secure::Security;
use super::talk::{End, Talk};
use super::{Peers, Queue};

/// The process at the other end of an accepted connection.
pub(super) struct Caller {
    pub hello: PeerHello,
    /// Why this member must not send over this connection, if so: the Hello is incomplete,
    /// may be a clone, or has connected without the TLS that its URLs demand.
    lack: Option<&'static str>,
    /// The addresses in the caller's Hello.
    named: Vec<String>,
    /// When the caller last sent bytes. Not updated once its connection is chosen for sending.
    pub heard_at: Cell<Instant>,
    chosen: Notify,
    ended: Notify,
    end: Cell<End>,
}

impl Caller {
    /// Why the caller must get no messages over this connection. `member update` may change that.
    pub(super) fn obstacle(&self, queue: &Queue) -> Option<&'static str> {
        let listed = &queue.places.borrow().listed;
        let is_listed = listed.is_empty() || listed.iter().any(|place| self.named.contains(place));
        self.lack.or((!is_listed).then_some("the peer advertises none of its listed URLs"))
    }

    /// Lets the task of the connection send the peer's queue, until the connection ends.
    pub(crate) async fn carry_queue(&self) -> End {
        self.chosen.notify_one();
        self.ended.notified().await;
        self.end.get()
    }
}

impl Queue {
    pub(super) fn has_callers(&self) -> bool {
        !self.callers.borrow().is_empty()
    }
}

/// Keeps a caller in its peer's list, as long as the task of the connection runs.
pub(super) struct Call<'a> {
    peers: &'a Peers,
    peer: MemberId,
    pub queue: Rc<Queue>,
    caller: Rc<Caller>,
}

impl<'a> Call<'a> {
    pub(super) fn new(
        peers: &'a Peers,
        peer: MemberId,
        link: &Link,
        security: Security,
    ) -> Call<'a> {
        let queue = peers.queues.borrow().get(&peer).cloned().unwrap_or_default();
        let places = queue.places.borrow().all();
        let lacks_tls = security == Security::Plain && places.iter().all(|place| is_secure(place));
        let lack = match link.peer_standing().and_then(|standing| standing.may_be_clone) {
            None => Some("the peer has not said whether it may be a clone"),
            Some(true) => Some("the peer may be a clone"),
            Some(false) if lacks_tls => Some("that connection lacks TLS"),
            Some(false) => None,
        };
        let caller = Rc::new(Caller {
            hello: link.peer_hello(),
            lack,
            named: queue.places.borrow().told.clone(),
            heard_at: Cell::new(Instant(0)),
            chosen: Notify::new(),
            ended: Notify::new(),
            end: Cell::new(End::Closed),
        });
        queue.callers.borrow_mut().push(caller.clone());
        peers.report_route(peer, &queue);
        if !queue.connected.get() {
            queue.has_dialled.notify_one();
        }
        Call { peers, peer, queue, caller }
    }

    /// Records the bytes received in one read, and the bytes sent in reply.
    pub(crate) fn note_traffic(&self, now: Instant, received: usize, sent: usize) {
        self.queue.tally.received_bytes.add(received as u64);
        self.queue.tally.sent_bytes.add(sent as u64);
        self.caller.heard_at.set(now);
        if !self.queue.connected.get() && self.caller.obstacle(&self.queue).is_none() {
            self.peers.admission.borrow_mut().note_call(self.peer, self.caller.hello.incarnation);
        }
    }

    /// Waits until the connection is chosen to carry this member's messages.
    pub(super) async fn chosen(call: Option<&'a Call<'a>>) -> &'a Call<'a> {
        let Some(call) = call else { return std::future::pending().await };
        call.caller.chosen.notified().await;
        call
    }

    /// Sends and receives messages until the connection ends.
    pub(super) async fn talk(
        &self,
        runtime: &impl Runtime,
        mut link: Link,
        stream: impl AsyncRead + AsyncWrite + Unpin,
    ) {
        // The ping tells the peer at once that its connection carries both directions.
        link.ping();
        self.queue.tally.pinged(runtime.now());
        let talk = Talk::new(self.peers, runtime, self.peer, &self.queue, link);
        self.caller.end.set(talk.run(stream).await);
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.queue.callers.borrow_mut().retain(|caller| !Rc::ptr_eq(caller, &self.caller));
        self.peers.admission.borrow_mut().end_call(self.peer, self.caller.hello.incarnation);
        self.peers.report_route(self.peer, &self.queue);
        self.caller.ended.notify_one();
    }
}
