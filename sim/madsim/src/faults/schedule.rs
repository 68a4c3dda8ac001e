//! The faults of a seed: kind, time, target and duration of each.
//!
//! Each seed gives the kinds of faults different weights. Many weights are 0, because faults can
//! hide each other's effects.
//!
//! Law: each fault has its own random generator. So a mask can leave out any fault without changing
//! the others.

use std::fmt;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_sim::config::{RATE_FASTEST, RngPurpose, SeedConfig};
use holdfast_sim::faults::schedule::{BadDisk, Direction, Target, When};
use holdfast_sim::hardware::clock::{Moment, RATE_TRUE};

use crate::network::Firewall;

pub(crate) const RATE_SLOWEST: u64 = RATE_TRUE / 2;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub ordinal: u32,
    pub at: Moment,
    pub lasts: Duration,
    /// The host that the fault hits, or around which it happens.
    pub target: Target,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The process ends. With `power`, the machine loses power, and does so again during each of
    /// its next `again` starts.
    Crash {
        power: bool,
        when: When,
        again: u8,
    },
    /// All machines lose their power.
    PowerCut,
    /// The process is told to stop.
    Stop,
    /// The process stands still, and its clock continues.
    Pause,
    /// Links between the members are cut.
    Partition(Shape),
    /// The host is cut off again and again, for about an election timeout each.
    Flap,
    /// All links lose this percentage of their packets, and are slow.
    Loss {
        percent: u64,
        delay: Duration,
    },
    /// The connections of the host with its peers, or with its clients, are reset.
    Reset {
        of_clients: bool,
    },
    /// The connections of the host with its peers are reset, and can be dialled in one direction only.
    Firewall(Firewall),
    /// The clock changes its rate.
    Drift {
        rate: u64,
    },
    /// The monotonic clock jumps ahead, as that of a virtual machine may when it is moved.
    Jump,
    /// Disk operations take longer by this factor.
    SlowDisk {
        factor: u32,
    },
    FullDisk,
    /// The disk damages data, or fails.
    BadDisk(BadDisk),
    /// The disk becomes an older copy of itself.
    OlderCopy,
    /// The disk is lost, and the member is replaced.
    LostDisk,
    /// All other members are lost, and this one starts with `--force-new-cluster`.
    ForceNew,
    /// The operator adds a member.
    Grow {
        is_learner: bool,
    },
    /// The operator removes the member.
    Shrink,
}

impl Kind {
    /// The label of such faults in the HTML report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Crash { .. } => "crash",
            Kind::PowerCut => "power cut",
            Kind::Stop => "orderly stop",
            Kind::Pause => "pause",
            Kind::Partition(_) => "partition",
            Kind::Flap => "flapping link",
            Kind::Loss { .. } => "packet loss",
            Kind::Reset { .. } => "connection reset",
            Kind::Firewall(_) => "firewall",
            Kind::Drift { .. } => "clock drift",
            Kind::Jump => "clock jump",
            Kind::SlowDisk { .. } => "slow disk",
            Kind::FullDisk => "full disk",
            Kind::BadDisk(_) => "bad disk",
            Kind::OlderCopy => "older copy of a disk",
            Kind::LostDisk => "lost disk",
            Kind::ForceNew => "forced new cluster",
            Kind::Grow { .. } => "member added",
            Kind::Shrink => "member removed",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The target's links, in these directions.
    Isolate(Direction),
    /// The links between the hosts in this bit set and the other hosts.
    Split(u32),
    /// Like `Split`, but the target reaches both sides.
    Bridge(u32),
    /// All links except those between neighbours, so that each member sees a different majority.
    Ring,
    /// Each link in this bit set, one way only.
    Random(u64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fault { ordinal, at, lasts, target, kind } = self;
        write!(f, "#{ordinal} {at} {kind:?} at {target:?} for {lasts:?}")
    }
}

type Draw = fn(&mut Rng, u64) -> Kind;

