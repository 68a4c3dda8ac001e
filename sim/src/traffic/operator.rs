//! The simulated operator, who changes the membership of the running cluster.
//!
//! The operator pursues one goal after the other, and knows only the answers of members. It sends
//! each request to a random running member, repeats failed requests, and gives up a goal after some
//! time.
//!
//! Leaves out when a goal comes up, which the schedule of faults decides.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::support::rng::Rng;

use super::{Traffic, TrafficHandler};
use crate::clients::history::{OpId, Outcome, Record};
use crate::cluster::Cluster;
use crate::config::{member_id, place_of};
use crate::context::Context;
use crate::context::event::{Event, Phase};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Adds a new member as a learner, promotes it, and removes this member.
    Replace(usize),
    /// Adds a new voter.
    Grow,
    Remove(usize),
    /// Changes the peer URLs of this member.
    Move(usize),
    /// Removes this member, which has lost its data, and adds a new one.
    Renew(usize),
    /// Adds a new member as a learner, and promotes it.
    Enlarge,
    /// Tries to add a removed member again, which must fail.
    Return,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Add { place: usize, learner: bool },
    Promote(usize),
    Remove(usize),
    Move(usize),
    Return(usize),
}

/// The number of failed requests after which the operator gives up a goal.
const PATIENCE: u32 = 12;

#[derive(Debug)]
pub(crate) struct Operator {
    rng: Rng,
    goals: VecDeque<Goal>,
    steps: VecDeque<Step>,
    failures: u32,
    waits_for: Option<OpId>,
}

impl Operator {
    pub(crate) fn new(rng: Rng) -> Operator {
        Operator {
            rng,
            goals: VecDeque::new(),
            steps: VecDeque::new(),
            failures: 0,
            waits_for: None,
        }
    }

    pub(crate) fn add_goal(&mut self, goal: Goal) {
        self.goals.push_back(goal);
    }

    pub(crate) fn add_urgent_goal(&mut self, goal: Goal) {
        self.goals.push_front(goal);
    }

    /// Replaces all goals that the operator has not begun.
    pub(crate) fn replace_goals(&mut self, goals: &[Goal]) {
        self.goals = goals.iter().copied().collect();
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.steps.is_empty() && self.waits_for.is_none()
    }

    /// Whether the next step is a removal, or a pending goal is a plain removal.
    pub(crate) fn may_shrink_cluster(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Remove(_)))
            || self.goals.iter().any(|goal| matches!(goal, Goal::Remove(_)))
    }

    /// Handles the outcome of the operator's request.
    pub(super) fn take_outcome(
        &mut self,
        outcome: &Outcome,
        cluster: &mut Cluster,
        cx: &mut Context,
    ) {
        self.waits_for = None;
        let Some(step) = self.steps.front().copied() else { return };
        cx.say(|| format!("operator: {step:?} {}", describe(outcome)));
        let done = match (step, outcome) {
            (_, Outcome::Answered(_)) => {
                cx.counts.members_changed += 1;
                true
            }
            (Step::Add { .. }, Outcome::Rejected(why)) => *why == Rejection::MemberExists,
            (Step::Promote(_), Outcome::Rejected(why)) => *why == Rejection::MemberNotLearner,
            (Step::Remove(_), Outcome::Rejected(why)) => *why == Rejection::MemberNotFound,
            _ => false,
        };
        if let Step::Add { place, .. } = step
            && (done || *outcome == Outcome::Unknown)
        {
            // After an unknown outcome the member may have been added. It is started, because all
            // members must run at the end.
            cluster.start_spare(place, cx);
        }
        if done {
            self.failures = 0;
            self.steps.pop_front();
            return;
        }
        self.failures += 1;
        if self.failures > PATIENCE || matches!(step, Step::Return(_) | Step::Move(_)) {
            self.steps.clear();
        }
    }
}

impl Traffic {
    /// The operator's number as a client, which is the last one.
    pub(super) fn operator_client(&self) -> usize {
        self.clients.len() + self.watchers.len()
    }
}

