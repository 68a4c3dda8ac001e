//! Tests of the faults that a test can inject into a cluster.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::stub::Streaming;
use holdfast_server::{Cluster, Error, Get, Put, Rejection};
use pb::watch_request::RequestUnion;
use tokio::time::timeout;
use tonic::codegen::tokio_stream;
use tonic::transport::{Channel, Endpoint};

use crate::{BRIEF, LONG, Outcome, channel, listed};

#[tokio::test]
async fn a_write_whose_answer_is_lost_has_happened() -> Outcome {
    let cluster = Cluster::start().await?;
    let client = cluster.client();
    cluster.lose_answer();
    assert_eq!(client.get("a").await?, None, "a read keeps its answer");
    assert!(matches!(client.put("a", "1").await, Err(Error::Unavailable { .. })));
    assert_eq!(listed(&client, "a").await?, "a=1");

    let mut remote = pb::KvClient::new(channel(&cluster.client_urls()[1]).await);
    cluster.lose_answer();
    remote.put(put_a("2")).await.expect_err("the answer is lost");
    assert_eq!(listed(&client, "a").await?, "a=2");
    client.put("a", vec![7; 1 << 20]).await.map(drop)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_client_that_is_cut_off_loses_its_lease() -> Outcome {
    let cluster = Cluster::start().await?;
    let (client, direct) = (cluster.client(), cluster.member(0).expect("it runs").client());
    let session = client.session(Duration::from_secs(3)).await?;
    client.put_with(Put::new("a", "1").lease(session.lease())).await?;
    let mut watch = direct.watch("a").await?;
    during(cluster.cut_off(LONG), watch.next()).await?;
    session.lost().await;
    assert_eq!(client.get("a").await?, None);
    Ok(())
}

#[tokio::test]
async fn a_pause_delays_a_call_and_breaks_nothing() -> Outcome {
    let cluster = Cluster::start().await?;
    let client = cluster.client();
    client.put("a", "1").await?;
    let mut put = std::pin::pin!(client.put("a", "2"));
    tokio::select! {
        biased;
        () = cluster.pause(LONG) => {}
        early = timeout(BRIEF, &mut put) => assert!(early.is_err(), "{early:?}"),
    }
    put.await.map(drop)
}

#[tokio::test]
async fn withheld_watch_events_do_not_use_up_the_connections_flow_control_window() -> Outcome {
    let cluster = Cluster::start().await?;
    let endpoint = Endpoint::from_shared(cluster.client_urls().remove(0)).expect("it is a URL");
    let channel = endpoint.initial_connection_window_size(65_535).connect_lazy();
    let _watch = watch_a(channel.clone(), 0).await;
    let mut kv = pb::KvClient::new(channel);
    let puts = async {
        for _ in 0..5 {
            kv.put(put_a(vec![7; 100_000])).await.expect("it is answered");
        }
    };
    during(cluster.compact_during_reconnect(LONG), puts).await;
    Ok(())
}

#[tokio::test]
async fn a_watch_survives_restarts_and_reports_a_compaction() -> Outcome {
    let mut cluster = Cluster::start().await?;
    let client = cluster.client();
    let mut watch = client.watch("a").await?;
    cluster.kill_leader(BRIEF).await?;
    cluster.restart_all(BRIEF).await?;
    client.put("a", "1").await?;
    assert_eq!(watch.next().await?.entry.value, "1");

    // The fault begins at its first poll, and cannot end before its second.
    let mut fault = std::pin::pin!(cluster.compact_during_reconnect(BRIEF));
    during(&mut fault, async {}).await;
    client.put("a", "2").await?;
    client.put("a", "3").await?;
    fault.await?;
    assert_eq!(watch.next().await, Err(Error::Rejected(Rejection::Compacted)));
    Ok(())
}

/// Runs `work` during a fault, and ends the fault afterwards.
async fn during<T>(fault: impl Future, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        _ = fault => panic!("the fault has ended first"),
        done = work => done,
    }
}

fn put_a(value: impl Into<bytes::Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: "a".into(), value: value.into(), ..Default::default() }
}

