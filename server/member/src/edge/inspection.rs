//! The edge's part in comparing the members' hashes: it carries out the orders of the
//! [`Inspector`], answers the questions of peers, and computes the hash of each compaction if that
//! is configured.
//!
//! Laws:
//!  1. Hashes are computed one after the other, each from the snapshot that was newest when the
//!     hash was requested. The budget for this is an eighth of the edge's budget for reads in a
//!     turn, in addition to it.
//!  2. The number of waiting hashes is bounded: one of the member's own, one for each peer, and as
//!     many of compactions as are remembered. A further compaction replaces the oldest one. The
//!     warnings for the operator are bounded, too.
//!  3. If a peer repeats its question while the hash is being computed, the hash is not begun
//!     again.
//!  4. The hash of a compaction is computed from the state that published the compaction, before
//!     any record was removed, and with the previous compacted revision. So all members compute the
//!     same hash, however far they have carried out the compaction.
//!
//! The inspector decides when to compare and which member is wrong ([`holdfast_core::inspector`]).
//! Only the member's first edge does this work, because it gets the node's facts. The other edges
//! share the remembered hashes.
//!
//! Worked example: n1 asks n2 for its hash at r9. n2 is at r8 and says so. n1 asks again when n2 is
//! at r12. n2 keeps the snapshot of r12, hashes the data as of r9 during some turns, and answers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::{Alarm, AlarmKind};
use holdfast_core::api::status::Role;
use holdfast_core::id::MemberId;
use holdfast_core::inspector::{
    Accusation, CompactionHashes, Finished, Inspector, InspectorOrder, InspectorRules, Situation,
};
use holdfast_core::machine;
use holdfast_core::message::{HashAnswer, HashAsk, HashOutcome, Message};
use holdfast_core::mvcc::hash::{HashKv, KvHash};
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_storage::snapshot::Snapshot;
use tracing::info;

use super::{AlarmOp, Budget, Edge, EdgeConfig, RequestPurpose};
use crate::driver::DriverInput;

/// The hashes that are compared with other members' periodically. By default none are. The check
/// before a member serves is separate ([`Edge::check_initially`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashChecks {
    /// `--corrupt-check-time`: how often the leader compares the hash of the newest revision.
    pub every: Option<Duration>,
    /// `--compact-hash-check-time` with the gate CompactHashCheck: how often the leader compares
    /// the hashes of the last compactions.
    pub compactions_every: Option<Duration>,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Inspection {
    checks: HashChecks,
    /// Exists from the first turn on.
    inspector: Option<Inspector>,
    remembered: CompactionHashes,
    /// Orders of the inspector that are not carried out yet.
    orders: Vec<InspectorOrder>,
    pub(super) jobs: VecDeque<Job>,
    /// The number of the question that is being answered, by peer.
    answering: BTreeMap<MemberId, u64>,
    warnings: Vec<String>,
    concluded: Option<Result<(), String>>,
    wants_initial: bool,
}

/// A hash that waits or is being computed.
#[derive(Debug)]
pub(super) struct Job {
    purpose: Purpose,
    snapshot: Snapshot,
    hash: HashKv,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Own,
    Peer(MemberId, HashAsk),
    Compaction,
}

/// Maximum number of warnings for the operator that wait to be taken.
const WARNINGS_MAX: usize = 16;

impl Inspection {
    pub(super) fn new(config: &EdgeConfig) -> Inspection {
        Inspection {
            checks: config.hash_checks,
            inspector: None,
            remembered: config.compaction_hashes.clone(),
            orders: Vec::new(),
            jobs: VecDeque::new(),
            answering: BTreeMap::new(),
            warnings: Vec::new(),
            concluded: None,
            wants_initial: false,
        }
    }

    /// When there is work without a turn of the driver.
    pub(super) fn deadline(&self) -> Instant {
        if !self.jobs.is_empty() || !self.orders.is_empty() || self.wants_initial {
            return Instant(0);
        }
        self.inspector.as_ref().map_or(Instant::NEVER, Inspector::deadline)
    }

