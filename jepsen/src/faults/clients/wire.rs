//! Turns the calls of an operation history into requests of etcd's API, and the responses into answers.
//!
//! Worked example: in operation history 2, the key `set/a` is `h2/set/a` in the store.

use bytes::Bytes;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::client;
use crate::faults::history::{Answer, Call, Consistency, Guard, Txn, Version, area};
use crate::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::{
    self as pb, KvClient, LeaseClient, WatchClient, request_op, response_op, watch_request,
};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::stub::Streaming;
use crate::proto::v3lockpb::{LockClient, LockRequest, UnlockRequest};

/// The TTL of all leases, in seconds.
pub(super) const TTL: i64 = 2;

#[derive(Clone)]
pub(super) struct Wire {
    channel: Channel,
    root: String,
}

impl Wire {
    pub(super) fn new(channel: Channel, history: usize) -> Wire {
        Wire { channel, root: format!("h{history}/") }
    }

    pub(super) async fn send(&self, call: &Call) -> Result<Answer, Status> {
        let mut leases = LeaseClient::new(self.channel.clone());
        let mut locks = LockClient::new(self.channel.clone());
        match call {
            Call::Get { key } => {
                let found = self.kv().range(self.get(key)).await?.into_inner();
                Ok(Answer { seen: self.pairs(&found.kvs), ..at(found.header) })
            }
            Call::List { prefix, consistency } => self.list(prefix, *consistency).await,
            Call::Txn(txn) => self.txn(txn).await,
            Call::Grant { lease } => {
                let granted = leases.lease_grant(pb::LeaseGrantRequest { ttl: TTL, id: *lease });
                let granted = granted.await?.into_inner();
                Ok(Answer { ttl: granted.ttl, ..at(granted.header) })
            }
            Call::KeepAlive { lease } => {
                let renewed = client::renew(self.channel.clone(), *lease).await?;
                Ok(Answer { ttl: renewed.ttl, ..at(renewed.header) })
            }
            Call::Revoke { lease } => {
                let revoked = leases.lease_revoke(pb::LeaseRevokeRequest { id: *lease }).await?;
                Ok(at(revoked.into_inner().header))
            }
            Call::Lock { lease } => {
                let request = LockRequest { name: self.key(area::LOCK_QUEUE), lease: *lease };
                Ok(at(locks.lock(request).await?.into_inner().header))
            }
            Call::Unlock { key } => {
                let unlocked = locks.unlock(UnlockRequest { key: self.key(key) }).await?;
                Ok(at(unlocked.into_inner().header))
            }
            Call::Watch { .. } | Call::Cache { .. } => unreachable!("watchers record these"),
        }
    }

    /// Opens a watch. The sender takes further requests for its stream.
    pub(super) async fn watch(
        &self,
        prefix: &str,
        start_revision: i64,
    ) -> Result<(mpsc::Sender<pb::WatchRequest>, Streaming<pb::WatchResponse>), Status> {
        let (key, range_end) = (self.key(prefix), self.end(prefix));
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
        let (sender, requests) = mpsc::channel(1);
        sender.try_send(pb::WatchRequest { request_union }).expect("the channel is new");
        let mut watches = WatchClient::new(self.channel.clone());
        Ok((sender, watches.watch(ReceiverStream::new(requests)).await?.into_inner()))
    }

    pub(super) fn event(&self, event: &Event) -> Version {
        let pair = self.pair(&event.kv.clone().unwrap_or_default());
        if event.r#type() == EventType::Delete { Version { value: None, ..pair } } else { pair }
    }

