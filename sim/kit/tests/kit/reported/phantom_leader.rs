//! cagriekin/charts#326 (for locks, etcd-io/etcd#11456): `Campaign` of clientv3/concurrency only
//! waits until all older keys are gone. A standby whose own key has expired during that wait is
//! told that it leads, though it has neither lease nor key. A PostgreSQL cluster was down for 12 h.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{
    Client, Cluster, Entry, Error, Get, Keys, Process, Put, Revision, WatchOptions, simulate,
};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Whether a candidate, whose key was created at this revision, may go on with its campaign.
type GoesOn = fn(&[Entry], Revision) -> bool;

fn buggy(_candidates: &[Entry], _mine: Revision) -> bool {
    true
}

fn careful(candidates: &[Entry], mine: Revision) -> bool {
    candidates.iter().any(|entry| entry.created == mine)
}

/// Campaigns, leads for a while, and resigns by dropping the session.
async fn term(client: &Client, terms: &Cell<u32>, goes_on: GoesOn) -> Result<(), Error> {
    let session = client.session(10 * SECOND).await?;
    let key = format!("election/{:x}", session.lease().0);
    let mine = client.put_with(Put::new(&key, "").lease(session.lease())).await?.revision;
    let won_at = loop {
        let listing = client.range(Keys::prefix("election/")).await?;
        if !goes_on(&listing.entries, mine) {
            return Err(Error::LockLost);
        }
        let older = listing.entries.iter().filter(|entry| entry.created.0 < mine.0);
        let Some(ahead) = older.max_by_key(|it| it.created.0) else { break listing.revision };
        let options = WatchOptions::new(ahead.key.clone()).after(listing.revision);
        client.watch(options).await?.next().await?;
    };

    // The test's check: the candidate's key existed when it won. It may be gone by now.
    if let Ok(then) = client.range(Get::new(&key).at(won_at)).await {
        assert!(!then.entries.is_empty(), "a candidate without a key has won the election");
    }
    terms.set(terms.get() + 1);
    tokio::select! {
        biased;
        () = session.lost() => {}
        () = sleep(20 * SECOND) => {}
    }
    Ok(())
}

async fn candidate(client: Client, terms: Rc<Cell<u32>>, goes_on: GoesOn) {
    loop {
        let _ = term(&client, &terms, goes_on).await;
        sleep(SECOND).await;
    }
}

async fn scenario(cluster: Cluster, goes_on: GoesOn) {
    let terms = Rc::new(Cell::new(0_u32));
    let _candidates = [terms.clone(), terms.clone(), terms.clone()].map(|terms| {
        cluster.process().run(move |it: Process| candidate(it.client(), terms.clone(), goes_on))
    });
    sleep(120 * SECOND).await;

    cluster.stop_faults().await;
    let before = terms.get();
    sleep(120 * SECOND).await;
    assert!(terms.get() > before, "nobody is elected any more");
}

#[test]
#[should_panic = "a candidate without a key has won the election"]
fn bug_a_candidate_whose_key_has_expired_wins_the_election() {
    simulate(0..200, |cluster| scenario(cluster, buggy));
}

#[test]
fn mended_a_candidate_wins_only_while_its_key_exists() {
    simulate(0..10, |cluster| scenario(cluster, careful));
}
