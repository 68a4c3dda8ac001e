//! Locks. They use the same keys as etcd's clients, so both kinds of clients exclude each other.
//!
//! Law: each lock has a lease of its own. The lease's id is part of the lock's key, so two tasks
//! with one lease would both hold the lock.
//!
//! Worked example: a task stops waiting for the lock `door`. The drop of its session revokes the
//! lease, which deletes its key `door/70f3`, and the next task moves up.

use std::time::Duration;

use holdfast_client::lock_queue::Place;
use holdfast_core::id::Revision;

use super::Client;
use super::lease::Session;
use super::txn::{Compare, Relation};
use crate::error::Error;

impl Client {
    /// Waits for the lock with this name. Waiters get it in the order in which they asked. Dropping
    /// the future ends the wait. If this process crashes, the lock is free again after `ttl`.
    ///
    /// The keys of a lock begin with its name and a slash.
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        Lock::enqueue(self, name.as_ref(), b"", ttl).await?.acquire().await
    }

    /// As [`Client::lock`], but returns `None` if somebody else holds the lock.
    pub async fn try_lock(
        &self,
        name: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Option<Lock>, Error> {
        let lock = Lock::enqueue(self, name.as_ref(), b"", ttl).await?;
        if lock.place.is_first {
            lock.acquire().await.map(Some)
        } else {
            lock.unlock().await.map(|()| None)
        }
    }
}

/// A lock that this client holds. Dropping it releases the lock in the background. Call
/// [`Lock::unlock`] before you stop the member, or the lock stays until its time to live has passed.
///
/// Run your work in a `biased` `select!` behind [`Lock::lost`], which ends it before the lease can run
/// out. A step that has begun can still take effect late, as after a pause of the process. So guard
/// writes to the cluster with [`Lock::is_held`], and writes to other systems with [`Lock::fencing_token`].
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    pub(super) session: Session,
    place: Place,
}

impl Lock {
    /// Joins the queue of the lock's waiters.
    pub(super) async fn enqueue(
        client: &Client,
        name: &[u8],
        value: &[u8],
        ttl: Duration,
    ) -> Result<Lock, Error> {
        let session = client.session(ttl).await?;
        let place = Place::take(&client.timed(), name, session.lease().0, value).await;
        Ok(Lock { session, place: place.map_err(Error::of_call)? })
    }

    /// Waits until this client is first in the lock's queue.
    pub(super) async fn acquire(self) -> Result<Lock, Error> {
        tokio::select! {
            biased;
            () = self.session.lost() => return Err(Error::LockLost),
            first = self.place.wait() => first.map_err(Error::of_wait)?,
        };
        Ok(self)
    }

    /// The key that exists while the lock is held.
    pub fn key(&self) -> &[u8] {
        &self.place.key
    }

    /// A number that is larger for each later holder of the lock.
    pub fn fencing_token(&self) -> Revision {
        Revision(self.place.revision)
    }

    /// A transaction condition that holds while this lock is held.
    pub fn is_held(&self) -> Compare {
        Compare::created(self.key(), Relation::Equal, self.fencing_token())
    }

    /// Waits until the lock is lost, or may be lost: see [`Session::lost`].
    pub async fn lost(&self) {
        tokio::select! {
            biased;
            () = self.session.lost() => {}
            () = self.place.deleted() => {}
        }
    }

    /// Releases the lock, and waits until the cluster has recorded that.
    pub async fn unlock(self) -> Result<(), Error> {
        self.session.close().await
    }
}
