//! A gRPC client of one member, with the calls that the power test makes. It connects before the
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

use crate::proto::etcdserverpb::{CompactionRequest, KvClient, PutRequest};

/// The timeout for connecting.
const CONNECT: Duration = Duration::from_secs(1);

/// The timeout for a call.
const CALL: Duration = Duration::from_secs(6);

#[derive(Clone)]
pub struct Client {
    kv: KvClient,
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

    /// Compacts the old revisions below `revision`.
    ///
    /// # Errors
    /// After any error the compaction may have taken effect.
    pub async fn compact(&mut self, revision: i64) -> Result<(), Status> {
        self.kv.compact(CompactionRequest { revision, physical: false }).await.map(drop)
    }
}

pub async fn channel(url: &str) -> Result<Channel, tonic::transport::Error> {
    endpoint(url.to_owned())?.connect().await
}

/// The settings of a connection, with the time limits for connecting and for calls.
pub(crate) fn endpoint(url: String) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(url)?.connect_timeout(CONNECT).timeout(CALL).tcp_nodelay(true))
}
