//! Keeps a member of a mixed cluster from passing its trouble on to the etcds.
//!
//! | trouble | votes | stores entries | serves clients | sends snapshots |
//! |---|---|---|---|---|
//! | Its data differ from an etcd's. | yes | yes | yes | no |
//! | It cannot apply an entry (`stall.rs`). | yes | yes | no | yes |
//! | Its disk is full. | yes | no | no | yes |
//!
//! Laws:
//!  1. Such a member *yields*: it has the longest election timeout, and hands over when it leads. It may
//!     still win an election, because its log may have entries that no etcd has.
//!  2. Only a voter that keeps up gets the offer, because an offer stops all writes until it is taken.
//!  3. Etcds come first. A member of Holdfast gets one offer, because it may yield, too. A leader that serves
//!     no clients repeats the offer, because it takes no writes that an offer could delay.
//!
//! Worked example: n1 leads, and finds that its hash differs from that of the etcd n2. Within two
//! heartbeats n2 leads, and n1 follows.

use std::collections::BTreeMap;

use crate::api::advice::{Consequence, Finding};
use crate::api::duties::Condition;
use crate::api::status::Role;
use crate::id::{Index, MemberId};
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::node::{Found, Node};
use crate::time::Instant;

/// Election timeouts between two offers of one leader.
const OFFER_TIMEOUTS: u32 = 4;

#[derive(Debug, Default)]
pub(in crate::node) struct Yielding {
    pub differs: bool,
    /// A voter keeps up if it has what was committed at the last heartbeat.
    committed_at_tick: Index,
    next_offer: Instant,
    /// When each peer that had an offer may get the next one (law 3).
    offered_to: BTreeMap<MemberId, Instant>,
}

impl Node {
    /// The trouble for which this member serves no clients.
    pub(in crate::node) fn reason_to_withdraw(&self) -> Option<Found> {
        let (finding, seen) = match self.stall {
            Some(stall) => (Finding::Stalled, format!("the entry is {}", stall.at)),
            None if self.is_full_beside_etcd() => {
                (Finding::FullBesideEtcd, "it raises no alarm".into())
            }
            None => return None,
        };
        Some(Found::new(finding, seen))
    }

    pub(in crate::node) fn is_full_beside_etcd(&self) -> bool {
        self.is_beside_etcd() && self.space.is_disk_full()
    }

    /// Whether this member's state must not reach a peer.
    pub(in crate::node) fn differs_from_etcd(&self) -> bool {
        self.yielding.differs && self.is_mixed()
    }

    /// Keeps the laws. Called once per heartbeat.
    pub(in crate::node) fn tend_yielding(&mut self, now: Instant, out: &mut Output) {
        let yields = self.differs_from_etcd()
            || self.fencing.findings.with(Consequence::Withdraws).is_some();
        self.raft.set(Condition::Yields, yields);
        let repeats = self.fencing.findings.with(Consequence::Withdraws).is_some();
        self.yielding.offered_to.retain(|_, again| yields && !(repeats && now > *again));
        let least = std::mem::replace(&mut self.yielding.committed_at_tick, self.raft.commit());
        if !yields || self.raft.role() != Role::Leader {
            return self.yielding.next_offer = now;
        }
        let heirs = self.raft.heirs(least).into_iter().filter(|id| {
            self.raft.works(*id)
                && (self.is_etcd(*id) || !self.yielding.offered_to.contains_key(id))
        });
        let heir = heirs.max_by_key(|id| (self.is_etcd(*id), self.raft.matched(*id), *id));
        if let Some(to) = heir.filter(|_| now >= self.yielding.next_offer) {
            self.yielding.next_offer = now + self.config.limits.election_timeout * OFFER_TIMEOUTS;
            self.yielding.offered_to.insert(to, self.yielding.next_offer);
            self.proposer.propose_gathered(&mut self.raft);
            self.raft.move_leader(to);
            out.facts.push(Fact::Yields { to });
        }
    }
}
