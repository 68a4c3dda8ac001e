//! Connects clients to the members, through the relay of their process and the simulated network.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_client::local::LocalMember;
use holdfast_server::Client;
use holdfast_sim_host::{CLIENT_PORT, address};
use hyper_util::rt::TokioIo;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tonic::transport::{Channel, Endpoint};

use super::calls::Calls;
use super::members::MEMBERS;
use super::world;

const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
pub(crate) const URL: &str = "http://localhost";
const PIPE_BYTES: usize = 256 << 10;

/// How long a channel waits for a silent machine before it tries the next one.
const DIAL_PATIENCE: Duration = Duration::from_millis(250);

/// The way from a process to a member. The kit's own client has no process, and meets no faults.
#[derive(Clone, Copy, Debug)]
struct Route {
    process: Option<usize>,
    member: usize,
}

pub(crate) fn client(process: usize) -> Client {
    client_of(Some(process))
}

pub(super) fn client_of(process: Option<usize>) -> Client {
    Client::new(routes(process).map(|route| Arc::new(route) as Arc<dyn LocalMember>))
}

pub(crate) fn channel(process: usize, settings: Endpoint) -> Channel {
    let (routes, attempts) = (routes(Some(process)), Arc::new(AtomicUsize::new(0)));
    repeatable(settings).connect_with_connector_lazy(tower::service_fn(move |_| {
        let attempts = attempts.clone();
        async move {
            for _ in routes {
                let (stream, accepted) =
                    routes[attempts.fetch_add(1, Ordering::Relaxed) % MEMBERS].open();
                if let Ok(Ok(())) = tokio::time::timeout(DIAL_PATIENCE, accepted).await {
                    return Ok(TokioIo::new(stream));
                }
            }
            Err(io::Error::from(io::ErrorKind::ConnectionRefused))
        }
    }))
}

/// The processes begin with different members.
fn routes(process: Option<usize>) -> [Route; MEMBERS] {
    std::array::from_fn(|step| Route { process, member: (process.unwrap_or(0) + step) % MEMBERS })
}

impl Route {
    /// The client's end of a new connection, and the news that the member has accepted it.
    fn open(self) -> (DuplexStream, oneshot::Receiver<()>) {
        let (world, (outer, mut inner), (accept, accepted)) =
            (world(), duplex(PIPE_BYTES), oneshot::channel());
        spawn_local(async move {
            let remote = (address(self.member), CLIENT_PORT).into();
            let Ok(mut stream) = world.network.dial(CLIENTS, remote).await else { return };
            _ = accept.send(());
            let Some(process) = self.process else {
                return drop(tokio::io::copy_bidirectional(&mut inner, &mut stream).await);
            };
            let mut calls = Calls::new(process, self.member);
            world.relay(process).carry(inner, stream, |from, part| calls.see(from, part)).await;
            calls.close();
        });
        (outer, accepted)
    }
}

impl LocalMember for Route {
    fn connect(&self) -> Option<DuplexStream> {
        Some(self.open().0)
    }

    /// A client of the network learns of a failure only from its connection.
    fn is_serving(&self) -> bool {
        true
    }

    fn is_gone(&self) -> bool {
        false
    }

    fn endpoint(&self) -> Endpoint {
        repeatable(Endpoint::from_static(URL))
    }
}

/// The crate `h2` forgets cancelled calls by the real clock, which a seed cannot repeat.
fn repeatable(endpoint: Endpoint) -> Endpoint {
    endpoint
        .http2_reset_stream_duration(Duration::MAX)
        .http2_max_concurrent_reset_streams(100_000)
        .http2_max_local_error_reset_streams(None)
}
