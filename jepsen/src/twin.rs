//! Sends the same requests, in the same order, to a real etcd and to Holdfast, and compares every
//! field, code and text of their answers.
//!
//! Requests are generated from a seed ([`generate`]) or read from a [`script`]. An unexpected
//! difference ([`differences`]) is reported with both answers, and makes the command's exit code 1.
//!
//! Calls go by gRPC or through the JSON gateway ([`client`]), with TLS or without. Some values of `--area`
//! use the gRPC proxy, `ctl` or `util`. Nothing that depends on the speed of a server is compared.
//!
//! Worked example: `twin --area kv --seed 7 --requests 500` finds a difference at step 31. Then
//! `twin --script target/twin/kv-7.txt --until 31` repeats it, and `--shrink` makes the script
//! smaller.

pub mod certificates;
pub mod client;
pub mod differences;
pub mod generate;
pub mod recorded;
mod restored;
pub mod run;
pub mod script;
pub mod shrink;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use crate::faults::event_loop;
use crate::harness;
use crate::harness::{Cluster, Folder, Side, at};
use certificates::Certificates;
use client::{Access, ClusterClient};
use generate::{Area, Generator};
use run::{Outcome, Source};
use script::{Script, Setting};

/// The options of a comparison between etcd and Holdfast.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// Seed of the generated requests.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of requests for each area.
    #[arg(long, default_value_t = 300)]
    pub requests: usize,
    /// Number of members of each cluster.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub members: u8,
    /// Send calls through the JSON gateway if it supports their methods.
    #[arg(long)]
    pub json: bool,
    /// Use mutual TLS. The clients' certificates may name users.
    #[arg(long)]
    pub tls: bool,
    /// Only these areas.
    #[arg(long, value_delimiter = ',')]
    pub area: Vec<Area>,
    /// Run the steps of this file instead of generated ones.
    #[arg(long)]
    pub script: Option<PathBuf>,
    /// Run only this number of steps of the file.
    #[arg(long)]
    pub until: Option<usize>,
    /// Write a smaller file, without the steps that the last difference does not need.
    #[arg(long)]
    pub shrink: bool,
    /// Write etcd's answers into the file, and compare nothing.
    #[arg(long)]
    pub record: bool,
    /// Afterwards restore each server's snapshot on the other server, and compare their answers at
    /// every revision.
    #[arg(long, conflicts_with_all = ["tls", "script"])]
    pub restore: bool,
    /// End an area after this number of differences.
    #[arg(long, default_value_t = 10)]
    pub differences: usize,
    /// Folder for scripts and the servers' data.
    #[arg(long, default_value = "target/twin")]
    pub out: PathBuf,
    /// Holdfast's binary.
    #[arg(long, default_value_os_t = harness::default_holdfast())]
    pub holdfast: PathBuf,
    /// A binary of etcd, instead of building one.
    #[arg(long)]
    pub etcd: Option<PathBuf>,
}

/// Flags for every member on both sides. They make hashing passwords cheap.
pub const FLAGS: [&str; 2] = ["--bcrypt-cost", "4"];

/// Runs the comparison. Returns whether all differences are listed as intended. If not, the
/// exit code is 1. After an error, nothing could be compared, and the exit code is 2.
pub fn run(options: &Options) -> Result<bool, String> {
    fs::create_dir_all(&options.out).map_err(at(&options.out))?;
    let Some(etcd) = harness::given_or_built_etcd(options.etcd.as_deref())? else {
        eprintln!("no Go on this machine, so no etcd to compare with: nothing was done");
        return Ok(true);
    };
    if !options.record {
        harness::check_built(&options.holdfast)?;
    }
    let runtime = event_loop()?;
    let certificates = Certificates::make(&options.out.join("certificates"))?;
    let twins = Twins { options, etcd, certificates };
    runtime.block_on(async {
        match &options.script {
            Some(path) => twins.script(path).await,
            None => twins.areas().await,
        }
    })
}

