//! Tests that kill real processes while clients write, and check that no acknowledged write is
//! lost.
//!
//! The program `holdfast-jepsen` runs the long tests. `cargo test` runs short ones with the same
//! modules (`server/tests/process`, because the path of the binary is known there).

pub mod arguments;
pub mod client;
pub mod dice;
pub mod harness;
pub mod kill;

pub use holdfast_net::proto;

mod old_paths;
#[doc(hidden)]
pub use old_paths::*;
