//! Runs the shipped reception, which decides whether a new client connection gets the HTTP/2 greeting.
//!
//! In the server, the start code and the driver loop tell the reception when a member is ready, and when
//! it has withdrawn (sent its clients away). Here [`Reception::hand_over_connections`] does that.
//!
//! Leaves out TLS and HTTP/1. The connections of a seed's main run do not pass through it.
//!
//! Worked example: m1 has withdrawn, so a new connection is refused. m2 is fenced. A new connection sends
//! its preface, gets no reply, and is closed after a second.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Answered;
use holdfast_core::time::Instant;
use holdfast_member::reception::{
    Accepted, ClientPort, ConnectionAcceptor, HttpHandler, Readiness, Spread,
};
use holdfast_net::grpc::{Sleep, Timer};
use holdfast_net::runtime::Runtime;
use holdfast_net::tls::MaybeTls;
use tokio::sync::{Semaphore, oneshot};

use super::edges::Edges;
use super::endpoint::Endpoint;
use super::grpc_server::GrpcServer;
use super::start::publish;
use crate::hardware::clock::Moment;
use crate::hardware::pipe::Socket;

/// The pause after which the server proposes its name and URLs again.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Reception {
    ready: Readiness,
    /// The answer to the member's proposal of its name and URLs. With it, the member becomes ready.
    published: Option<oneshot::Receiver<Answered>>,
    next_publication: Moment,
    passed_on: Rc<PassedOn>,
    connections: u64,
}

impl Reception {
    pub(crate) fn receive(&mut self, socket: Socket, edges: &mut Edges) {
        let Endpoint::Grpc(server) = &mut edges.first else { return };
        if !self.ready.listens() {
            return;
        }
        let (services, streams, options) = server.services();
        let acceptor = ConnectionAcceptor {
            runtime: OnlyClock(server.timer()),
            services,
            streams,
            options,
            handler: Rc::new(NoHttp),
            spread: self.passed_on.clone(),
            credentials: None,
            ready: self.ready.clone(),
        };
        let port = ClientPort { address: String::new(), plain: true, secure: false };
        let place = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("it has one place");
        self.connections += 1;
        let task = async move {
            acceptor.receive(&port, socket, place).await;
            Ok(())
        };
        server.begin(self.connections, Box::pin(task));
    }

    /// Tells the reception the member's state, and passes accepted connections to the edges.
    pub(crate) fn hand_over_connections(&mut self, member: usize, edges: &mut Edges, now: Moment) {
        let Endpoint::Grpc(first) = &mut edges.first else { return };
        self.ready.follow(&first.with_edge(|edge| edge.status()));
        if !self.ready.is_ready() {
            self.publish(member, first, now);
        }
        for accepted in self.passed_on.0.take() {
            let place = edges.place_of_connection();
            if let Endpoint::Grpc(server) = edges.endpoint(place) {
                self.connections += 1;
                server.accept(self.connections, accepted.io, accepted.first);
            }
        }
    }

    fn publish(&mut self, member: usize, server: &mut GrpcServer, now: Moment) {
        if self.published.as_mut().is_some_and(|answer| matches!(answer.try_recv(), Ok(Ok(_)))) {
            self.ready.set_ready();
        } else if now >= self.next_publication {
            self.next_publication = now.after(PUBLISH_RETRY);
            self.published = Some(server.propose(publish(member)));
        }
    }
}

/// The connections on their way to the edge with the least load.
#[derive(Default)]
struct PassedOn(RefCell<Vec<Accepted<Socket>>>);

impl Spread<Socket> for PassedOn {
    fn give(&self, own: usize, accepted: Accepted<Socket>) -> Option<Accepted<Socket>> {
        if own == 0 {
            return Some(accepted);
        }
        self.0.borrow_mut().push(accepted);
        None
    }
}

/// Closes each connection that does not speak gRPC.
struct NoHttp;

impl HttpHandler<Socket> for NoHttp {
    fn serve(&self, _: MaybeTls<Socket>, _: Bytes) -> Sleep {
        Box::pin(async {})
    }
}

/// A runtime that provides only the member's clock. Without TLS, the reception needs no more.
#[derive(Clone)]
struct OnlyClock(Rc<dyn Timer>);

impl Runtime for OnlyClock {
    type Stream = Socket;
    type Listener = ();

    fn now(&self) -> Instant {
        self.0.now()
    }

    async fn listen(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn accept(&self, _: &mut ()) -> io::Result<Socket> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _: &str) -> io::Result<Socket> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn spawn(&self, _: impl Future<Output = ()> + 'static) {
        unreachable!("only a request for a page over TLS gets a task")
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        self.0.sleep(duration)
    }
}
