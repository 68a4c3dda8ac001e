//! A crash between two writes that belong together.

use std::time::Duration;

use holdfast_testkit::{Client, Cluster, Compare, Error, Keys, Put, Txn, simulate};
use tokio::time::sleep;

/// Retries a transaction that is safe to carry out twice.
pub(super) async fn write(client: &Client, txn: Txn) {
    while client.txn(txn.clone()).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

/// The bug: after a crash between these writes, the user exists, and nobody adds the index.
async fn in_two_writes(client: &Client, user: Put, index: Put) {
    write(client, Txn::new().then(user)).await;
    write(client, Txn::new().then(index)).await;
}

/// The fix: one transaction makes both writes.
async fn in_one_write(client: &Client, user: Put, index: Put) {
    write(client, Txn::new().then(user).then(index)).await;
}

async fn exists(client: &Client, key: &str) -> Result<bool, Error> {
    Ok(!client.txn(Txn::new().when(Compare::missing(key))).await?.succeeded)
}

async fn import_users(cluster: Cluster, add: impl AsyncFn(&Client, Put, Put) + Copy + 'static) {
    let import = cluster.process().run(move |process| async move {
        let client = process.client();
        for number in 0..20 {
            let (user, index) = (format!("users/{number}"), format!("index/{number}"));
            if exists(&client, &user).await != Ok(true) {
                add(&client, Put::new(user, ""), Put::new(index, "")).await;
                sleep(Duration::from_millis(200)).await;
            }
        }
    });
    import.await.unwrap();
    cluster.stop_faults().await;
    let index = cluster.client().range(Keys::prefix("index/")).await.unwrap();
    assert_eq!(index.entries.len(), 20, "a user is not in the index");
}

#[test]
fn bug_a_crash_between_two_writes_loses_the_index() {
    crate::finds("not in the index", |cluster| import_users(cluster, in_two_writes));
}

#[test]
fn mended_one_transaction_writes_the_user_and_the_index() {
    simulate(0..40, |cluster| import_users(cluster, in_one_write));
}