async fn watch_a(channel: Channel, start_revision: i64) -> Streaming<pb::WatchResponse> {
    let create = pb::WatchCreateRequest { key: "a".into(), start_revision, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = pb::WatchClient::new(channel);
    client.watch(tokio_stream::once(create)).await.expect("it is created").into_inner()
}

#[tokio::test]
async fn a_frozen_member_carries_out_an_old_write_after_a_newer_one() -> Outcome {
    let cluster = Cluster::start().await?;
    let leader = cluster.leader().await?;
    let (frozen, other) = ((leader + 1) % 3, cluster.member(leader).expect("it runs").client());
    let mut remote = pb::KvClient::new(channel(&cluster.client_urls()[frozen]).await);
    remote.put(put_a("first")).await.expect("it is connected");
    let mut old = std::pin::pin!(remote.put(put_a("old")));
    let newer = async {
        timeout(BRIEF, &mut old).await.expect_err("the member stands still");
        other.put("a", "new").await
    };
    during(cluster.freeze_member(frozen, LONG), newer).await?;
    old.await.expect("the member has gone on");
    assert_eq!(listed(&other, "a").await?, "a=old");
    Ok(())
}

#[tokio::test]
async fn an_isolated_member_answers_from_its_old_state_until_it_catches_up() -> Outcome {
    let cluster = Cluster::start().await?;
    let leader = cluster.leader().await?;
    let [near, far] =
        [leader, (leader + 1) % 3].map(|at| cluster.member(at).expect("it runs").client());
    near.put("a", "old").await?;
    let stale = async {
        while far.put("a", "new").await.is_err() {}
        near.with_timeout(BRIEF).get("a").await.expect_err("a linearizable read needs a majority");
        near.range(Get::new("a").serializable()).await
    };
    assert_eq!(during(cluster.isolate_member(leader, LONG), stale).await?.entries[0].value, "old");
    assert_eq!(listed(&near, "a").await?, "a=new");
    Ok(())
}

#[tokio::test]
async fn a_write_takes_effect_while_its_answer_is_delayed() -> Outcome {
    let cluster = Cluster::start().await?;
    let (client, direct) = (cluster.client(), cluster.member(0).expect("it runs").client());
    client.put("b", "1").await?;
    let (mut watch, mut put) = (direct.watch("a").await?, std::pin::pin!(client.put("a", "1")));
    during(cluster.delay_answers(LONG), during(&mut put, watch.next())).await?;
    put.await.map(drop)
}

#[tokio::test]
async fn a_watch_on_a_half_open_connection_gets_neither_events_nor_an_error() -> Outcome {
    let cluster = Cluster::start().await?;
    let connection = channel(&cluster.client_urls()[0]).await;
    let mut watch = watch_a(connection.clone(), 1).await;
    watch.message().await.expect("it is created");
    // Any byte from the client breaks a half-open connection. This call ends only after the client's
    // earlier frames have arrived, such as its acknowledgement of the HTTP/2 settings.
    let get = pb::RangeRequest { key: "a".into(), ..Default::default() };
    pb::KvClient::new(connection).range(get).await.expect("the connection works");
    cluster.leave_half_open(Duration::ZERO).await;
    cluster.client().put("a", "1").await?;
    timeout(BRIEF, watch.message()).await.expect_err("the connection is silent");
    Ok(())
}

#[tokio::test]
async fn a_stream_breaks_between_its_first_answer_and_its_first_event() -> Outcome {
    let mut cluster = Cluster::start().await?;
    cluster.client().put("a", "1").await?;
    cluster.restart_member(0, Duration::ZERO).await?;
    cluster.break_stream(1);
    let mut watch = watch_a(channel(&cluster.client_urls()[0]).await, 1).await;
    assert!(watch.message().await.expect("one message arrives").is_some_and(|first| first.created));
    watch.message().await.expect_err("the connection has broken");
    Ok(())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_last_member_is_a_majority_when_the_others_were_removed() -> Outcome {
    let mut cluster = Cluster::start().await?;
    let mut members = pb::ClusterClient::new(channel(&cluster.client_urls()[2]).await);
    for index in 0..2 {
        let member = cluster.member(index).expect("it runs");
        let remove = pb::MemberRemoveRequest { id: member.id().expect("it is ready").0 };
        let remove = async {
            loop {
                drop(members.member_remove(remove).await);
                tokio::time::sleep(BRIEF).await;
            }
        };
        assert!(matches!(during(remove, member.failed()).await, Error::Removed(_)));
    }
    cluster.kill_leader(Duration::ZERO).await?;
    cluster.client().put("a", "1").await.map(drop)
}
