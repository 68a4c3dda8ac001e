//! The operator of a take-over. It follows the shipped steps, and checks T2.
//!
//! The operator reverses the take-over at random, moves the leadership, and sends requests that
//! must have no effect. A quarter of the runs end on etcd's log. The others switch to Holdfast's
//! log, and then get a new member.
//!
//! Worked example: the next step is the switch to Holdfast's log. The operator adds a learner at
//! the same moment. If the addition comes first in the log, the learner starts as an etcd, and the
//! switch must wait for its removal.

use std::time::Duration;

use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Downgrade, Query, Write};
use holdfast_core::api::response::{Alarm, AlarmKind, Member};
use holdfast_core::api::status::Role;
use holdfast_core::id::MemberId;
use holdfast_core::support::rng::Rng;
use holdfast_etcd_peer::report::{Report, SWITCH_TARGET};
use holdfast_etcd_peer::steps::{Condition, Program, Seen, Step, Survey};
use holdfast_member::auth::Credential;
use holdfast_member::edge::{Arrival, CallQuery};

use super::clients::urls;
use super::{ADVANCES, FOUNDERS, PLACES, Planned, RELEASE, TakeOver, Verdict, World};
use crate::cluster::slot::OWN_CALL;
use crate::config::{RngPurpose, place_of};
use crate::context::event::{Event, Phase};
use crate::hardware::clock::Moment;

/// The time for all remaining steps after the faults have ended.
const PATIENCE: Duration = Duration::from_secs(90);

/// The number of spare members that a complete take-over may need. Optional steps leave these unused.
const RESERVE: usize = 6;

pub(super) struct Operator {
    pub is_done: bool,
    /// The number of applied entries that the etcds keep in their logs.
    pub entries_kept: u64,
    rng: Rng,
    goal: Program,
    /// If set, the run ends without the switch to Holdfast's log, with this number of Holdfast voters.
    stops_at: Option<usize>,
    /// A change that is repeated until it has happened, because a lost request may still arrive.
    change: Option<MemberChange>,
    /// The learner that was added concurrently with the switch to Holdfast's log.
    rival: Option<usize>,
    /// The length of the committed log when the operator last queried the members.
    committed: u64,
}

impl Operator {
    pub(super) fn new(seed: u64) -> Operator {
        let mut rng = RngPurpose::Membership.rng(seed).fork(9);
        Operator {
            is_done: false,
            entries_kept: [30, 60, 200, 100_000][rng.below(4) as usize],
            goal: Program::Holdfast,
            stops_at: rng.chance(25).then(|| rng.between(1, 3) as usize),
            change: None,
            rival: None,
            committed: 0,
            rng,
        }
    }

    pub(crate) fn starts_etcd(&self, member: usize) -> bool {
        self.goal == Program::Etcd || self.rival == Some(member)
    }
}

impl TakeOver {
    pub(super) fn operate(&mut self) -> Verdict {
        if self.world.faults.is_ruined() {
            self.end("T:ruins", Duration::from_secs(8));
            return Ok(());
        }
        let cx = &mut self.world.cx;
        cx.after(Duration::from_millis(self.operator.rng.between(100, 500)), Event::Operate);
        let is_late = cx.now() > Moment(0).after(cx.config.chaos + PATIENCE);
        let gives_up = is_late && !std::mem::replace(&mut self.operator.is_done, true);
        let survey = self.survey();
        self.check(&survey)?;
        if gives_up {
            let (step, change) = (survey.step(self.operator.goal, None), &self.operator.change);
            return Err(format!("the steps do not end: {step:?} after {change:?} in {survey:?}"));
        }
        if let Some(&Alarm { member, kind }) = self.world.cx.model().alarms().first() {
            self.ask_any(Query::Write(Write::Alarm(AlarmOp::Clear { member, kind })));
        }
        for new in survey.members.iter().filter(|it| it.condition == Condition::Unstarted) {
            self.world.cluster.start_spare(place(new.id), &mut self.world.cx);
        }
        // A take-over step now would delay the recovery, whose time V1 and V2 limit.
        if self.world.liveness.owes_a_write(&self.world.traffic) {
            return Ok(());
        }
        if self.world.faults.has_damage() {
            self.help_damaged_log(&survey);
        } else if !self.operator.is_done {
            if self.world.cx.phase() == Phase::Chaos {
                self.disturb(&survey);
            }
            self.take_step(&survey);
        }
        Ok(())
    }

    /// Moves the leadership away from an etcd, so that a member can repair its log. An etcd leader
    /// never resends entries that the member has acknowledged, but the next leader does.
    fn help_damaged_log(&mut self, survey: &Survey) {
        let leads_etcd = survey.leader.is_some_and(|id| self.world.cluster[place(id)].is_etcd);
        let heir = survey.members.get(self.operator.rng.below(8) as usize);
        if let Some(heir) = heir.filter(|it| leads_etcd && it.is_current) {
            self.move_leader(survey, heir.id);
        }
    }

