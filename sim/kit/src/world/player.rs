//! Plays the faults of the seed: it chooses their moments and their victims.
//!
//! Law: a fault that is left out keeps its number, and its duration still passes. So the later
//! faults keep roughly their times while a failure is shrunk.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_fault_relay::schedule::{Kind, schedule_with, stream_breaks};
use tokio::sync::RwLock;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::faults::Fault;
use super::members::{self, MEMBERS};
use super::processes::ProcessState;
use super::{World, world};

/// Makes pauses more likely. A pause reveals bugs with locks and leases only if it hits the holder
/// between its check and its action.
const FURTHER: [Kind; 3] = [Kind::Pause; 3];

/// After this many faults, the time between faults grows, so that a long test has few faults to shrink.
const DENSE_FAULTS: u32 = 40;

/// The longest time that a fault waits for its victim to become active.
const AMBUSH_MAX: Duration = Duration::from_secs(3);

/// How long stopping the faults waits for clients to notice their half-open connections.
const NOTICE_MAX: Duration = Duration::from_secs(120);

/// The time in which members catch up, and carry out the writes that a fault has delayed.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The time in which every client learns that its connection has broken.
const SETTLE: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Player {
    is_stopped: Cell<bool>,
    /// Each fault of the seed holds a read lock while it lasts.
    lasting: RwLock<()>,
    /// The total duration of the seed's faults, and of the waits for the recovery from them.
    pub total: Cell<Duration>,
}

/// Plays the faults of the seed, or only those with these numbers.
pub(crate) async fn play(only: Option<BTreeSet<u32>>) {
    let (world, mut next_number) = (world(), 0);
    let is_injected = |number| only.as_ref().is_none_or(|only| only.contains(&number));
    let can_crash = || world.processes.borrow().iter().any(|process| process.has_program());
    for mut planned in schedule_with(world.seed, &FURTHER) {
        let (kind, rng, number) = (planned.kind, &mut planned.rng, next_number);
        let traps = match kind {
            Kind::LoseAnswer => vec![rng.below(5).saturating_sub(2) as usize],
            Kind::BreakStream => stream_breaks(rng),
            _ => Vec::new(),
        };
        next_number += traps.len().max(1) as u32;
        if kind == Kind::Crash && !can_crash() {
            continue;
        }
        // A lost answer or a broken stream needs no delay, because it waits for a message anyway.
        if !kind.is_trap() {
            sleep(quiet_time(number, rng)).await;
        }
        let (cuts_power, overlaps) = (rng.chance(50), rng.chance(overlap_percent(kind)));
        let Some(process) = victim(&world, kind, &mut rng.fork(0)) else { continue };
        let state = world.process(process);
        drop(timeout(AMBUSH_MAX, ambush(&state, kind, &mut rng.fork(1))).await);
        if world.player.is_stopped.get() {
            return;
        }
        world.record().planned_faults = next_number;
        let member = choose(state.relay.members(), MEMBERS, rng).expect("there are members");
        let lasts = planned.lasts(state.relay.longest_ttl(Duration::MAX));
        world.player.total.update(|total| total + lasts);
        if kind.is_trap() {
            for (_, after) in (number..).zip(traps).filter(|(number, _)| is_injected(*number)) {
                match kind {
                    Kind::LoseAnswer => state.relay.lose_answer_after(after as u64),
                    _ => state.relay.break_stream(after),
                }
            }
        } else if is_injected(number) {
            spawn_local(inject(Fault { kind, process, member, lasts, cuts_power }));
        }
        if !overlaps {
            sleep(lasts).await;
        }
    }
}

async fn inject(fault: Fault) {
    let player = &world().player;
    let _share = player.lasting.read().await;
    if !player.is_stopped.get() {
        fault.inject().await;
    }
}

/// The delay before a fault. It is log-uniform up to 8 s, so that both short and long tests meet faults.
fn quiet_time(number: u32, rng: &mut Rng) -> Duration {
    let growth = number.saturating_sub(DENSE_FAULTS).min(20) / 2;
    let least = 1 << (rng.below(13) + u64::from(growth));
    Duration::from_millis(rng.between(least, 2 * least))
}

/// The chance that the next fault begins before this one ends. It is higher for faults of one
/// member, which clients can work around.
fn overlap_percent(kind: Kind) -> u64 {
    match kind {
        Kind::KillLeader | Kind::RestartMember | Kind::FreezeMember | Kind::IsolateMember => 70,
        _ => 40,
    }
}

/// Waits for a moment at which the process is active. Most programs are idle most of the time.
async fn ambush(process: &ProcessState, kind: Kind, rng: &mut Rng) {
    if kind.is_trap() || rng.chance(40) {
        return;
    }
    let stops_tasks = kind == Kind::Crash || kind == Kind::Pause && process.has_program();
    let counts_awaits = stops_tasks && rng.chance(50);
    for _ in 0..rng.between(1, 4) {
        if counts_awaits { process.next_await().await } else { process.relay.next_request().await }
    }
    // Wait until the process has probably got its answer, and is about to act on it.
    if !counts_awaits && rng.chance(50) {
        sleep(Duration::from_millis(rng.between(5, 50))).await;
    }
}

/// Picks a process that the fault would disturb, or else any process.
fn victim(world: &World, kind: Kind, rng: &mut Rng) -> Option<usize> {
    let processes = world.processes.borrow();
    let is_exposed = |at: &usize| match kind {
        Kind::Crash => processes[*at].has_program(),
        _ => processes[*at].relay.is_exposed_to(kind),
    };
    let any = if kind == Kind::Crash { 0 } else { processes.len() };
    choose((0..processes.len()).filter(is_exposed).collect(), any, rng)
}

/// Picks one of `preferred`, or a number below `count` if there is none.
fn choose(mut preferred: Vec<usize>, count: usize, rng: &mut Rng) -> Option<usize> {
    if preferred.is_empty() {
        preferred.extend(0..count);
    }
    preferred.get(rng.below(preferred.len().max(1) as u64) as usize).copied()
}

/// Ends the faults of the seed.
pub(crate) async fn stop() {
    let world = world();
    world.player.is_stopped.set(true);
    world.processes.borrow().iter().for_each(|process| process.relay.keep_answers());
    let _all_shares = world.player.lasting.write().await;
    if world.half_open().is_some() {
        world.player.total.update(|total| total + NOTICE_MAX);
        members::within(NOTICE_MAX, || world.half_open().is_none().then_some(())).await;
    }
    if world.record().planned_faults > 0 {
        world.player.total.update(|total| total + CATCH_UP);
        members::ready().await;
        sleep(CATCH_UP).await;
    }
    if !members::ready().await {
        world.record().note("the cluster has not recovered from the faults".to_owned());
    }
    sleep(SETTLE).await;
}
