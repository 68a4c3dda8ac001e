//! The typed client. Each file of the folder adds the calls of one subject.
//!
//! The crate `holdfast-client` chooses the member, repeats calls, resumes watches and renews
//! leases. This module translates between its messages and the library's types.
//!
//! Worked example: `put("a", "1")` becomes a gRPC call over a stream in memory. The member serves
//! it like a call from the network, with the same limits and permissions.

pub(crate) mod election;
pub(crate) mod endpoints;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod txn;
pub(crate) mod watch;

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::client::Client as Transport;
use holdfast_client::local::LocalMember;
use holdfast_client::options::Caller;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;
use holdfast_net::proto::etcdserverpb as pb;
use tokio::time::Instant;

use crate::error::Error;

/// The default timeout of a call. It exceeds a member's request timeout at the default settings.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A client of a [`Member`](crate::Member) or a [`Cluster`](crate::Cluster) in this process, or of
/// members on the [network](Client::connect).
///
/// Clones are cheap, and share one connection. The connection runs on the tokio runtime of the
/// first call, so give each runtime a client of its own.
///
/// # Errors
/// Every call can fail in these ways:
/// - [`Error::Rejected`](crate::Error::Rejected): the request has changed nothing.
/// - [`Error::Stopped`](crate::Error::Stopped): no member in this process is left to call.
/// - [`Error::Timeout`](crate::Error::Timeout) and
///   [`Error::Unavailable`](crate::Error::Unavailable): a write may have taken effect, or may still do
///   so after later ones. The next call goes to another member. Until its timeout, the client
///   repeats reads, and grants and revocations of leases. It never repeats a put, delete or transaction
///   that a member may have got.
#[derive(Clone, Debug)]
pub struct Client {
    transport: Transport,
    timeout: Duration,
}

impl Client {
    #[doc(hidden)]
    pub fn new(members: impl IntoIterator<Item = Arc<dyn LocalMember>>) -> Client {
        Client { transport: Transport::local(members), timeout: TIMEOUT }
    }

    /// The same client with another time limit for each call. The default is ten seconds. Waits for
    /// events, locks and elections have no limit.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { timeout, ..self.clone() }
    }

    /// A client that logs in as this user, for a cluster whose authentication is on.
    #[must_use]
    pub fn with_user(&self, name: &str, password: &str) -> Client {
        let transport = self.transport.with_caller(Caller::User(name.into(), password.into()));
        Client { transport, ..*self }
    }

    /// Compacts at the newest revision, unless that has been done.
    #[doc(hidden)]
    pub async fn compact_all(&self) -> Result<(), Error> {
        match self.compact(self.range("\0").await?.revision).await {
            Err(Error::Rejected(Rejection::Compacted)) => Ok(()),
            ended => ended,
        }
    }

    /// The transport for a call whose timeout starts now.
    #[doc(hidden)]
    pub fn timed(&self) -> Transport {
        match Instant::now().checked_add(self.timeout) {
            Some(deadline) => self.transport.until(deadline),
            None => self.transport.clone(),
        }
    }
}

fn revision_of(header: Option<pb::ResponseHeader>) -> Revision {
    Revision(header.map_or(0, |header| header.revision))
}
