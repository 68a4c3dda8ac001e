//! Compares the costs of a real etcd and of Holdfast. Both run as processes on the same disk, in
//! alternation, with the same load generator. The result is a table.
//!
//! A row is a workload, and a stage is a prepared database for several rows. Each stage of each
//! round starts both sides with new folders and prepares them. Then each row runs on the two sides
//! back to back, repeatedly, because the other load on a machine changes within seconds. The sides
//! alternate in going first. Rows over TLS have their own stage, where all servers and clients show
//! the same certificate. Leaves out users.
//!
//! Laws:
//!  1. Only one side runs at a time. The processes of the other side are halted, so they do no
//!     background work either.
//!  2. There is no ratio if [`stats::Pairs::check`] refuses it.
//!  3. The table shows every failure, and then the command's exit code is not 0.
//!
//! Worked example: `compare --quick --rows put,get-64 --members 1`.

pub(crate) mod cluster;
mod control_plane;
pub(crate) mod disk;
pub(crate) mod failover;
mod limit;
mod machine;
pub(crate) mod measure;
pub(crate) mod million;
pub(crate) mod outcome;
pub(crate) mod plots;
pub(crate) mod render;
pub(crate) mod rows;
pub(crate) mod stats;
mod trials;

use std::fs;
use std::path::PathBuf;
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use holdfast_jepsen::harness;
use holdfast_jepsen::harness::at;

use cluster::{Server, Side};
use disk::Disk;
use measure::Measure;
use outcome::{Kind, Line, Outcome};
use rows::{Fact, ROWS, Row, Scale, Stage, is_named};
use stats::{Metric, Pairs, Run, Sample};
use trials::{backup, benchmark, cliffs, distance, idle, overload, replace, soak, sweep};

use crate::loadgen::Tls;

/// What the command measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum What {
    /// A table of costs.
    Table,
    /// Charts of how costs grow.
    Plot,
    /// How long writes stop when the leader of three members ends.
    Failover,
    /// Tables of costs with a million Kubernetes pods, and with a tenth of them.
    Million,
    /// How floods from one client affect a quiet client.
    Overload,
    /// How long a snapshot takes to save and to restore.
    Backup,
    /// The cost of one idle cluster, and of a hundred.
    Idle,
    /// How long a large cluster under load needs to replace a member that has lost its disk.
    Replace,
    /// The results of etcd's own program `benchmark`.
    Benchmark,
    /// The resources that a cluster uses during 80 minutes, at the same call rate on both sides.
    Soak,
    /// The CPU time of single reads whose cost can grow with the store.
    Cliffs,
    /// What the store costs under a real Kubernetes control plane, during 90 minutes with incidents.
    ControlPlane,
    /// What clients notice of slow disks, links and processors. Needs root.
    Sweep,
    /// How many round trips a client waits when the members are far apart. Needs root.
    Distance,
}

/// Measures and reports. Returns whether every run has passed.
type Command = fn(&Options, &Setting) -> Result<bool, String>;

impl What {
    /// The names for `--rows`, and the function that measures them.
    fn command(self) -> (Vec<&'static str>, Command) {
        let rows = ROWS.iter().map(|row| row.id);
        match self {
            What::Table => (rows.chain(Fact::ALL.map(Fact::id)).collect(), compare),
            What::Plot => (plots::ids().collect(), plots::draw),
            What::Failover => (failover::ids().collect(), failover::run),
            What::Million => (million::ids().collect(), million::run),
            What::Overload => (overload::ids().collect(), overload::run),
            What::Backup => (vec!["backup"], backup::run),
            What::Idle => (idle::IDS.to_vec(), idle::run),
            What::Replace => (replace::IDS.to_vec(), replace::run),
            What::Benchmark => (benchmark::ids().collect(), benchmark::run),
            What::Soak => (vec!["soak"], soak::run),
            What::Cliffs => (cliffs::ids().collect(), cliffs::run),
            What::ControlPlane => (control_plane::IDS.to_vec(), control_plane::run),
            What::Sweep => (sweep::ids().collect(), sweep::run),
            What::Distance => (distance::IDS.to_vec(), distance::run),
        }
    }
}

