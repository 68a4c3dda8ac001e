//! The earlier way to run `holdfast-jepsen twin`, so that scripts that use it keep working.

use std::process::ExitCode;

use clap::Parser;
use holdfast_jepsen::twin;

fn main() -> ExitCode {
    twin::main(&twin::Options::parse())
}
