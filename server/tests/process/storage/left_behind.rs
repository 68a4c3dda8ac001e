//! Tests of a member with a full disk beside a majority that has room.

use std::fs::File;
use std::io;
use std::time::Duration;

use holdfast_storage::test_aids::skipped;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::small_volumes::{MAY_NOT_MOUNT, Small, catches_up, compact, noise};
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::KvClient;
use crate::rig::{Cluster, delete, has_all, http_get, run};

/// The first bytes of a client of HTTP/2: the preface, and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[tokio::test]
async fn a_full_member_looks_dead_until_deletes_have_made_room_for_a_snapshot() {
    let flags = ["--quota-backend-bytes=1000000000", "--snapshot-count=20"];
    let mut cluster = Cluster::with_flags("left-behind", 3, &flags);
    let (volume, port) = (cluster.layout.data_dir(2), cluster.layout.ports[2].0);
    let Some(_small) = Small::mount(&volume, 128) else { return skipped(MAY_NOT_MOUNT) };
    cluster.start_missing();
    cluster.wait_until_ready().await.expect("they answer");
    let mut kv = KvClient::new(cluster.channel(0).await);
    for nth in 0..60 {
        kv.put(noise(&format!("key-{nth:02}"), 1_000_000)).await.expect("is put");
    }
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

    let mut waiting = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    waiting.write_all(PREFACE).await.expect("it reads");
    has_all(&http_get(port, "/livez"), &[" 200 "]);
    has_all(&http_get(port, "/readyz"), &[" 503 ", "full"]);
    let ctl = |at: usize, args: &[&str]| {
        run("ctl", &[&["--endpoints", &cluster.client_url(at)], args].concat()).1
    };
    has_all(&ctl(2, &["endpoint", "status"]), &["this member has a full disk"]);
    has_all(&ctl(2, &["get", "key-00"]), &["this member serves no clients now"]);
    let unread = waiting.try_read(&mut [0]).expect_err("a connection without a call gets no byte");
    assert_eq!(unread.kind(), io::ErrorKind::WouldBlock);

    // The member with the full disk refuses a login, which must not be taken for a wrong password.
    has_all(&ctl(0, &["user", "add", "root:secret"]), &["created"]);
    has_all(&ctl(0, &["auth", "enable"]), &["Enabled"]);
    let both = format!("--endpoints={},{}", cluster.client_url(2), cluster.client_url(0));
    let as_root = |args: &[&str]| run("ctl", &[&[&both, "--user=root:secret"], args].concat()).1;
    let healthy = format!("{}, ", cluster.client_url(0));
    has_all(&as_root(&["endpoint", "status"]), &["Failed to get the status", &healthy]);
    has_all(&as_root(&["auth", "disable"]), &["Disabled"]);

    // This put is the first entry that the member with the full disk drops.
    kv.put(noise("more", 100_000)).await.expect("a majority has room");
    let most = pb::DeleteRangeRequest { range_end: "key.".into(), ..delete("key-05") };
    kv.delete_range(most).await.expect("is deleted");
    compact(&mut kv).await;
    cluster.says(2, "has removed its outdated state").await;
    let greeted =
        tokio::time::timeout(cluster.patience + Duration::from_secs(30), waiting.read_u8());
    greeted.await.expect("the member serves again").expect("it greets");
    catches_up(&cluster, 2, &mut kv).await;
    assert!(!cluster.layout.log_text(2).contains("damage"), "{}", cluster.log_excerpt(2));
}
