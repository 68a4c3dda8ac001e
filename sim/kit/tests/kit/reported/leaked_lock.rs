//! cilium/cilium#9855 (explained in #9982): an agent takes all its locks with one lease of 25 s. It
//! only logs an unlock that fails, and goes on renewing the lease. So the lock's key stays, and no
//! other node can ever take that lock.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{
    Client, Cluster, Compare, Delete, Error, Keys, Process, Put, Txn, simulate,
};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

async fn buggy(client: Client, unlock: Txn) -> Result<(), Error> {
    // The bug: the error is ignored, because "the lock has a lease, so it goes away anyhow".
    let _ = client.txn(unlock).await;
    Ok(())
}

/// The fix: a failed unlock makes the agent give up its lease, whose end deletes the key.
async fn careful(client: Client, unlock: Txn) -> Result<(), Error> {
    client.txn(unlock).await.map(drop)
}

/// Allocates identities, each under a lock of its own, as long as one session works.
async fn work<F: Future<Output = Result<(), Error>>>(
    client: &Client,
    next: &Cell<Option<u32>>,
    release: fn(Client, Txn) -> F,
) -> Result<(), Error> {
    let session = client.session(25 * SECOND).await?;
    while let Some(identity) = next.get() {
        next.set(Some(identity + 1));
        let key = format!("locks/{identity}");
        let put = Put::new(&key, "").lease(session.lease());
        if client.txn(Txn::new().when(Compare::missing(&key)).then(put)).await?.succeeded {
            sleep(SECOND / 2).await; // Stands for the work of allocating an identity.
            let mine = Compare::lease(&key, Some(session.lease()));
            release(client.clone(), Txn::new().when(mine).then(Delete::new(&key))).await?;
        }
        sleep(SECOND).await;
    }
    // There is no more work, but the agent lives on.
    session.lost().await;
    Ok(())
}

async fn scenario<F: Future<Output = Result<(), Error>> + 'static>(
    cluster: Cluster,
    release: fn(Client, Txn) -> F,
) {
    // The next identity that the outside world asks for; `None` when it asks for no more.
    let next = Rc::new(Cell::new(Some(0_u32)));
    let _agents = [next.clone(), next.clone()].map(|next| {
        cluster.process().run(move |process: Process| {
            let next = next.clone();
            async move {
                let client = process.client();
                loop {
                    let _ = work(&client, &next, release).await;
                    sleep(SECOND).await;
                }
            }
        })
    });
    sleep(120 * SECOND).await;

    cluster.stop_faults().await;
    next.set(None);
    sleep(120 * SECOND).await;
    let locks = cluster.client().range(Keys::prefix("locks/")).await.expect("it has recovered");
    assert!(locks.entries.is_empty(), "a lock that nobody uses stays taken");
}

#[test]
#[should_panic = "a lock that nobody uses stays taken"]
fn bug_an_ignored_unlock_error_leaks_the_lock() {
    simulate(0..200, |cluster| scenario(cluster, buggy));
}

#[test]
fn mended_giving_up_the_lease_frees_the_lock() {
    simulate(0..10, |cluster| scenario(cluster, careful));
}