/// Each kind of fault with its base weight, which `schedule` multiplies by 0, 1 or 2.
fn kinds(config: &SeedConfig) -> [(u64, Draw); 18] {
    let (bad, clocks) = (u64::from(config.has_bad_disks()), config.faults.clock);
    let spares = u64::from(config.spares > 0);
    let jumps = u64::from(RngPurpose::Clocks.rng(config.seed).fork(2).chance(30));
    [
        (3, |rng, _| {
            let when =
                [When::Now, When::Writing, When::Writing, When::Receiving][rng.below(4) as usize];
            Kind::Crash { power: rng.chance(60), when, again: rng.below(5).saturating_sub(2) as u8 }
        }),
        (1, |_, _| Kind::PowerCut),
        (2, |_, _| Kind::Stop),
        (2, |_, _| Kind::Pause),
        (5, |rng, _| Kind::Partition(shape(rng))),
        (1, |_, _| Kind::Flap),
        (1, |rng, _| Kind::Loss {
            percent: rng.below(40),
            delay: Duration::from_millis(rng.between(1, 150)),
        }),
        (2, |rng, _| match rng.chance(40) {
            false if rng.chance(60) => Kind::Firewall(Firewall::draw(rng)),
            of_clients => Kind::Reset { of_clients },
        }),
        (clocks, |rng, _| Kind::Drift { rate: rng.between(RATE_SLOWEST, RATE_FASTEST) }),
        (2 * jumps, |_, _| Kind::Jump),
        (1, |rng, _| Kind::SlowDisk { factor: rng.between(5, 300) as u32 }),
        (1, |_, _| Kind::FullDisk),
        (10 * bad, |rng, seed| Kind::BadDisk(BadDisk::draw(seed, rng))),
        (1, |_, _| Kind::OlderCopy),
        (2, |_, _| Kind::LostDisk),
        (spares, |rng, _| if rng.chance(40) { Kind::ForceNew } else { Kind::Shrink }),
        (3 * spares, |rng, _| Kind::Grow { is_learner: rng.chance(70) }),
        (2 * spares, |_, _| Kind::Shrink),
    ]
}

fn shape(rng: &mut Rng) -> Shape {
    match rng.below(8) {
        0 | 1 => Shape::Isolate(Direction::Both),
        2 => Shape::Isolate(Direction::In),
        3 => Shape::Isolate(Direction::Out),
        4 => Shape::Split(rng.next() as u32),
        5 => Shape::Bridge(rng.next() as u32),
        6 => Shape::Ring,
        _ => Shape::Random(rng.next()),
    }
}

/// All faults of a seed. They begin while the cluster is still being founded.
pub(crate) fn schedule(config: &SeedConfig) -> Vec<Fault> {
    let root = RngPurpose::Faults.rng(config.seed).fork(2);
    let mut weights = root.fork(u64::MAX);
    let weighted = |(most, draw): (u64, Draw)| {
        std::iter::repeat_n(draw, (most * [0, 1, 1, 2][weights.below(4) as usize]) as usize)
    };
    let kinds: Vec<Draw> = kinds(config).into_iter().flat_map(weighted).collect();
    let (every, mut at) = (config.faults.every.as_millis() as u64 * 2 / 3, Moment(0));
    let faults = (0..).map(|ordinal| {
        let mut rng = root.fork(u64::from(ordinal));
        at = at.after(Duration::from_millis(rng.between(every / 8, every * 15 / 8)));
        let host = rng.below(config.work.places as u64) as usize;
        let target =
            [Target::Member, Target::Leader, Target::Follower][rng.below(3) as usize](host);
        let longest = [300, 3_000, 3_000, 9_000][rng.below(4) as usize];
        let lasts = Duration::from_millis(rng.between(10, longest));
        let kind = match kinds.get(rng.below(kinds.len().max(1) as u64) as usize) {
            // Every sixth fault cuts the power mid-write: each seed must lose unsynced writes.
            Some(draw) if ordinal % 6 != 2 => draw(&mut rng, config.seed),
            _ => Kind::Crash { power: true, when: When::Writing, again: 0 },
        };
        Fault { ordinal, at, lasts, target, kind }
    });
    faults.take_while(|fault| fault.at < Moment(0).after(config.chaos)).collect()
}
