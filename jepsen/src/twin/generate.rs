//! Generates steps from a seed: valid ones, invalid ones, and some at the limits.
//!
//! A generator sees etcd's answers. So it can ask for revisions that exist, that have just been
//! compacted, or that are one too high. For the same seed and the same answers it gives the same
//! steps.
//!
//! There are only a few keys, so that many requests use the same ones. Their ranges overlap, and
//! end exactly at keys.

use std::collections::VecDeque;
use std::path::Path;

use clap::ValueEnum;
use holdfast_core::support::rng::Rng;

use super::client::schema::Schema;
use super::differences::rules::number_behind as field;
use super::script::Setting;
use super::script::step::{Act, Step, Tool};

mod auth;
mod cluster;
mod health;
mod json;
mod kv;
mod lease;
mod lines;
mod lock;
mod maintenance;
mod proxy;
mod txn;
mod watch;

/// The topics of steps. Each area runs on its own cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Area {
    /// Range, RangeStream, Put, DeleteRange, Compact.
    Kv,
    /// Transactions, nested ones too.
    Txn,
    /// Watch streams, and changes of keys.
    Watch,
    /// Leases, and keys with leases.
    Lease,
    /// Users, roles, and other calls that need permissions.
    Auth,
    /// Members, mostly with bad arguments.
    Cluster,
    /// Status, alarms, hashes, leadership, downgrades.
    Maintenance,
    /// Lock and Election.
    Lock,
    /// gRPC's health service, messages that cannot be decoded, methods that do not exist.
    Health,
    /// The JSON gateway with good and bad JSON.
    Json,
    /// Keys, transactions, watches and leases together.
    Mixed,
    /// Keys, watches and leases through the gRPC proxy, while users and roles change.
    Proxy,
    /// Like the proxy area, with --namespace.
    Namespace,
    /// Command lines of `ctl`.
    Ctl,
    /// Command lines of `util`.
    Util,
}

impl Area {
    /// Whether the area needs more than a member.
    pub(super) fn needs_programs(self) -> bool {
        matches!(self, Area::Proxy | Area::Namespace | Area::Ctl | Area::Util)
    }

    /// The cluster that the area's steps need.
    pub(super) fn setting(self) -> Setting {
        let proxy =
            |namespace: &str| Setting { proxy: Some(namespace.into()), ..Setting::default() };
        // Both sides get this peer URL, so that they derive the same member and cluster ids. A lone
        // member never dials it.
        let same_ids = ["--initial-advertise-peer-urls", "--initial-cluster=m1"];
        let same_ids = same_ids.map(|flag| format!("{flag}=http://127.0.0.1:1")).into();
        match self {
            Area::Proxy => proxy(""),
            Area::Namespace => proxy("app/"),
            Area::Ctl | Area::Util => Setting { flags: same_ids, ..Setting::default() },
            _ => Setting::default(),
        }
    }

    /// The name in files and reports.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

/// What the generator has learnt from etcd's answers so far.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// etcd's newest revision.
    pub revision: i64,
    /// The revision of the last compaction.
    pub compacted: i64,
    /// The number of leases whose ids etcd has chosen.
    pub leases: usize,
}

/// Generates the steps of an area.
pub struct Generator {
    area: Area,
    pub members: usize,
    pub draw: Draw,
    /// Steps that come before new ones are generated.
    queue: VecDeque<Step>,
    users: auth::Users,
    contest: lock::Contest,
    watching: watch::Watching,
    proxied: proxy::Clients,
    lines: lines::Lines,
    /// The methods, with their paths in the gateway.
    schema: Schema,
}

impl Generator {
    pub fn new(seed: u64, area: Area, setting: &Setting) -> Generator {
        let rng = Rng::new(seed).fork(area as u64);
        let draw = Draw { rng, known: Known { revision: 1, ..Known::default() } };
        Generator {
            area,
            members: setting.members,
            draw,
            queue: VecDeque::new(),
            users: auth::Users::new(setting.tls),
            contest: lock::Contest::default(),
            watching: watch::Watching::default(),
            proxied: proxy::Clients::new(setting.proxy.clone().unwrap_or_default()),
            lines: lines::Lines::default(),
            schema: Schema::new(true),
        }
    }

    /// Reads the flags of the area's commands from the help pages of the programs beside `etcd`.
    pub(super) fn read_flags(&mut self, etcd: &Path) -> Result<(), String> {
        match self.area {
            Area::Ctl => self.lines.read_flags(Tool::Ctl, &etcd.with_file_name("etcdctl")),
            Area::Util => self.lines.read_flags(Tool::Util, &etcd.with_file_name("etcdutl")),
            _ => Ok(()),
        }
    }

    pub fn next_step(&mut self) -> Step {
        if let Some(step) = self.queue.pop_front() {
            return step;
        }
        let mut steps = self.steps(self.area);
        let first = steps.remove(0);
        self.queue.extend(steps);
        self.elsewhere(first)
    }

