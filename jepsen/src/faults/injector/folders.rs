//! An operator's mistakes with folders: `member` is swapped or moved away under a running process, or
//! a volume is mounted after the start.
//!
//! Laws for Holdfast, in addition to those of the checkers:
//! 1. A member whose folder is no longer at its path stops acknowledging writes, and does not exit.
//! 2. It changes nothing at that path.
//! 3. It serves again without a restart when its folder is back.
//! 4. After a late mount, it needs a restart only if it has made a log below the mount point.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::{Injector, members};
use crate::faults::kinds::Fault;
use crate::faults::programs::output;
use crate::harness::{Side, at};

/// A mistake that lasts until the end of its episode.
pub(super) enum Mistake {
    /// The folder `member` was moved aside. `found` lists the files now at its original path.
    Aside { victim: usize, found: String, is_swapped: bool },
    /// The volume is mounted over the folder `hidden`.
    Mounted { victim: usize, hidden: File },
}

impl Mistake {
    /// The member that must not start, because its path does not lead to its data.
    pub(crate) fn barred(&self) -> Option<usize> {
        match self {
            Mistake::Aside { victim, .. } => Some(*victim),
            Mistake::Mounted { .. } => None,
        }
    }
}

impl Injector<'_> {
    /// Moves the folder `member` of a running process aside. For a swap, a copy takes its place.
    pub(super) async fn move_folder(
        &mut self,
        fault: Fault,
        victim: usize,
    ) -> Result<Option<String>, String> {
        // Skips a member that is still starting, because it would adopt the substitute folder as its own.
        if !self.answers_status(victim).await {
            return Ok(None);
        }
        let (folder, is_swapped) = (self.folder(victim), fault == Fault::SwappedFolder);
        let copy = folder.with_extension("copy");
        if is_swapped {
            // Ignores errors: `cp` fails for files that the member removes meanwhile, but no member
            // uses the copy.
            drop(output(Command::new("cp").arg("-a").arg(&folder).arg(&copy)));
        }
        rename(&folder, &folder.with_extension("aside"))?;
        if is_swapped {
            rename(&copy, &folder)?;
        }
        self.mistake = Some(Mistake::Aside { victim, found: listing(&folder), is_swapped });
        if self.testbed.programs.present.side == Side::Holdfast {
            self.wait_for_refusal(victim).await?;
        }
        let what = if is_swapped { "swapped for a copy" } else { "moved away" };
        Ok(Some(format!("the folder of the running {} is {what}", members(&[victim]))))
    }

    /// Starts a member without its volume, and mounts the volume after a random time. The member
    /// may have been replaced by then.
    pub(super) async fn mount_late(&mut self, victim: usize) -> Result<String, String> {
        let data = self.testbed.cluster.layout.data_dir(victim);
        let volume = data.with_extension("volume");
        self.kill(&[victim])?;
        rename(&data, &volume)?;
        let hidden = fs::create_dir(&data).and_then(|()| File::open(&data)).map_err(at(&data))?;
        self.testbed.start(victim)?;
        let delay = self.dice.within(Duration::from_secs(4));
        tokio::time::sleep(delay).await;
        output(Command::new("mount").arg("--bind").arg(&volume).arg(&data))?;
        self.mistake = Some(Mistake::Mounted { victim, hidden });
        Ok(format!("the volume of {} is mounted {delay:.1?} after its start", members(&[victim])))
    }

    /// Corrects the mistake, as an operator would.
    pub(super) fn correct_mistake(&mut self) -> Result<(), String> {
        match self.mistake.take() {
            Some(Mistake::Aside { victim, found, is_swapped }) => {
                let folder = self.folder(victim);
                if listing(&folder) != found {
                    let (name, path) = (members(&[victim]), folder.display());
                    return Err(format!("{name} has written to {path}, which was not its folder"));
                }
                if is_swapped {
                    // The restart shows that the folder that was moved aside is intact.
                    self.kill(&[victim])?;
                    fs::remove_dir_all(&folder).map_err(at(&folder))?;
                }
                rename(&folder.with_extension("aside"), &folder)?;
            }
            Some(Mistake::Mounted { victim, hidden }) => {
                if Path::new(&format!("/proc/self/fd/{}/member/wal", hidden.as_raw_fd())).exists() {
                    self.kill(&[victim])?;
                }
                self.mistake = Some(Mistake::Mounted { victim, hidden });
            }
            None => {}
        }
        Ok(())
    }

    /// Unmounts a late-mounted volume, and moves its folder to the mount point, so that later faults can
    /// remove it. Returns whether there was such a volume. Its member is down afterwards.
    pub(super) fn unmount(&mut self) -> Result<bool, String> {
        let Some(Mistake::Mounted { victim, .. }) = self.mistake.take() else { return Ok(false) };
        let data = self.testbed.cluster.layout.data_dir(victim);
        self.kill(&[victim])?;
        output(Command::new("umount").arg("--lazy").arg(&data))?;
        self.wipe(victim)?;
        rename(&data.with_extension("volume"), &data).map(|()| true)
    }

    fn folder(&self, victim: usize) -> PathBuf {
        self.testbed.cluster.layout.member_dir(victim)
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), String> {
    fs::rename(from, to).map_err(at(from))
}

/// A line for the path and for each name below it, with the length and the time of the last change.
fn listing(path: &Path) -> String {
    let Ok(meta) = fs::symlink_metadata(path) else { return String::new() };
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut below = Vec::from_iter(entries.map(|entry| listing(&entry.path())));
    below.sort();
    format!("{} {} {:?}\n{}", path.display(), meta.len(), meta.modified().ok(), below.concat())
}
