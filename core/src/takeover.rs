//! The take-over of a running etcd cluster. The cluster is *mixed* while it may have members of
//! etcd, and follows etcd's [`Rules`] until its *switch* to Holdfast's own log. The state machine
//! and the node act on these rules in one file each: `machine/takeover.rs` and `node/takeover.rs`.
//!
//! ```text
//! Table::Meta  "etcd"  → 01 major minor patch (major minor)?   mixed: etcd's release, a downgrade's target
//!                      | 02 index (8 bytes big-endian)         switched by that entry
//! ```
//!
//! A cluster that Holdfast has founded has no such row. Leaves out etcd's protocol (`net/etcd-peer`).
//!
//! Laws:
//!  1. A mixed state stores nothing that a snapshot of etcd would lose: no births (data directory
//!     ids), no digest, no log index of a lease's grant, and no origin of an alarm. So members have
//!     equal tables at the switch, whether they have followed the log or imported a snapshot. Only
//!     their counts of bytes may differ.
//!  2. A command has the effect that it has in etcd (`takeover/release.rs`).
//!  3. The switch command lists all members, and is refused if the membership has changed by then.
//!     Its proposer has met each of them over Holdfast's protocol. So no member of etcd is left.
//!  4. A switched state never becomes mixed again.
//!
//! As in etcd, a write to a mixed cluster can time out when the leader changes, and a late expiry
//! can end a new lease that has the id of an old one. After a restore with `--bump-revision`,
//! `endpoint hashkv` gives another hash when the last etcd has left.
//!
//! Worked example: n4 proposes the switch of n4, n5 and n6, while an operator adds an etcd as n7. The
//! addition comes first in the log. All members refuse the switch, and the cluster stays mixed.

mod grants;
pub(crate) mod inverted;
pub(crate) mod members;
mod release;

use bytes::Bytes;

use crate::api::membership::Version;
use crate::id::Index;
use crate::store::{Change, Table, View};

pub use grants::merged;
pub use members::{is_mislabelled, mislabel};
pub use release::Release;

pub(crate) const KEY: &[u8] = b"etcd";
const MIXED: u8 = 1;
const SWITCHED: u8 = 2;

/// The rules by which a state applies its commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    Holdfast,
    Etcd(Mixed),
}

impl Rules {
    pub fn of(view: &dyn View) -> Rules {
        Mixed::of(view).map_or(Rules::Holdfast, Rules::Etcd)
    }

    /// Returns the rules after more entries were applied. Reads `view` only under etcd's rules,
    /// because Holdfast's rules are final (law 4).
    pub fn advanced(self, view: &dyn View) -> Rules {
        if self == Rules::Holdfast { self } else { Rules::of(view) }
    }

    /// A simple token names the log index of its login minus this lag: 1 with etcds, otherwise 0.
    pub fn token_lag(self) -> u64 {
        u64::from(self != Rules::Holdfast)
    }

    /// Whether the state stores births (data directory ids). With etcds it does not (law 1).
    pub fn records_births(self) -> bool {
        self == Rules::Holdfast
    }

    /// The log index that a lease records for its grant: 0 in a cluster with etcds (law 1).
    pub(crate) fn recorded_grant(self, granted: Index) -> Index {
        if self == Rules::Holdfast { granted } else { Index(0) }
    }

    /// Whether an invalid command must be refused before it is proposed, since etcds might apply it.
    pub(crate) fn refuses_before_log(self) -> bool {
        self != Rules::Holdfast
    }
}

/// What the state of a mixed cluster (one that may have etcds) records about its etcds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mixed {
    /// The release of the etcd that has sent the last command, or the snapshot.
    pub release: Release,
    /// The target of etcd's downgrade, while one is under way.
    pub downgrade: Option<Version>,
}

impl Mixed {
    /// `None` if the cluster has switched to Holdfast's own log, or never had etcds.
    pub fn of(view: &dyn View) -> Option<Mixed> {
        let row = view.table(Table::Meta, KEY)?;
        let [MIXED, major, minor, patch, ref target @ ..] = row[..] else { return None };
        let downgrade = target.first_chunk().map(|&[major, minor]| Version { major, minor });
        Some(Mixed { release: Release(major, minor, patch), downgrade })
    }

    pub(crate) fn value(self) -> Bytes {
        let Release(major, minor, patch) = self.release;
        let target = self.downgrade.into_iter().flat_map(|target| [target.major, target.minor]);
        [MIXED, major, minor, patch].into_iter().chain(target).collect()
    }

    pub(crate) fn row(self) -> Change {
        Change::Set { table: Table::Meta, key: Bytes::from_static(KEY), value: self.value() }
    }
}

/// The entry at which the cluster has switched from etcd's log to Holdfast's, if it has.
pub fn switched_at(view: &dyn View) -> Option<Index> {
    let row = view.table(Table::Meta, KEY)?;
    Some(Index(u64::from_be_bytes(row.strip_prefix(&[SWITCHED])?.try_into().ok()?)))
}

/// The value of the row "etcd" after the switch to Holdfast's log at the entry `at`.
pub(crate) fn switched_value(at: Index) -> Bytes {
    [&[SWITCHED][..], &at.0.to_be_bytes()].concat().into()
}
