//! Follows the manual step by step, and kills members between the steps and during them.
//!
//! Laws:
//! 1. The output of `takeover status` alone selects the next step. A failed command is counted, and
//!    the status is read again.
//! 2. Each voter renews a lease once for each program (etcd, Holdfast) that it sees as the leader.
//! 3. Each direction (to Holdfast, back to etcd) includes the kills of [`DUE`]. One member is down
//!    at a time, except during the switch to Holdfast's log.
//!
//! Worked example: Holdfast member h4 has become the leader. etcd member e1 is killed, misses 200
//! entries, and gets a snapshot from h4.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

use super::site::{PLACES, ROOT, Site};
use super::terminal::Terminal;
use super::visitor::LEASE;
use super::{Plan, patiently};
use crate::dice::Dice;
use crate::harness::etcd::gateway::list;

/// The kinds of members that must be killed in each direction of the take-over, as
/// [`Operator::kind`] names them.
const DUE: [&str; 4] =
    ["holdfast under etcd", "etcd under holdfast", "etcd leader", "holdfast leader"];

/// A limit on the steps in one direction of the take-over. Without elections and failures there are 11.
const STEPS_MAX: usize = 30;

const NEWCOMER: &str = r#" --name "$NAME" --peer-urls "$PEER_URL" --client-urls "$CLIENT_URL""#;

pub(super) struct Operator {
    pub site: Site,
    terminal: Terminal,
    dice: Dice,
    goes_back: bool,
    /// The rows of the last `takeover status`, by the member's index in `Site::places`.
    members: BTreeMap<usize, Value>,
    kills: BTreeMap<String, usize>,
    failures: Vec<String>,
    /// The names and kinds of the voters that have renewed the lease.
    renewers: BTreeSet<(String, String)>,
}

impl Operator {
    /// Waits for the etcds, and makes the users.
    pub(super) fn found(plan: &Plan, site: Site) -> Result<Operator, String> {
        let skipped: &[&str] =
            if plan.goes_back { &["Switch", "With kubeadm"] } else { &["Go back"] };
        let mut terminal = Terminal::new(&site.layout.dir, site.observer.clone(), skipped)?;
        terminal.variables.insert("ETCDCTL_ENDPOINTS", site.client_urls(0..3));
        patiently(|| terminal.ctl("endpoint health --cluster"))?;
        if plan.has_users {
            terminal.ctl("role add root")?;
            for (user, account) in [("root", ROOT), ("own", "own --no-password")] {
                terminal.ctl(&format!("user add {account}"))?;
                terminal.ctl(&format!("user grant-role {user} root"))?;
            }
            terminal.ctl("auth enable")?;
            terminal.variables.insert("ETCDCTL_USER", ROOT.to_owned());
        }
        let (dice, goes_back) = (Dice::new(plan.seed), plan.goes_back);
        let (members, kills, failures, renewers) = Default::default();
        Ok(Operator { site, terminal, dice, goes_back, members, kills, failures, renewers })
    }

    /// Performs the whole take-over. Returns its report.
    pub(super) fn run(&mut self) -> Result<String, String> {
        let began = self.site.observer.now();
        self.terminal.run(
            "ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS%%,*} holdfast ctl snapshot save before.db",
        )?;
        self.walk("next", "holdfast", "switch")?;
        if self.goes_back {
            self.walk("back", "etcd", "done")?;
        } else {
            self.switch()?;
            self.replace_spare()?;
        }
        self.site.kill(self.vacancy()?);
        if let Some(kind) = DUE.iter().find(|kind| !self.kills.contains_key(**kind)) {
            return Err(format!("no {kind} was killed"));
        }
        let kills =
            Vec::from_iter(self.kills.iter().map(|(kind, count)| format!("{count} {kind}")));
        let gap = self.site.observer.longest_gap(began, self.site.observer.now());
        let report =
            format!("kills: {}\nlongest time without service: {gap:.1?}", kills.join(", "));
        Ok(self.failures.iter().fold(report, |report, why| format!("{report}\nrepeated: {why}")))
    }

    /// Checks the cluster after the clients have stopped.
    pub(super) fn check_end(&mut self) -> Result<(), String> {
        let (way, program) = if self.goes_back { ("back", "etcd") } else { ("next", "holdfast") };
        let status = self.wait_until_ready(way)?;
        if self.members.len() != 3 || self.members.values().any(|it| it["program"] != program) {
            return Err(format!("the cluster has not three members of {program}: {status}"));
        }
        let last = json(&patiently(|| self.terminal.ctl("put last write -w json"))?)?;
        let words =
            format!("endpoint hashkv --cluster -w json --rev {}", last["header"]["revision"]);
        let answers = json(&patiently(|| self.terminal.ctl(&words))?)?;
        let hashes = BTreeSet::from([0, 1, 2].map(|at| answers[at]["HashKV"]["hash"].as_u64()));
        if hashes.len() != 1 || hashes.contains(&None) {
            return Err(format!("the hashes differ: {answers}"));
        }
        match (self.terminal.ctl("alarm list")?.trim(), self.terminal.unused.first()) {
            ("", None) => Ok(()),
            ("", Some(line)) => Err(format!("this command of the manual was never run: {line}")),
            (alarms, _) => Err(format!("an alarm is active: {alarms}")),
        }
    }

