//! The faults that a test orders from a cluster.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_server::{Cluster, Error, Put, Rejection};
use pb::watch_request::RequestUnion;
use tokio::time::timeout;
use tonic::codegen::tokio_stream;
use tonic::transport::Endpoint;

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
    let put = pb::PutRequest { key: "a".into(), value: "2".into(), ..Default::default() };
    remote.put(put).await.expect_err("the answer is lost");
    assert_eq!(listed(&client, "a").await?, "a=2");
    client.put("a", vec![7; 1 << 20]).await.map(drop)
}

#[tokio::test]
async fn a_client_that_is_cut_off_loses_its_lease() -> Outcome {
    let cluster = Cluster::start().await?;
    let (client, direct) = (cluster.client(), cluster.member(0).expect("it runs").client());
    let session = client.session(Duration::from_secs(3)).await?;
    client.put_with(Put::new("a", "1").lease(session.lease())).await?;
    let mut watch = direct.watch("a").await?;
    tokio::select! {
        biased;
        () = cluster.cut_off(LONG) => panic!("the lease is still alive"),
        deleted = watch.next() => deleted?,
    };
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
async fn a_starved_watch_does_not_use_up_the_window_of_its_connection() -> Outcome {
    let cluster = Cluster::start().await?;
    let endpoint = Endpoint::from_shared(cluster.client_urls().remove(0)).expect("it is a URL");
    let channel = endpoint.initial_connection_window_size(65_535).connect_lazy();
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let watch = pb::WatchClient::new(channel.clone()).watch(tokio_stream::once(create)).await;
    let _watch = watch.expect("it is created");
    let puts = async {
        let put = pb::PutRequest {
            key: "a".into(),
            value: vec![7; 100_000].into(),
            ..Default::default()
        };
        for _ in 0..5 {
            pb::KvClient::new(channel.clone()).put(put.clone()).await.expect("it is answered");
        }
    };
    tokio::select! {
        biased;
        _ = cluster.compact_during_reconnect(LONG) => panic!("the puts have no answer"),
        () = puts => Ok(()),
    }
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
    tokio::select! {
        biased;
        _ = &mut fault => panic!("the fault has ended at once"),
        () = async {} => {}
    }
    client.put("a", "2").await?;
    client.put("a", "3").await?;
    fault.await?;
    assert_eq!(watch.next().await, Err(Error::Rejected(Rejection::Compacted)));
    Ok(())
}
