//! Tests of snapshots: the edge and a thread make the same file, and the thread ends with its
//! client.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::{ClusterId, LeaseId, MemberId, Position, RevSub, Revision};
use holdfast_core::machine::import::Import;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Batch, Mark};
use holdfast_storage::disk::MemoryDisk;
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions};
use sha2::{Digest, Sha256};

use super::*;

/// A state of some keys with large values.
fn snapshot(keys: i64) -> Snapshot {
    let identity = EngineIdentity { cluster: ClusterId(1), member: MemberId(1) };
    let meta =
        SnapshotMeta { at: Position::default(), voters: vec![MemberId(1)], learners: Vec::new() };
    let (disk, options) = (Arc::new(MemoryDisk::new()), EngineOptions::default());
    let engine = Engine::create(disk, identity, options, Batch::new(Mark::EMPTY), meta);
    let mut engine = engine.expect("an empty disk takes an engine");
    let mut import = Import::new(&mut engine, Position::new(1, 1), &[], Revision(-1));
    for main in (2..).take(keys as usize) {
        let (key, value) = (format!("k{main}"), vec![main as u8; 10_000]);
        let pair = KeyValue {
            key: key.as_bytes(),
            create_revision: Revision(main),
            mod_revision: Revision(main),
            version: 1,
            value: &value,
            lease: LeaseId::NONE,
        };
        let at = RevSub { main: Revision(main), sub: 0 };
        import.record(&mut engine, at, false, &pair.encode()).expect("it is sound");
    }
    import.end_of_records(&mut engine, Revision(1));
    engine.publish()
}

fn all(mut backup: Backup) -> Vec<Bytes> {
    let mut messages = Vec::new();
    loop {
        match backup.next(&mut Budget::new(10, 100_000)).expect("the state can be read") {
            Some((message, last)) => {
                messages.push(message);
                if last {
                    return messages;
                }
            }
            None => std::thread::yield_now(),
        }
    }
}

#[test]
fn a_thread_and_the_edge_make_the_same_snapshot() {
    let snapshot = snapshot(300);
    let here = all(Backup::begin(snapshot.clone(), None, Duration::ZERO).expect("it begins"));
    let woken = Arc::new(AtomicUsize::new(0));
    let count = woken.clone();
    let wake: ThreadWake = Arc::new(move || {
        count.fetch_add(1, Ordering::Relaxed);
    });
    let beside = Backup::begin(snapshot, Some(wake), Duration::ZERO).expect("it begins");
    assert!(matches!(beside, Backup::OnThread(_)));
    let beside = all(beside);
    assert!(beside == here && here.len() > 90, "{} messages, {}", beside.len(), here.len());
    assert!(woken.load(Ordering::Relaxed) >= here.len() - 1, "the edge hears of each piece");

    use holdfast_net::proto::etcdserverpb::SnapshotResponse;
    use prost::Message;
    let (mut hash, mut left) = (Sha256::new(), None);
    for message in &here[..here.len() - 1] {
        let piece = SnapshotResponse::decode(&message[..]).expect("it is one");
        let wanted = left.map(|left: u64| left - piece.blob.len() as u64);
        assert_eq!(piece.remaining_bytes, wanted.unwrap_or(piece.remaining_bytes));
        left = Some(piece.remaining_bytes);
        hash.update(&piece.blob);
    }
    let last = SnapshotResponse::decode(&here[here.len() - 1][..]).expect("it is one");
    assert_eq!((left, &last.blob[..]), (Some(0), &hash.finalize()[..]));
}

#[test]
fn the_thread_ends_when_its_client_is_gone() {
    // The thread wakes its edge once for each piece, and owns the only sender.
    let (woken, wakes) = channel();
    let wake: ThreadWake = Arc::new(move || woken.send(()).unwrap_or_default());
    let backup = Backup::begin(snapshot(500), Some(wake), Duration::ZERO).expect("it begins");
    assert!(matches!(backup, Backup::OnThread(_)), "there are threads left");
    let next_wake = || wakes.recv_timeout(Duration::from_secs(120));
    (0..PIECES_MAX).for_each(|_| next_wake().expect("the thread fills its queue"));
    drop(backup);
    assert_eq!(next_wake(), Err(RecvTimeoutError::Disconnected), "the thread has ended");
}

#[test]
fn the_permit_for_a_thread_is_released_on_drop() {
    // Takes one permit at a time, because other tests in this process need permits, too.
    (0..2 * THREADS_MAX).for_each(|_| assert!(Permit::take().is_some()));
}