    /// Generates at least one step of an area.
    fn steps(&mut self, area: Area) -> Vec<Step> {
        let Generator { draw, members, schema, .. } = self;
        match area {
            Area::Kv => vec![kv::step(draw)],
            Area::Txn => vec![txn::step(draw)],
            Area::Watch => self.watching.steps(draw),
            Area::Lease => lease::steps(draw),
            Area::Auth => self.users.steps(draw),
            Area::Cluster => cluster::steps(draw, *members),
            Area::Maintenance => maintenance::steps(draw, *members),
            Area::Lock => self.contest.steps(draw),
            Area::Health => health::steps(draw),
            Area::Json => json::steps(draw, schema),
            Area::Proxy | Area::Namespace => self.proxied.steps(draw, &self.users),
            Area::Ctl => self.lines.of_ctl(draw, &self.users),
            Area::Util => self.lines.of_util(draw),
            Area::Mixed => {
                let mixed = [Area::Kv, Area::Txn, Area::Lease, Area::Watch];
                let area = self.draw.pick(&mixed);
                self.steps(area)
            }
        }
    }

    /// Sends some steps to another member, if there are several. Serializable reads stay with the
    /// first member, because another one may lag.
    fn elsewhere(&mut self, step: Step) -> Step {
        if self.members > 1 && !step.message().contains("serializable") && self.draw.chance(40) {
            let member = self.draw.below(self.members);
            return step.at(member);
        }
        step
    }

    /// Learns from etcd's answer.
    pub(crate) fn record_answer(&mut self, step: &Step, lines: &[String]) {
        let known = &mut self.draw.known;
        for line in lines {
            if let Some(revision) = field(line, "header{revision:") {
                known.revision = known.revision.max(revision);
            }
        }
        if step.method() == Some("KV.Compact")
            && lines.first().is_some_and(|line| line.starts_with("ok"))
            && let Some(revision) = field(step.message(), "revision:")
        {
            known.compacted = known.compacted.max(revision);
        }
        self.users.record_tokens(step, lines);
        self.contest.record_leaders(lines);
        lease::count_leases(&mut self.draw, step, lines);
        if let Some(next) = lines.first().and_then(|answer| follow_up(step, answer)) {
            self.queue.push_front(next);
        }
    }
}

/// Returns an extra step that must follow `step`, if later answers would otherwise depend on timing.
fn follow_up(step: &Step, answer: &str) -> Option<Step> {
    // Both servers derive a new member's id from its URLs and the current second, and refuse an id that
    // was used before. This wait runs once on each side, so more than a second passes in total.
    if answer.contains(",member{") {
        return Some(Act::Wait(510).into());
    }
    // Mutated JSON can ask for a lease that would expire while the script runs.
    let is_grant = matches!(&step.act, Act::Post { path, .. } if path.ends_with("/lease/grant"));
    let (id, ttl) = answer.split_once(",ID:")?.1.split_once(",TTL:")?;
    let is_short = ttl.parse().is_ok_and(|seconds: i64| seconds < 4_000);
    (is_grant && is_short).then(|| Step::call("Lease.LeaseRevoke", format!("ID:{id}")))
}

/// Makes the random choices for requests.
#[derive(Clone, Debug)]
pub struct Draw {
    rng: Rng,
    /// The facts that etcd's answers have shown.
    pub known: Known,
}

/// The keys. They are few, so that many requests use the same ones. Some are neighbours in byte order, or
/// prefixes of others. There are at most twelve, because Go's sort is not stable for more.
const KEYS: [&str; 12] =
    ["a", "a/1", "a/2", "a\\000", "b", "b/1", "c", "ca", "cb", "d", "\\000", "\\377"];

/// Ranges by their first key and their end. Most of them match several keys.
const RANGES: [(&str, &str); 12] = [
    ("a", "b"),
    ("a/", "a0"),
    ("a", "a\\000"),
    ("b", "d"),
    ("a", "\\000"),
    ("\\000", "\\000"),
    ("\\000", "c"),
    ("b", "a"),
    ("c", "c"),
    ("\\377", "\\000"),
    ("zz", "zzz"),
    ("a/2", "ca"),
];

impl Draw {
    pub fn chance(&mut self, percent: u64) -> bool {
        self.rng.chance(percent)
    }

    /// Uniform in `0..bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    /// A key, sometimes an empty one.
    pub fn key(&mut self) -> &'static str {
        if self.chance(2) { "" } else { self.pick(&KEYS) }
    }

    /// The fields of a range, or of a single key.
    pub fn range(&mut self) -> String {
        if self.chance(40) {
            return format!("key:\"{}\"", self.key());
        }
        let (key, end) = self.pick(&RANGES);
        let key = if self.chance(2) { "" } else { key };
        format!("key:\"{key}\",range_end:\"{end}\"")
    }

    /// A value: short, sometimes empty, seldom long.
    pub fn value(&mut self) -> String {
        match self.below(20) {
            0 => String::new(),
            1 => format!("$fill({})", self.pick(&[66, 1000, 4096, 70_000])),
            2 => "\\000\\377\\200".to_owned(),
            _ => format!("v{}", self.below(6)),
        }
    }

    /// A revision. Mostly one that can be read, sometimes one at a limit.
    pub fn revision(&mut self) -> i64 {
        let Known { revision, compacted, .. } = self.known;
        match self.below(10) {
            0 => revision + 1,
            1 => revision,
            2 => compacted,
            3 => compacted - 1,
            4 => compacted + 1,
            5 => self.pick(&[-1, i64::MIN, i64::MAX, 1, 2, 0]),
            _ => {
                let span = (revision - compacted).max(1) as usize;
                compacted + self.below(span) as i64 + 1
            }
        }
    }

    /// Returns the result of `field` in `percent` of the cases, and otherwise an empty string.
    pub fn maybe(&mut self, percent: u64, field: impl FnOnce(&mut Draw) -> String) -> String {
        if self.chance(percent) { format!(",{}", field(self)) } else { String::new() }
    }
}
