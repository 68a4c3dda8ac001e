//! Tests of a member whose clients are served by several threads. The clients must not notice that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_core::support::rng::Rng;
use pb::{KvClient, LeaseClient};
use tonic::Code;
use tonic::transport::Channel;

use crate::api::streams::{Renewing, Watching, watch};
use crate::proto::{etcdserverpb as pb, v3lockpb as lpb};
use crate::rig::{
    Server, compact_to, delete, delete_range, get, poll, put, put_all, random_bytes, read, refused,
    txn, until_count,
};
use crate::security::users::{log_in, populate, with};

const TWO_MORE: &str = "--edge-threads=2";

const PATIENCE: Duration = Duration::from_secs(20);

/// Opens connections that stay open. They alternate between the threads that serve clients (edges).
async fn channels(server: &Server, count: usize) -> Vec<Channel> {
    let mut channels = Vec::new();
    for _ in 0..count {
        let channel = server.channel().await;
        // A connection is handed to its edge after its first HTTP/2 bytes.
        KvClient::new(channel.clone()).range(get("x")).await.expect("is read");
        channels.push(channel);
    }
    channels
}

async fn watch_on_each(channels: &[Channel], request: pb::WatchCreateRequest) -> Vec<Watching> {
    let mut watching = Vec::new();
    for channel in channels {
        watching.push(Watching::open(channel.clone(), request.clone()).await.0);
    }
    watching
}

/// The running time of each edge thread of a member, in nanoseconds.
fn worked(server: &Server) -> BTreeMap<String, u64> {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", server.pids()[0])).expect("it runs");
    let mut worked = BTreeMap::new();
    for task in tasks.flatten() {
        let read = |file| std::fs::read_to_string(task.path().join(file)).unwrap_or_default();
        let (name, ran) = (read("comm"), read("schedstat"));
        if name.starts_with("holdfast-edge") {
            let ran = ran.split(' ').next().and_then(|ran| ran.parse().ok());
            worked.insert(name.trim().to_owned(), ran.unwrap_or(0));
        }
    }
    worked
}

/// Puts a value on one connection, and reads it on another as soon as the put is answered,
/// serializably and linearizably. Returns the expected events.
async fn written_and_read(channels: &[Channel], rounds: std::ops::Range<usize>) -> Vec<String> {
    let mut events = Vec::new();
    for round in rounds {
        let mut kv = KvClient::new(channels[round % 6].clone());
        let written = kv.put(put("a", &round.to_string())).await.expect("is put").into_inner();
        let revision = written.header.unwrap_or_default().revision;
        events.push(format!("r{revision} put a={round}"));
        for serializable in [true, false] {
            let other = KvClient::new(channels[(round + 1 + round / 6 % 5) % 6].clone());
            let found = read(&other, pb::RangeRequest { serializable, ..get("a") }).await;
            let value = found.kvs.first().map(|pair| pair.value.clone()).unwrap_or_default();
            assert_eq!(value, round.to_string(), "serializable: {serializable}");
        }
    }
    events
}

