//! Tests of the gRPC services of one member, and of the threads that serve them.

pub mod edges;
pub mod keys;
mod long_messages;
mod memory;
mod services;
pub mod streams;
mod twin;
