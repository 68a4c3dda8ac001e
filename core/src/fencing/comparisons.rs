//! Remembers which peers contradict this member's log, and exchanges summaries of logs with peers.
//!
//! Raft messages carry fingerprints of the sender's log (`fencing/proofs.rs`). But only the member
//! with the later commit can check them, and followers send each other none. So a member sends
//! a summary of its log when it connects. It repeats the summary while it has no leader, and to a
//! peer that contradicts it.
//!
//! Leaves out when a contradiction fences a member (`findings.rs`).
//!
//! Laws:
//!  1. A member ignores all messages of a peer that contradicts it, until the peer sends a summary
//!     that agrees. A contradiction that no summary has confirmed lasts until the peer restarts.
//!     The reason: machines that are rolled back with their memory keep their leader, and so have
//!     the same fingerprints.
//!  2. A member that has just met a voter with later committed entries does not campaign, and votes
//!     only for candidates that have those entries. So the newest of several rolled back disks
//!     wins. The wait is short, because that voter may be unable to lead.
//!
//! Worked example: n3 returns with entries that n1 and n2 have replaced after a rollback. All three compare
//! summaries. n1 and n2 ignore one peer, and go on. n3 ignores two, and is fenced.

use std::collections::BTreeMap;

use super::Fencing;
use crate::fencing::lineage::Summary;
use crate::fencing::proofs::Relation;
use crate::id::{Incarnation, Index, MemberId, Position};
use crate::message::{Message, RaftMessage};
use crate::raft::{NodeContext, Raft};
use crate::time::Instant;

/// For this many election timeouts after connecting, a member defers to a voter with later commits
/// (law 2).
const PATIENCE_TIMEOUTS: u32 = 5;

/// Maximum number of peers that are remembered. Their ids come from the network.
const PEERS_MAX: usize = 128;

/// The result of comparing this member's log with that of a peer's current process.
#[derive(Debug)]
pub(super) struct ComparedPeer {
    run: Option<Incarnation>,
    since: Instant,
    pub relation: Relation,
    /// Whether a summary that agrees would end the contradiction (law 1).
    may_retract: bool,
    /// `None` until the peer has sent a summary.
    pub has_keys: Option<bool>,
    /// The last committed entry in its summary.
    committed: Position,
}

#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    pub(super) peers: BTreeMap<MemberId, ComparedPeer>,
    next_summaries: Instant,
}

impl Comparisons {
    /// The member acts on no message of a peer that contradicts it (law 1).
    pub(crate) fn is_contradicted_by(&self, peer: MemberId) -> bool {
        self.peers.get(&peer).is_some_and(|it| it.relation.contradicts())
    }

    fn of(&mut self, now: Instant, peer: MemberId) -> &mut ComparedPeer {
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&peer) {
            self.peers.clear();
        }
        let (relation, committed) = (Relation::Agrees, Position::default());
        let new = ComparedPeer {
            run: None,
            since: now,
            relation,
            may_retract: false,
            has_keys: None,
            committed,
        };
        self.peers.entry(peer).or_insert(new)
    }
}

impl Fencing {
    /// A connection to a peer has opened. Returns the summary for that peer.
    pub(crate) fn begin_comparison(
        &mut self,
        now: Instant,
        peer: MemberId,
        run: Incarnation,
        raft: &Raft,
    ) -> Option<Message> {
        let compared = self.comparisons.of(now, peer);
        if compared.run.replace(run).is_some_and(|before| before != run) {
            (compared.since, compared.may_retract) = (now, true);
            // Reset the relation, unless a summary can clear it later. A peer without a lineage sends none.
            if compared.has_keys.is_none() || !compared.relation.contradicts() {
                compared.relation = Relation::Agrees;
                (compared.has_keys, compared.committed) = Default::default();
            }
        }
        self.summary(raft, true)
    }

    /// Whether a message may be passed to Raft.
    pub(crate) fn passes_comparison(
        &mut self,
        now: Instant,
        from: MemberId,
        received: &RaftMessage,
        raft: &Raft,
    ) -> bool {
        let relation = Relation::of_message(raft, received);
        if relation.contradicts() {
            self.comparisons.of(now, from).relation = relation;
            (self.findings.is_due, self.comparisons.next_summaries) = (true, now);
        }
        relation == Relation::Agrees
    }

    /// Compares a peer's summary with this member's log. Returns the answer, if the peer wants one.
    pub(crate) fn take_summary(
        &mut self,
        node: &NodeContext<'_>,
        from: MemberId,
        summary: &Summary,
        raft: &mut Raft,
    ) -> Option<Message> {
        raft.point(raft.commit())?;
        let compared = self.comparisons.of(node.now, from);
        let relation = Relation::of_summary(raft, summary);
        if relation.contradicts() || compared.may_retract || !compared.relation.contradicts() {
            (compared.relation, compared.may_retract) = (relation, relation.contradicts());
        }
        compared.has_keys = Some(summary.has_keys);
        compared.committed = summary.lineage.point(summary.committed).unwrap_or_default().at;
        self.findings.is_due = true;
        self.defer_to_peers(node, raft);
        summary.wants_answer.then(|| self.summary(raft, false))?
    }

    /// The summaries to resend: to disagreeing `connected` peers, or to all while there is no leader.
    pub(crate) fn repeated_summaries(
        &mut self,
        node: &NodeContext<'_>,
        connected: impl Iterator<Item = MemberId>,
        raft: &Raft,
    ) -> Vec<(MemberId, Message)> {
        if node.now < self.comparisons.next_summaries {
            return Vec::new();
        }
        self.comparisons.next_summaries = node.now + node.limits.election_timeout;
        let is_in_doubt = |peer: &MemberId| {
            let relation = self.comparisons.peers.get(peer).map(|compared| compared.relation);
            raft.leader().is_none() || relation.is_some_and(|it| it != Relation::Agrees)
        };
        let summary = |to| Some((to, self.summary(raft, true)?));
        connected.filter(is_in_doubt).filter_map(summary).collect()
    }

    /// Lets peers with later committed entries win elections (law 2). Also keeps an empty log from
    /// winning against data (law 6 of `disputes.rs`).
    pub(crate) fn defer_to_peers(&self, node: &NodeContext<'_>, raft: &mut Raft) {
        let patience = node.limits.election_timeout * PATIENCE_TIMEOUTS;
        let counts = |(peer, it): &(&MemberId, &ComparedPeer)| {
            node.now.since(it.since) < patience
                && it.relation == Relation::Agrees
                && raft.voters().contains(peer)
        };
        let newest = self.comparisons.peers.iter().filter(counts).map(|(_, it)| it.committed).max();
        let any_entry = Position { index: Index(1), ..Position::default() };
        let awaits_data = self.disputes.awaits_data(node.limits.auto_replace);
        raft.defer_to(newest.max(awaits_data.then_some(any_entry)).unwrap_or_default());
    }

    fn summary(&self, raft: &Raft, wants_answer: bool) -> Option<Message> {
        Some(Message::Summary(Summary {
            lineage: raft.lineage().filter(|_| !raft.is_installing())?.clone(),
            committed: raft.commit(),
            last: raft.last().index,
            has_keys: self.disputes.has_keys(),
            wants_answer,
        }))
    }
}
