//! Tests of members with a low limit of open files, and with more connections than it allows.

use std::io::Read;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use pb::KvClient;

use crate::proto::etcdserverpb as pb;
use crate::rig::{Cluster, free_port, put, put_patiently, range, read};

/// Starts a member whose hard limit of open files is `limit`.
fn start_limited(cluster: &mut Cluster, at: usize, limit: u32, flags: &[&str]) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n {limit} && exec \"$@\""), "sh"]);
    command.arg(&cluster.layout.binary).args(cluster.arguments(at)).args(flags);
    cluster.start_as(at, &mut command);
}

/// Opens silent connections, and keeps them.
fn flood(port: u16) -> Vec<TcpStream> {
    (0..100).map(|_| TcpStream::connect(("127.0.0.1", port)).expect("it listens")).collect()
}

#[tokio::test]
async fn a_limit_that_is_too_low_is_refused_with_the_number_that_suffices() {
    let mut cluster = Cluster::with_flags("limit-low", 1, &["--edge-threads=0"]);
    start_limited(&mut cluster, 0, 40, &[]);
    cluster.ends(0, 1, &["may have 40 open files", "needs at least 55", "ulimit -n"]);
    assert!(!cluster.layout.data_dir(0).exists());
    start_limited(&mut cluster, 0, 55, &[]);
    cluster.wait_until_ready().await.expect("it starts");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn floods_of_connections_stop_neither_the_disk_nor_a_peer() {
    let flags = ["--edge-threads=1", "--snapshot-count=5"];
    let mut cluster = Cluster::with_flags("limit-floods", 2, &flags);
    let [metrics, http] = [(); 2].map(|()| free_port());
    let metrics_flag = format!("--listen-metrics-urls=http://127.0.0.1:{metrics}");
    let http_flag = format!("--listen-client-http-urls=http://127.0.0.1:{http}");
    start_limited(&mut cluster, 0, 64, &[&metrics_flag, &http_flag]);
    cluster.start(1);
    let mut kv = KvClient::new(cluster.wait_until_ready().await.expect("it starts").remove(0));
    let (client, peer) = cluster.layout.ports[0];
    cluster.kill(1);
    let mut floods = [client, http, metrics, peer].map(flood);
    // A close within nine seconds is a refusal: an admitted connection may stay silent for ten.
    for refused in floods[..3].iter_mut().filter_map(|flood| flood.last_mut()) {
        refused.set_read_timeout(Some(Duration::from_secs(9))).expect("it is above 0");
        assert_eq!(refused.read(&mut [0]).expect("the member closes it"), 0);
    }
    // Each write needs both members.
    cluster.start(1);
    cluster.leader().await.expect("the peer has connected");
    let value = "v".repeat(20_000);
    for key in 0..100 {
        put_patiently(&mut kv, put(&format!("key-{key}"), &value)).await;
    }
    assert_eq!(read(&kv, range("key-", "key.")).await.kvs.len(), 100);
    let said = cluster.says(0, "saved snapshot").await;
    let warnings = said.matches("refusing new connections").count();
    assert!((3..=6).contains(&warnings), "{said}");
    assert!(!said.contains("Too many open files"), "{said}");
    assert!(!said.contains("no file descriptor"), "{said}");
    cluster.check_alive().expect("no member ends");
}
