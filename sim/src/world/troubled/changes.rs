//! C4: no change that the strict check accepts leaves the cluster without a working majority.
//!
//! A minority of the voters, a learner, or both become unable to follow the log ("troubled"). After
//! [`Run::grace`] an operator asks random members for removals, additions, promotions and
//! leadership transfers, often for several at once.
//!
//! Laws:
//!  1. After each committed change, a majority of the voters can acknowledge a put. These are the voters
//!     that were started and have no trouble, and those that only lack their state. One of them can lead.
//!  2. No troubled member leads.
//!  3. After each group of requests, a put succeeds.
//!  4. The operator can remove each troubled member, as if it were dead.
//!
//! As in etcd, the only voter may add a second one that is not started yet.
//!
//! Worked example: m2 is fenced, and the operator removes m1. If that is committed, only one of the voters
//! m0 and m2 works.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::support::rng::Rng;

use super::trouble::Trouble;
use super::{Run, config};
use crate::config::{member_id, place_of};
use crate::world::RunOptions;
use crate::world::scenario::{PATIENCE, Verdict};

pub(super) const LAW: &str = "C4";

const SPARES: usize = 3;

/// The number of request groups in a run.
const ROUNDS: usize = 4;

/// The strict check refuses most changes until the members have been connected for five seconds.
const CONNECTED: Duration = Duration::from_secs(6);

pub(super) fn play(options: &RunOptions, mut rng: Rng) -> Run {
    let voters = [3, 3, 3, 3, 4, 5, 2, 1][rng.below(8) as usize];
    Run::play(options, config(options.seed, voters, SPARES), rng, LAW, |run| {
        run.pause(CONNECTED);
        run.trouble_minority(voters)?;
        let (listed, judged) = (run.listed(), run.scenario.world.cx.model().steps().len());
        let mut operator = Operator { listed, judged, is_idle: run.rng.chance(50), run };
        for _ in 0..ROUNDS {
            operator.ask_for_changes()?;
        }
        operator.remove_troubled()
    })
}

/// The members of the cluster, each with whether it is a voter.
type Listed = BTreeMap<usize, bool>;

impl Run {
    fn trouble_minority(&mut self, voters: usize) -> Verdict {
        let (mut healthy, mut victims) = (Vec::from_iter(0..voters), Vec::new());
        if voters < 3 || self.rng.chance(50) {
            self.scenario.add_learner(0, voters)?;
            victims.extend((voters < 3 || self.rng.chance(60)).then_some(voters));
            // With a long log, a slightly lagging learner passes etcd's promotion check.
            (0..60).try_for_each(|_| self.must_put(0, 1))?;
            self.pause(CONNECTED);
        }
        for _ in 0..self.rng.between(1, 2).min((voters as u64 - 1) / 2) {
            let victim = self.choose(&healthy);
            healthy.retain(|member| *member != victim);
            victims.push(victim);
        }
        for victim in victims {
            let trouble = Trouble::draw(&mut self.rng);
            self.afflict(victim, trouble, healthy[0])?;
        }
        self.pause(self.grace());
        Ok(())
    }

    /// The members according to the committed log.
    fn listed(&self) -> Listed {
        let members = self.scenario.world.cx.model().members().values();
        members.filter_map(|member| Some((place_of(member.id)?, !member.is_learner))).collect()
    }
}

struct Operator<'a> {
    run: &'a mut Run,
    /// The members after the first `judged` commands.
    listed: Listed,
    judged: usize,
    /// Whether no puts are sent between the request groups. Then only a member's own reports show
    /// that it is troubled.
    is_idle: bool,
}

