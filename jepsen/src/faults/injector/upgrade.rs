//! The rolling upgrade, and the way back: members change their program one at a time.
//!
//! Worked example: three members begin with the earlier program. After three episodes all run the
//! present one, and after six all run the earlier one again. Their hashes are equal after each episode.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tonic::transport::Channel;

use super::operator::require;
use super::{Injector, members};
use crate::client::all_keys;
use crate::faults::observer::probe;
use crate::faults::programs::{Program, output};
use crate::faults::testbed::Stage;
use crate::harness::{Cluster, Folder, Signal};
use crate::proto::etcdserverpb::{self as pb, KvClient, MaintenanceClient};
use crate::proto::mvccpb::KeyValue;

/// The step that CHANGELOG.md names for the way back. The `sync` is for the fault `power-cut`.
const STEP_BACK: &str = "mv snap/db data && rm disowned && sync -f .";

impl Injector<'_> {
    /// Whether a member still has to change its program.
    pub(in crate::faults) fn is_upgrading(&self) -> bool {
        let last = if self.testbed.plan.goes_back { Stage::Back } else { Stage::Upgraded };
        self.testbed.members.iter().any(|member| member.stage < last)
    }

    /// Changes the program of one of the members that have made the fewest changes.
    pub(super) async fn upgrade(&mut self, order: &[usize]) -> Result<Option<String>, String> {
        let next = order.iter().min_by_key(|at| self.testbed.members[**at].stage);
        let Some(&at) = next.filter(|_| self.is_upgrading()) else { return Ok(None) };
        self.check_alive()?;
        let stage = &mut self.testbed.members[at].stage;
        *stage = if *stage == Stage::Earlier { Stage::Upgraded } else { Stage::Back };
        let change = if *stage == Stage::Back { "back to the earlier" } else { "to the present" };
        if self.testbed.cluster.signal(at, Signal::TERM).is_ok() {
            // Like a service manager, this kills a member that does not end in time.
            self.testbed.cluster.patience = Duration::from_secs(3);
            drop(self.testbed.cluster.wait_for_end(at).await);
        }
        self.testbed.kill(&[at]);
        let member = self.testbed.cluster.layout.member_dir(at);
        if self.testbed.members[at].stage == Stage::Back && member.join("snap/db").is_dir() {
            output(Command::new("sh").args(["-c", STEP_BACK]).current_dir(member))?;
        }
        if self.leaving != Some(at) {
            self.testbed.start(at)?;
        }
        Ok(Some(format!("{} changes {change} program", members(&[at]))))
    }

    /// Checks that all members have the same hash at one revision. Returns that revision.
    pub(super) async fn compare_hashes(&mut self) -> Result<i64, String> {
        let revision = self.insist(0, "does not serve", probe).await?;
        let mut hashes = Vec::new();
        for at in 0..self.testbed.plan.members {
            let hash = async |channel| {
                let request = pb::HashKvRequest { revision };
                Ok(MaintenanceClient::new(channel).hash_kv(request).await?.into_inner().hash)
            };
            hashes.push(self.insist(at, "computes no hash", hash).await?);
        }
        if hashes.iter().any(|hash| *hash != hashes[0]) {
            return Err(format!("the members have different hashes at r{revision}: {hashes:?}"));
        }
        Ok(revision)
    }

    /// Checks that both programs restore the archive that both have written.
    pub(in crate::faults) async fn restore_archive(&mut self) -> Result<(), String> {
        let Some(archive) = self.testbed.archive() else { return Ok(()) };
        let revision = self.compare_hashes().await?;
        let read = async |channel| all_pairs(channel, revision).await;
        let expected = self.insist(0, "does not list its keys", read).await?;
        let programs = self.testbed.programs;
        for program in programs.earlier.iter().chain([&programs.present]) {
            let folder = Folder::within(&self.testbed.cluster.layout.dir, "restored")?;
            let mut restored = Cluster::in_folder(&program.path, folder, 1)?;
            // The archive gets the newest revision within seconds.
            let restore = async |_| {
                let done = output(&mut restore_command(program, &restored, &archive, revision));
                require(done.is_ok(), &done.err().unwrap_or_default())
            };
            self.insist(0, "has an archive that cannot be restored", restore).await?;
            restored.start(0)?;
            let channel = restored.wait_until_ready().await?.remove(0);
            if all_pairs(channel, 0).await.map_err(|status| status.to_string())? != expected {
                let program = program.path.display();
                return Err(format!(
                    "{program} restores other keys from the archive at r{revision}"
                ));
            }
        }
        Ok(())
    }
}

fn restore_command(program: &Program, to: &Cluster, archive: &Path, revision: i64) -> Command {
    let mut util = program.util();
    util.args(["snapshot", "restore", "--from"]).arg(archive).args(to.identity(0));
    util.arg(format!("--to-revision={revision}"));
    util
}

/// The pairs without a lease. Those with one may expire in a restored member.
async fn all_pairs(channel: Channel, revision: i64) -> Result<Vec<KeyValue>, tonic::Status> {
    let answer = KvClient::new(channel).range(all_keys(revision)).await?;
    Ok(answer.into_inner().kvs.into_iter().filter(|pair| pair.lease == 0).collect())
}
