//! Limits the CPU time of a process with a control group, of version 1 or 2.
//!
//! Worked example: 50 millicores are 5 ms in each period of 100 ms, as under Kubernetes.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// A control group. Drop it after its process has ended.
pub(super) struct Quota(PathBuf);

impl Quota {
    /// Moves a process into a new child of `parent`, which has no limit yet.
    pub(super) fn new(parent: &Path, pid: u32) -> io::Result<Quota> {
        let group = Quota(parent.join(format!("sweep-{pid}")));
        fs::create_dir(&group.0)?;
        fs::write(group.0.join("cgroup.procs"), pid.to_string()).map(|()| group)
    }

    pub(super) fn set(&self, millicores: u32) -> io::Result<()> {
        // The kernel refuses a quota below 1 ms, so smaller shares need a longer period.
        let quota = (millicores * 100).max(1_000);
        let period = quota * 1_000 / millicores;
        if self.0.join("cpu.max").exists() {
            return fs::write(self.0.join("cpu.max"), format!("{quota} {period}"));
        }
        fs::write(self.0.join("cpu.cfs_period_us"), period.to_string())?;
        fs::write(self.0.join("cpu.cfs_quota_us"), quota.to_string())
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        drop(fs::remove_dir(&self.0));
    }
}