impl TrafficHandler<'_> {
    pub(crate) fn operate(&mut self) {
        if self.cx.phase() > Phase::Heal {
            return;
        }
        let pause = Duration::from_millis(100 + self.traffic.operator.rng.below(700));
        self.cx.after(pause, Event::Operate);
        if self.traffic.operator.waits_for.is_some() {
            return;
        }
        if self.traffic.operator.steps.is_empty() && self.cx.phase() == Phase::Chaos {
            let Some(goal) = self.traffic.operator.goals.pop_front() else { return };
            self.traffic.operator.failures = 0;
            self.traffic.operator.steps = steps_of(goal, self.cluster, self.cx).into();
        }
        let Some(step) = self.traffic.operator.steps.front().copied() else { return };
        let query = query_of(step);
        let running: Vec<usize> =
            (0..self.cluster.len()).filter(|n| may_serve(*n, self.cluster)).collect();
        if running.is_empty() {
            return;
        }
        let member = running[self.traffic.operator.rng.below(running.len() as u64) as usize];
        let client = self.traffic.operator_client();
        let record = Record::new((client, member), query, self.cx.now(), self.cx.model());
        // Client 0 is root.
        let (op, by) = self.invoke(0, record);
        self.cx.say(|| format!("operator asks m{member} for {step:?}"));
        self.traffic.operator.waits_for = Some(op);
        match self.cx.config.transport.is_some() {
            true => self.call(op, &by),
            false => self.cx.after(Duration::from_millis(2), Event::Request { op, by }),
        }
        self.cx.after(Duration::from_secs(8), Event::Timeout { op });
    }
}

/// Whether a member can take the operator's requests: it runs, and is not a learner.
fn may_serve(member: usize, cluster: &Cluster) -> bool {
    let process = cluster[member].process.as_ref();
    process.is_some_and(|process| !process.is_learner())
}

/// The requests that achieve a goal.
fn steps_of(goal: Goal, cluster: &Cluster, cx: &Context) -> Vec<Step> {
    let spare = cluster.spare(cx);
    let lost = cluster
        .iter()
        .any(|slot| slot.wiped && cx.model().members().contains_key(&member_id(slot.number)));
    let voters = cx.model().members().values().filter(|member| !member.is_learner).count();
    let removed = cx.model().removed().iter().rev().find_map(|id| place_of(*id));
    match (goal, spare) {
        (Goal::Renew(place), Some(spare)) => vec![
            Step::Remove(place),
            Step::Add { place: spare, learner: true },
            Step::Promote(spare),
        ],
        // A member that has lost its data must be replaced first.
        _ if lost => Vec::new(),
        (Goal::Enlarge, Some(place)) => {
            vec![Step::Add { place, learner: true }, Step::Promote(place)]
        }
        (Goal::Replace(target), Some(place)) => vec![
            Step::Add { place, learner: true },
            Step::Promote(place),
            Step::Remove(member_or_voter(target, cx)),
        ],
        (Goal::Grow, Some(place)) => vec![Step::Add { place, learner: false }],
        (Goal::Remove(target), _) if voters > 2 => {
            vec![Step::Remove(member_or_voter(target, cx))]
        }
        (Goal::Move(target), _) => vec![Step::Move(member_or_voter(target, cx))],
        (Goal::Return, _) => removed.map(Step::Return).into_iter().collect(),
        _ => Vec::new(),
    }
}

/// The wanted member if it belongs to the cluster, otherwise a voter.
fn member_or_voter(wanted: usize, cx: &Context) -> usize {
    let all = cx.model().members();
    if all.contains_key(&member_id(wanted)) {
        return wanted;
    }
    let voter = all.values().find(|member| !member.is_learner);
    voter.and_then(|member| place_of(member.id)).unwrap_or(wanted)
}

fn describe(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Answered(_) => "done".to_string(),
        Outcome::Rejected(why) => format!("refused: {why}"),
        Outcome::Unknown | Outcome::Pending => "nobody knows".to_string(),
    }
}

fn query_of(step: Step) -> Query {
    let urls = |place: usize| vec![format!("http://m{place}:2380")];
    let change = match step {
        Step::Add { place, learner } => {
            return Query::Write(Write::MemberAdd { peer_urls: urls(place), is_learner: learner });
        }
        Step::Return(place) => {
            return Query::Write(Write::MemberAdd { peer_urls: urls(place), is_learner: true });
        }
        Step::Promote(place) => MemberChange::Promote { id: member_id(place) },
        Step::Remove(place) => MemberChange::Remove { id: member_id(place) },
        Step::Move(place) => {
            let peer_urls = vec![format!("http://m{place}:2380"), format!("http://moved{place}:1")];
            MemberChange::Update { id: member_id(place), peer_urls }
        }
    };
    Query::Write(Write::MemberChange(change))
}
