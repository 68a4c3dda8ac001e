//! A test of code that must survive the loss of a member. The code hands out order numbers, and the
//! test kills the leader meanwhile. No number may be handed out twice.
//!
//! Run it with `cargo run --example survive_a_lost_member`.

use std::collections::BTreeSet;

use holdfast_server::{Client, Cluster, Compare, Error, Put, Relation, Txn};
use tokio::task::JoinSet;

const COUNTER: &str = "last-order";

/// The code under test. It skips a number if it cannot know whether its write has taken effect.
async fn next_order(client: &Client) -> Result<i64, Error> {
    loop {
        let last = client.get(COUNTER).await?.map_or(0, |entry| entry.version);
        let unchanged = Compare::version(COUNTER, Relation::Equal, last);
        match client.txn(Txn::new().when(unchanged).then(Put::new(COUNTER, ""))).await {
            Ok(result) if result.succeeded => return Ok(last + 1),
            Ok(_) | Err(Error::Unavailable { .. } | Error::Timeout) => {}
            Err(error) => return Err(error),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let mut cluster = Cluster::start().await?;
    let mut counter = cluster.client().watch(COUNTER).await?;

    let mut shops = JoinSet::new();
    for client in [cluster.client(), cluster.client(), cluster.client()] {
        shops.spawn(async move {
            let mut orders = Vec::new();
            for _ in 0..20 {
                orders.push(next_order(&client).await?);
            }
            Ok::<_, Error>(orders)
        });
    }

    while counter.next().await?.entry.version < 10 {}
    let leader = cluster.leader().await?;
    cluster.kill(leader).await?;
    println!("killed member {leader}, and member {} leads now", cluster.leader().await?);

    let mut orders = BTreeSet::new();
    for of_shop in shops.join_all().await {
        orders.extend(of_shop?);
    }
    assert_eq!(orders.len(), 60, "no number was handed out twice");

    cluster.restart(leader).await?;
    let returned = cluster.member(leader).expect("it was restarted").client();
    let next = next_order(&returned).await?;
    assert!(orders.iter().all(|order| *order < next), "the member has caught up");
    println!("60 different numbers were handed out, and member {leader} goes on with {next}");
    Ok(())
}

#[test]
fn no_number_is_handed_out_twice() -> Result<(), Error> {
    main()
}