/// The two binaries, and the options of the run.
pub struct Twins<'a> {
    options: &'a Options,
    etcd: PathBuf,
    /// The certificates of both sides, for settings with TLS.
    certificates: Certificates,
}

impl Twins<'_> {
    async fn areas(&self) -> Result<bool, String> {
        let Options { area: areas, members, json, tls, restore, .. } = self.options;
        let is_plain = *members == 1 && !json && !tls && !restore;
        if !is_plain && areas.iter().any(|area| area.needs_programs()) {
            let areas = "the areas proxy, namespace, ctl and util";
            return Err(format!("{areas} take none of --members, --json, --tls and --restore"));
        }
        let mut all = Area::value_variants().to_vec();
        all.retain(|area| is_plain || !area.needs_programs());
        let areas = if areas.is_empty() { &all } else { areas };
        let mut good = true;
        for &area in areas {
            good &= self.area(area).await?;
        }
        Ok(good)
    }

    async fn area(&self, area: Area) -> Result<bool, String> {
        let Options { seed, requests, members, json, tls, .. } = *self.options;
        let setting = Setting { members: members.into(), json, tls, ..area.setting() };
        let mut generator = Generator::new(seed, area, &setting);
        generator.read_flags(&self.etcd)?;
        let source = Source::Drawn(&mut generator, requests);
        let outcome = self.compare(&setting, source, self.options.differences).await?;
        let ways = [("json", json), ("tls", tls)].into_iter().filter(|(_, is)| *is);
        let ways: Vec<_> = ways.map(|(way, _)| way).collect();
        let name = [&[&*area.name(), &*seed.to_string()], &ways[..]].concat().join("-");
        let path = self.options.out.join(format!("{name}.txt"));
        let ways: String = ways.iter().map(|way| format!(" --{way}")).collect();
        let head = vec![format!("twin --area {} --seed {seed}{ways}", area.name())];
        let script = Script { head, setting, entries: outcome.entries.clone() };
        fs::write(&path, script.text()).map_err(at(&path))?;
        say(&format!("{} of seed {seed}", area.name()), &outcome, &path);
        Ok(outcome.is_good())
    }

    async fn script(&self, path: &Path) -> Result<bool, String> {
        let mut script = Script::load(path)?;
        if self.options.record {
            let (_cluster, mut side) = self.start(Side::Etcd, &script.setting).await?;
            let recorded = run::record(&mut side, &script).await?;
            fs::write(path, recorded.text()).map_err(at(path))?;
            println!("recorded {} steps in {}", recorded.entries.len(), path.display());
            return Ok(true);
        }
        script.entries.truncate(self.options.until.unwrap_or(usize::MAX));
        if self.options.shrink {
            return self.shrink(script, path).await;
        }
        let source = Source::Script(&script.entries);
        let outcome = self.compare(&script.setting, source, self.options.differences).await?;
        say(&path.display().to_string(), &outcome, path);
        Ok(outcome.is_good())
    }

    async fn shrink(&self, script: Script, path: &Path) -> Result<bool, String> {
        let Some(small) = shrink::shrink(self, script).await? else {
            println!("{}: nothing differs", path.display());
            return Ok(true);
        };
        let to = path.with_extension("small.txt");
        fs::write(&to, small.text()).map_err(at(&to))?;
        println!("{}\nwritten to {}", small.text(), to.display());
        Ok(false)
    }

    /// Runs steps on two new clusters.
    async fn compare(
        &self,
        setting: &Setting,
        source: Source<'_>,
        most: usize,
    ) -> Result<Outcome, String> {
        let (mut theirs, mut reference) = self.start(Side::Etcd, setting).await?;
        let (mut own, mut ours) = self.start(Side::Holdfast, setting).await?;
        let mut outcome = run::compare((&mut reference, &mut ours), source, most).await?;
        if self.options.restore {
            outcome.restored = self.restore(&mut reference, &mut ours).await?;
        }
        let died = |side: Side, cluster: &mut Cluster| {
            cluster.check_alive().err().map(|error| side.blame(&error))
        };
        outcome.died = died(Side::Etcd, &mut theirs).or_else(|| died(Side::Holdfast, &mut own));
        Ok(outcome)
    }

    /// Restores etcd's snapshot for Holdfast, and Holdfast's for etcd.
    async fn restore(
        &self,
        theirs: &mut ClusterClient,
        ours: &mut ClusterClient,
    ) -> Result<Vec<String>, String> {
        if !restored::open(theirs).await || !restored::open(ours).await {
            println!("  skipped: nobody can log in to save a snapshot");
            return Ok(Vec::new());
        }
        let Options { holdfast, out, .. } = self.options;
        let (to_ours, to_theirs) = ((Side::Holdfast, &**holdfast), (Side::Etcd, &*self.etcd));
        let (mut differences, one) = restored::compare(holdfast, theirs, to_ours, out).await?;
        let (more, other) = restored::compare(holdfast, ours, to_theirs, out).await?;
        println!("  restored for the other server: {one} and {other} revisions compared");
        differences.extend(more);
        Ok(differences)
    }

    async fn start(
        &self,
        side: Side,
        setting: &Setting,
    ) -> Result<(Cluster, ClusterClient), String> {
        let binary = match side {
            Side::Etcd => &self.etcd,
            Side::Holdfast => &self.options.holdfast,
        };
        let folder = Folder::within(&self.options.out, side.name())?;
        let (mut cluster, access) = prepare(binary, folder, setting, &self.certificates)?;
        let addresses = start(side, &mut cluster).await?;
        let mut client = ClusterClient::connect(side.name(), &addresses, access).await?;
        client.use_programs(side, &cluster.layout, setting.proxy.as_deref()).await?;
        Ok((cluster, client))
    }
}

