//! One round: a new cluster, episodes of faults while the clients work, the final reads, and then
//! the checkers.
//!
//! A restore discards acknowledged writes. So it ends one operation history and begins the next,
//! and the checkers judge each history alone. The restored members are read at the revision of the
//! snapshot, and these reads belong to the history that has ended.
//!
//! A round of `--kills` has many short episodes, so its cluster ages. Its final reads come after one
//! more kill of all members.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use holdfast_report::{Finding, Member};

use super::checkers::CHECKERS;
use super::clients::{Clients, Setting, read_all};
use super::history::{Consistency, Operation};
use super::injector::Injector;
use super::kinds::{Fault, KILL_CYCLE};
use super::observer::Observer;
use super::page;
use super::plan::{Plan, shuffled};
use super::programs::Programs;
use super::stock_clients::{self, Counts, Language, StockClient};
use super::testbed::{Testbed, on_own_thread};
use crate::dice::Dice;

/// Everything that has happened in a round.
#[derive(Default)]
pub(crate) struct Record {
    pub episodes: Vec<Episode>,
    pub histories: Vec<Vec<Operation>>,
    pub members: Vec<Member>,
    pub injected: Vec<holdfast_report::Fault>,
    /// A failure of the cluster itself, and its time. Such a failure ends the round.
    pub breakdown: Option<(Duration, String)>,
    /// The anomalies, each with the name of its checker.
    pub anomalies: Vec<(&'static str, Finding)>,
    /// How many operations each checker has judged.
    pub judged: BTreeMap<&'static str, usize>,
}

impl Record {
    /// Lets all checkers judge each operation history.
    pub(crate) fn run_checkers(&mut self) {
        for history in &self.histories {
            for checker in CHECKERS {
                let verdict = (checker.check)(history);
                *self.judged.entry(checker.name).or_default() += verdict.judged;
                let findings =
                    verdict.anomalies.iter().map(|is| page::finding(&checker, is, history));
                self.anomalies.extend(findings.map(|finding| (checker.name, finding)));
            }
        }
    }

    /// The given faults that no episode has injected.
    pub(crate) fn missed(&self, faults: &[Fault]) -> impl Iterator<Item = Fault> {
        let has_happened = |fault: &Fault| self.episodes.iter().any(|is| is.faults.contains(fault));
        faults.iter().copied().filter(move |fault| !has_happened(fault))
    }
}

pub(crate) struct Episode {
    pub faults: Vec<Fault>,
    pub began: Duration,
    /// The longest time without an acknowledged write. `None` if the cluster did not recover.
    pub outage: Option<Duration>,
    /// What each stock client has noticed.
    pub noticed: Vec<(Language, Counts)>,
}

/// Plays a round in an empty folder, and judges it. An error means that the round could not begin.
pub(super) fn play(
    plan: &Plan,
    programs: &Programs,
    folder: &Path,
    length: Duration,
) -> Result<Record, String> {
    let mut record = on_own_thread(|| {
        let testbed = Testbed::new(plan, programs, folder, Observer::new(plan.members))?;
        let dice = Dice::new(plan.seed).fork(1);
        let injector = Injector::new(testbed, dice.fork(0));
        let round = Round { plan, injector, dice, clients: None, record: Record::default() };
        Ok::<_, String>(super::event_loop()?.block_on(round.run(length)))
    })?;
    record.run_checkers();
    Ok(record)
}

struct Round<'a> {
    plan: &'a Plan,
    injector: Injector<'a>,
    dice: Dice,
    clients: Option<Clients>,
    record: Record,
}

