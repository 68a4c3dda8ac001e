//! Begins each change of the encryption keys with a snapshot, so that the new key alone restores
//! everything from then on.
//!
//! An encrypted object does not show its keys, and a member has no secret key to try. So a writer
//! names its keys in a *key record*.
//!
//! Laws:
//!  1. A member with keys writes only while the timeline's newest key record names these keys.
//!  2. A snapshot is due while the newest one is older than that record. So a member that ends
//!     between the two leaves the snapshot to the next writer.
//!  3. Only a member that may write a snapshot writes a key record. So a follower that stops during
//!     a rolling change of keys leaves its entries to the leader.
//!
//! The object store keeps a member without keys from writing to an encrypted archive.
//!
//! Worked example: the newest snapshot has entry 500 and the key A. A leader with the key B writes a
//! record at entry 900, then a snapshot. The key B restores every state from entry 900 on.

use holdfast_core::id::{Index, Position};

use super::{Archiver, Order, Seen, UnderWay};
use crate::inventory::Inventory;
use crate::name::{Content, Moment, Name};
use crate::time::Time;

#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The fingerprint of this member's keys. `None` if it does not encrypt.
    own: Option<u64>,
    /// The newest key record of the timeline.
    record: Option<Name>,
}

impl Keys {
    pub(super) fn listed(&mut self, inventory: &Inventory) {
        self.record = inventory.key_records().last().map(|record| record.name);
    }

    pub(super) fn recorded(&mut self, name: Name) {
        self.record = Some(name);
    }

    /// The fingerprint of this member's keys, if the newest record does not name them (law 1).
    pub(super) fn unrecorded(&self) -> Option<u64> {
        self.own.filter(|own| {
            let content = self.record.map(|record| record.content);
            !matches!(content, Some(Content::Keys { fingerprint, .. }) if fingerprint == *own)
        })
    }

    /// Whether the keys have changed after the snapshot at `base`, and by the entry `applied`.
    pub(super) fn have_changed(&self, base: Index, applied: Index) -> bool {
        let from = self.record.filter(|_| self.own.is_some()).map(|record| record.end().at.index);
        from.is_some_and(|from| base < from && from <= applied)
    }
}

impl Archiver {
    /// Gives the archiver a hash of the public keys for which its objects are encrypted.
    pub fn encrypts(&mut self, fingerprint: Option<u64>) {
        self.keys.own = fingerprint;
    }

    pub(super) fn record_keys(&mut self, fingerprint: u64, seen: &Seen) -> Option<Order> {
        if !self.may_begin(seen.now) {
            self.give_up_stop();
            return None;
        }
        // The record must follow the last snapshot and the last record, even if this member's log
        // or clock is behind.
        let base = self.charge.as_ref().and_then(|charge| charge.base);
        let index = base.map_or(Index(0), |base| base.at.index.next()).max(seen.applied.index);
        let time = self.keys.record.map_or(Time(0), |last| Time(last.end().time.0 + 1));
        let at = Position { index, ..seen.applied };
        let from = Moment { at, revision: seen.revision, time: time.max(seen.time) };
        let name = self.name(Content::Keys { from, fingerprint });
        self.under_way = Some(UnderWay::Keys(name));
        Some(Order::Complete { name, replaces: Vec::new() })
    }
}
