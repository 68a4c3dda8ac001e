//! Builds fuzz targets with the coverage counters that libFuzzer needs.
//!
//! The stable compiler has LLVM's pass for these counters. It has no AddressSanitizer, so a wrong
//! access in `unsafe` code is found only if it crashes or changes a result.

use std::path::{Path, PathBuf};
use std::process::Command;

const RUSTFLAGS: [&str; 7] = [
    "--cfg=fuzzing",
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    // libFuzzer learns magic numbers and lengths from comparisons.
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    // LLVM would otherwise merge branches, and so hide them from the counters.
    "-Cllvm-args=-simplifycfg-branch-fold-threshold=0",
];

/// Builds the targets in `folder`, and returns the folder of their programs.
pub(crate) fn build(
    workspace: &Path,
    folder: &Path,
    targets: &[String],
) -> Result<PathBuf, String> {
    let platform = platform(workspace)?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // The profile of the tests optimises, and has debug assertions and overflow checks.
    cargo.args(["build", "--locked", "--package=holdfast-fuzz", "--profile=test"]);
    cargo.arg("--config=profile.dev.package.libfuzzer-sys.opt-level=2");
    // With an explicit platform, cargo keeps the flags away from build scripts and macros.
    cargo.args(["--target", &platform, "--target-dir"]).arg(folder);
    cargo.args(targets.iter().map(|target| format!("--bin={target}")));
    cargo.env("CARGO_ENCODED_RUSTFLAGS", RUSTFLAGS.join("\x1f")).env("CARGO_INCREMENTAL", "0");
    // `cargo run` sets these. Build scripts would take them for a change, and run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    let status = cargo.current_dir(workspace).status();
    if !status.map_err(|cause| format!("cargo does not start: {cause}"))?.success() {
        return Err("The targets cannot be built. libFuzzer needs a C++ compiler.".to_owned());
    }
    Ok(folder.join(platform).join("debug"))
}

/// The platform of this machine, such as `x86_64-unknown-linux-gnu`.
fn platform(workspace: &Path) -> Result<String, String> {
    let output = Command::new("rustc").arg("--print=host-tuple").current_dir(workspace).output();
    let output = output.map_err(|cause| format!("rustc does not start: {cause}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(format!("rustc has failed: {}", String::from_utf8_lossy(&output.stderr))),
    }
}
