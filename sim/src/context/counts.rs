//! Counts what has happened in a run, so that tests can require that enough has happened.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::races::Races;

/// A run must answer at least this many requests.
pub const OPERATIONS_MIN: u64 = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub events: u64,
    pub simulated: Duration,
    /// Requests that were answered.
    pub operations: u64,
    /// Requests that were refused, or whose outcome is unknown.
    pub unknown: u64,
    /// The last revision.
    pub revisions: u64,
    pub entries: u64,
    pub elections: u64,
    /// Requests from a leader to another member to take over the leadership.
    pub handovers: u64,
    pub faults: u64,
    /// Processes that started.
    pub boots: u64,
    /// Processes that a fault has ended.
    pub crashes: u64,
    /// Crashes that lost unsynced bytes.
    pub crashes_dirty: u64,
    /// Crashes while the member received a snapshot.
    pub crashes_in_snapshot: u64,
    /// Recoveries that a power failure has interrupted.
    pub recoveries_cut: u64,
    /// Starts on a copy of a disk that has lost a part of its log.
    pub logs_damaged: u64,
    /// Damaged places that members have found.
    pub damage_found: u64,
    /// Reports that a repair is impossible or takes long.
    pub damage_unrepaired: u64,
    /// For each kind of disk fault: how often it was injected, and how often it had an effect.
    /// Damage has an effect if a member notices it or a read fails. An I/O error has an effect if
    /// an operation hits it.
    pub bad_disks: BTreeMap<String, (u64, u64)>,
    /// Members that have stopped because their disk has failed.
    pub stopped_by_disk: u64,
    /// Disk operations that failed because the disk was full.
    pub refused: u64,
    /// Membership changes whose success the operator knows.
    pub members_changed: u64,
    pub members_stopped: u64,
    pub wiped: u64,
    /// Members that have lost their data, have learnt that from the others, and have stopped.
    pub wiped_stopped: u64,
    pub forced: u64,
    /// Members that have restarted with an older copy of their disk.
    pub older_copies: u64,
    /// Runs in which members with divergent histories of one cluster have met.
    pub two_histories: u64,
    /// Members that have learnt from their leader which acknowledged entries they lack.
    pub reminded: u64,
    /// Connections from members of another cluster that were refused.
    pub strangers_refused: u64,
    /// Unsynced bytes that crashes have lost.
    pub bytes_lost: u64,
    pub checkpoints: u64,
    /// Checkpoints that have freed disk space.
    pub reclaims: u64,
    /// Points in time that were restored from archives and compared with the model.
    pub restored: u64,
    /// Clusters that have started from a state restored from an archive.
    pub restored_clusters: u64,
    pub snapshots: u64,
    /// Installed snapshots that had more than one chunk.
    pub snapshots_chunked: u64,
    pub leases_expired: u64,
    pub messages: u64,
    pub watch_events: u64,
    /// 1 if clients used HTTP/2. In totals, the number of such runs.
    pub over_http2: u64,
    pub connections: u64,
    pub connections_broken: u64,
    /// Requests over HTTP/2 that the server has ended with a status.
    pub calls: u64,
    /// Events that watchers have received over HTTP/2.
    pub watch_events_http2: u64,
    pub hostile: u64,
    /// Members that were told to stop.
    pub stops: u64,
    /// Registers whose operation histories were searched for a linearizable order.
    pub windows: u64,
    /// Linearizability searches that were given up.
    pub windows_undecided: u64,
    /// Operations that ran during a fault.
    pub races: Races,
    /// The number of comparisons for each law.
    pub compared: BTreeMap<&'static str, u64>,
}

impl Counts {
    pub(crate) fn add(&mut self, other: &Counts) {
        self.simulated += other.simulated;
        let pairs = [
            (&mut self.events, other.events),
            (&mut self.operations, other.operations),
            (&mut self.unknown, other.unknown),
            (&mut self.revisions, other.revisions),
            (&mut self.entries, other.entries),
            (&mut self.elections, other.elections),
            (&mut self.handovers, other.handovers),
            (&mut self.faults, other.faults),
            (&mut self.boots, other.boots),
            (&mut self.crashes, other.crashes),
            (&mut self.crashes_dirty, other.crashes_dirty),
            (&mut self.crashes_in_snapshot, other.crashes_in_snapshot),
            (&mut self.recoveries_cut, other.recoveries_cut),
            (&mut self.logs_damaged, other.logs_damaged),
            (&mut self.damage_found, other.damage_found),
            (&mut self.damage_unrepaired, other.damage_unrepaired),
            (&mut self.stopped_by_disk, other.stopped_by_disk),
            (&mut self.refused, other.refused),
            (&mut self.members_changed, other.members_changed),
            (&mut self.members_stopped, other.members_stopped),
            (&mut self.wiped, other.wiped),
            (&mut self.wiped_stopped, other.wiped_stopped),
            (&mut self.forced, other.forced),
            (&mut self.older_copies, other.older_copies),
            (&mut self.two_histories, other.two_histories),
            (&mut self.reminded, other.reminded),
            (&mut self.strangers_refused, other.strangers_refused),
            (&mut self.bytes_lost, other.bytes_lost),
            (&mut self.checkpoints, other.checkpoints),
            (&mut self.reclaims, other.reclaims),
            (&mut self.restored, other.restored),
            (&mut self.restored_clusters, other.restored_clusters),
            (&mut self.snapshots, other.snapshots),
            (&mut self.snapshots_chunked, other.snapshots_chunked),
            (&mut self.leases_expired, other.leases_expired),
            (&mut self.messages, other.messages),
            (&mut self.watch_events, other.watch_events),
            (&mut self.over_http2, other.over_http2),
            (&mut self.connections, other.connections),
            (&mut self.connections_broken, other.connections_broken),
            (&mut self.calls, other.calls),
            (&mut self.watch_events_http2, other.watch_events_http2),
            (&mut self.hostile, other.hostile),
            (&mut self.stops, other.stops),
            (&mut self.windows, other.windows),
            (&mut self.windows_undecided, other.windows_undecided),
        ];
        for (sum, more) in pairs {
            *sum += more;
        }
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
