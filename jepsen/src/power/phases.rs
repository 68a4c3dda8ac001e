//! Starts each phase of the power test, such as a checkpoint, and cuts the power during that phase.
//! The test detects the beginning and the end of a phase from outside the member.
//!
//! Worked example: a checkpoint writes its value files first, and its manifest last. So a checkpoint
//! runs while a value file has a higher number than every manifest. A merge writes two such files.

use std::fs;
use std::path::Path;
use std::process::Command;

use clap::ValueEnum;

use super::rig::{Counts, Rig};
use super::{Options, Plan};
use crate::dice::Dice;
use crate::faults::injector::files::spoil;
use crate::faults::programs::output;
use crate::faults::testbed::volume::Volume;
use crate::harness::{Signal, at};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Phase {
    /// Members start with empty volumes.
    FirstStart,
    /// Clients write, and members start again after a cut.
    Writes,
    /// A member writes a checkpoint.
    Checkpoint,
    /// A checkpoint merges value files.
    Merge,
    /// A member receives a snapshot from the leader.
    Snapshot,
    /// A member repairs a damaged file.
    Repair,
    /// `snapshot restore` writes a data directory.
    Restore,
    /// A member starts in the data directory of etcd.
    Import,
    /// A member writes to its archive, which has a volume of its own.
    Archive,
}

/// The member that lags, or has the damaged file.
const VICTIM: usize = 2;

pub(super) async fn play(
    plan: Plan<'_>,
    options: &Options,
    folder: &Path,
) -> Result<Counts, String> {
    let members = match plan.phase {
        Phase::Snapshot | Phase::Repair => 3,
        Phase::Restore | Phase::Import | Phase::Archive => 1,
        _ => [1, 3][Dice::new(plan.seed).below(2) as usize],
    };
    let mut rig = Rig::new(plan, options, folder, members)?;
    let (snapshot, etcd) = (folder.join("snapshot.db"), folder.join("etcd"));
    if matches!(plan.phase, Phase::Restore | Phase::Import) && rig.dice.below(2) == 0 {
        let flag = format!("--wal-dir={}", rig.wal_dir(0).display());
        rig.cluster.layout.flags.push(flag);
    }
    match plan.phase {
        Phase::FirstStart => {}
        Phase::Restore => rig.save_snapshot(&snapshot).await?,
        Phase::Import => rig.save_data_of_etcd(&etcd).await?,
        Phase::Archive => rig.begin_archive(plan, &folder.join("archive")).await?,
        _ => rig.check().await?,
    }
    let saved = rig.ledger.writes().clone();
    for number in 1..=options.cuts {
        if matches!(plan.phase, Phase::FirstStart | Phase::Restore | Phase::Import) {
            rig.wipe()?;
            rig.rewind(&saved);
        }
        let outcome = async {
            match plan.phase {
                Phase::FirstStart => rig.cut_start().await?,
                Phase::Writes => rig.cut_writes().await?,
                Phase::Checkpoint => rig.cut_checkpoint(1).await?,
                Phase::Merge => rig.cut_checkpoint(2).await?,
                Phase::Snapshot => rig.cut_snapshot().await?,
                Phase::Repair => rig.cut_repair().await?,
                Phase::Restore => rig.cut_restore(&snapshot).await?,
                Phase::Import => rig.cut_import(&etcd).await?,
                Phase::Archive => rig.cut_archive().await?,
            }
            rig.check().await?;
            let has_damage = |at: &usize| rig.has_logged(*at, "found damage");
            match rig.members().into_iter().find(has_damage) {
                Some(at) if plan.phase != Phase::Repair => Err(format!("m{} has damage", at + 1)),
                _ => Ok::<(), String>(()),
            }
        };
        outcome.await.map_err(|error| format!("after cut {number}: {error}"))?;
    }
    if plan.phase == Phase::Archive {
        rig.restore_archive().await.map_err(|error| format!("from the archive: {error}"))?;
    }
    Ok(rig.counts())
}

