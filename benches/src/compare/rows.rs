//! Defines the rows (workloads) and facts (single numbers) that are measured, and the stages that
//! prepare a database for them.

use crate::loadgen::{Config, Op};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Scale {
    pub seconds: f64,
    /// Seconds of load before the measurement.
    pub warmup: f64,
    /// The duration in seconds of the `stall-*` rows.
    pub stall_seconds: f64,
    /// The number of keys for most rows.
    pub keys: u64,
    /// The number of keys for rows and facts that need many.
    pub many_keys: u64,
    /// Seconds of idle time after the keys are loaded.
    pub settle: f64,
}

impl Scale {
    pub const FULL: Scale = Scale {
        seconds: 1.5,
        warmup: 0.5,
        stall_seconds: 5.0,
        keys: 100_000,
        many_keys: 1_000_000,
        settle: 2.0,
    };
    /// A smaller scale, with which everything ends within three minutes.
    pub(crate) const QUICK: Scale = Scale {
        seconds: 0.8,
        warmup: 0.2,
        stall_seconds: 2.0,
        keys: 50_000,
        many_keys: 200_000,
        settle: 0.5,
    };

    /// A load with these times and keys, and with so many connections and calls on each.
    pub(crate) fn config(&self, op: Op, (conns, inflight): (u16, u16)) -> Config {
        let Scale { seconds: duration, warmup, keys, .. } = *self;
        Config { conns, inflight, duration, warmup, keys, ..Config::new(op, &[]) }
    }
}

/// A prepared database that several rows use. Each side starts anew for each stage of each round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Empty at first.
    Puts,
    /// `keys` keys.
    Reads,
    /// Ten thousand pods.
    Pods,
    /// A thousand keys.
    Watches,
    /// Empty.
    Leases,
    /// `keys` keys with two revisions each.
    Stalls,
    /// `many_keys` keys; most facts are measured here.
    Many,
    /// `keys` keys and ten thousand pods, over TLS.
    Tls,
}

impl Stage {
    /// All stages, in the order in which they run.
    pub(crate) const ALL: [Stage; 8] = [Puts, Reads, Pods, Watches, Leases, Stalls, Many, Tls];

    /// The loads that write the stage's keys, one after the other.
    pub(crate) fn loads(self, scale: &Scale) -> Vec<Config> {
        let load = |keys| Config { keys, conns: 2, inflight: 4, ..Config::new(Op::Load, &[]) };
        let pods = || load(PODS).with_pods();
        match self {
            Stage::Puts | Stage::Leases => Vec::new(),
            Stage::Reads => vec![load(scale.keys)],
            Stage::Pods => vec![pods()],
            Stage::Watches => vec![load(1000)],
            Stage::Stalls => vec![load(scale.keys), load(scale.keys)],
            Stage::Many => vec![load(scale.many_keys)],
            Stage::Tls => vec![load(scale.keys), pods()],
        }
    }
}

const PODS: u64 = 10_000;

/// The background load that runs during a row's calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beside {
    Nothing,
    /// A compaction of all old revisions.
    Compaction,
    /// Reads of all keys, again and again.
    Range,
}

pub(crate) struct Row {
    /// The name on the command line. A prefix that ends before a dash selects several rows.
    pub id: &'static str,
    pub title: &'static str,
    pub stage: Stage,
    pub members: &'static [usize],
    pub members_quick: &'static [usize],
    pub beside: Beside,
    op: Op,
    clients: (u16, u16),
    adjust: fn(&mut Config, &Scale),
}

impl Row {
    /// The settings for the load generator, without endpoints and processes.
    pub(crate) fn config(&self, scale: &Scale) -> Config {
        let mut config = scale.config(self.op, self.clients);
        (self.adjust)(&mut config, scale);
        config
    }

    /// Whether the clients send at a fixed rate. Then throughput says nothing about the server.
    pub(crate) fn is_paced(&self, scale: &Scale) -> bool {
        self.config(scale).rate > 0.0
    }

    /// Whether the row's throughput counts watch events instead of calls.
    pub(crate) fn counts_events(&self) -> bool {
        self.stage == Stage::Watches
    }

    pub(crate) fn must_find(&self) -> bool {
        self.stage != Stage::Puts
    }
}

/// A number that is measured once in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fact {
    /// Keys loaded per second, in transactions of a hundred.
    Load,
    /// Resident bytes per key after the load.
    Memory,
    /// Bytes on disk per key after the load.
    Disk,
    /// Seconds from a restart after SIGTERM to the first linearizable read.
    RestartClean,
    /// Seconds from a restart after SIGKILL to the first linearizable read.
    RestartKilled,
    /// Resident bytes per key after a restart.
    MemoryRestarted,
    /// New connections per second, each with a TLS handshake.
    Connections,
}

impl Fact {
    /// All facts, in the order of the table.
    pub(crate) const ALL: [Fact; 7] = [
        Fact::Load,
        Fact::Memory,
        Fact::MemoryRestarted,
        Fact::Disk,
        Fact::RestartClean,
        Fact::RestartKilled,
        Fact::Connections,
    ];

