//! Keys, transactions, watches, leases and users, on one member.

use std::time::Duration;

use futures_util::StreamExt;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_server::{
    Compare, Config, Delete, Error, EventKind, Get, Keys, OpResult, Put, Rejection, Relation,
    Revision, SortBy, Txn, WatchOptions,
};

use super::start;
use crate::{FREE_PORT, LONG, Outcome, channel, listed, until_count};

#[tokio::test]
async fn keys_are_put_read_and_deleted() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    assert_eq!(client.get("a").await?, None);
    let first = client.put("a", "1").await?;
    let second = client.put_with(Put::new("a", [0xff]).with_previous()).await?;
    assert_eq!(second.previous.expect("it was there").value, "1");
    let entry = client.get(b"a").await?.expect("it is there");
    assert_eq!((entry.created, entry.modified, entry.version), (first, second.revision, 2));
    assert_eq!((&entry.value[..], entry.lease), (&[0xff][..], None));
    assert_eq!(listed(&client, Get::new("a").at(first)).await?, "a=1");

    client.put("ab", "2").await?;
    assert_eq!(client.delete("a").await?.count, 1);
    let deleted = client.delete(Delete::new(Keys::prefix("a")).with_previous()).await?;
    assert_eq!((deleted.count, &deleted.previous[0].key[..]), (1, &b"ab"[..]));
    Ok(())
}

#[tokio::test]
async fn ranges_have_bounds_orders_and_limits() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    for (key, value) in [("c", "1"), ("b/2", "4"), ("a", "3"), ("b/1", "2")] {
        client.put(key, value).await?;
    }
    let all = || Get::new(Keys::all());
    for (get, expected) in [
        (all().serializable(), "a=3 b/1=2 b/2=4 c=1"),
        (Get::new(Keys::prefix("")).keys_only(), "a= b/1= b/2= c="),
        (Get::new(Keys::prefix("b/")), "b/1=2 b/2=4"),
        (Get::new(Keys::starting_at("b/2")), "b/2=4 c=1"),
        (Get::new(Keys::between("", "b/2")), "a=3 b/1=2"),
        (Get::new(Keys::between("a", "")), ""),
        (Get::new(Keys::between("a", [0])), ""),
        (all().descending().limit(2), "c=1 b/2=4"),
        (all().sort_by(SortBy::Value).limit(2), "c=1 b/1=2"),
        (all().descending().sort_by(SortBy::Created).limit(1), "b/1=2"),
        (all().limit(0), ""),
    ] {
        assert_eq!(listed(&client, get.clone()).await?, expected, "{get:?}");
    }
    assert_eq!(client.range(all().limit(0)).await?.count, 4);
    Ok(())
}

#[tokio::test]
async fn refusals_are_typed_errors() -> Outcome {
    let (_member, client) = start(Config::temporary().quota_bytes(1 << 20)).await?;
    let client = client.with_timeout(Duration::MAX);
    let rejected = |why| Some(Error::Rejected(why));
    let old = client.put("a", "1").await?;
    client.compact(client.put("a", "2").await?).await?;
    assert_eq!(client.range(Get::new("a").at(old)).await.err(), rejected(Rejection::Compacted));
    assert_eq!(client.compact(Revision(99)).await.err(), rejected(Rejection::FutureRevision));
    assert_eq!(client.put("", "1").await.err(), rejected(Rejection::EmptyKey));
    assert_eq!(client.grant(Duration::MAX).await.err(), rejected(Rejection::LeaseTtlTooLarge));
    let large = client.put("a", vec![0; 3 << 20]).await;
    assert_eq!(large.err(), rejected(Rejection::RequestTooLarge));
    assert_eq!(client.put("a", vec![0; 1 << 20]).await.err(), rejected(Rejection::NoSpace));
    Ok(())
}

