//! Measures how long three members under load need to replace one that has lost its disk.
//!
//! The member is removed, and joins again as an empty learner. The time runs from its start until it is
//! promoted and answers a linearizable read. The leader meanwhile gets 1,000 updates a second, and a
//! compaction every [`PERIOD_SECONDS`]. The second replacement of each row adds 20 ms to the round trip between the
//! new member and the others.
//!
//! The row `million` has a million pods with random values. The row `large` has 15 GB of pods that
//! compress to a quarter. Holdfast has a memory budget of 4 GiB.
//!
//! Worked example: `compare replace --rows large --no-etcd --objects 2000000`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::{Scheme, retry};

use super::{Table, metrics, output_of, relay, right};
use crate::compare::cluster::{Cluster, LARGE_QUOTA, Server, Side};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting, disk, joined};
use crate::loadgen::{self, Config, Kind, Op, Tally, Usage};

pub(crate) const IDS: [&str; 2] = ["million", "large"];

const HEAD: &str = "| pods | server | delay | until it votes | snapshots | its files | updates: p99 | failed calls \
                    | most memory of a member |\n|---|---|---|---|---|---|---|---|---|\n";

const PERIOD_SECONDS: f64 = 5.0;

/// The longest time for each step of a replacement.
const PATIENCE: Duration = Duration::from_secs(900);

struct Trial<'a> {
    cluster: Cluster,
    pods: &'a Config,
    /// Holdfast's binary. Its `ctl` makes the membership changes for both sides.
    holdfast: &'a Path,
}

/// Measures both sides, and prints a table. Returns whether all runs were free of errors.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let mut table = Table::new(HEAD, setting);
    for id in IDS.into_iter().filter(|id| is_named(id, &options.rows)) {
        let mut pods = Config { alike: id == "large", ..Config::new(Op::Put, &[]).with_pods() };
        let full = if pods.alike { 5_800_000 } else { 1_000_000 };
        pods.keys = options.objects.unwrap_or(if options.quick { full / 20 } else { full });
        for server @ Server { side, .. } in setting.servers() {
            let (pods, holdfast) = (&pods, &*options.holdfast);
            let mut trial = load(server, pods).map(|cluster| Trial { cluster, pods, holdfast });
            for ms in [0, 20] {
                let trial = trial.as_mut().map_err(|what| what.clone());
                let measured = trial.and_then(|trial| trial.measure(Duration::from_millis(ms)));
                let is_right =
                    measured.as_ref().is_ok_and(|(_, failed)| *failed == 0 || side == Side::Etcd);
                let labels = [&pods.keys.to_string(), side.name(), &format!("{ms} ms")];
                table.push_judged(&labels, measured.map(|(cells, _)| cells), is_right);
            }
        }
    }
    table.finish(options, "replace.md")
}

fn load(server: Server<'_>, pods: &Config) -> Result<Cluster, String> {
    let mut flags = vec![LARGE_QUOTA.to_owned()];
    let budget = format!("--memory-bytes={}", 4_u64 << 30);
    flags.extend((server.side == Side::Holdfast).then_some(budget));
    let cluster = server.start_with(3, flags, None)?;
    let endpoints = cluster.endpoints().to_vec();
    right(&Config { op: Op::Load, endpoints, conns: 3, inflight: 3, ..pods.clone() })?;
    Ok(cluster)
}

