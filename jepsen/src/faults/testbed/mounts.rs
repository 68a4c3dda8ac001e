//! Gives a round a mount namespace. So the machine never sees the round's mounts, and the kernel
//! removes them even if the test is killed.

use std::path::Path;
use std::process::Command;

use super::{kernel, on_own_thread};
use crate::faults::programs::output;

/// Moves the calling thread into a new namespace for good.
pub(crate) fn enter() -> Result<(), String> {
    kernel::enter_new_mounts().map_err(|cause| format!("a new mount namespace: {cause}"))?;
    output(Command::new("mount").args(["--make-rprivate", "/"])).map(drop)
}

/// Checks that this machine allows a mount over `folder`.
pub(in crate::faults) fn probe(folder: &Path) -> Result<(), String> {
    let mount = || output(Command::new("mount").arg("--bind").args([folder, folder])).map(drop);
    let mounted = on_own_thread(|| enter().and_then(|()| mount()));
    mounted.map_err(|cause| format!("mounts need root and `mount`: {cause}"))
}
