//! The schedule of faults of a seed: kind, time, target and duration of each fault.
//!
//! The schedule is drawn before the run, and depends only on the seed. Each fault has its own
//! number and random generator. So a [`Mask`] can leave out any fault without changing the others,
//! which makes it possible to shrink a failure to the faults that it needs.
//!
//! `faults.rs` carries out the faults.
//!
//! Laws:
//!  1. `schedule(swarm)[n]` depends only on the seed's configuration `swarm` and on `n`.
//!  2. The first two faults are power failures during a write. A later fault can cancel them, so
//!     the last one is [`FaultKind::FinalPowerCut`]. So every seed loses an unsynced write.
//!
//! Worked example: fault 4 cuts off the leader for 3.2 s. A mask of faults 0 to 3 does not change
//! it.

use std::fmt;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
pub use holdfast_sim_common::shrink::Mask;

use crate::config::{RATE_FASTEST, RngPurpose, SeedConfig};
use crate::hardware::clock::{Moment, RATE_TRUE};
pub use bad_disks::{BadDisk, Damage, Failure, Files};

mod bad_disks;

/// The member that a fault hits. Roles are looked up when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Member(usize),
    /// The leader with the highest term. If there is no leader, the member with this index.
    Leader(usize),
    /// The member with this index, or another one if that member leads.
    Follower(usize),
}

/// The directions in which a member is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Both,
    /// The member receives nothing, but can send.
    In,
    /// The member can receive, but nothing that it sends arrives.
    Out,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Now,
    Writing,
    Receiving,
}

/// A membership change for the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberOrder {
    /// Adds a new member, and removes this one.
    Replace(Target),
    Remove(Target),
    /// Changes the peer URLs of this member.
    Move(Target),
    /// Adds a new voter.
    Grow,
    /// Tries to add a removed member again, which must fail.
    Return,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A member crashes, and restarts after the duration of the fault.
    Crash {
        target: Target,
        /// Whether the machine loses its power. Otherwise only the process ends.
        power: bool,
        when: When,
        /// The number of restarts during which the power fails again.
        again: u8,
    },
    /// All members lose their power.
    PowerCut,
    /// The next member that writes loses its power during the write. This happens only if, after
    /// all other faults, no crash has interrupted or lost a write.
    FinalPowerCut,
    /// A member's process is paused, but its clock continues.
    Pause {
        target: Target,
        /// Whether the pause begins right after the member has asked the others to confirm a read.
        /// The member later receives their answers together with new requests from clients.
        asking: bool,
    },
    /// A member is cut off from the others.
    Isolate {
        target: Target,
        direction: Direction,
    },
    /// A partition separates the members in the bit set from all others.
    Split {
        /// The bit set of the members on one side.
        side: u32,
    },
    /// A member is cut off repeatedly, at intervals of about an election timeout.
    Flap {
        target: Target,
    },
    SlowDisk {
        target: Target,
        /// The factor by which operations take longer.
        factor: u32,
    },
    FullDisk {
        target: Target,
    },
    /// The links between a member and the others have little bandwidth.
    SlowLinks {
        target: Target,
        bytes_per_ms: u64,
    },
    Drift {
        target: Target,
        rate: u64,
    },
    /// The operator changes the membership. This is not a fault, but it disturbs the cluster.
    Members(MemberOrder),
    /// A member loses its disk, and restarts under its old id with an empty one. This happens to
    /// one member at a time. The others must know its birth (the random id of its data directory),
    /// or they would mistake it for a new member.
    Wipe {
        target: Target,
    },
    /// All members except one are lost for ever, and the operator forces a new cluster with the
    /// last one. This member has all entries that any member has applied, so no data may be missing
    /// afterwards.
    ForceNew {
        /// The member that remains, if it has all applied entries.
        target: Target,
    },
    Reset {
        a: usize,
        b: usize,
    },
    /// A copy of a member, with the id of another cluster, connects to a member.
    Stranger {
        /// The member that it connects to.
        target: Target,
        /// The member that was copied.
        copy: usize,
    },
    /// Over HTTP/2 only: the connections of a member's clients break.
    Sever {
        target: Target,
    },
    /// Over HTTP/2 only: a member is told to stop. It hands over the leadership, ends its streams
    /// and connections, and restarts after the duration of the fault.
    Leave {
        target: Target,
    },
    /// A fixed combination: the leader is cut off from the members, but not from its clients. Its
    /// clock slows down, and it pauses. If it confirmed reads alone, clients would read old data.
    StaleLeader {
        /// The rate of its clock.
        rate: u64,
        /// The duration of the pause at the beginning.
        pause: Duration,
        /// Whether the messages of the last confirmed read reach the leader again, late.
        repeats: bool,
    },
    /// A member's disk becomes an older copy of itself. At first the member is cut off, so that its
    /// log has entries that no other member has. Then its disk is copied, and the member continues.
    /// After the duration of the fault, it restarts with the copy.
    OlderCopy {
        target: Target,
        /// Whether the member returns before the others have committed entries without it. Another
        /// follower was cut off, and lacks entries that the returning member had acknowledged. The
        /// leader crashes as soon as it has told the returning member of these entries.
        early: bool,
    },
    /// A fixed combination: the leader is cut off. While the others elect a new one, they briefly
    /// lose their power, one after the other. A member that has not saved its vote would vote
    /// twice.
    Storm,
    /// A fixed combination: a follower is away for so long that it needs a snapshot, and may crash
    /// while it receives one.
    LeftBehind {
        target: Target,
        /// Whether another follower is away for the same time.
        both: bool,
        /// What happens to the follower after its return.
        then: Then,
    },
    /// A disk damages durable data, or fails.
    BadDisk {
        /// The member, unless the fault hits all members.
        target: Target,
        what: BadDisk,
    },
}

