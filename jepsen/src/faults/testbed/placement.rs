//! Where the files of a member lie: the flags and links for its log, and the folders that make up
//! its disk.
//!
//! Worked example: with `wal-dir-outside`, the member m1 has the folders `m1` and `m1.wal`. A fault
//! that copies or removes its disk takes both.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::Testbed;
use crate::faults::kinds::Placement;
use crate::harness;

impl Testbed<'_> {
    /// The existing folders of a member. They are all inside the round's folder.
    pub(crate) fn folders(&self, at: usize) -> Vec<PathBuf> {
        let folders = [self.cluster.layout.data_dir(at), self.outer_folder(at)];
        folders.into_iter().filter(|folder| folder.exists()).collect()
    }

    /// A path that leads to the log of a member.
    pub(crate) fn log_folder(&self, at: usize) -> PathBuf {
        self.wal_dir(at).unwrap_or_else(|| self.cluster.layout.member_dir(at).join("wal"))
    }

    /// Moves a stopped member's log out of its data directory, and leaves a link. Does so only once
    /// for each data directory, and only if the plan asks for a link.
    pub(crate) fn link_log(&self, at: usize) -> Result<(), String> {
        let (log, outer) = (self.log_folder(at), self.outer_folder(at));
        let target = match self.plan.placements[at] {
            Placement::AbsoluteLink => outer.clone(),
            Placement::RelativeLink => {
                Path::new("../..").join(outer.file_name().unwrap_or_default())
            }
            Placement::Plain | Placement::WalDirInside | Placement::WalDirOutside => return Ok(()),
        };
        if !log.exists() || outer.exists() {
            return Ok(());
        }
        fs::rename(&log, &outer).and_then(|()| symlink(target, &log)).map_err(harness::at(&log))
    }

    /// The value of `--wal-dir`.
    pub(super) fn wal_dir(&self, at: usize) -> Option<PathBuf> {
        match self.plan.placements[at] {
            Placement::WalDirInside => Some(self.cluster.layout.data_dir(at).join("log")),
            Placement::WalDirOutside => Some(self.outer_folder(at)),
            Placement::Plain | Placement::AbsoluteLink | Placement::RelativeLink => None,
        }
    }

    fn outer_folder(&self, at: usize) -> PathBuf {
        self.cluster.layout.data_dir(at).with_extension("wal")
    }
}
