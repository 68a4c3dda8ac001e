//! The members of one round of the power test, each on its own volume: their starts, the cuts, and
//! the check after a cut.
//!
//! Worked example: a restore has needed 30 flushes when it last ran to its end. The next cut then
//! comes during one of its first 34 flushes, or right after its end.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::Channel;

use super::ledger::{Ledger, Writes};
use super::{Options, Plan};
use crate::client::all_keys;
use crate::dice::Dice;
use crate::faults::testbed::volume::Volume;
use crate::faults::testbed::{disk, on_own_thread};
use crate::harness::{Cluster, Layout, at, remove};
use crate::proto::etcdserverpb::{HashKvRequest, KvClient, MaintenanceClient};
use crate::proto::mvccpb::KeyValue;

/// Elections are quick, checkpoints are frequent, and a member that was away needs a snapshot.
const FLAGS: [&str; 5] = [
    "--heartbeat-interval=20",
    "--election-timeout=200",
    "--snapshot-count=40",
    "--snapshot-catchup-entries=20",
    "--scrub-interval=1s",
];

/// How long a cut waits for the beginning of its phase, and for the end.
const PHASE_PATIENCE: Duration = Duration::from_secs(8);

/// A cut may come up to this many flushes after the end of its phase.
const FLUSHES_AFTER: u64 = 4;

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub cuts: u64,
    /// The cuts that came after the beginning of their phase was seen, and before its end was.
    pub hits: u64,
    pub lost_sectors: u64,
    pub puts: u64,
}

impl Counts {
    pub(super) fn add(&mut self, other: Counts) {
        self.cuts += other.cuts;
        self.hits += other.hits;
        self.lost_sectors += other.lost_sectors;
        self.puts += other.puts;
    }
}

pub(super) struct Rig<'a> {
    pub options: &'a Options,
    /// Declared before the volumes, so that the processes end before the volumes are unmounted.
    pub cluster: Cluster,
    /// One volume for each member, and perhaps one for the archive.
    pub volumes: Vec<Volume>,
    pub ledger: Ledger,
    pub dice: Dice,
    /// The number of flushes that the phase has needed when it last ran to its end.
    phase_flushes: Option<u64>,
    /// The length of each member's log file at its last start.
    log_starts: Vec<usize>,
    counts: Counts,
}

