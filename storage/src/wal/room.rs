//! Keeps the log working on a full disk.
//!
//! If the next segment does not fit on the disk, the log continues in the current one until that is
//! full. On a disk that writes each block to a new place, not even the next batch may fit. The disk
//! returns such a write ([`NoRoom`]), and it waits here. Later batches may be durable already, but
//! are not acknowledged either, because acknowledgements are in order. If the process ends now,
//! recovery cuts the log before the waiting batch.
//!
//! Thin volumes and file systems such as btrfs need free space even to overwrite a block. On every
//! disk the log leaves up to 192 MiB free, so that a checkpoint has room to give space back. A
//! small disk or a small store needs less (`disk/file.rs`).
//!
//! While the disk is full, reads continue, nothing acknowledged is lost, and no refused write
//! counts as durable, in part or as a whole. The first refused write also removes the
//! [`reserve`](crate::wal::room::reserve), so that deletes and elections can continue. A failed
//! sync is different, even if the cause is a full disk: it stops the log, like any failed sync, and
//! the next start finds out which data is on the disk.
//!
//! Laws:
//!  1. No batch is issued while a refused write waits.
//!  2. The log counts as full from the first refusal until the next segment and the reserve exist
//!     again. This also holds across restarts: a start makes the reserve if it is missing, and so
//!     finds out whether there is room.
//!
//! Worked example: batches 7 and 8 are in flight. 7 is refused, 8 succeeds. The reserve is removed,
//! 7 is written again, and 7 and 8 are acknowledged together.

pub(super) mod reserve;

use std::io;

use holdfast_core::store::Fault;

use super::segment::file_name;
use super::{Purpose, Wal, WalEvent};
use crate::disk::{BLOCK, DiskOp, Done, NoRoom, Owner, Token, is_full};
use reserve::Reserve;

/// Room for the restart batch after a snapshot, and for two small batches that may come before it.
const RESTART_ROOM: u64 = 3 * BLOCK as u64;

impl Wal {
    /// Passes on the result of an operation. If the full disk has refused a write, handles that and
    /// returns `None`.
    pub(super) fn unless_refused(
        &mut self,
        number: u64,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> Option<io::Result<Done>> {
        let refused = match result.map_err(NoRoom::take) {
            Ok(done) => return Some(Ok(done)),
            Err(Err(error)) => return Some(Err(error)),
            Err(Ok(refused)) => refused,
        };
        let cause = refused.to_string();
        match self.orders.get(&number) {
            Some(Purpose::Batch | Purpose::Clean | Purpose::Witness | Purpose::Describe) => {
                self.wait_for_room(number, refused.into_order(), ops);
            }
            // A file that cannot be prepared for reuse is removed, which frees space.
            Some(Purpose::Retire) => {
                self.orders.remove(&number);
                let spare = *self.purged.front().expect("it is being retired");
                let file = file_name(spare.sequence);
                self.order(Purpose::Remove, DiskOp::Remove { file }, ops);
            }
            // The write belongs to the reserve, or to a log that has stopped.
            _ => return Some(Err(io::ErrorKind::StorageFull.into())),
        }
        self.report_full(cause);
        None
    }

    /// Keeps a refused operation for a retry, and deletes the reserve file to make room for it.
    pub(super) fn wait_for_room(
        &mut self,
        number: u64,
        op: DiskOp,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        self.refused.push((number, op));
        if let Some(op) = self.reserve.release() {
            self.order(Purpose::Release, op, ops);
        }
    }

    /// Reports that the disk is full, unless that was reported already.
    pub(super) fn report_full(&mut self, cause: String) {
        if !std::mem::replace(&mut self.full, true) {
            self.events.push_back(WalEvent::NoSpace { cause });
        }
    }

    /// Whether the disk is too full to write a restart batch, so that no snapshot could be installed.
    pub fn is_stuck(&self) -> bool {
        let has_room = self.tail.as_ref().is_some_and(|tail| tail.has_room(RESTART_ROOM));
        let waits = self.must_write_first() || self.flights.is_empty() && !self.queue.is_empty();
        self.full && (waits || !has_room && !self.spares.is_ready())
    }

    /// Whether a refused write, or a postponed write of recovery, must succeed before the next batch.
    pub(super) fn must_write_first(&self) -> bool {
        !self.refused.is_empty() || self.cleaning > 0
    }

    /// Submits the refused writes again, in their order.
    pub(super) fn resubmit_refused(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        self.refused.sort_unstable_by_key(|(number, _)| *number);
        let again = self.refused.drain(..);
        ops.extend(again.map(|(number, op)| (Token { owner: Owner::Wal, number }, op)));
    }

    /// Handles the removal of the reserve file, which has freed room for the refused writes.
    pub(super) fn released(&mut self, result: io::Result<Done>, ops: &mut Vec<(Token, DiskOp)>) {
        self.reserve.released();
        if let Err(error) = result {
            let (file, cause) = (Reserve::file(), error.to_string());
            self.events.push_back(WalEvent::NotRemoved { file, cause });
        }
        self.resubmit_refused(ops);
    }

    /// Preallocates a segment and makes the reserve file, if they are missing. Reports when the
    /// disk has room again.
    pub(super) fn keep_room(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        if self.starting || self.must_write_first() {
            return;
        }
        if self.spares.is_empty() && (self.full || self.wants_spare()) {
            self.make(0, ops);
        }
        self.make_reserve(ops);
        let is_whole = self.spares.is_ready() && self.reserve.is_whole();
        if self.full && self.queue.is_empty() && is_whole {
            self.full = false;
            self.events.push_back(WalEvent::SpaceAgain);
        }
    }

    pub(super) fn make_reserve(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        if let Some(op) = self.reserve.make() {
            self.order(Purpose::Reserve, op, ops);
        }
    }

    pub(super) fn reserved(&mut self, result: io::Result<Done>, ops: &mut Vec<(Token, DiskOp)>) {
        match result {
            Ok(_) => {
                if let Some(op) = self.reserve.made() {
                    self.order(Purpose::Reserve, op, ops);
                }
            }
            // The unfinished file may exist already, if it could not be removed before.
            Err(error) if is_full(&error) || error.kind() == io::ErrorKind::AlreadyExists => {
                let op = self.reserve.give_up();
                self.order(Purpose::Release, op, ops);
            }
            Err(error) => self.poison(Fault::disk("cannot make the log's reserve", "wal", error)),
        }
    }

    /// Queues a write of recovery that erases torn batches, and that did not fit on the disk. It
    /// must succeed before any batch is issued.
    pub(super) fn clean_later(&mut self, op: DiskOp) {
        self.orders.insert(self.next_order, Purpose::Clean);
        self.refused.push((self.next_order, op));
        self.next_order += 1;
        self.cleaning += 1;
        self.report_full(String::from(
            "there is no room to remove unfinished log entries of the last run",
        ));
    }

    pub(super) fn cleaned(&mut self, result: io::Result<Done>) {
        match result {
            // A purge may have removed the file while the write was waiting.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.poison(Fault::disk("cannot clean up the log", "wal", error));
            }
            _ => self.cleaning -= 1,
        }
    }
}
