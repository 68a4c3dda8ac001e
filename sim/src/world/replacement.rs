//! Short runs with `--auto-replace`, for the laws R23 and R24.
//!
//! | law | what must hold |
//! |---|---|
//! | R23 | The cluster removes a member only if that member has lost its disk. It adds one at a time, and adds nobody for a member that an operator has removed. Members without data found no second cluster. |
//! | R24 | A member that has lost its disk is a voter again, with all keys, once the faults have ended. |
//!
//! The laws are checked against the
//! committed commands, and against the script's own record of the lost disks.
//!
//! A *machine* is a name with its peer URL. The member `m` and its
//! successors `m + STEP`, `m + 2 * STEP` and so on run on the machine `m`. The script plays the
//! processes without data: it collects the answers of the members, and asks the shipped [`Newcomer`].
//!
//! Leaves out TLS, the files of a member that has lost its identity, and members of earlier releases.
//!
//! Worked example: m1 loses its disk, and its machine asks to replace it. The leader adds m6 and
//! crashes. The next leader removes m1, the machine starts as m6, and m6 becomes a voter.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::newcomer::{Claim, Newcomer, Next, Survey};
use holdfast_core::id::MemberId;
use holdfast_core::node::input::Input;
use holdfast_core::support::rng::Rng;

use super::RunOptions;
use super::report::Report;
use super::scenario::{PATIENCE, Scenario, Verdict, quiet};
use crate::config::{CLUSTER, member_id, place_of};
use crate::hardware::clock::Moment;

/// The laws that only these runs check.
pub(super) const LAWS: [&str; 2] = ["R23", "R24"];

/// The difference between the indexes of a member and its successor.
const STEP: usize = 5;

/// The most successors of one member, including those of cancelled replacements.
const SUCCESSORS_MAX: usize = 4;

/// The most faults that are injected during a run's replacements. Each may cancel a replacement.
const FAULTS_MAX: u64 = 2;

/// The interval at which a process without data queries the members.
const ROUND: Duration = Duration::from_millis(250);

/// How long the script waits before it concludes that something does not happen.
const LONG: Duration = Duration::from_secs(12);

