//! Remembers which peers contradict this member's log, and exchanges summaries of logs with peers.
//!
//! Raft messages carry proofs (`raft/proofs.rs`), but only the member with the later commit can judge by
//! them, and followers do not talk to each other. So a member sends its summary when it connects. It repeats
//! the summary while it has no leader, and to a peer that contradicts it.
//!
//! Leaves out when these findings fence a member (`findings.rs`).
//!
//! Laws:
//!  1. A member acts on no message of a peer that contradicts it. That ends with a summary that agrees.
//!     Evidence that no summary has confirmed lasts until the peer starts again: machines that are rolled
//!     back with their memory keep their leader, and so have the same fingerprints.
//!  2. A member that has just met a voter with later committed entries is no candidate, and votes only for
//!     candidates that have them. So the newest of several rolled back disks wins. The wait is short, because
//!     that voter may be unable to lead.
//!
//! Worked example: n3 returns with entries that n1 and n2 have replaced after a rollback. All three compare
//! summaries. n1 and n2 ignore one peer, and go on. n3 ignores two, and is fenced.

use std::collections::BTreeMap;

use crate::history::lineage::Summary;
use crate::id::{Incarnation, Index, MemberId, Position};
use crate::message::{Message, RaftMessage};
use crate::node::Node;
use crate::node::output::{Effect, Output};
use crate::raft::Relation;
use crate::time::Instant;

/// Election timeouts after a connection for which law 2 holds.
const PATIENCE_TIMEOUTS: u32 = 5;

/// Maximum number of peers that are remembered. Their ids come from the network.
const PEERS_MAX: usize = 128;

/// What this member knows of one run of a peer.
#[derive(Debug)]
pub(super) struct ComparedPeer {
    run: Option<Incarnation>,
    since: Instant,
    pub relation: Relation,
    /// A summary that agrees ends the contradiction (law 1).
    may_retract: bool,
    /// `None` until the peer has sent a summary.
    pub has_keys: Option<bool>,
    /// The last committed entry in its summary.
    committed: Position,
}

#[derive(Debug, Default)]
pub(in crate::node) struct Comparisons {
    pub(super) peers: BTreeMap<MemberId, ComparedPeer>,
    next_summaries: Instant,
}

impl Comparisons {
    /// The member acts on no message of a peer that contradicts it (law 1).
    pub fn is_contradicted_by(&self, peer: MemberId) -> bool {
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

impl Node {
    /// A connection to a peer has opened.
    pub(in crate::node) fn begin_comparison(
        &mut self,
        now: Instant,
        (peer, run): (MemberId, Incarnation),
        out: &mut Output,
    ) {
        let compared = self.comparisons.of(now, peer);
        if compared.run.replace(run).is_some_and(|before| before != run) {
            (compared.since, compared.may_retract) = (now, true);
            // A peer of an older release sends no summary.
            if compared.has_keys.is_none() || !compared.relation.contradicts() {
                compared.relation = Relation::Agrees;
                (compared.has_keys, compared.committed) = Default::default();
            }
        }
        self.send_summary(peer, true, out);
    }

    /// Whether consensus may see a message.
    pub(in crate::node) fn passes_comparison(
        &mut self,
        now: Instant,
        from: MemberId,
        received: &RaftMessage,
    ) -> bool {
        let relation = self.raft.relation_by(received);
        if relation.contradicts() {
            self.comparisons.of(now, from).relation = relation;
            (self.findings.is_due, self.comparisons.next_summaries) = (true, now);
        }
        relation == Relation::Agrees
    }

    pub(in crate::node) fn take_summary(
        &mut self,
        now: Instant,
        (from, summary): (MemberId, &Summary),
        out: &mut Output,
    ) {
        if self.raft.point(self.raft.commit()).is_none() {
            return;
        }
        let compared = self.comparisons.of(now, from);
        let relation = self.raft.relation_to(summary);
        if relation.contradicts() || compared.may_retract || !compared.relation.contradicts() {
            (compared.relation, compared.may_retract) = (relation, relation.contradicts());
        }
        compared.has_keys = Some(summary.has_keys);
        compared.committed = summary.lineage.point(summary.committed).unwrap_or_default().at;
        self.findings.is_due = true;
        self.defer_to_peers(now);
        if summary.wants_answer {
            self.send_summary(from, false, out);
        }
    }

    /// Repeats summaries. Called once per heartbeat.
    pub(in crate::node) fn tend_comparisons(&mut self, now: Instant, out: &mut Output) {
        self.comparisons.peers.retain(|peer, _| !self.members.is_removed(*peer));
        self.defer_to_peers(now);
        let is_in_doubt = |peer: &MemberId| {
            let relation = self.comparisons.peers.get(peer).map(|compared| compared.relation);
            self.raft.leader().is_none() || relation.is_some_and(|it| it != Relation::Agrees)
        };
        if now >= self.comparisons.next_summaries {
            self.members
                .connected()
                .filter(is_in_doubt)
                .for_each(|to| self.send_summary(to, true, out));
            self.comparisons.next_summaries = now + self.config.limits.election_timeout;
        }
    }

    /// Lets peers with later committed entries win elections (law 2, and law 6 of `disputes.rs`).
    pub(in crate::node) fn defer_to_peers(&mut self, now: Instant) {
        let patience = self.config.limits.election_timeout * PATIENCE_TIMEOUTS;
        let counts = |(peer, it): &(&MemberId, &ComparedPeer)| {
            now.since(it.since) < patience
                && it.relation == Relation::Agrees
                && self.raft.voters().contains(peer)
        };
        let newest = self.comparisons.peers.iter().filter(counts).map(|(_, it)| it.committed).max();
        let any_entry = Position { index: Index(1), ..Position::default() };
        let awaits_data = self.disputes.awaits_data(self.config.limits.auto_replace);
        self.raft.defer_to(newest.max(awaits_data.then_some(any_entry)).unwrap_or_default());
    }

    fn send_summary(&self, to: MemberId, wants_answer: bool, out: &mut Output) {
        let Some(lineage) = self.raft.lineage().filter(|_| !self.raft.is_installing()) else {
            return;
        };
        let summary = Summary {
            lineage: lineage.clone(),
            committed: self.raft.commit(),
            last: self.raft.last().index,
            has_keys: self.disputes.has_keys(),
            wants_answer,
        };
        out.effects.push(Effect::Send { to, message: Message::Summary(summary) });
    }
}
