//! The simulator: it runs whole clusters of Holdfast with faults, and checks every event.
//!
//! One thread runs the shipped core, log, storage engine, watch streams, peer codec and driver.
//! Time, random numbers, network, disks and clocks are simulated, so a seed always gives the same
//! run. Start with [`world`], which runs a seed, and [`laws`], which lists the rules that every
//! run must keep.
//!
//! In a quarter of the seeds, clients use the shipped HTTP/2 transport and gRPC services, some of
//! them with TLS, over simulated connections that can break at any byte. In the other seeds they
//! call the edge directly.

pub mod clients;
mod cluster;
pub mod config;
mod context;
pub mod faults;
pub mod hardware;
pub mod laws;
#[cfg(feature = "mutants")]
mod mutants;
pub mod page;
pub mod program;
pub mod simulator;
mod traffic;
pub mod world;

/// The parts that the madsim simulator shares with this simulator.
pub mod shared {
    pub use crate::cluster::asked::Asked;
    pub use crate::cluster::member_log::MemberLog;
    pub use crate::cluster::slot::panic_message;
    pub use crate::cluster::start::auth_options;
    pub use crate::context::counts::OPERATIONS_MIN;
    pub use crate::context::print_trace;
    pub use crate::faults::bad_disk::places;
    pub use crate::laws::state_comparison::all_keys;
    pub use crate::laws::verifier::{Verifier, commands_of};
    pub use crate::traffic::http2::token_of;
    pub use crate::traffic::requests::is_write;
    pub use crate::world::archive::bucket::{Bucket, snapshot_file};
    pub use crate::world::committed_log::discarding;
    pub use crate::world::scenario::{put, quiet, runs};
}

/// The model of etcd, with which the checkers compare answers.
pub use holdfast_model as model;
/// The crate `holdfast_net`. Programs that test real processes use its client stubs.
pub use holdfast_net as net;
