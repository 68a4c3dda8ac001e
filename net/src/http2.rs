//! HTTP/2 and gRPC on the server's side, as a pure state machine: [`Connection`].
//!
//! It enforces the rules of RFC 9113 and RFC 7541. [`Http2Options`] limits the resources that a
//! hostile client can use. Its only inputs are bytes, replies and times, so the same code serves
//! sockets and simulations.
//!
//! ```text
//!  frame      heads and payloads              hpack, field, head   header blocks to calls
//!  slab       open streams                    inbox, piece, gzip   gRPC's messages in and out
//!  police     limits on cancels and pings     keepalive            detects clients that are gone
//!  outbox     the output buffer               connection           the state machine
//! ```
//!
//! The time per call, measured in memory with services that answer at once, for puts of 280 bytes
//! on two shared cores (`cargo bench -p holdfast-benches --bench http2`):
//!
//! ```text
//!  calls in one read     1        16       64
//!  this engine           0.34     0.32     0.34 us a call
//!  the h2 crate          3.1      3.1      3.0  us a call
//! ```
//!
//! Tests: the scripts of `tests/scripts/http2`, one behaviour each; the `h2` crate as a random client
//! (`tests/grpc/random_clients.rs`); the fuzz target `http2`; the simulator, whose clients have an HTTP/2
//! implementation of their own; and h2spec, whose 145 cases all pass (CONTRIBUTING.md has the command).
//!
//! The requests of h2spec are not gRPC. They are answered with a body, because h2spec's flow
//! control cases need one.
//!
//! Not handled here: sockets, tasks and timers ([`crate::grpc`]), TLS, and etcd's methods
//! ([`crate::call`]).

mod connection;
mod field;
mod frame;
#[cfg(feature = "test-aids")]
mod fuzz;
#[cfg(test)]
mod golden;
mod gzip;
mod head;
pub mod hpack;
mod inbox;
mod keepalive;
mod options;
mod outbox;
mod piece;
mod police;
mod slab;
pub mod tap;

pub use connection::FirstRequest;
pub use connection::{Broken, Connection, End, Names, Taken};
pub(crate) use connection::{HttpPart, HttpStreamId, LargeRequest, MemoryUse, Pressure};
pub use field::timeout;
pub use frame::Reason;
#[cfg(feature = "test-aids")]
pub use fuzz::fuzz_http2;
pub use head::{HttpFields, HttpHead, HttpMode};
pub use keepalive::KeepaliveOptions;
pub use options::Http2Options;
pub use police::Rate;
