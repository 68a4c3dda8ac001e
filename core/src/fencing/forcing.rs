//! Decides whether a start with `--force-new-cluster` would split a cluster that still works.
//!
//! The flag is easily left in a unit file. So the member first exchanges handshakes with its peers
//! (`server/host/src/start/forced.rs`).
//!
//! Laws:
//!  1. The member does not force while it and the answering peers of its own history are a majority
//!     of the voters, in its own list or in a peer's.
//!  2. A wiped peer does not count. Nor does a peer that a restore or a forced start has separated
//!     from this member.
//!  3. Without any such peer the member forces, even if it has the only vote. Cluster managers force
//!     one member again and again.
//!
//! Worked example: n1 lists three voters. n2 was wiped, and n3 is silent, so n1 forces. If n3 had
//! answered with the data directory that n1 knows, n1 would start as an ordinary member.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::membership::Membership;
use crate::fencing::admission::OwnView;
use crate::fencing::marker::History;
use crate::fencing::standing::{Introduction, ListedMember, Standing};
use crate::id::MemberId;

/// The peers of its own history that a member has heard before a forced start.
#[derive(Debug)]
pub struct RollCall {
    own: OwnView,
    /// Each of these peers, with the voters that it lists.
    heard: BTreeMap<MemberId, Vec<MemberId>>,
    forced_peer: Option<MemberId>,
}

impl RollCall {
    /// `birth` is the id of the member's data directory. `known` has all members that may exist.
    pub fn new(member: MemberId, birth: u64, known: Membership) -> RollCall {
        RollCall {
            own: OwnView { member, birth, known, ..OwnView::default() },
            heard: BTreeMap::new(),
            forced_peer: None,
        }
    }

    /// What the member says in its handshakes. `saved` has the members of its checkpoint: a sole voter
    /// would halt as an old copy if it heard of a member whose addition was refused.
    pub fn standing(&self, saved: &Membership) -> Standing {
        let members = saved.members.values().map(|member| ListedMember {
            id: member.id,
            is_learner: member.is_learner,
            birth: self.own.birth_of(member.id).unwrap_or(0),
        });
        let history = Some(self.own.known.history());
        Standing { history, members: members.collect(), ..Standing::default() }
    }

    /// Counts a peer of this history (law 2).
    pub fn hear(&mut self, intro: &Introduction) {
        let (own, history) = (&self.own, self.own.known.history());
        let is_reborn = own.birth_of(intro.peer).is_some_and(|birth| birth != intro.birth);
        // Restored members know no births until they have had a leader. Wiped members have no marker.
        let is_kin = own.is_related(intro) || history != History::default();
        if intro.history() == Some(history) && is_kin && !is_reborn && !own.is_mistaken_by(intro) {
            let voters = intro.members().iter().filter(|listed| !listed.is_learner);
            self.heard.insert(intro.peer, voters.map(|listed| listed.id).collect());
        }
        let has_gone_on_alone = own.known.births.get(&intro.peer) == Some(&intro.birth)
            && intro.history().is_some_and(|other| other.forced != history.forced)
            && intro.members().iter().all(|listed| listed.id != own.member);
        self.forced_peer = has_gone_on_alone.then_some(intro.peer).or(self.forced_peer);
    }

    /// A running peer that was forced before, with the data directory that this member knows it by.
    pub fn forced_peer(&self) -> Option<MemberId> {
        self.forced_peer
    }

    /// Counts a member of etcd that lists this member. etcd records neither births nor markers.
    pub fn hear_etcd(&mut self, peer: MemberId, voters: Vec<MemberId>) {
        self.heard.insert(peer, voters);
    }

    /// The peers that were heard, if they and this member can elect a leader (laws 1 and 3).
    pub fn majority(&self) -> Option<BTreeSet<MemberId>> {
        let is_present = |id: &&MemberId| **id == self.own.member || self.heard.contains_key(id);
        let own: Vec<MemberId> = self.own.known.voters().map(|voter| voter.id).collect();
        let can_elect =
            |voters: &Vec<MemberId>| 2 * voters.iter().filter(is_present).count() > voters.len();
        (!self.heard.is_empty() && self.heard.values().chain([&own]).any(can_elect))
            .then(|| self.heard.keys().copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::response::Member;
    use crate::fencing::marker::Marker;

    /// The member `id` with the data directory `birth`. With `has_run`, it knows the birth `100 + n`
    /// of each voter `n`.
    fn member(
        id: u64,
        birth: u64,
        voters: &[u64],
        has_run: bool,
        marker: Option<Marker>,
    ) -> RollCall {
        let members = voters.iter().map(|id| Member { id: MemberId(*id), ..Member::default() });
        let mut known =
            Membership::decode(members.collect(), marker.map(Marker::id).into_iter().collect());
        known.births.extend(voters.iter().filter(|_| has_run).map(|id| (MemberId(*id), 100 + id)));
        RollCall::new(MemberId(id), birth, known)
    }

    fn stays(mut own: RollCall, peers: &[RollCall]) -> bool {
        for peer in peers {
            let standing = Some(peer.standing(&peer.own.known));
            own.hear(&Introduction { peer: peer.own.member, birth: peer.own.birth, standing });
        }
        own.majority().is_some()
    }

    #[test]
    fn only_a_majority_of_the_own_history_prevents_a_forced_start() {
        let of = |id, voters: &[u64]| member(id, 100 + id, voters, true, None);
        let (three, five) = (&[1, 2, 3], &[1, 2, 3, 4, 5]);
        assert!(stays(of(1, three), &[of(2, three)]));
        assert!(!stays(of(1, three), &[]) && !stays(of(1, &[1]), &[]));
        assert!(!stays(of(1, five), &[of(2, five)]));
        assert!(stays(of(1, five), &[of(2, &[1, 2, 3])]), "the cluster has shrunk since");
        let wiped = |id| member(id, 7, three, false, None);
        assert!(!stays(of(1, three), &[wiped(2), wiped(3)]));
        let forced = member(2, 102, &[2], true, Some(Marker::Forced(9)));
        assert!(!stays(of(1, three), &[forced]));
        let restored = |id| member(id, 7 + id, three, false, Some(Marker::Restored(9)));
        assert!(stays(restored(1), &[restored(2)]), "they have not met yet");
        assert!(!stays(restored(1), &[of(2, three), wiped(3)]));
    }
}
