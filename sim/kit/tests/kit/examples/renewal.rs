//! A delayed answer to a renewal. The TTL in the answer counts from some moment before the answer arrives.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{Client, Cluster, Compare, Error, LeaseId, Put, Revision, Txn, simulate};
use tokio::time::{Instant, sleep};

/// Renews a lease, and returns the time until which its owner relies on it.
trait Renew: AsyncFn(&Client, LeaseId) -> Result<Instant, Error> + Copy + 'static {}
impl<F: AsyncFn(&Client, LeaseId) -> Result<Instant, Error> + Copy + 'static> Renew for F {}

/// The bug: the time counts from the answer, which may come long after the renewal.
async fn from_the_answer(client: &Client, lease: LeaseId) -> Result<Instant, Error> {
    let ttl = client.renew(lease).await?;
    Ok(Instant::now() + ttl)
}

/// The fix: the time counts from the request.
async fn from_the_request(client: &Client, lease: LeaseId) -> Result<Instant, Error> {
    let asked = Instant::now();
    Ok(asked + client.renew(lease).await?)
}

/// Drives a device while this client is the primary. The device remembers its newest primary.
async fn serve(client: &Client, renew: impl Renew, device: &Cell<Revision>) -> Result<(), Error> {
    let lease = client.grant(Duration::from_secs(2)).await?.id;
    let claim = Txn::new().when(Compare::missing("primary"));
    let claim = client.txn(claim.then(Put::new("primary", "").lease(lease))).await?;
    while claim.succeeded && renew(client, lease).await? > Instant::now() {
        assert!(device.replace(claim.revision) <= claim.revision, "two primaries drive the device");
        sleep(Duration::from_millis(600)).await;
    }
    Ok(())
}

async fn primary_and_standby(cluster: Cluster, renew: impl Renew) {
    let device = Rc::new(Cell::new(Revision(0)));
    for process in [cluster.process(), cluster.process()] {
        let (client, device) = (process.client(), device.clone());
        process.spawn(async move {
            loop {
                let _may_fail = serve(&client, renew, &device).await;
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    sleep(Duration::from_secs(15)).await;
    cluster.stop_faults().await;
    sleep(Duration::from_secs(10)).await;
    assert_ne!(device.get(), Revision(0), "nobody has been the primary");
}

#[test]
#[should_panic = "two primaries drive the device"]
fn bug_a_ttl_counted_from_the_answer_outlasts_the_lease() {
    simulate(0..200, |cluster| primary_and_standby(cluster, from_the_answer));
}

#[test]
fn mended_a_ttl_counted_from_the_request_never_outlasts_the_lease() {
    simulate(0..40, |cluster| primary_and_standby(cluster, from_the_request));
}
