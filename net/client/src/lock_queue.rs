//! A place in the queue of clients that want the same lock or the same leadership.
//!
//! The queue consists of the keys below a name, oldest first. The owner of the oldest key holds the
//! lock. Each key is attached to its owner's lease, so revoking the lease leaves the queue. The
//! keys are exactly those of etcd's client, so both kinds of clients can share a queue.
//!
//! Law: only the owner of a place changes its key. The server's own lock service is not used: it
//! deletes the key of a client whose connection has broken, even if the client has got the lock
//! through another member in the meantime.
//!
//! Worked example: a client with the lease 70f3 waits for the lock `door` with the key `door/70f3`.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::event::EventType;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use pb::response_op::Response;

use crate::client::{Client, Failure};
use crate::watches::{NO_LEADER, Watches};
use crate::{method, prefix_end};

const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Place {
    /// Makes the calls for the queue, without a time limit.
    client: Client,
    line: Vec<u8>,
    pub key: Vec<u8>,
    /// The revision at which the key was created. Keys with lower revisions are ahead in the queue.
    pub revision: i64,
    /// Whether the queue was empty when this place was taken.
    pub is_first: bool,
}

#[derive(Debug)]
pub enum WaitError {
    Call(Failure),
    /// The watch of a key has ended for this reason.
    Watch(String),
    /// The key of the place was deleted, usually with its lease.
    Lost,
}

impl From<Failure> for WaitError {
    fn from(failure: Failure) -> WaitError {
        WaitError::Call(failure)
    }
}

impl Place {
    /// Takes a place at the end of the queue.
    pub async fn take(
        client: &Client,
        name: &[u8],
        lease: i64,
        value: &[u8],
    ) -> Result<Place, Failure> {
        let line = [name, b"/"].concat();
        let key = [&line[..], format!("{lease:x}").as_bytes()].concat();
        let (bytes, value) = (bytes::Bytes::from(key.clone()), value.to_vec().into());
        let put = pb::PutRequest { key: bytes.clone(), value, lease, ..Default::default() };
        let own = pb::RangeRequest { key: bytes.clone(), ..Default::default() };
        let oldest = Request::RequestRange(pb::RangeRequest { limit: 1, ..oldest(&line) });
        let ops = |first: Request| {
            [first, oldest.clone()].map(|request| pb::RequestOp { request: Some(request) }).to_vec()
        };
        let is_absent = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Create.into(),
            key: bytes,
            target_union: Some(TargetUnion::CreateRevision(0)),
            ..Default::default()
        };
        let request = pb::TxnRequest {
            compare: vec![is_absent],
            success: ops(Request::RequestPut(put)),
            failure: ops(Request::RequestRange(own)),
        };
        // A retry is safe: no other client uses this key, so if it exists, an earlier attempt has
        // created it.
        let answer = client.ask_idempotent(&method::TXN, &request).await?;
        let made_at = |at: usize| match answer.responses.get(at)?.response.as_ref()? {
            Response::ResponseRange(found) => found.kvs.first().map(|kv| kv.create_revision),
            _ => None,
        };
        let now = answer.header.as_ref().map_or(0, |header| header.revision);
        let revision = made_at(0).unwrap_or(now);
        let is_first = made_at(1).is_none_or(|oldest| oldest == revision);
        Ok(Place { client: client.patient(), line, key, revision, is_first })
    }

    /// Waits until this place is the first in the queue. Returns a revision that grows with each
    /// new holder of the lock.
    pub async fn wait(&self) -> Result<i64, WaitError> {
        if self.is_first {
            return Ok(self.revision);
        }
        while let Some((before, revision)) = self.next_before().await? {
            self.wait_for_end(before, revision).await?;
        }
        let own = self.read().await?;
        self.seen_at(&own).ok_or(WaitError::Lost)
    }

    /// Waits until the key of the place is deleted. A failed call is repeated, because the lease
    /// can survive its cause.
    pub async fn deleted(&self) {
        loop {
            if let Ok(own) = self.read().await {
                let Some(revision) = self.seen_at(&own) else { return };
                if self.wait_for_end(self.key.clone().into(), revision).await.is_ok() {
                    continue;
                }
            }
            tokio::time::sleep(BETWEEN_ATTEMPTS).await;
        }
    }

    /// The revision of a read that has found this place. A key that was deleted and written again
    /// is another place, at the end of the queue.
    fn seen_at(&self, own: &pb::RangeResponse) -> Option<i64> {
        let is_there = own.kvs.iter().any(|kv| kv.create_revision == self.revision);
        is_there.then(|| own.header.map_or(0, |header| header.revision))
    }

    pub async fn read(&self) -> Result<pb::RangeResponse, Failure> {
        let request = pb::RangeRequest { key: self.key.clone().into(), ..Default::default() };
        self.client.ask(&method::RANGE, &request).await
    }

    /// The key directly ahead in the queue, and the revision at which it was read.
    async fn next_before(&self) -> Result<Option<(bytes::Bytes, i64)>, Failure> {
        let request = pb::RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: self.revision - 1,
            limit: 1,
            ..oldest(&self.line)
        };
        let answer = self.client.ask(&method::RANGE, &request).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        Ok(answer.kvs.into_iter().next().map(|kv| (kv.key, revision)))
    }

    /// Waits until the key may be deleted. The caller must read it again.
    async fn wait_for_end(&self, key: bytes::Bytes, revision: i64) -> Result<(), WaitError> {
        let mut watches = Watches::new(&self.client);
        let start_revision = revision + 1;
        watches.add(pb::WatchCreateRequest { key, start_revision, ..Default::default() });
        loop {
            let told = watches.next().await;
            let mut events = told.answer.events.iter();
            // A compaction may hide the deletion, so the caller reads the queue again.
            let is_hidden = told.answer.compact_revision != 0;
            if is_hidden || events.any(|event| event.r#type == i32::from(EventType::Delete)) {
                return Ok(());
            }
            match told.end {
                // The lease decides how long an outage may last.
                Some(reason) if reason == NO_LEADER => return Ok(()),
                Some(reason) => return Err(WaitError::Watch(reason)),
                None => {}
            }
        }
    }
}

/// A request for all keys of a queue, oldest first.
pub fn oldest(line: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: line.to_vec().into(),
        range_end: prefix_end(line).into(),
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}
