//! The edge's part in comparing the members' hashes: it carries out the orders of the
//! [`Inspector`], and answers the questions of peers.
//!
//! Laws:
//!  1. Hashes are computed one after the other, each from the snapshot that was newest when the hash was
//!     requested. Hashes have an extra budget in each turn: an eighth of the edge's budget for reads.
//!  2. The number of waiting hashes is bounded: one of the member's own, and one for each peer. The
//!     warnings for the operator are bounded, too.
//!  3. If a peer repeats its question while the hash is being computed, the hash is not begun
//!     again.
//!  4. While the cluster has an etcd, this member asks for no hashes and raises no alarm CORRUPT.
//!     Computing a hash pauses the writes of an etcd, and a difference may be this member's fault.
//!     `server/takeover/src/compare.rs` compares the data then.
//!
//! The inspector decides when to compare and which member is wrong ([`holdfast_core::inspector`]).
//! Only the member's first edge does this work, because it gets the node's facts. The hashes of
//! compactions come from [`super::maintenance::hashes`].
//!
//! Worked example: n1 asks n2 for its hash at r9. n2 is at r8 and says so. n1 asks again when n2 is
//! at r12. n2 keeps the snapshot of r12, hashes the data as of r9 during some turns, and answers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::{Alarm, AlarmKind};
use holdfast_core::id::MemberId;
use holdfast_core::inspector::{
    Accusation, CompactionHashes, Finished, Inspector, InspectorOrder, InspectorRules, Situation,
};
use holdfast_core::machine;
use holdfast_core::message::{HashAnswer, HashAsk, HashOutcome, Message};
use holdfast_core::mvcc::hash::{HashKv, KvHash};
use holdfast_core::mvcc::{Budget, ReadError};
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;
use holdfast_core::takeover::Rules;
use holdfast_core::time::Instant;
use holdfast_storage::snapshot::Snapshot;
use tracing::info;

use super::EdgeConfig;
use super::calls::{RequestPurpose, Requests};
use super::state::MemberState;
use crate::driver::DriverInput;

/// How often hashes are compared with those of other members. By default they never are. The check
/// before a member serves is separate ([`super::Edge::check_initially`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashChecks {
    /// `--corrupt-check-time`: how often the leader compares the hash of the newest revision.
    pub every: Option<Duration>,
    /// `--compact-hash-check-time` with the feature gate CompactHashCheck: how often the leader
    /// compares the hashes of the last compactions.
    pub compactions_every: Option<Duration>,
}

/// The inspector of an edge, and the hashes that the edge computes for it and for peers.
#[derive(Debug)]
pub(super) struct Inspection {
    rules: InspectorRules,
    /// What the hashes may read in one turn (law 1).
    budget: Budget,
    /// Exists from the first turn on.
    inspector: Option<Inspector>,
    remembered: CompactionHashes,
    /// Orders of the inspector that are not carried out yet.
    orders: Vec<InspectorOrder>,
    jobs: VecDeque<Job>,
    /// The number of the question that is being answered, by peer.
    answering: BTreeMap<MemberId, u64>,
    warnings: Vec<String>,
    concluded: Option<Result<(), String>>,
    wants_initial: bool,
    /// When hashing resumes after damage, and how often this member's own hash has paused for a repair.
    pause: (Instant, u32),
}

#[derive(Debug)]
struct Job {
    purpose: Purpose,
    snapshot: Snapshot,
    hash: HashKv,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Own,
    Peer(MemberId, HashAsk),
}

const WARNINGS_MAX: usize = 16;

/// The pause between retries of this member's own hash after damage. The hash waits for the repair,
/// because the start may depend on it.
const REPAIR_PAUSE: Duration = Duration::from_millis(100);
const PAUSES_MAX: u32 = 300;

impl Inspection {
    pub(super) fn new(config: &EdgeConfig) -> Inspection {
        let limits = &config.limits;
        let (keys, bytes) = (limits.edge_slice_keys / 8, limits.edge_slice_bytes / 8);
        Inspection {
            rules: InspectorRules {
                member: config.member,
                every: config.hash_checks.every,
                compactions_every: config.hash_checks.compactions_every,
                patience: limits.request_timeout,
                repeat: limits.election_timeout,
            },
            budget: Budget::new(keys.max(1), bytes.max(1)),
            inspector: None,
            remembered: config.compaction_hashes.clone(),
            orders: Vec::new(),
            jobs: VecDeque::new(),
            answering: BTreeMap::new(),
            warnings: Vec::new(),
            concluded: None,
            wants_initial: false,
            pause: Default::default(),
        }
    }

