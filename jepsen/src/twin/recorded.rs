//! Compares Holdfast's answers with those that were recorded from a real etcd, in
//! `jepsen/twin/*.txt`. This needs neither etcd nor Go.
//!
//! The caller starts the member, because this crate does not depend on the server.
//! `twin --record --script FILE` asks a real etcd again.

use std::fs;
use std::path::{Path, PathBuf};

use super::certificates::Certificates;
use super::client::ClusterClient;
use super::script::Script;
use super::{prepare, run};
use crate::harness::{Cluster, Folder, Side, at};

/// The files with recorded answers, in the order of their names.
pub fn files() -> Result<Vec<PathBuf>, String> {
    files_in("twin")
}

/// The files whose steps need the proxy, `ctl` or `util`.
pub fn files_with_programs() -> Result<Vec<PathBuf>, String> {
    files_in("twin/programs")
}

fn files_in(folder: &str) -> Result<Vec<PathBuf>, String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let entries = fs::read_dir(&folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.map_err(at(&folder))?;
    let mut files: Vec<PathBuf> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|is| is == "txt"));
    files.sort();
    Ok(files)
}

/// Sends the requests of a file to a new member. Returns the differences that are not listed as intended.
///
/// The member's folder is made in `parent`. `start` gets a cluster of one member that is not
/// running yet, and must start it with the flags [`Cluster::arguments`]. The result of `start` is
/// dropped after the last answer.
pub async fn differences<Running>(
    file: &Path,
    parent: &Path,
    start: impl FnOnce(Cluster) -> Running,
) -> Result<Vec<String>, String> {
    differences_of("holdfast".as_ref(), file, parent, start).await
}

/// Like [`differences`]. `binary` also runs the file's proxy and command lines.
pub async fn differences_of<Running>(
    binary: &Path,
    file: &Path,
    parent: &Path,
    start: impl FnOnce(Cluster) -> Running,
) -> Result<Vec<String>, String> {
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let script = Script::load(file)?;
    if script.entries.iter().all(|entry| entry.lines.is_empty()) {
        return Err(format!("{name} is not recorded"));
    }
    let folder = Folder::replacing(&parent.join(format!("twin-{name}")))?;
    let certificates = Certificates::make(&folder.path().join("certificates"))?;
    let (mut cluster, access) = prepare(binary, folder, &script.setting, &certificates)?;
    cluster.layout.flags.push("--unsafe-no-fsync".to_owned());
    let addresses = cluster.client_addresses(0);
    let (layout, _running) = (cluster.layout.clone(), start(cluster));
    let mut client = ClusterClient::connect("holdfast", &addresses, access).await?;
    client.use_programs(Side::Holdfast, &layout, script.setting.proxy.as_deref()).await?;
    let outcome = run::replay(&mut client, &script).await?;
    Ok(outcome.differences.iter().map(|found| format!("{name}: {}", found.text())).collect())
}