impl Rig<'_> {
    /// Starts the members, and cuts the power before their first puts are acknowledged.
    async fn cut_start(&mut self) -> Result<(), String> {
        let (_load, puts) = (self.load(), self.puts());
        self.start_missing()?;
        self.cut(&self.members(), |_| true, |rig| rig.puts() > puts).await
    }

    async fn cut_writes(&mut self) -> Result<(), String> {
        let (_load, puts) = (self.load(), self.puts());
        self.cut(&self.members(), |_| true, |rig| rig.puts() > puts + 100).await?;
        if self.dice.once_in(2) { self.cut_start().await } else { Ok(()) }
    }

    /// Cuts the power in a checkpoint that has begun so many value files.
    async fn cut_checkpoint(&mut self, files: usize) -> Result<(), String> {
        let (_load, data) = (self.load(), self.data_dir(0).join("member/snap/db"));
        let unlisted = || {
            let manifest = names(&data, ".manifest").into_iter().max().unwrap_or_default();
            names(&data, ".values").into_iter().filter(|name| *name > manifest).count()
        };
        let victims = if self.dice.once_in(2) { self.members() } else { vec![0] };
        self.cut(&victims, |_| unlisted() >= files, |_| unlisted() == 0).await
    }

    async fn cut_snapshot(&mut self) -> Result<(), String> {
        self.cluster.kill(VICTIM)?;
        self.write(200).await?;
        let data = self.data_dir(VICTIM).join("member/snap/db");
        let before = names(&data, "");
        let has_new_file = || names(&data, "").iter().any(|name| !before.contains(name));
        self.start_missing()?;
        let is_saved = |rig: &mut Self| rig.has_logged(VICTIM, "received and saved");
        self.cut(&[VICTIM], |_| has_new_file(), is_saved).await
    }

    async fn cut_repair(&mut self) -> Result<(), String> {
        self.write(60).await?;
        self.stop(VICTIM).await?;
        // The others get a leader, which then reaches the victim before the victim votes.
        self.write(1).await?;
        let kinds = [("snap/db", ".values"), ("snap/db", ".pages"), ("wal", ".seg")];
        let (folder, ending) = kinds[self.dice.below(kinds.len() as u64) as usize];
        let folder = self.data_dir(VICTIM).join("member").join(folder);
        if let Some(file) = names(&folder, ending).into_iter().min().map(|name| folder.join(name)) {
            spoil(&file, &mut self.dice).map_err(at(&file))?;
        }
        self.volumes[VICTIM].sync()?;
        self.start_missing()?;
        let logged = |text| move |rig: &mut Self| rig.has_logged(VICTIM, text);
        self.cut(&[VICTIM], logged("damage"), logged("repaired damage")).await
    }

    async fn save_snapshot(&mut self, file: &Path) -> Result<(), String> {
        self.start_missing()?;
        self.write(300).await?;
        let mut ctl = Command::new(&self.cluster.layout.binary);
        ctl.args(["ctl", "--endpoints", &self.cluster.client_url(0), "snapshot", "save"]);
        output(ctl.arg(file)).map(drop)
    }

    /// An interrupted restore must refuse a start unless it is complete, and can be repeated.
    async fn cut_restore(&mut self, snapshot: &Path) -> Result<(), String> {
        self.start_as(0, self.restore().arg(snapshot))?;
        let mut has_succeeded = false;
        let has_ended = |rig: &mut Self| {
            let status = rig.cluster.exit_status(0);
            has_succeeded = status.is_some_and(|status| status.success());
            status.is_some()
        };
        self.cut(&[0], |_| true, has_ended).await?;
        if has_succeeded {
            return Ok(());
        }
        // Before the restore has named a file, its directory is as good as a missing one.
        if !names(&self.data_dir(0).join("member"), "").is_empty() {
            self.start_missing()?;
            match self.cluster.wait_until_ready().await {
                Ok(_) => return Ok(()),
                Err(_) if self.has_logged(0, "has not finished") => {}
                Err(error) => return Err(format!("the start is not refused in words: {error}")),
            }
        }
        self.start_as(0, self.restore().arg(snapshot))?;
        self.wait_for_success(0).await.map_err(|error| format!("the repeated restore: {error}"))
    }

    async fn save_data_of_etcd(&mut self, copy: &Path) -> Result<(), String> {
        let etcd = self.options.etcd.as_ref().expect("the phase is skipped otherwise");
        let etcd = fs::canonicalize(etcd).map_err(at(etcd))?;
        let mut layout = self.cluster.layout.clone();
        layout.flags.retain(|flag| flag.starts_with("--wal-dir"));
        self.start_as(0, Command::new(etcd).args(layout.arguments(0)))?;
        self.write(300).await?;
        self.stop(0).await?;
        copy_folder(&self.volumes[0].folder, copy)
    }

    async fn cut_import(&mut self, data_of_etcd: &Path) -> Result<(), String> {
        copy_folder(data_of_etcd, &self.volumes[0].folder)?;
        self.volumes[0].sync()?;
        self.cut_start().await?;
        // The second cut hits the start that finishes the first one's work.
        if self.dice.once_in(2) { self.cut_start().await } else { Ok(()) }
    }

    async fn begin_archive(&mut self, plan: Plan<'_>, folder: &Path) -> Result<(), String> {
        self.volumes.push(Volume::new(plan.file_system, folder, self.dice.fork(1))?);
        self.cluster.layout.flags.push(format!("--archive-url={}", folder.join("all").display()));
        self.check().await
    }

    /// The phase lasts from the first flush of the archive's volume until that volume is quiet.
    async fn cut_archive(&mut self) -> Result<(), String> {
        self.write(50).await?;
        let (before, mut polls) = (self.volumes[1].flushes(), 0..150);
        let has_ended =
            |rig: &mut Self| rig.volumes[1].flushes() > before && polls.next().is_none();
        self.cut(&[1, 0], |_| true, has_ended).await
    }

    /// The archive must be whole, and have all acknowledged writes after an orderly stop.
    async fn restore_archive(&mut self) -> Result<(), String> {
        self.stop(0).await?;
        let archive = self.volumes[1].folder.join("all");
        let mut verify = Command::new(&self.cluster.layout.binary);
        output(verify.args(["util", "snapshot", "verify", "--all", "--from"]).arg(&archive))?;
        self.wipe()?;
        self.cluster.layout.flags.pop();
        self.start_as(0, self.restore().arg("--from").arg(archive))?;
        self.wait_for_success(0).await?;
        self.check().await
    }

    fn restore(&self) -> Command {
        let mut restore = Command::new(&self.cluster.layout.binary);
        restore.args(["util", "snapshot", "restore"]).args(self.cluster.identity(0));
        restore.args(self.cluster.layout.flags.iter().filter(|flag| flag.starts_with("--wal-dir")));
        restore
    }

    async fn stop(&mut self, at: usize) -> Result<(), String> {
        self.cluster.signal(at, Signal::TERM)?;
        self.cluster.wait_for_end(at).await?;
        self.cluster.kill_together(&[at]);
        Ok(())
    }

    async fn wait_for_success(&mut self, at: usize) -> Result<(), String> {
        let status = self.cluster.wait_for_end(at).await?;
        self.cluster.kill_together(&[at]);
        if status.success() { Ok(()) } else { Err(self.cluster.layout.last_lines(at, 2)) }
    }
}

/// The names in a folder that have this ending.
fn names(folder: &Path, ending: &str) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.ends_with(ending)).collect()
}

/// Copies the content of a folder into another one.
fn copy_folder(from: &Path, to: &Path) -> Result<(), String> {
    let mut copy = Command::new("cp");
    output(copy.args(["--archive", "--sparse=always", "-T"]).arg(from).arg(to)).map(drop)
}
