//! Asks an etcd for its hash. The etcd applies nothing meanwhile.
//!
//! Laws:
//!  1. The hashes of all members of Holdfast together take at most 2 % of an etcd's time. A call that
//!     fails counts, too.
//!  2. A restarted member does not know when it last asked. So it waits first, longer for a larger store.
//!
//! Worked example: a hash takes 100 ms, and two members run Holdfast. This member asks that etcd again
//! 10 s later at the earliest.

use std::time::Duration;

use holdfast_core::id::Revision;
use holdfast_core::message::HashOutcome;
use holdfast_core::mvcc::hash::KvHash;
use holdfast_core::store::Cause;
use holdfast_etcd_peer::invalid;
use holdfast_http::client::whole;
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::{Pair, REST, SMALL_BYTES};
use crate::client::{success, within};

/// The longest wait for a hash. etcd reads its whole database for one.
const PATIENCE: Duration = Duration::from_secs(600);

/// An estimate of the time that etcd needs to hash a store of [`SMALL_BYTES`].
const ASSUMED: Duration = Duration::from_millis(200);

/// The wait before the first hash request after a start (law 2). A large store needs no wait,
/// because etcd is never asked to hash it.
pub(super) fn first_rest(stored_bytes: u64) -> Duration {
    let share =
        if stored_bytes <= SMALL_BYTES { stored_bytes as f64 / SMALL_BYTES as f64 } else { 0.0 };
    (ASSUMED * REST).mul_f64(share)
}

impl Pair<'_> {
    /// How long the next call of [`Pair::etcd_hash`] would wait first.
    pub(super) fn rest_left(&self) -> Duration {
        self.link.next_hash.get().saturating_duration_since(Instant::now())
    }

    /// The hash at a revision, or at the newest one for 0.
    pub(super) async fn etcd_hash(&self, revision: Revision) -> Result<HashOutcome, Cause> {
        let Pair { takeover, link, .. } = self;
        sleep_until(link.next_hash.get()).await;
        let (body, began) = (whole(json!({ "revision": revision.0 }).to_string()), Instant::now());
        let call = link.client.call(takeover, Method::GET, "/members/hashkv", body);
        let answer = within(PATIENCE, call).await;
        let askers = 1 + takeover.links.borrow().values().filter(|it| !it.is_etcd()).count();
        link.next_hash.set(Instant::now() + began.elapsed() * REST * askers as u32);
        match success(answer?) {
            Ok(body) => parse(&body[..body.len().min(4096)]).map(HashOutcome::Hash),
            Err(why) if why.text.contains("future revision") => Ok(HashOutcome::Future),
            Err(why) if why.text.contains("has been compacted") => Ok(HashOutcome::Compacted),
            Err(why) => Err(why),
        }
    }
}

fn parse(page: &[u8]) -> Result<KvHash, Cause> {
    let page: Value = serde_json::from_slice(page).map_err(invalid)?;
    // etcd leaves out a number that is zero.
    let number = |name| page[name].as_i64().unwrap_or(0);
    let [compacted, revision] = ["compact_revision", "hash_revision"].map(number).map(Revision);
    Ok(KvHash { hash: number("hash") as u32, compacted, revision })
}
