//! The part of a node that finds broken assumptions, and takes the member out of its cluster meanwhile.

use super::comparisons::Comparisons;
use super::disputes::Disputes;
use super::findings::Findings;
use super::placement::Placement;
use super::routes::Routes;
use crate::api::advice::{Consequence, Finding};
use crate::api::membership::Advertised;
use crate::history::Introduction;
use crate::id::MemberId;
use crate::message::Route;
use crate::node::NodeContext;
use crate::raft::Raft;
use crate::store::Mark;
use crate::time::Instant;

/// The evidence that a member has about itself and its peers, and its conclusion.
pub(in crate::node) struct Fencing {
    pub disputes: Disputes,
    pub findings: Findings,
    pub routes: Routes,
    pub(super) comparisons: Comparisons,
    pub(super) placement: Placement,
}

impl Fencing {
    pub fn new(now: Instant, mut disputes: Disputes, advertised: Option<&Advertised>) -> Fencing {
        let placement = Placement::new(now, disputes.listed(), advertised);
        disputes.name_urls(placement.urls_in_doubt());
        let (routes, comparisons) = Default::default();
        Fencing { disputes, findings: Findings::new(now), routes, comparisons, placement }
    }

    /// The finding for which this member is fenced.
    pub fn fence(&self) -> Option<Finding> {
        self.findings.with(Consequence::Fenced)
    }

    /// Whether this member acts on a peer's messages.
    pub fn listens_to(&self, peer: MemberId) -> bool {
        self.fence().is_none() && !self.comparisons.is_contradicted_by(peer)
    }

    /// Whether root may save a snapshot of this fenced member. One of an empty or partial state could overwrite
    /// a good backup. Such a state may also lack the entry that has enabled authentication.
    pub fn offers_rescue(&self, state: Mark, raft: &Raft) -> bool {
        self.fence().is_some_and(|finding| finding != Finding::Empty)
            && !raft.lacks_state()
            && self.disputes.has_replayed(state)
            && self.disputes.knows_if_auth_is_on(state)
    }

    /// A peer has introduced itself, whether this member has accepted it or not.
    pub fn met(&mut self, node: &NodeContext<'_>, intro: Introduction, raft: &mut Raft) {
        if self.disputes.lists(intro.peer) {
            self.placement.meet_peer(node.now);
        }
        self.disputes.met(node.now, intro);
        self.defer_to_peers(node, raft);
        self.findings.is_due = true;
    }

    /// A peer knows another process of this member. The connections must learn of that in this turn, so that
    /// they take no further messages.
    pub fn meet_twin(&mut self, now: Instant) {
        self.placement.meet_twin(now);
        self.findings.is_due = true;
    }

    /// A message has arrived. If the peer has dialled its connection, it has reached this process.
    pub fn note_arrival(&mut self, from: MemberId) {
        if self.routes.of(from) != Route::Shared {
            self.placement.confirm();
        }
    }

    /// Called once per heartbeat, because evidence gets old.
    pub fn tick(
        &mut self,
        node: &NodeContext<'_>,
        is_removed: impl Fn(MemberId) -> bool,
        raft: &mut Raft,
    ) {
        self.disputes.tick();
        self.findings.is_due = true;
        self.comparisons.peers.retain(|peer, _| !is_removed(*peer));
        self.defer_to_peers(node, raft);
    }
}
