//! The interface to network, tasks and clock, implemented by tokio and by a simulation. Everything
//! runs on one thread, so nothing here needs to be `Send`.

pub mod address;
pub mod aside;
pub mod dial;
mod kernel_timer;
pub mod on_demand;
pub mod socket;
pub mod thread;
pub mod tokio_runtime;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_core::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::grpc::{Sleep, Timer};

#[expect(async_fn_in_trait, reason = "every implementation runs on one thread")]
pub trait Runtime: Clone + 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;
    type Listener: 'static;

    /// The monotonic clock.
    fn now(&self) -> Instant;

    /// Opens a listener on `host:port`.
    ///
    /// # Errors
    /// An error of the system: the address is in use, or does not belong to this machine.
    async fn listen(&self, address: &str) -> io::Result<Self::Listener>;

    /// The next connection.
    ///
    /// # Errors
    /// An error of the system. Most concern only one connection, and the next call may succeed.
    async fn accept(&self, listener: &mut Self::Listener) -> io::Result<Self::Stream>;

    /// Opens a connection to `host:port`.
    ///
    /// # Errors
    /// An error of the system: nobody listens there, or nobody answers.
    async fn connect(&self, address: &str) -> io::Result<Self::Stream>;

    /// Like [`Runtime::connect`], but from the local address `_source` if the runtime supports that.
    async fn connect_from(&self, _source: IpAddr, address: &str) -> io::Result<Self::Stream> {
        self.connect(address).await
    }

    /// The address of the other end, if it is known.
    fn remote(&self, _: &Self::Stream) -> Option<SocketAddr> {
        None
    }

    /// Runs slow `work`, such as reading files, on another thread if the runtime has threads.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        async move { work() }
    }

    /// Starts a task on this thread.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static;

    /// A timer for a task that wakes regularly. Only its newest sleep may be awaited.
    fn single_timer(&self) -> Box<dyn Timer> {
        Box::new(RuntimeTimer(self.clone()))
    }
}

/// The clock of client connections, taken from a [`Runtime`].
pub struct RuntimeTimer<R>(pub R);

impl<R: Runtime> Timer for RuntimeTimer<R> {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        Box::pin(self.0.sleep(duration))
    }
}
