//! The program `holdfast-madsim`, which `cargo sim --world madsim` runs.

use std::process::ExitCode;

#[cfg(madsim)]
fn main() -> ExitCode {
    holdfast_sim::program::main(&holdfast_madsim::MADSIM)
}

#[cfg(not(madsim))]
fn main() -> ExitCode {
    eprintln!(
        "this program was built without `--cfg madsim`. .cargo/config.toml sets that flag, but a \
         RUSTFLAGS variable or your own cargo configuration replaces it: unset RUSTFLAGS, or add \
         `--cfg madsim` to it"
    );
    ExitCode::from(2)
}
