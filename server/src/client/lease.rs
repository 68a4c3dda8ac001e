//! Leases, and sessions, which keep a lease alive.
//!
//! Law: a session counts the time of its lease from before the request that has granted or renewed
//! it. So the session reports the loss before the cluster lets the lease expire.
//!
//! Worked example: a service puts its address with the lease of a session. When the service drops
//! the session, the key is deleted at once. When the service crashes, the key expires.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use holdfast_client::keeper::{self, Keeper, Renewal};
use holdfast_client::method;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::LeaseId;
use holdfast_net::proto::etcdserverpb as pb;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::Client;
use crate::error::Error;

const NOT_FOUND: Error = Error::Rejected(Rejection::LeaseNotFound);

impl Client {
    /// Makes a lease that expires after `ttl`, unless it is renewed. The cluster rounds `ttl` up to
    /// whole seconds, and to at least one and a half election timeouts.
    pub async fn grant(&self, ttl: Duration) -> Result<Lease, Error> {
        let ttl = i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX);
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let lease =
            self.timed().ask(&method::LEASE_GRANT, &request).await.map_err(Error::of_call)?;
        Ok(Lease { id: LeaseId(lease.id), ttl: seconds(lease.ttl) })
    }

    /// Renews a lease once. Returns its new time to live.
    pub async fn renew(&self, lease: LeaseId) -> Result<Duration, Error> {
        let transport = self.timed();
        let answer = transport.persist(|| keeper::renew_once(&transport, lease.0)).await;
        let ttl = answer.map_err(Error::of_call)?.ttl;
        if ttl > 0 { Ok(seconds(ttl)) } else { Err(NOT_FOUND) }
    }

    /// Ends a lease, and deletes its keys. The call is repeated if its member fails. So
    /// [`Rejection::LeaseNotFound`] can mean that the first attempt has ended the lease.
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), Error> {
        let request = pb::LeaseRevokeRequest { id: lease.0 };
        self.timed().ask(&method::LEASE_REVOKE, &request).await.map(drop).map_err(Error::of_call)
    }

    /// The whole seconds that a lease has left; `None` if it has ended.
    pub async fn time_to_live(&self, lease: LeaseId) -> Result<Option<Duration>, Error> {
        let request = pb::LeaseTimeToLiveRequest { id: lease.0, keys: false };
        let answer = self.timed().ask(&method::LEASE_TIME_TO_LIVE, &request).await;
        Ok(u64::try_from(answer.map_err(Error::of_call)?.ttl).ok().map(Duration::from_secs))
    }

    /// Makes a lease as [`Client::grant`] does, and keeps it alive in a task.
    pub async fn session(&self, ttl: Duration) -> Result<Session, Error> {
        let asked = Instant::now();
        let lease = self.grant(ttl).await?;
        let keeper = Keeper::holding(&self.timed(), lease.id.0, lease.ttl, asked).await;
        let mut keeper = keeper.map_err(Error::of_call)?;
        let ((kept, keeping), (_wanted, dropped)) = (mpsc::channel(1), oneshot::channel());
        let held_until = Arc::new(HeldUntil(Mutex::new(keeper.held_until())));
        let (client, shared) = (self.clone(), held_until.clone());
        let renewals = async move {
            while matches!(keeper.next().await, Renewal::Done(_)) && shared.extend(&keeper) {}
            drop(keeping);
            // An earlier revocation would let the next holder begin while this one ends its work.
            sleep(keeper.notice()).await;
        };
        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = renewals => {}
            }
            // If the revocation fails, the lease expires.
            drop(client.revoke(lease.id).await);
        });
        Ok(Session {
            client: self.clone(),
            lease: lease.id,
            kept,
            held_until,
            _wanted,
            task: task.abort_handle(),
        })
    }
}

/// A lease that was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The id, for [`Put::lease`](crate::Put::lease).
    pub id: LeaseId,
    /// The time to live that the cluster has granted.
    pub ttl: Duration,
}

/// A lease that a task keeps alive, also across the loss of a member. Dropping the session revokes
/// the lease in the background. Call [`Session::close`] before you stop the member.
#[derive(Debug)]
#[must_use = "dropping the session revokes its lease"]
pub struct Session {
    pub(super) client: Client,
    lease: LeaseId,
    /// Closes when the lease is lost, because the renewal task drops the receiver. tokio's `watch`
    /// would wake several waiters in a random order, which a simulation cannot repeat.
    kept: mpsc::Sender<()>,
    held_until: Arc<HeldUntil>,
    /// The renewal task revokes the lease when this sender is dropped.
    _wanted: oneshot::Sender<()>,
    task: AbortHandle,
}

impl Session {
    /// The id of the lease, for [`Put::lease`](crate::Put::lease).
    pub fn lease(&self) -> LeaseId {
        self.lease
    }

    /// Waits until the lease has ended, or may soon end because no member has confirmed a renewal in
    /// time. In that case you have one second to stop your work, or a quarter of the time to live if
    /// that is less. The session does not renew the lease after that.
    pub async fn lost(&self) {
        // After a pause of the process, the caller may run before the renewal task does.
        let mut closed = pin!(self.kept.closed());
        poll_fn(|context| match self.held_until.has_passed() {
            false => closed.as_mut().poll(context),
            true => Poll::Ready(()),
        })
        .await;
    }

    /// Revokes the lease, and waits until its keys are deleted. A lease that has ended before is no
    /// error.
    pub async fn close(self) -> Result<(), Error> {
        let revoked = self.client.revoke(self.lease).await;
        self.task.abort();
        if revoked == Err(NOT_FOUND) { Ok(()) } else { revoked }
    }
}

/// When a session counts as lost. Once that time has passed, no renewal moves it.
#[derive(Debug)]
struct HeldUntil(Mutex<Instant>);

impl HeldUntil {
    fn has_passed(&self) -> bool {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) <= Instant::now()
    }

    /// Returns false if the renewal has come too late.
    fn extend(&self, keeper: &Keeper) -> bool {
        let mut until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_in_time = Instant::now() < *until;
        if is_in_time {
            *until = keeper.held_until();
        }
        is_in_time
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.unsigned_abs())
}
