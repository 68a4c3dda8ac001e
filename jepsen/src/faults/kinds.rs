//! The kinds of faults, of workloads and of log locations, with their names on the command line.

use std::collections::BTreeSet;

use clap::ValueEnum;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[non_exhaustive]
pub enum Fault {
    /// One member gets SIGKILL.
    Kill,
    /// The largest minority gets SIGKILL.
    KillMinority,
    /// All members get SIGKILL.
    KillAll,
    /// One member gets SIGSTOP.
    Pause,
    /// No member reaches a majority.
    PartitionMajority,
    /// A minority is cut off.
    PartitionMinority,
    /// Two halves are connected only through one member.
    PartitionBridge,
    /// One member can only send, or only receive.
    PartitionOneWay,
    /// The traffic of some members is late.
    Delay,
    /// The connections of some members stall and break.
    Loss,
    /// Wall clocks jump forwards and backwards.
    ClockJump,
    /// The syncs of some members are slow.
    SlowDisk,
    /// The writes of one member fail with ENOSPC.
    FullDisk,
    /// One file gets a flipped bit or a zeroed sector, or is cut.
    DamagedFile,
    /// One file is removed.
    LostFile,
    /// One member loses its data directory.
    LostDisk,
    /// A follower starts from an older copy of its data directory.
    OlderCopy,
    /// A member is removed, and a new one is added.
    Membership,
    /// Old revisions are compacted.
    Compaction,
    /// All members are restored from a snapshot.
    Restore,
    /// The members change from the earlier program to the present one, and back.
    Upgrade,
    /// The folder `member` of a running process is swapped for a copy.
    SwappedFolder,
    /// The folder `member` of a running process is moved away, and later back.
    MovedFolder,
    /// A member starts before its volume is mounted.
    LateMount,
    /// A follower starts from a copy that was made file by file while it wrote.
    RunningCopy,
    /// A backup of a follower is unpacked over its newer files.
    UnpackedBackup,
    /// One member loses its power, and a part of the sectors that it has not flushed.
    PowerCut,
    /// All members lose their power at the same moment.
    PowerCutAll,
}

/// The faults of `--kills`, in the order of their injection. Each comes in every n-th episode.
/// The second kill may take the majority.
pub(super) const KILL_CYCLE: [(Fault, u32); 5] = [
    (Fault::Compaction, 25),
    (Fault::Pause, 8),
    (Fault::KillAll, 10),
    (Fault::Kill, 1),
    (Fault::Kill, 3),
];

impl Fault {
    /// Whether the fault removes data or a member. At most one such fault is active at a time.
    pub(super) fn takes_data(self) -> bool {
        use Fault::*;
        matches!(self, DamagedFile | LostFile | LostDisk | Membership | Restore)
            || self.rolls_back()
            || self.misplaces_folder()
    }

    fn rolls_back(self) -> bool {
        matches!(self, Fault::OlderCopy | Fault::RunningCopy | Fault::UnpackedBackup)
    }

    /// Whether the fault needs the whole log in the folder `member`. Earlier releases refuse links,
    /// the faults of folders move or hide only that folder, and a power cut hits only one volume.
    pub(super) fn needs_plain_placement(self) -> bool {
        self == Fault::Upgrade || self.misplaces_folder() || self.cuts_power()
    }

    pub(super) fn cuts_power(self) -> bool {
        matches!(self, Fault::PowerCut | Fault::PowerCutAll)
    }

    fn misplaces_folder(self) -> bool {
        matches!(self, Fault::SwappedFolder | Fault::MovedFolder | Fault::LateMount)
    }

    /// Whether the fault causes no change of the leader.
    pub(super) fn is_calm(self) -> bool {
        matches!(self, Fault::ClockJump | Fault::Compaction)
    }

    /// Whether Holdfast must survive both faults at once, according to `docs/TROUBLESHOOTING.md`.
    pub(super) fn goes_with(self, other: Fault) -> bool {
        let allows = |one: Fault, other: Fault| match one {
            Fault::Restore => other == Fault::ClockJump,
            // A rolled-back member is safe only if the leader contacts it before it votes.
            _ if one.rolls_back() => other.is_calm(),
            // A member that is stopped for the upgrade needs log space for the handover.
            Fault::Upgrade => other != Fault::FullDisk,
            // Starting a member needs disk space.
            Fault::LateMount => other != Fault::FullDisk && !other.takes_data(),
            _ => !(one.takes_data() && other.takes_data()),
        };
        self != other && allows(self, other) && allows(other, self)
    }

    /// Whether a round with this fault may also have the other one.
    pub(super) fn allows_in_round(self, other: Fault) -> bool {
        match self {
            // The last release does not survive all copies and moved folders. A restore begins
            // a new history, which the check of the archive does not follow.
            Fault::Upgrade => {
                !(other.rolls_back() || other.misplaces_folder() || other == Fault::Restore)
            }
            // Each data directory is a mount, which cannot be moved or removed.
            _ if self.cuts_power() => !other.takes_data(),
            _ => true,
        }
    }

    /// Whether etcd is known to stop, or to lose data, after this fault.
    pub(super) fn defeats_etcd(self) -> bool {
        matches!(self, Fault::FullDisk | Fault::DamagedFile | Fault::LostFile)
            || self.rolls_back()
            || self.misplaces_folder()
    }
}

/// What a group of clients does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[non_exhaustive]
pub enum Workload {
    /// Reads, puts, deletes and swaps of single keys.
    Registers,
    /// Transactions that read lists and append to them.
    Lists,
    /// Elements are added to sets, and the sets are read.
    Sets,
    /// Watches that resume on other members.
    Watches,
    /// Leases with keys that are renewed, revoked or left to expire.
    Leases,
    /// A lock that guards a counter, with a fencing token.
    Locks,
    /// Serializable reads, and reads of earlier revisions.
    Serializable,
    /// Caches that list in pages and then watch, as Kubernetes does.
    Kubernetes,
    /// A heavy load of puts, deletes and swaps, whose keys stay until the end.
    Ledger,
}

/// Where a member's log is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[non_exhaustive]
pub enum Placement {
    /// In `member/wal`.
    Plain,
    /// In a --wal-dir inside the data directory.
    WalDirInside,
    /// In a --wal-dir beside the data directory.
    WalDirOutside,
    /// `member/wal` is moved at the first restart, and an absolute link takes its place.
    AbsoluteLink,
    /// Like the absolute link, but the link is relative.
    RelativeLink,
}

/// The name of a value on the command line.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}

/// The names of values, as the command line takes them.
pub(super) fn names(values: &[impl ValueEnum]) -> String {
    Vec::from_iter(values.iter().map(name)).join(",")
}

/// The values of a flag in their usual order, or all values if the flag was not given.
pub(crate) fn given_or_all<T: ValueEnum + Ord>(given: &[T]) -> Vec<T> {
    let values = if given.is_empty() { T::value_variants() } else { given };
    BTreeSet::from_iter(values.iter().cloned()).into_iter().collect()
}
