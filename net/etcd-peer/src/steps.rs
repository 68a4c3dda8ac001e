//! Plans the next step of a take-over, or of the way back, from the members alone.
//!
//! Laws:
//!  1. A step changes at most one voter.
//!  2. A voter is removed only when the number of voters is even, because one voter fewer then
//!     tolerates as many failures. So a cluster that begins with an even number ends with one voter
//!     more. Two voters grow to three, unless the operator chooses the one to remove.
//!  3. During a downgrade, or with an unhealthy member or an etcd before 3.6, the only possible
//!     step is the removal of a learner. With an alarm, or with a member that has stopped serving
//!     clients, the steps only lead back to etcd.
//!  4. A step towards Holdfast needs each Holdfast member to have recently compared all its data
//!     with etcd's. After a difference, the steps only lead back to etcd.
//!  5. Holdfast is given the leadership when it has a majority of the voters.
//!
//! Worked example with the etcds e1 to e3 and the Holdfast members h1 to h3: add h1, promote h1,
//! remove e3, add h2, promote h2, remove e2, let h1 lead, add h3, promote h3, remove e1, switch to
//! Holdfast's log.

use holdfast_core::id::MemberId;
use holdfast_core::takeover::Release;

use crate::report::Report;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Etcd,
    Holdfast,
}

/// How a member responded when the cluster was surveyed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The member was added, but has never started.
    Unstarted,
    /// The member does not answer. The text is the reason.
    Silent(String),
    Etcd(Release),
    Holdfast(Report),
}

/// A member, as the operator sees it.
#[derive(Clone, Debug)]
pub struct Seen {
    pub id: MemberId,
    pub name: String,
    pub is_learner: bool,
    pub condition: Condition,
    /// Whether the member follows the leader, and has applied what was committed when the survey began.
    pub is_current: bool,
}

/// A cluster, as the operator sees it.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub members: Vec<Seen>,
    pub leader: Option<MemberId>,
    pub alarms: Vec<String>,
    pub is_downgrading: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add a learner that will run the target program (etcd or Holdfast).
    Add,
    /// The operator must start this learner.
    Start(MemberId),
    Promote(MemberId),
    Remove(MemberId),
    MoveLeader(MemberId),
    Switch,
    /// All members run the target program.
    Done,
}

impl Seen {
    pub fn program(&self) -> Option<Program> {
        match self.condition {
            Condition::Etcd(_) => Some(Program::Etcd),
            Condition::Holdfast(_) => Some(Program::Holdfast),
            Condition::Unstarted | Condition::Silent(_) => None,
        }
    }

    pub fn report(&self) -> Option<&Report> {
        if let Condition::Holdfast(report) = &self.condition { Some(report) } else { None }
    }

    /// The difference from etcd that the member has found.
    pub fn difference(&self) -> Option<&str> {
        self.report().map(|report| report.difference.as_str()).filter(|text| !text.is_empty())
    }

    /// Why a member of Holdfast serves no clients, although it runs.
    pub fn withdrawal(&self) -> Option<&str> {
        self.report().map(|report| report.withdrawal.as_str()).filter(|text| !text.is_empty())
    }

    /// Fails if the member differs from etcd or serves no clients. Only a step towards Holdfast
    /// needs this check.
    fn check_trouble(&self) -> Result<(), String> {
        let name = &self.name;
        match (self.difference(), self.withdrawal()) {
            (Some(how), _) => Err(format!(
                "member {name} differs from etcd: {how}. Keep its data directory, and go back"
            )),
            (_, Some(why)) => Err(format!(
                "member {name} serves no clients ({why}): follow the advice in its log"
            )),
            _ => Ok(()),
        }
    }

    fn check_comparison(&self) -> Result<(), String> {
        let is_due = |it: &&Report| it.is_outdated || it.equal_hashes.min(it.equal_tables) == 0;
        let Some(report) = self.report().filter(is_due) else {
            return Ok(());
        };
        let why = if report.obstacle.is_empty() { "wait for it" } else { &report.obstacle };
        Err(format!("member {} has not finished a comparison with etcd: {why}", self.name))
    }

    fn check_health(&self) -> Result<(), String> {
        let name = &self.name;
        match &self.condition {
            Condition::Unstarted if self.is_learner => Ok(()),
            Condition::Unstarted => {
                Err(format!("member {name} has never started: start it, or remove it"))
            }
            Condition::Silent(why) if self.is_learner => Err(format!(
                "the learner {name} does not answer ({why}). Wait if its log shows that it is catching up. \
                 Otherwise {REPLACE}"
            )),
            Condition::Silent(why) => {
                Err(format!("member {name} does not answer ({why}): {REPLACE}"))
            }
            Condition::Etcd(release) if *release < Release::OLDEST => Err(format!(
                "member {name} runs etcd {release}: upgrade all members to 3.6 or 3.7 first"
            )),
            _ if !self.is_current && self.withdrawal().is_none() => {
                Err(format!("member {name} lags behind the leader: wait until it has caught up"))
            }
            _ => Ok(()),
        }
    }
}

