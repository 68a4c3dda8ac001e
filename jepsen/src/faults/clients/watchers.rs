//! The clients that watch. Each lists its keys once, and then keeps a cache of them with a watch.
//!
//! A watcher leaves its member after at most two seconds, and resumes on a random one. It lists
//! again only if the revision that it needs is compacted. A watcher of Kubernetes' workload also
//! records its cache, and lists the keys at the revision of the cache.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::session::{CALL_MAX, Session};
use super::wire::Wire;
use crate::faults::history::{Answer, Call, Consistency, Outcome, Version, area};
use crate::faults::kinds::Workload;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchProgressRequest, WatchRequest, WatchResponse};

/// After this time without a response, a watcher asks for a progress report.
const SILENCE_MAX: Duration = Duration::from_millis(100);

pub(super) fn prefixes(workload: Workload) -> &'static [&'static str] {
    match workload {
        Workload::Watches => &[area::WATCHED; 3],
        Workload::Kubernetes => &[area::PODS; 2],
        Workload::Leases => &[area::LEASED],
        _ => &[],
    }
}

struct Watcher {
    session: Session,
    prefix: &'static str,
    cache: BTreeMap<String, Version>,
    /// The cache has all changes up to this revision. It is 0 while a list is needed.
    revision: i64,
}

pub(super) async fn run(prefix: &'static str, session: Session) {
    let mut watcher = Watcher { session, prefix, cache: BTreeMap::new(), revision: 0 };
    while !watcher.has_caught_up() {
        if watcher.visit().await.is_none() {
            sleep(SILENCE_MAX).await;
        }
        watcher.session.move_on();
    }
}

impl Watcher {
    fn has_caught_up(&self) -> bool {
        self.revision >= self.session.shared.last_revision.get()
    }

    /// Watches on one member. `None` after an error.
    async fn visit(&mut self) -> Option<()> {
        if self.revision == 0 {
            let list = self.session.list(self.prefix).await?;
            self.cache = list.seen.into_iter().map(|pair| (pair.key.clone(), pair)).collect();
            self.revision = list.revision;
        }
        let wire = self.session.wire().await?;
        let opened = timeout(CALL_MAX, wire.watch(self.prefix, self.revision + 1)).await;
        let (requests, mut responses) = opened.ok()?.ok()?;
        let until = self.session.now() + self.session.dice.within(Duration::from_secs(2));
        while self.session.now() < until && !self.has_caught_up() {
            match timeout(SILENCE_MAX, responses.message()).await {
                Ok(response) => self.take(&wire, &response.ok()??)?,
                Err(_) => {
                    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
                    // If the channel is full, a request is pending already.
                    drop(requests.try_send(WatchRequest { request_union: Some(progress) }));
                }
            }
        }
        if self.prefix == area::PODS {
            self.compare().await?;
        }
        Some(())
    }

    /// Records a response, and applies its events. `None` if the watch has ended.
    fn take(&mut self, wire: &Wire, response: &WatchResponse) -> Option<()> {
        let call = Call::Watch { prefix: self.prefix.to_owned(), from: self.revision + 1 };
        if response.canceled {
            let mut reason = response.cancel_reason.clone();
            if response.compact_revision != 0 {
                (self.revision, reason) =
                    (0, format!("compacted at r{}", response.compact_revision));
            }
            self.session.record(self.session.now(), call, Outcome::Refused(reason));
            return None;
        }
        let seen = Vec::from_iter(response.events.iter().map(|event| wire.event(event)));
        let revision = match seen.last() {
            Some(last) => last.revision,
            None if response.created => return Some(()),
            None => response.header.unwrap_or_default().revision,
        };
        for event in &seen {
            match event.value {
                Some(_) => self.cache.insert(event.key.clone(), event.clone()),
                None => self.cache.remove(&event.key),
            };
        }
        self.revision = self.revision.max(revision);
        let answer = Answer { revision, seen, ..Answer::default() };
        self.session.record(self.session.now(), call, Outcome::Answered(answer));
        Some(())
    }

    async fn compare(&mut self) -> Option<()> {
        let (prefix, revision) = (self.prefix.to_owned(), self.revision);
        let cache =
            Answer { revision, seen: self.cache.values().cloned().collect(), ..Answer::default() };
        let call = Call::Cache { prefix: prefix.clone() };
        self.session.record(self.session.now(), call, Outcome::Answered(cache));
        let consistency = Consistency::AtRevision(revision);
        self.session.call(Call::List { prefix, consistency }).await.map(drop)
    }
}