    /// The next time at which the inspection has work, even if the driver has none.
    pub(super) fn deadline(&self) -> Instant {
        if !self.orders.is_empty() || self.wants_initial {
            return Instant(0);
        }
        let of_jobs = if self.jobs.is_empty() { Instant::NEVER } else { self.pause.0 };
        self.inspector.as_ref().map_or(Instant::NEVER, Inspector::deadline).min(of_jobs)
    }

    /// Asks for the check that precedes serving clients.
    pub(super) fn check_initially(&mut self) {
        self.wants_initial = true;
    }

    pub(super) fn take_conclusion(&mut self) -> Option<Result<(), String>> {
        self.concluded.take()
    }

    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    #[cfg(test)]
    pub(super) fn jobs_len(&self) -> usize {
        self.jobs.len()
    }

    /// Runs the inspector if it is due, and carries out its orders.
    pub(super) fn run(
        &mut self,
        now: Instant,
        state: &MemberState,
        requests: &mut Requests,
        inbox: &mut Vec<DriverInput>,
    ) {
        let inspector =
            self.inspector.get_or_insert_with(|| Inspector::new(self.rules.clone(), now));
        if std::mem::take(&mut self.wants_initial) {
            inspector.begin_initial();
        }
        if now >= inspector.deadline() {
            // The status may still be the default during the initial check, so the state's rules
            // count, too.
            let checks =
                state.status().may_accuse || Rules::of(state.snapshot()) == Rules::Holdfast;
            let members = if checks { machine::members(state.snapshot()) } else { Vec::new() };
            let situation = Situation {
                leads: state.is_leader() && checks,
                members: members.iter().map(|member| member.id).collect(),
                compactions: self.remembered.all(),
            };
            inspector.turn(now, &situation, &mut self.orders);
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
        for order in std::mem::take(&mut self.orders) {
            match order {
                InspectorOrder::Hash => self.hash_newest(now, state),
                InspectorOrder::Ask { to, ask } => {
                    inbox.push(DriverInput::Tell { to, message: Message::HashAsk(ask) });
                }
                InspectorOrder::Confirm => {
                    let purpose = RequestPurpose::Inspection;
                    requests.send(Identity::default(), Ask::ReadIndex, purpose, inbox);
                }
                InspectorOrder::Accuse(accusation) => {
                    self.accuse(accusation, state, requests, inbox)
                }
                InspectorOrder::Warn(text) => self.warn(text),
                InspectorOrder::Concluded(result) => self.concluded = Some(result),
            }
        }
    }

    fn hash_newest(&mut self, now: Instant, state: &MemberState) {
        let snapshot = state.snapshot().clone();
        match HashKv::new(&snapshot, 0) {
            Ok(hash) => self.jobs.push_back(Job { purpose: Purpose::Own, snapshot, hash }),
            Err(_) => self.own_hashed(now, None, state),
        }
    }

    fn own_hashed(&mut self, now: Instant, hash: Option<KvHash>, state: &MemberState) {
        if let Some(inspector) = &mut self.inspector {
            inspector.hashed(now, state.is_leader(), hash, &mut self.orders);
        }
    }

    /// Raises the alarm CORRUPT for a member, unless it is raised already.
    fn accuse(
        &mut self,
        accusation: Accusation,
        state: &MemberState,
        requests: &mut Requests,
        inbox: &mut Vec<DriverInput>,
    ) {
        let Accusation { member, why } = accusation;
        let whose = match member {
            MemberId(0) => "a member".to_string(),
            member => format!("member {member}"),
        };
        self.warn(format!("the data of {whose} are corrupt: {why}"));
        let kind = AlarmKind::Corrupt;
        if !machine::alarms(state.snapshot()).contains(&Alarm { member, kind }) {
            let raise = AlarmOp::Raise { member, kind, automatic: true };
            let ask = Ask::Propose(Op::Alarm(raise));
            // Nobody waits for the answer. If the request is lost, the next check raises the alarm again.
            requests.send_unawaited(Identity::SYSTEM, ask, inbox);
        }
    }

    /// Takes the result of the inspector's read index.
    pub(super) fn confirmed(&mut self, now: Instant, success: bool) {
        if let Some(inspector) = &mut self.inspector {
            inspector.confirmed(now, success, &mut self.orders);
        }
    }

    /// Takes a fact of the turn if it concerns hashes.
    pub(super) fn take_fact(&mut self, fact: &Fact, state: &MemberState, requests: &mut Requests) {
        match fact {
            Fact::HashAsked { by, ask } => {
                if let Some(outcome) = self.asked_for_hash(*by, *ask, state) {
                    requests.defer(hash_answer(*by, *ask, outcome, state));
                }
            }
            Fact::HashTold { by, answer } => {
                if let Some(inspector) = &mut self.inspector {
                    inspector.answered(
                        state.now(),
                        state.is_leader(),
                        (*by, *answer),
                        &mut self.orders,
                    );
                }
            }
            _ => {}
        }
    }

    /// Takes a peer's question. Returns the outcome if no hash must be computed for it.
    fn asked_for_hash(
        &mut self,
        by: MemberId,
        ask: HashAsk,
        state: &MemberState,
    ) -> Option<HashOutcome> {
        if self.answering.get(&by) == Some(&ask.number) {
            return None;
        }
        let earlier = |job: &Job| matches!(job.purpose, Purpose::Peer(asker, _) if asker == by);
        self.jobs.retain(|job| !earlier(job));
        self.answering.remove(&by);
        if let Some(hash) = self.remembered.find(ask.revision, Some(ask.compacted)) {
            return Some(HashOutcome::Hash(hash));
        }
        let snapshot = state.snapshot().clone();
        // A peer may send revision 0, which `HashKv` would take to mean the newest.
        match HashKv::new(&snapshot, ask.revision.0.max(1)) {
            Ok(hash) => {
                self.answering.insert(by, ask.number);
                self.jobs.push_back(Job { purpose: Purpose::Peer(by, ask), snapshot, hash });
                None
            }
            Err(Rejection::Compacted) => Some(HashOutcome::Compacted),
            Err(Rejection::FutureRevision) => Some(HashOutcome::Future),
            Err(_) => Some(HashOutcome::Unreadable),
        }
    }

    /// Continues the hash that is being computed (law 1).
    pub(super) fn compute_hashes(
        &mut self,
        now: Instant,
        state: &MemberState,
        requests: &mut Requests,
    ) {
        let mut budget = self.budget;
        while !budget.is_spent()
            && now >= self.pause.0
            && let Some(mut job) = self.jobs.pop_front()
        {
            let whole = budget;
            let done = job.hash.step(&job.snapshot, &mut budget);
            // Charges at least one key for each step, so that the loop ends.
            budget.spend((budget == whole).into(), 0);
            let hash = match done {
                Ok(false) => {
                    self.jobs.push_front(job);
                    continue;
                }
                Ok(true) => Some(job.hash.finish()),
                Err(ReadError::Fault(fault))
                    if fault.is_damage()
                        && job.purpose == Purpose::Own
                        && self.pause.1 < PAUSES_MAX =>
                {
                    self.pause = (now + REPAIR_PAUSE, self.pause.1 + 1);
                    // After a compaction, a peer's repair may lack old revisions that the job's
                    // snapshot needs.
                    let history =
                        |of: &Snapshot| (of.mark().compacted, machine::compaction_cursor(of));
                    // A replaced file may stay unreadable for older snapshots. In both cases, start
                    // again.
                    if history(state.snapshot()) != history(&job.snapshot)
                        || !state.snapshot().has_files_of(&job.snapshot)
                    {
                        return self.hash_newest(now, state);
                    }
                    return self.jobs.push_back(job);
                }
                Err(_) => None,
            };
            if job.purpose == Purpose::Own {
                self.pause = Default::default();
            }
            match job.purpose {
                Purpose::Own => self.own_hashed(now, hash, state),
                Purpose::Peer(by, ask) => {
                    self.answering.remove(&by);
                    let outcome = hash.map_or(HashOutcome::Unreadable, HashOutcome::Hash);
                    requests.defer(hash_answer(by, ask, outcome, state));
                }
            }
        }
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(warning);
        }
    }
}

fn hash_answer(
    to: MemberId,
    ask: HashAsk,
    outcome: HashOutcome,
    state: &MemberState,
) -> DriverInput {
    let answer =
        HashAnswer { number: ask.number, revision: state.snapshot().mark().revision, outcome };
    DriverInput::Tell { to, message: Message::HashAnswer(answer) }
}
