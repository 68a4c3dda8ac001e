//! An alias of `holdfast-jepsen twin`, so that scripts that call this program keep working.

use std::process::ExitCode;

use clap::Parser;
use holdfast_jepsen::twin;

fn main() -> ExitCode {
    twin::main(&twin::Options::parse())
}
