//! Acts when the disk has no room for the snapshot of a peer.
//!
//! Laws:
//!  1. The files of the state are deleted for a snapshot only with the leader's permission, because they
//!     may be the only copy (`core/src/node/members/health/discarding.rs`).
//!  2. The member asks for that only if the snapshot then fits, and `data/peers` is up to date. On a full
//!     disk the snapshot must also be smaller than the state, or the disk would stay full.
//!  3. Entries are dropped only if the snapshot then fits, and the archive does not need them.
//!  4. No snapshot is accepted while the log has no room to record that it continues from the
//!     snapshot. The former state is removed only after that record.
//!
//! Worked example: the key index is damaged, a snapshot needs 300 MiB, and 220 MiB are free. The log
//! has 256 MiB of entries that the checkpoint includes. The member drops them, and takes the next
//! offer.

use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::message::Transfer;
use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;

use super::Driver;

/// The shortest time between two warnings. Each peer may offer its snapshot several times a second.
const WARNING_PAUSE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Room {
    offered_bytes: u64,
    next_warning: Instant,
}

impl Driver {
    /// Notes the size of an offered snapshot. Returns true, and declines the offer, if the log
    /// cannot grow (law 4).
    pub(super) fn declines(&mut self, now: Instant, from: MemberId, transfer: &Transfer) -> bool {
        let Transfer::Offer { number, files, .. } = transfer else { return false };
        self.room.offered_bytes = files.iter().fold(0, |sum, (_, len)| len.saturating_add(sum));
        let declines =
            self.wal.is_stuck() && !self.engine.lacks_state() && !self.engine.is_receiving();
        if declines {
            self.transfers.push((from, Transfer::Stop { number: *number }));
            self.report_lack_of_room(now, from, "the log cannot grow");
        }
        declines
    }

    /// Handles a snapshot from `from` that needs `needed` more bytes while only `free` are free.
    pub(super) fn lacks_room(&mut self, now: Instant, from: MemberId, needed: u64, free: u64) {
        // Only a checkpoint shortens the log, and a member without a state makes none. So the
        // entries up to its last checkpoint are purged here, but only if that makes enough room,
        // because a salvage could use them.
        let upto = self.archived_upto(self.engine.checkpoint().0.at.index);
        let freed = if self.disk.is_log_apart() { 0 } else { self.wal.freed_by_purge(upto) };
        if self.node.lacks_state() && free < needed && needed <= free.saturating_add(freed) {
            self.wal.purge(upto, &mut self.ops);
        }
        let cause = format!("{needed} bytes are needed, and {free} are free");
        self.report_lack_of_room(now, from, &cause);
    }

    fn report_lack_of_room(&mut self, now: Instant, from: MemberId, cause: &str) {
        let free = self.disk.space().map_or(0, |space| space.free);
        let room = self.engine.discardable_bytes().saturating_add(if self.full { 0 } else { free });
        let fits_in_place = self.room.offered_bytes < room && self.log_care.are_peers_saved();
        self.step(now, Input::NoRoomForSnapshot { fits_in_place });
        if now >= self.room.next_warning {
            self.room.next_warning = now + WARNING_PAUSE;
            let remedy = match fits_in_place && !self.node.lacks_state() {
                true => {
                    "This member removes its outdated state once a majority of the voters has \
                     confirmed a whole one. If it stays behind, start and upgrade all members, or \
                     enlarge its volume"
                }
                false => {
                    "This member stays behind until the snapshot fits. Check that the right volume \
                     is mounted, and enlarge it or remove other files. `member/lost` and \
                     `member/lost.older*` may be deleted if the other members have all data"
                }
            };
            self.output.warnings.push(format!(
                "the disk has no room for the snapshot of peer {from}: {cause}. {remedy}"
            ));
        }
    }

    /// Deletes the state, as the leader has permitted, if the engine can do that now. Otherwise the
    /// member asks again after the next offer.
    pub(super) fn discard_state(&mut self) {
        if self.log_care.are_peers_saved() && self.engine.discard_state(&mut self.ops) {
            self.known.push_front(Input::StateDiscarded);
        }
    }
}
