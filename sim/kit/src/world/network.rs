//! Simulated TCP on tokio's clock.
//!
//! Laws:
//!  1. Bytes arrive in order, after one to three milliseconds. tokio's timers know no shorter time.
//!  2. A machine without power refuses no connection and closes none, until its power returns.
//!  3. The bytes between an isolated member and its peers arrive when the isolation has ended.
//!
//! A write never blocks. The flow-control windows of HTTP/2 and of Raft limit the bytes in flight.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_server::Bytes;
use holdfast_sim_host::PEER_PORT;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, Sleep, sleep_until};

use super::after;

/// The time to set up a connection.
const HANDSHAKE: Duration = Duration::from_millis(2);

pub(crate) type Listener = UnboundedReceiver<Stream>;

/// When a machine has power again, and when it can reach its peers again.
struct Machine {
    powered_from: Cell<Instant>,
    linked_from: Cell<Instant>,
}

pub(super) struct Network {
    rng: RefCell<Rng>,
    listeners: RefCell<BTreeMap<SocketAddr, UnboundedSender<Stream>>>,
    machines: RefCell<BTreeMap<IpAddr, Rc<Machine>>>,
}

/// One end of a connection.
pub(crate) struct Stream {
    rng: Rng,
    own: Rc<Machine>,
    /// The other end, if both ends are members.
    peer: Option<Rc<Machine>>,
    /// Bytes with the time of their arrival. An empty chunk marks the end.
    outgoing: UnboundedSender<(Instant, Bytes)>,
    incoming: UnboundedReceiver<(Instant, Bytes)>,
    next: Option<Bytes>,
    arrival: Pin<Box<Sleep>>,
}

impl Network {
    pub(super) fn new(rng: Rng) -> Network {
        Network {
            rng: RefCell::new(rng),
            listeners: RefCell::default(),
            machines: RefCell::default(),
        }
    }

    pub(super) fn listen(&self, address: SocketAddr) -> Listener {
        let (queue, listener) = unbounded_channel();
        self.listeners.borrow_mut().insert(address, queue);
        listener
    }

    pub(super) async fn dial(&self, own: IpAddr, remote: SocketAddr) -> io::Result<Stream> {
        let (near, far) = (self.machine(own), self.machine(remote.ip()));
        let is_peer = remote.port() == PEER_PORT;
        let reached = far.reaches(is_peer.then_some(&near));
        sleep_until(reached.max(Instant::now() + HANDSHAKE)).await;
        let end = |own: &Rc<Machine>, other: &Rc<Machine>, outgoing, incoming| Stream {
            rng: Rng::new(self.rng.borrow_mut().next()),
            own: own.clone(),
            peer: is_peer.then(|| other.clone()),
            outgoing,
            incoming,
            next: None,
            arrival: Box::pin(sleep_until(Instant::now())),
        };
        let (forth, back) = (unbounded_channel(), unbounded_channel());
        let listeners = self.listeners.borrow();
        let queued =
            listeners.get(&remote).and_then(|it| it.send(end(&far, &near, back.0, forth.1)).ok());
        queued
            .map(|()| end(&near, &far, forth.0, back.1))
            .ok_or(ErrorKind::ConnectionRefused.into())
    }

    pub(super) fn cut_power(&self, machine: IpAddr, lasts: Duration) {
        self.machine(machine).powered_from.update(|from| from.max(after(lasts)));
    }

    pub(super) fn isolate(&self, machine: IpAddr, lasts: Duration) {
        self.machine(machine).linked_from.update(|from| from.max(after(lasts)));
    }

    pub(super) fn is_isolated(&self, machine: IpAddr) -> bool {
        self.machine(machine).linked_from.get() > Instant::now()
    }

    fn machine(&self, address: IpAddr) -> Rc<Machine> {
        let now = || Cell::new(Instant::now());
        let new = || Rc::new(Machine { powered_from: now(), linked_from: now() });
        self.machines.borrow_mut().entry(address).or_insert_with(new).clone()
    }
}

impl Machine {
    /// The earliest time at which this machine's bytes reach `peer`, or a client for `None`.
    fn reaches(&self, peer: Option<&Rc<Machine>>) -> Instant {
        let linked = peer.map(|peer| peer.linked_from.get().max(self.linked_from.get()));
        self.powered_from.get().max(linked.unwrap_or_else(Instant::now)).max(Instant::now())
    }
}

impl Stream {
    fn send(&mut self, bytes: Bytes) {
        let delay = Duration::from_millis(self.rng.between(1, 3));
        // A send error is ignored, because this end's reader learns that the other end is gone.
        drop(self.outgoing.send((self.own.reaches(self.peer.as_ref()) + delay, bytes)));
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.send(Bytes::new());
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Stream { incoming, next, arrival, .. } = self.get_mut();
        if next.is_none()
            && let Some((at, bytes)) = ready!(incoming.poll_recv(context))
        {
            arrival.as_mut().reset(at);
            *next = Some(bytes);
        }
        ready!(arrival.as_mut().poll(context));
        if let Some(mut bytes) = next.take_if(|bytes| !bytes.is_empty()) {
            into.put_slice(&bytes.split_to(bytes.len().min(into.remaining())));
            *next = Some(bytes).filter(|rest| !rest.is_empty());
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !bytes.is_empty() {
            self.send(Bytes::copy_from_slice(bytes));
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(Bytes::new());
        Poll::Ready(Ok(()))
    }
}
