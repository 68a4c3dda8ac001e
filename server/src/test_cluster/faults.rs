//! Plays the faults of a seed on a real cluster, and prints each when it strikes.
//!
//! Faults with a duration run one after another. Lost answers and broken streams have no duration,
//! so many of them are injected concurrently. If the command has leases or watches, up to half of the
//! turns go to the faults of `aimed.rs`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_fault_relay::relay::Relay;
use holdfast_fault_relay::schedule::{Kind, Planned, schedule, stream_breaks};
use holdfast_server::{Client, Cluster, Error};
use tokio::time::{sleep, timeout};

use super::child::Child;
use super::tally::Tally;
use super::{aimed, say};

/// The longest lease TTL that a fault tries to outlast: the default for etcd's Go sessions.
const TTL_MAX: Duration = Duration::from_secs(60);

/// The longest duration of a fault that need not outlast a lease. It is enough to trigger a timeout
/// of ten seconds. With longer faults, few would fit into a run.
const LASTS_MAX: Duration = Duration::from_secs(12);

#[derive(Clone, Copy)]
enum Turn {
    Watches,
    Locks,
    Schedule,
}

/// The seed chooses the first turn, so that short runs meet all faults when they are repeated.
const TURNS: [Turn; 4] = [Turn::Watches, Turn::Locks, Turn::Schedule, Turn::Schedule];

pub(super) struct Player<'a> {
    pub seed: u64,
    pub chosen: &'a BTreeSet<Kind>,
    pub child: Option<&'a Child>,
    pub operator: &'a Client,
    pub tally: &'a Tally,
}

impl Player<'_> {
    /// Injects faults for ever. Returns only if the cluster fails.
    pub(super) async fn play(&self, cluster: &mut Cluster) -> Error {
        say(format_args!("the faults of seed {} begin after the first connection", self.seed));
        // Faults begin when the command first uses the cluster, because it may compile first, for a
        // varying time.
        while !cluster.relay().was_used() {
            sleep(Duration::from_millis(10)).await;
        }
        self.tally.start_clock();
        let relay = cluster.relay().clone();
        tokio::select! {
            biased;
            never = self.lose_answers(&relay), if self.chosen.contains(&Kind::LoseAnswer) => match never {},
            never = self.break_streams(&relay), if self.chosen.contains(&Kind::BreakStream) => match never {},
            error = self.play_in_turn(cluster) => error,
        }
    }

    /// Drops answers repeatedly. Some pass in between, so that a retrying client makes progress.
    async fn lose_answers(&self, relay: &Relay) -> Infallible {
        let mut rng = Rng::new(self.seed).fork(1);
        loop {
            relay.lose_answer_after(rng.between(1, 8));
            relay.next_lost_answer().await;
            self.tally.strike(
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
                self.tally.strike(
                    Kind::BreakStream,
                    "a connection breaks before the next message of a stream",
                );
            }
        }
    }

    async fn play_in_turn(&self, cluster: &mut Cluster) -> Error {
        let is_played = |kind: &Kind| !kind.is_trap() && self.chosen.contains(kind);
        if !self.chosen.iter().any(is_played) {
            return pending().await;
        }
        let mut faults = schedule(self.seed).filter(|fault| is_played(&fault.kind));
        let mut turns = TURNS.into_iter().cycle().skip(self.seed as usize % TURNS.len());
        let (mut rng, mut lasts) = (Rng::new(self.seed).fork(3), Duration::ZERO);
        loop {
            // This pause lets the command work without a fault for about half of the time.
            sleep(lasts.max(Duration::from_millis(rng.between(500, 4_000)))).await;
            lasts = loop {
                let (relay, turn) = (cluster.relay(), turns.next().expect("a cycle has no end"));
                let ttl = relay.longest_ttl(TTL_MAX);
                let kind = Kind::CompactDuringReconnect;
                match turn {
                    Turn::Watches if is_played(&kind) && relay.is_exposed_to(kind) => {
                        let lasts = Duration::from_millis(rng.between(200, 3_000));
                        aimed::compact_past_watches(relay, self.operator, self.tally, lasts).await;
                        break lasts;
                    }
                    Turn::Locks if is_played(&Kind::Pause) && !ttl.is_zero() => {
                        let stall = aimed::stall_holders(relay, self.operator, self.tally, ttl);
                        if let Some(lasts) = stall.await {
                            break lasts;
                        }
                    }
                    Turn::Schedule => {
                        let fault =
                            faults.next().expect("a schedule has no end").at_most(LASTS_MAX);
                        let lasts = fault.lasts(ttl);
                        if let Err(error) = self.inject(cluster, fault, lasts).await {
                            say(format_args!("the faults end here: {error}"));
                            return error;
                        }
                        break lasts;
                    }
                    Turn::Watches | Turn::Locks => {}
                }
            };
        }
    }

    async fn inject(
        &self,
        cluster: &mut Cluster,
        mut fault: Planned,
        lasts: Duration,
    ) -> Result<(), Error> {
        let tell = |what: &str| self.tally.strike(fault.kind, what);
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
        let tell = |what: &str| self.tally.strike(fault.kind, what);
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
            Kind::CompactDuringReconnect if cluster.relay().is_exposed_to(fault.kind) => {
                aimed::compact_past_watches(cluster.relay(), self.operator, self.tally, lasts)
                    .await;
            }
            Kind::CompactDuringReconnect => {}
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
}

/// Picks a member, searching from a random index. Prefers one that has a client, then one that
/// runs. The command may have removed a member.
fn victim(cluster: &Cluster, rng: &mut Rng) -> usize {
    let (first, used) = (rng.below(cluster.size() as u64) as usize, cluster.relay().members());
    let members = (first..cluster.size()).chain(0..first);
    members.min_by_key(|at| (!used.contains(at), cluster.member(*at).is_none())).unwrap_or(first)
}
