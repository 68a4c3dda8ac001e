//! The schedule of faults of a seed: kind, time, target and duration of each fault.
//!
//! The schedule is drawn before the run, and depends only on the seed. Each fault has its own
//! number and random generator. So a [`Mask`] can leave out any fault without changing the others,
//! which makes it possible to shrink a failure to the faults that it needs.
//!
//! Both worlds use this schedule, each with its own [`FaultMix`](crate::config::FaultMix).
//!
//! Laws:
//!  1. `schedule(swarm)[n]` depends only on the seed's configuration `swarm` and on `n`.
//!  2. The first two faults are power failures during a write. A later fault can cancel them, so
//!     the last one is [`FaultKind::FinalPowerCut`]. So every seed loses an unsynced write.
//!
//! Worked example: fault 4 cuts off the leader for 3.2 s. A mask of faults 0 to 3 does not change
//! it.

use std::time::Duration;

use holdfast_core::support::rng::Rng;
pub use holdfast_sim_common::shrink::Mask;

pub use super::kinds::{
    Direction, Fault, FaultKind, Firewall, MemberOrder, Shape, Target, Then, When,
};
use crate::config::{RATE_FASTEST, RngPurpose, SeedConfig};
use crate::hardware::clock::{Moment, RATE_TRUE};
pub use bad_disks::{BadDisk, Damage, Failure, Files};

mod bad_disks;

pub fn schedule(swarm: &SeedConfig) -> Vec<Fault> {
    let root = RngPurpose::Faults.rng(swarm.seed).fork(1);
    let mut at = Moment(0).after(swarm.faults.quiet);
    let end = Moment(0).after(swarm.chaos);
    let mut faults = Vec::new();
    for ordinal in 0.. {
        let mut rng = root.fork(ordinal);
        at = at.after(Duration::from_nanos(rng.between(
            swarm.faults.every.as_nanos() as u64 / 4,
            swarm.faults.every.as_nanos() as u64 * 7 / 4,
        )));
        if at >= end {
            break;
        }
        let (kind, lasts) = match ordinal {
            0 | 1 => certain_crash(&mut rng, swarm),
            _ => draw(&mut rng, swarm),
        };
        faults.push(Fault { ordinal: ordinal as u32, at, lasts, kind });
    }
    if swarm.transport.is_some() {
        add_of_transport(&mut faults, swarm);
    }
    if swarm.spares > 0 {
        add_losses(&mut faults, swarm);
        add_pauses(&mut faults, swarm);
    }
    if swarm.members > 2 {
        add_older_copy(&mut faults, swarm);
        add_late_reads(&mut faults, swarm);
    }
    if swarm.members > 1 {
        add_resets(&mut faults, swarm);
    }
    bad_disks::add(&mut faults, swarm);
    add_slow_links(&mut faults, swarm);
    let (ordinal, lasts) = (faults.len() as u32, Duration::from_millis(20));
    faults.push(Fault { ordinal, at: end, lasts, kind: FaultKind::FinalPowerCut });
    faults
}

/// Adds, in a fifth of the seeds, ten seconds in which connections between members break
/// repeatedly. No connection then lasts as long as an election timeout.
fn add_resets(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let mut rng = RngPurpose::Faults.rng(swarm.seed).fork(7);
    let chaos = swarm.chaos.as_nanos() as u64;
    if !rng.chance(20) || chaos < 20_000_000_000 {
        return;
    }
    let mut at = Moment(rng.between(5_000_000_000, chaos - 11_000_000_000));
    for _ in 0..100 {
        at = at.after(millis(&mut rng, 10, 190));
        let a = rng.below(swarm.members as u64) as usize;
        let b = (a + 1 + rng.below(swarm.members as u64 - 1) as usize) % swarm.members;
        let (ordinal, kind) = (faults.len() as u32, FaultKind::Reset { a, b });
        faults.push(Fault { ordinal, at, lasts: Duration::ZERO, kind });
    }
}