impl Operator<'_> {
    fn ask_for_changes(&mut self) -> Verdict {
        for _ in 0..self.run.rng.between(1, 3) {
            self.ask_for_change();
            self.run.count(LAW);
        }
        self.watch(self.run.election_timeout() * 2)?;
        if self.is_idle {
            return Ok(());
        }
        self.run.must_put(self.healthy_voters()[0], 1)
    }

    fn ask_for_change(&mut self) {
        let (members, voters) = (Vec::from_iter(self.listed.keys().copied()), self.voters());
        let learners = Vec::from_iter(members.iter().copied().filter(|it| !voters.contains(it)));
        let (at, target) = (self.run.choose(&voters), self.run.choose(&members));
        let spare = self.run.scenario.world.cluster.spare(&self.run.scenario.world.cx);
        let change = match (self.run.rng.below(10), spare) {
            (0 | 1, _) => return self.run.scenario.move_leader(target),
            (2..=4, _) if !learners.is_empty() => {
                MemberChange::Promote { id: member_id(self.run.choose(&learners)) }
            }
            (2..=6, Some(new)) => {
                let (id, peer_urls) = (member_id(new), vec![format!("http://m{new}:2380")]);
                let is_learner = self.run.rng.chance(30);
                MemberChange::Add { id, peer_urls, is_learner, learners_max: SPARES as _ }
            }
            _ => MemberChange::Remove { id: member_id(target) },
        };
        self.run.scenario.world.cx.say(|| format!("the operator asks m{at}: {change}"));
        self.run.scenario.propose(at, Op::Member(change));
    }

    /// Requires that the operator can remove each troubled member (law 4).
    fn remove_troubled(&mut self) -> Verdict {
        self.run.must_put(self.healthy_voters()[0], 1)?;
        let end = self.run.now().after(PATIENCE);
        loop {
            let mut left = self.run.troubled.keys().filter(|it| self.listed.contains_key(it));
            let Some(&member) = left.next() else { break };
            if self.run.now() >= end {
                return Err(format!("m{member} cannot be removed from {:?}", self.listed));
            }
            let at = self.run.choose(&self.healthy_voters());
            self.run
                .scenario
                .propose(at, Op::Member(MemberChange::Remove { id: member_id(member) }));
            self.watch(self.run.election_timeout())?;
        }
        self.run.must_put(self.healthy_voters()[0], 1)
    }

    /// Checks for some time that a majority works (law 1) and no troubled member leads (law 2).
    /// Starts added members.
    fn watch(&mut self, time: Duration) -> Verdict {
        let end = self.run.now().after(time);
        while self.run.now() < end {
            self.run.step();
            if let Some(member) = self.run.troubled.keys().find(|it| self.run.scenario.leads(**it))
            {
                return Err(format!("the troubled m{member} leads"));
            }
            let changes = self.run.scenario.changes_since(&mut self.judged);
            changes.iter().try_for_each(|change| self.verdict_on(change))?;
        }
        Ok(())
    }

    /// Checks that a committed change leaves a working majority (law 1).
    fn verdict_on(&mut self, change: &MemberChange) -> Verdict {
        let member = place_of(change.id()).expect("the operator names only members");
        let before = self.voters();
        match change {
            MemberChange::Add { is_learner, .. } => self.listed.insert(member, !is_learner),
            MemberChange::Promote { .. } => self.listed.insert(member, true),
            _ => self.listed.remove(&member),
        };
        self.run.count("C4:accepted");
        let (voters, healthy) = (self.voters(), self.healthy_voters());
        let lacks_state = |it: &&usize| self.run.troubled.get(it) == Some(&Trouble::LacksState);
        let working = healthy.len() + voters.iter().filter(lacks_state).count();
        let is_second = before.len() == 1 && matches!(change, MemberChange::Add { .. });
        if healthy.is_empty() || working <= voters.len() / 2 && !is_second {
            return Err(format!("the voters {before:?} become {voters:?}, and {working} work"));
        }
        let world = &mut self.run.scenario.world;
        world.cluster.start_spare(member, &mut world.cx);
        Ok(())
    }

    fn voters(&self) -> Vec<usize> {
        self.listed.iter().filter(|(_, votes)| **votes).map(|(member, _)| *member).collect()
    }

    fn healthy_voters(&self) -> Vec<usize> {
        let is_healthy = |member: &usize| {
            self.run.scenario.world.cluster[*member].started
                && !self.run.troubled.contains_key(member)
        };
        self.voters().into_iter().filter(is_healthy).collect()
    }
}
