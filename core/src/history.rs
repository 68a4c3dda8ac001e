//! Tells histories apart that have the same cluster id and the same member ids.
//!
//! A restore and `--force-new-cluster` each begin a new history, and members of the old one may
//! still run. Both leave a *marker* in the state: an id in the table of removed members that never
//! belonged to a process. Every release keeps that table in its checkpoints and snapshots, and
//! changes it in the same way. So members of different releases have equal states and digests.
//!
//! Leaves out which peers a member accepts ([`Admission`]), and when it stops
//! (`node/members/disputes.rs`).
//!
//! Laws:
//!  1. The marker of a restore depends only on the restored revision. So members that restore one
//!     snapshot separately have the same history.
//!  2. The marker of a forced start is random.
//!
//! Price: two restores of the same revision have the same marker. Only the births of their members
//! tell them apart.
//!
//! Worked example: n1 and n2 restore revision 7, and get the marker `ffffff0100000007`. n3 still has
//! its data from before, without a marker. n1 and n2 refuse n3.

use crate::api::membership::Membership;
use crate::id::{Incarnation, MemberId, Revision};

mod admission;
#[doc(hidden)]
pub mod lineage;
#[doc(hidden)]
pub mod newcomer;

pub(crate) use admission::OwnView;
pub use admission::{Admission, LogFacts};

/// The upper halves of the two kinds of markers. The id of a member is a hash, so one of two
/// thousand million ids looks like a marker.
const RESTORED: u64 = 0xffff_ff01;
const FORCED: u64 = 0xffff_ff02;

/// The identity of a history. The default is that of a cluster that was founded without data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The marker of the restore with which the cluster began, or 0.
    pub restored: u64,
    /// The sum of the markers of all forced starts, or 0.
    pub forced: u64,
}

impl History {
    /// The history of the state that has this membership.
    pub fn of(known: &Membership) -> History {
        let sum = |kind: u64| {
            let markers = MemberId(kind << 32)..MemberId((kind + 1) << 32);
            known.removed.range(markers).fold(0, |sum: u64, id| sum.wrapping_add(id.0))
        };
        History { restored: sum(RESTORED), forced: sum(FORCED) }
    }
}

/// Whether an id is a marker, and so names no process.
pub fn is_marker(id: MemberId) -> bool {
    matches!(id.0 >> 32, RESTORED | FORCED)
}

/// The marker of a restore whose newest revision is `revision`.
pub(crate) fn restore_marker(revision: Revision) -> MemberId {
    marker(RESTORED, revision.0 as u64)
}

/// The marker of a forced start in this run of a member.
pub(crate) fn force_marker(incarnation: Incarnation) -> MemberId {
    marker(FORCED, incarnation.0)
}

fn marker(kind: u64, number: u64) -> MemberId {
    MemberId(kind << 32 | u64::from((number ^ number >> 32) as u32))
}

/// What a member tells a peer about its cluster when a connection opens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Its history. `None` if its state does not show that yet, as in a member that is joining.
    pub history: Option<History>,
    /// The members in its applied state.
    pub members: Vec<ListedMember>,
    /// What it has committed. `None` from a release before peer protocol 8.
    pub contents: Option<Contents>,
}

/// How much a member has committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contents {
    /// No entry.
    #[default]
    Nothing,
    /// Entries, none of which has written a key.
    Entries,
    /// A key was written.
    Keys,
}

/// A member, as the sender of a [`Standing`] knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedMember {
    /// Its id.
    pub id: MemberId,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Its birth, or 0 if the sender does not know it.
    pub birth: u64,
}

/// What a peer has said about itself in a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// Its id.
    pub peer: MemberId,
    /// The birth of its data directory.
    pub birth: u64,
    /// `None` from a release before peer protocol 5.
    pub standing: Option<Standing>,
}

impl Introduction {
    pub(crate) fn history(&self) -> Option<History> {
        self.standing.as_ref()?.history
    }

    /// What the peer has committed. A peer of an older release shows that only after a restore.
    pub(crate) fn contents(&self) -> Option<Contents> {
        let is_restored = self.history().is_some_and(|history| history.restored != 0);
        self.standing.as_ref()?.contents.or(is_restored.then_some(Contents::Keys))
    }

    pub(crate) fn members(&self) -> &[ListedMember] {
        self.standing.as_ref().map_or(&[], |standing| &standing.members)
    }

    /// The birth by which the peer knows a member.
    pub(crate) fn birth_of(&self, member: MemberId) -> Option<u64> {
        let listed = self.members().iter().find(|listed| listed.id == member);
        listed.map(|listed| listed.birth).filter(|birth| *birth != 0)
    }
}