/// In a fifth of the seeds, slows one member's links, so that a chunk or large entry may take seconds.
fn add_slow_links(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let mut rng = RngPurpose::Quality.rng(swarm.seed).fork(1);
    let chaos = swarm.chaos.as_nanos() as u64;
    if !rng.chance(20) || swarm.members == 1 || chaos < 20_000_000_000 {
        return;
    }
    let at = Moment(rng.between(5_000_000_000, chaos - 10_000_000_000));
    let (target, bytes_per_ms) = (target(&mut rng, swarm), 4 << rng.below(5));
    let (ordinal, lasts) = (faults.len() as u32, millis(&mut rng, 5_000, 15_000));
    faults.push(Fault { ordinal, at, lasts, kind: FaultKind::SlowLinks { target, bytes_per_ms } });
}

/// Adds, in a quarter of the seeds, a member whose disk becomes an older copy of itself. The member
/// returns early enough to catch up before the faults end.
fn add_older_copy(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let mut rng = RngPurpose::Faults.rng(swarm.seed).fork(5);
    let chaos = swarm.chaos.as_nanos() as u64;
    if !rng.chance(25) || chaos < 30_000_000_000 {
        return;
    }
    let at = Moment(rng.between(5_000_000_000, chaos - 25_000_000_000));
    let (early, member) = (rng.chance(50), rng.below(swarm.members as u64) as usize);
    // A leader is the usual target, because when cut off it has entries that nobody else gets. An
    // early return needs a follower: only its leader remembers what a member has acknowledged.
    let target = if early { Target::Follower(member) } else { Target::Leader(member) };
    let kind = FaultKind::OlderCopy { target, early };
    let (ordinal, lasts) = (faults.len() as u32, millis(&mut rng, 5_000, 15_000));
    faults.push(Fault { ordinal, at, lasts, kind });
}

/// In a fifth of the seeds, adds deposed leaders that do not know it, and that receive old read
/// confirmations again.
fn add_late_reads(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let root = RngPurpose::Faults.rng(swarm.seed).fork(6);
    let chaos = swarm.chaos.as_nanos() as u64;
    let count = if root.fork(0).chance(20) { 3 } else { 0 };
    for number in 1..=count {
        let mut rng = root.fork(number);
        let at = Moment(rng.between(6_000_000_000, chaos - 8_000_000_000));
        let rate = rng.between(RATE_TRUE / 2, RATE_TRUE);
        let kind = FaultKind::StaleLeader { rate, pause: Duration::ZERO, repeats: true };
        let (ordinal, lasts) = (faults.len() as u32, millis(&mut rng, 3_000, 6_000));
        faults.push(Fault { ordinal, at, lasts, kind });
    }
}

/// Adds members that lose their data, in clusters that can get new members.
fn add_losses(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let root = RngPurpose::Faults.rng(swarm.seed).fork(3);
    let second = 1_000_000_000;
    let chaos = swarm.chaos.as_nanos() as u64;
    let mut draw = |number: u64, percent: u64, (from, to): (u64, u64)| {
        let mut rng = root.fork(number);
        let (chance, at) = (rng.chance(percent), Moment(rng.between(from, to)));
        let (target, lasts) = (target(&mut rng, swarm), millis(&mut rng, 50, 3_000));
        let kind = match number {
            0 => FaultKind::ForceNew { target },
            _ => FaultKind::Wipe { target },
        };
        if chance {
            faults.push(Fault { ordinal: faults.len() as u32, at, lasts, kind });
        }
    };
    draw(0, 25, (chaos / 3, chaos - 5 * second));
    // Most of these faults do nothing, because the operator is busy.
    for number in 1..=4 {
        draw(number, 60, (8 * second, chaos - 8 * second));
    }
}

/// Adds pauses of followers, in clusters with membership changes. Otherwise hardly any promotion
/// would happen during a pause.
fn add_pauses(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let root = RngPurpose::Faults.rng(swarm.seed).fork(4);
    let chaos = swarm.chaos.as_nanos() as u64;
    for number in 0..3 {
        let mut rng = root.fork(number);
        let at = Moment(rng.between(8_000_000_000, chaos));
        let target = Target::Follower(rng.below(swarm.members as u64) as usize);
        let kind = FaultKind::Pause { target, asking: false };
        let (ordinal, lasts) = (faults.len() as u32, millis(&mut rng, 1_000, 4_000));
        faults.push(Fault { ordinal, at, lasts, kind });
    }
}

