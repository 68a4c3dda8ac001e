//! Tests of `ctl top`. They also cover the load report that the console shows.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::http::web;
use crate::rig::{Cluster, Server, ctl, ctl_at, ctl_lines, fails, has_all, parsed, put};

/// The first row of a list that has this text. `work` is repeated until there is one.
async fn row(endpoint: &str, list: &str, text: &str, mut work: impl AsyncFnMut()) -> Value {
    let start = Instant::now();
    loop {
        work().await;
        let reports = parsed(&ctl_at(endpoint, &["top", "-w", "json"]).1);
        let mut rows = reports[0]["load"][list].as_array().into_iter().flatten();
        if let Some(row) = rows.find(|row| row.to_string().contains(text)) {
            return row.clone();
        }
        assert!(start.elapsed().as_secs() < 60, "{list} has no {text}: {reports}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn top_names_clients_prefixes_a_stalled_watcher_and_leases() {
    let server = Server::start("top", &["--bcrypt-cost=4"]).await;
    let (url, port) = (&server.layout.client_url(0), server.port());
    web::post(port, "/v3/lease/grant", r#"{"ID":255,"TTL":600}"#);
    ctl(&server, &["put", "held\x1b[2J", "", "--lease=ff"]);
    // The key is `/a/b/c`. This client never reads its events.
    let _stalled = web::post(port, "/v3/watch", r#"{"create_request":{"key":"L2EvYi9j"}}"#);
    let mut kv = server.kv().await;
    let mut write =
        async || drop(kv.put(put("/a/b/c", &"x".repeat(1 << 20))).await.expect("it is put"));
    let watch = row(url, "watches", "reads slowly", &mut write).await;
    has_all(&watch.to_string(), &["/a/b/", "127.0.0.1:"]);
    let busiest = row(url, "prefixes", "", &mut write).await;
    assert_eq!([&busiest["prefix"], &busiest["client"]], ["/a/b/", "127.0.0.1"]);
    assert_eq!(busiest["writes"], busiest["requests"]);
    let parts = ["Busiest clients\nCLIENT", "00000000000000ff  600s  1", r"held\x1b[2J"];
    has_all(&ctl(&server, &["top"]), &parts);

    let stream = async || drop(ctl(&server, &["get", "/b/c/", "--prefix", "--stream"]));
    assert!(row(url, "prefixes", "/b/c/", stream).await["sent"].as_f64() > Some(0.0));

    ctl_lines(&server, &["user add root:r", "user add bob:b", "auth enable"]);
    let denied = "Error: etcdserver: permission denied: top needs the role root\n";
    assert_eq!(ctl_at(url, &["--user=bob:b", "top"]), (false, denied.to_owned()));
    let start = Instant::now();
    while !ctl(&server, &["--user=root:r", "top"]).contains("127.0.0.1  root") {
        assert!(start.elapsed().as_secs() < 60, "no client has a name");
        ctl(&server, &["--user=root:r", "get", "a"]);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn a_write_that_waits_for_a_peer_has_the_phase_replication() {
    let mut cluster = Cluster::prepare("top-phases", 2);
    cluster.run_missing().await;
    let asked = cluster.leader().await.expect("one leads");
    let (url, paused) = (cluster.client_url(asked), 1 - asked);
    let mut kv = cluster.kv(asked).await;
    let call = row(&url, "slow", "replication", async || {
        cluster.signal(paused, Signal::STOP).expect("it runs");
        let resume = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            cluster.signal(paused, Signal::CONT).expect("it runs");
        };
        drop(tokio::join!(kv.put(put("key", "secret")), resume));
    })
    .await;
    assert_eq!(call["request"], r#"key:"key" value_size:6"#);
    let phases: Vec<(String, f64)> = serde_json::from_value(call["phases"].clone()).expect("pairs");
    let (names, seconds): (Vec<String>, Vec<f64>) = phases.into_iter().unzip();
    assert_eq!(names, ["admission", "queue", "disk", "replication", "apply", "answer"]);
    let whole = call["seconds"].as_f64().expect("a number");
    assert!((seconds.iter().sum::<f64>() - whole).abs() < 1e-6, "{call}");

    let other = cluster.layout.client_url(paused);
    has_all(&ctl_at(&other, &["top"]).1, &["Put key:"]);
    assert!(!ctl_at(&other, &["top", "--cluster=false"]).1.contains("Put key:"));

    cluster.kill(paused);
    let said = fails(ctl_at(&url, &["top", "--cluster", "--command-timeout=3s"]), "Put key:");
    has_all(&said, &[&format!("{}: context deadline", cluster.layout.name(paused))]);
}
