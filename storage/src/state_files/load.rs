//! Reads the files of a state from the disk, and checks that they are intact and belong together.
//!
//! The engine loads its own state this way when it is opened, and the snapshots that other members
//! send. All functions block.
//!
//! Left out: the blocks of value files. They are verified when they are read.
//!
//! Worked example: a manifest says that its page file has the checksum 7. [`load_tree`] reads the
//! file to its end, and refuses the tree if the checksum is 8.

use std::ops::ControlFlow;
use std::sync::Arc;

use holdfast_core::store::{Fault, FaultKind};

use crate::data_files::{DataFile, Kind};
use crate::disk::{BLOCK, Disk, FileName, read_bytes, unreadable};
use crate::state_files::changes;
use crate::state_files::manifest::{FileRef, IndexFiles, MANIFEST_BYTES_MAX, Manifest};
use crate::tree::{Tree, TreeLoader, row};
use crate::values::sealed::Sealed;

/// The beginning of the error message when a member cannot use its data.
pub(crate) const OPENING: &str = "cannot open the data of this member";

/// Reads a manifest. Also returns the reference that a superblock must have to name it.
pub(crate) fn load_manifest(
    disk: &dyn Disk,
    file: &DataFile,
) -> Result<(Manifest, FileRef), Fault> {
    let DataFile { ref name, len } = *file;
    if len > MANIFEST_BYTES_MAX {
        return Err(damaged(name, format!("a manifest of {len} bytes is not ours")));
    }
    let bytes = read_bytes(disk, name, 0, len as usize).map_err(|error| unread(name, &error))?;
    let (manifest, crc) =
        Manifest::decode(&bytes).map_err(|cause| cause.at(OPENING, name.to_string()))?;
    let reference = FileRef { id: manifest.id, len, crc };
    Ok((manifest, reference))
}

/// Those of the `files` that are intact manifests, and have the id that their names say.
pub(crate) fn intact_manifests(
    disk: &dyn Disk,
    files: impl Iterator<Item = DataFile>,
) -> impl Iterator<Item = (Manifest, FileRef)> {
    files.filter_map(move |file| {
        load_manifest(disk, &file).ok().filter(|(manifest, _)| Some(manifest.id) == file.id())
    })
}

pub(crate) fn load_tree(
    disk: &dyn Disk,
    files: &IndexFiles,
    piece_bytes: usize,
) -> Result<Tree, Fault> {
    let mut loader = IndexLoader::new(files, piece_bytes)?;
    loop {
        if let Some(tree) = loader.step(disk)? {
            return Ok(tree);
        }
    }
}

/// Loads a key tree in steps. Verifies the checksum of each file, and that this program can decode
/// every row.
pub(crate) struct IndexLoader {
    files: IndexFiles,
    piece_bytes: usize,
    bytes: Vec<u8>,
    /// `None` after the last step.
    stage: Option<Stage>,
}

enum Stage {
    /// Reading the page file from this offset on, with the checksum of the bytes before.
    Pages(TreeLoader, u64, crc32fast::Hasher),
    /// Checking the rows from this key on.
    Rows(Tree, Vec<u8>),
    /// Applying the change file with this number.
    Changes(Tree, usize),
}

impl IndexLoader {
    /// A step will read `piece_bytes` of pages, or one change file.
    pub(crate) fn new(files: &IndexFiles, piece_bytes: usize) -> Result<IndexLoader, Fault> {
        let pages = TreeLoader::new(files.root, &Kind::Pages.file(files.pages.id).to_string())?;
        let stage = Some(Stage::Pages(pages, 0, crc32fast::Hasher::new()));
        Ok(IndexLoader { files: files.clone(), piece_bytes, bytes: Vec::new(), stage })
    }

