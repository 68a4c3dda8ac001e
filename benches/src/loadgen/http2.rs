//! The load generator's own HTTP/2: sockets, frames, headers, and a client's connection.

pub(super) mod conn;
pub(super) mod frame;
pub(super) mod hpack;
pub(super) mod socket;