impl Trial<'_> {
    /// Replaces a member under load. Returns the row's table cells, and the number of failed calls.
    fn measure(&mut self, delay: Duration) -> Result<(String, u64), String> {
        self.cluster.find_leader()?;
        let updates =
            Config { endpoints: self.cluster.endpoints()[..1].to_vec(), ..self.pods.clone() };
        let is_over = AtomicBool::new(false);
        let (replaced, updated) = std::thread::scope(|scope| {
            let updated = scope.spawn(|| update(updates, &is_over));
            let replaced = self.replace(delay);
            is_over.store(true, Ordering::Relaxed);
            (replaced, joined(updated))
        });
        let (cells, tally) = (replaced?, updated?);
        let puts = tally.latencies.get(&Kind::Put).ok_or("no update was answered")?;
        let (p99, failed) =
            (puts.value_at_quantile(0.99) as f64 / 1e6, tally.errors.values().sum());
        let peaks = self.cluster.pids().into_iter().map(|pid| Usage::of(&[pid]));
        let peak = peaks.flatten().map(|usage| usage.resident_peak >> 20).max().unwrap_or(0);
        Ok((format!("{cells} {p99:.0} ms | {failed} | {peak} MiB |"), failed))
    }

    /// Replaces a follower. Returns the table cells that describe the new member.
    fn replace(&mut self, delay: Duration) -> Result<String, String> {
        let [leader, lost] = [0, 1].map(|nth| self.cluster.endpoints()[nth]);
        let old = loadgen::status_of(lost, None)?.member;
        let (at, members) = self.cluster.first_follower();
        let (name, folder) = (members.layout.name(at), members.layout.data_dir(at));
        members.kill(at)?;
        // Only rename the folder: deleting gigabytes would load the disk that all members share.
        let aside = folder.with_extension(format!("{old:x}"));
        std::fs::rename(&folder, aside).map_err(holdfast_jepsen::harness::at(&folder))?;
        let port = members.layout.ports[at].1;
        let port = if delay.is_zero() { Ok(port) } else { relay::start(port, delay) };
        let url = Scheme::Http.url(port.map_err(|error| format!("the relay: {error}"))?);
        let change = |words: &[&str]| change_members(self.holdfast, leader, words);
        change(&["remove", &format!("{old:x}")])?;
        let added = change(&["add", &name, "--learner", "--peer-urls", &url])?;
        let new = added.split_whitespace().nth(1).ok_or("`member add` has named no id")?;
        let initial = members.initial_cluster(&[0, 1, 2]).replace(&members.peer_url(at), &url);
        let mut command = members.command(at);
        command.args(["--initial-cluster-state", "existing", "--initial-cluster", &initial]);
        let begun = Instant::now();
        members.start_as(at, command.args(["--initial-advertise-peer-urls", &url]))?;
        let promoted = change(&["promote", new]);
        members.check_alive()?;
        promoted.and_then(|_| loadgen::wait_ready(lost, None, PATIENCE))?;
        let seconds = begun.elapsed().as_secs_f64();
        let snapshots = received_snapshots(lost).map_err(|error| format!("{lost}: {error}"))?;
        Ok(format!(
            "{seconds:.1} s | {snapshots} | {:.1} GB |",
            disk::bytes_below(&folder) as f64 / 1e9
        ))
    }
}

/// Repeats a command of `ctl member` until the leader accepts it. Returns its output.
fn change_members(holdfast: &Path, leader: SocketAddr, words: &[&str]) -> Result<String, String> {
    let mut command = Command::new(holdfast);
    command
        .args(["ctl", "--command-timeout=60s", &format!("--endpoints={leader}"), "member"])
        .args(words);
    let is_early =
        |what: &str| what.contains("in sync with leader") || what.contains("unhealthy cluster");
    retry(PATIENCE, Duration::from_millis(250), || match output_of(&mut command) {
        Err(what) if is_early(&what) => Err(what),
        output => Ok(output),
    })?
}

/// Updates random pods. After each period it compacts the revisions from before that period.
fn update(pods: Config, is_over: &AtomicBool) -> Result<Tally, String> {
    let mut updates =
        Config { rate: 1000.0, inflight: 512, warmup: 0.0, duration: PERIOD_SECONDS, ..pods };
    let mut all = Tally::default();
    while !is_over.load(Ordering::Relaxed) {
        let revision = all.revision;
        all.add(loadgen::run(&updates)?.tally);
        updates.seed = all.revision as u64;
        if revision > 0 {
            let compaction = Config { revision, ..Config::new(Op::Compact, &updates.endpoints) };
            all.add(loadgen::run(&compaction)?.tally);
        }
    }
    Ok(all)
}

fn received_snapshots(member: SocketAddr) -> std::io::Result<f64> {
    let page = metrics(member, Duration::from_secs(30))?;
    let series =
        page.lines().filter(|line| line.starts_with("etcd_network_snapshot_receive_success"));
    Ok(series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}
