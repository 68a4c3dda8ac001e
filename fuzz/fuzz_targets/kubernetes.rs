//! A Kubernetes object becomes valid YAML. See [`holdfast_fuzz::kubernetes`].

#![cfg_attr(fuzzing, no_main)]

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| holdfast_fuzz::kubernetes(data));

/// Runs the inputs in the files that the command line names, if built without the fuzzer.
#[cfg(not(fuzzing))]
fn main() -> std::io::Result<()> {
    holdfast_fuzz::replay(holdfast_fuzz::kubernetes)
}
