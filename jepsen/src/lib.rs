//! Tests of real processes from the outside.
//!
//! The [`harness`] runs clusters of Holdfast or of etcd. The test [`faults`] injects faults of many
//! kinds, and lets checkers judge the answers. The [`twin`] compares Holdfast's answers with those
//! of a real etcd.
//!
//! The program `holdfast-jepsen` runs the long tests. `cargo test` runs short ones from
//! `server/tests/process`. This crate does not depend on the server, so a change of the server does
//! not rebuild it.

pub mod client;
pub mod dice;
pub mod faults;
pub mod files;
pub mod harness;
pub mod power;
pub mod runs;
pub mod sweep;
pub mod takeover;
pub mod twin;

pub use faults::testbed::namespaces::delay_ports;
pub use faults::testbed::relay::Relay;
pub use holdfast_net::proto;
