//! Draws the faults of bad disks, in the seeds that have them. `faults/bad_disk.rs` carries them out.
//!
//! Worked example: a seed draws the weight 0 for cut files and 3 for flipped bits. Some of its ten
//! faults flip a bit, and none cuts a file.

use std::time::Duration;

use holdfast_core::support::rng::Rng;

use super::{Direction, Fault, FaultKind, Shape, Target, When, millis, target};
use crate::config::{RngPurpose, SeedConfig};
use crate::hardware::clock::Moment;
pub use crate::hardware::disk::damage::Damage;
pub use crate::hardware::disk::failure::Failure;

const SECOND: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadDisk {
    /// Files of one member are damaged.
    Damage {
        damage: Damage,
        files: Files,
        /// Whether the member crashes at that moment, so that its next start finds the damage.
        stops: bool,
    },
    /// The disk of one member fails for the duration of the fault.
    Failure(Failure),
    /// Value files of all members are damaged at once. Each record keeps one good copy.
    EveryMember(Damage),
    /// Any files of all members are damaged at once, and perhaps no good copy remains.
    Ruin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// Values, key index or manifest.
    State,
    Log,
    /// The segment with the newest entries.
    EndOfLog,
    /// Both segments and files of the state.
    LogAndState,
    Superblock,
    Witness,
}

impl BadDisk {
    /// Draws one fault of a seed. Each seed weights the kinds of faults differently.
    pub fn draw(seed: u64, rng: &mut Rng) -> BadDisk {
        let kinds = weighted_kinds(&mut RngPurpose::BadDisks.rng(seed).fork(1).fork(0));
        match kinds[rng.below(kinds.len() as u64) as usize] {
            BadDisk::Damage { damage, .. } => draw_damage(damage, rng),
            what => what,
        }
    }

    /// The fault's label in the table of counts.
    pub fn name(self) -> String {
        match self {
            BadDisk::Damage { damage, .. } => format!("{damage:?}"),
            BadDisk::Failure(failure) => format!("{failure:?}"),
            BadDisk::EveryMember(_) => "EveryMember".into(),
            BadDisk::Ruin => "Ruin".into(),
        }
    }
}

/// Adds the disk faults. They end early enough for all repairs to finish before the cluster must be
/// available.
pub(super) fn add(faults: &mut Vec<Fault>, swarm: &SeedConfig) {
    let root = RngPurpose::BadDisks.rng(swarm.seed).fork(1);
    let chaos = swarm.chaos.as_nanos() as u64;
    if !swarm.has_bad_disks() || chaos < 30 * SECOND {
        return;
    }
    let mut push = |at: u64, lasts, kind| {
        faults.push(Fault { ordinal: faults.len() as u32, at: Moment(at), lasts, kind });
    };
    for number in 1..=12 {
        let mut rng = root.fork(number);
        let (at, target) = (rng.between(6 * SECOND, chaos - 14 * SECOND), target(&mut rng, swarm));
        let what = BadDisk::draw(swarm.seed, &mut rng);
        let longest =
            if what == BadDisk::Failure(Failure::AllWritesOfState) { 10_000 } else { 3_000 };
        push(at, millis(&mut rng, 20, longest), FaultKind::BadDisk { target, what });
    }
    let mut rng = root.fork(20);
    if swarm.members == 3 && rng.chance(30) {
        // One follower lags, the other loses the end of its log, and then the leader crashes. The
        // first follower must not get the vote of the second.
        let (at, lags) = (rng.between(5 * SECOND, chaos / 2), rng.below(3) as usize);
        let kind = FaultKind::Partition {
            target: Target::Follower(lags),
            shape: Shape::Isolate(Direction::Both),
        };
        push(at, Duration::from_millis(600), kind);
        let damage = [Damage::Deleted, Damage::GarbageFile][rng.below(2) as usize];
        let what = BadDisk::Damage { damage, files: Files::EndOfLog, stops: true };
        let target = Target::Follower((lags + 2) % 3);
        push(at + SECOND / 2, Duration::from_millis(20), FaultKind::BadDisk { target, what });
        let (target, when) = (Target::Leader(0), When::Now);
        let kind = FaultKind::Crash { target, power: true, when, again: 0 };
        push(at + SECOND * 51 / 100, millis(&mut rng, 3_000, 6_000), kind);
    }
    if rng.chance(if swarm.members < 3 { 50 } else { 10 }) {
        let kind = FaultKind::BadDisk { target: Target::Member(0), what: BadDisk::Ruin };
        push(chaos - rng.between(5, 12) * SECOND, Duration::from_millis(200), kind);
    }
}

/// Each kind of fault, as many times as its weight in this seed.
fn weighted_kinds(rng: &mut Rng) -> Vec<BadDisk> {
    let damage = |damage| BadDisk::Damage { damage, files: Files::State, stops: false };
    let failures = [
        Failure::Write,
        Failure::Flush,
        Failure::AllWrites,
        Failure::AllFlushes,
        Failure::AllWritesOfState,
        Failure::FakedFlush,
        Failure::GarbledWrite,
    ];
    let everywhere = [Damage::Bit, Damage::Unreadable].map(BadDisk::EveryMember);
    let all = Damage::ALL.map(damage).into_iter().chain(failures.map(BadDisk::Failure));
    let weighted = |kind| std::iter::repeat_n(kind, [0, 1, 1, 3][rng.below(4) as usize]);
    all.chain(everywhere).flat_map(weighted).chain([damage(Damage::Bit)]).collect()
}

fn draw_damage(damage: Damage, rng: &mut Rng) -> BadDisk {
    let files = match rng.below(12) {
        0..=4 => Files::State,
        5 | 6 => Files::Log,
        7 | 8 => Files::EndOfLog,
        9 => Files::LogAndState,
        10 => Files::Superblock,
        _ => Files::Witness,
    };
    BadDisk::Damage { damage, files, stops: rng.chance(50) }
}
