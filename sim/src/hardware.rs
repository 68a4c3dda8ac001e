//! The simulated machines: clocks, disks, network links, and the byte streams of connections.
//!
//! The head of each module lists the faults that it can have.

pub mod clock;
pub(crate) mod flushes;
pub(crate) mod network;
pub(crate) mod pipe;

pub use holdfast_sim_common::disk;
