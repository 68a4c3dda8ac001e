//! Decides which file formats a member may write, because its files are also its snapshots.
//!
//! Laws:
//!  1. A member begins to write the newest formats when all other members have said that they read
//!     them. Until the last member is upgraded, each can therefore go back to its old release.
//!  2. It returns to the first formats when a member says that it reads only these.
//!  3. Otherwise it keeps its formats. So a member that is down changes nothing.
//!
//! Worked example: n2 is upgraded and n3 is not, so n1 writes the first formats. When n3 connects
//! after its upgrade, n1 writes the newest ones.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::membership::Membership;
use holdfast_core::id::MemberId;
use holdfast_core::message::PeerHello;
use holdfast_storage::engine::Formats;

pub(super) struct PeerFormats {
    own: MemberId,
    /// The other members. `None` until this member is in the list itself: a new member replays old
    /// member lists, which may lack some of the present members.
    peers: Option<Vec<MemberId>>,
    /// The formats that each peer announced when it last connected. A peer may connect before it is
    /// a member.
    told: BTreeMap<MemberId, Formats>,
    /// Peers that have had to wait for a snapshot since they connected.
    waiting: BTreeSet<MemberId>,
}

impl PeerFormats {
    pub(super) fn new(own: MemberId) -> PeerFormats {
        PeerFormats { own, peers: None, told: BTreeMap::new(), waiting: BTreeSet::new() }
    }

    pub(super) fn set_members(&mut self, membership: &Membership) {
        let ids = membership.members.keys().copied();
        let is_member = membership.members.contains_key(&self.own);
        self.peers = is_member.then(|| ids.filter(|id| *id != self.own).collect());
        self.told.retain(|id, _| !membership.removed.contains(id));
    }

    pub(super) fn greeted(&mut self, peer: MemberId, hello: &PeerHello) {
        self.waiting.remove(&peer);
        self.told.insert(peer, if hello.reads_changes { Formats::Newest } else { Formats::First });
    }

    /// The formats that all members can read. `None` if unknown: the current ones then stay.
    pub(super) fn common(&self) -> Option<Formats> {
        let mut told = self.peers.as_ref()?.iter().map(|peer| self.told.get(peer));
        if told.clone().any(|formats| formats == Some(&Formats::First)) {
            return Some(Formats::First);
        }
        told.all(|formats| formats.is_some()).then_some(Formats::Newest)
    }

    /// Notes that a peer cannot read the snapshot that it needs. Returns false if that was known already.
    pub(super) fn begins_to_wait(&mut self, peer: MemberId) -> bool {
        self.waiting.insert(peer)
    }

    /// Whether a peer reads these formats, as far as that is known.
    pub(super) fn reads(&self, peer: MemberId, formats: Formats) -> bool {
        formats == Formats::First || self.told.get(&peer) != Some(&Formats::First)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_formats_are_written_only_when_every_peer_reads_them() {
        let mut formats = PeerFormats::new(MemberId(1));
        assert_eq!(formats.common(), None);
        formats.peers = Some(vec![MemberId(2), MemberId(3)]);
        let mut greet = |peer, reads_changes| {
            formats.greeted(MemberId(peer), &PeerHello { reads_changes, ..PeerHello::default() });
            (formats.common(), formats.reads(MemberId(3), Formats::Newest))
        };
        assert_eq!(greet(2, true), (None, true));
        assert_eq!(greet(9, false), (None, true), "9 is no member");
        assert_eq!(greet(3, false), (Some(Formats::First), false));
        assert_eq!(greet(3, true), (Some(Formats::Newest), true));
    }
}
