//! Decides which peers a member accepts. The server and the simulator both ask this code.
//!
//! The log records the birth (random id of the data directory) of every member. A starting member
//! reads the births from its whole log before it has applied the log. In each handshake a member
//! sends its markers (records of restores and forced starts), its members and their births. Births
//! distinguish a cluster that was founded anew from the previous one.
//!
//! Leaves out what a member does when peers refuse it (`fencing/disputes.rs`).
//!
//! Laws:
//!  1. A removed peer is refused.
//!  2. A peer is refused if the state or the log has another birth for it. If neither has one, the
//!     first birth that the peer has sent since this process started counts.
//!  3. A peer of another history is refused.
//!  4. After a forced start, a peer that the state does not list must show the same history. The
//!     old cluster may have added members that the forced member has never heard of.
//!  5. A member is one process. While one process answers on a connection of either direction, any other
//!     with its id is refused. A process that this member has dialled takes priority over one with only an
//!     inbound connection. Otherwise a clone could displace its original by connecting first.
//!
//! Price: a member that was down when a peer's birth was logged cannot tell whether that peer has lost its
//! data or starts for the first time. The two can then form a majority that lacks acknowledged writes. A
//! new member waits up to five seconds for its birth to be logged before it serves clients.
//!
//! Worked example: n1 was forced to go on alone, and has added n5. The old cluster has added n4,
//! which dials n1. n4 lacks the marker of the forced start, so n1 refuses it.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::membership::{Membership, PeerRefusal};
use crate::api::response::Member;
use crate::fencing::marker::History;
use crate::fencing::newcomer::Listing;
use crate::fencing::standing::{Contents, Introduction, ListedMember, Standing};
use crate::id::{ClusterId, Incarnation, MemberId};

/// Facts from a member's log that its applied state may not show yet. They are needed because a
/// restarted member already meets its peers while it replays its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFacts {
    /// The first birth (id of the data directory) of each member in the log at startup. Also
    /// includes the births from a state that cannot be loaded.
    pub(crate) births: BTreeMap<MemberId, u64>,
    /// The ids of removed members, taken from a state that was lost.
    pub(crate) removed: BTreeSet<MemberId>,
    /// The checkpoint at startup had data but no births (ids of data directories), as after a
    /// restore. Restores by 0.1.0 may leave no other trace.
    pub(crate) is_imported: bool,
    /// The durable log reaches beyond the checkpoint that was loaded at startup.
    pub(crate) has_entries: bool,
    /// This member's `--force-new-cluster` entry is not applied yet.
    pub(crate) is_forcing: bool,
    pub(crate) contents: Contents,
    /// This member's peer URLs from the member list. Set only while this process may be a clone.
    pub listed_urls: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct OwnView {
    pub member: MemberId,
    pub birth: u64,
    pub known: Membership,
    pub log: LogFacts,
}

impl OwnView {
    /// This member's history; `None` while its state may not show it yet. A joining member replays
    /// the whole log, and knows all restores and forced starts only once it is in the member list.
    pub(crate) fn history(&self) -> Option<History> {
        let history = self.known.history();
        let is_unused = self.known.births.is_empty() && !self.log.has_entries;
        let is_open = self.log.is_forcing || (is_unused && history == History::default());
        (self.lists(self.member) && !is_open).then_some(history)
    }

    pub(crate) fn lists(&self, member: MemberId) -> bool {
        self.known.members.contains_key(&member)
    }

    pub(crate) fn is_only_voter(&self) -> bool {
        self.known.voters().map(|voter| voter.id).eq([self.member])
    }

    pub(crate) fn birth_of(&self, member: MemberId) -> Option<u64> {
        self.known.births.get(&member).or(self.log.births.get(&member)).copied()
    }

    /// Whether a peer knows this member's id with another birth (id of the data directory).
    pub(crate) fn is_mistaken_by(&self, intro: &Introduction) -> bool {
        intro.birth_of(self.member).is_some_and(|birth| birth != self.birth)
    }

    /// Whether this member or the peer knows the other's birth (id of the data directory). Then no
    /// restore separates them, because a restore gives every member a new birth.
    pub(crate) fn is_related(&self, intro: &Introduction) -> bool {
        self.birth_of(intro.peer) == Some(intro.birth)
            || intro.birth_of(self.member) == Some(self.birth)
    }