/// The settings of a comparison.
#[derive(Clone, Debug, Parser)]
#[command(name = "compare", about = "Real etcd beside Holdfast, on this machine")]
pub struct Options {
    /// What to measure.
    #[arg(value_enum, default_value = "table")]
    pub what: What,
    /// Run one smaller round, which ends within three minutes.
    #[arg(long)]
    pub quick: bool,
    /// Only these rows. A name's prefix up to a dash selects several: put, get-64, restart.
    #[arg(long, value_delimiter = ',')]
    pub rows: Vec<String>,
    /// Only clusters of this size.
    #[arg(long, value_parser = ["1", "3"])]
    pub members: Option<String>,
    /// Rounds of each row; 3 by default, 1 with --quick and in `compare million`.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: Option<u32>,
    /// How often a row runs on each side in a round; the sides alternate. 2 by default, 1 with
    /// --quick and in `compare million`.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub turns: Option<u32>,
    /// Seconds that a row is measured, after a warm-up of a third of this time.
    #[arg(long)]
    pub seconds: Option<f64>,
    /// The number of stored objects. By default, `compare million` stores 1,000,000 pods, and
    /// `compare backup` 2,000,000 values; both store 100,000 with --quick. `compare replace` uses
    /// this number for each row. `compare control-plane` runs 30,000 pods, or 1,500 with --quick.
    #[arg(long, value_parser = clap::value_parser!(u64).range(10..))]
    pub objects: Option<u64>,
    /// The nodes of `compare control-plane`; 1,000, or 100 with --quick.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub nodes: Option<u64>,
    /// The milliseconds of a round trip between the members of `compare control-plane`. Needs root.
    #[arg(long, value_name = "MS")]
    pub round_trip: Option<u16>,
    /// The size of each value in `compare backup`.
    // The values are written 25 at a time, and etcd refuses a request above 1.5 MiB.
    #[arg(long, default_value_t = 4_000, value_parser = clap::value_parser!(u16).range(100..=50_000))]
    pub value_bytes: u16,
    /// Clusters in the row `many` of `compare idle`; 100, or 10 with --quick.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub clusters: Option<u32>,
    /// Folder for the results.
    #[arg(long, default_value = "target/compare")]
    pub out: PathBuf,
    /// Folder for the servers' data, on the disk to be measured; by default a folder in `out`.
    #[arg(long)]
    pub data: Option<PathBuf>,
    /// Holdfast's binary.
    #[arg(long, default_value_os_t = harness::default_holdfast())]
    pub holdfast: PathBuf,
    /// A binary of etcd, instead of building one.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// The binary built from etcd's tools/benchmark.
    #[arg(long, required_if_eq("what", "benchmark"))]
    pub benchmark: Option<PathBuf>,
    /// Measure only Holdfast.
    #[arg(long)]
    pub no_etcd: bool,
    /// Send Holdfast only the call rate that etcd reached in each row. Use it to compare memory.
    #[arg(long, conflicts_with = "no_etcd")]
    pub equal_rate: bool,
    /// In `compare soak`, clients and members speak TLS.
    #[arg(long)]
    pub tls: bool,
    /// In `compare soak`, the clients log in.
    #[arg(long)]
    pub users: bool,
    /// In `compare soak`, Holdfast keeps an archive.
    #[arg(long)]
    pub archive: bool,
    /// A cgroup. `compare overload` moves the leader into it, and runs all floods at once.
    /// `compare control-plane` creates a child with a memory limit for each Holdfast member.
    /// `compare sweep` creates children with CPU quotas.
    #[arg(long, value_name = "FOLDER")]
    pub control_group: Option<PathBuf>,
}

impl Options {
    fn scale(&self) -> Scale {
        let scale = if self.quick { Scale::QUICK } else { Scale::FULL };
        match self.seconds {
            Some(seconds) => Scale { seconds, warmup: seconds / 3.0, ..scale },
            None => scale,
        }
    }

    /// The time of `--seconds`, or else so many seconds.
    fn time_or(&self, seconds: f64) -> Result<Duration, String> {
        let time = Duration::try_from_secs_f64(self.seconds.unwrap_or(seconds));
        time.map_err(|error| format!("--seconds: {error}"))
    }

    fn turns(&self) -> u32 {
        self.turns.unwrap_or(if self.quick { 1 } else { 2 })
    }

    fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { 3 })
    }

    fn member_counts(&self) -> Vec<usize> {
        let only = self.members.as_deref().and_then(|members| members.parse().ok());
        only.map_or_else(|| vec![1, 3], |members| vec![members])
    }

    /// The rows that a cluster of this size runs.
    fn selected(&self, members: usize) -> Vec<&'static Row> {
        let fits = |row: &&Row| {
            let sizes =
                if self.quick && self.rows.is_empty() { row.members_quick } else { row.members };
            sizes.contains(&members) && is_named(row.id, &self.rows)
        };
        ROWS.iter().filter(fits).collect()
    }

    fn facts(&self, members: usize) -> Vec<Fact> {
        let named = |fact: &Fact| members == 1 && is_named(fact.id(), &self.rows);
        Fact::ALL.into_iter().filter(named).collect()
    }

    fn check(&self) -> Result<(), String> {
        let (ids, _) = self.what.command();
        if (self.tls || self.users || self.archive) && self.what != What::Soak {
            return Err("only `compare soak` takes --tls, --users and --archive".to_owned());
        }
        if self.equal_rate && self.what != What::Table {
            return Err("only `compare table` takes --equal-rate".to_owned());
        }
        let is_control_plane = self.what == What::ControlPlane;
        let takes_group = is_control_plane
            || self.what == What::Sweep
            || self.what == What::Overload && self.rows.is_empty();
        if self.control_group.is_some() && !takes_group {
            let commands =
                "`compare control-plane`, `compare sweep`, and `compare overload` without --rows,";
            return Err(format!("only {commands} take --control-group"));
        }
        if (self.nodes.is_some() || self.round_trip.is_some()) && !is_control_plane {
            return Err("only `compare control-plane` takes --nodes and --round-trip".to_owned());
        }
        for name in &self.rows {
            if !ids.iter().any(|id| is_named(id, std::slice::from_ref(name))) {
                return Err(format!("no row is called {name}; there are: {}", ids.join(" ")));
            }
        }
        harness::check_built(&self.holdfast)
    }
}

/// The binaries, folders and sizes for the runs.
pub struct Setting {
    /// The binaries, etcd's first.
    pub sides: Vec<(Side, PathBuf)>,
    /// The folder for the servers' data.
    pub data: PathBuf,
    /// The disk that holds `data`.
    pub disk: Disk,
    /// The folder for the certificates, which are made when a stage needs them.
    pub certificates: PathBuf,
    /// The times and sizes of the runs.
    pub scale: Scale,
    begun: Instant,
}

impl Setting {
    fn of(options: &Options) -> Result<Setting, String> {
        options.check()?;
        let data = options.data.clone().unwrap_or_else(|| options.out.join("data"));
        for folder in [&options.out, &data] {
            fs::create_dir_all(folder).map_err(at(folder))?;
        }
        let disk = Disk::of(&data)?;
        let etcd = find_etcd(options)?.map(|etcd| (Side::Etcd, etcd));
        let sides = etcd.into_iter().chain([(Side::Holdfast, options.holdfast.clone())]).collect();
        let (certificates, scale) = (options.out.join("certificates"), options.scale());
        Ok(Setting { sides, data, disk, certificates, scale, begun: Instant::now() })
    }

    /// The certificates of a stage. `None` if it does not use TLS.
    fn tls(&self, stage: Stage) -> Result<Option<Tls>, String> {
        (stage == Stage::Tls).then(|| Tls::provide(&self.certificates)).transpose()
    }

    /// Prints a line of progress.
    pub fn say(&self, what: &str) {
        eprintln!("[{:>5.0} s] {what}", self.begun.elapsed().as_secs_f64());
    }

    fn machine(&self) -> Vec<(&'static str, String)> {
        let mut machine = machine::describe();
        machine.push(("file_system", self.disk.name.clone()));
        for (side, binary) in &self.sides {
            machine.push((side.name(), harness::version(binary)));
        }
        machine
    }

    fn servers(&self) -> impl Iterator<Item = Server<'_>> {
        self.sides.iter().map(|(side, binary)| Server { side: *side, binary, data: &self.data })
    }

    /// The sides, in this round's order.
    fn in_order(&self, round: u32) -> Vec<Server<'_>> {
        let mut servers = Vec::from_iter(self.servers());
        if round % 2 == 1 {
            servers.reverse();
        }
        servers
    }
}

fn find_etcd(options: &Options) -> Result<Option<PathBuf>, String> {
    if options.no_etcd {
        return Ok(None);
    }
    let built = harness::given_or_built_etcd(options.etcd.as_deref())?;
    if built.is_none() {
        eprintln!("no Go on this machine, so no etcd: measuring Holdfast alone");
    }
    Ok(built)
}

/// Runs the command. Returns whether every run was free of errors.
pub fn run(options: &Options) -> Result<bool, String> {
    let setting = Setting::of(options)?;
    if setting.disk.is_memory {
        let name = &setting.disk.name;
        eprintln!("{name} keeps data in memory: there will be no ratios; give a disk with --data");
    }
    let (_, measure) = options.what.command();
    let good = measure(options, &setting)?;
    // The folder stays if other files are in it.
    let _ = fs::remove_dir(&setting.data);
    setting.say(&format!("results are in {}", options.out.display()));
    Ok(good)
}

