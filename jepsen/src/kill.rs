//! The kill test: kills real processes with `kill -9` while clients write, and then checks that no
//! acknowledged write is missing.
//!
//! Not tested here: power failures. The kernel's cache keeps the writes of a killed process. The
//! simulator tests disks that lose writes.
//!
//! A round lets the clients work for a moment, and sometimes stops a member for a while (SIGSTOP).
//! Then it kills a random member, sometimes two, and in some rounds all of them. It starts them
//! again after a moment, and waits until every member answers a linearizable read.
//!
//! The fault test also kills members, but its faults last seconds, and it replaces its cluster after 20
//! seconds. This test kills one ageing cluster a thousand times, and that cluster may have one member.
//!
//! Laws:
//! 1. Every wait ends. A member that does not answer within [`RECOVERY_MAX`] fails the test.
//! 2. A member that ends without being killed fails the test.
//! 3. A failure names the lost writes, when they were acknowledged, and the last lines of the
//!    members' logs.
//! 4. A run fails if it has tested nothing: it had no round, no acknowledged write, or no answered read.
//!
//! Worked example: `run(&Options::new(binary, dir, 3), &mut |line| println!("{line}"))`.

pub mod history;
pub mod verdict;
pub mod worker;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::LocalSet;

use crate::client::Client;
use crate::dice::Dice;
use crate::harness::{Cluster, Layout};
use crate::proto::mvccpb::KeyValue;
use history::{History, Totals};
use verdict::{check, compare};
use worker::{Shared, Worker};

/// The longest time until a cluster must be healthy again.
pub const RECOVERY_MAX: Duration = Duration::from_secs(60);

const CONNECTIONS: usize = 4;

const REGISTERS: usize = 12;

#[derive(Clone, Debug)]
pub struct Options {
    /// The program under test.
    pub binary: PathBuf,
    /// The directory for the members' data directories and logs.
    pub dir: PathBuf,
    pub members: usize,
    pub rounds: u64,
    /// The number of acknowledged writes that the test should reach.
    pub writes: u64,
    /// All members are killed in every round whose number is a multiple of this.
    pub all_every: u64,
    pub seed: u64,
    /// No round begins after this time.
    pub time: Duration,
    pub flags: Vec<String>,
}

