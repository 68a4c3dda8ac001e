//! Tells when an operator has finished changing a data directory.
//!
//! A start that reads a half-copied member would conclude that the member has lost its identity. A start
//! that recreates `member` right after it was moved away would block the folder that replaces it.
//!
//! Worked example: `cp -a` brings the superblock, and the log during the next minute. The start
//! begins again two seconds after the last file has stopped growing.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::layout::Layout;

/// The files must stay the same for this long.
const QUIET: Duration = Duration::from_secs(2);

/// How long to wait for a missing folder. The wait is limited, because a new volume stays empty.
const ABSENT: Duration = Duration::from_secs(10);

/// The longest wait. Another process may be running in the directory.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Paths, with their lengths and the times of their last changes.
type Listing = Vec<(PathBuf, u64, Option<SystemTime>)>;

pub struct Settling {
    layout: Layout,
    wal_dir: Option<PathBuf>,
    seen: Listing,
    /// When `seen` was first listed.
    since: Duration,
}

impl Settling {
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Settling {
        let (layout, wal_dir) = (Layout::of(data_dir), wal_dir.map(Path::to_path_buf));
        Settling { layout, wal_dir, seen: Listing::new(), since: Duration::ZERO }
    }

    /// Lists the files, and returns whether the wait is over. `waited` is the time waited so far.
    pub fn is_over(&mut self, waited: Duration) -> bool {
        let (Layout { member, side, .. }, mut listing) = (&self.layout, Listing::new());
        // List three levels, because a copy may be writing `member/lost/data` while the other
        // folders are incomplete.
        [member, side].into_iter().for_each(|folder| list(folder, 3, &mut listing));
        self.wal_dir.iter().for_each(|folder| list(folder, 1, &mut listing));
        listing.sort();
        if listing != self.seen {
            (self.seen, self.since) = (listing, waited);
        }
        let has_data = member.exists() || side.join("data").exists();
        let exists = has_data && self.wal_dir.as_deref().is_none_or(Path::exists);
        waited >= WAIT_MAX.min(self.since + if exists { QUIET } else { ABSENT })
    }
}

/// Lists a folder. Skips files that cannot be read, because the start reports those.
fn list(folder: &Path, depth: u32, listing: &mut Listing) {
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let Ok(meta) = fs::metadata(&path) else { continue };
        if meta.is_dir() && depth > 1 {
            list(&path, depth - 1, listing);
        }
        listing.push((path, meta.len(), meta.modified().ok()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn the_wait_lasts_while_the_folder_is_missing_or_a_copy_runs() {
        let scratch = Scratch::new("settling");
        let mut empty = Settling::new(scratch.path(), None);
        assert!(!empty.is_over(QUIET) && empty.is_over(ABSENT), "a volume may stay empty");

        let mut settling = Settling::new(scratch.path(), None);
        let mut is_over = |seconds| settling.is_over(Duration::from_secs(seconds));
        scratch.write("member/snap/db/superblock", "whole");
        assert!(!is_over(5) && !is_over(6));
        for seconds in 7..20 {
            scratch.write("member/wal/1.seg", &"x".repeat(seconds as usize));
            assert!(!is_over(seconds), "the log still grows");
        }
        assert!(!is_over(20) && is_over(21));
        scratch.write("member/wal/2.seg", "");
        assert!(is_over(WAIT_MAX.as_secs()), "the wait has an end");
    }
}
