//! The state of all members. Each member serves a summary of itself at its peer URLs, and the member
//! with the console collects the summaries.
//!
//! Laws:
//!  1. The overview needs no quorum, and a silent peer delays it by [`PATIENCE`] at most.
//!  2. A summary names no key, user or file, because a peer URL without TLS needs no login.
//!  3. All viewers share one round of requests to the peers.
//!  4. A lag is never overstated: it counts from a commit index that was known before the member
//!     told its applied index.
//!
//! Worked example: this member has committed entry 900, and asks m2, which has applied entry 880.
//! The lag of m2 is 20 entries.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_core::api::response;
use holdfast_core::fencing::advice::Finding;
use holdfast_core::id::MemberId;
use holdfast_core::machine;
use holdfast_core::store::View;
use holdfast_core::takeover::Mixed;
use holdfast_http::takeover::EtcdProtocol;
use holdfast_member::config::MemberConfig;
use holdfast_member::member::Member;
use holdfast_member::services::EdgeServices;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_storage::disk::{Disk, FileDisk};
use holdfast_telemetry::metrics::{Metrics, resident_bytes};
use holdfast_telemetry::monitor::key_text::text;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::background::Background;
use super::folders::Span;

pub(crate) const SUMMARY_PATH: &str = "/holdfast/summary";
const PATIENCE: Duration = Duration::from_secs(1);
/// How long the answers of the peers, and the free space of the disk, are cached.
const MEMBERS_AGE: Duration = Duration::from_secs(1);
const DISK_AGE: Duration = Duration::from_secs(5);

pub struct Overview {
    config: Rc<MemberConfig>,
    services: Rc<RefCell<EdgeServices>>,
    metrics: Rc<Metrics>,
    takeover: Rc<dyn EtcdProtocol>,
    disk: Background,
    members: Mutex<Option<(Instant, Value)>>,
}

impl Overview {
    pub fn new(
        member: &Member<TokioRuntime>,
        metrics: Rc<Metrics>,
        takeover: Rc<dyn EtcdProtocol>,
        disk: &Arc<FileDisk>,
    ) -> Overview {
        // A strong reference would keep the data directory locked.
        let disk = Arc::downgrade(disk);
        let space = move || {
            let space = disk.upgrade().and_then(|disk| disk.space().ok());
            json!(space.map(|space| [space.total.saturating_sub(space.free), space.total]))
        };
        Overview {
            config: member.config.clone(),
            services: member.sessions.clone(),
            metrics,
            takeover,
            disk: Background::new(DISK_AGE, space),
            members: Mutex::default(),
        }
    }

    /// The summary of this member. `docs/HTTP.md` describes it.
    pub(crate) async fn summary(&self) -> Value {
        let disk = self.disk.get().await;
        let services = self.services.borrow();
        let report = services.comparisons().lock().expect("nothing panics with the lock").clone();
        let (edge, damage) = (services.view(), &self.metrics.damage);
        let budget = self.metrics.memory.as_ref().map_or(0, |memory| memory.budget_bytes);
        let ends = self.metrics.tls.iter().map(|(_, tallies)| tallies.ends.load(Relaxed));
        json!({
            "fence": edge.status().fence.map(Finding::message),
            "withdrawal": edge.status().withdrawal.map(|it| it.message()),
            "is_disk_full": self.metrics.is_spared(),
            "certificate_end": ends.filter(|end| *end > 0).min().map(|end| end.saturating_mul(1000)),
            "id": hex(self.config.boot.member), "version": env!("CARGO_PKG_VERSION"),
            "commit": edge.status().commit.0, "applied": edge.status().applied.index.0,
            "store": [machine::stored_bytes(edge.snapshot()), edge.quota().max(0)],
            "disk": disk, "memory": resident_bytes().map(|used| (used, budget)),
            "damaged": damage.places.get(), "repaired": damage.repaired.get(),
            "archive_lag": self.metrics.archive_lag().unwrap_or_default().as_secs(),
            "elections": self.metrics.leadership.elections.all(),
            "equal_revision": report.equal_revision, "differs": !report.difference.is_empty(),
        })
    }

