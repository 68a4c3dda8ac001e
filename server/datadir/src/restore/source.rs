//! Opens the source of a restore, and checks what can be checked before its data is copied.
//!
//! Worked example: a directory is named. It has no superblock of Holdfast, but `member/snap/db`. So
//! the source is the data of a stopped etcd.

use std::fs::File;
use std::path::{Path, PathBuf};

use holdfast_core::store::Cause;
use holdfast_etcdfile::database_bytes;
use holdfast_member::restore::check;
use holdfast_settings::go_notation;

use super::stopped::{Stopped, data_dir_of, is_bare_state};
use super::{Order, Source};
#[cfg(feature = "archive")]
use super::{archived::Archived, moment::ArchiveMoment};
use crate::archive_folder;
use crate::datadir::cause::unfit;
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
    pub(super) fn open(order: &Order<'_>) -> Result<OpenSource, Cause> {
        match order.from {
            Source::Path(path) => OpenSource::open_path(path, order.skip_hash_check),
            #[cfg(feature = "archive")]
            Source::Archive { url, keys, target, timeline } => {
                let archived = Archived::open(url, keys)?;
                let moment = ArchiveMoment::find(archived, target, timeline, order)?;
                Ok(OpenSource::Archive(Box::new(moment)))
            }
            #[cfg(not(feature = "archive"))]
            Source::Archive { .. } => Err(unfit("an archive needs the feature `archive`")),
        }
    }

    fn open_path(path: &Path, skip_hash_check: bool) -> Result<OpenSource, Cause> {
        if let Some(stopped) = Stopped::open(path, skip_hash_check)? {
            return Ok(OpenSource::Holdfast(stopped));
        }
        if path.is_dir() {
            let no_data = || {
                let other = format!("{} has no data of etcd or Holdfast", path.display());
                unfit(archive_folder::advice(path).unwrap_or(other))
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
pub fn open_snapshot(path: &Path) -> Result<File, Cause> {
    match Stopped::open(path, is_bare_state(path))? {
        Some(stopped) => stopped.snapshot_file(),
        None if path.is_dir() => Err(unfit(format!(
            "{} has no data of Holdfast: name a snapshot, or etcd's member/snap/db",
            path.display()
        ))),
        None => open_file(path),
    }
}

fn open_file(path: &Path) -> Result<File, Cause> {
    File::open(path).map_err(|error| {
        let text = format!("open {}: {}", path.display(), go_notation::io_error(&error));
        Cause { text, ..error.into() }
    })
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use holdfast_core::store::FaultKind;

    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn a_refused_source_has_the_kind_of_its_origin() {
        let scratch = Scratch::new("kinds");
        scratch.write("folder/garbage", "no snapshot");
        let kind = |name| {
            OpenSource::open_path(&scratch.path().join(name), false).err().map(|why| why.kind)
        };
        assert!(
            matches!(kind("missing"), Some(FaultKind::Disk(error)) if error.kind == ErrorKind::NotFound)
        );
        assert_eq!(kind("folder"), Some(FaultKind::Setting));
        assert_eq!(kind("folder/garbage"), Some(FaultKind::DamagedSource));
    }
}