/// A broken law, and how it was broken.
type Outcome = Result<(), (&'static str, String)>;

/// A process without data.
struct Applicant {
    machine: usize,
    /// Whether its machine's peer URL leads to this process.
    is_reached: bool,
    claim: Option<MemberId>,
    next_round: Moment,
}

struct Run {
    scenario: Scenario,
    rng: Rng,
    machines: usize,
    applicants: Vec<Applicant>,
    /// The members that have lost their disks, or that the operator removes.
    may_go: BTreeSet<usize>,
    /// The members after the first `checked` commands. `learners` has the learners among them.
    listed: BTreeSet<usize>,
    learners: BTreeSet<usize>,
    checked: usize,
    /// The number of faults that may still follow a membership change.
    faults_left: u64,
    /// Links that are cut, and the time at which they work again.
    cuts: Vec<(Vec<(usize, usize)>, Moment)>,
}

pub(super) fn play(options: &RunOptions, report: &mut Report) {
    let (seed, variant) = (options.seed, options.seed / 6 % 8);
    let machines = if matches!(variant, 2 | 3) { 5 } else { 3 };
    let mut config = quiet(seed, machines, STEP * SUCCESSORS_MAX);
    (config.archives, config.limits.strict_reconfig_check) = (false, false);
    (config.limits.auto_replace, config.limits.successor_id_step) = (true, STEP as u64);
    let mut run = Run {
        scenario: Scenario::start(RunOptions { all: true, ..options.clone() }, config),
        rng: Rng::new(seed).fork(23),
        machines,
        applicants: Vec::new(),
        may_go: BTreeSet::new(),
        listed: (0..machines).collect(),
        learners: BTreeSet::new(),
        checked: 0,
        faults_left: 0,
        cuts: Vec::new(),
    };
    let outcome = run.prepare().and_then(|()| match variant {
        0 | 1 => run.disks_are_lost(1),
        2 | 3 => run.disks_are_lost(2),
        4 => run.disk_is_lost_twice(),
        5 => run.clone_starts(),
        6 => run.silent_member_is_removed_by_operator(),
        _ => run.majority_is_lost(),
    });
    if let Err((law, what)) = outcome {
        run.scenario.world.cx.broke(law, what);
    }
    let mut own = run.scenario.world.finish();
    // R8 accepts only membership changes that an operator has requested. R23 checks the automatic
    // ones instead.
    own.broken.remove("R8");
    if !options.all {
        own.violation =
            std::mem::take(&mut own.broken).into_values().min_by_key(|broken| broken.at);
    }
    // This run must not change the seed's trace.
    let trace = report.trace;
    report.add_verdict("the run with replacements", own);
    report.trace = trace;
    *report.counts.compared.entry(LAWS[0]).or_default() += run.checked as u64;
}

impl Run {
    fn prepare(&mut self) -> Outcome {
        live(self.scenario.know_births(0..self.machines))?;
        live(self.scenario.write(0, "before"))
    }

    /// Leaders crash and are cut off in the middle of the replacements.
    fn disks_are_lost(&mut self, count: usize) -> Outcome {
        let first = self.rng.below(self.machines as u64) as usize;
        (first..first + count).for_each(|machine| self.lose_disk(machine % self.machines));
        self.faults_left = self.rng.below(FAULTS_MAX + 1);
        self.must_heal()
    }

    /// The successor loses its disk, too, before or after it has got its vote.
    fn disk_is_lost_twice(&mut self) -> Outcome {
        self.lose_disk(1);
        let is_late = self.rng.chance(50);
        self.until("the start of m6", |run| {
            let knows = |member: usize| {
                let births = &run.scenario.world.cluster[member].admission.membership().births;
                births.contains_key(&member_id(1 + STEP))
            };
            knows(0) && knows(2) && (!is_late || run.is_whole())
        })?;
        self.lose_disk(1 + STEP);
        self.must_heal()
    }

    /// A second process has m1's name. First, its requests to replace m1 reach the leader while m1
    /// runs, as if the peer URL had moved. Then m1 is down, and the URL leads to m1's own machine.
    fn clone_starts(&mut self) -> Outcome {
        let end = self.now().after(LONG);
        while self.now() < end {
            (0..self.machines).for_each(|member| self.send_claim(member, member_id(1)));
            self.run_for(ROUND)?;
        }
        self.start_applicant(1, false);
        self.scenario.crash(1, self.rng.chance(50), LONG);
        self.run_for(LONG)?;
        self.applicants.clear();
        self.must_heal()
    }

    /// m1 is down for long, and a single request to replace it arrives. The operator removes m1.
    /// Then its machine starts with an empty disk.
    fn silent_member_is_removed_by_operator(&mut self) -> Outcome {
        self.scenario.crash(1, true, PATIENCE * 10);
        self.run_for(LONG / 2)?;
        (0..self.machines).for_each(|member| self.send_claim(member, member_id(1)));
        self.run_for(LONG)?;
        self.may_go.insert(1);
        live(self.scenario.remove(0, 1))?;
        self.lose_disk(1);
        self.run_for(LONG)?;
        match self.listed.iter().eq(&[0, 2]) {
            true => Ok(()),
            false => Err(("R23", format!("m1 was removed, and the members are {:?}", self.listed))),
        }
    }

    /// Two of three disks are lost, and the third member is down for a while.
    fn majority_is_lost(&mut self) -> Outcome {
        self.scenario.crash(0, true, LONG / 2);
        (1..3).for_each(|member| self.lose_disk(member));
        self.run_for(LONG)?;
        if let Some(fault) = &self.scenario.world.cluster[0].halt {
            return Err(("R23", format!("the last member with data stops: {fault}")));
        }
        match self.applicants.len() {
            2 => Ok(()),
            _ => Err(("R23", "a member without data starts without a majority".to_owned())),
        }
    }

    /// Requires that each member that has lost its disk becomes a voter again, with all keys (R24).
    fn must_heal(&mut self) -> Outcome {
        self.until("a voter on each machine", |run| run.is_whole() && run.cuts.is_empty())?;
        let members: Vec<usize> = self.listed.iter().copied().collect();
        live(self.scenario.write(members[members.len() - 1], "after"))?;
        for member in members {
            for key in ["before", "after"] {
                live(self.scenario.must_continue(member..member + 1, key))?;
            }
        }
        self.check_changes()
    }

    fn is_whole(&self) -> bool {
        let machines: BTreeSet<usize> = self.listed.iter().map(|member| member % STEP).collect();
        (machines.len(), self.listed.len()) == (self.machines, self.machines)
            && self.learners.is_empty()
            && self.listed.is_disjoint(&self.may_go)
    }
}

impl Run {
    fn now(&self) -> Moment {
        self.scenario.world.cx.now()
    }

    fn lose_disk(&mut self, member: usize) {
        self.scenario.world.cx.say(|| format!("m{member} loses its disk"));
        self.scenario.world.cluster[member].over = true;
        self.scenario.crash(member, self.rng.chance(50), Duration::ZERO);
        self.may_go.insert(member);
        self.start_applicant(member % STEP, true);
    }

    fn start_applicant(&mut self, machine: usize, is_reached: bool) {
        let next_round = self.now().after(Duration::from_millis(self.rng.below(3_000)));
        self.applicants.push(Applicant { machine, is_reached, claim: None, next_round });
    }

    fn until(&mut self, what: &str, is_done: impl Fn(&Run) -> bool) -> Outcome {
        let end = self.now().after(PATIENCE * 2);
        while !is_done(self) {
            if self.now() >= end {
                let Run { listed, learners, .. } = self;
                return Err((
                    "R24",
                    format!("no {what}: members {listed:?}, learners {learners:?}"),
                ));
            }
            self.run_for(Duration::ZERO)?;
        }
        Ok(())
    }

    /// Runs for at least this time. The steps are shorter than a heartbeat, so that a fault can come
    /// between any two changes.
    fn run_for(&mut self, time: Duration) -> Outcome {
        let end = self.now().after(time);
        loop {
            self.scenario.run_for(Duration::from_millis(10));
            self.check_changes()?;
            let now = self.now();
            for (links, _) in self.cuts.extract_if(.., |(_, until)| *until <= now) {
                self.scenario.world.cluster.undo_cuts(&links);
            }
            for mut applicant in std::mem::take(&mut self.applicants) {
                if applicant.next_round > now || !self.ask(&mut applicant)? {
                    self.applicants.push(applicant);
                }
            }
            if now >= end {
                return Ok(());
            }
        }
    }

    /// Lets a process without data query the members once. Returns whether it has started as a member.
    fn ask(&mut self, applicant: &mut Applicant) -> Result<bool, (&'static str, String)> {
        applicant.next_round = self.now().after(ROUND);
        let url = format!("http://m{}:2380", applicant.machine);
        let is_own = |member: &Member| member.peer_urls == [url.as_str()];
        // One machine keeps its disk in every run, so the peers never all report that they are empty.
        let mut survey = Survey { have_all_answered: true, ..Survey::default() };
        for member in 0..self.scenario.world.cluster.len() {
            let is_cut = self
                .cuts
                .iter()
                .any(|(links, _)| links.iter().all(|link| link.0 == member || link.1 == member));
            let slot = &self.scenario.world.cluster[member];
            if slot.process.is_none() || is_cut || self.rng.chance(10) {
                continue;
            }
            let known = slot.admission.membership().members.values();
            let dialled = known.filter(|one| applicant.is_reached && is_own(one));
            survey.dialled.extend(dialled.map(|one| (CLUSTER, one.id)));
            survey
                .listings
                .push(slot.admission.listing(CLUSTER, self.scenario.world.cx.genesis.clone()));
            applicant.claim.into_iter().for_each(|claimed| self.send_claim(member, claimed));
        }
        applicant.claim = None;
        match (Newcomer { may_found: true, has_run: false }).next(&survey, is_own) {
            Next::Found => return Err(("R23", format!("{url} founds a second cluster"))),
            Next::Join(id, _) => {
                let world = &mut self.scenario.world;
                let place = place_of(id).filter(|place| !world.cluster[*place].started);
                let place = place.ok_or(("R23", format!("{url} starts under the used id {id}")))?;
                world.cluster.start_spare(place, &mut world.cx);
                return Ok(true);
            }
            Next::Claim(_, member) => applicant.claim = Some(member),
            Next::Wait(_) => {}
        }
        Ok(false)
    }

    fn send_claim(&mut self, to: usize, member: MemberId) {
        let now = self.now();
        let slot = &mut self.scenario.world.cluster[to];
        let now = slot.clock.read(now);
        if let Some(process) = &mut slot.process {
            process.driver.step(now, Input::Claimed(Claim { member, has_certificate: false }));
        }
    }

    /// Checks that the membership changes committed since the last call were justified (R23).
    fn check_changes(&mut self) -> Outcome {
        for change in self.scenario.changes_since(&mut self.checked) {
            let member = place_of(change.id()).expect("these runs have no markers");
            let has_run = self.scenario.world.cluster[member].started;
            let is_allowed = match change {
                MemberChange::Add { is_learner, .. } => {
                    let is_lost =
                        |old: &usize| old % STEP == member % STEP && self.may_go.contains(old);
                    let is_due =
                        self.listed.iter().any(is_lost) && self.learners.iter().all(is_lost);
                    self.listed.insert(member);
                    self.learners.insert(member);
                    is_learner && is_due
                }
                MemberChange::Remove { .. } => {
                    self.listed.remove(&member);
                    self.learners.remove(&member);
                    self.may_go.contains(&member) || !has_run
                }
                MemberChange::Promote { .. } => self.learners.remove(&member) && has_run,
                MemberChange::Update { .. } => !has_run,
                MemberChange::ForceNew { .. } | MemberChange::BeginHistory(_) => false,
            };
            if !is_allowed {
                let lost = &self.may_go;
                return Err((
                    "R23",
                    format!("{change} is committed, and the lost disks are {lost:?}"),
                ));
            }
            self.disturb();
        }
        Ok(())
    }

    /// Sometimes crashes a member or cuts it off, mostly the leader.
    fn disturb(&mut self) {
        if self.faults_left == 0 || self.rng.chance(50) {
            return;
        }
        self.faults_left -= 1;
        let lasts = Duration::from_millis(self.rng.between(100, 6_000));
        let scenario = &mut self.scenario;
        let all = 0..scenario.world.cluster.len();
        let running: Vec<usize> = all.filter(|one| scenario.driver(*one).is_some()).collect();
        let leader = running.iter().find(|one| scenario.leads(**one));
        let any = running.get(self.rng.below(running.len().max(1) as u64) as usize);
        let Some(&member) = leader.filter(|_| self.rng.chance(75)).or(any) else { return };
        if self.rng.chance(50) {
            return scenario.crash(member, self.rng.chance(50), lasts);
        }
        self.cuts.push((scenario.cut_off(member), scenario.world.cx.now().after(lasts)));
    }
}

/// Reports a failed wait as a violation of R24 (a member without its disk becomes a voter again).
fn live(verdict: Verdict) -> Outcome {
    verdict.map_err(|what| ("R24", what))
}
