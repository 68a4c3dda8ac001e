//! Writes the superblock again after each start.
//!
//! A killed process may have left a superblock that is only in the system's cache. A power cut
//! could then still bring back the state before it. So opening a folder writes the chosen
//! superblock again, before it removes any file of the older state, and before the older superblock
//! is overwritten. A full disk may refuse that write. Then the member starts nevertheless: the
//! files of both states stay, no other superblock is written, and the write is repeated until there
//! is room.
//!
//! Worked example: the disk is full, and the superblocks 7 and 8 are both complete. 8 is used, the
//! files of 7 stay, and no checkpoint begins. A second later there is room: 8 is written, and then
//! the files of 7 are removed.

use std::io;
use std::sync::Arc;

use holdfast_core::store::Fault;

use crate::data_files::DataFile;
use crate::disk::{Disk, DiskOp, FileName, NoRoom, read_bytes};
use crate::state_files::load::OPENING;
use crate::state_files::manifest::MANIFEST_BYTES_MAX;
use crate::state_files::superblock::{Pair, Superblock};

/// Writes the superblock again. If the disk is full, returns the write for a later retry.
pub(super) fn confirm(
    disk: &dyn Disk,
    superblock: &Superblock,
    pair: Pair,
) -> Result<Option<DiskOp>, Fault> {
    let file = Superblock::file();
    match disk.perform(superblock.write(file.clone(), pair)).map_err(NoRoom::take) {
        Ok(_) => Ok(None),
        Err(Ok(refused)) => Ok(Some(refused.into_order())),
        Err(Err(error)) => Err(Fault::disk(OPENING, file.to_string(), error)),
    }
}

/// The files of the state that the superblock in `pair` refers to. Empty if the state's manifest is
/// gone: that state was given up, and cannot come back.
pub(super) fn files_of(disk: &dyn Disk, pair: Pair) -> Vec<Arc<DataFile>> {
    let read =
        |file: &FileName, len: u64| read_bytes(disk, file, 0, len.min(MANIFEST_BYTES_MAX) as usize);
    let files = Superblock::read_pair(disk, pair).and_then(|older| older.files(read).ok());
    files.unwrap_or_default().into_iter().map(Arc::new).collect()
}

/// The files that a copy of the superblock refers to, with their lengths. All of them must be
/// durable before the copy is written; the disks of some tests check that. `read` reads a whole
/// file of a given length.
///
/// # Errors
/// If `copy` is no superblock, or the file that it refers to is no manifest.
pub fn files_behind(
    copy: &[u8],
    read: impl FnOnce(&FileName, u64) -> io::Result<Vec<u8>>,
) -> Result<Vec<(FileName, u64)>, String> {
    let files = Superblock::decode(copy).map_err(|cause| cause.text)?.files(read)?;
    Ok(files.into_iter().map(|file| (file.name, file.len)).collect())
}
