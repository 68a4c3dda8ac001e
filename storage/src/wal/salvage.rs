//! Reads all that is left of a log that recovery refuses, and finds out what may be lost.
//!
//! Changes nothing. Leaves out how a new log is made of the result ([`rebuild`](super::rebuild)).
//!
//! The header of the log's last batch has the term, the vote and the last entry. If that
//! header is gone, the witness file (`wal/end`) has the term and the vote. The member may then have
//! acknowledged any entry up to the end of that term. Without the witness there is no result.
//!
//! Laws:
//!  1. Each entry of the result has passed its own checksum, and is not left over from an earlier
//!     use of its file.
//!  2. An entry counts as committed only if a header says so, and all entries from the checkpoint to
//!     the end of that header's log are there. A lost batch may have replaced entries.
//!  3. If the result does not reach the last entry of the log, that entry is the *virtual tail*:
//!     the member may have acknowledged it.
//!
//! Worked example: the checkpoint is at 4@1, and the batches have 5@1, 6@1 and 7@1. The record of 6@1
//! is damaged. The result is a log up to 5@1 at most, the fragment 7@1, and the tail 7@1.

pub(super) mod copy;
pub(super) mod remains;

use holdfast_core::entry::{Entry, HardState};
use holdfast_core::id::{Index, Position};
use holdfast_core::message::repair::Fragment;
use holdfast_core::node::repair::{Fragments, UNKNOWN_END};
use holdfast_core::store::Fault;

use super::WalIdentity;
use super::batch::Header;
use super::segment::list;
use super::witness::Witness;
use crate::disk::Disk;
use remains::{Batch, Remains};

#[derive(Clone, Debug, Default)]
pub struct Salvage {
    /// The term and the vote. `commit` lies between the checkpoint and the end of `entries`.
    pub hard_state: HardState,
    /// The log after the checkpoint, without gaps.
    pub entries: Vec<Entry>,
    /// The last entry that the member may have acknowledged, if `entries` does not reach it.
    pub tail: Option<Position>,
    /// The readable entries that are not in `entries`.
    pub fragments: Fragments,
    /// Whether the entries up to `tail` are missing because the files are a copy.
    pub is_copy: bool,
}

/// Reads the log that continues the checkpoint at `after`. `None` if the witness file (`wal/end`)
/// is lost, or if the term and the vote are neither in that file nor in the log.
///
/// # Errors
/// The files are of another member or of a newer release, or cannot be listed.
pub fn salvage(
    disk: &dyn Disk,
    identity: WalIdentity,
    after: Position,
) -> Result<Option<Salvage>, Fault> {
    let files = list(disk)?;
    let Some(witnessed) = Witness::read(disk, &files, &identity)?.1 else { return Ok(None) };
    // Also read the checkpoint's last entry, because the next entry must follow its term.
    let skipped = Index(after.index.0.saturating_sub(1));
    let remains = Remains::read((disk, &identity), &files, Some(witnessed), skipped, |_, _| ())?;
    let (batches, last) = (&remains.batches, remains.last());
    let is_chained = |(number, batch): (&u64, &Batch)| {
        let before = number.checked_sub(1).and_then(|before| batches.get(&before));
        before.is_none_or(|before| before.header.crc() == batch.header.chain)
    };
    // A log that ends before its checkpoint is an older copy. Its witness file is then outdated, too.
    if last.is_some_and(|last| last.header.last().index < after.index) {
        return Ok(None);
    }
    let last = last.filter(|_| batches.iter().all(is_chained));
    let (hard_state, end) = match (last, witnessed.vote) {
        (Some(last), _) => (last.header.hard_state, last.header.last()),
        // A witness file (`wal/end`) with an earlier term than the checkpoint is an older copy.
        (None, Some((term, vote))) if term >= after.term => {
            let later = batches.range(witnessed.number..).next_back();
            let witnessed = HardState { term, vote, commit: after.index };
            let hard_state = later.map_or(witnessed, |(_, batch)| batch.header.hard_state);
            (hard_state, Position { term: hard_state.term, index: UNKNOWN_END })
        }
        (None, _) => return Ok(None),
    };
    Ok(Some(assemble(remains.batches.into_values().collect(), after, hard_state, end)))
}

fn fragments_of(batches: &mut [Batch]) -> Fragments {
    let mut fragments = Fragments::default();
    for Batch { header, entries, .. } in batches {
        let mut before = header.before();
        for entry in entries.drain(..) {
            let follows = before.index.next() == entry.at.index;
            let prev_term = if follows { before.term } else { entry.at.term };
            before = entry.at;
            fragments.add(Fragment { prev_term, entry });
        }
    }
    fragments
}

/// Joins the readable entries. Finds the commit index, and the last entry that may have been
/// acknowledged (laws 2 and 3).
fn assemble(
    mut batches: Vec<Batch>,
    after: Position,
    hard_state: HardState,
    end: Position,
) -> Salvage {
    let mut fragments = fragments_of(&mut batches);
    fragments.forget_upto(after.index);
    let reachable = fragments.reachable(after);
    let is_known = |batch: &&Batch| reachable.contains(&batch.header.last());
    let known = batches.iter().rev().find(is_known).map(|batch| &batch.header);
    let mut entries = fragments.chain(after, known.map_or(after, Header::last));
    let last = entries.last().map_or(after, |entry| entry.at);
    let commit =
        known.map_or(after.index, |header| header.hard_state.commit).clamp(after.index, last.index);
    let hard_state = HardState { commit, ..hard_state };
    if last == end {
        return Salvage { hard_state, entries, ..Salvage::default() };
    }
    entries.retain(|entry| entry.at.index <= commit);
    fragments.forget_upto(commit);
    Salvage { hard_state, entries, tail: Some(end), fragments, is_copy: false }
}
