//! Opens the source of a restore, and checks what can be checked before its data is copied.
//!
//! Worked example: a directory is named. It has no superblock of Holdfast, but `member/snap/db`. So
//! the source is the data of a stopped etcd.

use std::fs::File;
use std::path::{Path, PathBuf};

use holdfast_etcdfile::database_bytes;
use holdfast_member::restore::check;
use holdfast_settings::go_notation;

use super::stopped::{Stopped, data_dir_of, is_bare_state};
use super::{Order, Source};
#[cfg(feature = "archive")]
use super::{archived::Archived, moment::ArchiveMoment};
use crate::archive_folder;
use crate::datadir::etcd_dir::EtcdDir;

/// A snapshot up to this size has its checksum verified first. A larger one is verified during its import.
const CHECKED_FIRST_BYTES: u64 = 8 << 20;

pub(super) enum OpenSource {
    /// A snapshot, with its path if its checksum must still be verified.
    Snapshot(File, Option<PathBuf>),
    /// The data of a stopped etcd, with the entries that its database may lack.
    Etcd(Box<EtcdDir>),
    Holdfast(Stopped),
    #[cfg(feature = "archive")]
    Archive(Box<ArchiveMoment>),
}

impl OpenSource {
    pub(super) fn open(order: &Order<'_>) -> Result<OpenSource, String> {
        match order.from {
            Source::Path(path) => OpenSource::open_path(path, order.skip_hash_check),
            #[cfg(feature = "archive")]
            Source::Archive { url, keys, target, timeline } => {
                let archived = Archived::open(url, keys)?;
                let moment = ArchiveMoment::find(archived, target, timeline, order)?;
                Ok(OpenSource::Archive(Box::new(moment)))
            }
            #[cfg(not(feature = "archive"))]
            Source::Archive { .. } => Err("an archive needs the feature `archive`".to_owned()),
        }
    }

    fn open_path(path: &Path, skip_hash_check: bool) -> Result<OpenSource, String> {
        if let Some(stopped) = Stopped::open(path, skip_hash_check)? {
            return Ok(OpenSource::Holdfast(stopped));
        }
        if path.is_dir() {
            let no_data = || {
                let other = format!("{} has no data of etcd or Holdfast", path.display());
                archive_folder::advice(path).unwrap_or(other)
            };
            let etcd = EtcdDir::open(data_dir_of(path).unwrap_or(path), None)?;
            return Ok(OpenSource::Etcd(Box::new(etcd.ok_or_else(no_data)?)));
        }
        let file = open_file(path)?;
        let bytes = file.metadata().map_or(0, |file| file.len());
        let is_checked_later = bytes > CHECKED_FIRST_BYTES && database_bytes(bytes) < bytes;
        let unchecked = (!skip_hash_check).then(|| path.to_owned());
        if is_checked_later {
            return Ok(OpenSource::Snapshot(file, unchecked));
        }
        unchecked.map_or(Ok(()), |path| check(&file, &path))?;
        Ok(OpenSource::Snapshot(file, None))
    }
}

/// Opens a snapshot, or makes a temporary one from the directory of a stopped Holdfast.
pub fn open_snapshot(path: &Path) -> Result<File, String> {
    match Stopped::open(path, is_bare_state(path))? {
        Some(stopped) => stopped.snapshot_file(),
        None if path.is_dir() => Err(format!(
            "{} has no data of Holdfast: name a snapshot, or etcd's member/snap/db",
            path.display()
        )),
        None => open_file(path),
    }
}

fn open_file(path: &Path) -> Result<File, String> {
    let refused = |error| format!("open {}: {}", path.display(), go_notation::io_error(&error));
    File::open(path).map_err(refused)
}
