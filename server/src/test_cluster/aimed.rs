//! The two faults that are aimed at what the command does: at its locks, and at its watches.
//!
//! Both find a bug only at a certain moment, so they wait for that moment. Chance would take many
//! minutes.
//!
//! Worked example: the keys `lock/7` and `lock/9` have leases, and `lock/7` is older. So the holder
//! has lease 7, and only that lease expires.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_fault_relay::relay::Relay;
use holdfast_fault_relay::schedule::Kind;
use holdfast_server::{Client, Error, Get, Keys};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::tally::Tally;

/// The longest wait for a write of the command.
const AMBUSH_MAX: Duration = Duration::from_secs(5);

/// Further writes are caught for this time, because the first may not be the holder's.
const FURTHER_WRITES: Duration = Duration::from_millis(300);

/// The time for a lease to expire after its TTL, and for the next holder to write.
const HAND_OVER: Duration = Duration::from_secs(3);

/// Stalls the holders of locks until their leases have expired. `None` if no holder was caught.
/// Otherwise returns how long the stall was.
pub(super) async fn stall_holders(
    relay: &Relay,
    operator: &Client,
    tally: &Tally,
    ttl: Duration,
) -> Option<Duration> {
    let (stalled, lasts) = (relay.stall_writes(), ttl + HAND_OVER);
    drop(timeout(AMBUSH_MAX, stalled.first_catch()).await);
    sleep(FURTHER_WRITES).await;
    stalled.turn_to_renewals(holders(operator).await.ok().filter(|leases| !leases.is_empty())?);
    let end = Instant::now() + lasts;
    timeout_at(end, stalled.first_catch()).await.ok()?;
    let seconds = end.saturating_duration_since(Instant::now()).as_secs_f64();
    let what =
        format!("the writes and renewals of each lock's holder wait for at least {seconds:.1} s");
    tally.strike(Kind::Pause, &what);
    sleep_until(end).await;
    stalled.end_behind_next_write(AMBUSH_MAX).await;
    Some(lasts)
}

/// Guesses the leases that hold locks or lead elections. The waiters for a lock put keys with one
/// prefix, and the oldest key wins. So this takes the oldest leased key of each folder.
async fn holders(operator: &Client) -> Result<Vec<i64>, Error> {
    let mut entries = operator.range(Get::new(Keys::prefix("")).keys_only()).await?.entries;
    entries.sort_by_key(|entry| entry.created);
    let mut oldest = BTreeMap::new();
    for entry in &entries {
        if let Some(lease) = entry.lease {
            let folder = entry.key.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
            oldest.entry(&entry.key[..folder]).or_insert(lease.0);
        }
    }
    Ok(oldest.into_values().collect())
}

/// Withholds the events of watches for at least `lasts`, compacts, and breaks their connections.
pub(super) async fn compact_past_watches(
    relay: &Relay,
    operator: &Client,
    tally: &Tally,
    lasts: Duration,
) {
    let kind = Kind::CompactDuringReconnect;
    let revision = async || operator.range("\0").await.map(|listing| listing.revision.0);
    let compact = async {
        let first = revision().await?;
        sleep(lasts).await;
        // A watch can resume at the revision of the compaction, so it must miss two.
        let missed = async {
            while revision().await.is_ok_and(|newest| newest < first + 2) {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let has_missed = timeout(2 * AMBUSH_MAX, missed).await.is_ok();
        operator.compact_all().await.map(|()| has_missed)
    };
    tally.strike(kind, "watches get nothing for some seconds, and break after a compaction");
    match relay.starve_watches(compact).await {
        Ok(true) => {}
        Ok(false) => tally.take_back(kind, "too few keys have changed, so the watches can resume"),
        Err(error) => tally.take_back(
            kind,
            &format!("the compaction needs a majority, and with authentication --user root:PASSWORD: {error}"),
        ),
    }
}
