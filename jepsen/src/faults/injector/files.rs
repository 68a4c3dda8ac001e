//! The faults of a member's files: damage, a lost file, and a lost disk.
//!
//! Damage to the last writes before a crash looks like an interrupted write. `docs/TROUBLESHOOTING.md`
//! promises to survive it only if the leader reaches the member before it votes. So it hits only
//! followers, in episodes in which the leader stays.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{Injector, members};
use crate::dice::Dice;
use crate::faults::kinds::Fault;
use crate::faults::plan::shuffled;
use crate::harness::{at, remove};

impl Injector<'_> {
    /// Damages or removes one file of a member. In half of the cases, it kills the member first.
    pub(super) fn damage(&mut self, fault: Fault, victim: usize) -> Result<Option<String>, String> {
        let is_calm = self.episode.iter().all(|other| *other == fault || other.is_calm());
        let is_stopped = self.dice.once_in(2);
        let may_hit_log = is_calm && !(is_stopped && victim == self.leader);
        if is_stopped {
            self.kill(&[victim])?;
        }
        let folder = self.testbed.cluster.layout.member_dir(victim);
        // Holdfast keeps its state in `snap/db`, 0.1.1 in `data`, and etcd in `snap`.
        let parts = ["snap/db", "data", "snap"].map(|part| folder.join(part)).into_iter();
        let parts = parts.chain(may_hit_log.then(|| self.testbed.log_folder(victim)));
        let entries = parts.flat_map(fs::read_dir).flatten().flatten();
        let mut files =
            Vec::from_iter(entries.map(|entry| entry.path()).filter(|is| holds_data(is)));
        files.sort();
        for file in shuffled(&mut self.dice, files) {
            let done = match fault {
                Fault::LostFile => fs::remove_file(&file).map(|()| Some("is removed".to_owned())),
                _ => spoil(&file, &mut self.dice),
            };
            match done {
                Ok(Some(what)) => {
                    self.damaged = Some(victim);
                    let name = file.strip_prefix(&folder).unwrap_or(&file).display();
                    let state = if is_stopped { "killed" } else { "running" };
                    return Ok(Some(format!(
                        "{name} of the {state} {} {what}",
                        members(&[victim])
                    )));
                }
                // A running member may have removed the file.
                Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
                    return Err(at(&file)(cause));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    pub(super) fn lose_disk(&mut self, victim: usize) -> Result<String, String> {
        self.kill(&[victim])?;
        self.wipe(victim)?;
        if !self.testbed.plan.has_auto_replace {
            self.leaving = Some(victim);
        }
        Ok(format!("{} loses its data directory", members(&[victim])))
    }

    pub(super) fn wipe(&self, victim: usize) -> Result<(), String> {
        self.testbed.folders(victim).iter().try_for_each(|folder| remove(folder))
    }
}

/// Whether a file holds data. Excludes unfinished files, the space reserve, and the files that
/// identify the owner of a `--wal-dir`.
fn holds_data(file: &Path) -> bool {
    let is_unfinished = file.extension().is_some_and(|end| end == "new" || end == "tmp");
    file.is_file()
        && !is_unfinished
        && !["reserve", "log-id", "data-dir", "data-inode"].iter().any(|name| file.ends_with(name))
}

/// Damages a file at a non-zero byte, because most of a log is unused space. Returns a description
/// of the damage, or `None` if the file has only zeros.
pub(crate) fn spoil(path: &Path, dice: &mut Dice) -> io::Result<Option<String>> {
    const SEARCHED_MAX: u64 = 2 << 20;
    const SECTOR: usize = 512;
    let file = File::options().read(true).write(true).open(path)?;
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(&file, SEARCHED_MAX), &mut bytes)?;
    let used = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at] != 0));
    let Some(&place) = used.get(dice.below(used.len().max(1) as u64) as usize) else {
        return Ok(None);
    };
    Ok(Some(match dice.below(3) {
        0 => {
            file.write_all_at(&[bytes[place] ^ (1 << dice.below(8))], place as u64)?;
            format!("has a flipped bit at byte {place}")
        }
        1 => {
            let first = place - place % SECTOR;
            file.write_all_at(&[0; SECTOR][..SECTOR.min(bytes.len() - first)], first as u64)?;
            format!("has a zeroed sector at byte {first}")
        }
        _ => {
            file.set_len(place as u64)?;
            format!("is cut at byte {place}")
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_always_changes_the_used_part_of_a_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let content = [&[7; 100][..], &[0; 10_000]].concat();
        for seed in 0..20 {
            fs::write(file.path(), &content).expect("it is written");
            assert!(spoil(file.path(), &mut Dice::new(seed)).expect("it exists").is_some());
            assert!(!fs::read(file.path()).expect("it exists").starts_with(&content[..100]));
        }
    }
}
