//! F5Networks/k8s-bigip-ctlr#2909: a controller logs that its list has failed ("etcdserver: leader
//! changed"), goes on with an empty list, and removes all pool members from the load balancer.
//! The original reads etcd through Kubernetes' API server; this one reads it directly.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{Client, Cluster, Entry, Error, Keys, Listing, Process, Put, Txn, simulate};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Turns the result of the list into the pool to configure; `None` leaves the pool as it is.
type Discover = fn(Result<Listing, Error>) -> Option<Vec<Entry>>;

fn buggy(listed: Result<Listing, Error>) -> Option<Vec<Entry>> {
    Some(listed.map(|listing| listing.entries).unwrap_or_default())
}

fn careful(listed: Result<Listing, Error>) -> Option<Vec<Entry>> {
    listed.ok().map(|listing| listing.entries)
}

async fn controller(client: Client, pool: Rc<RefCell<Vec<Entry>>>, discover: Discover) {
    loop {
        if let Some(members) = discover(client.range(Keys::prefix("backends/")).await) {
            // Nobody ever deletes a backend.
            assert!(members.len() >= pool.borrow().len(), "live backends were taken off the pool");
            *pool.borrow_mut() = members;
        }
        sleep(5 * SECOND).await;
    }
}

async fn deploy(client: Client) {
    let backends = Txn::new()
        .then(Put::new("backends/a", "10.0.0.1"))
        .then(Put::new("backends/b", "10.0.0.2"))
        .then(Put::new("backends/c", "10.0.0.3"));
    while client.txn(backends.clone()).await.is_err() {
        sleep(SECOND).await;
    }
}

async fn scenario(cluster: Cluster, discover: Discover) {
    // The load balancer is a device of its own, and outlives the controller.
    let pool = Rc::new(RefCell::new(Vec::<Entry>::new()));
    let shared = pool.clone();
    let _deployment = cluster.process().run(move |process: Process| deploy(process.client()));
    let _controller = cluster
        .process()
        .run(move |process: Process| controller(process.client(), shared.clone(), discover));
    sleep(120 * SECOND).await;

    cluster.stop_faults().await;
    sleep(120 * SECOND).await;
    assert_eq!(pool.borrow().len(), 3, "the pool is incomplete");
}

#[test]
#[should_panic = "live backends were taken off the pool"]
fn bug_a_failed_list_is_taken_for_an_empty_one() {
    simulate(0..200, |cluster| scenario(cluster, buggy));
}

#[test]
fn mended_a_failed_list_leaves_the_pool_unchanged() {
    simulate(0..10, |cluster| scenario(cluster, careful));
}
