//! Tests of a member with a full disk beside a majority that has room.

use std::fs::File;
use std::io;
use std::time::Duration;

use holdfast_storage::test_aids::skipped;
use tokio::net::{TcpStream, UnixStream};

use super::small_volumes::{MAY_NOT_MOUNT, Small, catches_up, compact, noise};
use crate::rig::{Cluster, delete_range, free_port, has_all, http_get, put_all, run, within};

#[tokio::test]
async fn a_full_member_looks_dead_until_deletes_have_made_room_for_a_snapshot() {
    let flags = ["--quota-backend-bytes=1000000000", "--snapshot-count=20"];
    let mut cluster = Cluster::with_flags("left-behind", 3, &flags);
    let (volume, port) = (cluster.layout.data_dir(2), cluster.layout.ports[2].0);
    let Some(_small) = Small::mount(&volume, 128) else { return skipped(MAY_NOT_MOUNT) };
    let metrics = free_port();
    let socket = cluster.layout.dir.join("socket");
    let urls =
        format!("--listen-client-urls={},unix://{}", cluster.client_url(2), socket.display());
    cluster.start_with(2, &[&urls, &format!("--listen-metrics-urls=http://127.0.0.1:{metrics}")]);
    cluster.run_missing().await;
    let mut kv = cluster.kv(0).await;
    put_all(&mut kv, (0..60).map(|nth| noise(&format!("key-{nth:02}"), 1_000_000))).await;
    catches_up(&cluster, 2, &mut kv).await;
    let mut filler = File::create(volume.join("filler")).expect("is made");
    io::copy(&mut io::repeat(0), &mut filler).expect_err("the volume fills up");
    let withdrawn = "this member has a full disk, and sends its clients to other members";
    for nth in 0.. {
        assert!(nth < 1000, "{}", cluster.log_excerpt(2));
        // A leader with a full disk may refuse a put before it has transferred the leadership.
        drop(kv.put(noise("more", 100_000)).await);
        if cluster.layout.log_text(2).contains(withdrawn) {
            break;
        }
    }

    cluster.says(2, "closed a client port").await;
    let refused = TcpStream::connect(("127.0.0.1", port)).await.expect_err("the port is closed");
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    UnixStream::connect(&socket).await.expect("a unix socket keeps its file");
    has_all(&http_get(metrics, "/livez"), &[" 200 "]);
    has_all(&http_get(metrics, "/readyz"), &[" 503 ", "full"]);
    let series = ["holdfast_withdrawn{reason=\"DiskFull\"} 1\n", "holdfast_disk_free_bytes{"];
    has_all(&http_get(metrics, "/metrics"), &series);
    let both = format!("--endpoints={},{}", cluster.client_url(2), cluster.client_url(0));
    has_all(&run("ctl", &[&both, "put", "beside", "it"]).1, &["OK"]);

    // This put is the first entry that the member with the full disk drops.
    kv.put(noise("more", 100_000)).await.expect("a majority has room");
    kv.delete_range(delete_range("key-05", "key.")).await.expect("is deleted");
    compact(&mut kv).await;
    cluster.says(2, "has removed its outdated state").await;
    let is_open = async || TcpStream::connect(("127.0.0.1", port)).await.is_ok();
    within(cluster.patience + Duration::from_secs(30), "the port opens", is_open).await;
    catches_up(&cluster, 2, &mut kv).await;
    assert!(!cluster.layout.log_text(2).contains("damage"), "{}", cluster.log_excerpt(2));
}