#[tokio::test]
async fn connections_are_spread_over_edges_and_each_reads_the_others_writes() {
    let server = Server::start("edges", &[TWO_MORE]).await;
    let said = server.line("edge threads beside").await;
    assert!(said.contains(r#""threads":2"#), "{said}");
    let channels = channels(&server, 6).await;
    let before = worked(&server);
    assert_eq!(before.len(), 2, "{before:?}");
    // There are no watchers yet, so a write through one edge thread does not wake the others.
    written_and_read(&channels, 0..30).await;
    let mut watching = watch_on_each(&channels, watch("a", 0)).await;
    let expected = written_and_read(&channels, 30..90).await;
    for watching in &mut watching {
        assert_eq!(watching.events(60).await, expected);
    }
    let after = worked(&server);
    for (name, ran) in &after {
        assert!(*ran > before[name], "{name} has done nothing: {before:?}, {after:?}");
    }
    let metrics = server.page("/metrics");
    for line in ["watch_stream_total 6", "watcher_total 6"] {
        assert!(metrics.contains(&format!("etcd_debugging_mvcc_{line}\n")), "{line}: {metrics}");
    }
    assert!(server.page("/health").contains(r#""health":"true""#));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_edge_starts_with_its_first_connection_and_sees_earlier_writes_and_logins() {
    let flags = ["--edge-threads=8", "--bcrypt-cost=4"];
    let server = Server::start("edges-late", &flags).await;
    let mut open = channels(&server, 1).await;
    populate(&open[0]).await;
    let root = log_in(&open[0], "root", "r").await.expect("logs in");
    let revoked = log_in(&open[0], "bob", "b").await.expect("logs in");
    let deletion = with(&root, pb::AuthUserDeleteRequest { name: "bob".into() });
    pb::AuthClient::new(open[0].clone()).user_delete(deletion).await.expect("is deleted");
    let written = KvClient::new(open[0].clone()).put(with(&root, put("a", "1"))).await;
    let header = written.expect("is put").into_inner().header;
    // The connection that waited for the member's start may have overlapped with the first one, and
    // started a second edge.
    assert!(matches!(worked(&server).len(), 1 | 2), "{:?}", worked(&server));
    for _ in 0..8 {
        let channel = server.channel().await;
        let mut kv = KvClient::new(channel.clone());
        let asked = pb::RangeRequest { serializable: true, ..get("a") };
        let found = kv.range(with(&root, asked.clone())).await.expect("is read").into_inner();
        assert_eq!((found.header, found.count), (header, 1));
        let refusal = kv.range(with(&revoked, asked)).await.expect_err("bob is gone");
        assert_eq!(refusal.code(), Code::Unauthenticated);
        open.push(channel);
    }
    assert_eq!(worked(&server).len(), 8);
}

/// The revision in the header of a serializable read.
async fn revision_at(channel: &Channel) -> i64 {
    let asked = pb::RangeRequest { serializable: true, ..get("a") };
    read(&KvClient::new(channel.clone()), asked).await.header.unwrap_or_default().revision
}

/// The router's tests and the simulator cover the races between the threads deterministically. This
/// test runs real threads, and then repeats with a single edge thread for comparison.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn no_read_is_older_than_an_event_or_a_header_on_another_connection() {
    for edges in [TWO_MORE, "--edge-threads=0"] {
        let server = Server::start("edges-order", &[edges]).await;
        let channels = channels(&server, 3).await;
        let (mut watching, _) = Watching::open(channels[0].clone(), watch("a", 0)).await;
        let mut kv = server.kv().await;
        let writer = tokio::spawn(async move { put_all(&mut kv, vec![put("a", "1"); 300]).await });
        let (mut events, mut seen) = (0, 0);
        while events < 300 {
            let response = watching.responses.message().await.expect("no error").expect("goes on");
            events += response.events.len();
            seen = seen.max(response.header.unwrap_or_default().revision);
            for channel in channels.iter().rev() {
                let revision = revision_at(channel).await;
                assert!(revision >= seen, "{edges}: r{revision} after r{seen}");
                seen = revision;
            }
        }
        writer.await.expect("no panic");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_compaction_right_after_a_large_deletion_cancels_no_watcher() {
    const KEYS: usize = 100 * 128;
    let server = Server::start("edges-large", &[TWO_MORE]).await;
    let channels = channels(&server, 3).await;
    let mut kv = KvClient::new(channels[0].clone());
    for first in (0..KEYS).step_by(128) {
        let puts = (first..first + 128).map(|number| put(&format!("k{number}"), ""));
        kv.txn(txn(puts.map(pb::request_op::Request::RequestPut))).await.expect("is put");
    }
    let all = pb::WatchCreateRequest { range_end: "l".into(), ..watch("k", 0) };
    let mut watching = watch_on_each(&channels, all).await;
    let revision = revision_at(&channels[0]).await + 2;
    let [mut deleter, mut putter] = [0, 0].map(|at| KvClient::new(channels[at].clone()));
    let all = delete_range("k", "l");
    // The three requests are sent concurrently. The compaction is refused if it overtakes another of them.
    let compaction = || pb::CompactionRequest { revision, physical: true };
    let (deleted, written, compacted) = tokio::join!(
        deleter.delete_range(all),
        putter.put(put("a", "1")),
        kv.compact(compaction())
    );
    deleted.expect("is deleted");
    written.expect("is put");
    if compacted.is_err() {
        kv.compact(compaction()).await.expect("is compacted");
    }
    for watching in &mut watching {
        assert_eq!(watching.events(KEYS).await.len(), KEYS);
    }
}

fn value_bytes(folder: &std::path::Path) -> u64 {
    let bytes = |entry: std::fs::DirEntry| match entry.path().extension() {
        Some(kind) if kind == "values" => entry.metadata().map_or(0, |file| file.len()),
        _ => value_bytes(&entry.path()),
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(bytes).sum()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn edges_without_clients_keep_no_reclaimed_files() {
    let server = Server::start("edges-idle", &["--edge-threads=4", "--snapshot-count=50"]).await;
    // Of the two extra edge threads, one starts and loses its client, and the other never starts.
    let first = channels(&server, 2).await.remove(0);
    let (mut kv, folder) = (KvClient::new(first), server.layout.data_dir(0));
    // Space is reclaimed when 256 MiB can no longer be read by any client. The value must be
    // incompressible.
    let large = pb::PutRequest { value: random_bytes(&mut Rng::new(1), 1 << 20), ..put("a", "") };
    put_all(&mut kv, vec![large; 270]).await;
    let mebibytes = async || value_bytes(&folder) >> 20;
    poll("the values are in files", &mebibytes, |mib| *mib >= 100).await;
    let deleted = kv.delete_range(delete("a")).await.expect("is deleted").into_inner();
    compact_to(&mut kv, deleted.header.unwrap_or_default().revision).await;
    poll("the files are reclaimed", &mebibytes, |mib| *mib < 20).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn leases_locks_and_tokens_are_shared_by_all_edges() {
    let server = Server::start("edges-shared", &[TWO_MORE, "--bcrypt-cost=4"]).await;
    let channels = channels(&server, 4).await;
    let lease = |n: usize| LeaseClient::new(channels[n].clone());
    for (n, id) in [(0, 11), (1, 12), (2, 13)] {
        lease(n).lease_grant(pb::LeaseGrantRequest { id, ttl: 60 }).await.expect("is granted");
    }
    let attached = pb::PutRequest { lease: 12, ..put("leased", "1") };
    KvClient::new(channels[2].clone()).put(attached).await.expect("is put");
    assert_eq!(Renewing::open(&channels[0], "", 12).await.next().await, (12, 60));
    assert_eq!(Renewing::open(&channels[1], "", 12).await.next().await, (12, 60));
    let asked = pb::LeaseTimeToLiveRequest { id: 12, keys: true };
    let left = lease(1).lease_time_to_live(asked).await.expect("is told").into_inner();
    assert_eq!(left.keys, ["leased"]);

    let lock = |n: usize| lpb::LockClient::new(channels[n].clone());
    let ask = |lease| lpb::LockRequest { name: "door".into(), lease };
    let held = lock(1).lock(ask(11)).await.expect("is free").into_inner();
    let mut waiter = lock(2);
    let waiting = tokio::spawn(async move { waiter.lock(ask(13)).await });
    until_count(&KvClient::new(channels[0].clone()), get("door/d"), 1).await;
    assert!(!waiting.is_finished());
    lock(3).unlock(lpb::UnlockRequest { key: held.key }).await.expect("is unlocked");
    let held = tokio::time::timeout(PATIENCE, waiting).await.expect("in time").expect("no panic");
    assert_eq!(&held.expect("is its turn").into_inner().key[..], b"door/d");

    lease(3).lease_revoke(pb::LeaseRevokeRequest { id: 12 }).await.expect("is revoked");
    for channel in &channels {
        let asked = pb::RangeRequest { serializable: true, ..get("leased") };
        assert_eq!(read(&KvClient::new(channel.clone()), asked).await.count, 0);
    }

    populate(&channels[1]).await;
    for n in 0..4 {
        let bob = log_in(&channels[n], "bob", "b").await.expect("the right password");
        for channel in &channels {
            let mut kv = KvClient::new(channel.clone());
            kv.put(with(&bob, put("a", "1"))).await.expect("bob may");
            kv.range(with(&bob, get("a"))).await.expect("bob may");
            let denied = "etcdserver: permission denied";
            refused(kv.range(with(&bob, get("c"))).await, Code::PermissionDenied, denied);
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn all_threads_drain_when_the_member_stops() {
    let mut server = Server::start("edges-stop", &[TWO_MORE]).await;
    let channels = channels(&server, 3).await;
    let mut watching = watch_on_each(&channels, watch("a", 0)).await;
    server.terminate();
    for watching in &mut watching {
        watching.is_stopped().await;
    }
    drop((watching, channels));
    let start = Instant::now();
    let ended = server.wait_for_end(0).await.expect("it ends");
    use std::os::unix::process::ExitStatusExt;
    assert_eq!(ended.signal(), Some(15), "{}", server.said());
    assert!(start.elapsed() < Duration::from_secs(5), "it waited for nobody");
    server.restart().await;
}
