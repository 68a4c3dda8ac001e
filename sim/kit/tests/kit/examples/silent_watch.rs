//! A silent watch is trusted. A client that only listens cannot tell a quiet key from a dead connection.
//! etcd's report 7593 has this case.
//!
//! Holdfast's client has keep-alives, so this example uses a plain channel.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::stub::Streaming;
use holdfast_testkit::{Cluster, simulate};
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// The bug: the client waits for an error that never comes.
fn trusting() -> Endpoint {
    Endpoint::from_static("http://etcd")
}

/// The fix: a ping without an answer ends the connection.
pub(crate) fn pinging() -> Endpoint {
    let pinging = trusting().http2_keep_alive_interval(Duration::from_secs(10));
    pinging.keep_alive_timeout(Duration::from_secs(5))
}

pub(crate) async fn watch(
    channel: Channel,
    key: &'static str,
    start_revision: i64,
) -> Result<Streaming<pb::WatchResponse>, Status> {
    let create = pb::WatchCreateRequest { key: key.into(), start_revision, ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let requests = tonic::codegen::tokio_stream::once(pb::WatchRequest { request_union });
    Ok(pb::WatchClient::new(channel).watch(requests).await?.into_inner())
}

/// Reads the setting after each message of a watch.
async fn follow(channel: Channel, version: &Cell<i64>) -> Result<(), Status> {
    let mut changes = watch(channel.clone(), "setting", 0).await?;
    while changes.message().await?.is_some_and(|message| !message.canceled) {
        let read = pb::RangeRequest { key: "setting".into(), ..Default::default() };
        let read = pb::KvClient::new(channel.clone()).range(read).await?.into_inner();
        version.set(read.kvs.first().map_or(0, |entry| entry.version));
    }
    Ok(())
}

async fn change_a_setting(cluster: Cluster, settings: fn() -> Endpoint) {
    let (process, version) = (cluster.process(), Rc::new(Cell::new(0)));
    let (channel, seen) = (process.channel_with(settings()), version.clone());
    process.spawn(async move {
        loop {
            let _may_fail = follow(channel.clone(), &seen).await;
            sleep(Duration::from_millis(100)).await;
        }
    });
    sleep(Duration::from_secs(15)).await;
    cluster.stop_faults().await;
    cluster.client().put("setting", "new").await.unwrap();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(version.get(), 1, "the program still has the old setting");
}

#[test]
fn bug_a_watch_without_pings_hangs_on_a_dead_connection() {
    crate::finds("has the old setting", |cluster| change_a_setting(cluster, trusting));
}

#[test]
fn mended_a_watch_with_pings_notices_a_dead_connection() {
    simulate(0..40, |cluster| change_a_setting(cluster, pinging));
}
