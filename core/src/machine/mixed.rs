//! The replicated state of a *mixed* cluster, which may have members of etcd, and its *switch* to
//! Holdfast's own rules.
//!
//! ```text
//! Table::Meta  "etcd"  → 01 major minor patch (major minor)?   mixed: etcd's release, a downgrade's target
//!                      | 02 index (8 bytes big-endian)         switched by that entry
//! ```
//!
//! A cluster that Holdfast has founded has no such row. Leaves out etcd's protocol (`net/takeover`).
//!
//! Laws:
//!  1. A mixed state stores nothing that a snapshot of etcd would lose: no births, no digest, no entry
//!     of a lease's grant, and no origin of an alarm. So members have equal tables at the switch,
//!     whether they have followed the log or imported a snapshot. Only their counts of bytes may differ.
//!  2. A command has the effect that it has in etcd (`mixed/rules.rs`).
//!  3. The switch names all members, and is refused if the members are others by then. Its proposer
//!     has met each of them over Holdfast's protocol. So no member of etcd is left.
//!  4. A switched state never becomes mixed again.
//!
//! Worked example: n4 proposes the switch of n4, n5 and n6, while an operator adds an etcd as n7. The
//! addition comes first in the log. All members refuse the switch, and the cluster stays mixed.

mod grants;
mod inverted;
mod members;
pub(super) mod rules;

use std::fmt;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::draft::Draft;
use super::{auth, cluster};
use crate::api::auth::{Permission, Role};
use crate::api::membership::Version;
use crate::api::rejection::Rejection;
use crate::api::request::Op;
use crate::api::response::{Body, Member};
use crate::audit::Audit;
use crate::id::{Incarnation, Index, MemberId, RequestId};
use crate::store::{Batch, Change, Mark, Table, View};

pub use members::{is_mislabelled, mislabel};
pub use rules::permits_inverted;

const KEY: &[u8] = b"etcd";
const MIXED: u8 = 1;
const SWITCHED: u8 = 2;

/// A release of etcd: its major, minor and patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u8, pub u8, pub u8);

impl Release {
    /// The oldest release whose rules Holdfast knows.
    pub const OLDEST: Release = Release(3, 6, 0);

    /// Reads a text such as `3.7.1` or `3.7.0-rc.1`.
    pub fn parse(text: &str) -> Option<Release> {
        let mut numbers = text.split(['-', '+']).next()?.split('.').map(|part| part.parse().ok());
        let release = Release(numbers.next()??, numbers.next()??, numbers.next()??);
        numbers.next().is_none().then_some(release)
    }

    /// The release without its patch number.
    pub fn version(self) -> Version {
        Version { major: self.0, minor: self.1 }
    }

    /// Adds a permission to a role's list, as etcd's own build of this release does.
    #[doc(hidden)]
    pub fn grant(self, list: &mut Vec<Permission>, new: &Permission) {
        let go = if self < Release(3, 6, 5) { grants::GO_1_23 } else { grants::LATER_GO };
        grants::grant(list, new, go);
    }

    /// The id of a request that an etcd of this release has numbered. No member has the id 0, so
    /// no member of Holdfast answers the request.
    pub fn request(self, number: u64) -> RequestId {
        let packed = u32::from_be_bytes([0, self.0, self.1, self.2]);
        RequestId { member: MemberId(0), incarnation: Incarnation(packed.into()), sequence: number }
    }

