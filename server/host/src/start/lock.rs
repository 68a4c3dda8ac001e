//! `--memory-mlock`: keeps the pages that this process has touched in memory.
//!
//! Law: the limit of locked memory must be unlimited. Otherwise a later allocation would fail, and
//! end the process.

use holdfast_core::store::{Fault, FaultKind};
use rustix::io::Errno;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Locks all current and future pages of this process in memory.
pub(super) fn lock() -> Result<(), Fault> {
    let unlimited = Rlimit { current: None, maximum: None };
    let locked = match getrlimit(Resource::Memlock).current {
        None => Ok(()),
        Some(_) => setrlimit(Resource::Memlock, unlimited),
    };
    // `ONFAULT` locks pages when they are first used: reserved pages take no memory.
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    locked.and_then(|()| mlockall(flags)).map_err(refused)
}

fn refused(error: Errno) -> Fault {
    let cause = format!(
        "{error}: let this process lock memory (LimitMEMLOCK=infinity in a unit of systemd, ulimit -l unlimited), or \
         leave --memory-mlock out"
    );
    Fault::of(FaultKind::Setting, "cannot lock the memory", "--memory-mlock", cause)
}
