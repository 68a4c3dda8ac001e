//! Tests of a configuration file, a separate log directory, unix sockets and the log's formats,
//! with the real binary.
//!
//! Leaves out the content of configuration files (`server/settings/src/config/file/tests.rs`).

use std::fs;
use std::path::Path;

use holdfast_storage::disk::rename_file;
use holdfast_storage::test_aids::skipped;
use hyper_util::rt::TokioIo;
use pb::KvClient;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

use crate::proto::etcdserverpb as pb;
use crate::rig::{Cluster, READY, Server, get, has_all, holdfast, listing, put, read, text, until};

/// The configuration file is the only file in the data directory, as with RKE2.
#[tokio::test]
async fn a_file_in_the_data_directory_starts_a_member() {
    let mut server = Server::prepare("config-file", &[]);
    let data = server.layout.data_dir(0);
    fs::create_dir_all(&data).expect("is made");
    let file = data.join("config");
    let (client, peer) = (server.layout.client_url(0), server.layout.ports[0].1);
    let yaml = format!(
        "name: m1\ndata-dir: {}\nlisten-client-urls: {client}\nadvertise-client-urls: {client}\n\
         listen-peer-urls: http://127.0.0.1:{peer}\ninitial-advertise-peer-urls: http://127.0.0.1:{peer}\n\
         initial-cluster: m1=http://127.0.0.1:{peer}\nexperimental-initial-corrupt-check: true\n\
         experimental-enable-lease-checkpoint: true\nlog-outputs:\n- stderr\n",
        data.display()
    );
    fs::write(&file, yaml).expect("is written");
    for value in ["first", "second"] {
        server.start_as(0, holdfast(&["--config-file"]).arg(&file).env("ETCD_NAME", "another"));
        server.answers().await;
        server.kv().await.put(put("a", value)).await.expect("is put");
        server.stop().await;
    }
    let told =
        "these keys have no effect, as in etcd 3.7: experimental-enable-lease-checkpoint (line 9)";
    let loaded = "loaded server configuration, other configuration";
    has_all(&server.said(), &[loaded, told, r#""name":"m1""#]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn wal_dir_puts_the_log_in_a_directory_of_its_own() {
    let mut server = Server::prepare("wal-dir", &[]);
    let log = server.layout.dir.join("fast/wal");
    let flag = format!("--wal-dir={}", log.display());
    server.layout.flags.push(flag.clone());
    server.restart().await;
    server.kv().await.put(put("a", "1")).await.expect("is put");
    assert!(listing(&log).iter().any(|file| text(file).ends_with(".seg")), "the log is there");
    server.kill_and_restart().await;
    assert_eq!(server.read(get("a")).await.count, 1);
    server.stop().await;
    server.layout.flags.clear();
    server.refuses(&["the log of this data directory is in", &format!("start with {flag}")]);
}

#[test]
fn a_log_directory_that_cannot_be_used_is_not_blamed_on_the_data_directory() {
    let mut server = Server::prepare("wal-unusable", &[]);
    let folder = server.layout.dir.join("fast");
    fs::create_dir(&folder).expect("is made");
    fs::write(folder.join("file"), "").expect("is written");
    for path in [folder.join("file"), folder.join("file/below"), folder] {
        server.layout.flags = vec![format!("--wal-dir={}", path.display())];
        let said = server.refuses(&[]);
        let refusal = said.lines().last().unwrap_or_default();
        assert!(refusal.contains("--wal-dir") && !refusal.contains("--data-dir"), "{said}");
    }
}

/// The log is first moved out of the data directory, and then moved a second time.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_log_can_be_moved_while_the_member_is_stopped() {
    let mut server = Server::start("wal-moved", &[]).await;
    server.kv().await.put(put("a", "1")).await.expect("is put");
    let mut place = server.layout.member_dir(0).join("wal");
    for name in ["fast", "faster"] {
        server.stop().await;
        let next = server.layout.dir.join(name);
        rename_file(&place, &next).expect("is moved");
        server.layout.flags = vec![format!("--wal-dir={}", next.display())];
        server.restart().await;
        assert_eq!(server.read(get("a")).await.count, 1, "{name}");
        place = next;
    }
    server.stop().await;
}

async fn by_socket(file: &Path) -> Channel {
    let file = file.to_owned();
    let connect = tower::service_fn(move |_| {
        let file = file.clone();
        async move { UnixStream::connect(file).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://localhost");
    endpoint.connect_with_connector(connect).await.expect("it listens")
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn clients_may_connect_through_a_unix_socket() {
    let mut server = Server::prepare("unix", &["--edge-threads=1"]);
    let urls = format!("--listen-client-urls={},unix://client.sock", server.layout.client_url(0));
    server.layout.flags.push(urls);
    server.restart().await;
    // Another thread serves these connections.
    for at in 0..3 {
        let mut kv = KvClient::new(by_socket(&server.layout.dir.join("client.sock")).await);
        kv.put(put("a", "1")).await.expect("is put");
        assert_eq!(read(&kv, get("a")).await.kvs[0].version, at + 1);
    }
    server.stop().await;
    assert!(!server.layout.dir.join("client.sock").exists(), "it goes with the member");
}

/// The first member is reached only by its socket, also by the member that joins.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn members_may_connect_to_each_other_through_unix_sockets() {
    let mut cluster = Cluster::with_flags("unix-peers", 2, &[]);
    let dir = cluster.layout.dir.clone();
    let url = |at: usize| format!("unix://{}", dir.join(format!("{at}.sock")).display());
    let start = |cluster: &mut Cluster, at: usize, state: &str| {
        let all = (0..=at).map(|at| format!("{}={}", cluster.layout.name(at), url(at)));
        let mut command = cluster.command(at);
        command.args(["--initial-cluster-state", state]);
        command.arg("--initial-cluster").arg(all.collect::<Vec<_>>().join(","));
        for flag in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
            command.args([flag, &url(at)]);
        }
        cluster.start_as(at, &mut command);
    };
    start(&mut cluster, 0, "new");
    cluster.says(0, READY).await;
    let add = pb::MemberAddRequest { peer_ur_ls: vec![url(1)], is_learner: false };
    pb::ClusterClient::new(cluster.channel(0).await).member_add(add).await.expect("is added");
    start(&mut cluster, 1, "existing");
    cluster.says(1, READY).await;
    cluster.kv(1).await.put(put("a", "1")).await.expect("both have it");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_log_in_console_format_goes_to_a_file_that_rotates() {
    let mut server = Server::prepare("console", &[]);
    let file = server.layout.dir.join("etcd.log");
    server.layout.flags.extend([
        "--log-format=console".to_owned(),
        "--enable-log-rotation".to_owned(),
        format!("--log-outputs={}", file.display()),
    ]);
    server.restart().await;
    server.stop().await;
    let said = fs::read_to_string(file).expect("is written");
    let ready = said.lines().find(|line| line.ends_with("\tready to serve client requests"));
    assert_eq!(ready.expect("is there").split('\t').nth(1), Some("info"), "{said}");
}

#[tokio::test]
async fn memory_can_be_locked() {
    let mut server = Server::prepare("mlock", &["--memory-mlock"]);
    server.launch();
    let is_ready = |server: &Server| server.said().contains(READY);
    until("it serves or ends", async || is_ready(&server) || server.exit_status(0).is_some()).await;
    let said = server.said();
    if said.contains("let this process lock memory") {
        return skipped("this user may not lock memory");
    }
    let locked = server.process_status("VmLck");
    assert!(locked > 1000, "{locked} KiB: {said}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_gets_no_huge_pages() {
    assert_eq!(Server::start("huge-pages", &[]).await.process_status("THP_enabled"), 0);
}
