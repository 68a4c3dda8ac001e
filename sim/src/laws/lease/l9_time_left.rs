//! L9: clients are told the right remaining time of a lease, also after an election.
//!
//! The granted TTL in the answers to renewals must be right as well.
//!
//! Only the leader's clock measures the time of a lease. Each renewal restarts that time. It also
//! restarts, extended by an election timeout, when a new leader applies the first entry of its own term.
//!
//! The lower bound follows from the last renewal that a client knows of. The upper bound follows
//! from the last renewal that the leader reports, because a client that repeats a request may renew
//! the lease once more. A renewal that the leader has not confirmed must not show in an answer:
//! the next leader may end the lease at the earlier time.
//!
//! Worked example: clocks run up to a fifth too fast or too slow. A lease of 8 s is renewed at 10
//! s. At 15 s, its remaining time is between 2 s and 4 s.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::api::request::Op;
use holdfast_core::id::{Index, LeaseId, Term};
use holdfast_core::node::fact::Fact;

use crate::clients::history::{OpId, Outcome, Record};
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::laws::{Checker, Scene, Seen, Verdict, seconds};

/// The lifetime of one lease, from the command that grants it to the command that ends it.
#[derive(Clone, Debug)]
struct Life {
    ttl: i64,
    from: usize,
    to: usize,
    /// The time at which each member has applied the grant.
    applied: BTreeMap<usize, Moment>,
    /// The time at which a client sent the last grant or renewal that was confirmed.
    promised: Option<Moment>,
    /// The last time at which a leader has renewed it.
    renewed: Option<Moment>,
}

struct Leader {
    member: usize,
    term: Term,
    elected: Moment,
    /// When the leader applied the first entry of its term, and so started the lease timers.
    primary: Option<Moment>,
}

#[derive(Default)]
pub(in crate::laws) struct TimeLeft {
    lives: BTreeMap<LeaseId, Vec<Life>>,
    /// The leases that each entry has granted, each with its place in `lives`.
    grants: BTreeMap<Index, Vec<(LeaseId, usize)>>,
    leaders: Vec<Leader>,
    /// Open requests for the remaining time, each with the last confirmed renewal before it.
    asked: BTreeMap<OpId, Option<Moment>>,
}

impl Checker for TimeLeft {
    const ID: &'static str = "L9";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Elected { member, term, .. } => {
                let (member, term, elected) = (*member, *term, scene.now);
                self.leaders.push(Leader { member, term, elected, primary: None });
            }
            Seen::Fact { member, fact: Fact::Applied { at, .. } } => {
                // A leader may apply its first entry after another leader was elected.
                let is_author = |one: &&mut Leader| (one.member, one.term) == (*member, at.term);
                if let Some(leader) = self.leaders.iter_mut().rfind(is_author) {
                    leader.primary.get_or_insert(scene.now);
                }
                for (id, place) in self.grants.get(&at.index).into_iter().flatten() {
                    let life = self.lives.get_mut(id).and_then(|lives| lives.get_mut(*place));
                    if let Some(life) = life {
                        life.applied.entry(*member).or_insert(scene.now);
                    }
                }
            }
            Seen::Fact { fact: Fact::LeaseRenewed { id, .. }, .. } => {
                // The leader may lack the latest grant, so all leases of this id count.
                for life in self.lives.get_mut(id).into_iter().flatten() {
                    life.renewed = Some(scene.now);
                }
            }
            Seen::Committed { op, step, at, .. } => self.follow_log(scene, op, *step, at.index),
            Seen::Asked { op } => {
                if let Query::LeaseTimeToLive { id, .. } = scene.history.record(*op).query {
                    let life = self.lives.get(&id).and_then(|lives| lives.last());
                    self.asked.insert(*op, life.and_then(|life| life.promised));
                }
            }
            Seen::Returned { op } => return self.returned(scene, *op),
            _ => {}
        }
        Ok(())
    }
}

