//! Recognizes the folder of an archive where a data directory or a snapshot is expected, and
//! says how to restore an archive.
//!
//! Worked example: `--data-dir /backups` has `cdf818194e3a8c32/base/<moment>.db`, and no member. The
//! start is refused, because it would serve an empty store.

use std::fs;
use std::path::Path;

use holdfast_archive::name::{BASES, LOGS, Name};
use holdfast_core::id::ClusterId;
use holdfast_core::store::Cause;
use holdfast_settings::archive_url::{Kind, kind};
use holdfast_settings::config::{ArchiveFlags, Config, cluster_text, urls_text};

use crate::datadir::cause::unfit;
use crate::shell::quoted;

/// Refuses to begin a new member in the folder of an archive. Changes nothing.
///
/// # Errors
/// `--data-dir` has an archive and no member, and `--archive-url` does not name the same folder.
pub fn refuse_as_data_dir(config: &Config) -> Result<(), Cause> {
    let data_dir = &config.data_dir;
    // An archive also has a folder `member`, so look for a member's files inside that folder.
    let has_member = ["member", "holdfast"].iter().any(|folder| {
        ["lock", "data", "wal", "snap"].iter().any(|name| data_dir.join(folder).join(name).exists())
    });
    // A reset member has no files, but must still start if it shares this folder with its archive.
    let is_shared = || match config.archive.as_ref().map(|archive| kind(&archive.url)) {
        Some(Ok(Kind::Directory(path))) => path.canonicalize().ok() == data_dir.canonicalize().ok(),
        _ => false,
    };
    match advice(data_dir) {
        Some(advice) if !has_member && !is_shared() => {
            Err(unfit(format!("--data-dir {advice}, and start with that directory")))
        }
        _ => Ok(()),
    }
}

/// The command that restores the newest state of a member's archive into its data directory.
/// `cluster` chooses among the archives at the URL.
pub fn restore_command(config: &Config, archive: &ArchiveFlags, cluster: ClusterId) -> String {
    let flags = [
        ("from", Some(format!("{}/{:016x}", archive.url.trim_end_matches('/'), cluster.0))),
        ("archive-keys", archive.keys.as_ref().map(|_| "SECRET-KEY-FILE".to_owned())),
        ("data-dir", Some(config.data_dir.display().to_string())),
        ("wal-dir", config.wal_dir.as_ref().map(|path| path.display().to_string())),
        ("name", Some(config.name.clone())),
        ("initial-advertise-peer-urls", Some(urls_text(&config.initial_advertise_peer))),
        ("initial-cluster", Some(cluster_text(&config.initial_cluster))),
        ("initial-cluster-token", Some(config.initial_cluster_token.clone())),
    ];
    let flags = flags
        .into_iter()
        .filter_map(|(name, value)| Some(format!(" --{name} {}", quoted(&value?))));
    format!("holdfast util snapshot restore{}", String::from_iter(flags))
}

/// Says how to restore `path`, if it is the folder of an archive or of one cluster in an archive.
pub(crate) fn advice(path: &Path) -> Option<String> {
    let place = path.display();
    has_objects(path, 2).then(|| {
        format!(
            "{place} is the folder of an archive: restore it with `holdfast util snapshot restore \
             --from {place} --data-dir NEW-DIRECTORY`"
        )
    })
}

/// Also looks `depth` levels down, into the numbered folders of clusters and timelines.
fn has_objects(folder: &Path, depth: u32) -> bool {
    let has_own = [BASES, LOGS].into_iter().any(|part| {
        let is_object = |name: String| {
            Name::parse(&format!("{part}/{}", name.trim_end_matches(".age"))).is_some()
        };
        names(&folder.join(part)).any(is_object)
    });
    let mut numbered = names(folder).filter(|name| u64::from_str_radix(name, 16).is_ok());
    has_own || (depth > 0 && numbered.any(|name| has_objects(&folder.join(name), depth - 1)))
}

/// A folder that cannot be read counts as empty.
fn names(folder: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}
