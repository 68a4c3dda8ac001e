//! The list of faults, for both worlds. `schedule.rs` draws them.
//!
//! `faults.rs` carries them out in the events world, and `sim/madsim/src/faults.rs` in the madsim world.

use std::fmt;
use std::time::Duration;

use holdfast_core::support::rng::Rng;

use super::schedule::BadDisk;
use crate::hardware::clock::Moment;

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

/// The links that a partition cuts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// The target's links, in these directions.
    Isolate(Direction),
    /// The links between the members in this bit set and the others.
    Split(u32),
    /// Like `Split`, but the target reaches both sides.
    Bridge(u32),
    /// All links except those between neighbours, so that each member sees a different majority.
    Ring,
    /// Each link in this bit set, one way only.
    Random(u64),
}

impl Shape {
    /// The links among `places` machines, as sender and receiver. A ring has the machines in `used`.
    pub fn links(self, target: usize, places: usize, used: &[usize]) -> Vec<(usize, usize)> {
        let follows = |a, b| used.iter().cycle().skip_while(|n| **n != a).nth(1) == Some(&b);
        let is_cut = |&(from, to): &(usize, usize)| match self {
            Shape::Isolate(direction) => {
                from == target && direction != Direction::In
                    || to == target && direction != Direction::Out
            }
            Shape::Bridge(_) if [from, to].contains(&target) => false,
            Shape::Split(side) | Shape::Bridge(side) => (side >> from ^ side >> to) & 1 == 1,
            Shape::Ring if !used.contains(&from) || !used.contains(&to) => false,
            Shape::Ring => !follows(from, to) && !follows(to, from),
            Shape::Random(links) => links >> ((from * places + to) % 64) & 1 == 1,
        };
        let all = (0..places).flat_map(|from| (0..places).map(move |to| (from, to)));
        all.filter(|(from, to)| from != to).filter(is_cut).collect()
    }
}

/// The firewall of one machine. It stops only dials between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Firewall {
    /// Whether it blocks connections to its machine. Otherwise it blocks those from its machine.
    pub is_inbound: bool,
    /// Whether a stopped dial gets no answer. Otherwise the dial is refused.
    pub is_silent: bool,
}

impl Firewall {
    pub fn draw(rng: &mut Rng) -> Firewall {
        Firewall { is_inbound: rng.chance(60), is_silent: rng.chance(50) }
    }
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
    /// Links between the members are cut.
    Partition {
        target: Target,
        shape: Shape,
    },
    /// All links lose this percentage of their packets, and are slow.
    Loss {
        percent: u64,
        delay: Duration,
    },
    /// The connections of a member with its peers are reset, and can be dialled in one direction only.
    Firewall {
        target: Target,
        firewall: Firewall,
    },
    /// A monotonic clock jumps ahead, as that of a virtual machine may when it is moved.
    Jump {
        target: Target,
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
    /// The member that the fault hits, or around which it happens.
    pub fn target(self) -> Target {
        use FaultKind::*;
        match self {
            Crash { target, .. }
            | Pause { target, .. }
            | Partition { target, .. }
            | Firewall { target, .. }
            | Jump { target }
            | Flap { target }
            | SlowDisk { target, .. }
            | FullDisk { target }
            | SlowLinks { target, .. }
            | Drift { target, .. }
            | Members(
                MemberOrder::Replace(target)
                | MemberOrder::Remove(target)
                | MemberOrder::Move(target),
            )
            | Wipe { target }
            | ForceNew { target }
            | Stranger { target, .. }
            | Sever { target }
            | Leave { target }
            | OlderCopy { target, .. }
            | LeftBehind { target, .. }
            | BadDisk { target, .. } => target,
            Reset { a, .. } => Target::Member(a),
            PowerCut | FinalPowerCut | Loss { .. } | Members(_) | StaleLeader { .. } | Storm => {
                Target::Leader(0)
            }
        }
    }

    /// The label of such faults in the HTML report.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Crash { .. } => "crash",
            FaultKind::PowerCut | FaultKind::FinalPowerCut => "power cut",
            FaultKind::Pause { .. } => "pause",
            FaultKind::Partition { .. } => "partition",
            FaultKind::Loss { .. } => "packet loss",
            FaultKind::Firewall { .. } => "firewall",
            FaultKind::Jump { .. } => "clock jump",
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
