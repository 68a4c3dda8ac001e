//! Tests the planning of take-over steps on a model of a cluster, over random walks towards
//! Holdfast and back to etcd.

use holdfast_core::id::MemberId;
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::report::Report;
use holdfast_etcd_peer::steps::Program::{self, Etcd, Holdfast};
use holdfast_etcd_peer::steps::{Condition, Seen, Step, Survey};

use crate::RELEASE;
use crate::draw::Draw;

#[derive(Clone, Debug)]
struct Model {
    survey: Survey,
    last_id: u64,
}

impl Model {
    fn of_etcds(count: u64) -> Model {
        let members = (1..=count).map(|id| member(id, Condition::Etcd(RELEASE))).collect();
        Model {
            survey: Survey { members, leader: Some(MemberId(1)), ..Survey::default() },
            last_id: count,
        }
    }

    /// Does a step, and checks the rules for removing a voter and for moving the leadership (laws 2
    /// and 5).
    fn perform(&mut self, step: Step, goal: Program) {
        let (ours, theirs) = (self.voters(Holdfast), self.voters(Etcd));
        match step {
            Step::Add => {
                assert_eq!(self.survey.members.len(), ours + theirs, "etcd allows one learner");
                self.last_id += 1;
                self.survey.members.push(member(self.last_id, Condition::Unstarted));
            }
            Step::Start(id) if goal == Etcd => self.get(id).condition = Condition::Etcd(RELEASE),
            Step::Start(id) => self.get(id).condition = Condition::Holdfast(compared()),
            Step::Promote(id) => {
                assert!(self.get(id).is_learner && self.get(id).program() == Some(goal));
                self.get(id).is_learner = false;
            }
            Step::Remove(id) => {
                assert!(self.survey.leader != Some(id) && self.get(id).program() != Some(goal));
                assert!(self.get(id).is_learner || (ours + theirs) % 2 == 0);
                assert!(
                    self.get(id).is_learner || ours + theirs > 3 || self.last_id <= 3,
                    "only on request"
                );
                self.survey.members.retain(|member| member.id != id);
            }
            Step::MoveLeader(id) => {
                assert!(self.survey.leader != Some(id) && !self.get(id).is_learner);
                assert!(
                    self.get(id).program() == Some(Etcd)
                        || ours > theirs
                        || (ours, theirs) == (1, 1)
                );
                self.survey.leader = Some(id);
            }
            Step::Switch | Step::Done => {
                assert_eq!(self.voters(goal), self.survey.members.len());
                assert_eq!(step == Step::Switch, goal == Holdfast);
            }
        }
    }

    /// Does all steps to a goal. The operator starts each new learner.
    fn finish(&mut self, goal: Program) -> Vec<Step> {
        let mut steps = Vec::new();
        while !matches!(steps.last(), Some(Step::Switch | Step::Done)) {
            let chosen = (steps.last() == Some(&Step::Add)).then_some(MemberId(self.last_id));
            let step = self.survey.step(goal, chosen).expect("the cluster is healthy");
            self.perform(step, goal);
            steps.push(step);
            assert!(steps.len() < 40, "the steps go in a circle: {steps:?}");
        }
        steps
    }

    fn get(&mut self, id: MemberId) -> &mut Seen {
        self.survey.members.iter_mut().find(|member| member.id == id).expect("it is a member")
    }

    fn voters(&self, program: Program) -> usize {
        self.survey
            .members
            .iter()
            .filter(|it| !it.is_learner && it.program() == Some(program))
            .count()
    }
}

fn member(id: u64, condition: Condition) -> Seen {
    let is_learner = condition == Condition::Unstarted;
    Seen { id: MemberId(id), name: format!("n{id}"), is_learner, condition, is_current: true }
}

fn compared() -> Report {
    Report { is_mixed: true, equal_hashes: 1, equal_tables: 1, ..Report::default() }
}

/// The clusters that random walks pass through. The operator changes direction and chooses members,
/// and leaders change.
fn walks() -> Vec<Model> {
    let (mut draw, mut visited) = (Draw::new(1), Vec::new());
    for count in [3, 4, 5, 6, 7].repeat(20) {
        let (mut model, mut goal) = (Model::of_etcds(count), Holdfast);
        for _ in 0..80 {
            visited.push(model.clone());
            let any = draw.pick(&model.survey.members);
            match draw.rng.below(12) {
                0 => goal = draw.pick(&[Etcd, Holdfast]),
                1 if !any.is_learner => model.survey.leader = Some(any.id),
                _ => {}
            }
            let chosen = draw.pick(&[None, Some(any.id), Some(MemberId(model.last_id))]);
            match model.survey.step(goal, chosen) {
                Ok(step) => model.perform(step, goal),
                Err(why) => assert!(chosen.is_some() && why.contains("choose"), "{why}"),
            }
        }
    }
    visited
}

fn assert_refused(survey: &Survey, goal: Program, wanted: &str) {
    let step = survey.step(goal, None);
    assert!(
        step.as_ref().is_err_and(|why| why.contains(wanted)),
        "{wanted}: {step:?} for {survey:?}"
    );
}