impl FaultKind {
    /// The label of such faults in the HTML report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            FaultKind::Crash { .. } => "crash",
            FaultKind::PowerCut | FaultKind::FinalPowerCut => "power cut",
            FaultKind::Pause { .. } => "pause",
            FaultKind::Isolate { .. } | FaultKind::Split { .. } => "partition",
            FaultKind::Flap { .. } => "flapping link",
            FaultKind::SlowDisk { .. } => "slow disk",
            FaultKind::FullDisk { .. } => "full disk",
            FaultKind::SlowLinks { .. } => "slow links",
            FaultKind::Drift { .. } => "clock drift",
            FaultKind::Members(_) => "membership change",
            FaultKind::Wipe { .. } => "lost disk",
            FaultKind::ForceNew { .. } => "forced new cluster",
            FaultKind::Reset { .. } | FaultKind::Sever { .. } => "connection reset",
            FaultKind::Stranger { .. } => "foreign member",
            FaultKind::Leave { .. } => "orderly stop",
            FaultKind::StaleLeader { .. } => "stale leader",
            FaultKind::OlderCopy { .. } => "older copy of a disk",
            FaultKind::Storm => "crashes in an election",
            FaultKind::LeftBehind { .. } => "lagging follower",
            FaultKind::BadDisk { .. } => "bad disk",
        }
    }
}

/// What happens to a follower that needs a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// It receives the snapshot.
    Nothing,
    /// It loses its power while it receives the snapshot.
    Crash,
    /// It is cut off again while it installs the snapshot, and its disk is so slow that this takes
    /// longer than an election timeout.
    Stall,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub ordinal: u32,
    pub at: Moment,
    pub lasts: Duration,
    pub kind: FaultKind,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{} {} {:?} for {:?}", self.ordinal, self.at, self.kind, self.lasts)
    }
}

pub fn schedule(swarm: &SeedConfig) -> Vec<Fault> {
    let root = RngPurpose::Faults.rng(swarm.seed).fork(1);
    let quiet = Duration::from_secs(4);
    let mut at = Moment(0).after(quiet);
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
        _ => (FaultKind::Members(order(rng, swarm)), Duration::ZERO),
    }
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
        0..=2 => FaultKind::Isolate { target, direction },
        3 | 4 => FaultKind::Split { side: rng.between(1, (1 << swarm.members) - 2) as u32 },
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
