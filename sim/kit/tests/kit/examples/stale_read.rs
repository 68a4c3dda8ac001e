//! The bug: a serializable read is assumed to be fresh. A member that is cut off from its peers
//! answers from its old state for as long as it is cut off. Patroni's report 3318 has this case.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{Cluster, Get, simulate};
use tokio::time::sleep;

/// The bug: the reader allows for a lag of a second, but the lag has no limit.
fn serializable() -> Get {
    Get::new("primary").serializable()
}

/// The fix: a linearizable read fails without a majority.
fn linearizable() -> Get {
    Get::new("primary")
}

async fn follow_failovers(cluster: Cluster, read: fn() -> Get) {
    // The newest primary that was announced at least a second ago.
    let announced = Rc::new(Cell::new(0));
    let (router, known) = (cluster.process(), announced.clone());
    router.spawn(async move {
        let client = router.client();
        loop {
            let least = known.get();
            if let Ok(listing) = client.range(read()).await {
                let primary = listing.entries.first().map_or(0, |entry| entry.version);
                assert!(primary >= least, "the router uses an old primary");
            }
            sleep(Duration::from_millis(500)).await;
        }
    });
    let writer = cluster.client();
    for _ in 0..15 {
        let is_written = writer.put("primary", "").await.is_ok();
        sleep(Duration::from_secs(1)).await;
        announced.update(|count| count + i64::from(is_written));
    }
}

#[test]
fn bug_a_serializable_read_returns_an_old_primary() {
    crate::finds("uses an old primary", |cluster| follow_failovers(cluster, serializable));
}

#[test]
fn mended_a_linearizable_read_never_returns_an_old_primary() {
    simulate(0..40, |cluster| follow_failovers(cluster, linearizable));
}
