//! Tests of open streams and tokens when access ends, with real processes.

use std::time::Duration;

use holdfast_core::support::rng::Rng;
use pb::{KvClient, MaintenanceClient, WatchClient};
use tonic::Code;
use tonic::transport::Channel;

use super::users::{DENIED, as_root, log_in, populate, tokio_stream_of, with};
use crate::api::streams::{self, Renewing, create};
use crate::proto::stub::Streaming;
use crate::proto::{etcdserverpb as pb, v3electionpb as election};
use crate::rig::{Server, ctl, ctl_lines, get, next_message, put, random_bytes, refused};

/// A stream with a watcher for each key. An empty token is left out.
async fn watch(channel: &Channel, token: &str, keys: &[&str]) -> Streaming<pb::WatchResponse> {
    let creates = Vec::from_iter(keys.iter().map(|key| create(streams::watch(key, 0))));
    let request = with(token, tokio_stream_of(creates));
    let stream = WatchClient::new(channel.clone()).watch(request).await;
    let mut stream = stream.expect("opens").into_inner();
    for _ in keys {
        assert!(!next_message(&mut stream).await.canceled);
    }
    stream
}

async fn observe(channel: &Channel, token: &str) -> Streaming<election::LeaderResponse> {
    let request = with(token, election::LeaderRequest { name: "b".into() });
    let stream = election::ElectionClient::new(channel.clone()).observe(request).await;
    let mut stream = stream.expect("opens").into_inner();
    next_message(&mut stream).await;
    stream
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_stream_gets_nothing_after_its_access_has_ended() {
    let server = Server::start("lost_access", &["--bcrypt-cost=4"]).await;
    let channel = server.channel().await;
    ctl(&server, &["put", "b/1", "leader"]);
    let (mut watched, mut observed) =
        (watch(&channel, "", &["a"]).await, observe(&channel, "").await);
    let mut renewed = Renewing::open(&channel, "", 7).await;
    renewed.next().await;
    ctl_lines(&server, &["put other 1", "compact 3"]);
    populate(&channel).await;
    as_root(&server, &["put a secret", "put b/1 secret"]);
    let progress = next_message(&mut watched).await;
    let revision = progress.header.expect("it has one").revision;
    assert_eq!((progress.watch_id, revision), (-1, 3), "the client can resume after compacting");
    let log_in_first = "etcdserver: access has changed: log in, and call again";
    refused(watched.message().await, Code::Unavailable, log_in_first);
    refused(observed.message().await, Code::Unavailable, log_in_first);
    refused(renewed.answers.message().await, Code::Unavailable, log_in_first);

    as_root(&server, &["role grant-permission ab read z"]);
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    let mut watched = watch(&channel, &bob, &["a", "z"]).await;
    let mut observed = observe(&channel, &bob).await;
    as_root(
        &server,
        &["role revoke-permission ab a c", "put a secret", "put b/1 secret", "put z 1"],
    );
    let denied = next_message(&mut watched).await;
    assert!(denied.canceled && denied.watch_id == 0 && denied.cancel_reason.ends_with(DENIED));
    assert_eq!(next_message(&mut watched).await.watch_id, 1, "the other watcher goes on");
    refused(observed.message().await, Code::PermissionDenied, DENIED);
    as_root(&server, &["user delete bob", "put z secret"]);
    let denied = next_message(&mut watched).await;
    assert!(denied.canceled && denied.watch_id == 1, "{denied:?}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_snapshot_ends_when_its_user_loses_the_role_root() {
    let server = Server::start("lost_root", &["--bcrypt-cost=4"]).await;
    let channel = server.channel().await;
    // The values must not fit into the buffers of the connection, however they are compressed.
    let mut rng = Rng::new(1);
    let values = (0..24).map(|key| (key.to_string(), random_bytes(&mut rng, 1 << 20)));
    server.put_all(values.map(|(key, value)| pb::PutRequest { value, ..put(&key, "") })).await;
    populate(&channel).await;
    as_root(&server, &["user grant-role bob root"]);
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    let saved = MaintenanceClient::new(channel).snapshot(with(&bob, pb::SnapshotRequest {})).await;
    let mut saved = saved.expect("opens").into_inner();
    next_message(&mut saved).await;
    as_root(&server, &["user revoke-role bob root"]);
    let end = loop {
        match saved.message().await {
            Ok(Some(_)) => {}
            end => break end,
        }
    };
    refused(end, Code::PermissionDenied, DENIED);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_expired_token_ends_no_stream() {
    let server = Server::start("expired_token", &["--bcrypt-cost=4", "--auth-token-ttl=3"]).await;
    let channel = server.channel().await;
    ctl(&server, &["put", "b/1", "first"]);
    populate(&channel).await;
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    let (mut watched, mut observed) =
        (watch(&channel, &bob, &["a"]).await, observe(&channel, &bob).await);
    let mut renewed = Renewing::open(&channel, &bob, 7).await;
    renewed.next().await;
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    let read = KvClient::new(channel).range(with(&bob, get("a"))).await;
    refused(read, Code::Unauthenticated, "etcdserver: invalid auth token");
    as_root(&server, &["role add other", "put a 1", "put b/2 second", "del b/1"]);
    assert_eq!(next_message(&mut watched).await.events.len(), 1);
    assert_eq!(next_message(&mut observed).await.kv.expect("somebody leads").value, "second");
    renewed.renew(7);
    assert_eq!(renewed.next().await.0, 7);
    as_root(&server, &["user delete bob"]);
    let end = renewed.answers.message().await.expect_err("its user is gone");
    assert_eq!(end.code(), Code::Unavailable);
}
