//! The simulated clients: what they send, how they encode it, and what they have learnt.
//!
//! [`wire`] and [`http2`] share no code with the server, so that a mistake of the server's encoding
//! cannot cancel itself out.
//!
//! Leaves out the transport of a request to a member and back (`traffic.rs`).

pub(crate) mod go_client;
pub mod history;
pub(crate) mod http2;
pub mod pair;
pub(crate) mod tls;
pub mod wire;
pub mod workload;
