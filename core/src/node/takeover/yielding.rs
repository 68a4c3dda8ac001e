//! Keeps a member from passing its trouble on to the etcds in its cluster.
//!
//! | trouble | votes | stores entries | serves clients | sends snapshots |
//! |---|---|---|---|---|
//! | Its data differ from an etcd's. | yes | yes | yes | no |
//! | It cannot apply an entry (`stall.rs`). | yes | yes | no | yes |
//! | Its disk is full. | yes | no | no | yes |
//!
//! Laws:
//!  1. Such a member *yields*: it has the longest election timeout, and offers the leadership to a peer
//!     when it leads. It may still win an election, because its log may have entries that no etcd has.
//!  2. Only a voter that keeps up gets the offer, because an offer stops all writes until it is taken.
//!  3. Etcds get the offer first. A member of Holdfast gets only one offer, because it may yield,
//!     too. A leader that serves no clients repeats the offer, because it takes no writes that an
//!     offer could delay.
//!
//! Worked example: n1 leads, and finds that its hash differs from that of the etcd n2. Within two
//! heartbeats n2 leads, and n1 follows.

use std::collections::BTreeMap;

use super::Takeover;
use crate::api::status::Role;
use crate::fencing::advice::Finding;
use crate::fencing::findings::Found;
use crate::id::{Index, MemberId};
use crate::node::NodeContext;
use crate::node::members::Members;
use crate::node::proposer::Proposer;
use crate::raft::Raft;
use crate::raft::duties::Condition;
use crate::time::Instant;

/// Election timeouts between two attempts of one leader to transfer the leadership.
const OFFER_TIMEOUTS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Yielding {
    differs: bool,
    /// The commit index at the last heartbeat. A voter keeps up if its log reaches it.
    committed_at_tick: Index,
    next_offer: Instant,
    /// When each peer may be offered the leadership again (law 3).
    offered_to: BTreeMap<MemberId, Instant>,
}

impl Takeover {
    /// The reason why this member must stop serving clients, if there is one.
    pub(crate) fn reason_to_withdraw(&self, is_full_beside_etcd: bool) -> Option<Found> {
        let (finding, seen) = match self.stall {
            Some(stall) => (Finding::Stalled, format!("the entry is {}", stall.at)),
            None if is_full_beside_etcd => (Finding::FullBesideEtcd, "it raises no alarm".into()),
            None => return None,
        };
        Some(Found::new(finding, seen))
    }

    /// Whether this member's data differ from an etcd's, so that its state must not reach a peer.
    pub(crate) fn differs_from_etcd(&self) -> bool {
        self.yielding.differs && self.is_mixed()
    }

    pub(crate) fn note_difference(&mut self, raft: &mut Raft) {
        self.yielding.differs = true;
        self.guard_snapshots(raft);
    }

    /// Tells the log whether to withhold snapshots, because the crate `raft` asks the log for them.
    pub(super) fn guard_snapshots(&self, raft: &mut Raft) {
        raft.log_mut().withholds_snapshots = self.differs_from_etcd();
    }

    /// Makes a member with trouble give up the leadership. Returns the peer to which it hands over.
    /// Called once per heartbeat.
    pub(crate) fn yield_if_troubled(
        &mut self,
        node: &NodeContext<'_>,
        has_withdrawn: bool,
        members: &Members,
        raft: &mut Raft,
        proposer: &mut Proposer,
    ) -> Option<MemberId> {
        let (now, yields) = (node.now, self.differs_from_etcd() || has_withdrawn);
        raft.set(Condition::Yields, yields);
        self.yielding.offered_to.retain(|_, again| yields && !(has_withdrawn && now > *again));
        let least = std::mem::replace(&mut self.yielding.committed_at_tick, raft.commit());
        if !yields || raft.role() != Role::Leader {
            self.yielding.next_offer = now;
            return None;
        }
        let is_etcd = |id: &MemberId| self.is_etcd(*id, members);
        let heirs = raft.heirs(least).into_iter().filter(|id| {
            raft.works(*id) && (is_etcd(id) || !self.yielding.offered_to.contains_key(id))
        });
        let heir = heirs.max_by_key(|id| (is_etcd(id), raft.matched(*id), *id));
        let to = heir.filter(|_| now >= self.yielding.next_offer)?;
        self.yielding.next_offer = now + node.limits.election_timeout * OFFER_TIMEOUTS;
        self.yielding.offered_to.insert(to, self.yielding.next_offer);
        proposer.propose_gathered(raft);
        raft.move_leader(to);
        Some(to)
    }
}