    fn check(&mut self, survey: &Survey) -> Verdict {
        self.count(ADVANCES);
        let World { cluster, cx, .. } = &self.world;
        let has_etcd = survey.members.iter().any(|it| cluster[place(it.id)].is_etcd);
        let has_switched = survey.members.iter().filter_map(Seen::report).any(|it| !it.is_mixed);
        if has_switched && (has_etcd || cx.model().is_mixed()) {
            return Err(format!("a member has switched beside a possible etcd: {survey:?}"));
        }
        if survey.members.iter().filter(|it| !it.is_learner).count() < FOUNDERS {
            return Err(format!("the steps have left too few voters: {survey:?}"));
        }
        let corrupt = cx.model().alarms().iter().find(|alarm| alarm.kind == AlarmKind::Corrupt);
        corrupt.map_or(Ok(()), |alarm| Err(format!("an alarm is raised: {alarm}")))
    }

    fn survey(&mut self) -> Survey {
        let World { cluster, cx, .. } = &self.world;
        let committed = std::mem::replace(&mut self.operator.committed, cx.log().len() as u64);
        let statuses = cluster.iter().filter_map(|slot| slot.status());
        let leading = statuses.filter(|it| it.role == Role::Leader).max_by_key(|it| it.term);
        let leader = leading.and_then(|it| it.leader);
        let seen = |&Member { id, is_learner, .. }: &Member| {
            let slot = &cluster[place(id)];
            let condition = match &slot.process {
                _ if !slot.started => Condition::Unstarted,
                _ if !self.is_awake(slot.number) => Condition::Silent("it is down".into()),
                Some(process) => Condition::Holdfast(Report {
                    is_mixed: process.driver.node().is_mixed(),
                    equal_hashes: 1,
                    equal_tables: 1,
                    ..Report::default()
                }),
                None => Condition::Etcd(RELEASE),
            };
            let is_current = slot
                .status()
                .is_some_and(|it| it.leader == leader && it.applied.index.0 >= committed);
            Seen { id, name: format!("m{}", slot.number), is_learner, condition, is_current }
        };
        let members = cx.model().members().values().map(seen).collect();
        let alarms = cx.model().alarms().iter().map(Alarm::to_string).collect();
        Survey { members, leader, alarms, is_downgrading: false }
    }

    fn take_step(&mut self, survey: &Survey) {
        let listed = |id| survey.members.iter().find(|it| it.id == id);
        self.operator.change.take_if(|change| match change {
            MemberChange::Promote { id } => listed(*id).is_none_or(|it| !it.is_learner),
            _ => listed(change.id()).is_none(),
        });
        if let Some(change) = self.operator.change.clone() {
            return self.ask_for(change);
        }
        if !self.world.cx.model().is_mixed() {
            return self.grow(survey);
        }
        let may_stray = self.world.cx.phase() == Phase::Chaos && self.spares().count() > RESERVE;
        let Operator { goal, rng, change, stops_at, .. } = &mut self.operator;
        *goal = if may_stray { *goal } else { Program::Holdfast };
        let chosen = survey.members.get(rng.below(12) as usize).map(|it| it.id);
        let step = survey.step(*goal, chosen);
        self.world.cx.say(|| format!("operator: towards {goal:?}: {step:?}"));
        let own =
            survey.members.iter().filter(|it| !it.is_learner && it.report().is_some()).count();
        match step {
            Err(_) | Ok(Step::Start(_)) => {}
            Ok(Step::Done) => {
                *goal = Program::Holdfast;
                self.count("T:complete-returns");
            }
            Ok(_) if may_stray && own > 0 && rng.chance(8) => {
                *goal = if *goal == Program::Etcd { Program::Holdfast } else { Program::Etcd };
            }
            Ok(_) if *stops_at == Some(own) => self.end("T:mixed-ends", Duration::from_secs(20)),
            Ok(Step::Add) => self.add(),
            Ok(Step::Promote(id)) => *change = Some(MemberChange::Promote { id }),
            Ok(Step::Remove(id)) => *change = Some(MemberChange::Remove { id }),
            Ok(Step::MoveLeader(to)) => self.move_leader(survey, to),
            Ok(Step::Switch) => self.switch(survey),
        }
    }

    fn switch(&mut self, survey: &Survey) {
        self.ask_any(Query::Downgrade(Downgrade::Enable(SWITCH_TARGET.into())));
        if self.operator.rival.is_none() && self.operator.rng.chance(50) {
            let rival = self.spares().next();
            self.operator.rival = rival;
            self.add();
        }
        let percent = [0, 40, 100][self.operator.rng.below(3) as usize];
        for member in &survey.members {
            if self.operator.rng.chance(percent) {
                self.crash_soon(place(member.id), Duration::from_millis(60));
            }
        }
    }

