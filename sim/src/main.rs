//! The program `holdfast-sim`. `program.rs` has its commands.

use std::process::ExitCode;

use holdfast_sim::program;
use holdfast_sim::simulator::Simulator;

/// A run allocates and frees its memory in one thread, which is faster with mimalloc than with
/// glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    program::main(&Simulator::EVENTS)
}