impl<'a> Rig<'a> {
    pub(super) fn new(
        plan: Plan,
        options: &'a Options,
        folder: &Path,
        members: usize,
    ) -> Result<Rig<'a>, String> {
        let mut layout = Layout::local(&options.binary, folder, members).map_err(at(folder))?;
        layout.flags.extend(FLAGS.map(String::from));
        layout.flags.push(format!("--disk-driver={}", plan.disk_driver));
        layout.flags.extend_from_slice(&options.flags);
        let dice = Dice::new(plan.seed);
        let volume = |at| Volume::new(plan.file_system, &layout.data_dir(at), dice.fork(at as u64));
        Ok(Rig {
            options,
            volumes: (0..members).map(volume).collect::<Result<_, _>>()?,
            cluster: Cluster::new(layout),
            ledger: Ledger::default(),
            dice,
            phase_flushes: None,
            log_starts: vec![0; members],
            counts: Counts::default(),
        })
    }

    pub(super) fn counts(&self) -> Counts {
        let lost_sectors = self.volumes.iter().map(|volume| volume.lost_sectors).sum();
        Counts { lost_sectors, puts: self.counts.puts + self.puts() as u64, ..self.counts }
    }

    pub(super) fn members(&self) -> Vec<usize> {
        (0..self.cluster.size()).collect()
    }

    /// The member makes this folder itself, so it must also make the folder's name durable.
    pub(super) fn data_dir(&self, at: usize) -> PathBuf {
        self.volumes[at].folder.join("data")
    }

    pub(super) fn wal_dir(&self, at: usize) -> PathBuf {
        self.volumes[at].folder.join("log")
    }

    /// Kills all members, and removes their files.
    pub(super) fn wipe(&mut self) -> Result<(), String> {
        self.cluster.kill_together(&self.members());
        let wipe = |at| {
            [self.data_dir(at), self.wal_dir(at)].iter().try_for_each(|folder| remove(folder))?;
            self.volumes[at].sync()
        };
        self.members().into_iter().try_for_each(wipe)
    }

    /// Forgets the writes after `saved`, because the members begin again from that state.
    pub(super) fn rewind(&mut self, saved: &Writes) {
        self.counts.puts += (self.puts() - saved.puts()) as u64;
        self.ledger = Ledger::default();
        self.ledger.writes().clone_from(saved);
    }

    /// Runs a command as the process of a member, with the flag for the member's data directory.
    pub(super) fn start_as(&mut self, at: usize, command: &mut Command) -> Result<(), String> {
        self.log_starts[at] = self.cluster.layout.log_text(at).len();
        command.arg("--data-dir").arg(self.data_dir(at));
        let (cluster, is_control) = (&mut self.cluster, self.options.skip_folder_syncs);
        let listener = on_own_thread(|| {
            let listener = is_control.then(disk::install_filter).transpose();
            let listener = listener.map_err(|cause| format!("seccomp: {cause}"))?;
            cluster.start_as(at, command).map(|()| listener).map_err(String::from)
        })?;
        if let Some(listener) = listener {
            let disk = disk::Disk::default();
            disk.set(disk::Condition::SkipsFolderSyncs);
            disk.serve(listener);
        }
        Ok(())
    }

    pub(super) fn start_missing(&mut self) -> Result<(), String> {
        for at in self.members() {
            if self.cluster.process(at).is_none() {
                self.start_as(at, &mut self.cluster.command(at))?;
            }
        }
        Ok(())
    }

    /// Whether a member has logged a text since its last start.
    pub(crate) fn has_logged(&self, at: usize, text: &str) -> bool {
        let log = self.cluster.layout.log_text(at);
        log.get(self.log_starts[at]..).is_some_and(|new| new.contains(text))
    }

    /// Writes to all members until the result is dropped.
    pub(super) fn load(&mut self) -> JoinSet<()> {
        let urls = Vec::from_iter(self.members().iter().map(|at| self.cluster.client_url(*at)));
        self.ledger.load(&urls, &mut self.dice)
    }

    pub(super) fn puts(&self) -> usize {
        self.ledger.writes().puts()
    }

    /// Writes until so many more puts are acknowledged.
    pub(super) async fn write(&mut self, puts: usize) -> Result<(), String> {
        let (_load, wanted, began) = (self.load(), self.puts() + puts, Instant::now());
        while self.puts() < wanted {
            self.cluster.check_alive()?;
            if began.elapsed() > self.cluster.patience {
                return Err(format!("{puts} puts were not acknowledged in time"));
            }
            sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Waits until a condition holds. Returns whether it does.
    pub(super) async fn wait_for(&mut self, mut condition: impl FnMut(&mut Self) -> bool) -> bool {
        let began = Instant::now();
        while !condition(self) {
            if began.elapsed() > PHASE_PATIENCE {
                return false;
            }
            sleep(Duration::from_millis(1)).await;
        }
        true
    }

    /// Cuts the power of some volumes during a random flush of the first one, or when the phase has
    /// ended. Then kills their members, and brings the power back.
    pub(super) async fn cut(
        &mut self,
        volumes: &[usize],
        has_begun: impl FnMut(&mut Self) -> bool,
        mut has_ended: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), String> {
        let (has_begun, first) = (self.wait_for(has_begun).await, volumes[0]);
        let flushes_before = self.volumes[first].flushes();
        if let Some(flushes) = self.phase_flushes {
            self.volumes[first].cut_after(self.dice.below(flushes + FLUSHES_AFTER));
        }
        self.wait_for(|rig| rig.volumes[first].is_cut() || !has_begun || has_ended(rig)).await;
        if self.volumes[first].is_cut() {
            self.counts.hits += u64::from(has_begun);
        } else if has_begun {
            self.phase_flushes = Some(self.volumes[first].flushes() - flushes_before);
            sleep(self.dice.within(Duration::from_millis(20))).await;
        }
        volumes.iter().for_each(|at| self.volumes[*at].cut());
        let members = self.members().into_iter().filter(|at| volumes.contains(at));
        self.cluster.kill_together(&Vec::from_iter(members));
        self.counts.cuts += 1;
        volumes.iter().try_for_each(|at| self.volumes[*at].restart())
    }

    /// Starts all members with their usual flags. Each must have all acknowledged writes and the
    /// same hash as the others, and the cluster must take writes.
    pub(super) async fn check(&mut self) -> Result<(), String> {
        self.start_missing()?;
        let began = Instant::now();
        loop {
            let mut hashes = Vec::new();
            for (at, channel) in self.cluster.wait_until_ready().await?.into_iter().enumerate() {
                let state = read(channel).await;
                if let Ok((pairs, _)) = &state {
                    let checked = self.ledger.writes().check(pairs);
                    checked.map_err(|why| format!("m{}: {why}", at + 1))?;
                }
                hashes.push(state.map(|(_, hash)| hash).map_err(|status| status.to_string()));
            }
            // A repair or an unanswered put may still be under way.
            if hashes.iter().all(|hash| hash.is_ok() && *hash == hashes[0]) {
                return self.write(1).await;
            }
            if began.elapsed() > self.cluster.patience {
                return Err(format!("the members have different hashes: {hashes:?}"));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// All pairs of a member, and the hash of all its revisions.
async fn read(channel: Channel) -> Result<(Vec<KeyValue>, u32), Status> {
    let pairs = KvClient::new(channel.clone()).range(all_keys(0)).await?.into_inner().kvs;
    let hash = MaintenanceClient::new(channel).hash_kv(HashKvRequest { revision: 0 }).await?;
    Ok((pairs, hash.into_inner().hash))
}