    /// Everything on the cluster's web page, except for the charts and the archive.
    pub(super) async fn cluster(&self) -> Value {
        let members = {
            let mut last = self.members.lock().await;
            if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= MEMBERS_AGE) {
                let members = self.survey().await;
                *last = Some((Instant::now(), members));
            }
            last.as_ref().map(|(_, members)| members.clone())
        };
        let services = self.services.borrow();
        let report = services.comparisons().lock().expect("nothing panics with the lock").clone();
        let (state, status) = (services.view().snapshot(), services.view().status());
        let alarms = machine::alarms(state).into_iter();
        let alarms =
            alarms.map(|alarm| json!({ "member": hex(alarm.member), "kind": alarm.kind.name() }));
        let takeover = Mixed::of(state)
            .map(|_| json!({ "difference": report.difference, "obstacle": report.obstacle }));
        json!({
            "id": format!("{:x}", self.config.boot.cluster.0), "own": hex(self.config.boot.member),
            "leader": status.leader.map(hex), "term": status.term.0,
            "version": machine::cluster_version(state).map(|version| version.to_string()),
            "revision": state.mark().revision.0, "compacted": state.mark().compacted.0,
            "keys": state.count(&Span::of_prefix(b"").range()),
            "bytes": machine::stored_bytes(state), "old_bytes": machine::old_bytes(state),
            "members": members, "alarms": Value::from_iter(alarms), "takeover": takeover,
            "repairs": self.metrics.damage.events.all(),
        })
    }

    async fn survey(&self) -> Value {
        let status = || self.services.borrow().view().status();
        let mut members = machine::members(self.services.borrow().view().snapshot());
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let before = status().commit.0;
        let mut rows = join_all(members.iter().map(|member| self.member(member))).await;
        let index = |row: &Value, name| row["summary"][name].as_u64();
        let newest = rows.iter().filter_map(|row| index(row, "commit")).max();
        for (row, member) in rows.iter_mut().zip(&members) {
            let (commit, applied) = match member.id == self.config.boot.member {
                true => (newest, status().leader.map(|_| status().applied.index.0)),
                false => (index(row, "commit"), index(row, "applied")),
            };
            row["lag"] = applied
                .map(|applied| commit.unwrap_or(0).max(before).saturating_sub(applied))
                .into();
        }
        rows.into()
    }

    async fn member(&self, member: &response::Member) -> Value {
        let etcd = self.takeover.etcd_release(member.id);
        let summary = if member.id == self.config.boot.member {
            Ok(self.summary().await)
        } else if !self.metrics.peers().is_some_and(|peers| peers.is_connected(member.id)) {
            Err(if member.name.is_empty() { "not started" } else { "unreachable" })
        } else if etcd.is_some() {
            Ok(Value::Null)
        } else {
            self.ask(member).await
        };
        json!({
            "id": hex(member.id), "name": text(member.name.as_bytes()),
            "is_learner": member.is_learner, "client_urls": member.client_urls,
            "etcd": etcd,
            "problem": summary.as_ref().err(), "summary": summary.as_ref().ok(),
        })
    }

    /// The summary of a connected peer. Null if its answer is no summary of that peer.
    async fn ask(&self, peer: &response::Member) -> Result<Value, &'static str> {
        let page = self.takeover.page_of(peer.id, &peer.peer_urls, SUMMARY_PATH);
        let page = tokio::time::timeout(PATIENCE, page)
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or("not answering")?;
        let summary = page.and_then(|page| serde_json::from_slice::<Value>(&page).ok());
        Ok(summary.filter(|summary| summary["id"] == hex(peer.id)).unwrap_or_default())
    }
}

fn hex(id: MemberId) -> String {
    format!("{:x}", id.0)
}
