//! Reads past changes from the cluster, through a watch. So it has the caller's permissions, and works
//! with etcd, too.
//!
//! Law: the reading reaches a revision only if an event or a progress report of the watch proves it.
//!
//! Worked example: the changes up to revision 90 are wanted, and the watch sends one at revision 70.
//! Progress is requested until a member reports 90 or more.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::client::Failure;
use holdfast_client::exit::Exit;
use holdfast_client::method as pb;
use holdfast_client::watches::{WatchMessage, Watches};
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::etcdserverpb::watch_create_request::FilterType;
use tokio::time::{Instant, timeout};

use super::selection::Selection;
use super::{Change, Item, KeyChange, Unknown};
use crate::ctl::client::Client;

/// A member that is still sending old events ignores a progress request, so the request is repeated.
const BETWEEN_PROGRESS_REQUESTS: Duration = Duration::from_millis(50);

/// How long a lost watch may take to come back.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// How long a member may search for the next change, and send it.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Older releases of etcd may report progress before they have sent all past events.
const ETCD_MIN: [u32; 3] = [3, 5, 13];

/// The changes of the selected keys, from some revision on.
pub(super) struct Feed {
    client: Client,
    watches: Watches,
    request: pb::WatchCreateRequest,
    selection: Selection,
    /// The first revision that was not read yet.
    next: i64,
}

impl Feed {
    pub(super) fn new(client: &Client, selection: &Selection, first: i64, prev_kv: bool) -> Feed {
        let (key, range_end) = selection.span.clone();
        let filters = Vec::from_iter(selection.only_deletes.then_some(FilterType::Noput.into()));
        let request =
            pb::WatchCreateRequest { key, range_end, prev_kv, filters, ..Default::default() };
        let (watches, selection) = (Watches::new(client), selection.clone());
        Feed { client: client.clone(), watches, request, selection, next: first }
    }

    /// The next items, or `None` once `last` is reached. Some items may be later than `last`.
    pub(super) async fn read(&mut self, last: i64) -> Result<Option<Vec<Item>>, Exit> {
        if self.next > last {
            return Ok(None);
        }
        if self.watches.is_empty() {
            // This needs a new stream. One with a compacted watch answers no progress request.
            self.watches = Watches::new(&self.client);
            self.watches
                .add(pb::WatchCreateRequest { start_revision: self.next, ..self.request.clone() });
        }
        let began = Instant::now();
        // A refusal also arrives as the next message.
        while began.elapsed() < SILENCE_MAX
            && timeout(PATIENCE, self.watches.created()).await.is_ok()
        {
            self.watches.ask_progress();
            if let Ok(message) = timeout(BETWEEN_PROGRESS_REQUESTS, self.watches.next()).await {
                return self.take(message).map(Some);
            }
        }
        Err(Exit::error(
            "the watch of the changes is silent: check the members, and use no proxy in --endpoints",
        ))
    }

    fn take(&mut self, WatchMessage { answer, end, .. }: WatchMessage) -> Result<Vec<Item>, Exit> {
        if answer.compact_revision > self.next {
            let first = std::mem::replace(&mut self.next, answer.compact_revision);
            let why = format!("the cluster is compacted at revision {}", self.next);
            return Ok(vec![Item::Unknown(Unknown { first, last: self.next - 1, why })]);
        } else if let Some(reason) = end {
            return Err(advised(Exit::error(reason)));
        } else if answer.events.is_empty() {
            self.next = self.next.max(answer.header.map_or(0, |header| header.revision) + 1);
        }
        let mut items = Vec::new();
        for event in answer.events {
            let revision = event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
            self.next = self.next.max(revision + 1);
            let key = KeyChange::of(event);
            match items.last_mut() {
                _ if !self.selection.has_key(&key.key) => {}
                Some(Item::Change(last)) if last.revision == revision => last.keys.push(key),
                _ => items.push(Item::Change(Change { revision, origin: None, keys: vec![key] })),
            }
        }
        Ok(items)
    }
}

/// The cluster's id and its newest revision. Refuses an etcd whose history may come incomplete.
pub(super) async fn header(
    client: &Client,
    selection: &Selection,
) -> Result<pb::ResponseHeader, Exit> {
    let (key, range_end) = selection.span.clone();
    let request = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    let answer = client.restarted().ask(&pb::RANGE, &request).await;
    let header = answer.map_err(|failure| advised(failure.into()))?.header.unwrap_or_default();
    // A release that refuses the status to this user is a recent one.
    let status = client.restarted().ask(&pb::STATUS, &pb::StatusRequest {}).await;
    let version = status.map(|status| status.version).unwrap_or_default();
    let numbers: Vec<u32> =
        version.split(['.', '-']).map_while(|number| number.parse().ok()).collect();
    match numbers.len() == ETCD_MIN.len() && numbers[..] < ETCD_MIN[..] {
        true => Err(Exit::error(format!(
            "etcd {version} may leave out past changes: upgrade it to 3.5.13 or later"
        ))),
        false => Ok(header),
    }
}

/// Remembers whether leases were alive, by their ids.
#[derive(Default)]
pub(super) struct Leases(BTreeMap<i64, bool>);

impl Leases {
    /// Whether a lease is alive. The lease 0 stands for no lease, and never ends.
    pub(super) async fn is_alive(&mut self, client: &Client, lease: i64) -> Result<bool, Failure> {
        let request = pb::LeaseTimeToLiveRequest { id: lease, keys: false };
        let is_alive = match self.0.get(&lease) {
            Some(is_alive) => *is_alive,
            // A lease in its last second has the TTL 0, and a missing one has -1.
            None => {
                lease == 0
                    || client.restarted().ask(&pb::LEASE_TIME_TO_LIVE, &request).await?.ttl >= 0
            }
        };
        self.0.insert(lease, is_alive);
        Ok(is_alive)
    }
}

/// Adds the remedy to an error about permissions.
pub(super) fn advised(exit: Exit) -> Exit {
    match exit.sentence() {
        denied if denied.ends_with(Rejection::PermissionDenied.text()) => Exit::error(format!(
            "{denied}: history reads all selected keys, and undo also writes them. Select fewer with --prefix, or use another user"
        )),
        _ => exit,
    }
}