    pub(crate) fn is_foreign(&self, intro: &Introduction) -> bool {
        let (Some(own), Some(other)) = (self.history(), intro.history()) else { return false };
        // A peer that was forced to start without this member refuses this member as removed. To
        // hear that refusal, this member must accept the peer, even with an unknown data directory.
        let has_left_it = own.restored == other.restored
            && intro.members().iter().all(|listed| listed.id != self.member)
            && self.lists(intro.peer);
        if own != other && !has_left_it && !self.is_related(intro) {
            return true;
        }
        // An unlisted peer of this history must have been added later. So it would know every
        // forced start and removal that this member knows. Otherwise it is foreign.
        let is_removed = |listed: &ListedMember| self.known.removed.contains(&listed.id);
        let has_parted = own.forced != other.forced || intro.members().iter().any(is_removed);
        has_parted && !self.lists(intro.peer)
    }

    /// Whether to refuse an unlisted peer until it can state its history. A sole voter needs that
    /// history to notice that its own disk is an old copy.
    fn awaits_events(&self, intro: &Introduction) -> bool {
        let is_forced = self.known.history().forced != 0;
        let asks = is_forced || (self.is_only_voter() && intro.standing.is_some());
        asks && intro.history().is_none() && !self.lists(intro.peer) && self.lists(self.member)
    }
}

/// What a member knows of itself and of the peers that it has met, to accept or refuse a peer.
#[derive(Debug)]
pub struct Admission {
    own: OwnView,
    /// The birth (id of the data directory) and the history from each peer's first handshake with
    /// this process.
    met: BTreeMap<MemberId, (u64, Option<History>)>,
    /// For each peer, the one process that is accepted under its id (law 5).
    reached: BTreeMap<MemberId, Reached>,
}

#[derive(Debug)]
struct Reached {
    run: Incarnation,
    /// Whether the process has only dialled this member, and gets no messages from it yet.
    has_only_called: bool,
    /// The last suspected clone, and the number of pings that `run` has answered since the clone
    /// appeared.
    rival: Option<(Incarnation, u8)>,
}

impl Admission {
    pub fn new(member: MemberId, birth: u64) -> Admission {
        let own = OwnView { member, birth, ..OwnView::default() };
        Admission { own, met: BTreeMap::new(), reached: BTreeMap::new() }
    }

    pub fn membership(&self) -> &Membership {
        &self.own.known
    }

    pub fn set_membership(&mut self, known: Membership) {
        self.own.known = known;
    }

    /// Takes the node's [`log_facts`](crate::node::Node::log_facts), after each turn.
    pub fn set_log_facts(&mut self, facts: &LogFacts) {
        if self.own.log != *facts {
            self.own.log.clone_from(facts);
        }
    }

    /// What this member tells its peers in a handshake.
    pub fn standing(&self) -> Standing {
        let members = self.own.known.members.values().map(|member| ListedMember {
            id: member.id,
            is_learner: member.is_learner,
            birth: self.own.birth_of(member.id).unwrap_or(0),
        });
        Standing {
            history: self.own.history(),
            members: members.collect(),
            contents: Some(self.own.log.contents),
            may_be_clone: Some(self.may_be_clone()),
        }
    }

    /// The peer URLs to send in a handshake instead of the advertised ones. `None` unless this
    /// process may be a clone.
    pub fn listed_urls(&self) -> Option<&[String]> {
        self.own.log.listed_urls.as_deref().filter(|urls| !urls.is_empty())
    }

    /// Whether this process must take no messages over the connections that it has dialled.
    pub fn may_be_clone(&self) -> bool {
        self.own.log.listed_urls.is_some()
    }

    /// Notes that this member now sends to the peer's process `run`. `None` means that the
    /// connection was lost.
    pub fn set_reached(&mut self, peer: MemberId, run: Option<Incarnation>) {
        match run {
            Some(run) => {
                self.reached.insert(peer, Reached { run, has_only_called: false, rival: None })
            }
            None => self.reached.remove(&peer),
        };
    }