    /// Does the steps of `takeover next` or `takeover back` (`way`), and stops before the step `last`.
    fn walk(&mut self, way: &str, program: &str, last: &str) -> Result<(), String> {
        let mut due = DUE.to_vec();
        for _ in 0..STEPS_MAX {
            let mut status = self.wait_until_ready(way)?;
            while let Some(victim) = self.due_victim(&mut due) {
                self.crash(&[victim])?;
                status = self.wait_until_ready(way)?;
            }
            let step = text(&status[way]["step"]);
            if step == last {
                let wait = format!(
                    "takeover status --wait 10m{}",
                    if way == "back" { " --back" } else { "" }
                );
                return patiently(|| self.terminal.ctl(&wait)).map(drop);
            }
            let dry_run = format!("holdfast ctl takeover {way} --dry-run");
            if self.terminal.unused.contains(&dry_run) {
                patiently(|| self.terminal.run(&dry_run))?;
            }
            // A failed command may still have added the learner. The repeated command then prints
            // the learner's start command again.
            let adds = step == "add" || list(&status["members"]).len() > self.members.len();
            let flags = if adds {
                self.prepare_newcomer(program)?;
                NEWCOMER
            } else if step == "remove" {
                self.terminal.variables.insert("OLD_NAME", text(&status[way]["member"]).to_owned());
                r#" --member "$OLD_NAME""#
            } else {
                ""
            };
            let is_undisturbed =
                self.terminal.unused.iter().any(|line| line.ends_with(&format!("{way}{flags}")));
            // The member that is being removed may exit by itself, so it is not killed.
            let victim = Some(self.any_member())
                .filter(|it| step != "remove" || self.members[it]["name"] != status[way]["member"]);
            let victim = victim.filter(|_| !is_undisturbed && self.dice.once_in(4));
            let output = self.step(&format!("{way}{flags}"), victim.as_slice())?;
            if let Some(output) = output.filter(|_| adds) {
                let command = output.lines().find_map(|line| line.strip_prefix("  "));
                self.join(command.ok_or(format!("no command was printed: {output}"))?)?;
            }
        }
        Err(format!("{STEPS_MAX} steps were not enough: {:?}", self.failures.last()))
    }

    fn switch(&mut self) -> Result<(), String> {
        if self.terminal.ctl("takeover next").is_ok() {
            return Err("the switch has needed no confirmation".to_owned());
        }
        let victims = match self.dice.below(3) {
            0 => self.members.keys().copied().collect(),
            1 => Vec::from_iter(self.leader()),
            _ => vec![self.any_member()],
        };
        if self.step("next --confirm-switch", &victims)?.is_none() {
            patiently(|| self.terminal.ctl("takeover next --confirm-switch"))?;
        }
        self.crash(self.leader().as_slice())?;
        let status = self.wait_until_ready("next")?;
        let has_switched = status["next"]["step"] == "done" && status["back"]["step"] == "refused";
        has_switched.then_some(()).ok_or(format!("the switch has not happened: {status}"))
    }

