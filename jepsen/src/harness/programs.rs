//! Finds the programs that the harness runs: Holdfast's binary, and a real etcd.
//!
//! etcd is built from its Go module, with the small main packages in `jepsen/etcd-peer`. This needs Go,
//! and access to the module proxy the first time. The checksums are in `go.sum`. The result lies below
//! `target`, never in the source tree. Without Go there is no etcd, which is reported and not an error.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder of the Go main packages that build etcd.
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/etcd-peer");

/// The folder for the binaries.
const TARGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/etcd-peer");

/// The default path of Holdfast's binary. A program built with the profile `dist` uses the binary
/// beside itself. Any other program uses the binary of the profile `release`.
pub fn default_holdfast() -> PathBuf {
    let beside = std::env::current_exe().map(|own| own.with_file_name("holdfast"));
    beside.ok().filter(|path| is_dist(path)).unwrap_or_else(|| "target/release/holdfast".into())
}

/// Checks that Holdfast's binary exists.
///
/// # Errors
/// The binary is missing. The text has the command that builds it.
pub fn check_built(holdfast: &Path) -> Result<(), String> {
    if holdfast.exists() {
        return Ok(());
    }
    let profile = if is_dist(holdfast) { "--profile dist" } else { "--release" };
    let holdfast = holdfast.display();
    Err(format!("{holdfast} is not there; build it: cargo build {profile} -p holdfast-server"))
}

fn is_dist(program: &Path) -> bool {
    program.parent().is_some_and(|folder| folder.ends_with("dist"))
}

/// The given etcd, or else a new build with etcdctl and etcdutl beside it. `None` without Go.
///
/// # Errors
/// Go is installed, and the build has failed.
pub fn given_or_built_etcd(given: Option<&Path>) -> Result<Option<PathBuf>, String> {
    if let Some(etcd) = given {
        return Ok(Some(etcd.to_owned()));
    }
    eprintln!("building etcd from its Go module (the first time takes minutes)");
    let made = std::fs::create_dir_all(TARGET).and_then(|()| std::fs::canonicalize(TARGET));
    let folder = made.map_err(|error| format!("{TARGET}: {error}"))?;
    let built = Command::new("go")
        .args(["build", "-mod=readonly", "-trimpath", "-o"])
        .arg(&folder)
        .args(["./etcd", "./etcdctl", "./etcdutl"])
        .current_dir(SOURCE)
        .env("GOWORK", "off")
        .env("CGO_ENABLED", "0")
        .status();
    match built {
        Ok(status) if status.success() => Ok(Some(folder.join("etcd"))),
        Ok(status) => Err(format!("go build of {SOURCE} failed: {status}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("go: {error}")),
    }
}

/// The output of a binary's `--version`, on one line.
pub fn version(binary: &Path) -> String {
    let said = Command::new(binary).arg("--version").output().map(|output| output.stdout);
    let said = String::from_utf8_lossy(&said.unwrap_or_default()).trim().replace('\n', "; ");
    if said.is_empty() { "unknown version".to_owned() } else { said }
}