    /// Notes that the process `run` has sent bytes over an inbound connection, and has declared in
    /// its Hello that it is no clone.
    pub fn note_call(&mut self, peer: MemberId, run: Incarnation) {
        self.reached.entry(peer).or_insert(Reached { run, has_only_called: true, rival: None });
    }

    /// Notes that a connection that the process `run` dialled has closed.
    pub fn end_call(&mut self, peer: MemberId, run: Incarnation) {
        if self.reached.get(&peer).is_some_and(|it| it.has_only_called && it.run == run) {
            self.reached.remove(&peer);
        }
    }

    /// Whether a process other than `run` is already accepted under the peer's id (law 5).
    pub fn is_clone(&self, peer: MemberId, run: Incarnation) -> bool {
        self.reached.get(&peer).is_some_and(|reached| reached.run != run)
    }

    /// Notes a suspected clone, and returns whether the accepted process is still alive beside it.
    /// After a power failure, the connection to a dead process stays open for some seconds. So the
    /// accepted process must answer two pings: one answer may have been in flight.
    pub fn is_proven_clone(&mut self, peer: MemberId, run: Incarnation) -> bool {
        let Some(Reached { rival, .. }) = self.reached.get_mut(&peer) else { return false };
        rival.take_if(|(known, _)| *known != run);
        rival.get_or_insert((run, 0)).1 >= 2
    }

    /// Notes that the peer's accepted process has answered a ping.
    pub fn note_answer(&mut self, peer: MemberId) {
        if let Some(Reached { rival: Some((_, answers)), .. }) = self.reached.get_mut(&peer) {
            *answers = answers.saturating_add(1);
        }
    }

    /// The member list to send to a process without data. A joining member first knows only the initial
    /// members, and their ids wrongly look unused. So it reports no members until its state lists itself.
    pub fn listing(&self, cluster: ClusterId, genesis: Vec<Member>) -> Listing {
        let OwnView { member, known, log, .. } = &self.own;
        let members = known.members.values().filter(|_| self.own.lists(*member));
        // Include peers known only from a handshake: this member would refuse them with a new data
        // directory, too.
        let born = known.births.keys().chain(log.births.keys()).chain(self.met.keys());
        Listing {
            cluster,
            members: members.cloned().collect(),
            genesis,
            born: born.copied().collect(),
            removed: known.removed.iter().copied().collect(),
        }
    }

    /// The reason to refuse a peer, if there is one. [`PeerRefusal::Unknown`] means "not yet".
    pub fn objection(&mut self, intro: &Introduction) -> Option<PeerRefusal> {
        let own = &self.own;
        if own.known.removed.contains(&intro.peer) || own.log.removed.contains(&intro.peer) {
            return Some(PeerRefusal::Removed);
        }
        let recorded = own.birth_of(intro.peer);
        let birth = recorded.or_else(|| self.birth_met(intro.peer));
        if birth.is_some_and(|birth| birth != intro.birth) {
            return Some(PeerRefusal::Reborn);
        }
        if own.is_foreign(intro) {
            return Some(PeerRefusal::OtherHistory);
        }
        if own.log.is_forcing || own.awaits_events(intro) {
            return Some(PeerRefusal::Unknown);
        }
        if birth.is_none() && !own.is_mistaken_by(intro) {
            self.met.insert(intro.peer, (intro.birth, intro.history()));
        }
        None
    }

    /// Forgets a peer that has permanently refused this member, and so has given it no vote or
    /// acknowledgement. The peer may be restored like this member, and return with a new data directory.
    pub fn refused_by(&mut self, peer: MemberId) {
        self.met.remove(&peer);
    }

