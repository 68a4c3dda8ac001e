//! Elections among clients. An election is a lock whose key has a value, as in etcd.
//!
//! Worked example: three services campaign in `scheduler`, each with its address as the value. The
//! first one leads, and `leader("scheduler")` tells everybody its address.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;

use super::Client;
use super::kv::{Entry, Get, Keys, Put, SortBy, copy};
use super::lock::Lock;
use super::txn::{Compare, Txn};
use super::watch::Watch;
use crate::error::Error;

impl Client {
    /// Waits until this client leads the election, and publishes `value` as the leader's value. Dropping
    /// the future withdraws the candidate. If this process crashes, the next candidate leads after `ttl`.
    ///
    /// The keys of an election begin with its name and a slash.
    pub async fn campaign(
        &self,
        election: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Leadership, Error> {
        let candidate = Lock::enqueue(self, election.as_ref(), value.as_ref(), ttl).await?;
        candidate.acquire().await.map(Leadership)
    }

    /// The key and value of the election's leader; `None` if there is no candidate.
    pub async fn leader(&self, election: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        let oldest = Get::new(candidates(election.as_ref())).sort_by(SortBy::Created).limit(1);
        Ok(self.range(oldest).await?.entries.pop())
    }

    /// Follows the leader of an election.
    pub fn observe(&self, election: impl AsRef<[u8]>) -> Observer {
        let (client, election) = (self.clone(), copy(election));
        Observer { client, election, watch: None, reported: None, is_current: false }
    }
}

/// This client's leadership of an election. Dropping it resigns in the background. The warning at
/// [`Lock`] applies to a leader, too.
#[derive(Debug)]
#[must_use = "dropping the leadership resigns"]
pub struct Leadership(Lock);

impl Leadership {
    /// Publishes another value without a new election.
    ///
    /// # Errors
    /// [`Error::LockLost`] if this client does not lead any more.
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<(), Error> {
        let session = &self.0.session;
        let put = Put::new(self.0.key(), value).lease(session.lease());
        let result = session.client.txn(Txn::new().when(self.is_held()).then(put)).await?;
        if result.succeeded { Ok(()) } else { Err(Error::LockLost) }
    }

    /// A number that is larger for each later leader.
    pub fn fencing_token(&self) -> Revision {
        self.0.fencing_token()
    }

    /// A transaction condition that holds while this client leads.
    pub fn is_held(&self) -> Compare {
        self.0.is_held()
    }

    /// Waits until leadership is lost, or may be: see [`Session::lost`](crate::Session::lost).
    pub async fn lost(&self) {
        self.0.lost().await;
    }

    /// Lets the next candidate lead.
    pub async fn resign(self) -> Result<(), Error> {
        self.0.unlock().await
    }
}

/// Reports the changes of an election's leader, and of the leader's value.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    election: Bytes,
    /// The watch of all candidates; `None` before the first call, and after the watch has ended.
    watch: Option<Watch>,
    /// The last result; `None` before the first.
    reported: Option<Option<Entry>>,
    /// Whether the leader was read after the watch's last event.
    is_current: bool,
}

impl Observer {
    /// The first call returns [`Client::leader`]. Each later call waits until that has changed.
    /// Quick changes may be left out, but never the last one. The future may be dropped, and the
    /// observer may be used again after an error.
    pub async fn next(&mut self) -> Result<Option<Entry>, Error> {
        loop {
            match &mut self.watch {
                None => self.watch = Some(self.client.watch(candidates(&self.election)).await?),
                Some(watch) if self.is_current => {
                    let event = watch.next().await;
                    self.is_current = false;
                    if let Err(error) = event {
                        self.watch = None;
                        if error != Error::Rejected(Rejection::Compacted) {
                            return Err(error);
                        }
                    }
                }
                Some(_) => {
                    let leader = self.client.leader(&self.election).await?;
                    self.is_current = true;
                    if self.reported.as_ref() != Some(&leader) {
                        return Ok(self.reported.insert(leader).clone());
                    }
                }
            }
        }
    }
}

fn candidates(election: &[u8]) -> Keys {
    Keys::prefix([election, b"/"].concat())
}