impl Survey {
    /// The next step towards a cluster in which all members run `goal`. `chosen` is the operator's
    /// choice: the member to remove, the next leader, or a learner that is about to start.
    pub fn step(&self, goal: Program, chosen: Option<MemberId>) -> Result<Step, String> {
        if self.members.iter().filter_map(Seen::report).any(|report| !report.is_mixed) {
            return if goal == Program::Holdfast { Ok(Step::Done) } else { Err(SWITCHED.into()) };
        }
        let mut learners = self.members.iter().filter(|member| member.is_learner);
        let is_unwanted = |learner: &&Seen| match learner.program() {
            Some(program) => program != goal,
            None if learner.condition == Condition::Unstarted => {
                goal == Program::Etcd && chosen != Some(learner.id)
            }
            None => goal == Program::Etcd,
        };
        if goal == Program::Etcd && self.members.iter().all(|member| member.program() == Some(goal))
        {
            return Ok(Step::Done);
        }
        let unwanted = learners.clone().find(is_unwanted);
        if unwanted.is_none() || goal == Program::Holdfast {
            self.check(goal)?;
        }
        match (unwanted, learners.next()) {
            (Some(learner), _) => Ok(Step::Remove(learner.id)),
            (None, Some(learner)) if learner.condition == Condition::Unstarted => {
                Ok(Step::Start(learner.id))
            }
            (None, Some(learner)) => Ok(Step::Promote(learner.id)),
            (None, None) => self.step_of_voters(goal, chosen),
        }
    }

    /// Checks that the cluster is healthy enough for a step towards `goal`, and that the
    /// comparisons with etcd allow it (laws 3 and 4).
    fn check(&self, goal: Program) -> Result<(), String> {
        if goal == Program::Holdfast {
            self.members.iter().try_for_each(Seen::check_trouble)?;
        }
        if let Some(alarm) = self.alarms.first().filter(|_| goal == Program::Holdfast) {
            return Err(format!(
                "an alarm is active ({alarm}): remove its cause, and run `alarm disarm`"
            ));
        }
        if self.is_downgrading {
            return Err("a downgrade is under way: finish it, or run `downgrade cancel`".into());
        }
        self.leader.ok_or("the cluster has no leader: wait for the election")?;
        self.members.iter().try_for_each(Seen::check_health)?;
        let must_compare = goal == Program::Holdfast && !self.voters(Program::Etcd).is_empty();
        self.members.iter().filter(|_| must_compare).try_for_each(Seen::check_comparison)
    }

    fn step_of_voters(&self, goal: Program, chosen: Option<MemberId>) -> Result<Step, String> {
        let other = if goal == Program::Etcd { Program::Holdfast } else { Program::Etcd };
        let (new, old) = (self.voters(goal), self.voters(other));
        if new.len() + old.len() == 2 && old.iter().all(|it| Some(it.id) != chosen) {
            return Ok(Step::Add);
        } else if old.is_empty() {
            return Ok(Step::Switch);
        }
        let Some(first) = new.iter().min_by_key(|it| self.is_accused(it.id)) else {
            return Ok(Step::Add);
        };
        let leads = |member: &&Seen| Some(member.id) == self.leader;
        let pick = |among: &[&Seen]| among.iter().map(|it| it.id).find(|id| Some(*id) == chosen);
        let heir = Some(pick(&new).unwrap_or(first.id)).filter(|id| !self.is_accused(*id));
        let hand_over = heir.map(Step::MoveLeader).ok_or_else(|| ACCUSED.to_owned());
        if (new.len() + old.len()) % 2 == 1 {
            let is_due = old.iter().any(leads) && (goal == Program::Etcd || new.len() > old.len());
            return if is_due { hand_over } else { Ok(Step::Add) };
        }
        let preferred = old.iter().max_by_key(|it| {
            (it.withdrawal().is_some(), it.difference().is_some(), !leads(it), &it.name)
        });
        let leaving = match chosen {
            Some(_) => pick(&old)
                .ok_or("the next step removes a voter of the other program: choose one of those")?,
            None => preferred.expect("there are old voters").id,
        };
        if Some(leaving) != self.leader {
            return Ok(Step::Remove(leaving));
        }
        let heir = old.iter().find(|it| !leads(it)).filter(|_| goal == Program::Holdfast);
        heir.map_or(hand_over, |heir| Ok(Step::MoveLeader(heir.id)))
    }

    fn is_accused(&self, id: MemberId) -> bool {
        let named = format!("memberID:{}", id.0);
        self.alarms.iter().any(|alarm| alarm.split_whitespace().eq([&named, "alarm:CORRUPT"]))
    }

    fn voters(&self, program: Program) -> Vec<&Seen> {
        self.members.iter().filter(|it| !it.is_learner && it.program() == Some(program)).collect()
    }
}

const SWITCHED: &str = "the cluster uses Holdfast's own log, so no etcd can join it. Only a snapshot leads \
    back: run `snapshot save`, and restore the file with etcd's `etcdutl snapshot restore`";

const ACCUSED: &str = "the next leader has the alarm CORRUPT, and new members would copy its data: replace it \
    with `member remove` and `member add --learner`, or run `alarm disarm` if its data are right";

const REPLACE: &str = "start it, or replace it with `member remove` and `member add --learner`";
