//! The faults in which a member goes back to a copy of its disk: an older copy, a copy that was made
//! while it wrote, and a backup that is unpacked over its files.
//!
//! Each copy lacks entries that the member has acknowledged since. `docs/TROUBLESHOOTING.md` promises
//! to survive that only if the leader reaches the member before it votes. So these faults hit only one
//! follower, in episodes in which the leader stays and the members do not change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio::time::sleep;

use super::{Injector, members};
use crate::faults::kinds::Fault;
use crate::faults::programs::output;
use crate::harness::{at, remove};

/// A program that copies folders file by file.
#[derive(Clone, Copy)]
struct Tool {
    name: &'static str,
    /// Copies the folders `$@` into the folder `$0`.
    script: &'static str,
    /// Its exit code if files change or vanish meanwhile.
    code_for_changes: i32,
}

/// `cp` overwrites existing files in place.
const CP: Tool = Tool { name: "cp", script: r#"cp -a "$@" "$0""#, code_for_changes: 1 };

/// `tar` replaces existing files by new ones.
const TAR: Tool = Tool {
    name: "tar",
    script: r#"tar -cf - "$@" | tar -xf - -C "$0""#,
    // The exit code of a pipe is that of the `tar` that unpacks.
    code_for_changes: 0,
};

/// `rsync` is throttled, so that many writes happen between the copies of two files.
const RSYNC: Tool = Tool {
    name: "rsync",
    script: r#"rsync -a --ignore-times --bwlimit=30m "$@" "$0""#,
    code_for_changes: 24,
};

impl Injector<'_> {
    /// Copies the disk of a follower, lets the follower go on, and then puts the copy back.
    pub(super) async fn roll_back(
        &mut self,
        fault: Fault,
        victim: usize,
    ) -> Result<Option<String>, String> {
        let victim = (victim + usize::from(victim == self.leader)) % self.testbed.plan.members;
        let layout = &self.testbed.cluster.layout;
        let (round, copy) = (layout.dir.clone(), layout.data_dir(victim).with_extension("copy"));
        let tool = if fault == Fault::OlderCopy { CP } else { self.choose_tool() };
        let is_running = fault == Fault::RunningCopy;
        if !is_running {
            self.kill(&[victim])?;
            // Creates the log's link before the copy: `cp` could not later restore a folder over a link.
            self.testbed.link_log(victim)?;
        }
        remove(&copy)?;
        fs::create_dir(&copy).map_err(at(&copy))?;
        let folders = self.testbed.folders(victim);
        let names = Vec::from_iter(folders.iter().flat_map(|is| is.file_name()).map(PathBuf::from));
        tool.copy(&round, &copy, &names, is_running)?;
        self.testbed.start(victim)?;
        self.wait_for_service().await?;
        sleep(Duration::from_millis(500)).await;
        if self.find_leader().await.is_none_or(|leader| leader == victim) {
            return Ok(None);
        }
        self.kill(&[victim])?;
        if fault == Fault::UnpackedBackup {
            tool.copy(&copy, &round, &names, false)?;
        } else {
            self.wipe(victim)?;
            let put_back = |name| fs::rename(copy.join(name), round.join(name));
            names.iter().try_for_each(put_back).map_err(at(&copy))?;
        }
        if is_running {
            // Counts as damage, because the copy lacks files that the member created after the
            // tool's listing.
            self.damaged = Some(victim);
        }
        let (name, tool) = (members(&[victim]), tool.name);
        Ok(Some(match fault {
            Fault::RunningCopy => format!("{name} gets a copy that {tool} has made while it ran"),
            Fault::UnpackedBackup => format!("{tool} unpacks a backup over the files of {name}"),
            _ => format!("{name} gets an older copy of its data directory"),
        }))
    }

    fn choose_tool(&mut self) -> Tool {
        let has_rsync = output(Command::new("rsync").arg("--version")).is_ok();
        [CP, TAR, RSYNC][self.dice.below(2 + u64::from(has_rsync)) as usize]
    }
}

impl Tool {
    fn copy(
        self,
        from: &Path,
        to: &Path,
        names: &[PathBuf],
        may_change: bool,
    ) -> Result<(), String> {
        let allowed = if may_change { self.code_for_changes } else { 0 };
        let script = format!("{} || [ $? = {allowed} ]", self.script);
        output(Command::new("sh").args(["-c", &script]).arg(to).args(names).current_dir(from))
            .map(drop)
    }
}