    /// The answer of HashKV at a compacted revision, if it is remembered.
    pub(super) fn remembered(&self, revision: i64) -> Option<KvHash> {
        self.remembered.find(holdfast_core::id::Revision(revision), None)
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(warning);
        }
    }

    /// Queues a hash (law 2).
    fn make(&mut self, job: Job) {
        let waiting = |jobs: &VecDeque<Job>| {
            jobs.iter().filter(|job| job.purpose == Purpose::Compaction).count()
        };
        if job.purpose == Purpose::Compaction
            && waiting(&self.jobs) >= CompactionHashes::MAX
            && let Some(oldest) =
                self.jobs.iter().position(|job| job.purpose == Purpose::Compaction)
        {
            self.jobs.remove(oldest);
        }
        self.jobs.push_back(job);
    }
}

impl Edge {
    /// Compares this member's hash with its peers' once, before it serves clients.
    /// [`Edge::take_conclusion`] gives the result.
    pub fn check_initially(&mut self) {
        self.inspection.wants_initial = true;
    }

    /// The result of the initial check, once it is complete. With an error the member must not
    /// serve.
    pub fn take_conclusion(&mut self) -> Option<Result<(), String>> {
        self.inspection.concluded.take()
    }

    /// Takes the warnings for the operator.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.inspection.warnings)
    }

    /// Runs the inspector if it is due, and carries out its orders.
    pub(super) fn inspect(&mut self, now: Instant, inbox: &mut Vec<DriverInput>) {
        let (checks, limits) = (self.inspection.checks, &self.config.limits);
        let rules = InspectorRules {
            member: self.config.member,
            every: checks.every,
            compactions_every: checks.compactions_every,
            patience: limits.request_timeout,
            repeat: limits.election_timeout,
        };
        let inspection = &mut self.inspection;
        let inspector = inspection.inspector.get_or_insert_with(|| Inspector::new(rules, now));
        if std::mem::take(&mut inspection.wants_initial) {
            inspector.begin_initial();
        }
        if now >= inspector.deadline() {
            let members = machine::members(&self.source.snapshot);
            let scene = Situation {
                leads: self.status.role == Role::Leader,
                members: members.iter().map(|member| member.id).collect(),
                compactions: inspection.remembered.all(),
            };
            inspector.turn(now, &scene, &mut inspection.orders);
        }
        match inspector.take_finished() {
            Some(Finished::Periodic(peers)) => {
                info!("number-of-peers-checked" = peers, "finished peer corruption check");
            }
            Some(Finished::Compactions(hashes)) => {
                info!("number-of-hashes-checked" = hashes, "finished compaction hash check");
            }
            None => {}
        }
        for order in std::mem::take(&mut self.inspection.orders) {
            self.obey(now, order, inbox);
        }
    }

    fn obey(&mut self, now: Instant, order: InspectorOrder, inbox: &mut Vec<DriverInput>) {
        match order {
            InspectorOrder::Hash => self.hash_newest(now),
            InspectorOrder::Ask { to, ask } => {
                inbox.push(DriverInput::Tell { to, message: Message::HashAsk(ask) });
            }
            InspectorOrder::Confirm => {
                self.send(Identity::default(), Ask::ReadIndex, RequestPurpose::Inspection, inbox);
            }
            InspectorOrder::Accuse(accusation) => self.accuse(accusation, inbox),
            InspectorOrder::Warn(text) => self.inspection.warn(text),
            InspectorOrder::Concluded(result) => self.inspection.concluded = Some(result),
        }
    }

    fn hash_newest(&mut self, now: Instant) {
        let snapshot = self.source.snapshot.clone();
        match HashKv::new(&snapshot, 0) {
            Ok(hash) => self.inspection.make(Job { purpose: Purpose::Own, snapshot, hash }),
            Err(_) => self.hashed(now, Purpose::Own, None),
        }
    }

    /// Raises the alarm CORRUPT for a member, unless it is raised already.
    fn accuse(&mut self, accusation: Accusation, inbox: &mut Vec<DriverInput>) {
        let Accusation { member, why } = accusation;
        let whose = match member {
            MemberId(0) => "a member".to_string(),
            member => format!("member {member}"),
        };
        self.inspection.warn(format!("the data of {whose} are corrupt: {why}"));
        let kind = AlarmKind::Corrupt;
        if !machine::alarms(&self.source.snapshot).contains(&Alarm { member, kind }) {
            let raise = AlarmOp::Raise { member, kind, automatic: true };
            let ask = Ask::Propose(Op::Alarm(raise));
            // Nobody waits for the answer. If the request is lost, the next check finds the same.
            self.send(Identity::SYSTEM, ask, RequestPurpose::Reads(Vec::new()), inbox);
        }
    }

    /// Takes the result of the inspector's read index.
    pub(super) fn confirmed(&mut self, success: bool) {
        let Inspection { inspector, orders, .. } = &mut self.inspection;
        if let Some(inspector) = inspector {
            inspector.confirmed(self.now, success, orders);
        }
    }

    /// Takes a fact of the turn if it concerns hashes.
    pub(super) fn inspect_fact(&mut self, fact: &Fact) {
        match fact {
            Fact::HashAsked { by, ask } => self.asked_for_hash(*by, *ask),
            Fact::HashTold { by, answer } => {
                let leads = self.status.role == Role::Leader;
                let Inspection { inspector, orders, .. } = &mut self.inspection;
                if let Some(inspector) = inspector {
                    inspector.answered(self.now, leads, (*by, *answer), orders);
                }
            }
            Fact::Compacted { revision, before }
                if self.inspection.checks.compactions_every.is_some() =>
            {
                let snapshot = self.source.snapshot.clone();
                let hash = HashKv::of_compaction(*revision, *before);
                self.inspection.make(Job { purpose: Purpose::Compaction, snapshot, hash });
            }
            _ => {}
        }
    }

    fn asked_for_hash(&mut self, by: MemberId, ask: HashAsk) {
        if self.inspection.answering.get(&by) == Some(&ask.number) {
            return;
        }
        let earlier = |job: &Job| matches!(job.purpose, Purpose::Peer(asker, _) if asker == by);
        self.inspection.jobs.retain(|job| !earlier(job));
        self.inspection.answering.remove(&by);
        if let Some(hash) = self.inspection.remembered.find(ask.revision, Some(ask.compacted)) {
            return self.tell_hash(by, ask, HashOutcome::Hash(hash));
        }
        let snapshot = self.source.snapshot.clone();
        // The revision comes from a peer, and 0 would mean the newest.
        match HashKv::new(&snapshot, ask.revision.0.max(1)) {
            Ok(hash) => {
                self.inspection.answering.insert(by, ask.number);
                self.inspection.make(Job { purpose: Purpose::Peer(by, ask), snapshot, hash });
            }
            Err(Rejection::Compacted) => self.tell_hash(by, ask, HashOutcome::Compacted),
            Err(Rejection::FutureRevision) => self.tell_hash(by, ask, HashOutcome::Future),
            Err(_) => self.tell_hash(by, ask, HashOutcome::Unreadable),
        }
    }

    fn tell_hash(&mut self, to: MemberId, ask: HashAsk, outcome: HashOutcome) {
        let revision = self.source.snapshot.mark().revision;
        let answer = HashAnswer { number: ask.number, revision, outcome };
        self.outgoing.push(DriverInput::Tell { to, message: Message::HashAnswer(answer) });
    }

    /// Continues the hash that is being computed (law 1).
    pub(super) fn make_hashes(&mut self, now: Instant) {
        let mut budget = Budget::new(
            (self.config.limits.edge_slice_keys / 8).max(1),
            (self.config.limits.edge_slice_bytes / 8).max(1),
        );
        while !budget.is_spent()
            && let Some(mut job) = self.inspection.jobs.pop_front()
        {
            let whole = budget;
            let done = job.hash.step(&job.snapshot, &mut budget);
            // Each step costs at least one key, so the loop ends.
            budget.spend((budget == whole).into(), 0);
            match done {
                Ok(false) => self.inspection.jobs.push_front(job),
                Ok(true) => self.hashed(now, job.purpose, Some(job.hash.finish())),
                Err(_) => self.hashed(now, job.purpose, None),
            }
        }
    }

    fn hashed(&mut self, now: Instant, purpose: Purpose, hash: Option<KvHash>) {
        match purpose {
            Purpose::Own => {
                let leads = self.status.role == Role::Leader;
                let Inspection { inspector, orders, .. } = &mut self.inspection;
                if let Some(inspector) = inspector {
                    inspector.hashed(now, leads, hash, orders);
                }
            }
            Purpose::Peer(by, ask) => {
                self.inspection.answering.remove(&by);
                let outcome = hash.map_or(HashOutcome::Unreadable, HashOutcome::Hash);
                self.tell_hash(by, ask, outcome);
            }
            Purpose::Compaction => match hash {
                Some(hash) => self.inspection.remembered.remember(hash),
                None => self.inspection.warn("a compaction's hash cannot be made".into()),
            },
        }
    }
}
