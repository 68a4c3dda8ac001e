//! The files in the data folder: their names, their users, and their removal.
//!
//! All of these files but the superblock are *sealed*: written once, then only read, and finally
//! removed. A file's name is a random 64-bit id and a kind: `data/0123456789abcdef.values`. Ids are
//! unique across members, so a file keeps its name when it is sent to another member.
//!
//! Each reader of a file holds its [`DataFile`]. A file that the durable state does not use is
//! removed as soon as no reader holds it.
//!
//! Law: a file counts as unused only when a superblock that does not refer to it is durable.
//!
//! Worked example: a checkpoint replaces `…01.pages` while the file is sent to another member. The
//! file is removed when the transfer ends.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_core::support::rng::Rng;

use crate::disk::{DiskOp, FileName};

/// The folder of the superblock and of every sealed file.
pub(crate) const FOLDER: &str = "data";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Values,
    /// The pages of the key tree.
    Pages,
    /// Changes of the key tree since its pages were written.
    Changes,
    Manifest,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Values, Kind::Pages, Kind::Changes, Kind::Manifest];

    fn suffix(self) -> &'static str {
        match self {
            Kind::Values => "values",
            Kind::Pages => "pages",
            Kind::Changes => "changes",
            Kind::Manifest => "manifest",
        }
    }

    pub(crate) fn file(self, id: u64) -> FileName {
        FileName::new(FOLDER, &format!("{id:016x}.{}", self.suffix()))
    }

    /// The kind of a file. `None` for a foreign name.
    pub(crate) fn of(file: &FileName) -> Option<Kind> {
        Kind::parse(file.name()).map(|(kind, _)| kind)
    }

    /// The files of this kind in a listing of the folder.
    pub(crate) fn among(self, files: &[(FileName, u64)]) -> impl Iterator<Item = DataFile> {
        let wanted = files.iter().filter(move |(name, _)| Kind::of(name) == Some(self));
        wanted.map(|(name, len)| DataFile { name: name.clone(), len: *len })
    }

    /// Parses a file name without its folder into kind and id. `None` for a foreign name.
    pub(crate) fn parse(name: &str) -> Option<(Kind, u64)> {
        let (id, suffix) = name.split_once('.')?;
        let kind = Kind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
        let id = u64::from_str_radix(id, 16).ok()?;
        (kind.file(id).name() == name).then_some((kind, id))
    }
}

/// A complete, immutable file. Each reader holds a reference to this, which keeps the file on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataFile {
    pub(crate) name: FileName,
    pub(crate) len: u64,
}

impl DataFile {
    pub(crate) fn new(kind: Kind, id: u64, len: u64) -> DataFile {
        DataFile { name: kind.file(id), len }
    }

    pub(crate) fn id(&self) -> Option<u64> {
        Kind::parse(self.name.name()).map(|(_, id)| id)
    }
}

/// Chooses names for new files, and removes unused files.
#[derive(Debug)]
pub(crate) struct DataFiles {
    rng: Rng,
    taken: BTreeSet<u64>,
    released: Vec<Arc<DataFile>>,
}

impl DataFiles {
    /// New ids are drawn from `rng`, and are never in `taken`.
    pub(crate) fn new(rng: Rng, taken: BTreeSet<u64>) -> DataFiles {
        DataFiles { rng, taken, released: Vec::new() }
    }

    /// A new id that no file here has.
    pub(crate) fn fresh_id(&mut self) -> u64 {
        loop {
            let id = self.rng.next();
            if self.taken.insert(id) {
                return id;
            }
        }
    }

    /// Marks a file as used by the durable state, even if it was marked as unused before.
    pub(crate) fn take(&mut self, file: &DataFile) {
        self.taken.extend(file.id());
        self.released.retain(|doomed| **doomed != *file);
    }

    /// The files that the durable state no longer uses, but that readers may still hold.
    pub(crate) fn released(&self) -> &[Arc<DataFile>] {
        &self.released
    }

    /// Marks a file as unused by the durable state.
    pub(crate) fn release(&mut self, file: Arc<DataFile>) {
        self.released.push(file);
    }

    /// Returns the operations that remove the released files that no reader holds.
    pub(crate) fn sweep(&mut self) -> Vec<DiskOp> {
        let (free, held): (Vec<_>, Vec<_>) =
            self.released.drain(..).partition(|file| Arc::strong_count(file) == 1);
        self.released = held;
        free.into_iter()
            .map(|file| {
                if let Some(id) = file.id() {
                    self.taken.remove(&id);
                }
                DiskOp::Remove { file: file.name.clone() }
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_are_recognised() {
        let name = Kind::Pages.file(0xabc);
        assert_eq!(&*name.0, "data/0000000000000abc.pages");
        assert_eq!(Kind::parse(name.name()), Some((Kind::Pages, 0xabc)));
        for name in [
            "",
            ".",
            "superblock",
            "abc.pages",
            "0000000000000ABC.pages",
            "+000000000000abc.pages",
            "0000000000000abc.page",
            "../0000000000000abc.pages",
            "0000000000000abc.pages.x",
            "00000000000000abc.pages",
        ] {
            assert_eq!(Kind::parse(name), None, "{name}");
        }
    }

    #[test]
    fn an_unused_file_is_removed_only_after_its_last_reader() {
        let mut files = DataFiles::new(Rng::new(1), BTreeSet::new());
        let file = Arc::new(DataFile::new(Kind::Values, 7, 0));
        let reader = file.clone();
        files.release(file);
        assert!(files.sweep().is_empty());
        drop(reader);
        assert_eq!((files.sweep().len(), files.sweep().len()), (1, 0));
    }
}