    /// Does the next step. Returns the tree after the last one. Do not call it again then, or after
    /// a fault.
    pub(crate) fn step(&mut self, disk: &dyn Disk) -> Result<Option<Tree>, Fault> {
        self.stage = Some(match self.stage.take().expect("the last step was not the end") {
            Stage::Pages(pages, offset, crc) => self.read_pages(disk, pages, offset, crc)?,
            Stage::Rows(tree, from) => match self.check_rows(&tree, &from)? {
                Some(next) => Stage::Rows(tree, next),
                None => Stage::Changes(tree, 0),
            },
            Stage::Changes(mut tree, number) => {
                let Some(file) = self.files.changes.get(number) else { return Ok(Some(tree)) };
                self.apply(disk, *file, &mut tree)?;
                Stage::Changes(tree, number + 1)
            }
        });
        Ok(None)
    }

    fn read_pages(
        &mut self,
        disk: &dyn Disk,
        mut pages: TreeLoader,
        offset: u64,
        mut crc: crc32fast::Hasher,
    ) -> Result<Stage, Fault> {
        let len = (self.files.pages.len - offset).min(self.piece_bytes as u64) as usize;
        if len < BLOCK {
            let tree = pages.into_tree()?;
            return match crc.finalize() == self.files.pages.crc {
                true => Ok(Stage::Rows(tree, Vec::new())),
                false => Err(self.damaged_pages("the checksum of the pages does not match")),
            };
        }
        self.bytes.resize(len / BLOCK * BLOCK, 0);
        let file = Kind::Pages.file(self.files.pages.id);
        disk.read(&file, offset, &mut self.bytes).map_err(|error| unread(&file, &error))?;
        crc.update(&self.bytes);
        for page in self.bytes.as_chunks_mut().0 {
            if !pages.is_complete() {
                pages.push(page)?;
            }
        }
        Ok(Stage::Pages(pages, offset + self.bytes.len() as u64, crc))
    }

    /// Checks some rows. Returns the key of the next one, if there is one.
    fn check_rows(&self, tree: &Tree, from: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let (mut bytes, mut next, mut is_valid) = (0, None, true);
        tree.scan(from, None, &mut |key, value| {
            if bytes >= self.piece_bytes {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            (bytes, is_valid) = (bytes + key.len() + value.len(), row::is_valid(key, value));
            if is_valid { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        match is_valid {
            true => Ok(next),
            false => {
                Err(Fault { kind: FaultKind::NewerFormat, ..self.damaged_pages(row::UNKNOWN) })
            }
        }
    }

    fn apply(&mut self, disk: &dyn Disk, file: FileRef, tree: &mut Tree) -> Result<(), Fault> {
        let name = Kind::Changes.file(file.id);

        if file.len > changes::FILE_BYTES_MAX {
            return Err(damaged(&name, format!("a change file of {} bytes is not ours", file.len)));
        }
        self.bytes.resize(file.len as usize, 0);
        disk.read(&name, 0, &mut self.bytes).map_err(|error| unread(&name, &error))?;
        if crc32fast::hash(&self.bytes) != file.crc {
            return Err(damaged(&name, "the checksum of the changes does not match"));
        }
        changes::apply(&self.bytes, tree).map_err(|cause| cause.at(OPENING, name.to_string()))
    }

    fn damaged_pages(&self, cause: impl std::fmt::Display) -> Fault {
        damaged(&Kind::Pages.file(self.files.pages.id), cause)
    }
}

/// The fault for a file of a state whose content is wrong.
pub(crate) fn damaged(file: &FileName, cause: impl std::fmt::Display) -> Fault {
    Fault::of(FaultKind::DamagedState, OPENING, file.to_string(), cause)
}

fn unread(file: &FileName, error: &std::io::Error) -> Fault {
    unreadable(error, FaultKind::DamagedState).at(OPENING, file.to_string())
}

/// Opens a value file of a manifest. `before` is the value file before it.
pub(crate) fn open_value_file(
    disk: &dyn Disk,
    reference: FileRef,
    file: Arc<DataFile>,
    before: Option<&Sealed>,
) -> Result<Sealed, Fault> {
    let damaged = |cause| damaged(&Kind::Values.file(reference.id), cause);
    let value_file = Sealed::open(disk, file)?;
    if FileRef::of(&value_file) != reference {
        return Err(damaged("it is another segment than the manifest names"));
    }
    match before.is_some_and(|before| before.last() >= value_file.first()) {
        true => Err(damaged("its revisions overlap those of the segment before it")),
        false => Ok(value_file),
    }
}
