//! Types for membership: the changes that clients ask for, and what each member knows of the
//! others.
//!
//! Leaves out: deciding a change ([`crate::machine`]), and when one may be proposed
//! ([`crate::node`]).
//!
//! Laws:
//!  1. A change is the only command of its entry, and the entry's kind is
//!     [`ConfChange`](crate::entry::EntryKind::ConfChange) exactly if it carries one.
//!  2. Each change adds, promotes or removes at most one voter, so that the majorities before and
//!     after it overlap (thesis 4.1). [`MemberChange::ForceNew`] is the exception: with it an
//!     operator gives up all other members.
//!
//! Worked example: replacing n3 by n4 is `Add n4 (learner)`, `Promote n4`, `Remove n3`. These are
//! three entries. The voters after each entry commit the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::api::response::Member;
use crate::fencing::marker::{History, Marker};
use crate::id::MemberId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Cluster.MemberAdd. The edge has chosen the id.
    Add {
        id: MemberId,
        /// Its peer URLs; at least one.
        peer_urls: Vec<String>,
        is_learner: bool,
        /// `--max-learners` of the member that was asked.
        learners_max: u64,
    },
    /// Cluster.MemberPromote: a learner gets its vote.
    Promote {
        id: MemberId,
    },
    /// Cluster.MemberUpdate: other peer URLs; nothing else changes.
    Update {
        id: MemberId,
        /// Its peer URLs from now on, instead of all others.
        peer_urls: Vec<String>,
    },
    Remove {
        id: MemberId,
    },
    /// `--force-new-cluster`: `id` is the only member from now on, and has a vote.
    ForceNew {
        id: MemberId,
    },
    /// `--force-new-cluster` records its marker (the id of the new history).
    /// [`MemberChange::ForceNew`] follows in the next entry.
    BeginHistory(Marker),
}

impl MemberChange {
    pub fn id(&self) -> MemberId {
        match self {
            MemberChange::Add { id, .. }
            | MemberChange::Promote { id }
            | MemberChange::Update { id, .. }
            | MemberChange::Remove { id }
            | MemberChange::ForceNew { id } => *id,
            MemberChange::BeginHistory(marker) => marker.id(),
        }
    }
}

impl fmt::Display for MemberChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberChange::Add { id, is_learner: true, .. } => write!(f, "add learner {id}"),
            MemberChange::Add { id, .. } => write!(f, "add {id}"),
            MemberChange::Promote { id } => write!(f, "promote {id}"),
            MemberChange::Update { id, .. } => write!(f, "update {id}"),
            MemberChange::Remove { id } => write!(f, "remove {id}"),
            MemberChange::ForceNew { id } => write!(f, "force a new cluster of {id}"),
            MemberChange::BeginHistory(marker) => write!(f, "{}", marker.stored_change()),
        }
    }
}

impl Marker {
    /// The change as which [`MemberChange::BeginHistory`] is stored in the log and in the tables.
    pub fn stored_change(self) -> MemberChange {
        let (id, peer_urls) = (self.id(), Vec::new());
        MemberChange::Add { id, peer_urls, is_learner: true, learners_max: u64::MAX }
    }
}

/// A member's peer URL. The log, the tables and the API all carry it in its encoded text form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerUrl<'a> {
    Own(&'a str),
    /// A replacement member gets this URL when the old member is removed. Until then the URL has a
    /// suffix, so it cannot be dialled and differs from the old member's URL.
    Pending(&'a str),
}

const PENDING: &str = "#pending";

impl<'a> PeerUrl<'a> {
    pub fn decode(text: &'a str) -> PeerUrl<'a> {
        let url = text.trim_end_matches(PENDING);
        if url == text { PeerUrl::Own(url) } else { PeerUrl::Pending(url) }
    }

    pub fn encode(self) -> String {
        match self {
            PeerUrl::Own(url) => url.to_owned(),
            PeerUrl::Pending(url) => format!("{url}{PENDING}"),
        }
    }

    pub fn url(self) -> &'a str {
        let (PeerUrl::Own(url) | PeerUrl::Pending(url)) = self;
        url
    }

    /// The URL as a command-line flag would give it: without a `#fragment`. The API allows a
    /// fragment after the path of a Unix socket.
    pub fn as_flag(self) -> &'a str {
        self.url().split('#').next().unwrap_or_default()
    }
}

