//! Leases: grant, keepalive, time to live, list, revoke.

use std::time::Duration;

use etcd_client::{Client, LeaseTimeToLiveOptions, PutOptions};

use crate::{Outcome, expect};

const LEASED: &str = "clients/rust/leased";

pub async fn lease(client: &mut Client) -> Outcome {
    let id = client.lease_grant(2, None).await?.id();
    client.put(LEASED, "x", Some(PutOptions::new().with_lease(id))).await?;
    let (mut keeper, mut renewals) = client.lease_keep_alive(id).await?;
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(700)).await;
        keeper.keep_alive().await?;
        let renewal = renewals.message().await?.ok_or("the keepalive stream ended")?;
        expect(renewal.ttl() > 0, "a lease alive after its time", renewal)?;
    }
    let options = LeaseTimeToLiveOptions::new().with_keys();
    let left = client.lease_time_to_live(id, Some(options)).await?;
    expect(left.ttl() > 0 && left.keys().len() == 1, "a lease alive with its key", left)?;
    let all = client.leases().await?;
    expect(all.leases().iter().any(|lease| lease.id() == id), "the lease among all", all)?;
    client.lease_revoke(id).await?;
    let gone = client.get(LEASED, None).await?;
    expect(gone.count() == 0, "the key gone with its lease", gone)
}