impl Round<'_> {
    async fn run(mut self, length: Duration) -> Record {
        let outcome = self.episodes(length).await;
        let outcome = outcome.map_err(|text| (self.now(), text));
        let mut ended = self.end_history(outcome.is_ok()).await;
        if outcome.is_ok() && ended.is_ok() {
            ended = self.injector.restore_archive().await;
        }
        let ended = ended.map_err(|text| (self.now(), text));
        self.injector.end_notes();
        let (members, injected) =
            (self.injector.testbed.observer.members(), self.injector.injected);
        Record { members, injected, breakdown: outcome.and(ended).err(), ..self.record }
    }

    async fn episodes(&mut self, length: Duration) -> Result<(), String> {
        self.injector.heal().await?;
        self.begin_history()?;
        if let Some(kills) = self.plan.kills {
            return self.kill_often(kills).await;
        }
        let end = self.now() + length;
        let mut due = self.plan.faults.clone();
        loop {
            self.injector.rest(Duration::from_millis(500)).await?;
            tokio::time::sleep(Duration::from_millis(300)).await;
            let is_upgrading = self.injector.is_upgrading();
            let mut possible = shuffled(&mut self.dice, self.plan.faults.clone());
            possible.retain(|fault| *fault != Fault::Upgrade || is_upgrading);
            possible.sort_by_key(|fault| !due.contains(fault));
            if possible.is_empty() || (due.is_empty() && self.now() >= end) {
                if !is_upgrading {
                    return Ok(());
                }
                possible = vec![Fault::Upgrade];
            }
            let faults = self.combine(&possible);
            due.retain(|fault| !faults.contains(fault));
            self.episode_with_retries(&faults).await?;
        }
    }

    async fn kill_often(&mut self, kills: u32) -> Result<(), String> {
        // Counts down, so that the last episode of even a short round has every fault.
        for left in (0..kills).rev() {
            self.injector.rest(Duration::from_millis(400)).await?;
            let due = KILL_CYCLE.iter().filter(|(_, every)| left.is_multiple_of(*every));
            self.episode_with_retries(&Vec::from_iter(due.map(|(fault, _)| *fault))).await?;
        }
        let setting = self.setting();
        self.end_history(false).await?;
        self.injector.inject(&[Fault::KillAll], &mut Vec::new()).await?;
        self.injector.heal().await?;
        let revision = self.read_ended(&setting, Consistency::Linearizable).await?;
        // The checker compares the members only at equal revisions.
        self.read_ended(&setting, Consistency::AtRevision(revision)).await?;
        let last = self.record.histories.iter().flatten().next_back().and_then(Operation::answer);
        self.injector.count_keys(revision, last.map_or(0, |read| read.seen.len())).await
    }

    /// Retries, on its own, each fault that other faults have prevented (say, a compaction without a
    /// majority).
    async fn episode_with_retries(&mut self, faults: &[Fault]) -> Result<(), String> {
        self.episode(faults).await?;
        for fault in faults {
            if self.record.missed(&[*fault]).next().is_some() {
                self.episode(&[*fault]).await?;
            }
        }
        Ok(())
    }

    /// Chooses the first fault, and up to two more that go with it.
    fn combine(&mut self, possible: &[Fault]) -> Vec<Fault> {
        let (mut faults, count) = (Vec::<Fault>::new(), [1, 2, 2, 3][self.dice.below(4) as usize]);
        for fault in possible {
            if faults.len() < count && faults.iter().all(|own| own.goes_with(*fault)) {
                faults.push(*fault);
            }
        }
        faults
    }

    async fn episode(&mut self, faults: &[Fault]) -> Result<(), String> {
        let mut clients = self.injector.testbed.stock_clients()?;
        let mut episode =
            Episode { faults: Vec::new(), began: self.now(), outage: None, noticed: Vec::new() };
        let outcome = async {
            let injected = self.injector.inject(faults, &mut episode.faults).await;
            // Returns an error of the injection only later, so that stock clients also measure
            // episodes in which a member has exited by itself, as etcd does.
            if !clients.is_empty() {
                tokio::time::sleep(stock_clients::LONGER).await;
            }
            injected?;
            if !faults.contains(&Fault::Restore) {
                return self.injector.heal().await.map(|()| episode.began);
            }
            episode.faults.push(Fault::Restore);
            self.restore().await
        }
        .await;
        let observer = &self.injector.testbed.observer;
        episode.outage = outcome.as_ref().ok().map(|from| observer.longest_gap(*from, self.now()));
        clients.iter_mut().for_each(StockClient::stop);
        let noticed: Result<Vec<_>, _> = clients.into_iter().map(StockClient::finish).collect();
        episode.noticed = noticed.clone().unwrap_or_default();
        self.record.episodes.push(episode);
        outcome.and(noticed).map(drop)
    }

    /// Returns the time at which the old members were killed.
    async fn restore(&mut self) -> Result<Duration, String> {
        let backup = self.injector.back_up().await?;
        self.injector.rest(Duration::from_millis(500)).await?;
        let setting = self.setting();
        self.end_history(true).await?;
        let killed = self.now();
        let text = format!("all members are restored from a snapshot at r{}", backup.revision);
        self.injector.note(Fault::Restore, killed, text);
        self.injector.restore(&backup)?;
        self.injector.heal().await?;
        self.begin_history()?;
        self.read_ended(&setting, Consistency::AtRevision(backup.revision)).await.map(|_| killed)
    }

    /// Adds a read of every member to the history that has ended. Returns the last read's revision.
    async fn read_ended(
        &mut self,
        setting: &Setting,
        consistency: Consistency,
    ) -> Result<i64, String> {
        let (reads, outcome) = read_all(setting.clone(), consistency).await;
        self.record.histories.last_mut().expect("a history has just ended").extend(reads);
        outcome
    }

    fn begin_history(&mut self) -> Result<(), String> {
        self.clients = Some(Clients::start(self.setting(), self.plan.workloads.clone())?);
        Ok(())
    }

    async fn end_history(&mut self, is_serving: bool) -> Result<(), String> {
        let Some(clients) = self.clients.take() else { return Ok(()) };
        let (history, outcome) = clients.finish(is_serving).await;
        self.record.histories.push(history);
        self.injector.check_alive().and(outcome)
    }

    fn setting(&self) -> Setting {
        let (testbed, history) = (&self.injector.testbed, self.record.histories.len() + 1);
        let (endpoints, observer) = (testbed.endpoints.clone(), testbed.observer.clone());
        let beat = Duration::from_millis(160);
        Setting { endpoints, observer, history, beat, dice: self.dice.fork(history as u64) }
    }

    fn now(&self) -> Duration {
        self.injector.testbed.observer.now()
    }
}
