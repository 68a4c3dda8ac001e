//! The test that README shows.

use std::time::Duration;

use holdfast_testkit::{Client, Error, OpResult, Put, Txn, simulate};

async fn lead(client: &Client) -> Result<(), Error> {
    let leader = client.campaign("boss", "me", Duration::from_secs(2)).await?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let term = format!("{:09}", leader.fencing_token().0);
    let order = Txn::new().when(leader.is_held()).then(Put::new("term", &term).with_previous());
    if let [OpResult::Put(put)] = &client.txn(order).await?.results[..] {
        assert!(put.previous.iter().all(|last| last.value < term), "an old leader has written");
    }
    leader.resign().await
}

#[test]
fn one_leader_at_a_time() {
    simulate(0..200, |cluster| async move {
        let (a, b) = (cluster.client(), cluster.client());
        let _may_fail = tokio::join!(lead(&a), lead(&b));
    });
}
