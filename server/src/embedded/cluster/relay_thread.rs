//! The thread that carries all connections of a cluster's clients.
//!
//! It has an event loop of its own, because a test may block its runtime while a client works.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::options::PINGS;
use holdfast_core::store::Fault;
use holdfast_fault_relay::relay::{Path, Relay};
use holdfast_host::start::supervisor;
use holdfast_net::runtime::tokio_runtime::bind;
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

#[derive(Clone, Debug)]
pub(super) struct RelayHandle {
    pub relay: Arc<Relay>,
    /// Weak, because a client with a strong handle would keep the event loop's descriptors open.
    event_loop: std::sync::Weak<Handle>,
}

impl RelayThread {
    pub(super) fn start() -> Result<RelayThread, Fault> {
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
        let handle = RelayHandle { relay: Arc::default(), event_loop };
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
        let (relay, shared) = (self.relay.clone(), member.shared.clone());
        Ok(event_loop.spawn(async move {
            drop(shared.ready().await);
            tokio::select! {
                biased;
                _ = shared.outcome.wait() => {}
                () = accept(listener, index, target, relay) => {}
            }
        }))
    }
}

async fn accept(listener: TcpListener, index: usize, target: SocketAddr, relay: Arc<Relay>) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_AGAIN).await;
            continue;
        };
        let relay = relay.clone();
        tokio::spawn(async move {
            let member = TcpStream::connect(target).await?;
            client.set_nodelay(true).and(member.set_nodelay(true))?;
            let path = Path { member: Some(index), probes_after: Some(PROBES_OVER_TCP) };
            relay.carry_on(path, client, member, |_, _| ()).await;
            std::io::Result::Ok(())
        });
    }
}
