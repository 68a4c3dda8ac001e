//! The server's [`Runtime`] for madsim: network, tasks, and the time on a member's clock.
//!
//! madsim has a single clock. Each member has a [`Clock`] with its own rate, which converts both
//! the time that the member reads and the duration of its sleeps.
//!
//! madsim's TCP differs from that of a kernel, and [`Stream`] compensates two differences. madsim
//! keeps written bytes until a flush, so a write also flushes. madsim sends a packet even for an
//! empty flush, so that two HTTP/2 ends would answer each other for ever. So a flush does nothing
//! here. madsim has no backpressure, half-closed connections, resets and connection timeouts, so
//! these are not tested.
//!
//! Worked example: the clock of a member has the rate 1.02. The member sleeps for 1.02 s on its own
//! clock, which takes 1 s of true time.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_net::runtime::Runtime;
use holdfast_sim::hardware::clock::{Clock, Moment};
use madsim::net::{TcpListener, TcpStream};
use madsim::time::TimeHandle;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The longest sleep, which is longer than any run. madsim cannot add very long durations to its
/// time.
const SLEEP_MAX: Duration = Duration::from_secs(100_000);

/// The true time since the start of the seed.
pub fn truth() -> Moment {
    let elapsed = TimeHandle::current().elapsed();
    Moment(u64::try_from(elapsed.as_nanos()).expect("no seed lasts centuries"))
}

/// The runtime of one node.
#[derive(Clone)]
pub struct MadsimRuntime {
    clock: Rc<Clock>,
}

impl MadsimRuntime {
    /// Creates the runtime of a node with this clock.
    pub fn new(clock: Clock) -> MadsimRuntime {
        MadsimRuntime { clock: Rc::new(clock) }
    }
}

impl Runtime for MadsimRuntime {
    type Stream = Stream;
    type Listener = TcpListener;

    fn now(&self) -> Instant {
        self.clock.read(truth())
    }

    async fn listen(&self, address: &str) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }

    async fn accept(&self, listener: &mut TcpListener) -> io::Result<Stream> {
        listener.accept().await.map(|(stream, _)| Stream(stream))
    }

    async fn connect(&self, address: &str) -> io::Result<Stream> {
        TcpStream::connect(address).await.map(Stream)
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        madsim::task::spawn_local(task);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        let end = self.clock.when(self.now() + duration.min(SLEEP_MAX));
        madsim::time::sleep(end.since(truth()))
    }
}

/// A connection of the simulated network.
pub struct Stream(TcpStream);

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, into)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let written = ready!(Pin::new(&mut self.0).poll_write(cx, bytes))?;
        ready!(Pin::new(&mut self.0).poll_flush(cx))?;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