/// Prepares a cluster for a setting, and starts no member. Also returns how clients connect to it.
fn prepare(
    binary: &Path,
    folder: Folder,
    setting: &Setting,
    certificates: &Certificates,
) -> Result<(Cluster, Access), String> {
    let mut cluster = Cluster::for_comparison(binary, folder, setting.members)?;
    cluster.layout.flags.extend(FLAGS.map(str::to_owned));
    cluster.layout.flags.extend_from_slice(&setting.flags);
    let certificates = setting.tls.then(|| certificates.clone());
    if let Some(certificates) = &certificates {
        cluster.use_tls(certificates.members.clone());
    }
    Ok((cluster, Access { json: setting.json, certificates }))
}

/// Starts all members, and waits until they serve. Returns their addresses, the leader's first.
async fn start(side: Side, cluster: &mut Cluster) -> Result<Vec<SocketAddr>, String> {
    cluster.start_missing()?;
    cluster.wait_until_ready().await.map_err(|error| side.blame(&error))?;
    let leader = cluster.leader().await.map_err(|error| side.blame(&error))?;
    Ok(cluster.client_addresses(leader))
}

fn say(what: &str, outcome: &Outcome, path: &Path) {
    let (steps, differences) = (outcome.entries.len(), outcome.differences.len());
    let answers = outcome.entries.iter().filter(|entry| !entry.lines.is_empty()).count();
    println!("{what}: {steps} steps, {differences} differences");
    println!("  {answers} steps had answers to compare");
    if let Some(what) = &outcome.died {
        println!("  {what}");
    }
    for (name, count) in &outcome.listed {
        println!("  listed: {name} ({count})");
    }
    outcome.restored.iter().for_each(|difference| println!("  {difference}"));
    for difference in &outcome.differences {
        let (path, at) = (path.display(), difference.at);
        println!("{}  again: twin --script {path} --until {at}", difference.text());
    }
}

impl Outcome {
    fn is_good(&self) -> bool {
        self.differences.is_empty() && self.died.is_none() && self.restored.is_empty()
    }
}