    /// Reads a list with pagination. All pages of the list ask for the revision of the first page.
    async fn list(&self, prefix: &str, consistency: Consistency) -> Result<Answer, Status> {
        let mut request = pb::RangeRequest {
            range_end: self.end(prefix),
            limit: if prefix == area::PODS { 4 } else { 2_000 },
            revision: if let Consistency::AtRevision(revision) = consistency {
                revision
            } else {
                0
            },
            serializable: consistency == Consistency::Serializable,
            ..self.get(prefix)
        };
        let mut seen = Vec::new();
        loop {
            let page = self.kv().range(request.clone()).await?.into_inner();
            if request.revision == 0 {
                request.revision = at(page.header).revision;
            }
            seen.extend(self.pairs(&page.kvs));
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], b"\0"].concat().into(),
                None => {
                    return Ok(Answer { revision: request.revision, seen, ..Answer::default() });
                }
            }
        }
    }

    async fn txn(&self, txn: &Txn) -> Result<Answer, Status> {
        use response_op::Response;
        let response = self.send_txn(txn).await?;
        let mut answer = Answer { has_missed: !response.succeeded, ..at(response.header) };
        let mut writes = txn.writes.iter();
        for part in response.responses.into_iter().filter_map(|part| part.response) {
            match part {
                Response::ResponseRange(found) => answer.seen.extend(self.pairs(&found.kvs)),
                Response::ResponseDeleteRange(none) if none.deleted == 0 => _ = writes.next(),
                _ => {
                    answer.written.extend(writes.next().map(|it| txn.version(it, answer.revision)))
                }
            }
        }
        Ok(answer)
    }

    async fn send_txn(&self, txn: &Txn) -> Result<pb::TxnResponse, Status> {
        use request_op::Request;
        use response_op::Response;
        let reads = txn.reads.iter().map(|key| Request::RequestRange(self.get(key)));
        let writes = txn.writes.iter().map(|(key, value)| match (self.key(key), value.clone()) {
            (key, Some(value)) => {
                let (value, lease) = (value.into(), txn.lease);
                Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
            }
            (key, None) => {
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() })
            }
        });
        let all = Vec::from_iter(reads.clone().chain(writes));
        let (header, response) = match (&txn.guards[..], &all[..]) {
            ([], [Request::RequestPut(put)]) => {
                let done = self.kv().put(put.clone()).await?.into_inner();
                (done.header, Response::ResponsePut(done))
            }
            ([], [Request::RequestDeleteRange(delete)]) => {
                let done = self.kv().delete_range(delete.clone()).await?.into_inner();
                (done.header, Response::ResponseDeleteRange(done))
            }
            _ => {
                let step = |request| pb::RequestOp { request: Some(request) };
                let request = pb::TxnRequest {
                    compare: txn.guards.iter().map(|guard| self.compare(guard)).collect(),
                    success: all.into_iter().map(step).collect(),
                    failure: reads.map(step).collect(),
                };
                return Ok(self.kv().txn(request).await?.into_inner());
            }
        };
        let responses = vec![pb::ResponseOp { response: Some(response) }];
        Ok(pb::TxnResponse { header, succeeded: true, responses })
    }

    fn compare(&self, guard: &Guard) -> pb::Compare {
        let (key, target, expected) = match guard {
            Guard::Value(key, is) => {
                (key, CompareTarget::Value, TargetUnion::Value(is.clone().into()))
            }
            Guard::Modified(key, at) => (key, CompareTarget::Mod, TargetUnion::ModRevision(*at)),
            Guard::Created(key, at) => {
                (key, CompareTarget::Create, TargetUnion::CreateRevision(*at))
            }
        };
        let (key, target) = (self.key(key), target.into());
        pb::Compare { key, target, target_union: Some(expected), ..Default::default() }
    }

    fn kv(&self) -> KvClient {
        KvClient::new(self.channel.clone())
    }

    fn get(&self, key: &str) -> pb::RangeRequest {
        pb::RangeRequest { key: self.key(key), ..Default::default() }
    }

    fn key(&self, key: &str) -> Bytes {
        format!("{}{key}", self.root).into()
    }

    /// The end of the range of a prefix. All keys are ASCII.
    fn end(&self, prefix: &str) -> Bytes {
        [&self.key(prefix)[..], b"\xff"].concat().into()
    }

    fn pairs(&self, pairs: &[KeyValue]) -> Vec<Version> {
        pairs.iter().map(|pair| self.pair(pair)).collect()
    }

    fn pair(&self, pair: &KeyValue) -> Version {
        let key = String::from_utf8_lossy(&pair.key);
        Version {
            key: key.strip_prefix(&self.root).unwrap_or(&key).to_owned(),
            value: Some(String::from_utf8_lossy(&pair.value).into_owned()),
            revision: pair.mod_revision,
            created: pair.create_revision,
            puts: pair.version,
            lease: pair.lease,
        }
    }
}

fn at(header: Option<pb::ResponseHeader>) -> Answer {
    Answer { revision: header.unwrap_or_default().revision, ..Answer::default() }
}
