//! A3: a member answers NOSPACE exactly if a write needs space that the member does not have.
//!
//! A3 also requires that a member's count of the stored bytes is right.
//!
//! Laws:
//!  1. Only puts, transactions with a put, and lease grants are refused for lack of space.
//!  2. If a refused command is in the log, the alarm was raised at that point, or the command exceeded the
//!     quota of the member that received it. If it is not in the log, one of these holds: the stored bytes
//!     had once been high enough for it to exceed the quota, the member's disk had been full, or the alarm
//!     was raised at some moment between the request and its answer.
//!  3. A member does not confirm a command that exceeds its quota.
//!  4. At the end of a run, a running member that has space again has cleared the alarm that it had
//!     raised itself.
//!  5. When a member has applied the whole log, it has the same alarms as the model. Its count of
//!     stored bytes is at least the size of the readable data, and not much higher.
//!  6. A member that has applied the alarm does not propose the puts that are sent to it afterwards,
//!     as long as NOSPACE is the only kind of alarm.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::{Alarm, AlarmKind};
use holdfast_core::id::{Index, MemberId};
use holdfast_core::machine;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;

use crate::clients::history::{OpId, Outcome, Record};
use crate::hardware::clock::Moment;
use crate::laws::{Checker, Scene, Seen, Verdict};
use crate::model::space::{cost, slack};

#[derive(Default)]
pub(in crate::laws) struct Space {
    full: BTreeSet<usize>,
    published: u64,
    most: u64,
    /// The members that have raised a NOSPACE alarm for themselves.
    raised: BTreeSet<MemberId>,
    /// The members for which an operator has raised the alarm. Such an alarm stays until somebody
    /// clears it, even if the member also raises it.
    raised_by_operator: BTreeSet<MemberId>,
    running: BTreeSet<usize>,
    /// For each running member: the time and the log index at which it last applied an alarm.
    alarmed: BTreeMap<usize, (Moment, Index)>,
}

/// Alarms and stored bytes (law 5) are checked in one of this many published states.
const EVERY: u64 = 4;

