//! Compares the costs of a real etcd and of Holdfast: as a table, or as charts of how costs grow.
//!
//! ```sh
//! cargo build --profile dist -p holdfast-server
//! cargo run --profile dist -p holdfast-benches --bin compare -- --quick
//! ```
//!
//! Exit code 1 when an answer was wrong or a server died, 2 when nothing could be measured.

use std::process::ExitCode;

use clap::Parser;
use holdfast_benches::compare::{Options, run};

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(cause) => {
            eprintln!("compare: {cause}");
            ExitCode::from(2)
        }
    }
}