#[test]
fn three_etcds_are_replaced_one_by_one() {
    let swap = |new, old| {
        [
            Step::Add,
            Step::Start(MemberId(new)),
            Step::Promote(MemberId(new)),
            Step::Remove(MemberId(old)),
        ]
    };
    let wanted = [
        &swap(4, 3)[..],
        &swap(5, 2),
        &[Step::MoveLeader(MemberId(4))],
        &swap(6, 1),
        &[Step::Switch],
    ];
    assert_eq!(Model::of_etcds(3).finish(Holdfast), wanted.concat());
}

#[test]
fn an_all_etcd_and_an_all_holdfast_cluster_are_reached_from_any_state() {
    for mut model in walks() {
        model.clone().finish(Holdfast);
        model.finish(Etcd);
    }
}

#[test]
fn an_unhealthy_or_outdated_cluster_allows_only_the_removal_of_a_learner() {
    type Obstacle = (&'static str, fn(&mut Survey));
    let obstacles: [Obstacle; 6] = [
        ("downgrade", |it| it.is_downgrading = true),
        ("no leader", |it| it.leader = None),
        ("lags", |it| it.members[0].is_current = false),
        ("never started", |it| it.members[1].condition = Condition::Unstarted),
        ("does not answer", |it| it.members[2].condition = Condition::Silent("timeout".into())),
        ("3.5.21", |it| it.members[0].condition = Condition::Etcd(Release(3, 5, 21))),
    ];
    for healthy in walks() {
        for (wanted, cause) in obstacles {
            let mut model = healthy.clone();
            cause(&mut model.survey);
            assert_refused(&model.survey, Holdfast, wanted);
            match model.survey.step(Etcd, None) {
                Ok(Step::Remove(id)) => assert!(model.get(id).is_learner),
                Ok(Step::Done) => assert_eq!(model.voters(Holdfast), 0),
                _ => assert_refused(&model.survey, Etcd, wanted),
            }
        }
    }
}

#[test]
fn without_a_successful_comparison_the_steps_only_lead_back_to_etcd() {
    let reports = [
        ("revision 7", Report { difference: "revision 7".into(), ..compared() }),
        ("not finished", Report { equal_hashes: 0, ..compared() }),
        ("not finished", Report { is_outdated: true, ..compared() }),
        ("no access", Report { equal_tables: 0, obstacle: "no access".into(), ..compared() }),
    ];
    let mixed = walks().into_iter().filter(|model| model.voters(Etcd) > 0);
    for (mut model, (wanted, report)) in mixed.zip(reports.into_iter().cycle()) {
        if let Some(ours) = model.survey.members.iter_mut().find(|it| it.report().is_some()) {
            ours.condition = Condition::Holdfast(report);
            assert_refused(&model.survey, Holdfast, wanted);
            model.finish(Etcd);
        }
    }
}

#[test]
fn the_way_back_is_open_during_an_alarm_or_while_a_member_serves_no_clients() {
    for mut model in walks() {
        model.survey.alarms.push("NOSPACE".into());
        assert_refused(&model.survey, Holdfast, "alarm");
        if let Some(ours) = model.survey.members.iter_mut().find(|it| it.report().is_some()) {
            ours.condition =
                Condition::Holdfast(Report { withdrawal: "full".into(), ..compared() });
            ours.is_current = false;
            assert_refused(&model.survey, Holdfast, "serves no clients (full)");
        }
        model.finish(Etcd);
    }
}

#[test]
fn a_corrupt_etcd_is_not_given_the_leadership() {
    let mut model = Model::of_etcds(3);
    model.get(MemberId(1)).condition = Condition::Holdfast(compared());
    model.survey.alarms.push("memberID:2 alarm:CORRUPT".into());
    assert_eq!(model.survey.step(Etcd, None), Ok(Step::MoveLeader(MemberId(3))));
    model.survey.alarms.push("memberID:3  alarm:CORRUPT".into());
    assert_refused(&model.survey, Etcd, "CORRUPT");
}

#[test]
fn a_single_member_is_replaced_by_a_single_one_on_request() {
    let mut model = Model::of_etcds(1);
    for (goal, old, last) in [(Holdfast, 1, Step::Switch), (Etcd, 2, Step::Done)] {
        let (old, new) = (MemberId(old), MemberId(old + 1));
        let steps = [
            (None, Step::Add),
            (Some(new), Step::Start(new)),
            (None, Step::Promote(new)),
            (Some(old), Step::MoveLeader(new)),
            (Some(old), Step::Remove(old)),
            (None, last),
        ];
        for (chosen, step) in steps {
            assert_eq!(model.survey.step(goal, chosen), Ok(step));
            model.perform(step, goal);
        }
    }
}

#[test]
fn a_mixed_cluster_of_two_voters_grows() {
    for goal in [Etcd, Holdfast] {
        let mut model = Model::of_etcds(2);
        model.get(MemberId(2)).condition = Condition::Holdfast(compared());
        model.finish(goal);
        assert_eq!(model.voters(goal), 3);
    }
}

#[test]
fn no_step_follows_the_switch_to_holdfasts_log() {
    let mut model = Model::of_etcds(3);
    model.finish(Holdfast);
    model.survey.members[0].condition = Condition::Holdfast(Report::default());
    assert_eq!(model.survey.step(Holdfast, None), Ok(Step::Done));
    assert_refused(&model.survey, Etcd, "snapshot");
}
