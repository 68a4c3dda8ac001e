//! The member on tokio and real sockets, behind functions without type parameters.
//!
//! Rust compiles generic code and `async` code in the crate that uses it. These functions return boxed
//! futures, so the request path is compiled once, in this crate.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use holdfast_core::store::Fault;
use holdfast_net::grpc::{self, GrpcOptions, Services, Streams};
use holdfast_net::runtime::socket::Socket;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use tokio::io::DuplexStream;
use tokio::task::LocalSet;

use super::{Disks, Member};
use crate::config::MemberConfig;
use crate::edge::Helpers;
use crate::further_edge::{EdgeSeed, FurtherEdge};
use crate::reception::{Accepted, HttpHandler, Spread};
use crate::telemetry::observer::Observer;

pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs `work`, and the tasks that it spawns, until `work` has ended.
pub fn block_on(event_loop: &tokio::runtime::Runtime, work: Boxed<'_, ()>) {
    LocalSet::new().block_on(event_loop, work);
}

/// See [`Member::start`].
pub fn start(
    runtime: TokioRuntime,
    disks: Disks,
    helpers: Helpers,
    config: MemberConfig,
    observer: Rc<dyn Observer>,
) -> Boxed<'static, Result<Member<TokioRuntime>, Fault>> {
    Box::pin(Member::start(runtime, disks, helpers, config, observer))
}

/// See [`Member::serve_clients`].
pub fn serve_clients(
    member: &Member<TokioRuntime>,
    handler: Rc<dyn HttpHandler<Socket>>,
    spread: Rc<dyn Spread<Socket>>,
) -> Boxed<'_, Result<(), Fault>> {
    Box::pin(member.serve_clients(handler, spread))
}

/// Creates a further edge. The returned future runs it.
pub fn further_edge(
    seed: EdgeSeed,
    runtime: TokioRuntime,
    helpers: Helpers,
) -> (Rc<FurtherEdge<TokioRuntime>>, Boxed<'static, ()>) {
    let edge = FurtherEdge::new(seed, runtime, helpers);
    (edge.clone(), Box::pin(async move { edge.run().await }))
}

/// Serves a connection on a further edge until the connection ends.
pub fn serve_socket(
    edge: Rc<FurtherEdge<TokioRuntime>>,
    accepted: Accepted<Socket>,
) -> Boxed<'static, ()> {
    Box::pin(edge.serve_through(accepted, |own| own))
}

/// Serves gRPC for a client in this process until the connection ends.
pub fn serve_pipe(
    pipe: DuplexStream,
    services: Rc<RefCell<dyn Services>>,
    streams: Rc<Streams>,
    options: GrpcOptions,
) -> Boxed<'static, ()> {
    Box::pin(async { drop(grpc::serve(pipe, Bytes::new(), services, streams, options).await) })
}
