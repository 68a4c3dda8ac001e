//! Tells the files of a finished restore from those that the operator has copied them over.
//!
//! The mark `member/restored` is empty while a restore runs ([`super::interrupted`]). At its end, the
//! restore lists its files there, one path a line. The first start removes the mark.
//!
//! Law: a member starts from exactly the listed files. Other files in their folders move to
//! `member/lost`, whichever cluster they belong to.
//!
//! Worked example: `cp -R` overwrites the superblock and the first segment of a stopped member. Its
//! second segment is not listed, and moves to `member/lost/wal`.

use std::path::Path;

use holdfast_core::store::Cause;

use super::cause::unfit;
use super::layout::{DATABASE, FORMER_STATE, RESTORED, restored_files};
use super::lost;
use super::steps::Step;

/// The step that lists the files of a restore in its mark.
pub(crate) fn listing(member: &Path) -> Result<Step, Cause> {
    let mut list = String::new();
    for folder in [DATABASE, "wal"] {
        for name in lost::former_files(member, folder)?.iter().filter_map(|file| file.file_name()) {
            list += &format!("{folder}/{}\n", name.display());
        }
    }
    Ok(Step::Write(member.join(RESTORED), list))
}

/// Whether `member` has a new restore, and also files from before it.
///
/// # Errors
/// The copy of the restore is incomplete, so the other files may be the only whole data.
pub(super) fn is_among_others(member: &Path) -> Result<bool, Cause> {
    let (listed, mut has_others) = (restored_files(member)?, false);
    for folder in [DATABASE, FORMER_STATE, "wal"].into_iter().filter(|_| !listed.is_empty()) {
        has_others |= !lost::former_files(member, folder)?.is_empty();
    }
    match listed.iter().find(|file| has_others && !file.exists()) {
        Some(file) => Err(unfit(format!(
            "a restore was copied over other files, and its file {} is missing: move {} away, and \
             copy the restored folder again",
            file.display(),
            member.display()
        ))),
        None => Ok(has_others),
    }
}
