//! Simulated TCP on tokio's clock.
//!
//! Laws:
//!  1. Bytes arrive in order, after one to three milliseconds. tokio's timers know no shorter time.
//!  2. A machine without power refuses no connection and closes none, until its power returns.
//!
//! A write never waits. The windows of HTTP/2 and of Raft bound the bytes on their way.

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
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, Sleep, sleep_until};

/// The time to set up a connection.
const HANDSHAKE: Duration = Duration::from_millis(2);

pub(crate) type Listener = UnboundedReceiver<Stream>;

/// The time from which a machine has power.
type PoweredFrom = Rc<Cell<Instant>>;

pub(super) struct Network {
    rng: RefCell<Rng>,
    listeners: RefCell<BTreeMap<SocketAddr, UnboundedSender<Stream>>>,
    machines: RefCell<BTreeMap<IpAddr, PoweredFrom>>,
}

/// One end of a connection.
pub(crate) struct Stream {
    rng: Rng,
    powered_from: PoweredFrom,
    /// Bytes with the time of their arrival. An empty chunk marks the end.
    outgoing: UnboundedSender<(Instant, Bytes)>,
    incoming: UnboundedReceiver<(Instant, Bytes)>,
    next: Option<Bytes>,
    arrival: Pin<Box<Sleep>>,
}

impl Network {
    pub fn new(rng: Rng) -> Network {
        Network {
            rng: RefCell::new(rng),
            listeners: RefCell::default(),
            machines: RefCell::default(),
        }
    }

    pub fn listen(&self, address: SocketAddr) -> Listener {
        let (queue, listener) = unbounded_channel();
        self.listeners.borrow_mut().insert(address, queue);
        listener
    }

    pub async fn dial(&self, own: IpAddr, remote: SocketAddr) -> io::Result<Stream> {
        sleep_until(self.powered_from(remote.ip()).get().max(Instant::now() + HANDSHAKE)).await;
        let end = |machine, outgoing, incoming| Stream {
            rng: Rng::new(self.rng.borrow_mut().next()),
            powered_from: self.powered_from(machine),
            outgoing,
            incoming,
            next: None,
            arrival: Box::pin(sleep_until(Instant::now())),
        };
        let (forth, back) = (unbounded_channel(), unbounded_channel());
        let listeners = self.listeners.borrow();
        let queued =
            listeners.get(&remote).and_then(|it| it.send(end(remote.ip(), back.0, forth.1)).ok());
        queued.map(|()| end(own, forth.0, back.1)).ok_or(ErrorKind::ConnectionRefused.into())
    }

    pub fn cut_power(&self, machine: IpAddr, lasts: Duration) {
        self.powered_from(machine).set(Instant::now() + lasts);
    }

    fn powered_from(&self, machine: IpAddr) -> PoweredFrom {
        let mut machines = self.machines.borrow_mut();
        machines.entry(machine).or_insert_with(|| Rc::new(Cell::new(Instant::now()))).clone()
    }
}

impl Stream {
    fn send(&mut self, bytes: Bytes) {
        let delay = Duration::from_millis(self.rng.between(1, 3));
        // The reader of this end learns that the other end is gone.
        drop(self.outgoing.send((self.powered_from.get().max(Instant::now()) + delay, bytes)));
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
