//! Tests the gRPC server with real HTTP/2 clients and with raw bytes, over connections in memory.
//!
//! `world` has the services, which behave differently for each method of etcd. `calls` tests
//! correct clients, `hostile` faulty ones, and `random_clients` random ones.
//! `benches/benches/grpc.rs` measures the cost of a call.

mod calls;
mod hostile;
mod random_clients;
mod sharing;
mod world;
