//! Plays the faults of a seed on a real cluster, and prints each when it strikes.
//!
//! Faults with a duration run one after another. Lost answers and broken streams have no duration,
//! so many of them are injected concurrently.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use holdfast_core::support::rng::Rng;
use holdfast_fault_relay::relay::Relay;
use holdfast_fault_relay::schedule::{Kind, Planned, schedule, stream_breaks};
use holdfast_server::{Cluster, Error};
use tokio::time::{sleep, timeout};

use super::child::Child;
use super::say;

/// The longest lease TTL that a fault tries to outlast: the default for etcd's Go sessions.
const TTL_MAX: Duration = Duration::from_secs(60);

/// The longest duration of a fault that need not outlast a lease. It is enough to trigger a timeout
/// of ten seconds. With longer faults, few would fit into a run.
const LASTS_MAX: Duration = Duration::from_secs(12);

pub(super) struct Player<'a> {
    seed: u64,
    child: Option<&'a Child>,
    may_crash: bool,
    began: Cell<Instant>,
    played: Cell<usize>,
}

impl<'a> Player<'a> {
    pub(super) fn new(seed: u64, child: Option<&'a Child>, may_crash: bool) -> Player<'a> {
        say(format_args!("the faults of seed {seed} begin after the first connection"));
        Player { seed, child, may_crash, began: Cell::new(Instant::now()), played: Cell::new(0) }
    }

    /// Injects faults for ever. Returns only if the cluster fails.
    pub(super) async fn play(&self, cluster: &mut Cluster) -> Error {
        // Faults begin when the command first uses the cluster, because it may compile first, for a
        // varying time.
        while !cluster.relay().was_used() {
            sleep(Duration::from_millis(10)).await;
        }
        self.began.set(Instant::now());
        let relay = cluster.relay().clone();
        tokio::select! {
            biased;
            never = self.lose_answers(&relay) => match never {},
            never = self.break_streams(&relay) => match never {},
            error = self.play_in_turn(cluster) => error,
        }
    }

    /// Drops answers repeatedly. Some pass in between, so that a retrying client makes progress.
    async fn lose_answers(&self, relay: &Relay) -> Infallible {
        let mut rng = Rng::new(self.seed).fork(1);
        loop {
            relay.lose_answer_after(rng.between(1, 8));
            relay.next_lost_answer().await;
            self.strike(
                Kind::LoseAnswer,
                "a write or a transaction is carried out, and its connection breaks",
            );
            sleep(Duration::from_millis(rng.between(100, 1_000))).await;
        }
    }

    async fn break_streams(&self, relay: &Relay) -> Infallible {
        let mut rng = Rng::new(self.seed).fork(2);
        loop {
            sleep(Duration::from_millis(rng.between(0, 8_000))).await;
            for after in stream_breaks(&mut rng) {
                relay.break_stream(after);
                relay.next_broken_stream().await;
                self.strike(
                    Kind::BreakStream,
                    "a connection breaks before the next message of a stream",
                );
            }
        }
    }

    async fn play_in_turn(&self, cluster: &mut Cluster) -> Error {
        let is_played = |kind: Kind| !kind.is_trap() && (kind != Kind::Crash || self.may_crash);
        let mut faults = schedule(self.seed).filter(|fault| is_played(fault.kind));
        let mut lasts = Duration::ZERO;
        loop {
            let mut fault = faults.next().expect("a schedule has no end").at_most(LASTS_MAX);
            // This pause lets the command work without a fault for at least half of the time.
            sleep(lasts.max(Duration::from_millis(fault.rng.between(500, 4_000)))).await;
            lasts = fault.lasts(cluster.relay().longest_ttl(TTL_MAX));
            if let Err(error) = self.inject(cluster, fault, lasts).await {
                say(format_args!("the faults end here: {error}"));
                return error;
            }
        }
    }

    async fn inject(
        &self,
        cluster: &mut Cluster,
        mut fault: Planned,
        lasts: Duration,
    ) -> Result<(), Error> {
        let tell = |what: &str| self.strike(fault.kind, what);
        let time = format!("{:.1} s", lasts.as_secs_f64());
        let member = victim(cluster, &mut fault.rng);
        match fault.kind {
            Kind::KillLeader => {
                tell(&format!("the leader is down for {time}"));
                cluster.kill_leader(lasts).await?;
            }
            Kind::RestartAll => {
                tell(&format!("all members are down for {time}"));
                cluster.restart_all(lasts).await?;
            }
            Kind::RestartMember => {
                tell(&format!("m{member} stops in order, and is down for {time}"));
                cluster.restart_member(member, lasts).await?;
            }
            Kind::FreezeMember => {
                tell(&format!("m{member} stands still for {time}"));
                cluster.freeze_member(member, lasts).await;
            }
            Kind::IsolateMember => {
                tell(&format!("m{member} reaches its clients, but no peer, for {time}"));
                cluster.isolate_member(member, lasts).await;
            }
            _ => self.hit_clients(cluster, fault, lasts).await?,
        }
        Ok(())
    }

    async fn hit_clients(
        &self,
        cluster: &Cluster,
        mut fault: Planned,
        lasts: Duration,
    ) -> Result<(), Error> {
        let tell = |what: &str| self.strike(fault.kind, what);
        let time = format!("{:.1} s", lasts.as_secs_f64());
        match fault.kind {
            // Cut only some connections: two clients can both believe that they hold a lock only if
            // one of them still reaches the cluster.
            Kind::CutOff if fault.rng.chance(50) => {
                tell(&format!(
                    "about half of the connections are silent for {time}, and then break"
                ));
                cluster.relay().cut_off(fault.rng.next(), lasts).await;
            }
            Kind::CutOff => {
                tell(&format!("all connections are silent for {time}, and then break"));
                cluster.cut_off(lasts).await;
            }
            Kind::Pause => {
                let who = if self.child.is_some() { "the command" } else { "each connection" };
                tell(&format!("{who} stands still for {time}"));
                let _paused = self.child.map(Child::pause);
                cluster.pause(lasts).await;
            }
            Kind::CompactDuringReconnect => {
                tell(&format!("watches get nothing for {time}, and break after a compaction"));
                if let Err(error) = cluster.compact_during_reconnect(lasts).await {
                    self.tell(fault.kind, &format!(
                        "skipped the compaction, which needs a majority and no authentication: {error}"
                    ));
                }
            }
            Kind::DelayAnswers => {
                tell(&format!("requests pass, and their answers wait for {time}"));
                cluster.delay_answers(lasts).await;
            }
            Kind::LeaveHalfOpen => {
                tell("all connections die; a client that only listens notices that after a minute");
                cluster.leave_half_open(lasts).await;
            }
            Kind::Crash => {
                // Waits for a request, because most programs are idle most of the time.
                drop(timeout(lasts, cluster.relay().next_request()).await);
                tell("the command is killed, and starts again");
                self.child.map_or(Ok(()), Child::crash)?;
            }
            kind => unreachable!("{kind:?} is no fault of clients that takes time"),
        }
        Ok(())
    }

    fn strike(&self, kind: Kind, what: &str) {
        self.played.update(|played| played + 1);
        self.tell(kind, what);
    }

    fn tell(&self, kind: Kind, what: &str) {
        let at = self.began.get().elapsed().as_secs_f64();
        say(format_args!("{at:6.1} s  {}: {what}", kind.name()));
    }

    pub(super) fn summarise(&self) {
        match self.played.get() {
            0 => say("warning: skipped all faults: the run has ended before the first one"),
            count => say(format_args!("faults played: {count}; --seed {} repeats them", self.seed)),
        }
    }
}

/// Picks a member, searching from a random index. Prefers one that has a client, then one that
/// runs. The command may have removed a member.
fn victim(cluster: &Cluster, rng: &mut Rng) -> usize {
    let (first, used) = (rng.below(cluster.size() as u64) as usize, cluster.relay().members());
    let members = (first..cluster.size()).chain(0..first);
    members.min_by_key(|at| (!used.contains(at), cluster.member(*at).is_none())).unwrap_or(first)
}
