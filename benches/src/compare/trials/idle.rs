//! Measures what idle clusters of three members cost.
//!
//! Each cluster gets 200 keys through one connection, which is then closed. Holdfast runs with
//! eight extra edge threads, as on a large machine. The row `one` has one cluster. The row `many`
//! has a hundred with TLS. If a cluster fails to start, the row measures the earlier ones. Memory
//! is the proportional set size, which counts shared pages once.
//!
//! Worked example: `compare idle --rows many --clusters 20 --seconds 60`.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{Table, right};
use crate::compare::cluster::{Cluster, Server, Side};
use crate::compare::rows::is_named;
use crate::compare::{Options, Setting, disk};
use crate::loadgen::{self, Config, Footprint, Op, Tls, Usage};

pub(crate) const IDS: [&str; 2] = ["one", "many"];

const MEMBERS: usize = 3;
const KEYS: u64 = 200;

/// The wait for startup threads to end, and for the allocator to return freed memory.
const SETTLING: Duration = Duration::from_secs(12);

const HEAD: &str = "| server | TLS | clusters | a member: memory, MiB | millicores | threads | disk, MiB \
                    | all: memory, MiB | cores | elections |\n|---|---|---|---|---|---|---|---|---|---|\n";

struct Trial<'a> {
    server: Server<'a>,
    clusters: u32,
    tls: Option<Tls>,
    time: Duration,
}

/// Measures both sides, and prints a table. Returns whether all runs were free of errors.
pub(crate) fn run(options: &Options, setting: &Setting) -> Result<bool, String> {
    let mut table = Table::new(HEAD, setting);
    let shortened = |full: u32| if options.quick { full / 10 } else { full };
    for id in IDS.into_iter().filter(|id| is_named(id, &options.rows)) {
        let (clusters, seconds, tls) = match id {
            "one" => (1, 60, None),
            _ => {
                let tls = Tls::provide(&setting.certificates)?;
                (options.clusters.unwrap_or(shortened(100)), 600, Some(tls))
            }
        };
        let time = options.time_or(shortened(seconds).into())?;
        for server in setting.servers() {
            let cells = Trial { server, clusters, tls: tls.clone(), time }.run(setting);
            table.push(&[server.side.name(), if tls.is_some() { "yes" } else { "no" }], cells);
        }
    }
    table.finish(options, "idle.md")
}

impl Trial<'_> {
    fn run(&self, setting: &Setting) -> Result<String, String> {
        let folder = |number| setting.data.join(format!("idle-{number}"));
        let started = (0..self.clusters).map_while(|number| {
            let report = |what: &String| setting.say(&format!("cluster {number} fails: {what}"));
            self.start(&folder(number)).inspect_err(report).ok()
        });
        let cells = self.measure(started.collect());
        // Each cluster removes only its own subfolder, so remove the parent folders here.
        (0..self.clusters).for_each(|number| drop(fs::remove_dir(folder(number))));
        cells
    }

    fn start(&self, data: &Path) -> Result<Cluster, String> {
        let edges = (self.server.side == Side::Holdfast).then(|| "--edge-threads=8".to_owned());
        let server = Server { data, ..self.server };
        let cluster = server.start_with(MEMBERS, Vec::from_iter(edges), self.tls.clone())?;
        let load = Config::new(Op::Load, &cluster.endpoints()[..1]);
        let load = Config { keys: KEYS, conns: 1, tls: self.tls.clone(), ..load };
        right(&load).map(|_| cluster)
    }

    fn measure(&self, mut clusters: Vec<Cluster>) -> Result<String, String> {
        if clusters.is_empty() {
            return Err("no cluster has started".into());
        }
        let pids: Vec<u32> = clusters.iter().flat_map(Cluster::pids).collect();
        let terms_before = terms(&clusters)?;
        std::thread::sleep(SETTLING);
        let (begun, before) = (Instant::now(), Usage::of(&pids)?);
        std::thread::sleep(self.time);
        clusters.iter_mut().try_for_each(Cluster::check_alive)?;
        let cores = (Usage::of(&pids)?.cpu - before.cpu) / begun.elapsed().as_secs_f64();
        let Footprint { proportional_bytes, threads } = Footprint::of(&pids)?;
        let elections = terms(&clusters)? - terms_before;
        let disk_bytes = clusters.iter().map(|cluster| disk::bytes_below(cluster.folder())).sum();
        let [memory, disk] =
            [proportional_bytes, disk_bytes].map(|it| it as f64 / f64::from(1 << 20));
        let each = [memory, cores * 1e3, threads as f64, disk];
        let each = each.map(|all| format!("{:.1}", all / pids.len() as f64)).join(" | ");
        let (started, wanted) = (clusters.len(), self.clusters);
        Ok(format!("{started} of {wanted} | {each} | {memory:.0} | {cores:.3} | {elections} |"))
    }
}

/// The sum of the clusters' terms, which each election raises.
fn terms(clusters: &[Cluster]) -> Result<u64, String> {
    let status = |cluster: &Cluster| loadgen::status_of(cluster.endpoints()[0], cluster.tls());
    clusters.iter().map(|cluster| Ok(status(cluster)?.term)).sum()
}