    /// The release in an id of [`Release::request`]. `None` for a request of Holdfast.
    pub fn of_request(id: RequestId) -> Option<Release> {
        match (id.member.0, id.incarnation.0.to_be_bytes()) {
            (0, [0, 0, 0, 0, 0, major @ 1..=255, minor, patch]) => {
                Some(Release(major, minor, patch))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// What a mixed state knows about its members of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mixed {
    /// The release of the etcd that has sent the last command, or the snapshot.
    pub release: Release,
    /// The target of etcd's downgrade, while one is under way.
    pub downgrade: Option<Version>,
}

impl Mixed {
    /// `None` if the state is not mixed.
    pub fn of(view: &dyn View) -> Option<Mixed> {
        let row = view.table(Table::Meta, KEY)?;
        let [MIXED, major, minor, patch, ref target @ ..] = row[..] else { return None };
        let downgrade = target.first_chunk().map(|&[major, minor]| Version { major, minor });
        Some(Mixed { release: Release(major, minor, patch), downgrade })
    }

    fn value(self) -> Bytes {
        let Release(major, minor, patch) = self.release;
        let target = self.downgrade.into_iter().flat_map(|target| [target.major, target.minor]);
        [MIXED, major, minor, patch].into_iter().chain(target).collect()
    }

    pub(super) fn row(self) -> Change {
        Change::Set { table: Table::Meta, key: Bytes::from_static(KEY), value: self.value() }
    }
}

/// The entry that has switched a state that was mixed.
pub fn switched_at(view: &dyn View) -> Option<Index> {
    let row = view.table(Table::Meta, KEY)?;
    Some(Index(u64::from_be_bytes(row.strip_prefix(&[SWITCHED])?.try_into().ok()?)))
}

/// The state before the first entry of etcd's log. The first entries add the founders.
pub fn genesis() -> Batch {
    let mut batch = Batch::new(Mark::EMPTY);
    batch.push(Mixed { release: Release::OLDEST, downgrade: None }.row());
    // An import always writes this row, and the call Hash covers it.
    let (key, value) = auth::state_row(Default::default());
    batch.push(Change::Set { table: Table::Auth, key, value });
    batch
}

/// A command that only a mixed state carries out. It is encoded as an audit of an impossible index,
/// which changes no other state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// Stands for a request of etcd that changes nothing.
    Nothing,
    /// etcd begins a downgrade to this version, or ends one.
    Downgrade(Option<Version>),
    /// The switch of these members, in the order of their ids (law 3).
    Switch(Vec<MemberId>),
}

impl Note {
    /// The note as an operation.
    pub fn op(&self) -> Op {
        let digests = match self {
            Note::Nothing => vec![],
            Note::Downgrade(None) => vec![1],
            Note::Downgrade(Some(target)) => vec![1, target.major.into(), target.minor.into()],
            Note::Switch(ids) => {
                let halves = ids.iter().flat_map(|id| [(id.0 >> 32) as u32, id.0 as u32]);
                [2].into_iter().chain(halves).collect()
            }
        };
        Op::Audit(Audit { from: Index(u64::MAX), digests })
    }

    /// The note that an operation is, if it is one.
    pub fn of(op: &Op) -> Option<Note> {
        let Op::Audit(Audit { from: Index(u64::MAX), digests }) = op else { return None };
        Some(match digests[..] {
            [1] => Note::Downgrade(None),
            [1, major, minor] => {
                Note::Downgrade(Some(Version { major: major as u8, minor: minor as u8 }))
            }
            [2, ref halves @ ..] => {
                let id = |pair: &[u32]| MemberId(u64::from(pair[0]) << 32 | u64::from(pair[1]));
                Note::Switch(halves.chunks_exact(2).map(id).collect())
            }
            _ => Note::Nothing,
        })
    }
}

/// Carries out a note.
fn perform(draft: &mut Draft<'_>, mixed: Mixed, note: Note) -> Result<Body, Rejection> {
    match note {
        Note::Nothing => {}
        Note::Downgrade(downgrade) => {
            draft.set(Table::Meta, Bytes::from_static(KEY), Mixed { downgrade, ..mixed }.value());
        }
        Note::Switch(ids) => {
            let members = cluster::members(draft.view());
            if !members.iter().map(|member| member.id).eq(ids) {
                return Err(Rejection::Unhealthy);
            }
            switch(draft, &members);
        }
    }
    Ok(Body::Done)
}

/// Ends the mixed state. Later members join as if `members` had founded the cluster.
fn switch(draft: &mut Draft<'_>, members: &[Member]) {
    let value = [&[SWITCHED][..], &draft.applied().index.0.to_be_bytes()].concat();
    draft.set(Table::Meta, Bytes::from_static(KEY), value.into());
    draft.set(Table::Meta, Bytes::from_static(cluster::GENESIS), cluster::encode_all(members));
    for member in cluster::members(draft.view()) {
        draft.clear(Table::Meta, members::label_key(member.id));
    }
    draft.view().table_scan(Table::Roles, b"", &mut |name, row| {
        if let Some(role) = auth::decode_role(row) {
            draft.set(Table::Roles, Bytes::copy_from_slice(name), auth::encode_role(&merged(role)));
        }
        ControlFlow::Continue(())
    });
}

/// A role with one permission for each range, in order. etcd can have several permissions for one
/// range, and grants their union.
pub fn merged(mut role: Role) -> Role {
    role.permissions.sort();
    role.permissions.dedup_by(|later, kept| {
        let is_same = (&later.key, &later.range_end) == (&kept.key, &kept.range_end);
        if is_same {
            kept.kind = kept.kind.union(later.kind);
        }
        is_same
    });
    role
}
