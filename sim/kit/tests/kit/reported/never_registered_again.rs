//! smallnest/rpcx#420: a service grants one lease of 30 s at its start, and puts its key again with
//! that lease whenever the key is missing. Once the lease has expired, each put fails with
//! "requested lease not found", and the service is missing until somebody restarts it.

use std::time::Duration;

use holdfast_testkit::{Client, Cluster, Error, LeaseId, Process, Put, Rejection, simulate};
use tokio::time::sleep;

const KEY: &str = "services/orders/10.0.0.7";
const TTL: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_secs(5);

async fn grant(client: &Client) -> LeaseId {
    loop {
        match client.grant(TTL).await {
            Ok(lease) => return lease.id,
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
    }
}

/// Renews the lease, and puts the key unless it is there with that lease.
async fn refresh(client: &Client, lease: LeaseId) -> Result<(), Error> {
    client.renew(lease).await?;
    if client.get(KEY).await?.and_then(|entry| entry.lease) != Some(lease) {
        client.put_with(Put::new(KEY, "up").lease(lease)).await?;
    }
    Ok(())
}

async fn buggy(client: Client) {
    let lease = grant(&client).await;
    loop {
        // The bug: the error is ignored, because "the next tick tries again".
        let _ = refresh(&client, lease).await;
        sleep(TICK).await;
    }
}

async fn careful(client: Client) {
    let mut lease = grant(&client).await;
    loop {
        if refresh(&client, lease).await == Err(Error::Rejected(Rejection::LeaseNotFound)) {
            lease = grant(&client).await;
        }
        sleep(TICK).await;
    }
}

async fn scenario<F: Future<Output = ()> + 'static>(cluster: Cluster, service: fn(Client) -> F) {
    let _service = cluster.process().run(move |process: Process| service(process.client()));
    sleep(Duration::from_secs(120)).await;

    cluster.stop_faults().await;
    sleep(Duration::from_secs(120)).await;
    let entry = cluster.client().get(KEY).await.expect("the cluster has recovered");
    assert!(entry.is_some(), "a running service is not registered");
}

#[test]
#[should_panic = "a running service is not registered"]
fn bug_a_service_stays_missing_after_its_lease_has_expired() {
    simulate(0..200, |cluster| scenario(cluster, buggy));
}

#[test]
fn mended_a_service_registers_again_after_its_lease_has_expired() {
    simulate(0..10, |cluster| scenario(cluster, careful));
}
