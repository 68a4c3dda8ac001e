//! Connects clients to the members, through the relay of their process and the simulated network.

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_client::local::LocalMember;
use holdfast_client::options::PINGS;
use holdfast_fault_relay::relay::Path;
use holdfast_server::Client;
use holdfast_sim_host::{CLIENT_PORT, address};
use hyper_util::rt::TokioIo;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tonic::transport::{Channel, Endpoint};

use super::calls::Calls;
use super::members::MEMBERS;
use super::processes::Owner;
use super::world;

const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));
pub(crate) const URL: &str = "http://localhost";
const PIPE_BYTES: usize = 256 << 10;

/// How long a channel waits for a silent machine before it tries the next one.
const DIAL_PATIENCE: Duration = Duration::from_millis(250);

/// The route from a process to a member. The kit's internal client has no owner, and no fault hits it.
#[derive(Clone, Copy, Debug)]
struct Route {
    owner: Option<Owner>,
    member: usize,
}

pub(crate) fn client(owner: Option<Owner>) -> Client {
    Client::new(routes(owner, 0).map(|route| Arc::new(route) as Arc<dyn LocalMember>))
}

/// A channel for a process. It first dials the process's usual first member, plus `skipped`.
pub(crate) fn channel(owner: Owner, settings: Endpoint, skipped: usize) -> Channel {
    let (routes, attempts) = (routes(Some(owner), skipped), Arc::new(AtomicUsize::new(0)));
    let probes_after = settings.get_tcp_keepalive();
    simulated(settings, Some(owner)).connect_with_connector_lazy(tower::service_fn(move |_| {
        let attempts = attempts.clone();
        async move {
            for _ in routes {
                let route = routes[attempts.fetch_add(1, Ordering::Relaxed) % MEMBERS];
                let (stream, accepted) = route.open(probes_after);
                if let Ok(Ok(())) = tokio::time::timeout(DIAL_PATIENCE, accepted).await {
                    return Ok(TokioIo::new(stream));
                }
            }
            Err(io::Error::from(io::ErrorKind::ConnectionRefused))
        }
    }))
}

/// The routes to all members. Each process begins with a different member.
fn routes(owner: Option<Owner>, skipped: usize) -> [Route; MEMBERS] {
    let first = owner.map_or(0, |owner| owner.process) + skipped;
    std::array::from_fn(|step| Route { owner, member: (first + step) % MEMBERS })
}

impl Route {
    /// Returns the client's end of a new connection, and a receiver that fires when the member has
    /// accepted it.
    fn open(self, probes_after: Option<Duration>) -> (DuplexStream, oneshot::Receiver<()>) {
        let ((outer, mut inner), (accept, accepted)) = (duplex(PIPE_BYTES), oneshot::channel());
        let dial = async move {
            let remote = (address(self.member), CLIENT_PORT).into();
            world().network.dial(CLIENTS, remote).await.inspect(|_| _ = accept.send(()))
        };
        spawn_local(async move {
            let Some(owner) = self.owner else {
                let Ok(mut stream) = dial.await else { return };
                return drop(copy_bidirectional(&mut inner, &mut stream).await);
            };
            let mut calls = Calls::new(owner.process, self.member);
            let carried = owner.until_crash(async {
                let Ok(stream) = dial.await else { return };
                let path = Path { member: Some(self.member), probes_after };
                let see = |from, part| calls.see(from, part);
                world().process(owner.process).relay.carry_on(path, &mut inner, stream, see).await;
            });
            carried.await;
            calls.close();
        });
        (outer, accepted)
    }
}

impl LocalMember for Route {
    fn connect(&self) -> Option<DuplexStream> {
        Some(self.open(None).0)
    }

    /// Always true, because a network client learns of a failure only from its connection.
    fn is_serving(&self) -> bool {
        true
    }

    fn is_gone(&self) -> bool {
        false
    }

    /// An endpoint with the keep-alives of `Client::connect`.
    fn endpoint(&self) -> Endpoint {
        let pinging = Endpoint::from_static(URL).http2_keep_alive_interval(PINGS.0);
        simulated(pinging.keep_alive_timeout(PINGS.1), self.owner)
    }
}

/// Makes an endpoint deterministic. By default `h2` expires cancelled calls by the real clock.
fn simulated(endpoint: Endpoint, owner: Option<Owner>) -> Endpoint {
    let endpoint = endpoint
        .http2_reset_stream_duration(Duration::MAX)
        .http2_max_concurrent_reset_streams(100_000)
        .http2_max_local_error_reset_streams(None);
    owner.into_iter().fold(endpoint, Endpoint::executor)
}

/// Suspends a connection's tasks during a pause, or their pings would time out. After a crash they
/// stay suspended for ever. If they ended, a surviving task of `tokio::spawn` would see its
/// connection close, and react.
impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for Owner {
    fn execute(&self, task: F) {
        let (owner, state) = (*self, world().process(self.process));
        spawn_local(async move {
            let mut task = pin!(task);
            if owner.until_crash(state.relay.between_pauses(&mut task)).await.is_none() {
                pending().await
            }
        });
    }
}