    pub(crate) fn stage(self) -> Stage {
        if self == Fact::Connections { Stage::Tls } else { Stage::Many }
    }

    /// The name on the command line.
    pub(crate) fn id(self) -> &'static str {
        match self {
            Fact::Load => "load",
            Fact::Memory => "memory",
            Fact::MemoryRestarted => "memory-restarted",
            Fact::Disk => "disk",
            Fact::RestartClean => "restart-clean",
            Fact::RestartKilled => "restart-killed",
            Fact::Connections => "tls-connections",
        }
    }

    /// The name in the table, with its unit.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Fact::Load => "load, transactions of 100 puts: keys/s",
            Fact::Memory => "resident memory per key after the load: B",
            Fact::MemoryRestarted => "resident memory per key after a restart: B",
            Fact::Disk => "disk per key after the load: B",
            Fact::RestartClean => "restart after TERM, to the first linearizable read: s",
            Fact::RestartKilled => "restart after KILL, to the first linearizable read: s",
            Fact::Connections => "new TLS connections of 4 clients: 1/s",
        }
    }

    pub(crate) fn more_is_better(self) -> bool {
        matches!(self, Fact::Load | Fact::Connections)
    }
}

/// Whether one of the names on the command line selects `id`. An empty list selects everything.
pub(crate) fn is_named(id: &str, names: &[String]) -> bool {
    let matches = |name: &String| id.strip_prefix(name.as_str()).is_some_and(is_end_of_word);
    names.is_empty() || names.iter().any(matches)
}

fn is_end_of_word(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with('-')
}

fn as_is(_: &mut Config, _: &Scale) {}

fn in_sequence(config: &mut Config, _: &Scale) {
    config.sequential = true;
}

impl Config {
    /// Makes the keys and values those of ten thousand pods.
    pub(super) fn with_pods(self) -> Config {
        let prefix = "/registry/pods/".to_owned();
        Config { pods: true, keys: PODS, prefix, val_size: 1024, val_max: 4096, ..self }
    }
}

fn kubernetes(config: &mut Config, _: &Scale) {
    *config = Config { watchers: 4, prev_kv: true, reconnect: 1.0, ..config.clone().with_pods() };
}

/// Sets up watches on all keys, and puts at a fixed rate. The total is 1,000 events a second with
/// one watch, 20,000 with 100 watches, and 50,000 with 1,000 watches.
fn fan_out(config: &mut Config, watchers: usize) {
    (config.keys, config.watchers, config.prev_kv) = (1000, watchers, true);
    config.rate = match watchers {
        1 => 1000.0,
        100 => 200.0,
        _ => 50.0,
    };
}

fn paced(config: &mut Config, scale: &Scale) {
    config.rate = 2000.0;
    config.duration = scale.stall_seconds;
}

fn count_all(config: &mut Config, scale: &Scale) {
    (config.keys, config.span, config.count_only) = (scale.many_keys, scale.many_keys, true);
}

const ONE: &[usize] = &[1];
const BOTH: &[usize] = &[1, 3];

const fn row(
    id: &'static str,
    title: &'static str,
    stage: Stage,
    op: Op,
    clients: (u16, u16),
    adjust: fn(&mut Config, &Scale),
) -> Row {
    let (members, members_quick, beside) = (ONE, ONE, Beside::Nothing);
    Row { id, title, stage, members, members_quick, beside, op, clients, adjust }
}

impl Row {
    const fn with_three_members(self) -> Row {
        Row { members: BOTH, ..self }
    }

    const fn even_when_quick(self) -> Row {
        Row { members_quick: self.members, ..self }
    }

    const fn beside(self, beside: Beside) -> Row {
        Row { beside, ..self }
    }
}

use Op::{Cas, Kubernetes, LeaseGrant, LeaseKeepalive, Mixed, Put, Range, RangeSerializable};
use Stage::{Leases, Many, Pods, Puts, Reads, Stalls, Tls, Watches};

