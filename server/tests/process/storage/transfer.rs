//! Tests that a snapshot transfer between real processes continues after a kill of the receiver.

use std::time::Duration;

use holdfast_core::support::rng::Rng;
use pb::KvClient;

use crate::proto::etcdserverpb as pb;
use crate::rig::{Cluster, put, put_patiently, random_bytes, range, read};

const VALUES: u64 = 45;
const VALUE_BYTES: u64 = 1 << 19;

/// The bytes of the files of a member's state.
fn stored(cluster: &Cluster, at: usize) -> u64 {
    let files =
        std::fs::read_dir(cluster.layout.member_dir(at).join("snap/db")).expect("it exists");
    files.filter_map(|file| file.ok()?.metadata().ok()).map(|file| file.len()).sum()
}

#[tokio::test]
async fn a_killed_receiver_gets_only_the_rest_of_its_snapshot() {
    let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=1"];
    let mut cluster = Cluster::with_flags("transfer", 3, &flags);
    let mut kv = KvClient::new(cluster.run_missing().await.remove(0));
    cluster.kill(2);
    let mut rng = Rng::new(1);
    for key in 0..VALUES + 10 {
        // Random values cannot be compressed. The last puts stay in the log, and have empty values.
        let value = random_bytes(&mut rng, if key < VALUES { VALUE_BYTES as usize } else { 0 });
        put_patiently(&mut kv, pb::PutRequest { value, ..put(&format!("key-{key}"), "") }).await;
    }
    cluster.says(cluster.leader().await.expect("one leads"), "saved snapshot").await;
    cluster.start(2);
    let total = VALUES * VALUE_BYTES;
    for round in 0.. {
        assert!(round < 40_000, "no snapshot arrives: {}", cluster.layout.last_lines(2, 30));
        if stored(&cluster, 2) > total / 2 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.kill(2);
    let kv = KvClient::new(cluster.run_missing().await.remove(2));
    let keys = read(&kv, pb::RangeRequest { count_only: true, ..range("key-", "key.") }).await;
    assert_eq!(keys.count as u64, VALUES + 10);
    let page = cluster.page(2, "/metrics");
    let lines = page.lines().filter(|line| line.starts_with("etcd_network_peer_received_bytes"));
    let received: u64 = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum();
    assert!((1..total * 3 / 4).contains(&received), "{received} of {total} bytes");
}
