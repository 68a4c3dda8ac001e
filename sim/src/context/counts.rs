//! Counts what has happened in a run, so that tests can require that enough has happened.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::races::Races;

/// A run must answer at least this many requests.
pub const OPERATIONS_MIN: u64 = 200;

/// Declares [`Counts`] with these plain numbers, so that a sum cannot leave one out.
macro_rules! counts {
    ($($(#[$doc:meta])* $number:ident,)*) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct Counts {
            $($(#[$doc])* pub $number: u64,)*
            pub simulated: Duration,
            /// For each kind of disk fault: how often it was injected, and how often it had an effect.
            /// Damage has an effect if a member notices it or a read fails. An I/O error has an effect if
            /// an operation hits it.
            pub bad_disks: BTreeMap<String, (u64, u64)>,
            /// Operations that ran during a fault.
            pub races: Races,
            /// The number of comparisons for each law.
            pub compared: BTreeMap<&'static str, u64>,
        }

        impl Counts {
            fn add_numbers(&mut self, other: &Counts) {
                $(self.$number += other.$number;)*
            }
        }
    };
}

counts! {
    events,
    /// Requests that were answered.
    operations,
    /// Requests that were refused, or whose outcome is unknown.
    unknown,
    /// The last revision.
    revisions,
    entries,
    elections,
    /// Requests from a leader to another member to take over the leadership.
    handovers,
    faults,
    /// Processes that started.
    boots,
    /// Processes that a fault has ended.
    crashes,
    /// Crashes that lost unsynced bytes.
    crashes_dirty,
    /// Crashes while the member received a snapshot.
    crashes_in_snapshot,
    /// Recoveries that a power failure has interrupted.
    recoveries_cut,
    /// Starts on a copy of a disk that has lost a part of its log.
    logs_damaged,
    /// Damaged places that members have found.
    damage_found,
    /// Reports that a repair is impossible or takes long.
    damage_unrepaired,
    /// Members that have stopped because their disk has failed.
    stopped_by_disk,
    /// Disk operations that failed because the disk was full.
    refused,
    /// Membership changes whose success the operator knows.
    members_changed,
    members_stopped,
    wiped,
    /// Members that have lost their data, have learnt that from the others, and have stopped.
    wiped_stopped,
    forced,
    /// Members that have restarted with an older copy of their disk.
    older_copies,
    /// Runs in which members with divergent histories of one cluster have met.
    two_histories,
    /// Members that have learnt from their leader which acknowledged entries they lack.
    reminded,
    /// Connections from members of another cluster that were refused.
    strangers_refused,
    /// Unsynced bytes that crashes have lost.
    bytes_lost,
    checkpoints,
    /// Checkpoints that have freed disk space.
    reclaims,
    /// Points in time that were restored from archives and compared with the model.
    restored,
    /// Clusters that have started from a state restored from an archive.
    restored_clusters,
    snapshots,
    /// Installed snapshots that had more than one chunk.
    snapshots_chunked,
    leases_expired,
    messages,
    watch_events,
    /// 1 if clients used HTTP/2. In totals, the number of such runs.
    over_http2,
    connections,
    connections_broken,
    /// Requests over HTTP/2 that the server has ended with a status.
    calls,
    /// Events that watchers have received over HTTP/2.
    watch_events_http2,
    hostile,
    /// Members that were told to stop.
    stops,
    /// Registers whose operation histories were searched for a linearizable order.
    windows,
    /// Linearizability searches that were given up.
    windows_undecided,
}

impl Counts {
    pub(crate) fn add(&mut self, other: &Counts) {
        self.simulated += other.simulated;
        self.add_numbers(other);
        self.races.add(&other.races);
        for (fault, (happened, mattered)) in &other.bad_disks {
            let sum = self.bad_disks.entry(fault.clone()).or_default();
            *sum = (sum.0 + happened, sum.1 + mattered);
        }
        for (law, more) in &other.compared {
            *self.compared.entry(law).or_default() += more;
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let compared: Vec<String> =
            self.compared.iter().map(|(law, times)| format!("{law} {times}")).collect();
        let row = |(fault, (happened, mattered))| format!("{fault} {happened}/{mattered}");
        let rows = self.bad_disks.iter().map(|(fault, counts)| row((fault, *counts)));
        let bad_disks = rows.collect::<Vec<_>>().join(" ");
        write!(
            f,
            "{}s simulated, {} events, {} operations answered ({} not), {} entries, {} elections, \
             {} faults, {} crashes ({} with unsynced writes, {} during a snapshot), {} recoveries \
             cut off, {} orders refused by full disks, {} unsynced bytes lost, {} checkpoints ({} gave disk back), {} moments restored from archives ({} with a cluster of its own), {} snapshots \
             installed ({} of several chunks), {} leases expired, {} peer messages, {} watch \
             events, {} register windows searched ({} undecided), {} changes of members, {} removed \
             members stopped, {} members without their data ({} stopped), {} forced clusters, {} older copies of disks ({} reminded), {} strangers refused; {} seeds over HTTP/2: {} calls, {} watch events, {} connections, {} of \
             them broken, {} hostile clients, {} stops; races with a crash, a partition, a pause: {}; faults of bad disks that happened/mattered: {bad_disks}; comparisons {}",
            self.simulated.as_secs(),
            self.events,
            self.operations,
            self.unknown,
            self.entries,
            self.elections,
            self.faults,
            self.crashes,
            self.crashes_dirty,
            self.crashes_in_snapshot,
            self.recoveries_cut,
            self.refused,
            self.bytes_lost,
            self.checkpoints,
            self.reclaims,
            self.restored,
            self.restored_clusters,
            self.snapshots,
            self.snapshots_chunked,
            self.leases_expired,
            self.messages,
            self.watch_events,
            self.windows,
            self.windows_undecided,
            self.members_changed,
            self.members_stopped,
            self.wiped,
            self.wiped_stopped,
            self.forced,
            self.older_copies,
            self.reminded,
            self.strangers_refused,
            self.over_http2,
            self.calls,
            self.watch_events_http2,
            self.connections,
            self.connections_broken,
            self.hostile,
            self.stops,
            self.races,
            compared.join(" ")
        )
    }
}
