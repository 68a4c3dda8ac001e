//! Injects the faults of the seed, one after the other, and those that the test orders.
//!
//! Law: a fault that is left out takes its time all the same. So the later ones stay near their places
//! while a failure is shrunk.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_faults::schedule::{Kind, schedule};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::{World, clients, members, world};

/// After this many faults, the time between two grows. So a long test has few to shrink.
const DENSE_FAULTS: u32 = 24;

/// How long a fault waits for a request of its victim, to strike before the answer.
const AMBUSH_MAX: Duration = Duration::from_secs(3);

/// The time in which every client learns that its connection has broken.
const SETTLE: Duration = Duration::from_millis(10);

/// The state of the seed's faults.
#[derive(Default)]
pub(super) struct Player {
    is_stopped: Cell<bool>,
    /// Locked while one of them lasts.
    turn: Mutex<()>,
}

pub(crate) struct Fault {
    pub kind: Kind,
    /// The victim, unless the fault hits members.
    pub process: usize,
    pub lasts: Duration,
    /// Whether a member's machine goes silent and loses its unsynced data.
    pub cuts_power: bool,
}

/// Plays the faults of the seed, or only those with these numbers.
pub(crate) async fn play(only: Option<BTreeSet<u32>>) {
    let world = world();
    for (number, mut planned) in (0..).zip(schedule(world.seed)) {
        let (kind, rng) = (planned.kind, &mut planned.rng);
        sleep(quiet_time(number, rng)).await;
        let (cuts_power, is_ambush) = (rng.chance(50), rng.chance(50));
        let Some(process) = victim(&world, kind, rng) else { continue };
        let relay = world.relay(process);
        if is_ambush && kind != Kind::LoseAnswer {
            drop(timeout(AMBUSH_MAX, relay.next_request()).await);
        }
        let _turn = world.player.turn.lock().await;
        if world.player.is_stopped.get() {
            return;
        }
        world.record().planned_faults = number + 1;
        let lasts = planned.lasts(relay.longest_ttl(Duration::MAX));
        match &only {
            Some(only) if !only.contains(&number) => sleep(lasts).await,
            _ => Fault { kind, process, lasts, cuts_power }.inject().await,
        }
    }
}

/// The time before a fault. Each power of two up to 8 s is equally likely, so that short and long
/// tests both meet faults.
fn quiet_time(number: u32, rng: &mut Rng) -> Duration {
    let growth = number.saturating_sub(DENSE_FAULTS).min(20) / 2;
    let least = 1 << (rng.below(13) + u64::from(growth));
    Duration::from_millis(rng.between(least, 2 * least))
}

/// A process that the fault would disturb, or else any.
fn victim(world: &World, kind: Kind, rng: &mut Rng) -> Option<usize> {
    let relays = world.relays.borrow();
    let mut among = Vec::from_iter((0..relays.len()).filter(|at| relays[*at].is_exposed_to(kind)));
    if among.is_empty() {
        among.extend(0..relays.len());
    }
    among.get(rng.below(among.len().max(1) as u64) as usize).copied()
}

/// Ends the faults of the seed.
pub(crate) async fn stop() {
    let world = world();
    world.player.is_stopped.set(true);
    world.relays.borrow().iter().for_each(|relay| relay.keep_answers());
    let _turn = world.player.turn.lock().await;
    if !members::ready().await {
        world.record().note("the cluster has not recovered from the faults".to_owned());
    }
    sleep(SETTLE).await;
}

/// Records each lost answer of a process. The fault strikes only at the next write, which may never come.
pub(crate) async fn record_lost_answers(process: usize) {
    let relay = world().relay(process);
    loop {
        relay.next_lost_answer().await;
        let text = format!("p{process} loses the answer to a write");
        world().record().fault(Kind::LoseAnswer.name(), Duration::ZERO, text);
    }
}

impl Fault {
    pub async fn inject(self) {
        let (world, Fault { kind, process, lasts, cuts_power }) = (world(), self);
        let tell = |text| world.record().fault(kind.name(), lasts, text);
        let time = format!("{:.1} s", lasts.as_secs_f64());
        let down = if cuts_power { "without power" } else { "down" };
        match kind {
            Kind::LoseAnswer => world.relay(process).lose_answer(),
            Kind::KillLeader => {
                let Some(leader) = members::leader().await else {
                    return tell("skipped, because no member leads".to_owned());
                };
                tell(format!("the leader m{} is {down} for {time}", leader.0));
                members::take_down(&[leader], lasts, cuts_power).await;
            }
            Kind::RestartAll => {
                tell(format!("all members are {down} for {time}"));
                members::take_down(&Vec::from_iter(members::hosts()), lasts, cuts_power).await;
            }
            Kind::CutOff => {
                tell(format!("p{process} is cut off for {time}"));
                world.relay(process).cut_off(u64::MAX, lasts).await;
            }
            Kind::Pause => {
                tell(format!("the connections and own tasks of p{process} stand still for {time}"));
                world.relay(process).pause(lasts).await;
            }
            Kind::CompactDuringReconnect => {
                tell(format!(
                    "the watches of p{process} get nothing for {time}, and break after a compaction"
                ));
                let compact = async {
                    sleep(lasts).await;
                    clients::client_of(None).compact_all().await
                };
                if let Err(error) = world.relay(process).starve_watches(compact).await {
                    world.record().note(format!("skipped the compaction: {error}"));
                }
            }
        }
    }
}