impl Checker for Space {
    const ID: &'static str = "A3";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Full { member } => {
                self.full.insert(*member);
            }
            Seen::Booted { member, .. } => {
                self.running.insert(*member);
            }
            Seen::Stopped { member } => {
                self.running.remove(member);
                self.alarmed.remove(member);
            }
            Seen::Fact { member, fact: Fact::AlarmRaised { at, .. } } => {
                self.alarmed.insert(*member, (scene.now, *at));
            }
            Seen::Settled => self.cleared(scene)?,
            Seen::Committed { step, op, .. } => {
                if scene.is_done(*step) {
                    self.note(op);
                }
                self.most = self.most.max(scene.model.steps()[*step].stored);
            }
            Seen::Returned { op } => done(scene, *op)?,
            Seen::Refused { op, rejection: Rejection::NoSpace } => self.refused(scene, *op)?,
            Seen::Published { member, view, .. } => {
                self.published += 1;
                if self.published.is_multiple_of(EVERY) {
                    return counts(scene, *member, *view);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Space {
    /// Notes who has raised an alarm.
    fn note(&mut self, op: &Op) {
        match op {
            Op::Alarm(AlarmOp::Raise { member, kind: AlarmKind::NoSpace, automatic: true })
                if !self.raised_by_operator.contains(member) =>
            {
                self.raised.insert(*member);
            }
            Op::Alarm(AlarmOp::Raise { member, kind: AlarmKind::NoSpace, automatic: false }) => {
                self.raised.remove(member);
                self.raised_by_operator.insert(*member);
            }
            Op::Alarm(AlarmOp::Clear { member, kind: AlarmKind::NoSpace }) => {
                self.raised.remove(member);
                self.raised_by_operator.remove(member);
            }
            _ => {}
        }
    }

    /// Checks that each running member with free space has cleared its own alarm (law 4).
    fn cleared(&self, scene: &Scene<'_>) -> Verdict {
        let stored = scene.model.steps().last().map_or(0, |last| last.stored);
        for member in self.running.iter().copied() {
            let id = scene.history.member_id(member);
            let alarm = Alarm { member: id, kind: AlarmKind::NoSpace };
            let quota = scene.swarm.quotas[member].filter(|_| self.raised.contains(&id));
            let has_room = quota.is_some_and(|quota| stored + slack(stored) < quota - quota / 8);
            if !has_room {
                continue;
            }
            scene.compared();
            if scene.model.alarms().contains(&alarm) {
                return Err(format!(
                    "member {member} has a quota of {quota:?}, {stored} bytes are stored, and it has not cleared its alarm"
                ));
            }
        }
        Ok(())
    }

    /// Whether the member had applied the alarm before the request, and so should not have proposed
    /// the command at `step` (law 6).
    fn knew_alarm(&self, scene: &Scene<'_>, record: &Record, step: usize) -> bool {
        let Some((since, at)) = self.alarmed.get(&record.member) else { return false };
        let Some(entry) = scene.log.get(at.0 as usize - 1) else { return false };
        let is_only_no_space = |alarms: &BTreeSet<Alarm>| {
            !alarms.is_empty() && alarms.iter().all(|alarm| alarm.kind == AlarmKind::NoSpace)
        };
        *since < record.invoked
            && scene.model.alarms_between(entry.steps_after, step).all(is_only_no_space)
    }

    fn refused(&self, scene: &Scene<'_>, id: OpId) -> Verdict {
        scene.compared();
        let record = scene.history.record(id);
        let refused = |why: String| {
            let (member, query) = (record.member, &record.query);
            Err(format!("request {} to member {member} has no space, {why}: {query:?}", id.0))
        };
        let quota = scene.swarm.quotas[record.member];
        let crosses = |cost: u64, stored: u64| {
            quota.is_some_and(|quota| stored + slack(stored) + cost >= quota)
        };
        let Some(step) = scene.requests.steps.get(&id) else {
            let cost = match crate::laws::op_of(&record.query) {
                Some(op) => cost(&op),
                None => 0,
            };
            let was_raised = scene
                .model
                .alarms_between(record.steps_before, scene.model.steps().len())
                .flatten()
                .any(|alarm| alarm.kind == AlarmKind::NoSpace);
            return match cost {
                0 => refused("and adds nothing".into()),
                _ if was_raised => Ok(()),
                _ if self.full.contains(&record.member) || crosses(cost, self.most) => Ok(()),
                _ => refused(format!("with a quota of {quota:?} and at most {}", self.most)),
            };
        };
        let done = &scene.model.steps()[*step];
        let before = step.checked_sub(1).map_or(0, |before| scene.model.steps()[before].stored);
        match &done.verdict {
            Err(_) if matches!(done.op, Op::Put(_)) && self.knew_alarm(scene, record, *step) => {
                refused("and was proposed although the member knew of the alarm".into())
            }
            Err(Rejection::NoSpace) => Ok(()),
            _ if crosses(cost(&done.op), before) => Ok(()),
            _ => refused(format!("with a quota of {quota:?}, {before} stored and no alarm")),
        }
    }
}

/// Checks that a confirmed command has not exceeded its member's quota (law 3).
fn done(scene: &Scene<'_>, id: OpId) -> Verdict {
    let record = scene.history.record(id);
    let step = scene.requests.steps.get(&id);
    let (Some(quota), Some(step), Outcome::Answered(_)) =
        (scene.swarm.quotas[record.member], step, &record.outcome)
    else {
        return Ok(());
    };
    let before = step.checked_sub(1).map_or(0, |before| scene.model.steps()[before].stored);
    let cost = cost(&scene.model.steps()[*step].op);
    if cost == 0 {
        return Ok(());
    }
    scene.compared();
    match before + cost >= quota {
        true => Err(format!(
            "request {} costs {cost} bytes where {before} were stored, and member {} does it with a quota of {quota}",
            id.0, record.member
        )),
        false => Ok(()),
    }
}

/// Compares the alarms and stored bytes of an up-to-date member with the model (law 5).
fn counts(scene: &Scene<'_>, member: usize, view: &dyn View) -> Verdict {
    let at_end = view.mark().applied.index.0 as usize == scene.log.len();
    let Some(last) = scene.model.steps().last().filter(|_| at_end) else { return Ok(()) };
    let alarms: Vec<Alarm> = machine::alarms(view);
    if alarms.iter().ne(scene.model.alarms()) {
        let wanted = scene.model.alarms();
        return Err(format!("member {member} has the alarms {alarms:?}, replay says {wanted:?}"));
    }
    let (counted, readable) = (machine::stored_bytes(view), last.stored);
    if counted < readable || counted > readable + slack(counted) {
        return Err(format!(
            "member {member} counts {counted} bytes as stored, {readable} can be read"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::query::{Query, Write};

    use super::*;
    use crate::laws::trial::{Trial, plain};

    #[test]
    fn an_alarm_justifies_only_the_refusals_made_while_it_is_raised() {
        let (member, kind) = (MemberId(9), AlarmKind::NoSpace);
        let mut trial = Trial::default();
        trial.commit(Op::Alarm(AlarmOp::Raise { member, kind, automatic: false }));
        let during = trial.ask(Query::Write(Write::Put(plain("a", "1"))));
        trial.commit(Op::Alarm(AlarmOp::Clear { member, kind }));
        let after = trial.ask(Query::Write(Write::Put(plain("a", "2"))));
        let verdict = |op| {
            let refused = Seen::Refused { op, rejection: Rejection::NoSpace };
            trial.see(&mut Space::default(), &refused)
        };
        assert_eq!(verdict(during), Ok(()));
        assert!(verdict(after).is_err());
    }
}