impl Options {
    /// The options of the long test, with seed 1.
    pub fn new(binary: PathBuf, dir: PathBuf, members: usize) -> Options {
        Options {
            binary,
            dir,
            members,
            rounds: 1_000,
            writes: 200_000,
            all_every: 50,
            seed: 1,
            time: Duration::from_secs(2 * 60 * 60),
            flags: Vec::new(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Report {
    pub rounds: u64,
    pub kills: u64,
    /// The number of rounds in which all members were killed.
    pub all_at_once: u64,
    /// How often a process was stopped and continued.
    pub pauses: u64,
    /// The longest time until all members answered again.
    pub slowest: Duration,
    pub totals: Totals,
    /// The number of key-value pairs that every member has at the end.
    pub pairs: usize,
    pub revision: i64,
}

/// Runs the test. `progress` gets a line from time to time.
pub async fn run(options: &Options, progress: &mut dyn FnMut(&str)) -> Result<Report, String> {
    LocalSet::new().run_until(Test::run(options, progress)).await
}

struct Test<'a> {
    options: &'a Options,
    cluster: Cluster,
    shared: Rc<Shared>,
    dice: Dice,
    rounds: u64,
    kills: u64,
    all_at_once: u64,
    pauses: u64,
    slowest: Duration,
}

impl Test<'_> {
    async fn run(options: &Options, progress: &mut dyn FnMut(&str)) -> Result<Report, String> {
        let mut layout = Layout::local(&options.binary, &options.dir, options.members)
            .map_err(|error| format!("cannot lay out {}: {error}", options.dir.display()))?;
        layout.flags.clone_from(&options.flags);
        let mut cluster = Cluster::new(layout);
        cluster.patience = RECOVERY_MAX;
        let connections = CONNECTIONS * options.members;
        let shared = Rc::new(Shared {
            history: RefCell::new(History::new(connections, REGISTERS)),
            writes_max: Cell::new(0),
            stop: Cell::new(false),
            kills: (0..options.members).map(|_| Cell::new(0)).collect(),
        });
        let mut test = Test {
            options,
            cluster,
            shared,
            dice: Dice::new(options.seed),
            rounds: 0,
            kills: 0,
            all_at_once: 0,
            pauses: 0,
            slowest: Duration::ZERO,
        };
        let result = test.play(connections, progress).await;
        result.map_err(|what| test.evidence(&what))
    }

    async fn play(
        &mut self,
        connections: usize,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Report, String> {
        self.heal().await?;
        self.slowest = Duration::ZERO;
        let mut workers = Vec::new();
        for connection in 0..connections {
            let member = connection % self.options.members;
            let dice = self.dice.fork(connection as u64);
            let to = (member, self.cluster.client_url(member));
            let worker = Worker::new(self.shared.clone(), connection, to, dice);
            workers.push(tokio::task::spawn_local(worker.run()));
        }
        self.rounds(progress).await?;
        self.shared.stop.set(true);
        for worker in workers {
            let ended = tokio::time::timeout(RECOVERY_MAX, worker).await;
            ended.map_err(|_| "a client did not end".to_owned())?.map_err(|e| e.to_string())?;
        }
        is_test(self.rounds, &self.shared.history.borrow().totals)?;
        self.kill(self.options.members);
        self.heal().await?;
        self.check_final_state().await
    }

    async fn rounds(&mut self, progress: &mut dyn FnMut(&str)) -> Result<(), String> {
        const PROGRESS: Duration = Duration::from_secs(10);
        let start = Instant::now();
        let mut told = start;
        let Options { rounds, writes, time, .. } = *self.options;
        while self.rounds < rounds && start.elapsed() < time {
            let due = writes * (self.rounds + 1) / rounds;
            self.shared.writes_max.set((due + due / 2).max(1_000));
            self.round().await?;
            self.rounds += 1;
            if told.elapsed() >= PROGRESS {
                told = Instant::now();
                progress(&self.line(start.elapsed()));
            }
        }
        let due = if self.rounds < rounds { 0 } else { writes };
        self.shared.writes_max.set(due);
        while self.acked() < due && start.elapsed() < time {
            tokio::time::sleep(Duration::from_millis(20)).await;
            self.look()?;
        }
        Ok(())
    }

    fn acked(&self) -> u64 {
        self.shared.history.borrow().totals.acked()
    }

    fn line(&self, elapsed: Duration) -> String {
        let history = self.shared.history.borrow();
        format!(
            "{:>5.0} s: round {} of {}, {} writes acknowledged, {} unknown, r{}, slowest recovery {:.2} s",
            elapsed.as_secs_f64(),
            self.rounds,
            self.options.rounds,
            history.totals.acked(),
            history.totals.unknown,
            history.floor,
            self.slowest.as_secs_f64()
        )
    }

    async fn round(&mut self) -> Result<(), String> {
        const QUIET: Duration = Duration::from_millis(400);
        const DOWN: Duration = Duration::from_millis(300);
        tokio::time::sleep(self.dice.within(QUIET)).await;
        self.look()?;
        let paused = if self.dice.once_in(8) { Some(self.pause()) } else { None };
        if (self.rounds + 1).is_multiple_of(self.options.all_every) {
            self.all_at_once += 1;
            self.kill(self.options.members);
        } else {
            let many = self.dice.once_in(10) && self.options.members > 2;
            self.kill(if many { 2 } else { 1 });
        }
        tokio::time::sleep(self.dice.within(DOWN)).await;
        if let Some(at) = paused {
            tokio::time::sleep(self.dice.within(Duration::from_millis(1_500))).await;
            if let Some(member) = self.cluster.process(at) {
                member.resume();
            }
        }
        self.heal().await?;
        if self.rounds % 25 == 24 {
            self.compact().await;
        }
        self.look()
    }

    fn pause(&mut self) -> usize {
        let at = self.dice.below(self.options.members as u64) as usize;
        if let Some(member) = self.cluster.process(at) {
            member.pause();
            self.pauses += 1;
        }
        at
    }

    /// Kills `count` consecutive members, beginning with a random one.
    fn kill(&mut self, count: usize) {
        let first = self.dice.below(self.options.members as u64) as usize;
        let victims: Vec<usize> =
            (0..count).map(|step| (first + step) % self.options.members).collect();
        for at in &victims {
            self.shared.kills[*at].update(|kills| kills + 1);
        }
        self.kills += self.cluster.kill_together(&victims) as u64;
    }

    /// Starts the killed members, and waits until every member answers a linearizable read.
    async fn heal(&mut self) -> Result<(), String> {
        self.cluster.start_missing().map_err(|error| format!("cannot run {error}"))?;
        let start = Instant::now();
        let ready = self.cluster.wait_until_ready().await;
        self.look()?;
        ready?;
        self.slowest = self.slowest.max(start.elapsed());
        Ok(())
    }

    /// Compacts old revisions, so that restarts also happen with a compacted store. Errors are ignored.
    async fn compact(&self) {
        let floor = self.shared.history.borrow().floor;
        if let Ok(mut client) = Client::connect(&self.cluster.client_url(0)).await {
            let _ = client.compact(floor).await;
        }
    }

    /// Fails if a member has ended by itself, or if a client has got a wrong answer.
    fn look(&mut self) -> Result<(), String> {
        for at in 0..self.options.members {
            if let Some(status) = self.cluster.exit_status(at) {
                return Err(format!(
                    "{} has ended by itself: {status}",
                    self.cluster.layout.name(at)
                ));
            }
        }
        let broken = &self.shared.history.borrow().broken;
        if broken.is_empty() { Ok(()) } else { Err(broken.join("\n")) }
    }

    async fn check_final_state(&mut self) -> Result<Report, String> {
        self.look()?;
        let mut client = Client::connect(&self.cluster.client_url(0)).await;
        let client = client.as_mut().map_err(|error| error.to_string())?;
        let found = client.get(Bytes::from_static(b"r/00")).await;
        let revision = found.map_err(|status| status.to_string())?.revision;
        let mut first: Option<Vec<KeyValue>> = None;
        let mut problems = Vec::new();
        for at in 0..self.options.members {
            let pairs = self.pairs(at, revision).await?;
            match &first {
                None => problems.extend(check(&self.shared.history.borrow(), &pairs)),
                Some(first) => {
                    let names = (self.cluster.layout.name(0), self.cluster.layout.name(at));
                    problems.extend(compare((&names.0, first), (&names.1, &pairs)));
                }
            }
            first.get_or_insert(pairs);
        }
        if !problems.is_empty() {
            return Err(format!("at r{revision}:\n{}", problems.join("\n")));
        }
        Ok(Report {
            rounds: self.rounds,
            kills: self.kills,
            all_at_once: self.all_at_once,
            pauses: self.pauses,
            slowest: self.slowest,
            totals: self.shared.history.borrow().totals.clone(),
            pairs: first.map_or(0, |pairs| pairs.len()),
            revision,
        })
    }

    /// Waits until a member has reached `revision`, and reads all its key-value pairs at that revision.
    async fn pairs(&mut self, at: usize, revision: i64) -> Result<Vec<KeyValue>, String> {
        let start = Instant::now();
        loop {
            let read = read_all(&self.cluster.client_url(at), revision).await;
            match read {
                Ok(pairs) => return Ok(pairs),
                Err(error) if start.elapsed() > RECOVERY_MAX => {
                    return Err(format!(
                        "{} at r{revision}: {error}",
                        self.cluster.layout.name(at)
                    ));
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
            self.look()?;
        }
    }

    fn evidence(&self, what: &str) -> String {
        let logs: String =
            (0..self.options.members).map(|at| self.cluster.log_excerpt(at)).collect();
        format!("round {}: {what}\n{logs}", self.rounds)
    }
}

/// Fails a run that has tested nothing (law 4).
fn is_test(rounds: u64, totals: &Totals) -> Result<(), String> {
    let missing = match (rounds, totals.acked(), totals.reads) {
        (0, ..) => "no round was played",
        (_, 0, _) => "no write was acknowledged",
        (.., 0) => "no read was answered",
        _ => return Ok(()),
    };
    Err(format!("nothing was tested: {missing} in the time that was given"))
}

async fn read_all(url: &str, revision: i64) -> Result<Vec<KeyValue>, String> {
    let mut client = Client::connect(url).await.map_err(|error| error.to_string())?;
    let mut pairs = Vec::new();
    let read = client.scan(revision, |pair| pairs.push(pair)).await;
    read.map_err(|status| status.to_string())?;
    Ok(pairs)
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let totals = &self.totals;
        writeln!(
            f,
            "{} rounds, {} kills, {} times all at once, {} pauses; slowest recovery {:.2} s",
            self.rounds,
            self.kills,
            self.all_at_once,
            self.pauses,
            self.slowest.as_secs_f64()
        )?;
        writeln!(
            f,
            "{} writes acknowledged ({} puts, {} deletes, {} swaps; {} swaps came too late), \
             {} of unknown outcome, {} reads checked; {} calls to members that were not killed have failed",
            totals.acked(),
            totals.puts,
            totals.deletes,
            totals.swaps,
            totals.missed,
            totals.unknown,
            totals.reads,
            totals.failed_by_living
        )?;
        for (error, times) in &totals.errors {
            writeln!(f, "  {times} x {error}")?;
        }
        write!(
            f,
            "nothing acknowledged is lost; all members hold the same {} pairs at r{}",
            self.pairs, self.revision
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_rounds_writes_or_reads_fails() {
        let totals = |puts, reads| Totals { puts, reads, ..Totals::default() };
        assert_eq!(is_test(1, &totals(1, 1)), Ok(()));
        for (rounds, puts, reads) in [(0, 1, 1), (1, 0, 1), (1, 1, 0)] {
            let failure = is_test(rounds, &totals(puts, reads)).expect_err("something is missing");
            assert!(failure.starts_with("nothing was tested: no "), "{failure}");
        }
    }
}
