//! The rules that keep faults within what a cluster promises to survive. Both simulators follow them.
//!
//! Only one fault that destroys data runs at a time. These rules keep one good copy of each thing:
//!  1. The cluster has three voters or more, and no member has lost data in another way. A removed etcd
//!     counts as a lost voter while there is no leader and no Holdfast member knows of the removal. A
//!     member that may write to a deleted or truncated log file does not count as a good copy.
//!  2. Only one member is damaged, except in values of which another member keeps a good copy.
//!  3. No member loses both its witness (the file `wal/end`, which names a durable batch) and its
//!     log, or its superblock and anything else.
//!  4. Damage to a log waits until the witness names the damaged batch. Earlier damage leaves no trace.
//!  5. After a faked flush, the member returns like one with an older copy of its disk.
//!
//! Leaves out how a fault is carried out: the event loop does that in steps, and madsim in a task.
//! [`SimDisk::explains`] and [`SimDisk::lacks_room_to_start`] tell whether its disk justifies a
//! member's stop.

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Member;
use holdfast_core::id::{MemberId, Position, Term, WalSeq};
use holdfast_member::driver::Driver;

use super::bad_disk::places::has_identity;
use super::schedule::{BadDisk, Failure, Files};
use crate::hardware::disk::SimDisk;
use crate::model::{Model, Step};

/// Whether a fault destroys data. Write and flush errors do not: they lose no acknowledged data, so
/// they may hit any member at any time.
pub fn destroys_data(what: BadDisk) -> bool {
    match what {
        BadDisk::Failure(failure) => matches!(failure, Failure::FakedFlush | Failure::GarbledWrite),
        BadDisk::Damage { .. } | BadDisk::EveryMember(_) | BadDisk::Ruin => true,
    }
}

/// Rule 1: whether the cluster keeps a majority if it loses any one voter.
pub fn can_spare_a_voter(model: &Model) -> bool {
    model.members().values().filter(|member| !member.is_learner).count() >= 3
}

/// Lists each member with its learner flag. All members must agree on this list before one loses data.
pub fn votes<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<(MemberId, bool)> {
    members.map(|member| (member.id, member.is_learner)).collect()
}

/// Rule 3: whether the member can still recover if these files are damaged too.
pub fn may_damage(disk: &SimDisk, files: Files, has_whole_log: impl FnOnce() -> bool) -> bool {
    has_identity(disk) && (!matches!(files, Files::Superblock | Files::Witness) || has_whole_log())
}

/// Rule 3: a garbled write may hit `wal/end`, so it is not allowed after the loss of a log file.
pub fn may_fail(disk: &SimDisk, failure: Failure) -> bool {
    failure != Failure::GarbledWrite || !disk.has_lost_log_file()
}

/// Rule 4: what a process must still write before a restart can notice damage to its present log.
#[derive(Clone, Copy)]
pub enum Proof {
    Syncing(WalSeq),
    Witnessing { batch: u64 },
}

impl Proof {
    pub fn begin(driver: &Driver) -> Proof {
        Proof::Syncing(WalSeq(driver.wal().next_seq().0 - 1))
    }

    pub fn advance(self, driver: &Driver) -> Proof {
        match self {
            Proof::Syncing(seq) if driver.wal().synced() >= seq => {
                Proof::Witnessing { batch: driver.wal().to_witness() }
            }
            _ => self,
        }
    }

    pub fn holds(self, driver: &Driver) -> bool {
        matches!(self, Proof::Witnessing { batch } if driver.wal().is_witnessed(batch))
    }
}

/// Whether the member knows of no damage. An arriving snapshot counts as damage, because the member
/// verifies it only after the installation.
pub fn knows_no_damage(driver: &Driver) -> bool {
    driver.node().virtual_tail().is_none()
        && driver.engine().damage().places == 0
        && !driver.engine().is_receiving()
}

/// The last entry that a member may have acknowledged, if it stopped in `term` with a log up to
/// `last`. The member may return with an older disk once the others have committed a later entry.
pub fn promised(term: Term, last: Position) -> Position {
    Position { term, index: last.index }
}

/// A member may be forced to continue alone only with the last committed entry on its disk.
pub fn has_on_disk(driver: &Driver, entry: Position) -> bool {
    let node = driver.node();
    node.durable_last().index >= entry.index && node.log_term(entry.index) == Some(entry.term)
}

/// Whether a command tries to remove `member`, which must then not be forced. Its forced start would
/// blank the refused removal's entry unless it knows it to be committed, and R2 would report the change.
pub fn has_removal(steps: &[Step], member: MemberId) -> bool {
    steps
        .iter()
        .any(|step| matches!(step.op, Op::Member(MemberChange::Remove { id }) if id == member))
}
