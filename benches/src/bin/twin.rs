//! Sends the same requests to a real etcd and to Holdfast, and prints every difference between
//! their answers.
//!
//! ```sh
//! cargo build --release -p holdfast-server
//! cargo run --release -p holdfast-benches --bin twin -- --seed 1 --requests 300
//! ```
//!
//! This program is the same as `holdfast-jepsen twin`.

use std::process::ExitCode;

use clap::Parser;
use holdfast_jepsen::twin;

fn main() -> ExitCode {
    twin::main(&twin::Options::parse())
}
