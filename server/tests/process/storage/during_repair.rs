//! Tests of what clients get from a member whose damage is not repaired yet.

use std::io::{Read, Write};
use std::net::TcpStream;

use holdfast_jepsen::harness::Signal;
use pb::{KvClient, MaintenanceClient, WatchClient};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::repair::{Damage, inflict, place};
use crate::api::streams;
use crate::proto::etcdserverpb as pb;
use crate::proto::stub::Streaming;
use crate::rig::{Cluster, get, has_all, http_get, next_message, offset_of, put, put_all};
use crate::security::users::tokio_stream_of;

/// The first put has the revision 2.
const KEYS: i64 = 60;

/// A cluster whose first member has just started with a damaged block of values.
async fn with_damaged_value(name: &str, size: usize) -> Cluster {
    let mut cluster = Cluster::prepare(name, size);
    // One checkpoint has most keys, in one file.
    cluster.layout.flags.push("--snapshot-count=50".into());
    let mut kv = KvClient::new(cluster.run_missing().await.remove(0));
    let keys = (0..KEYS).map(|number| format!("key-{number}"));
    put_all(&mut kv, keys.map(|key| put(&key, &key.repeat(200)))).await;
    cluster.says(0, "saved snapshot").await;
    cluster.kill(0);
    let (file, _) = place(&cluster.layout.member_dir(0), ".values", b"").expect("it has values");
    inflict(&file, 100, Damage::Bit);
    cluster.run_missing().await;
    cluster
}

/// Opens one stream with watchers of all keys. Each is given as its start revision, and whether it
/// wants previous values. Their ids count from 0.
async fn watch(channel: Channel, watchers: &[(i64, bool)]) -> Streaming<pb::WatchResponse> {
    let requests = watchers.iter().map(|&(start, prev_kv)| {
        let first = streams::watch("key-", start);
        streams::create(pb::WatchCreateRequest { range_end: "key.".into(), prev_kv, ..first })
    });
    let opened = WatchClient::new(channel).watch(tokio_stream_of(requests.collect())).await;
    let mut responses = opened.expect("it opens").into_inner();
    for _ in watchers {
        assert!(next_message(&mut responses).await.created);
    }
    responses
}

async fn save(channel: Channel) -> Result<Vec<u8>, Status> {
    let pieces = MaintenanceClient::new(channel).snapshot(pb::SnapshotRequest::default()).await?;
    let (mut pieces, mut file) = (pieces.into_inner(), Vec::new());
    while let Some(piece) = pieces.message().await? {
        file.extend_from_slice(&piece.blob);
    }
    Ok(file)
}

#[tokio::test]
async fn backups_hashes_and_watches_wait_for_the_repair() {
    let cluster = with_damaged_value("wait-repair", 2).await;
    let channel = cluster.channel(0).await;
    let hash_kv = async |channel| {
        let hashed = MaintenanceClient::new(channel).hash_kv(pb::HashKvRequest::default()).await;
        hashed.expect("it waits").into_inner().hash
    };
    let wanted = hash_kv(cluster.channel(1).await).await;
    // The only good copy of the value is unreachable until the damage is found.
    cluster.signal(1, Signal::STOP).expect("it runs");
    let mut responses = watch(channel.clone(), &[(2, false)]).await;
    // Start one more backup than the member has backup threads.
    let backups = [(); 5].map(|()| tokio::spawn(save(channel.clone())));
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let (hash, hash_of_all, ()) =
        tokio::join!(hash_kv(channel), maintenance.hash(pb::HashRequest::default()), async {
            cluster.says(0, "found damage in a file").await;
            cluster.signal(1, Signal::CONT).expect("it runs");
        });
    assert_eq!(hash, wanted);
    hash_of_all.expect("it waits");
    for backup in backups {
        let file = backup.await.expect("it does not panic").expect("it waits");
        assert!(offset_of(&file, "key-0".repeat(200)).is_some());
    }
    let mut revisions = Vec::new();
    while revisions.len() < KEYS as usize {
        let response = next_message(&mut responses).await;
        assert!(!response.canceled, "{response:?}");
        revisions
            .extend(response.events.iter().flat_map(|event| &event.kv).map(|kv| kv.mod_revision));
    }
    assert!(revisions.into_iter().eq(2..KEYS + 2));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_value_that_stays_damaged_cancels_only_the_watchers_that_need_it() {
    let cluster = with_damaged_value("stays-damaged", 1).await;
    let channel = cluster.channel(0).await;
    let backup = tokio::spawn(save(channel.clone()));
    // Watcher 1 needs the damaged value for a past event, and watcher 2 as a previous value.
    let mut responses = watch(channel.clone(), &[(0, false), (2, false), (0, true)]).await;
    let mut kv = KvClient::new(channel);
    kv.put(put("key-0", "new")).await.expect("it is put");
    let first = next_message(&mut responses).await;
    assert_eq!((first.watch_id, first.events.len()), (0, 1));
    for id in [1, 2] {
        let response = next_message(&mut responses).await;
        assert_eq!((response.watch_id, response.canceled), (id, true), "{response:?}");
        has_all(&response.cancel_reason, &["DataLoss", "damaged", "another member"]);
    }
    kv.put(put("key-1", "new")).await.expect("it is put");
    let last = next_message(&mut responses).await;
    assert_eq!((last.watch_id, last.events.len()), (0, 1));
    let refused = backup.await.expect("it does not panic").expect_err("it lacks a value");
    assert_eq!(refused.code(), Code::DataLoss);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_without_its_key_index_answers_probes_and_lets_calls_wait() {
    let mut cluster = Cluster::with_flags("probes", 3, &["--snapshot-count=5"]);
    cluster.start(0);
    let port = cluster.layout.ports[0].0;
    let probes = |reason: &str| {
        has_all(&http_get(port, "/livez"), &["200 OK"]);
        has_all(&http_get(port, "/metrics"), &["200 OK", "etcd_server_has_leader 0"]);
        has_all(&http_get(port, "/version"), &["200 OK", "etcdserver"]);
        has_all(&http_get(port, "/readyz"), &["503", "does not serve clients yet", reason]);
        has_all(&http_get(port, "/health"), &["503", "RAFT NO LEADER"]);
    };
    cluster.channel(0).await;
    probes("it has no leader");
    let mut kv = KvClient::new(cluster.run_missing().await.remove(0));
    put_all(&mut kv, vec![put("key", "value"); 20]).await;
    cluster.says(0, "saved snapshot").await;
    cluster.kill_together(&[0, 1, 2]);
    while let Some((file, _)) = place(&cluster.layout.member_dir(0), ".pages", b"") {
        inflict(&file, 0, Damage::Deleted);
    }
    cluster.start(0);
    // Without its state the member would answer these reads with no key.
    let mut kv = cluster.kv(0).await;
    let local = pb::RangeRequest { serializable: true, ..get("key") };
    let read = tokio::spawn(async move { kv.range(local).await });
    let mut gateway = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    let body = r#"{"key":"a2V5","serializable":true}"#;
    let head = "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length";
    write!(gateway, "{head}: {}\r\n\r\n{body}", body.len()).expect("it reads");
    cluster.says(0, "found damage in a file").await;
    probes("it waits for the repair of its files");
    cluster.start_missing();
    let read = read.await.expect("it does not panic").expect("it is answered");
    assert_eq!(read.into_inner().kvs[0].value, "value");
    let mut answer = String::new();
    gateway.read_to_string(&mut answer).expect("it answers and closes");
    has_all(&answer, &["200 OK", "dmFsdWU="]);
    has_all(&http_get(port, "/readyz"), &["200 OK"]);
}
