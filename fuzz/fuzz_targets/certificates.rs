//! Reads any bytes as keys and as a chain of certificates. See [`holdfast_fuzz::certificates`].

#![cfg_attr(fuzzing, no_main)]

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| holdfast_fuzz::certificates(data));

/// Runs the inputs in the files that the command line names, if built without the fuzzer.
#[cfg(not(fuzzing))]
fn main() -> std::io::Result<()> {
    holdfast_fuzz::replay(holdfast_fuzz::certificates)
}
