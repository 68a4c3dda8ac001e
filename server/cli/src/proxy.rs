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

use holdfast_core::store::{Fault, FaultKind};
use holdfast_host::start::supervisor;

use command::{Order, Proxy};

/// Runs a proxy until a signal or a fault ends it.
pub fn run(order: &Order) -> Result<i32, Fault> {
    supervisor::run(async |signals| match order.proxy {
        Proxy::Gateway => tcp::run(&order.flags, signals).await,
        Proxy::Grpc => grpc::run(&order.flags, signals).await,
    })
}

/// An error at a proxy's start: the failed action, its flag, and the cause.
fn fault(what: &'static str, flag: &str, cause: impl std::fmt::Display) -> Fault {
    Fault::of(FaultKind::Setting, what, flag, cause)
}
