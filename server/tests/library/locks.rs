//! Locks and elections.

use std::time::Duration;

use holdfast_net::proto::v3lockpb;
use holdfast_server::{Config, Error, Keys, Txn};
use tokio::time::timeout;

use super::start;
use crate::{BRIEF, FREE_PORT, LONG, Outcome, channel, until_count};

#[tokio::test]
async fn a_lock_has_one_holder_at_a_time() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let first = client.lock("door", LONG).await?;
    assert!(client.try_lock("door", LONG).await?.is_none());
    // A waiter that gives up leaves the lock's queue.
    tokio::select! {
        lock = client.lock("door", LONG) => panic!("a second holder: {lock:?}"),
        waits = until_count(&client, "door/", 2) => waits?,
    }
    until_count(&client, "door/", 1).await?;

    let (token, was_held) = (first.fencing_token(), first.is_held());
    let (second, unlocked) = tokio::join!(client.lock("door", LONG), async {
        until_count(&client, "door/", 2).await?;
        first.unlock().await
    });
    let second = unlocked.and(second)?;
    assert!(second.fencing_token() > token);
    assert!(!client.txn(Txn::new().when(was_held)).await?.succeeded);
    assert!(client.txn(Txn::new().when(second.is_held())).await?.succeeded);
    drop(second);
    until_count(&client, "door/", 0).await?;
    assert!(client.try_lock("door", LONG).await?.is_some());
    Ok(())
}

#[tokio::test]
async fn a_holder_and_a_waiter_notice_the_loss_of_their_keys() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let lock = client.lock("door", LONG).await?;
    assert!(timeout(BRIEF, lock.lost()).await.is_err());
    let (waiter, deleted) = tokio::join!(client.lock("door", LONG), async {
        until_count(&client, "door/", 2).await?;
        client.delete(Keys::prefix("door/")).await
    });
    assert_eq!((deleted?.count, waiter.err()), (2, Some(Error::LockLost)));
    lock.lost().await;
    Ok(())
}

#[tokio::test]
async fn a_holder_that_has_stood_still_learns_of_the_loss_before_its_next_step() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let ttl = Duration::from_secs(1);
    let lock = client.lock("door", ttl).await?;
    // This blocks the task that renews the lease, too.
    std::thread::sleep(ttl);
    tokio::select! {
        biased;
        () = lock.lost() => Ok(()),
        () = async {} => panic!("the holder works without its lock"),
    }
}

#[tokio::test]
async fn a_lock_taken_through_etcds_lock_service_excludes_the_library_client() -> Outcome {
    let (member, client) = start(Config::temporary().listen_clients(FREE_PORT)).await?;
    let mut other = v3lockpb::LockClient::new(channel(&member.client_urls()[0]).await);
    other.lock(v3lockpb::LockRequest { name: "door".into(), lease: 0 }).await.expect("it is free");
    assert!(client.try_lock("door", LONG).await?.is_none());
    Ok(())
}

#[tokio::test]
async fn an_observer_follows_the_leaders() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let mut observer = client.observe("boss");
    let mut observed = async || observer.next().await.map(|leader| leader.map(|entry| entry.value));
    assert_eq!(observed().await?, None);
    let first = client.campaign("boss", "a", LONG).await?;
    assert_eq!(observed().await?, Some("a".into()));
    first.proclaim("a2").await?;
    assert_eq!(observed().await?, Some("a2".into()));

    let (second, resigned) = tokio::join!(client.campaign("boss", "b", LONG), async {
        until_count(&client, "boss/", 2).await?;
        assert!(timeout(BRIEF, observed()).await.is_err(), "a candidate changes nothing");
        first.resign().await
    });
    let second = resigned.and(second)?;
    assert_eq!(observed().await?, Some("b".into()));

    let entry = client.leader("boss").await?.expect("b leads");
    client.revoke(entry.lease.expect("it has one")).await?;
    second.lost().await;
    assert_eq!(second.proclaim("b2").await, Err(Error::LockLost));
    assert_eq!(observed().await?, None);
    Ok(())
}