/// Adds faults of client connections. They are added last, so that they change no other fault.
fn add_of_transport(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let root = RngPurpose::Faults.rng(swarm.seed).fork(2);
    let chaos = swarm.chaos.as_nanos() as u64;
    for number in 0..root.fork(0).between(4, 12) {
        let mut rng = root.fork(number + 1);
        let at = Moment(rng.between(4_000_000_000, chaos));
        let target = target(&mut rng, swarm);
        let kind = match rng.below(3) {
            0 => FaultKind::Leave { target },
            _ => FaultKind::Sever { target },
        };
        let (ordinal, lasts) = (faults.len() as u32, millis(&mut rng, 20, 3_000));
        faults.push(Fault { ordinal, at, lasts, kind });
    }
}

fn certain_crash(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let target = target(rng, swarm);
    let kind = FaultKind::Crash { target, power: true, when: When::Writing, again: 0 };
    (kind, millis(rng, 50, 3_000))
}

fn draw(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let mix = &swarm.faults;
    let weights = [
        mix.crash,
        mix.power_cut,
        mix.pause,
        mix.cut,
        mix.disk,
        mix.clock,
        mix.reset,
        mix.recipe,
        mix.members,
        mix.machine,
    ];
    let mut ticket = rng.below(weights.iter().sum());
    let kind = weights.iter().position(|weight| {
        let drawn = ticket < *weight;
        ticket = ticket.saturating_sub(*weight);
        drawn
    });
    match kind.expect("the ticket is below the sum of the weights") {
        0 => crash(rng, swarm),
        1 => (FaultKind::PowerCut, millis(rng, 50, 2_000)),
        2 => pause(rng, swarm),
        3 => cut(rng, swarm),
        4 => disk(rng, swarm),
        5 => drift(rng, swarm),
        6 => reset(rng, swarm),
        7 => recipe(rng, swarm),
        8 => (FaultKind::Members(order(rng, swarm)), Duration::ZERO),
        _ => machine(rng, swarm),
    }
}

fn machine(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let target = target(rng, swarm);
    // After a jump the checkers allow leases and tokens to end at once, so most seeds have none.
    let has_jumps = RngPurpose::Clocks.rng(swarm.seed).fork(2).chance(25);
    let kind = match rng.below(if has_jumps { 17 } else { 15 }) {
        0 => FaultKind::Partition { target, shape: Shape::Bridge(rng.next() as u32) },
        1 => FaultKind::Partition { target, shape: Shape::Ring },
        2 => FaultKind::Partition { target, shape: Shape::Random(rng.next()) },
        3 => FaultKind::Loss { percent: rng.below(40), delay: millis(rng, 1, 150) },
        4 => FaultKind::Firewall { target, firewall: Firewall::draw(rng) },
        5 => FaultKind::SlowDisk { target, factor: rng.between(100, 300) as u32 },
        6 => FaultKind::FullDisk { target },
        7 => FaultKind::OlderCopy { target, early: false },
        8 | 9 => FaultKind::Wipe { target },
        10 => FaultKind::Partition { target, shape: Shape::Split(rng.next() as u32) },
        // `schedule` also adds bad disks, stops and resets, but none while the cluster is being founded.
        11 | 12 if swarm.has_bad_disks() => {
            FaultKind::BadDisk { target, what: BadDisk::draw(swarm.seed, rng) }
        }
        11..=13 => FaultKind::Leave { target },
        14 => FaultKind::Sever { target },
        _ => FaultKind::Jump { target },
    };
    let longest = [300, 3_000, 3_000, 9_000][rng.below(4) as usize];
    (kind, millis(rng, 10, longest))
}

fn target(rng: &mut Rng, swarm: &SeedConfig) -> Target {
    let member = rng.below(swarm.members as u64) as usize;
    match rng.below(5) {
        0 | 1 => Target::Leader(member),
        2 => Target::Follower(member),
        _ => Target::Member(member),
    }
}

fn millis(rng: &mut Rng, low: u64, high: u64) -> Duration {
    Duration::from_millis(rng.between(low, high))
}

fn pause(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let (target, lasts) = (target(rng, swarm), pause_length(rng));
    (FaultKind::Pause { target, asking: rng.chance(50) }, lasts)
}

fn pause_length(rng: &mut Rng) -> Duration {
    match rng.below(3) {
        0 => millis(rng, 10, 200),
        1 => millis(rng, 200, 3_000),
        _ => millis(rng, 3_000, 12_000),
    }
}