    /// The birth (id of the data directory) that a peer has sent to this process. `None` if the peer came
    /// from another restore: a joining member may accept such a peer before it knows its own history.
    fn birth_met(&self, peer: MemberId) -> Option<u64> {
        let (birth, history) = self.met.get(&peer)?;
        let restored = self.own.known.history().restored;
        history.is_none_or(|history| history.restored == restored).then_some(*birth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fencing::marker::Marker;
    use crate::id::{Incarnation, Revision};

    /// Member `id` with the birth (id of the data directory) `id + era`. It knows no births of others.
    fn member(id: u64, era: u64, voters: &[u64], removed: &[MemberId]) -> Admission {
        let listed = |id: &u64| Member { id: MemberId(*id), ..Member::default() };
        let mut admission = Admission::new(MemberId(id), id + era);
        admission.own.log.has_entries = true;
        let removed = removed.iter().copied().collect();
        admission.set_membership(Membership::decode(voters.iter().map(listed).collect(), removed));
        admission
    }

    fn introduction(by: &Admission) -> Introduction {
        Introduction { peer: by.own.member, birth: by.own.birth, standing: Some(by.standing()) }
    }

    #[test]
    fn restored_members_accept_each_other_and_refuse_members_from_before_the_restore() {
        let restored = |id, revision| {
            member(id, 100, &[1, 2, 3], &[Marker::of_restore(Revision(revision), false).id()])
        };
        let mut one = restored(1, 7);
        let refused = Some(PeerRefusal::OtherHistory);
        assert_eq!(one.objection(&introduction(&restored(2, 7))), None);
        assert_eq!(one.objection(&introduction(&member(3, 0, &[1, 2, 3], &[]))), refused);
        assert_eq!(one.objection(&introduction(&restored(3, 8))), refused, "another snapshot");
        assert_eq!(one.objection(&introduction(&restored(3, 7))), None, "it is restored later");
    }

    #[test]
    fn a_peer_without_the_restore_marker_is_accepted_if_unused_or_it_knows_this_member() {
        let mut one = member(1, 0, &[1, 2], &[Marker::of_restore(Revision(7), false).id()]);
        let mut two = member(2, 0, &[1, 2], &[]);
        two.own.log.has_entries = false;
        assert_eq!(one.objection(&introduction(&two)), None);
        two.own.known.births.insert(MemberId(1), 1);
        assert_eq!(
            (one.objection(&introduction(&two)), two.objection(&introduction(&one))),
            (None, None)
        );
    }

    #[test]
    fn a_forced_cluster_refuses_members_that_the_old_cluster_added_later() {
        let gone = [MemberId(2), Marker::of_forced_start(Incarnation(9)).id()];
        let mut one = member(1, 0, &[1, 5], &gone);
        let mut old = member(4, 0, &[1, 4], &gone[..1]);
        old.own.known.births.insert(MemberId(1), 1);
        assert_eq!(one.objection(&introduction(&old)), Some(PeerRefusal::OtherHistory));
        let without_room = Introduction { standing: None, ..introduction(&old) };
        assert_eq!(one.objection(&without_room), Some(PeerRefusal::Unknown));
        assert_eq!(one.objection(&introduction(&member(6, 0, &[1, 5, 6], &gone))), None);
        // A forced start by 0.1.0 may have left no marker in the state.
        let mut one = member(1, 0, &[1, 5], &gone[..1]);
        let old = member(4, 0, &[1, 2, 4], &[]);
        assert_eq!(one.objection(&introduction(&old)), Some(PeerRefusal::OtherHistory));
    }

    #[test]
    fn an_old_member_accepts_a_forced_peer_so_that_it_learns_of_its_own_removal() {
        let mut forced = member(
            3,
            0,
            &[3],
            &[MemberId(1), MemberId(2), Marker::of_forced_start(Incarnation(9)).id()],
        );
        let mut old = member(1, 0, &[1, 2, 3], &[]);
        assert_eq!(forced.objection(&introduction(&old)), Some(PeerRefusal::Removed));
        assert_eq!(old.objection(&introduction(&forced)), None);
    }

    #[test]
    fn a_peer_with_a_new_data_directory_is_refused_unless_it_refused_this_member_before() {
        let mut one = member(1, 0, &[1, 2, 3], &[]);
        let three = |birth| Introduction { peer: MemberId(3), birth, standing: None };
        assert_eq!(one.objection(&three(3)), None);
        assert_eq!(one.objection(&three(103)), Some(PeerRefusal::Reborn));
        one.refused_by(MemberId(3));
        assert_eq!(one.objection(&three(103)), None);
        one.own.log.births.insert(MemberId(3), 3);
        assert_eq!(one.objection(&three(103)), Some(PeerRefusal::Reborn), "the log has its birth");
    }
}
