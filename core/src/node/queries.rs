//! Queries about a node's state. Each result is computed from the node's parts, so none can be stale.

use super::Node;
use super::leases::Brakes;
use crate::api::status::{Role, Status};
use crate::entry::Entry;
use crate::fencing::admission::LogFacts;
use crate::id::{Index, MemberId, Position, Term};
use crate::limits::Limits;
use crate::raft::duties::{Condition, Conditions, Duty};
use crate::time::Instant;

impl Node {
    /// The latest time for the next turn. Queued commands do not bring it forward while the maximum
    /// number of log batches is in flight: the next flush or tick starts a turn anyway.
    pub fn deadline(&self) -> Instant {
        self.plan(None).next_turn
    }

    /// The end of the durable log, for the handshake with peers.
    pub fn durable_last(&self) -> Position {
        self.appends.durable()
    }

    /// What the log shows about this member and its peers, for the handshake with them.
    pub fn log_facts(&self) -> &LogFacts {
        self.fencing.disputes.log_facts()
    }

    pub fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// The term of a log entry; `None` for an index after the end of the log, or before its start.
    pub fn log_term(&self, index: Index) -> Option<Term> {
        self.raft.log().term_at(index)
    }

    /// An entry of the log, if it is in memory.
    pub fn log_entry(&self, index: Index) -> Option<Entry> {
        self.raft.log().entry_at(index)
    }

    /// Whether a snapshot from a peer is being installed. Consensus neither handles nor sends
    /// messages meanwhile.
    pub fn is_installing(&self) -> bool {
        self.raft.is_installing()
    }

    pub(crate) fn conditions(&self) -> Conditions {
        self.raft
            .conditions()
            .with(Condition::Leaves, self.members.is_leaving())
            .with(Condition::OnlyVotes, self.members.only_votes())
            .with(Condition::Forces, self.members.is_forcing(self.appends.newest_synced()))
            .with(Condition::OwesRaise, self.proposer.owes_raise())
    }

    pub fn may(&self, duty: Duty) -> bool {
        self.conditions().allow(duty)
    }

    pub fn status(&self) -> Status {
        let conditions = self.conditions();
        let leader = self.raft.leader().or(self.leadership.leader_in_replacement());
        let leads = self.raft.role() == Role::Leader;
        Status {
            term: self.raft.term(),
            leader: leader.filter(|_| conditions.allow(Duty::NameLeader)),
            role: if conditions.allow(Duty::NameRole) { self.raft.role() } else { Role::Follower },
            commit: self.raft.commit(),
            announced: if leads { self.raft.announced() } else { Index(0) },
            applied: self.applier.published().applied,
            last: self.raft.log().last(),
            pending: self.requests.len(),
            unsaved_bytes: self.replay_bytes(),
            saving: self.checkpoints.is_under_way(),
            saved: self.checkpoints.ordered(),
            fence: self.fencing.fence(),
            offers_rescue: self.fencing.offers_rescue(self.applier.published(), &self.raft),
            withdrawal: self.health.withdrawal,
            may_accuse: !self.is_beside_etcd() && !self.takeover.differs_from_etcd(),
            is_beside_etcd: self.is_beside_etcd(),
        }
    }

    /// Whether this member acts on a peer's messages.
    pub fn listens_to(&self, peer: MemberId) -> bool {
        self.fencing.listens_to(peer)
    }

    /// The last entry that this member may have acknowledged, if its durable log lacks that entry.
    /// The driver saves this position on the disk.
    pub fn virtual_tail(&self) -> Option<Position> {
        self.raft.virtual_tail()
    }

    /// Whether this member has started from a copy of its files, and has had no leader since. The
    /// driver saves that flag on the disk.
    pub fn is_copy(&self) -> bool {
        self.repairs.is_copy(&self.raft)
    }

    /// Whether this member, as a leader, would raise the revision because its files are a copy. The
    /// driver saves that flag on the disk.
    pub fn owes_raise_of_copy(&self) -> bool {
        self.proposer.owes_raise_of_copy()
    }

    /// Whether the files of the state are damaged or discarded. The member waits for a snapshot.
    pub fn lacks_state(&self) -> bool {
        self.raft.lacks_state()
    }

    /// Whether a condition such as damage or its removal keeps this member from being a candidate.
    pub fn is_unfit_to_lead(&self) -> bool {
        !self.may(Duty::Lead)
    }

    /// Whether this member believes that it was removed, and so does not campaign.
    pub fn stands_aside(&self) -> bool {
        self.conditions().has(Condition::StandsAside)
    }

    /// Whether the cluster may have members of etcd.
    pub fn is_mixed(&self) -> bool {
        self.takeover.is_mixed()
    }

    /// Whether a peer counts as a member of etcd: it has not connected over Holdfast's protocol.
    pub fn is_etcd(&self, peer: MemberId) -> bool {
        self.takeover.is_etcd(peer, &self.members)
    }

    /// Whether further lease revocations wait until the etcd members have applied the committed ones.
    pub fn awaits_etcds(&self) -> bool {
        self.leases.pace.room(self.is_beside_etcd()) == 0 && self.leases.lessor.reported() == 0
    }

    pub(super) fn is_beside_etcd(&self) -> bool {
        self.takeover.is_beside_etcd(self.config.member, &self.raft, &self.members)
    }

    pub(super) fn is_full_beside_etcd(&self) -> bool {
        self.space.is_disk_full() && self.is_beside_etcd()
    }

    /// The quota that this member enforces. None in a cluster with etcds, because the etcds enforce
    /// it (`node/takeover.rs`, law 3).
    pub(super) fn quota(&self) -> Option<u64> {
        self.config.limits.quota_bytes.filter(|_| !self.is_beside_etcd())
    }

    pub(super) fn brakes(&self) -> Brakes {
        Brakes {
            has_corrupt_alarm: self.machine.raised().corrupt,
            is_beside_etcd: self.is_beside_etcd(),
        }
    }
}
