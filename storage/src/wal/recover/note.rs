//! What recovery tells the operator about a log that it has opened.
//!
//! Worked example: after a power cut the last batch is torn. The note [`RecoveryNote::Cut`] names
//! its entries, and says that they were never acknowledged.

use std::fmt;

use holdfast_core::id::{Index, Position};

use crate::disk::FileName;
use crate::wal::witness::Witness;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryNote {
    /// The log was cut. The lost batches were never acknowledged, unless the disk has damaged
    /// exactly these last batches.
    Cut {
        /// The first batch that is gone.
        number: u64,
        place: String,
        /// The first and the last index of the lost entries, if they are known.
        entries: Option<(Index, Index)>,
        /// Whether the machine has rebooted since. If not, only the process had stopped.
        rebooted: bool,
    },
    /// Missing descriptors of complete batches were written again.
    Redescribed { batches: u64 },
    /// The installation of a snapshot was not completed. The log is as it was before.
    RestartVoid {
        /// The position after which the log would have continued.
        at: Position,
    },
    /// A file was still being made when the last run ended. It was removed.
    Unfinished { file: FileName },
    /// The folder has no batch, because the first start was not completed. This start begins with
    /// an empty log.
    Empty,
    /// The witness file `wal/end` was missing or damaged. Recovery writes a new one.
    Unwitnessed,
    /// The log was damaged, and was rebuilt from what was left.
    Damaged {
        /// The first damaged place.
        place: String,
        cause: String,
        /// Whether entries are missing that the member may have acknowledged.
        has_lost: bool,
    },
    /// A forced start has accepted the loss of the entries that a damaged log lacks.
    GivenUp {
        /// The last entry that is kept.
        after: Position,
    },
    /// The files were copied from a running member, or mix a backup with newer files.
    Copy {
        /// The end of the log.
        last: Position,
        /// The latest entry that any file refers to, if the log lacks that entry.
        tail: Option<Position>,
        /// The folder in which this start has preserved the original files.
        aside: Option<String>,
    },
}

impl fmt::Display for RecoveryNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoveryNote::Cut { number, place, entries, rebooted } => {
                let why = if *rebooted { "the machine" } else { "the process" };
                write!(f, "the log was cut before batch {number} ({place}), ")?;
                write!(f, "which was being written when {why} stopped and was never acknowledged")?;
                match entries {
                    Some((first, last)) if first <= last => {
                        write!(f, "; entries {first} to {last} are gone")
                    }
                    Some(_) => write!(f, "; it held no entries"),
                    None => write!(f, "; which entries it held is not known"),
                }
            }
            RecoveryNote::Redescribed { batches } => {
                write!(f, "{batches} descriptors of whole batches were lost and are written again")
            }
            RecoveryNote::RestartVoid { at } => {
                write!(f, "the snapshot at {at} was not installed to the end: the log is as before")
            }
            RecoveryNote::Unfinished { file } => write!(f, "{file} was never finished: removed"),
            RecoveryNote::Empty => {
                write!(f, "the log is empty: the first start did not finish, this one begins anew")
            }
            RecoveryNote::Damaged { place, cause, .. } => write!(f, "damage in {place}: {cause}"),
            RecoveryNote::GivenUp { after } => write!(
                f,
                "--force-new-cluster gives up the lost entries after {after}, and the writes in them"
            ),
            RecoveryNote::Copy { last, tail, aside } => {
                write!(f, "this member starts from a copy, whose log ends at {last}")?;
                if let Some(tail) = tail {
                    write!(
                        f,
                        ". The original had entries up to {tail}. A lone member gives them up, and a \
                         cluster does so when all voters have started from copies"
                    )?;
                }
                aside.iter().try_for_each(|aside| {
                    write!(
                        f,
                        ". A start keeps the former files in the folder {aside}, below `member` and in any --wal-dir. \
                         `holdfast util salvage` can read the one in `member`. Delete them when you do not need them"
                    )
                })
            }
            RecoveryNote::Unwitnessed => write!(
                f,
                "{} is missing or damaged, so this start cannot check that the log is complete; \
                 that is normal at the first start after an upgrade from a release without this file",
                Witness::file()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_of_a_cut_says_whether_the_machine_rebooted_and_which_entries_are_gone() {
        for (last, rebooted, stopped, end) in [
            (Some(6), true, "the machine", "entries 5 to 6 are gone"),
            (Some(5), false, "the process", "entries 5 to 5 are gone"),
            (Some(4), true, "the machine", "it held no entries"),
            (None, false, "the process", "which entries it held is not known"),
        ] {
            let entries = last.map(|last| (Index(5), Index(last)));
            let text =
                RecoveryNote::Cut { number: 3, place: "wal".into(), entries, rebooted }.to_string();
            assert!(text.contains(stopped) && text.ends_with(end), "{text}");
        }
    }
}
