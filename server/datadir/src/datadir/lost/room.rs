//! Makes room for a new copy of the data beside the former files of a member.
//!
//! Laws:
//!  1. Only files of the log are removed, and only if a salvage gets the same state without them.
//!  2. Nothing is removed if the copy fits anyway, or does not fit even then.
//!
//! Worked example: the state has 300 MiB, the log 400 MiB, and 220 MiB are free. All files of the
//! checkpoint pass their checksums, so the segments before its last entry are removed.

use std::sync::Arc;

use holdfast_core::store::{Fault, View};
use holdfast_member::restore::engine_options;
use holdfast_storage::disk::{Disk, DiskOp};
use holdfast_storage::engine::{Engine, EngineIdentity, Inspection};
use holdfast_storage::wal::LogInspection;

/// Removes unneeded log files from a disk whose data is given up. Returns the freed bytes.
pub(in crate::datadir) fn make_room(disk: &Arc<dyn Disk>) -> Result<u64, Fault> {
    let failed =
        |error| Fault::disk("cannot make room for a new copy of the data", "member", error);
    let bytes_in =
        |folder| disk.list(folder).map(|files| files.iter().map(|one| one.1).sum::<u64>());
    let (state, log) = (bytes_in("data").map_err(failed)?, bytes_in("wal").map_err(failed)?);
    let space = disk.space().map_err(failed)?;
    if space.total == 0 || disk.is_log_apart() || state + log <= space.free {
        return Ok(0);
    }
    let owner = LogInspection::owner(&**disk);
    let owner = owner.map(|(cluster, member)| EngineIdentity { cluster, member });
    if Engine::identity(&**disk).is_ok_and(|identity| Some(identity) != owner) {
        return Ok(0);
    }
    let checkpoint = Inspection::new(disk.clone(), &engine_options())?;
    if !checkpoint.is_whole() {
        return Ok(0);
    }
    let files = LogInspection::included_in(&**disk, checkpoint.mark().applied)?;
    let freed = files.iter().map(|(_, bytes)| bytes).sum();
    if state > space.free + freed {
        return Ok(0);
    }
    for (file, _) in files {
        disk.perform(DiskOp::Remove { file }).map_err(failed)?;
    }
    Ok(freed)
}
