//! A client that visits all members in turn for the whole run. It watches all keys, renews one lease, and
//! compacts what it has seen.
//!
//! Laws that are checked:
//! 1. The events have every revision from the first on, once and in order.
//! 2. Each acknowledged write appears as an event with its revision.
//! 3. The lease never ends.
//!
//! Worked example: the last event from member e1 had revision 900. The first event from member h4
//! must have revision 901.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tonic::codegen::tokio_stream::{StreamExt, once, pending};

use super::PATIENCE;
use super::site::PLACES;
use crate::client;
use crate::faults::clients::Setting;
use crate::faults::history::Operation;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{self as pb, KvClient, LeaseClient, WatchClient};
use crate::proto::mvccpb::KeyValue;

pub(super) const LEASE: i64 = 7;

/// A compaction keeps this many revisions. It is also the least distance between two compactions.
const KEPT: i64 = 400;

/// What the threads of a run tell each other.
pub(super) struct Progress {
    pub is_ending: AtomicBool,
    /// Whether the take-over has failed, so that no thread should wait for the cluster any more.
    pub has_failed: AtomicBool,
    /// The revision from which Kubernetes' watch resumes.
    pub needed: AtomicI64,
}

pub(super) struct Visitor<'a> {
    setting: Setting,
    progress: &'a Progress,
    events: Events,
    compacted: i64,
    /// The revision of the store after the clients have stopped.
    last: Option<i64>,
}

#[derive(Default)]
pub(super) struct Events {
    /// The revision, the key and the value of each event.
    seen: BTreeSet<(i64, Vec<u8>, Vec<u8>)>,
    compactions: usize,
}

impl Progress {
    pub(super) fn new(has_kubernetes: bool) -> Progress {
        let needed = if has_kubernetes { 0 } else { i64::MAX }.into();
        Progress { is_ending: false.into(), has_failed: false.into(), needed }
    }
}

impl<'a> Visitor<'a> {
    /// Grants the lease.
    pub(super) async fn new(
        setting: Setting,
        progress: &'a Progress,
    ) -> Result<Visitor<'a>, String> {
        let channel = setting.endpoints.open(0);
        let mut leases = LeaseClient::new(channel.await.map_err(|why| format!("e1: {why}"))?);
        let granted = leases.lease_grant(pb::LeaseGrantRequest { ttl: 20, id: LEASE }).await;
        granted.map_err(|why| format!("e1 grants no lease: {why}"))?;
        Ok(Visitor { setting, progress, events: Events::default(), compacted: 0, last: None })
    }

    pub(super) async fn run(mut self) -> Result<Events, String> {
        let (mut place, mut end) = (0, Instant::now() + PATIENCE);
        while self.last.is_none_or(|last| self.events.revision() < last) {
            if !self.progress.is_ending.load(SeqCst) {
                end = Instant::now() + PATIENCE;
            } else if Instant::now() > end || self.progress.has_failed.load(SeqCst) {
                return Err(format!(
                    "the watch of all keys has ended at r{}",
                    self.events.revision()
                ));
            }
            if let Ok(Some(broken)) = timeout(Duration::from_secs(1), self.visit(place)).await {
                return Err(format!(
                    "m{} at {:.2?}: {broken}",
                    place + 1,
                    self.setting.observer.now()
                ));
            }
            place = (place + 1) % PLACES;
            sleep(Duration::from_millis(20)).await;
        }
        Ok(self.events)
    }

    /// Works on one member until a call fails. Returns a description if a law is violated.
    async fn visit(&mut self, place: usize) -> Option<String> {
        let channel = self.setting.endpoints.connect(place).await?;
        if client::renew(channel.clone(), LEASE).await.ok()?.ttl <= 0 {
            return Some("a lease has ended despite its renewals".to_owned());
        }
        let (revision, key) = (self.events.revision(), Bytes::from_static(b"\0"));
        let floor = revision.min(self.progress.needed.load(SeqCst)) - KEPT;
        if self.last.is_none() && self.progress.is_ending.load(SeqCst) {
            self.last = Some(client::read(channel.clone(), "\0").await.ok()?.header?.revision);
        } else if floor >= self.compacted + KEPT {
            self.compacted = floor;
            self.setting.observer.compacts(floor);
            let compaction = pb::CompactionRequest { revision: floor, physical: false };
            KvClient::new(channel.clone()).compact(compaction).await.ok()?;
            self.events.compactions += 1;
        }
        let (range_end, start_revision) = (key.clone(), revision + 1);
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut watches = WatchClient::new(channel);
        let mut responses = watches.watch(once(request).chain(pending())).await.ok()?.into_inner();
        loop {
            let response = responses.message().await.ok()??;
            if response.compact_revision != 0 {
                return Some(format!("nobody has compacted r{}", response.compact_revision));
            }
            let pairs = Vec::from_iter(response.events.into_iter().filter_map(|event| event.kv));
            if let Err(broken) = self.events.take(&pairs) {
                return Some(broken);
            }
        }
    }
}

impl Events {
    fn revision(&self) -> i64 {
        self.seen.last().map_or(1, |event| event.0)
    }

    /// Records the events of one response, and checks that no revision is missing or repeated (law 1).
    fn take(&mut self, pairs: &[KeyValue]) -> Result<(), String> {
        for pairs in pairs.chunk_by(|a, b| a.mod_revision == b.mod_revision) {
            let (before, revision) = (self.revision(), pairs[0].mod_revision);
            if revision != before + 1 {
                return Err(format!("a watch of all keys got r{revision} after r{before}"));
            }
            self.seen.extend(pairs.iter().map(|it| (revision, it.key.to_vec(), it.value.to_vec())));
        }
        Ok(())
    }

    /// Checks that each acknowledged write has appeared as an event (law 2).
    pub(super) fn check(&self, history: &[Operation]) -> Result<String, String> {
        let writes = history.iter().filter_map(Operation::answer).flat_map(|it| &it.written);
        for write in writes.clone() {
            let (key, value) =
                (format!("h1/{}", write.key), write.value.clone().unwrap_or_default());
            if !self.seen.contains(&(write.revision, key.into(), value.into())) {
                return Err(format!("the acknowledged write {write} is lost"));
            }
        }
        let (revision, writes, compactions) = (self.revision(), writes.count(), self.compactions);
        Ok(format!(
            "{revision} revisions without a gap, {writes} acknowledged writes, {compactions} compactions"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_repeated_revision_is_found() {
        let pair = |mod_revision| KeyValue { mod_revision, ..Default::default() };
        let mut events = Events::default();
        assert!(events.take(&[2, 2, 3].map(pair)).is_ok());
        assert!(events.take(&[pair(3)]).is_err() && events.take(&[pair(5)]).is_err());
    }
}
