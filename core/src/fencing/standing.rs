//! Tells histories apart that have the same cluster id and the same member ids.
//!
//! A restore and `--force-new-cluster` each begin a new history, and members of the old one may
//! still run. Both leave a *marker* in the state ([`crate::fencing::marker`]).
//!
//! Leaves out which peers a member accepts (`admission.rs`), and when it stops
//! (`fencing/disputes.rs`).

use crate::fencing::marker::History;
use crate::id::MemberId;

/// What a member tells a peer about its cluster when a connection opens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Its history. `None` if its state does not show that yet, as in a member that is joining.
    pub history: Option<History>,
    /// The members in its applied state.
    pub members: Vec<ListedMember>,
    /// How much the sender has committed. `None` in the roll call before a forced start.
    pub contents: Option<Contents>,
    /// Whether it may be a clone (`fencing/placement.rs`). `None` in that roll call, too.
    pub may_be_clone: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contents {
    #[default]
    Nothing,
    /// The sender has committed entries, but none of them has written a key.
    Entries,
    Keys,
}

/// A member, as the sender of a [`Standing`] knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedMember {
    pub id: MemberId,
    pub is_learner: bool,
    /// The member's birth (random id of its data directory), or 0 if the sender does not know it.
    pub birth: u64,
}

/// What a peer has said about itself in a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    pub peer: MemberId,
    /// The random id of the peer's data directory.
    pub birth: u64,
    /// `None` if its Hello had no room for it.
    pub standing: Option<Standing>,
}

impl Introduction {
    pub(crate) fn history(&self) -> Option<History> {
        self.standing.as_ref()?.history
    }

    /// What the peer has committed. A restored peer has keys, also if it has not said so.
    pub(crate) fn contents(&self) -> Option<Contents> {
        let is_restored = self.history().is_some_and(|history| history.restored != 0);
        self.standing.as_ref()?.contents.or(is_restored.then_some(Contents::Keys))
    }

    pub(crate) fn members(&self) -> &[ListedMember] {
        self.standing.as_ref().map_or(&[], |standing| &standing.members)
    }

    /// The birth (id of the data directory) that the peer knows for a member.
    pub(crate) fn birth_of(&self, member: MemberId) -> Option<u64> {
        let listed = self.members().iter().find(|listed| listed.id == member);
        listed.map(|listed| listed.birth).filter(|birth| *birth != 0)
    }
}
