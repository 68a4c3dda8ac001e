//! A repeated increment. A write that ends with an error may have been committed.

use holdfast_testkit::{Client, Cluster, Compare, Error, Put, Relation, Txn, simulate};

/// Reads the counter. Also returns a condition that holds while the counter is unchanged.
async fn read(client: &Client) -> Result<(u8, Compare), Error> {
    let entry = client.get("counter").await?;
    let (count, version) = entry.map_or((0, 0), |entry| (entry.value[0], entry.version));
    Ok((count, Compare::version("counter", Relation::Equal, version)))
}

/// The bug: the comparison protects against other writers, but not against the caller's own retry.
async fn increment(client: &Client, _request: &str) -> Result<bool, Error> {
    let (count, unchanged) = read(client).await?;
    let txn = Txn::new().when(unchanged).then(Put::new("counter", [count + 1]));
    Ok(client.txn(txn).await?.succeeded)
}

/// The fix: the same transaction writes a receipt key, which tells a retry that the increment is done.
async fn increment_once(client: &Client, request: &str) -> Result<bool, Error> {
    let (count, unchanged) = read(client).await?;
    let txn = Txn::new().when(unchanged).when(Compare::missing(request));
    let txn = txn.then(Put::new("counter", [count + 1])).then(Put::new(request, "done"));
    Ok(client.txn(txn).await?.succeeded || client.get(request).await?.is_some())
}

async fn count_to_twenty(
    cluster: Cluster,
    add: impl AsyncFn(&Client, &str) -> Result<bool, Error>,
) {
    let add_ten = async |name: &str| {
        let client = cluster.client();
        for number in 0..10 {
            while add(&client, &format!("requests/{name}{number}")).await != Ok(true) {}
        }
    };
    tokio::join!(add_ten("a"), add_ten("b"));
    cluster.stop_faults().await;
    assert_eq!(read(&cluster.client()).await.unwrap().0, 20, "an increment has counted twice");
}

#[test]
#[should_panic = "an increment has counted twice"]
fn bug_a_retried_increment_counts_twice() {
    simulate(0..200, |cluster| count_to_twenty(cluster, increment));
}

#[test]
fn mended_an_increment_with_a_receipt_counts_once() {
    simulate(0..40, |cluster| count_to_twenty(cluster, increment_once));
}