/// A member's version, or the cluster version (one that all members support). `Display` gives
/// etcd's text, such as `3.7.0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub major: u8,
    pub minor: u8,
}

impl Version {
    /// The version of this program.
    pub const OWN: Version = Version { major: 3, minor: 7 };
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

/// What a started member tells the cluster, beside its name and client URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// The member's birth: a random, non-zero id that its data directory gets at creation. A member
    /// that returns with another birth has lost its votes and its acknowledged entries.
    pub birth: u64,
    pub version: Version,
}

/// What the flags of a process say about its member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertised {
    pub name: String,
    /// `--initial-advertise-peer-urls`.
    pub peer_urls: Vec<String>,
}

/// All members, as one member's state knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub members: BTreeMap<MemberId, Member>,
    /// Ids that are never used again: those of removed members, and markers (records of a restore
    /// or a forced start).
    pub removed: BTreeSet<MemberId>,
    /// The birth (random id of the data directory) that each started member has announced.
    pub births: BTreeMap<MemberId, u64>,
    /// The peer URLs that each member with [pending](PeerUrl::Pending) URLs waits for.
    pub pending_urls: BTreeMap<MemberId, Vec<String>>,
}

impl Membership {
    /// Reads the stored rows, which have pending URLs as text.
    pub fn decode(members: Vec<Member>, removed: BTreeSet<MemberId>) -> Membership {
        let pending_urls = members.iter().filter_map(|member| {
            let urls = member.peer_urls.iter().map(|text| PeerUrl::decode(text));
            let is_pending = urls.clone().any(|url| matches!(url, PeerUrl::Pending(_)));
            is_pending.then(|| (member.id, urls.map(|url| url.url().to_owned()).collect()))
        });
        Membership {
            pending_urls: pending_urls.collect(),
            members: members.into_iter().map(|member| (member.id, member)).collect(),
            removed,
            births: BTreeMap::new(),
        }
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| !member.is_learner)
    }

    pub fn history(&self) -> History {
        History::of_markers(self.removed.iter().filter_map(|id| Marker::decode(id.0)))
    }

    pub fn removed_members(&self) -> impl Iterator<Item = MemberId> {
        self.removed.iter().copied().filter(|id| Marker::decode(id.0).is_none())
    }

    /// Whether the cluster has ever removed a member, was restored, or was forced to start.
    pub(crate) fn has_past(&self) -> bool {
        !self.removed.is_empty()
    }

    /// Why a peer with this id and birth (id of its data directory) is refused; `None` if it is accepted.
    pub fn refusal(&self, peer: MemberId, birth: u64) -> Option<PeerRefusal> {
        if self.removed.contains(&peer) {
            return Some(PeerRefusal::Removed);
        }
        if !self.members.contains_key(&peer) {
            return Some(PeerRefusal::Unknown);
        }
        let known = self.births.get(&peer);
        let is_reborn = known.is_some_and(|known| *known != birth);
        is_reborn.then_some(PeerRefusal::Reborn)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRefusal {
    /// Its id is not in the list of members, or not yet.
    Unknown,
    Removed,
    /// The peer has a member's id, but a different data directory. So it lacks that member's votes
    /// and acknowledged entries.
    Reborn,
    /// A restore or a forced start has separated the peer from this member ([`crate::fencing::standing`]).
    OtherHistory,
    /// The peer is a clone: another process runs under its member id, and answers at that member's
    /// addresses.
    Twin,
}
