//! Acts when the disk has no room for the snapshot of a peer.
//!
//! Laws:
//!  1. No file of the state is deleted for a snapshot, because it may be the only copy.
//!  2. Entries are dropped only if the snapshot then fits, and the archive does not need them.
//!
//! Worked example: the key index is damaged, a snapshot needs 300 MiB, and 220 MiB are free. The log
//! has 256 MiB of entries that the checkpoint includes. The member drops them, and takes the next
//! offer.

use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::time::Instant;

use super::Driver;

/// The shortest time between two warnings. Each peer may offer its snapshot several times a second.
const WARNING_PAUSE: Duration = Duration::from_secs(20);

impl Driver {
    /// The snapshot of `from` needs `needed` more bytes on the disk, and `free` bytes are free.
    pub(super) fn lacks_room(&mut self, now: Instant, from: MemberId, needed: u64, free: u64) {
        // Each checkpoint shortens the log, but a member without a state makes none. The snapshot
        // includes these entries. They stay if that would not help, because a salvage can use them.
        let upto = self.archived_upto(self.engine.checkpoint().0.at.index);
        let freed = if self.disk.is_log_apart() { 0 } else { self.wal.freed_by_purge(upto) };
        if self.node.lacks_state() && free < needed && needed <= free.saturating_add(freed) {
            self.wal.purge(upto, &mut self.ops);
        }
        if now >= self.next_room_warning {
            self.next_room_warning = now + WARNING_PAUSE;
            self.output.warnings.push(format!(
                "the disk has no room for the snapshot of peer {from}: {needed} bytes are needed, and \
                 {free} are free. This member stays behind until the snapshot fits. Check that the \
                 right volume is mounted, and enlarge it or remove other files. `member/lost` and \
                 `member/lost.older*` may be deleted if the other members have all data"
            ));
        }
    }
}