impl TimeLeft {
    fn follow_log(&mut self, scene: &Scene<'_>, op: &Op, step: usize, entry: Index) {
        if !scene.is_done(step) {
            return;
        }
        match op {
            Op::LeaseGrant { id, ttl } => {
                let (from, to, applied) = (step + 1, usize::MAX, BTreeMap::new());
                let life = Life { ttl: *ttl, from, to, applied, promised: None, renewed: None };
                let lives = self.lives.entry(*id).or_default();
                self.grants.entry(entry).or_default().push((*id, lives.len()));
                lives.push(life);
            }
            Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. } => {
                if let Some(life) = self.lives.get_mut(id).and_then(|lives| lives.last_mut()) {
                    life.to = step + 1;
                }
            }
            _ => {}
        }
    }

    fn returned(&mut self, scene: &Scene<'_>, op: OpId) -> Verdict {
        let record = scene.history.record(op);
        let promised = self.asked.remove(&op).flatten();
        let Outcome::Answered(answer) = &record.outcome else { return Ok(()) };
        let (id, left, granted) = match &answer.body {
            AnswerBody::LeaseGrant { id, ttl } | AnswerBody::LeaseKeepAlive { id, ttl } => {
                (*id, None, *ttl)
            }
            AnswerBody::LeaseTimeToLive { id, ttl, granted, .. } => (*id, Some(*ttl), *granted),
            _ => return Ok(()),
        };
        if granted <= 0 {
            return Ok(()); // L5 checks that the lease has ended
        }
        let Some(life) = self.only_life(scene, record, id) else { return Ok(()) };
        scene.compared();
        if life.ttl != granted {
            let ttl = life.ttl;
            return Err(format!(
                "lease {id} of {ttl} s is said to have been granted for {granted}"
            ));
        }
        match left {
            Some(left) => self.check_time_left(scene, record, id, left, promised),
            None => {
                life.promised = life.promised.max(Some(record.invoked));
                Ok(())
            }
        }
    }

    /// The lease that an answer is about, or `None` if several are possible.
    fn only_life(&mut self, scene: &Scene<'_>, record: &Record, id: LeaseId) -> Option<&mut Life> {
        let (asked, now) = (record.steps_before, scene.model.steps().len());
        let lives = self.lives.get_mut(&id)?.iter_mut();
        let mut possible = lives.filter(|life| life.to > asked && life.from <= now);
        possible.next().filter(|_| possible.next().is_none())
    }

    fn check_time_left(
        &mut self,
        scene: &Scene<'_>,
        record: &Record,
        id: LeaseId,
        left: i64,
        promised: Option<Moment>,
    ) -> Verdict {
        let Some(life) = self.only_life(scene, record, id).cloned() else { return Ok(()) };
        let left = Duration::from_secs(left.max(0) as u64);
        if let Some(promised) = promised {
            scene.compared();
            let passed =
                scene.now.since(promised) * scene.swarm.rate_max() as u32 / RATE_TRUE as u32;
            let least = seconds(life.ttl).saturating_sub(passed);
            // Answers round the remaining time down to whole seconds.
            if left + Duration::from_secs(1) <= least {
                return Err(format!(
                    "lease {id} was granted or renewed {promised} for {} s and is said to have {left:?} left: too little",
                    life.ttl
                ));
            }
        }
        let Some(most) = self.most(scene, record, &life) else { return Ok(()) };
        scene.compared();
        if left > most {
            return Err(format!(
                "lease {id} of {} s has {most:?} left at most and is said to have {left:?}: {life:?}",
                life.ttl
            ));
        }
        Ok(())
    }

    /// An upper bound for the lease's remaining time when the request was sent, on the clock of any
    /// leader that could have answered.
    fn most(&self, scene: &Scene<'_>, record: &Record, life: &Life) -> Option<Duration> {
        let rest = |whole: Duration, since: Moment| {
            let passed = record.invoked.since(since) * scene.slowest as u32 / RATE_TRUE as u32;
            whole.saturating_sub(passed)
        };
        let ttl = seconds(life.ttl);
        let renewed = life.renewed.map_or(Duration::ZERO, |renewed| rest(ttl, renewed));
        let first = self.leaders.iter().rposition(|leader| leader.elected <= record.invoked)?;
        let answering = self.leaders[first..].iter().filter_map(|leader| {
            let primary = leader.primary?;
            // A leader that has not applied the grant itself has received the lease in a snapshot.
            let granted = life.applied.get(&leader.member).copied().unwrap_or_default();
            // A lease from before the leader's first entry gets the extension of a new leader. Its
            // grant may have been applied in the same turn as that entry, hence `<=`.
            Some(if granted <= primary {
                rest(ttl + scene.swarm.limits.election_timeout, primary)
            } else {
                rest(ttl, granted)
            })
        });
        answering.max().map(|most| most.max(renewed))
    }
}
