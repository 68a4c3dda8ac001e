//! The thread that carries all connections of a cluster's clients.
//!
//! It has an event loop of its own, because a test may block its runtime while a client works.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::options::PINGS;
use holdfast_core::store::{Cause, Fault};
use holdfast_fault_relay::relay::{Path, Relay};
use holdfast_host::start::supervisor;
use holdfast_net::runtime::socket::Socket;
use holdfast_net::runtime::tokio_runtime::{TokioRuntime, bind};
use holdfast_tls::{Credentials, Side, TlsOptions};
use tokio::io::{DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::embedded::Member;
use crate::error::Error;

const PIPE_BYTES: usize = 256 << 10;
const BACKLOG: u32 = 4096;

/// The pause after a failed accept. The process may have no descriptor left.
const ACCEPT_AGAIN: Duration = Duration::from_millis(10);

/// The time until an in-memory client, which sends no pings, notices a half-open connection. It is
/// the same as for `Client::connect`.
const PROBES_IN_MEMORY: Duration = PINGS.0.saturating_add(PINGS.1);

/// The time until a half-open TCP connection breaks. This simulates TCP keep-alives. Real ones
/// would never fail, because the relay's kernel answers them.
const PROBES_OVER_TCP: Duration = Duration::from_secs(60);

/// Dropping this handle closes all connections, and joins the thread.
#[derive(Debug)]
pub(super) struct RelayThread {
    pub handle: RelayHandle,
    stop: Arc<Notify>,
    thread: Option<std::thread::JoinHandle<()>>,
}

#[derive(Clone)]
pub(super) struct RelayHandle {
    pub relay: Arc<Relay>,
    /// The TLS settings for accepting clients, and for dialling members. `None` if the relay passes
    /// all bytes on unchanged.
    tls: Option<(Arc<Credentials>, Arc<Credentials>)>,
    /// Weak, because a client with a strong handle would keep the event loop's descriptors open.
    event_loop: std::sync::Weak<Handle>,
}

impl fmt::Debug for RelayHandle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.relay.fmt(out)
    }
}

impl RelayThread {
    pub(super) fn start(tls: Option<TlsOptions>) -> Result<RelayThread, Fault> {
        let open = |options| Credentials::open(options, "".as_ref(), &[]);
        // Only the credentials for peers can dial.
        let both =
            |it: TlsOptions| Ok((open(it.clone())?, open(TlsOptions { side: Side::Peers, ..it })?));
        let tls: Result<_, Cause> = tls.map(both).transpose();
        let tls = tls.map_err(|cause| Fault::new("cannot set up TLS", "the relay", cause))?;
        let (stop, (report, reported)) = (Arc::new(Notify::new()), std::sync::mpsc::channel());
        let stopped = stop.clone();
        let run = move || match supervisor::event_loop() {
            Ok(event_loop) => {
                let handle = Arc::new(event_loop.handle().clone());
                drop(report.send(Ok(Arc::downgrade(&handle))));
                event_loop.block_on(stopped.notified());
            }
            Err(fault) => drop(report.send(Err(fault))),
        };
        let thread = std::thread::Builder::new().name("holdfast-relay".into()).spawn(run);
        let thread =
            thread.map_err(|error| Fault::system("cannot start a thread", "the relay", error))?;
        let event_loop = reported.recv().expect("the thread reports first")?;
        let handle = RelayHandle { relay: Arc::default(), tls, event_loop };
        Ok(RelayThread { handle, stop, thread: Some(thread) })
    }
}

impl Drop for RelayThread {
    fn drop(&mut self) {
        self.stop.notify_one();
        drop(self.thread.take().map(std::thread::JoinHandle::join));
    }
}

impl RelayHandle {
    /// The client's end of a connection that leads through the relay to the member with this index.
    pub(super) fn connect(&self, index: usize, member: DuplexStream) -> DuplexStream {
        let path = Path { member: Some(index), probes_after: Some(PROBES_IN_MEMORY) };
        let ((outer, inner), relay) = (duplex(PIPE_BYTES), self.relay.clone());
        if let Some(event_loop) = self.event_loop.upgrade() {
            event_loop.spawn(async move { relay.carry_on(path, inner, member, |_, _| ()).await });
        }
        outer
    }

    /// Accepts connections for a member until the member ends. The connections wait until it is ready.
    pub(super) fn listen(
        &self,
        address: SocketAddr,
        index: usize,
        member: &Member,
    ) -> Result<JoinHandle<()>, Error> {
        let event_loop = self.event_loop.upgrade().ok_or(Error::Stopped)?;
        let _entered = event_loop.enter();
        let listener = bind(address, false).and_then(|socket| socket.listen(BACKLOG));
        let listener = listener.map_err(|error| Error::Listen { address, kind: error.kind() })?;
        let target = member.client_address().expect("a member of a cluster listens");
        let (handle, shared) = (self.clone(), member.shared.clone());
        Ok(event_loop.spawn(async move {
            drop(shared.ready().await);
            tokio::select! {
                biased;
                _ = shared.outcome.wait() => {}
                () = handle.accept(listener, index, target) => {}
            }
        }))
    }

    async fn accept(&self, listener: TcpListener, index: usize, target: SocketAddr) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(tokio::spawn(self.clone().carry(client, index, target))),
                Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
            }
        }
    }

    /// Returns `None` if the connection could not be set up. The client then sees it close.
    async fn carry(self, client: TcpStream, index: usize, target: SocketAddr) -> Option<()> {
        let member = TcpStream::connect(target).await.ok()?;
        client.set_nodelay(true).and(member.set_nodelay(true)).ok()?;
        let path = Path { member: Some(index), probes_after: Some(PROBES_OVER_TCP) };
        let Some((outer, inner)) = &self.tls else {
            self.relay.carry_on(path, client, member, |_, _| ()).await;
            return Some(());
        };
        let (runtime, mut client, member) =
            (TokioRuntime::new(), Socket::Tcp(client), Socket::Tcp(member));
        let session = holdfast_tls::accept::accept(&runtime, outer, &mut client, &[]).await?;
        let member =
            holdfast_tls::dial::dial(&runtime, inner, member, &target.to_string()).await.ok()?;
        self.relay.carry_on(path, session.on(client), member, |_, _| ()).await;
        Some(())
    }
}
