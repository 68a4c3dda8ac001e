//! Builds a real etcd from its Go module, with the small main packages in `jepsen/etcd-peer`.
//!
//! This needs Go, and once the module proxy. The checksums are in `go.sum`. The result lies below
//! `target`, never in the source tree. Without Go there is no etcd, which is reported and not an
//! error.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder of the main packages.
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/etcd-peer");

/// The folder for the binaries.
const TARGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/etcd-peer");

/// Builds etcd. `None` without Go.
///
/// # Errors
/// Go is installed, and the build has failed.
pub fn build_etcd() -> Result<Option<PathBuf>, String> {
    let made = std::fs::create_dir_all(TARGET).and_then(|()| std::fs::canonicalize(TARGET));
    let folder = made.map_err(|error| format!("{TARGET}: {error}"))?;
    let built = Command::new("go")
        .args(["build", "-mod=readonly", "-trimpath", "-o"])
        .arg(&folder)
        .args(["./etcd", "./etcdutl"])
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
