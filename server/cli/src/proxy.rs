//! Runs `holdfast gateway` and `holdfast grpc-proxy`, processes between clients and a cluster.
//!
//! The gateway copies bytes. The proxy serves its clients with the same connection code as a
//! member, and calls the members as `holdfast ctl` does.
//!
//! The members' own JSON gateway is in `json_gateway` of `holdfast-http-api`.
//!
//! Worked example: `holdfast gateway start --endpoints 10.0.0.1:2379,10.0.0.2:2379` listens on
//! 127.0.0.1:23790. Clients on this machine use that one address, and each connection is forwarded
//! to one of the two members.

pub mod command;
pub(crate) mod endpoints;
pub(crate) mod grpc;
pub(crate) mod tcp;

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::store::{Fault, FaultKind};
use holdfast_host::start::supervisor::{self, Signals};
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::socket::{Listener, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use command::{Order, Proxy};

/// Runs a proxy until a signal or a fault ends it.
pub fn run(order: &Order) -> Result<i32, Fault> {
    supervisor::run(async |signals| match order.proxy {
        Proxy::Gateway => tcp::run(&order.flags, signals).await,
        Proxy::Grpc => grpc::run(&order.flags, signals).await,
    })
}

/// Passes each new connection to `serve`, with one of `places`, until a signal comes. Returns the
/// signal.
async fn accept(
    mut listener: Listener,
    places: usize,
    signals: &mut Signals,
    serve: impl Fn(Socket, OwnedSemaphorePermit),
) -> i32 {
    let (runtime, places) = (TokioRuntime::new(), Arc::new(Semaphore::new(places)));
    loop {
        let next = async {
            let place = places.clone().acquire_owned().await.expect("nobody closes it");
            (runtime.accept(&mut listener).await, place)
        };
        let (accepted, place) = tokio::select! {
            biased;
            signal = signals.next() => return signal,
            next = next => next,
        };
        match accepted {
            Ok(client) => serve(client, place),
            // Only this connection has failed; the next one may succeed.
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// An error at a proxy's start: the failed action, its flag, and the cause.
fn fault(what: &'static str, flag: &str, cause: impl std::fmt::Display) -> Fault {
    Fault::of(FaultKind::Setting, what, flag, cause)
}