fn compare(options: &Options, setting: &Setting) -> Result<bool, String> {
    let mut machine = setting.machine();
    let (seconds, rounds, turns) = (setting.scale.seconds, options.rounds(), options.turns());
    machine.push(("form", format!("{rounds} rounds of {turns} times {seconds} s a row")));
    let mut lines = Vec::new();
    for members in options.member_counts() {
        for stage in Stage::ALL {
            let plan = Plan::of(options, members, stage);
            if !plan.is_empty() {
                lines.extend(plan.run(setting, rounds, turns));
            }
        }
    }
    machine.push(("seconds", format!("{:.0}", setting.begun.elapsed().as_secs_f64())));
    let outcome = Outcome { machine, disk: setting.disk.clone(), lines };
    let text = render::table::text(&outcome);
    println!("{text}");
    write(options, "table.md", &(as_list(&outcome.machine) + &text))?;
    write(options, "table.html", &render::page::html(&outcome))?;
    write(options, "table.svg", &render::page::picture(&outcome))?;
    write(options, "results.json", &format!("{:#}\n", outcome.to_json()))?;
    Ok(outcome.is_good())
}

/// The facts about the machine, in Markdown.
fn as_list(machine: &[(&str, String)]) -> String {
    machine.iter().map(|(name, value)| format!("- {name}: {value}\n")).collect()
}

fn write(options: &Options, name: &str, text: &str) -> Result<(), String> {
    let path = options.out.join(name);
    fs::write(&path, text).map_err(at(&path))
}

fn joined<T>(thread: ScopedJoinHandle<'_, Result<T, String>>) -> Result<T, String> {
    thread.join().unwrap_or_else(|_| Err("a panic".to_owned()))
}

/// The rows and facts (single numbers) to measure on one prepared database and cluster size.
struct Plan {
    members: usize,
    stage: Stage,
    rows: Vec<&'static Row>,
    facts: Vec<Fact>,
    /// Whether etcd always runs first, and sets the rate for Holdfast.
    has_equal_rates: bool,
}

impl Plan {
    fn of(options: &Options, members: usize, stage: Stage) -> Plan {
        let rows = options.selected(members).into_iter().filter(|row| row.stage == stage);
        let facts = options.facts(members).into_iter().filter(|fact| fact.stage() == stage);
        let (rows, facts) = (rows.collect(), facts.collect());
        Plan { members, stage, rows, facts, has_equal_rates: options.equal_rate }
    }

    fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.facts.is_empty()
    }

    fn run(&self, setting: &Setting, rounds: u32, turns: u32) -> Vec<Line> {
        let mut lines = self.blank_lines(setting);
        for round in 0..rounds {
            let (stage, members, nth) = (self.stage, self.members, round + 1);
            setting.say(&format!("{stage:?}, members: {members}, round {nth}"));
            let prepare = |server: Server<'_>| {
                let cluster = server.start_with(members, Vec::new(), setting.tls(stage)?)?;
                Measure::prepare(cluster, stage, &setting.scale)
            };
            let servers = setting.in_order(if self.has_equal_rates { 0 } else { round });
            let mut sides = Vec::from_iter(servers.into_iter().map(|it| (it.side, prepare(it))));
            for (side, measure) in &mut sides {
                self.run_facts(setting, *side, measure, &mut lines);
            }
            for (row, line) in self.rows.iter().zip(lines.iter_mut()) {
                for _ in 0..turns {
                    let mut rate = None;
                    for (side, measure) in &mut sides {
                        let run = measure.as_mut().map_err(|what| what.clone());
                        let run = run.and_then(|measure| measure.row_at(row, rate));
                        let sample = run.as_ref().ok().filter(|_| self.has_equal_rates);
                        rate = sample.and_then(|sample| sample.get(Metric::Throughput));
                        let (title, name) = (row.title, side.name());
                        setting.say(&format!("  {title}, {name}: {}", in_words(&run)));
                        line.pairs.push(*side, run);
                    }
                    if !self.has_equal_rates {
                        sides.reverse();
                    }
                }
            }
        }
        lines
    }

    fn blank_lines(&self, setting: &Setting) -> Vec<Line> {
        let rows = self.rows.iter().map(|row| {
            let paced = self.has_equal_rates || row.is_paced(&setting.scale);
            let drive = |tls| measure::null_throughput(row, &setting.scale, tls);
            let null = if paced { Ok(0.0) } else { setting.tls(self.stage).and_then(drive) };
            if let Err(what) = &null {
                setting.say(&format!("{}: {what}", row.title));
            }
            let null = null.ok().filter(|null| *null > 0.0);
            (row.id, self.title(row, setting), Kind::Row { paced, null })
        });
        let facts =
            self.facts.iter().map(|fact| (fact.id(), fact.title().to_owned(), Kind::Fact(*fact)));
        let line = |(id, title, kind)| Line {
            id,
            title,
            members: self.members,
            kind,
            pairs: Pairs::default(),
        };
        rows.chain(facts).map(line).collect()
    }

    /// The title of a row, with the lower bound for its median latency if it has one.
    fn title(&self, row: &Row, setting: &Setting) -> String {
        match limit::of_row(row.id, self.members, &setting.data) {
            None => row.title.to_owned(),
            Some(Ok(limit)) => format!("{} (limit: p50 {} us)", row.title, limit.as_micros()),
            Some(Err(error)) => format!("{} (limit not measured: {error})", row.title),
        }
    }

    /// Measures the facts of one side in a round. Every fact gets exactly one result, even after a
    /// failure, so that the runs of the two sides stay paired.
    fn run_facts(
        &self,
        setting: &Setting,
        side: Side,
        measure: &mut Result<Measure<'_>, String>,
        lines: &mut [Line],
    ) {
        if self.facts.is_empty() {
            return;
        }
        let measure = measure.as_mut().map_err(|what| what.clone());
        let facts = measure.and_then(|measure| measure.facts(&self.facts));
        for line in lines {
            let Kind::Fact(fact) = line.kind else { continue };
            let run = facts.clone().and_then(|facts| {
                let found = facts.iter().find(|(known, _)| *known == fact);
                let value = found.map(|(_, value)| *value).ok_or("it was not measured")?;
                Ok(Sample { values: vec![(Metric::Value, value)], ..Sample::default() })
            });
            setting.say(&format!("  {}, {}: {}", line.title, side.name(), in_words(&run)));
            line.pairs.push(side, run);
        }
    }
}

