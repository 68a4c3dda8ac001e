//! Tests of the gRPC services of one member, and of the threads that serve them.

mod edges;
pub(crate) mod keys;
mod long_messages;
mod memory;
mod services;
pub(crate) mod streams;
mod twin;