    /// The last steps with kubeadm. After the switch to Holdfast's log, an ordinary membership
    /// change replaces the extra member.
    fn replace_spare(&mut self) -> Result<(), String> {
        let place = self.prepare_newcomer("holdfast")?;
        let added = patiently(|| {
            self.terminal.ctl(r#"member add "$NAME" --learner --peer-urls "$PEER_URL""#)
        })?;
        let cluster = added.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER="));
        let command = self.site.command("holdfast", place, cluster.ok_or(added.clone())?);
        self.join(&format!("{command} --initial-cluster-state=existing"))?;
        for (variable, place) in [("ID", place), ("SPARE_ID", PLACES - 1)] {
            self.terminal.variables.insert(variable, text(&self.members[&place]["id"]).to_owned());
        }
        patiently(|| self.terminal.ctl(r#"member promote "$ID""#))?;
        self.terminal.variables.insert("ETCDCTL_ENDPOINTS", self.site.client_urls(0..3));
        patiently(|| self.terminal.ctl(r#"member remove "$SPARE_ID""#))?;
        self.wait_until_ready("next").map(drop)
    }

    /// Runs a command, and kills the victims meanwhile. Returns the output if the command succeeds.
    fn step(&mut self, words: &str, victims: &[usize]) -> Result<Option<String>, String> {
        let line = format!("holdfast ctl takeover {words}");
        let process = self.terminal.begin(&line)?;
        if !victims.is_empty() {
            sleep(self.dice.within(Duration::from_millis(400)));
            self.crash(victims)?;
        }
        match self.terminal.end(&line, process) {
            // etcd refuses member changes within 5 s of a new connection. The command must wait
            // that out by itself, so without kills this error fails the run.
            Err(why) if victims.is_empty() && why.contains("unhealthy cluster") => Err(why),
            output => Ok(output.map_err(|why| self.failures.push(why)).ok()),
        }
    }

    fn prepare_newcomer(&mut self, program: &str) -> Result<usize, String> {
        let place = self.vacancy()?;
        self.site.kill(place);
        self.terminal.variables.extend([
            ("NAME", self.site.next_name(program)),
            ("PEER_URL", self.site.peer_url(place)),
            ("CLIENT_URL", self.site.client_url(place)),
        ]);
        Ok(place)
    }

    /// Starts a new member, and waits until the status has its name.
    fn join(&mut self, command: &str) -> Result<(), String> {
        let place = self.vacancy()?;
        self.site.install(place, command)?;
        patiently(|| match self.site.check_alive(place) {
            Ok(()) => {
                let status = self.status()?;
                self.members
                    .get(&place)
                    .map(|_| Ok(()))
                    .ok_or(format!("the learner has not joined: {status}"))
            }
            ended => Ok(ended),
        })?
    }

    fn due_victim(&self, due: &mut Vec<&str>) -> Option<usize> {
        let voters = || self.members.iter().filter(|(_, it)| it["role"] != "learner");
        let is_mixed = BTreeSet::from_iter(voters().map(|(_, it)| text(&it["program"]))).len() == 2;
        let (at, victim) = due.iter().enumerate().find_map(|(at, kind)| {
            let victim = self.members.keys().find(|place| self.kind(**place) == *kind)?;
            // A leader is killed only while both etcd and Holdfast have voters, so that both take
            // part in the election.
            (is_mixed || !kind.ends_with("leader")).then_some((at, *victim))
        })?;
        due.remove(at);
        Some(victim)
    }

    fn crash(&mut self, victims: &[usize]) -> Result<(), String> {
        for &place in victims {
            self.site.check_alive(place)?;
            self.site.kill(place);
            self.terminal.note(&format!(
                "killed {}, {}",
                self.site.places[place].name,
                self.kind(place)
            ));
            *self.kills.entry(self.kind(place)).or_default() += 1;
        }
        sleep(Duration::from_secs(1) + self.dice.within(Duration::from_secs(1)));
        victims.iter().try_for_each(|place| self.site.start(*place))
    }

    /// Waits until all members answer and a step is possible. Returns the status.
    fn wait_until_ready(&mut self, way: &str) -> Result<Value, String> {
        patiently(|| {
            let status = self.status()?;
            if let Err(ended) =
                self.members.keys().try_for_each(|place| self.site.check_alive(*place))
            {
                return Ok(Err(ended));
            }
            if status[way]["step"] == "refused"
                || self.members.values().any(|it| it["program"].is_null())
            {
                return Err(format!("no step is possible: {status}"));
            }
            for place in self.voters() {
                let renewer = (self.site.places[place].name.clone(), self.kind(place));
                if self.renewers.contains(&renewer) {
                    continue;
                }
                let url = self.site.client_url(place);
                self.terminal.run(&format!(
                    "ETCDCTL_ENDPOINTS={url} holdfast ctl lease keep-alive --once {LEASE:x}"
                ))?;
                self.renewers.insert(renewer);
            }
            Ok(Ok(status))
        })?
    }

    fn status(&mut self) -> Result<Value, String> {
        let status = json(&self.terminal.ctl("takeover status -w json")?)?;
        let place = |row: &Value| self.site.places.iter().position(|it| row["name"] == it.name);
        self.members = list(&status["members"])
            .iter()
            .filter_map(|row| Some((place(row)?, row.clone())))
            .collect();
        let endpoints = self.site.client_urls(self.voters().into_iter());
        self.terminal.variables.insert("ETCDCTL_ENDPOINTS", endpoints);
        Ok(status)
    }

    fn kind(&self, place: usize) -> String {
        let program = |place| text(&self.members[&place]["program"]);
        match self.leader() {
            Some(leader) if leader == place => format!("{} leader", program(place)),
            leader => format!("{} under {}", program(place), leader.map_or("nobody", program)),
        }
    }

    fn leader(&self) -> Option<usize> {
        self.members.keys().copied().find(|place| self.members[place]["role"] == "leader")
    }

    fn voters(&self) -> Vec<usize> {
        self.members.keys().copied().filter(|it| self.members[it]["role"] != "learner").collect()
    }

    fn any_member(&mut self) -> usize {
        *Vec::from_iter(self.members.keys())[self.dice.below(self.members.len() as u64) as usize]
    }

    fn vacancy(&self) -> Result<usize, String> {
        let place = (0..PLACES).find(|place| !self.members.contains_key(place));
        place.ok_or("the cluster has a member too many".to_owned())
    }
}

/// Parses the last line of an output. Warnings come before it.
pub(super) fn json(output: &str) -> Result<Value, String> {
    let line = output.lines().last().unwrap_or_default();
    serde_json::from_str(line).map_err(|why| format!("{why}: {output}"))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
