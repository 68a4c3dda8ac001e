//! Keeps a mistake of an operator from mixing two clusters, or two states of one member.
//!
//! Raft assumes that each member is one process with one disk that never goes back. Restores, copies and lost
//! disks break that. A member collects evidence, and draws a consequence:
//!
//! | mistake | evidence | consequence |
//! |---|---|---|
//! | A member starts without its data. | Peers know it by another birth, the random id of its data directory (`admission.rs`). | Peers refuse it, and it halts (`disputes.rs`). With `--auto-replace` it gets a new id (`newcomer.rs`). |
//! | Only some members were restored, or forced to start. | The handshakes show different markers, which identify a history (`marker.rs`, `standing.rs`). | The two sides refuse each other. A member halts if a majority is on the other side. |
//! | `--force-new-cluster` has stayed in a unit. | The member and its answering peers are a majority (`forcing.rs`). | It starts as an ordinary member. |
//! | Most members start empty, and found the cluster again. | A peer of another history has keys. | The empty members are fenced (`findings.rs`). |
//! | A removed member returns. | Peers refuse it as removed. | It halts, unless it still hears a leader. |
//! | The only voter starts from an old copy. | A peer has a later list of members. | It halts, and marks its data directory. |
//! | Several disks were rolled back. | The fingerprints of two logs differ (`lineage.rs`, `proofs.rs`). | The two ignore each other (`comparisons.rs`). A member is fenced if a majority contradicts it. |
//! | One disk was rolled back. | Its log lacks an entry that it has acknowledged. | Nobody is fenced: it votes as if it had the entry (`raft/older_copy.rs`). |
//! | A copy of a disk runs beside its original. | Its name and URLs are not those in the member list, or a peer has met both processes (`placement.rs`). | It is fenced, unless a peer dials it (`routes.rs`). |
//! | A running member's data directory is moved. | The path leads to another folder. | It is fenced until the folder is back. |
//!
//! A *fenced* member stays up, but neither votes nor serves. A member that *halts* ends its process. Both log a
//! [finding](advice::Finding) with the operator's remedy.
//!
//! The driver and the connections use `admission.rs` and `newcomer.rs`. The node owns the rest through
//! `Fencing`. Before a turn votes or proposes, the node asks it whether the member must halt or be fenced.

pub mod admission;
pub mod advice;
mod comparisons;
pub(crate) mod disputes;
pub mod findings;
pub mod forcing;
pub mod lineage;
pub mod marker;
pub mod newcomer;
mod placement;
pub(crate) mod proofs;
mod routes;
pub mod standing;

use crate::api::membership::Advertised;
use crate::id::MemberId;
use crate::message::Route;
use crate::raft::{NodeContext, Raft};
use crate::store::Mark;
use crate::time::Instant;
use advice::{Consequence, Finding};
use comparisons::Comparisons;
use disputes::Disputes;
use findings::Findings;
use placement::Placement;
use routes::Routes;
use standing::Introduction;

/// The evidence that a member has about itself and its peers, and the decision to fence or halt.
pub(crate) struct Fencing {
    pub disputes: Disputes,
    pub findings: Findings,
    pub routes: Routes,
    comparisons: Comparisons,
    placement: Placement,
}

impl Fencing {
    pub(crate) fn new(
        now: Instant,
        mut disputes: Disputes,
        advertised: Option<&Advertised>,
    ) -> Fencing {
        let placement = Placement::new(now, disputes.listed(), advertised);
        disputes.name_urls(placement.urls_in_doubt());
        let (routes, comparisons) = Default::default();
        Fencing { disputes, findings: Findings::new(now), routes, comparisons, placement }
    }

    /// The reason why this member is fenced, if it is.
    pub(crate) fn fence(&self) -> Option<Finding> {
        self.findings.with(Consequence::Fenced)
    }

    pub(crate) fn listens_to(&self, peer: MemberId) -> bool {
        self.fence().is_none() && !self.comparisons.is_contradicted_by(peer)
    }

    /// Whether root may save a snapshot of this fenced member. An empty or partial state is refused: its
    /// snapshot could overwrite a good backup, and it may lack the entry that enabled authentication.
    pub(crate) fn offers_rescue(&self, state: Mark, raft: &Raft) -> bool {
        self.fence().is_some_and(|finding| finding != Finding::Empty)
            && !raft.lacks_state()
            && self.disputes.has_replayed(state)
            && self.disputes.knows_if_auth_is_on(state)
    }

    /// A peer has introduced itself, whether this member has accepted it or not.
    pub(crate) fn met(&mut self, node: &NodeContext<'_>, intro: Introduction, raft: &mut Raft) {
        if self.disputes.lists(intro.peer) {
            self.placement.meet_peer(node.now);
        }
        self.disputes.met(node.now, intro);
        self.defer_to_peers(node, raft);
        self.findings.is_due = true;
    }

    /// Notes that a peer has seen another process with this member's id. The connections must be
    /// told in this turn, so that they accept no further messages.
    pub(crate) fn meet_clone(&mut self, now: Instant) {
        self.placement.meet_clone(now);
        self.findings.is_due = true;
    }

    /// Notes a message from a peer. If the peer dialled the connection, it has reached this process
    /// at the member's address, which ends any suspicion of being a clone.
    pub(crate) fn note_arrival(&mut self, from: MemberId) {
        if self.routes.of(from) != Route::Shared {
            self.placement.confirm();
        }
    }

    /// Called once per heartbeat, because evidence expires.
    pub(crate) fn tick(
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
