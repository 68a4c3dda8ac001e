//! Moves aside the files of a member that has lost its identity, so that it can start under a new id.
//!
//! The files go to `member/lost`. The previous set goes to `member/lost.older`, and still older sets to
//! `lost.older.1`, `lost.older.2` and so on. Each set may be the last copy of some writes, so none is
//! deleted. If the state or the log is on another file system, these folders are made inside its folder.
//!
//! The files that a restored `member` was copied over go the same way ([`super::restored`]).
//!
//! Law: from the moment that `member/lost.new` exists, no start reads the files. Each start first
//! finishes the move, because a part of a log would look like damage.
//!
//! Worked example: the process is killed when the log is in `member/lost.new/wal`. The next start
//! moves the rest, renames the folder to `lost`, and finds an empty member.

pub(super) mod room;

use std::path::{Path, PathBuf};

use holdfast_core::store::Cause;

use super::cause::unfit;
use super::layout::{DATABASE, FORMER_STATE, exists, is_mounted, restored_files};
use super::log;
use super::steps::{Step, inside};

/// The folders for files that were moved aside: the newest files first, then older ones.
pub(super) const FOLDERS: [&str; 2] = ["lost", "lost.older"];

/// The folder that collects the files while they are moved.
const COLLECTING: &str = "lost.new";

/// Whether this is the name of a folder with files that were moved aside.
pub(super) fn is_folder(name: &str) -> bool {
    name == FOLDERS[0] || name.starts_with(FOLDERS[1])
}

/// The step that records on disk that the files in `member` are given up.
pub(super) fn decision(member: &Path) -> Step {
    Step::Folder(member.join(COLLECTING))
}

/// The steps that are left after [`decision`].
pub(super) fn moving(member: &Path) -> Result<Vec<Step>, Cause> {
    let mut steps = Vec::new();
    if !exists(&member.join(COLLECTING))? {
        return Ok(steps);
    }
    for (path, name) in [("wal", "wal"), (DATABASE, FORMER_STATE), (FORMER_STATE, FORMER_STATE)] {
        let folder = member.join(path);
        let mut parts = folder.ancestors().take_while(|part| *part != member);
        let is_apart = parts.any(|part| part.is_symlink() || is_mounted(part));
        let aside =
            if is_apart { folder.join(COLLECTING) } else { member.join(COLLECTING).join(name) };
        let files = former_files(member, path)?;
        if files.is_empty() && !exists(&aside)? {
            continue;
        }
        steps.push(Step::Folder(aside.clone()));
        steps.extend(files.iter().map(|file| Step::Rename(file.clone(), inside(&aside, file))));
        if is_apart {
            steps.extend(rotation(&folder)?);
        }
    }
    steps.extend(rotation(member)?);
    Ok(steps)
}

/// The files in a folder of `member` that are to be moved. Those of a new restore stay.
pub(super) fn former_files(member: &Path, folder: &str) -> Result<Vec<PathBuf>, Cause> {
    let (mut files, kept) = (log::own_files(&member.join(folder))?, restored_files(member)?);
    files.retain(|file| !file.ends_with(log::ID) && !kept.contains(file));
    Ok(files)
}

fn rotation(home: &Path) -> Result<Vec<Step>, Cause> {
    let [newest, older] = FOLDERS.map(|name| home.join(name));
    let mut steps = Vec::new();
    if exists(&newest)? {
        if exists(&older)? {
            steps.push(Step::Rename(older.clone(), numbered(&older)?));
        }
        steps.push(Step::Rename(newest.clone(), older));
    }
    steps.push(Step::Rename(home.join(COLLECTING), newest));
    Ok(steps)
}

/// `path` with the lowest numeric suffix that is not in use.
pub(super) fn numbered(path: &Path) -> Result<PathBuf, Cause> {
    for number in 1..u32::MAX {
        let free = path.with_added_extension(number.to_string());
        if !exists(&free)? {
            return Ok(free);
        }
    }
    Err(unfit(format!("there are too many folders like {}: delete some", path.display())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::steps::run;
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn a_move_that_is_interrupted_anywhere_keeps_all_sets_of_files() {
        for done in 0..=12 {
            let scratch = Scratch::new("lost");
            let (member, log) = (scratch.path().join("member"), scratch.path().join("log"));
            scratch.write("log/log-id", "7");
            fs::create_dir(&member).expect("is made");
            std::os::unix::fs::symlink(&log, member.join("wal")).expect("is made");
            let sets = ["lost.older.1", "lost.older.2", "lost.older", "lost"];
            for set in sets {
                scratch.write("member/snap/db/superblock", set);
                scratch.write("log/1.seg", set);
                decision(&member).run().expect("is made");
                let steps = moving(&member).expect("is read");
                run(&steps[..done.min(steps.len())]).expect("is moved");
                run(&moving(&member).expect("is read")).expect("is moved");
            }
            for folder in sets {
                assert!(is_folder(folder));
                for file in
                    [member.join(folder).join("data/superblock"), log.join(folder).join("1.seg")]
                {
                    assert_eq!(
                        fs::read_to_string(&file).expect("is kept"),
                        folder,
                        "{file:?}, {done}"
                    );
                }
            }
            assert_eq!(log::own_files(&log), Ok(vec![log.join("log-id")]));
            assert_eq!(log::own_files(&member.join(DATABASE)), Ok(Vec::new()));
        }
    }
}
