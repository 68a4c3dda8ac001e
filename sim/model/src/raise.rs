//! The jump of the revision after a restore or a forced start, as `docs/BACKUP.md` describes it.
//!
//! Worked example: the store is at r7, and the member has no clock. It goes on at r1000000007.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::api::request::{Put, Raise};
use holdfast_core::id::{LeaseId, RevSub, Revision};

use crate::Model;

impl Model {
    /// If the store has jumped over `revision`, the revision at which it has gone on.
    pub fn skipped_to(&self, revision: Revision) -> Option<Revision> {
        let jump =
            self.raises.iter().find(|(before, after)| *before < revision && revision < *after);
        jump.map(|(_, after)| *after)
    }

    /// If a watch from `start` may be refused because of a jump, the revision after that jump.
    pub fn watchable_from(&self, start: Revision) -> Option<Revision> {
        self.skipped_to(start).max(Some(self.first_watchable).filter(|first| start < *first))
    }

    /// Whether a read at `revision` may be refused as compacted.
    pub fn is_gone(&self, revision: Revision) -> bool {
        revision < self.compacted || self.skipped_to(revision).is_some()
    }

    pub(crate) fn raise(&mut self, raise: &Raise) {
        if raise.only_at.is_some_and(|revision| revision != self.revision) {
            return;
        }
        let known = i128::from(self.revision.max(raise.archived).0);
        let ms_since_2026 = i128::from(raise.unix_ms) - 1_767_225_600_000;
        let by_clock = 10_i128.pow(11) + 100 * ms_since_2026;
        let is_clock_usable =
            ms_since_2026 >= 0 && (known + 1..=i64::MAX.into()).contains(&by_clock);
        let first = if is_clock_usable { by_clock } else { known + 10_i128.pow(9) };
        if first + 10_i128.pow(9) < i64::MAX.into() {
            let certain = (i128::from(self.revision.0) - i128::from(raise.doubtful)).max(1);
            self.raises.push((Revision(certain as i64), Revision(first as i64)));
            if certain < self.revision.0.into() {
                self.first_watchable = Revision(first as i64);
            }
            self.revision = Revision(first as i64);
            self.put_again(Revision(certain as i64));
        }
    }

    /// Puts the keys again that were last written after `certain`, in the order of those writes.
    fn put_again(&mut self, certain: Revision) {
        let live = self.newest().filter(|(_, it)| it.value.is_some() && it.at.main > certain);
        let keys: BTreeMap<RevSub, Bytes> = live.map(|(key, it)| (it.at, key.clone())).collect();
        let main = self.revision.next();
        for (key, sub) in keys.into_values().zip(0..) {
            let (value, lease) = (Bytes::new(), LeaseId::NONE);
            let put =
                Put { key, value, lease, prev_kv: false, ignore_value: true, ignore_lease: true };
            self.put(&put, RevSub { main, sub });
            self.revision = main;
        }
    }
}