#[tokio::test]
async fn a_transaction_runs_one_branch() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let create = Txn::new().when(Compare::missing("a")).then(Put::new("a", "1"));
    let create = create.otherwise(Get::new("a")).otherwise(Txn::new().then(Delete::new("b")));
    let created = client.txn(create.clone()).await?;
    assert!(created.succeeded && matches!(created.results[..], [OpResult::Put(_)]));
    let again = client.txn(create).await?;
    let [OpResult::Get(found), OpResult::Txn(nested)] = &again.results[..] else {
        panic!("{again:?}")
    };
    assert!(!again.succeeded && found.entries[0].value == "1");
    assert!(
        nested.revision == created.revision && matches!(nested.results[..], [OpResult::Delete(_)])
    );

    for (condition, holds) in [
        (Compare::exists("a"), true),
        (Compare::exists("b"), false),
        (Compare::value("a", Relation::Less, "2"), true),
        (Compare::value("b", Relation::NotEqual, "2"), false),
        (Compare::version("a", Relation::NotEqual, 1), false),
        (Compare::created("a", Relation::Equal, created.revision), true),
        (Compare::modified(Keys::all(), Relation::Greater, created.revision), false),
        (Compare::lease("a", None), true),
    ] {
        let result = client.txn(Txn::new().when(condition.clone())).await?;
        assert_eq!(result.succeeded, holds, "{condition:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_reports_changes_from_now_or_from_a_revision() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let first = client.put("a", "1").await?;
    let mut new = client.watch(WatchOptions::new("a").with_previous()).await?;
    client.put("b", "1").await?;
    let last = client.delete("a").await?.revision;
    let event = new.next().await?;
    assert_eq!((event.kind, event.entry.modified), (EventKind::Delete, last));
    assert_eq!(event.previous.expect("it was asked for").value, "1");

    let mut old = client.watch(WatchOptions::new(Keys::all()).after(first)).await?;
    assert_eq!(old.next().await?.entry.key, "b");
    client.compact(last).await?;
    let mut late = client.watch(WatchOptions::new("a").after(Revision(1))).await?;
    for _ in 0..2 {
        assert_eq!(late.next().await, Err(Error::Rejected(Rejection::Compacted)));
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_reports_whole_revisions() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let both = Txn::new().then(Put::new("b", "1")).then(Put::new("a", "1"));
    let (first, second) = (client.txn(both).await?.revision, client.delete(Keys::all()).await?);
    let last = client.put("c", "1").await?;
    let since_the_start = || client.watch(WatchOptions::new(Keys::all()).after(Revision(1)));

    let mut stream = since_the_start().await?.into_stream();
    for (revision, keys) in [(first, "ba"), (second.revision, "ab"), (last, "c")] {
        let changes = stream.next().await.expect("it goes on")?;
        let changed = Vec::from_iter(changes.events.iter().map(|event| event.entry.key[0]));
        assert_eq!((changes.revision, &changed[..]), (revision, keys.as_bytes()));
    }
    let mut watch = since_the_start().await?;
    watch.next().await?;
    assert_eq!(watch.next_revision().await?.events.len(), 1, "it is the rest of the transaction");

    client.compact(last).await?;
    let ended: Vec<_> = since_the_start().await?.into_stream().collect().await;
    assert_eq!(ended, [Err(Error::Rejected(Rejection::Compacted))]);
    Ok(())
}

#[tokio::test]
async fn unread_watches_hold_up_nothing() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let mut watches = Vec::new();
    for _ in 0..4 {
        watches.push(client.watch("a").await?);
    }
    // Together the events exceed the window of one connection.
    for _ in 0..12 {
        client.put("a", vec![7; 256 << 10]).await?;
    }
    for version in 1..=12 {
        assert_eq!(watches[0].next().await?.entry.version, version);
    }
    Ok(())
}

#[tokio::test]
async fn a_lease_is_renewed_and_revoked() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let lease = client.grant(LONG - Duration::from_millis(1)).await?;
    assert_eq!(lease.ttl, LONG);
    client.put_with(Put::new("a", "1").lease(lease.id)).await?;
    assert_eq!(client.get("a").await?.expect("it is there").lease, Some(lease.id));
    assert_eq!(client.renew(lease.id).await?, LONG);
    assert!(client.time_to_live(lease.id).await?.is_some_and(|left| left <= LONG));
    client.revoke(lease.id).await?;
    assert_eq!((client.get("a").await?, client.time_to_live(lease.id).await?), (None, None));
    assert_eq!(client.renew(lease.id).await, Err(Error::Rejected(Rejection::LeaseNotFound)));
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_session_keeps_its_lease_until_it_is_dropped() -> Outcome {
    let (_member, client) = start(Config::temporary()).await?;
    let kept = client.session(Duration::from_secs(2)).await?;
    let revoked = client.session(Duration::from_secs(2)).await?;
    let dropped = client.session(LONG).await?;
    let left = client.grant(Duration::from_secs(3)).await?;
    for (key, lease) in [("kept", kept.lease()), ("dropped", dropped.lease()), ("left", left.id)] {
        client.put_with(Put::new(key, "").lease(lease)).await?;
    }
    drop(dropped);
    client.revoke(revoked.lease()).await?;
    revoked.lost().await;
    revoked.close().await?;
    until_count(&client, "left", 0).await?;
    assert_eq!(listed(&client, Keys::all()).await?, "kept=");
    kept.close().await?;
    assert_eq!(client.get("kept").await?, None);
    Ok(())
}

#[tokio::test]
async fn the_client_is_subject_to_authentication_and_permissions() -> Outcome {
    let (member, client) = start(Config::temporary().listen_clients(FREE_PORT)).await?;
    let mut auth = pb::AuthClient::new(channel(&member.client_urls()[0]).await);
    let (name, password) = ("root".to_owned(), "secret".to_owned());
    let add = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    auth.user_add(add).await.expect("it is added");
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
    auth.user_grant_role(grant).await.expect("it is granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("it is enabled");

    assert_eq!(client.get("a").await, Err(Error::Rejected(Rejection::UserEmpty)));
    assert!(matches!(client.watch("a").await, Err(Error::Rejected(_))));
    let wrong = client.with_user("root", "guess").get("a").await;
    assert_eq!(wrong, Err(Error::Rejected(Rejection::AuthFailed)));
    client.with_user("root", "secret").put("a", "1").await.map(drop)
}