    /// Adds a voter after the switch to Holdfast's log.
    fn grow(&mut self, survey: &Survey) {
        let founders = |it: &Seen| self.world.cluster[place(it.id)].founders.as_ref();
        let has_new = survey.members.iter().filter_map(founders).any(|all| !all.is_empty());
        match survey.members.iter().find(|it| it.is_learner) {
            Some(&Seen { id, is_current: true, .. }) => self.ask_for(MemberChange::Promote { id }),
            Some(_) => {}
            None if has_new => self.end("T:switches", Duration::from_secs(3)),
            None => self.add(),
        }
    }

    /// Ends the take-over steps. The faults continue for the time `rest`.
    fn end(&mut self, how: &'static str, rest: Duration) {
        self.count(how);
        self.operator.is_done = true;
        self.world.cx.after(rest, Event::Phase(Phase::Heal));
    }

    /// Sometimes sends a request that is not a step of the take-over.
    fn disturb(&mut self, survey: &Survey) {
        let rng = &mut self.operator.rng;
        let any = &survey.members[rng.below(survey.members.len() as u64) as usize];
        let (id, first) = (any.id, survey.members[0].id);
        let has_etcd = survey.members.iter().any(|it| it.program() == Some(Program::Etcd));
        match (rng.below(60), self.world.cx.model().removed().first()) {
            (0..=2, _) => self.move_leader(survey, id),
            (3 | 4, _) if has_etcd => {
                self.ask_any(Query::Downgrade(Downgrade::Enable(SWITCH_TARGET.into())));
            }
            (5, _) => self.ask_for(MemberChange::Update { id, peer_urls: urls(place(first)) }),
            (6, _) => {
                let peer_urls = [urls(place(id)), vec![format!("http://{}:1", any.name)]].concat();
                self.ask_for(MemberChange::Update { id, peer_urls });
            }
            (7, _) if !any.is_learner => self.ask_for(MemberChange::Promote { id }),
            (8, Some(&id)) => self.ask_for(MemberChange::Remove { id }),
            (9, Some(&id)) => self.add_learner(place(id)),
            (10, _) => self.add_learner(place(id)),
            (11..=20, _) if any.is_learner && self.spares().count() > RESERVE => self.add(),
            _ => {}
        }
    }

    fn spares(&self) -> impl Iterator<Item = usize> {
        (FOUNDERS..PLACES).filter(|member| !self.world.cluster[*member].started)
    }

    fn add(&mut self) {
        let spare = self.spares().next();
        spare.into_iter().for_each(|member| self.add_learner(member));
    }

    fn add_learner(&mut self, member: usize) {
        self.ask_any(Query::Write(Write::MemberAdd { peer_urls: urls(member), is_learner: true }));
    }

    fn move_leader(&mut self, survey: &Survey, to: MemberId) {
        if let Some(leader) = survey.leader {
            self.plan(Duration::ZERO, Planned::Ask(place(leader), Query::MoveLeader { to }));
        }
    }

    fn ask_for(&mut self, change: MemberChange) {
        self.ask_any(Query::Write(Write::MemberChange(change)));
    }

    fn ask_any(&mut self, query: Query) {
        let (rng, members) = (&mut self.operator.rng, self.world.cx.model().members());
        let voter =
            members.values().filter(|it| !it.is_learner).cycle().nth(rng.below(12) as usize);
        let (voter, delay) = (voter.expect("T2 holds").id, Duration::from_micros(rng.below(8_000)));
        self.plan(delay, Planned::Ask(place(voter), query));
    }

    pub(super) fn ask(&mut self, member: usize, query: Query) -> Verdict {
        self.world.cx.say(|| format!("operator asks m{member}: {query:?}"));
        if !self.is_awake(member) {
            return Ok(());
        }
        let now = self.clock(member);
        let Some(process) = self.world.cluster[member].process.as_deref_mut() else {
            return self.ask_etcd(member, query);
        };
        let asked = CallQuery { call: OWN_CALL, query, by: Credential::System };
        process
            .edges
            .first
            .with_edge(|edge| edge.take_query(now, asked, Arrival::default(), &mut process.inbox));
        self.world.cluster.wake_soon(member, &mut self.world.cx);
        Ok(())
    }

    /// Lets a member of Holdfast crash within this time, unless the faults have ended.
    pub(super) fn crash_soon(&mut self, member: usize, within: Duration) {
        let World { cluster, cx, .. } = &mut self.world;
        let (process, power) = (cluster[member].process_number, cx.chance.chance(70));
        let lasts = Duration::from_millis(cx.chance.between(10, 1_000));
        let delay = within * cx.chance.below(1_000) as u32 / 1_000;
        cx.after(delay, Event::Crash { member, process, power, lasts });
    }
}

fn place(id: MemberId) -> usize {
    place_of(id).expect("the operator has added the member")
}
