//! Finds the commit for `holdfast --version`, unless the variable `HOLDFAST_GIT_SHA` names it.
//!
//! Each commit causes a rebuild of this package. The script is here because no inner crate depends
//! on this package.

use std::path::Path;
use std::process::Command;

const VARIABLE: &str = "HOLDFAST_GIT_SHA";

/// Most tests on real processes are ignored without this variable.
const LONG_TESTS: &str = "HOLDFAST_LONG_TESTS";

fn main() {
    println!("cargo::rerun-if-env-changed={LONG_TESTS}");
    println!("cargo::rustc-check-cfg=cfg(long_tests)");
    if std::env::var_os(LONG_TESTS).is_some() {
        println!("cargo::rustc-cfg=long_tests");
    }
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    // Without its own `.git`, this source may lie inside another project's repository.
    if std::env::var_os(VARIABLE).is_some_and(|given| !given.is_empty())
        || !Path::new("../.git").exists()
    {
        return;
    }
    // Missing files are left out, because cargo would treat them as changed.
    let heads =
        ["HEAD", "logs/HEAD"].into_iter().filter_map(|file| rev_parse(["--git-path", file]));
    for file in heads.filter(|file| Path::new(file).exists()) {
        println!("cargo::rerun-if-changed={file}");
    }
    if let Some(commit) = rev_parse(["--short=8", "HEAD"]) {
        println!("cargo::rustc-env={VARIABLE}={commit}");
    }
}

fn rev_parse(args: [&str; 2]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
