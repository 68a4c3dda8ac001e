//! A gRPC client of one member, with the calls that the kill test makes. It connects before the
//! first call.
//!
//! Not handled here: retries. After an error on an open connection, the outcome of a call is
//! unknown, and the caller decides what to do.
//!
//! Worked example: `Client::connect(url)` fails while the member is down, and nothing was sent.
//! After it has succeeded, `put` returns the revision of the write, or an error although the pair
//! may have been written.

use std::time::Duration;

use bytes::Bytes;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, KvClient, PutRequest, RangeRequest, RequestOp,
    TxnRequest, request_op,
};
use crate::proto::mvccpb::KeyValue;

/// The timeout for connecting.
const CONNECT: Duration = Duration::from_secs(1);

/// The timeout for a call.
const CALL: Duration = Duration::from_secs(6);

/// The number of pairs that are read with one call.
const PAGE: i64 = 5_000;

#[derive(Clone)]
pub struct Client {
    kv: KvClient,
}

pub struct Found {
    /// The revision of the answer's header.
    pub revision: i64,
    pub pair: Option<KeyValue>,
}

impl Client {
    pub async fn connect(url: &str) -> Result<Client, tonic::transport::Error> {
        let channel = channel(url).await?;
        let kv = KvClient::new(channel);
        Ok(Client { kv })
    }

    /// Writes a pair. Returns the revision of the write.
    ///
    /// # Errors
    /// After any error the pair may have been written.
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<i64, Status> {
        let request = PutRequest { key, value, ..Default::default() };
        let answer = self.kv.put(request).await?.into_inner();
        Ok(answer.header.unwrap_or_default().revision)
    }

    /// Deletes a key. Returns the revision, and whether the key existed.
    ///
    /// # Errors
    /// After any error the key may have been deleted.
    pub async fn delete(&mut self, key: Bytes) -> Result<(i64, bool), Status> {
        let request = DeleteRangeRequest { key, ..Default::default() };
        let answer = self.kv.delete_range(request).await?.into_inner();
        Ok((answer.header.unwrap_or_default().revision, answer.deleted == 1))
    }

    /// Writes a pair if the key was last written at the revision `before`, or does not exist if
    /// `before` is 0. Returns the revision, and whether the pair was written.
    ///
    /// # Errors
    /// After any error the pair may have been written.
    pub async fn swap(
        &mut self,
        key: Bytes,
        before: i64,
        value: Bytes,
    ) -> Result<(i64, bool), Status> {
        let unchanged = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(before)),
            ..Default::default()
        };
        let put = PutRequest { key, value, ..Default::default() };
        let put = RequestOp { request: Some(request_op::Request::RequestPut(put)) };
        let request = TxnRequest { compare: vec![unchanged], success: vec![put], failure: vec![] };
        let answer = self.kv.txn(request).await?.into_inner();
        Ok((answer.header.unwrap_or_default().revision, answer.succeeded))
    }

    /// Reads a key with a linearizable read.
    pub async fn get(&mut self, key: Bytes) -> Result<Found, Status> {
        let request = RangeRequest { key, ..Default::default() };
        let mut answer = self.kv.range(request).await?.into_inner();
        let revision = answer.header.unwrap_or_default().revision;
        Ok(Found { revision, pair: answer.kvs.pop() })
    }

    /// Compacts the old revisions below `revision`.
    ///
    /// # Errors
    /// After any error the compaction may have taken effect.
    pub async fn compact(&mut self, revision: i64) -> Result<(), Status> {
        self.kv.compact(CompactionRequest { revision, physical: false }).await.map(drop)
    }

    /// Passes every pair that exists at a revision to `each`, in key order. The read is serializable.
    ///
    /// # Errors
    /// The call has failed, or the member has not reached this revision yet.
    pub async fn scan(
        &mut self,
        revision: i64,
        mut each: impl FnMut(KeyValue),
    ) -> Result<(), Status> {
        let mut from = Bytes::from_static(b"\0");
        loop {
            let request = RangeRequest {
                key: from,
                range_end: Bytes::from_static(b"\0"),
                limit: PAGE,
                revision,
                serializable: true,
                ..Default::default()
            };
            let answer = self.kv.range(request).await?.into_inner();
            let Some(last) = answer.kvs.last() else { return Ok(()) };
            from = [&last.key[..], b"\0"].concat().into();
            answer.kvs.into_iter().for_each(&mut each);
            if !answer.more {
                return Ok(());
            }
        }
    }
}

pub async fn channel(url: &str) -> Result<Channel, tonic::transport::Error> {
    endpoint(url.to_owned())?.connect().await
}

/// The settings of a connection, with the time limits for connecting and for calls.
pub(crate) fn endpoint(url: String) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(url)?.connect_timeout(CONNECT).timeout(CALL).tcp_nodelay(true))
}
