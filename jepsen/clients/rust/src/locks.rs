//! The services Lock and Election: the second client waits, and succeeds the first.

use std::pin::pin;
use std::time::Duration;

use etcd_client::{Client, LeaderKey, LockOptions, ObserveStream, ProclaimOptions, ResignOptions};
use tokio::time::timeout;

use crate::{Outcome, expect};

const LOCK: &str = "clients/rust/lock";
const ELECTION: &str = "clients/rust/election";
const A_WHILE: Duration = Duration::from_millis(300);

pub async fn lock(client: &mut Client) -> Outcome {
    let (first, second) = leases(client).await?;
    let held = client.lock(LOCK, Some(LockOptions::new().with_lease(first))).await?;
    let mut other = client.clone();
    let mut wanted = pin!(other.lock(LOCK, Some(LockOptions::new().with_lease(second))));
    let early = timeout(A_WHILE, &mut wanted).await;
    expect(early.is_err(), "a lock that another holds", early)?;
    client.unlock(held.key()).await?;
    client.unlock(wanted.await?.key()).await?;
    revoke(client, first, second).await
}

pub async fn election(client: &mut Client) -> Outcome {
    let (first, second) = leases(client).await?;
    let one = client.campaign(ELECTION, "first", first).await?.take_leader();
    let one = one.ok_or("a campaign without a key")?;
    let mut leaders = client.observe(ELECTION).await?;
    expect_leader(&mut leaders, "first").await?;
    let mut other = client.clone();
    let mut wanted = pin!(other.campaign(ELECTION, "second", second));
    let early = timeout(A_WHILE, &mut wanted).await;
    expect(early.is_err(), "two leaders", early)?;
    client.proclaim("still first", Some(ProclaimOptions::new().with_leader(one.clone()))).await?;
    expect_leader(&mut leaders, "still first").await?;
    resign(client, one).await?;
    let two = wanted.await?.take_leader().ok_or("a campaign without a key")?;
    expect_leader(&mut leaders, "second").await?;
    resign(client, two).await?;
    revoke(client, first, second).await
}

async fn expect_leader(leaders: &mut ObserveStream, name: &str) -> Outcome {
    let answer = leaders.message().await?.ok_or("the observation ended")?;
    let leader = answer.kv().map(|kv| String::from_utf8_lossy(kv.value()).into_owned());
    expect(leader.as_deref() == Some(name), name, leader)
}

async fn resign(client: &mut Client, leader: LeaderKey) -> Outcome {
    client.resign(Some(ResignOptions::new().with_leader(leader))).await?;
    Ok(())
}

async fn leases(client: &mut Client) -> Result<(i64, i64), etcd_client::Error> {
    Ok((client.lease_grant(30, None).await?.id(), client.lease_grant(30, None).await?.id()))
}

async fn revoke(client: &mut Client, first: i64, second: i64) -> Outcome {
    client.lease_revoke(first).await?;
    client.lease_revoke(second).await?;
    Ok(())
}
