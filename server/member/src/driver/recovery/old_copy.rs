//! The file that marks a data directory as an outdated copy of a sole voter's directory.
//!
//! Without the mark, the member would serve clients after each start until a peer contacts it.
//!
//! Law: the existence of the file is the mark, so that a full disk does not prevent it. The text in
//! the file only repeats the reason.
//!
//! Worked example: n1 halts because n2 has a later list of members, and writes `data/old-copy`.
//! Each further start ends with the same message, until one has `--force-new-cluster`.

use std::io;

use holdfast_core::node;
use holdfast_core::store::Fault;
use holdfast_storage::disk::{BLOCK, Buffer, Disk, DiskOp, FileName};

fn file() -> FileName {
    FileName::new("data", "old-copy")
}

/// Writes the mark if the member halts as an old copy. Returns the fault to report.
pub(crate) fn mark(disk: &dyn Disk, mut fault: Fault) -> Fault {
    if !node::is_old_copy(&fault) {
        return fault;
    }
    match disk.perform(DiskOp::Create { file: file(), len: 0 }) {
        Ok(_) => {
            let mut text = Buffer::from_slice(fault.cause.as_bytes());
            text.pad_to(BLOCK);
            drop(disk.perform(DiskOp::Write { file: file(), parts: vec![(0, text)], sync: true }));
        }
        Err(error) => {
            fault.cause += &format!(". Do not start it as it is: cannot write {}: {error}", file());
        }
    }
    fault
}

/// Removes the mark, if there is one. A marked member runs only if it was forced, and applies no
/// entry before the forced start is durable. So call this after an entry was applied.
pub(crate) fn lift(disk: &dyn Disk) -> io::Result<()> {
    if is_marked(disk)? {
        disk.perform(DiskOp::Remove { file: file() })?;
    }
    Ok(())
}

pub(super) fn is_marked(disk: &dyn Disk) -> io::Result<bool> {
    let file = file();
    Ok(disk.list(file.folder())?.iter().any(|(name, _)| *name == file))
}

/// Refuses a disk that has the mark among the `files` of its data, unless the start is forced.
pub(super) fn refuse(
    disk: &dyn Disk,
    files: &[(FileName, u64)],
    is_forced: bool,
) -> Result<(), Fault> {
    let file = file();
    if files.iter().all(|(name, _)| *name != file) || is_forced {
        return Ok(());
    }
    let mut text = vec![0; BLOCK];
    drop(disk.read(&file, 0, &mut text));
    let cause = match String::from_utf8_lossy(&text).trim_end_matches('\0') {
        "" => "an earlier start has found a peer with a later list of members".into(),
        text => format!("an earlier start has found: {text}"),
    };
    Err(node::old_copy(file.to_string(), cause))
}
