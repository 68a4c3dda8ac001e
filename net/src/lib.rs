//! Everything that goes over the network: etcd's client API, and the protocol between members.
//!
//! This crate converts and validates messages. It decides nothing about data. [`runtime`] is the
//! interface to sockets, tasks and the clock, which tokio and the simulator implement.

pub mod call;
pub mod gateway;
pub mod grpc;
pub mod http2;
pub mod json;
pub mod payload;
pub mod peer;
pub mod proto;
pub mod runtime;
pub mod sniff;
pub mod tls;
pub mod trace;
pub mod wire;
