//! The program `holdfast-fuzzer`. `fuzz/README.md` shows how to use it.

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    match holdfast_fuzzer::fuzz(&holdfast_fuzzer::Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