#[rustfmt::skip]
pub(crate) const ROWS: [Row; 35] = [
    row("put-1", "put 256 B random, 1 client", Puts, Put, (1, 1), as_is).with_three_members(),
    row("put-16", "put 256 B random, 16 clients", Puts, Put, (4, 4), as_is),
    row("put-64", "put 256 B random, 64 clients = 8x8", Puts, Put, (8, 8), as_is)
        .with_three_members().even_when_quick(),
    row("put-256", "put 256 B random, 256 clients = 16x16", Puts, Put, (16, 16), as_is)
        .with_three_members().even_when_quick(),
    row("put-256x1", "put 256 B random, 256 clients = 256x1", Puts, Put, (256, 1), as_is),
    row("put-1000", "put 256 B random, 1000 clients = 40x25", Puts, Put, (40, 25), as_is)
        .with_three_members(),
    row("put-sequential-64", "put 256 B sequential, 64 clients", Puts, Put, (8, 8), in_sequence),
    row("put-sequential-256", "put 256 B sequential, 256 clients", Puts, Put, (16, 16), in_sequence),
    row("put-sequential-1000", "put 256 B sequential, 1000 clients", Puts, Put, (40, 25), in_sequence),
    row("get-1", "read linearizable, 1 client", Reads, Range, (1, 1), as_is),
    row("get-64", "read linearizable, 64 clients", Reads, Range, (8, 8), as_is)
        .with_three_members().even_when_quick(),
    row("get-256", "read linearizable, 256 clients", Reads, Range, (16, 16), as_is)
        .with_three_members(),
    row("get-1000", "read linearizable, 1000 clients", Reads, Range, (40, 25), as_is),
    row("get-serializable-64", "read serializable, 64 clients", Reads, RangeSerializable, (8, 8), as_is).with_three_members(),
    row("get-serializable-256", "read serializable, 256 clients", Reads, RangeSerializable, (16, 16), as_is),
    row("mixed-64", "80 % reads, 20 % puts, 64 clients", Reads, Mixed, (8, 8), as_is)
        .with_three_members(),
    row("cas-64", "compare-and-swap 256 B, 64 clients", Reads, Cas, (8, 8), as_is)
        .with_three_members().even_when_quick(),
    row("cas-256", "compare-and-swap 256 B, 256 clients", Reads, Cas, (16, 16), as_is),
    row("range-10k", "range of 10,000 keys, 2 clients", Reads, Range, (2, 1), |config, _| config.span = 10_000),
    row("kubernetes-64", "Kubernetes mix, 4 watchers, 64 clients", Pods, Kubernetes, (8, 8), kubernetes).with_three_members(),
    row("watch-1", "1 watcher, 1000 puts/s (events)", Watches, Put, (1, 8), |config, _| fan_out(config, 1)),
    row("watch-100", "100 watchers, 200 puts/s (events)", Watches, Put, (1, 8), |config, _| fan_out(config, 100)),
    row("watch-1000", "1000 watchers, 50 puts/s (events)", Watches, Put, (1, 8), |config, _| fan_out(config, 1000)),
    row("lease-grant-64", "lease grant, 64 clients", Leases, LeaseGrant, (8, 8), as_is),
    row("lease-keepalive-64", "lease keepalive, 64 streams", Leases, LeaseKeepalive, (8, 8), as_is),
    row("stall-quiet", "2000 puts/s, nothing beside", Stalls, Put, (8, 8), paced),
    row("stall-range", "2000 puts/s beside ranges of all keys", Stalls, Put, (8, 8), paced)
        .beside(Beside::Range),
    row("stall-compaction", "2000 puts/s beside a compaction", Stalls, Put, (8, 8), paced)
        .beside(Beside::Compaction),
    row("count-4", "count of all of many keys, 4 clients", Many, Range, (4, 1), count_all),
    row("count-1", "count of all of many keys, 1 client", Many, Range, (1, 1), count_all),
    row("many-get-64", "read linearizable of many keys, 64 clients", Many, Range, (8, 8), |config, scale| config.keys = scale.many_keys),
    row("many-put-64", "put 256 B random of many keys, 64 clients", Many, Put, (8, 8), |config, scale| config.keys = scale.many_keys),
    row("tls-put-64", "TLS: put 256 B random, 64 clients = 8x8", Tls, Put, (8, 8), as_is)
        .with_three_members().even_when_quick(),
    row("tls-get-64", "TLS: read linearizable, 64 clients", Tls, Range, (8, 8), as_is)
        .with_three_members().even_when_quick(),
    row("tls-kubernetes-64", "TLS: Kubernetes mix, 4 watchers, 64 clients", Tls, Kubernetes, (8, 8), kubernetes).with_three_members(),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_names_are_unique_and_match_only_whole_words() {
        let named = |id, names: &[&str]| {
            is_named(id, &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
        };
        assert!(named("put-256x1", &["put"]) && named("put-256", &["get", "put-256"]));
        assert!(!named("put-256x1", &["put-256"]) && named("anything", &[]));
        let mut ids: Vec<_> = ROWS.iter().map(|row| row.id).collect();
        ids.extend(Fact::ALL.map(Fact::id));
        let count = ids.len();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), count);
    }

    #[test]
    fn rows_have_the_clients_and_sizes_that_their_names_say() {
        let config = |id| {
            let row = ROWS.iter().find(|row| row.id == id).expect("a row of that name");
            row.config(&Scale::FULL)
        };
        let puts = config("put-1000");
        assert_eq!(u32::from(puts.conns) * u32::from(puts.inflight), 1000);
        assert_eq!(config("range-10k").span, 10_000);
        assert_eq!((config("watch-1000").watchers, config("watch-1000").prev_kv), (1000, true));
        let count = config("count-4");
        assert_eq!((count.keys, count.span, count.count_only), (1_000_000, 1_000_000, true));
    }
}
