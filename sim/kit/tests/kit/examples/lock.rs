//! A lock without fencing. Its holder can lose it at any moment, without knowing that.

use std::time::Duration;

use holdfast_testkit::{Client, Cluster, Error, Lock, Put, Txn, simulate};
use tokio::time::sleep;

/// The bug: the write relies on a lock that was held a moment ago.
fn unfenced(_: &Lock, put: Put) -> Txn {
    Txn::new().then(put)
}

/// The fix: the cluster checks the lock in the transaction that writes.
fn fenced(lock: &Lock, put: Put) -> Txn {
    Txn::new().when(lock.is_held()).then(put)
}

/// Appends a byte to the journal, under the lock.
async fn append(client: &Client, write: fn(&Lock, Put) -> Txn) -> Result<bool, Error> {
    let lock = client.lock("lock", Duration::from_secs(2)).await?;
    let journal = client.get("journal").await?.map(|entry| entry.value).unwrap_or_default();
    sleep(Duration::from_millis(200)).await;
    let put = Put::new("journal", [&journal[..], b"x"].concat());
    Ok(client.txn(write(&lock, put)).await?.succeeded)
}

async fn two_writers(cluster: Cluster, write: fn(&Lock, Put) -> Txn) {
    let writers = [cluster.process(), cluster.process()].map(|process| {
        process.spawn(async move {
            let client = process.client();
            for _ in 0..4 {
                while append(&client, write).await != Ok(true) {}
            }
        })
    });
    for writer in writers {
        writer.await.unwrap();
    }
    cluster.stop_faults().await;
    let journal = cluster.client().get("journal").await.unwrap().unwrap();
    assert_eq!(journal.value.len() as i64, journal.version, "one write has replaced another");
}

#[test]
#[should_panic = "one write has replaced another"]
fn bug_a_write_without_fencing_lands_after_its_lock_is_lost() {
    simulate(0..200, |cluster| two_writers(cluster, unfenced));
}

#[test]
fn mended_a_write_that_checks_its_lock_is_exclusive() {
    simulate(0..40, |cluster| two_writers(cluster, fenced));
}
