//! What an operator does through etcd's API: waits for members, replaces them, compacts, and
//! restores the cluster.
//!
//! A request may time out and still take effect. So each step of a replacement looks at the list of
//! members first, and is repeated until the list shows its result.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::{Injector, members};
use crate::client;
use crate::faults::observer::probe;
use crate::faults::programs::output;
use crate::harness::{MemberAccess, at};
use crate::proto::etcdserverpb::{self as pb, ClusterClient, KvClient, MaintenanceClient};

/// The timeout for a healed cluster to complete a request, including retries.
const PATIENCE: Duration = Duration::from_secs(60);

/// The timeout for one attempt.
const ATTEMPT: Duration = Duration::from_secs(2);

pub(in crate::faults) struct Backup {
    file: PathBuf,
    pub revision: i64,
}

impl Injector<'_> {
    /// Waits until every member takes a write, answers a linearizable read, and lists all members
    /// as voters.
    pub(in crate::faults) async fn wait_for_service(&mut self) -> Result<(), String> {
        let size = self.testbed.plan.members;
        for at in 0..size {
            let serves = async |channel: Channel| {
                client::read(channel.clone(), "probe").await?;
                probe(channel.clone()).await?;
                let list = list(channel).await?;
                let is_whole = list.len() == size && list.iter().all(|is| !is.is_learner);
                require(is_whole, "a voter is missing in its list of members")
            };
            self.insist(at, "does not serve", serves).await?;
        }
        Ok(())
    }

    /// Fails unless each member has exactly this many keys of clients at a revision, and the probe.
    pub(in crate::faults) async fn count_keys(
        &mut self,
        revision: i64,
        keys: usize,
    ) -> Result<(), String> {
        let all = pb::RangeRequest { count_only: true, ..client::all_keys(revision) };
        for at in 0..self.testbed.plan.members {
            let count = async |channel| KvClient::new(channel).range(all.clone()).await;
            let count = self.insist(at, "does not count its keys", count).await?.into_inner().count;
            if count != keys as i64 + 1 {
                let name = members(&[at]);
                return Err(format!(
                    "{name} has {count} keys at r{revision}, not {keys} and the probe"
                ));
            }
        }
        Ok(())
    }

    /// Whether a member has opened its data, and is not stopped.
    pub(super) async fn answers_status(&self, at: usize) -> bool {
        self.attempt(at, &mut client::status).await.is_ok()
    }

    /// Waits until a member does not acknowledge a write.
    pub(super) async fn wait_for_refusal(&mut self, at: usize) -> Result<(), String> {
        let began = Instant::now();
        while self.attempt(at, &mut probe).await.is_ok() {
            if began.elapsed() > PATIENCE {
                let name = members(&[at]);
                return Err(format!("{name} still acknowledges writes after {PATIENCE:?}"));
            }
            sleep(Duration::from_millis(100)).await;
        }
        self.check_alive()
    }

    /// Waits until the scrubber has read all files of a member, and no damage is left.
    pub(super) async fn wait_for_repair(&mut self, at: usize) -> Result<(), String> {
        let endpoints = &self.testbed.endpoints;
        let access = MemberAccess::new(endpoints.addresses[at], endpoints.tls.clone());
        let mut first = None;
        let is_repaired = async |_| {
            let mut stream = access.open().await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
            stream.flush().await?;
            let mut text = Vec::new();
            // Ignores errors, since TLS may close without notice. A truncated text fails below for
            // lack of a metric.
            drop(stream.read_to_end(&mut text).await);
            let passes = metric(&text, "holdfast_scrub_passes_total")?;
            // Waits for two passes, because the first may have begun before the damage.
            require(passes >= *first.get_or_insert(passes) + 2.0, "the scrubber does not finish")?;
            require(metric(&text, "holdfast_damaged_places")? == 0.0, "it reports damaged places")
        };
        self.insist(at, "has not repaired its damage", is_repaired).await
    }

    /// Makes one attempt to remove a member, while the other faults are active.
    pub(super) async fn begin_removal(&mut self, victim: usize) -> String {
        self.leaving = Some(victim);
        let (url, other) =
            (self.testbed.peer_url(victim), (victim + 1) % self.testbed.plan.members);
        // Ignores a failure, because `replace` repeats the request.
        drop(self.attempt(other, &mut async |channel| remove(channel, &url).await).await);
        format!("{} is removed, and added again without data", members(&[victim]))
    }

    /// Removes a member, and adds an empty one with its name and URLs, as a learner or as a voter.
    pub(super) async fn replace(&mut self, victim: usize) -> Result<(), String> {
        let (size, url) = (self.testbed.plan.members, self.testbed.peer_url(victim));
        let other = (victim + 1) % size;
        self.insist(other, "does not remove a member", async |to| remove(to, &url).await).await?;
        self.testbed.kill(&[victim]);
        self.wipe(victim)?;
        let is_learner = self.dice.once_in(2);
        let add = async |channel: Channel| {
            if find(channel.clone(), &url).await?.is_none() {
                let request = pb::MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner };
                ClusterClient::new(channel).member_add(request).await?;
            }
            Ok(())
        };
        self.insist(other, "does not add a member", add).await?;
        // Waits until all members list the new one, because it may fetch the member list from any
        // of them.
        for at in (0..size).filter(|at| *at != victim) {
            let lists = async |to| require(find(to, &url).await?.is_some(), "it is missing");
            self.insist(at, "does not list the new member", lists).await?;
        }
        (self.leaving, self.testbed.members[victim].has_joined) = (None, true);
        self.testbed.start(victim)?;
        let promote = async |channel: Channel| {
            if let Some(learner) = find(channel.clone(), &url).await?.filter(|is| is.is_learner) {
                let request = pb::MemberPromoteRequest { id: learner.id };
                ClusterClient::new(channel).member_promote(request).await?;
            }
            Ok(())
        };
        self.insist(other, "does not promote the new member", promote).await
    }

    /// Asks one member to compact, and a second one if that fails. Other faults may prevent both.
    pub(super) async fn compact(&mut self, order: &[usize]) -> Option<String> {
        let kept = if self.dice.once_in(2) { 0 } else { self.dice.below(100) as i64 };
        let observer = &self.testbed.observer;
        let mut compact = async |channel: Channel| {
            let newest = client::read(channel.clone(), "probe").await?.header.unwrap_or_default();
            let (mut kv, revision) = (KvClient::new(channel), (newest.revision - kept).max(1));
            observer.compacts(revision);
            kv.compact(pb::CompactionRequest { revision, physical: false }).await?;
            Ok(format!("the revisions before r{revision} are compacted"))
        };
        for at in order.iter().take(2) {
            if let Ok(text) = self.attempt(*at, &mut compact).await {
                return Some(text);
            }
        }
        None
    }

    /// Saves the snapshot of a random member.
    pub(in crate::faults) async fn back_up(&mut self) -> Result<Backup, String> {
        let save = async |channel| {
            let snapshot = MaintenanceClient::new(channel).snapshot(pb::SnapshotRequest {}).await;
            let (mut pieces, mut bytes) = (snapshot?.into_inner(), Vec::new());
            while let Some(piece) = pieces.message().await? {
                bytes.extend_from_slice(&piece.blob);
            }
            Ok(bytes)
        };
        let source = self.order()[0];
        let bytes = self.insist(source, "does not send a snapshot", save).await?;
        let file = self.testbed.cluster.layout.dir.join("snapshot.db");
        fs::write(&file, bytes).map_err(at(&file))?;
        let mut util = self.testbed.programs.present.util();
        let status = output(util.args(["snapshot", "status", "-w", "json"]).arg(&file))?;
        let parsed = serde_json::from_str::<serde_json::Value>(&status).unwrap_or_default();
        let revision = parsed["revision"].as_i64();
        let revision =
            revision.ok_or_else(|| format!("snapshot status has no revision: {status}"))?;
        Ok(Backup { file, revision })
    }

    /// Kills all members, and restores each one's data directory from the snapshot.
    pub(in crate::faults) fn restore(&mut self, backup: &Backup) -> Result<(), String> {
        let all = Vec::from_iter(0..self.testbed.plan.members);
        self.kill(&all)?;
        for at in all {
            self.wipe(at)?;
            self.testbed.members[at].has_joined = false;
            let mut util = self.testbed.programs.present.util();
            output(
                util.args(["snapshot", "restore", "--bump-revision=0"])
                    .arg(&backup.file)
                    .args(self.testbed.identity(at)),
            )?;
        }
        Ok(())
    }

    /// Repeats a step on a member until it succeeds.
    pub(super) async fn insist<T>(
        &mut self,
        at: usize,
        complaint: &str,
        mut step: impl AsyncFnMut(Channel) -> Result<T, Status>,
    ) -> Result<T, String> {
        let began = Instant::now();
        loop {
            let result = self.attempt(at, &mut step).await;
            self.check_alive()?;
            match result {
                Ok(value) => return Ok(value),
                Err(status) if began.elapsed() > PATIENCE => {
                    let (name, cause) = (members(&[at]), status.message());
                    return Err(format!("{name} {complaint} after {PATIENCE:?}: {cause}"));
                }
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    async fn attempt<T>(
        &self,
        at: usize,
        step: &mut impl AsyncFnMut(Channel) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let channel = self.testbed.endpoints.connect(at).await;
        let channel = channel.ok_or_else(|| Status::unavailable("it accepts no connection"))?;
        timeout(ATTEMPT, step(channel))
            .await
            .map_err(|_| Status::unavailable("it does not answer"))?
    }
}

async fn list(channel: Channel) -> Result<Vec<pb::Member>, Status> {
    let request = pb::MemberListRequest { linearizable: true };
    Ok(ClusterClient::new(channel).member_list(request).await?.into_inner().members)
}

async fn find(channel: Channel, url: &String) -> Result<Option<pb::Member>, Status> {
    Ok(list(channel).await?.into_iter().find(|member| member.peer_ur_ls.contains(url)))
}

async fn remove(channel: Channel, url: &String) -> Result<(), Status> {
    if let Some(member) = find(channel.clone(), url).await? {
        ClusterClient::new(channel)
            .member_remove(pb::MemberRemoveRequest { id: member.id })
            .await?;
    }
    Ok(())
}

fn metric(page: &[u8], name: &str) -> Result<f64, Status> {
    let page = String::from_utf8_lossy(page);
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.ok_or_else(|| Status::not_found(format!("it has no metric {name}")))
}

pub(super) fn require(holds: bool, otherwise: &str) -> Result<(), Status> {
    if holds { Ok(()) } else { Err(Status::unavailable(otherwise)) }
}