fn crash(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let when = match rng.below(10) {
        0 => When::Receiving,
        1 | 2 => When::Now,
        _ => When::Writing,
    };
    let again = if rng.chance(15) { rng.between(1, 3) as u8 } else { 0 };
    let kind = FaultKind::Crash { target: target(rng, swarm), power: rng.chance(80), when, again };
    (kind, millis(rng, 20, 6_000))
}

fn cut(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let lasts = millis(rng, 100, 7_000);
    let target = target(rng, swarm);
    let direction = [Direction::Both, Direction::In, Direction::Out][rng.below(3) as usize];
    let kind = match rng.below(6) {
        0..=2 => FaultKind::Partition { target, shape: Shape::Isolate(direction) },
        3 | 4 => {
            let side = rng.between(1, (1 << swarm.members) - 2) as u32;
            FaultKind::Partition { target, shape: Shape::Split(side) }
        }
        _ => FaultKind::Flap { target },
    };
    (kind, lasts)
}

fn disk(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let target = target(rng, swarm);
    if rng.chance(25) {
        return (FaultKind::FullDisk { target }, millis(rng, 500, 5_000));
    }
    (FaultKind::SlowDisk { target, factor: rng.between(5, 100) as u32 }, millis(rng, 500, 5_000))
}

fn drift(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let rate = rng.between(RATE_TRUE * 2 / 3, RATE_FASTEST);
    (FaultKind::Drift { target: target(rng, swarm), rate }, millis(rng, 1_000, 15_000))
}

fn reset(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    if rng.chance(40) {
        let copy = rng.below(swarm.members as u64) as usize;
        return (FaultKind::Stranger { target: target(rng, swarm), copy }, Duration::ZERO);
    }
    let a = rng.below(swarm.members as u64) as usize;
    let b = (a + 1 + rng.below(swarm.members as u64 - 1) as usize) % swarm.members;
    (FaultKind::Reset { a, b }, Duration::ZERO)
}

fn order(rng: &mut Rng, swarm: &SeedConfig) -> MemberOrder {
    match rng.below(10) {
        0..=3 => MemberOrder::Replace(target(rng, swarm)),
        4 | 5 => MemberOrder::Remove(target(rng, swarm)),
        6 => MemberOrder::Move(target(rng, swarm)),
        7 => MemberOrder::Return,
        _ => MemberOrder::Grow,
    }
}

fn recipe(rng: &mut Rng, swarm: &SeedConfig) -> (FaultKind, Duration) {
    let member = rng.below(swarm.members as u64) as usize;
    if rng.chance(40) {
        let pause = if rng.chance(50) { millis(rng, 100, 4_000) } else { Duration::ZERO };
        let rate = rng.between(RATE_TRUE / 2, RATE_TRUE);
        let kind = FaultKind::StaleLeader { rate, pause, repeats: false };
        return (kind, millis(rng, 2_000, 8_000));
    }
    if rng.chance(40) {
        return (FaultKind::Storm, millis(rng, 2_000, 5_000));
    }
    let then = match rng.below(10) {
        0..=3 => Then::Crash,
        4..=6 => Then::Stall,
        _ => Then::Nothing,
    };
    let both = swarm.members > 4 && rng.chance(50);
    let kind = FaultKind::LeftBehind { target: Target::Follower(member), both, then };
    (kind, millis(rng, 4_000, 10_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_deterministic_and_begins_with_power_cuts() {
        for seed in 0..50 {
            let faults = schedule(&SeedConfig::draw(seed));
            assert_eq!(faults, schedule(&SeedConfig::draw(seed)));
            assert!(faults.len() >= 5, "seed {seed} has {} faults", faults.len());
            for fault in &faults[..2] {
                assert!(matches!(fault.kind, FaultKind::Crash { power: true, .. }), "{fault}");
            }
        }
    }

    #[test]
    fn masks_round_trip_through_text_and_malformed_masks_are_refused() {
        for text in ["", "3", "0-2", "0-2,5,7-8"] {
            assert_eq!(Mask::parse(text).expect("it is well formed").to_string(), text);
        }
        assert!(Mask::parse("3,x").is_err() && Mask::parse("5-2").is_err());
        assert_eq!(Mask::parse("7-4294967295"), Mask::parse("7-10000"));
    }
}