/// The result of a run in a few words.
fn in_words(run: &Run) -> String {
    let sample = match run {
        Ok(sample) => sample,
        Err(what) => return format!("failed: {what}"),
    };
    let get = |metric| render::table::number_text(sample.get(metric).unwrap_or_default());
    let errors = sample.errors.first().map_or(String::new(), |what| format!("  ERROR {what}"));
    if sample.get(Metric::Value).is_some() {
        return get(Metric::Value) + &errors;
    }
    let (rate, p99, cpu) = (get(Metric::Throughput), get(Metric::P99), get(Metric::Cpu));
    format!("{rate}/s, p99 {p99} us, CPU {cpu} us{errors}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(words: &[&str]) -> Options {
        Options::parse_from([&["compare"], words].concat())
    }

    #[test]
    fn quick_mode_has_every_row_for_one_member_and_some_rows_for_three() {
        let (full, quick) = (options(&[]), options(&["--quick"]));
        assert_eq!(quick.selected(1).len(), full.selected(1).len());
        assert!(quick.selected(3).len() < full.selected(3).len());
        assert!(!quick.selected(3).is_empty() && quick.rounds() == 1 && full.rounds() == 3);
    }

    #[test]
    fn the_rows_flag_selects_the_stages_and_facts_to_measure() {
        let options = options(&["--rows", "put,restart", "--members", "1"]);
        assert_eq!(options.member_counts(), [1]);
        assert!(!Plan::of(&options, 1, Stage::Puts).is_empty());
        assert!(Plan::of(&options, 1, Stage::Reads).is_empty());
        let many = Plan::of(&options, 1, Stage::Many);
        assert_eq!(many.facts, [Fact::RestartClean, Fact::RestartKilled]);
        assert!(Plan::of(&options, 3, Stage::Many).is_empty());
        let unknown = Options { rows: vec!["no-such".to_owned()], ..options };
        assert!(unknown.check().expect_err("no such row").contains("no-such"));
    }

    #[test]
    fn the_side_that_runs_first_alternates_between_rounds() {
        let setting = Setting {
            sides: vec![(Side::Etcd, "a".into()), (Side::Holdfast, "b".into())],
            data: PathBuf::new(),
            disk: Disk { name: String::new(), is_memory: false },
            certificates: PathBuf::new(),
            scale: Scale::QUICK,
            begun: Instant::now(),
        };
        let first = |round| setting.in_order(round)[0].side;
        assert_eq!([first(0), first(1), first(2)], [Side::Etcd, Side::Holdfast, Side::Etcd]);
    }
}
