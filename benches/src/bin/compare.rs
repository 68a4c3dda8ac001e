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
use holdfast_jepsen::harness::kill_all_at_exit;
use holdfast_jepsen::runs::verdict;

fn main() -> ExitCode {
    let options = Options::parse();
    if let Err(cause) = kill_all_at_exit() {
        eprintln!("sh does not start, so servers may outlive a kill of this program: {cause}");
    }
    verdict("compare: ", run(&options))
}
