//! The start and the end of one member.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_server::{
    AutoCompaction, Cluster, ClusterState, Config, ConfigError, Error, Member, Tls,
};
use tokio::runtime::Builder;

use crate::{BRIEF, FREE_PORT, LONG, Outcome, channel, flags, listed, temporary};

#[tokio::test]
async fn data_outlives_each_kind_of_stop() -> Outcome {
    let folder = tempfile::tempdir().expect("a folder");
    let config = Config::new(folder.path().join("data"));
    let member = Member::start(config.clone()).await?;
    assert_eq!((member.client_address(), member.peer_address()), (None, None));
    assert!(member.id().is_some() && member.leader() == member.id());
    member.client().put("stop", "1").await?;
    member.stop().await?;

    let member = Member::start(config.clone()).await?;
    member.client().put("kill", "2").await?;
    member.kill().await?;

    // The size of the log's files may change between starts.
    let member = Member::start(config.clone().log_file_mib(1)).await?;
    for _ in 0..6 {
        member.client().put("drop", vec![0; 1 << 20]).await?;
    }
    member.client().put("drop", "3").await?;
    drop(member);

    let member = Member::start(config).await?;
    let all = listed(&member.client(), holdfast_server::Keys::all()).await?;
    assert_eq!(all, "drop=3 kill=2 stop=1");
    Ok(())
}

#[tokio::test]
async fn port_0_becomes_a_real_port_for_other_clients() -> Outcome {
    let config = Config::temporary().name("m").listen_clients(FREE_PORT).listen_peers(FREE_PORT);
    let member = Member::start(config.listen_metrics(FREE_PORT)).await?;
    let [clients, peers, metrics] =
        [member.client_address(), member.peer_address(), member.metrics_address()]
            .map(|address| address.expect("it listens"));
    assert_eq!(member.client_urls(), [format!("http://{clients}")]);

    let channel = channel(&member.client_urls()[0]).await;
    let put = pb::PutRequest { key: "a".into(), value: "1".into(), ..Default::default() };
    pb::KvClient::new(channel.clone()).put(put).await.expect("it is put");
    assert_eq!(listed(&member.client(), "a").await?, "a=1");
    let list = pb::ClusterClient::new(channel).member_list(pb::MemberListRequest::default()).await;
    let own = list.expect("it lists").into_inner().members.remove(0);
    assert_eq!((&*own.name, own.peer_ur_ls), ("m", vec![format!("http://{peers}")]));

    let (mut stream, mut page) = (TcpStream::connect(metrics).expect("it listens"), String::new());
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").expect("it reads");
    stream.read_to_string(&mut page).expect("it answers");
    assert!(page.contains(r#""health":"true""#), "{page}");
    Ok(())
}

#[tokio::test]
async fn a_directory_or_a_port_in_use_is_refused_to_a_second_member() -> Outcome {
    let first = Member::start(Config::temporary().listen_clients(FREE_PORT)).await?;
    let second = Member::start(Config::new(first.data_dir())).await;
    assert_eq!(second.err(), Some(Error::DirectoryInUse(first.data_dir().to_owned())));
    let address = first.client_address().expect("it listens");
    let second = Member::spawn(Config::temporary().listen_peers(address));
    assert_eq!(second.err(), Some(Error::Listen { address, kind: ErrorKind::AddrInUse }));
    first.client().put("a", "1").await.map(drop)
}

#[test]
fn a_bad_configuration_is_refused() {
    let (new, ms) = (Config::temporary, Duration::from_millis);
    let (one, two) = (("localhost", 1), ("localhost", 2));
    let plain = || Config::from_flags::<&str>([]).expect("the defaults are valid");
    let without_tls = |port| ConfigError::UrlWithoutTls(format!("http://localhost:{port}"));
    let listed = || new().name("a").initial_member("a", one);
    for (config, expected) in [
        (new().name(""), ConfigError::EmptyName),
        (Config::new(""), ConfigError::EmptyDataDir),
        (new().heartbeat_interval(Duration::ZERO), ConfigError::Timing),
        (new().heartbeat_interval(Duration::MAX), ConfigError::Timing),
        (new().election_timeout(ms(49)), ConfigError::Timing),
        (new().election_timeout(Duration::MAX), ConfigError::Timing),
        (new().memory_bytes(0), ConfigError::OutOfRange("memory_bytes")),
        (new().log_file_mib(0), ConfigError::OutOfRange("log_file_mib")),
        (
            new().auto_compaction(AutoCompaction::Revisions(0)),
            ConfigError::OutOfRange("auto_compaction"),
        ),
        (new().advertise_clients(("a b", 1)), ConfigError::InvalidHost("a b".into())),
        (listed().name("b"), ConfigError::NotListed("b".into())),
        (listed().initial_member("b", one), ConfigError::DuplicateUrl("http://localhost:1".into())),
        (listed().initial_member("b", two), ConfigError::NoPeerListener),
        (plain().client_tls(Tls::self_signed()), without_tls(2379)),
        (plain().peer_tls(Tls::self_signed()), without_tls(2380)),
    ] {
        assert_eq!(config_error(config), expected);
    }
    let unknown = Config::from_flags(["--no-such-flag"]);
    assert!(matches!(unknown, Err(Error::Config(ConfigError::Flags(_)))));
}

fn config_error(config: Config) -> ConfigError {
    match Member::spawn(config) {
        Err(Error::Config(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_fault_reaches_the_caller() -> Outcome {
    let folder = tempfile::tempdir().expect("a folder");
    let missing = folder.path().join("missing.pem");
    let config = Config::temporary().listen_clients(FREE_PORT);
    let started = Member::start(config.client_tls(Tls::new(&missing, &missing))).await;
    assert!(matches!(&started, Err(Error::Fault(fault)) if fault.cause.contains("missing.pem")));

    let config = Config::temporary().data_dir(folder.path().join("data"));
    Member::start(config.clone()).await?.stop().await?;
    std::fs::remove_dir_all(folder.path().join("data/member/wal")).expect("it is there");
    let member = Member::spawn(config)?;
    let fault = member.ready().await.expect_err("the log is lost");
    assert!(matches!(fault, Error::Fault(_)), "{fault}");
    assert_eq!((member.failed().await, member.stop().await), (fault.clone(), Err(fault)));
    Ok(())
}

#[tokio::test]
async fn calls_fail_after_the_stop() -> Outcome {
    let (member, client) = temporary().await?;
    let (mut watch, lock) = (client.watch("a").await?, client.lock("door", LONG).await?);
    let (waiter, stopped) = tokio::join!(client.lock("door", LONG), async {
        crate::until_count(&client, "door/", 2).await?;
        member.stop().await
    });
    assert_eq!((stopped, waiter.err()), (Ok(()), Some(Error::Stopped)));
    assert_eq!(client.put("a", "1").await, Err(Error::Stopped));
    assert_eq!(watch.next().await, Err(Error::Stopped));
    assert_eq!(client.watch("a").await.err(), Some(Error::Stopped));
    assert_eq!(lock.unlock().await, Err(Error::Stopped));

    let (member, client) = temporary().await?;
    client.put("a", "1").await?;
    drop(member);
    assert_eq!(client.put("a", "2").await, Err(Error::Stopped));
    Ok(())
}

/// The peers accept connections and never answer. A member that joins would ask them for five
/// minutes altogether, and one that founds the cluster would wait for ever.
#[tokio::test]
async fn a_member_without_a_quorum_can_be_stopped() -> Outcome {
    for (state, count) in [(ClusterState::New, 1), (ClusterState::Existing, 60)] {
        let peers: Vec<_> =
            (0..count).map(|_| TcpListener::bind(FREE_PORT).expect("free")).collect();
        let config = Config::temporary().name("own").listen_peers(FREE_PORT).cluster_state(state);
        let mut config = config.initial_member("own", FREE_PORT);
        for (index, peer) in peers.iter().enumerate() {
            config =
                config.initial_member(format!("p{index:02}"), peer.local_addr().expect("bound"));
        }
        let member = Member::spawn(config)?;
        let _question = peers[0].accept().expect("the member asks");
        // A founding member gives up its first request to the peer, and then dials it to ask for its vote.
        let _dialled = (state == ClusterState::New).then(|| peers[0].accept().expect("it dials"));
        assert_eq!(member.client().with_timeout(BRIEF).get("a").await, Err(Error::Timeout));
        let data_dir = member.data_dir().to_owned();
        tokio::time::timeout(Duration::from_secs(60), member.stop()).await.expect("it stops")?;
        assert!(!data_dir.exists());
    }
    Ok(())
}

#[test]
fn the_library_works_on_single_threaded_and_multi_threaded_runtimes() -> Outcome {
    let member = Member::spawn(Config::temporary())?;
    for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let (runtime, client) =
            (builder.enable_time().build().expect("a runtime"), member.client());
        let task = runtime.spawn(async move {
            let mut cluster = Cluster::start_with(1, Config::temporary()).await?;
            cluster.restart(cluster.leader().await?).await?;
            Member::start(Config::temporary()).await?.stop().await?;
            client.renew(client.grant(LONG).await?.id).await?;
            client.lock("door", LONG).await?.unlock().await
        });
        runtime.block_on(task).expect("it does not panic")?;
    }
    Ok(())
}

#[test]
fn a_program_runs_a_member_on_its_own_thread() -> Outcome {
    let folder = tempfile::tempdir().expect("a folder");
    let config = flags(&["--name=m", "--heartbeat-interval=10"]).data_dir(folder.path());
    let listing = Member::run(config, async |member| {
        member.ready().await?;
        assert_ne!(member.client_address().expect("it listens").port(), 0);
        member.client().put("a", "1").await?;
        let listing = listed(&member.client(), "a").await?;
        member.stop().await.map(|()| listing)
    });
    assert_eq!(listing?, "a=1");
    Ok(())
}

/// Prints the start times with `--nocapture`. They depend on the machine, so none is asserted.
#[tokio::test]
async fn start_times() -> Outcome {
    let folder = tempfile::tempdir().expect("a folder");
    let durable =
        |name: &str, round: u32| Config::new(folder.path().join(format!("{name}{round}")));
    let slow_heartbeat = Duration::from_millis(100);
    for round in 0..3 {
        for (what, config) in [
            ("temporary", Config::temporary()),
            ("new", durable("new", round)),
            ("new, with data", durable("new", round)),
            ("new, heartbeat of 100 ms", durable("slow", round).heartbeat_interval(slow_heartbeat)),
            ("new, log files of 64 MiB", durable("large", round).log_file_mib(64)),
        ] {
            let start = Instant::now();
            let member = Member::start(config).await?;
            let ready = start.elapsed();
            member.client().put("a", "1").await?;
            let start = Instant::now();
            member.stop().await?;
            println!("{what}: ready in {ready:.0?}, stopped in {:.0?}", start.elapsed());
        }
        let start = Instant::now();
        let _cluster = Cluster::start().await?;
        println!("cluster: ready in {:.0?}", start.elapsed());
    }
    Ok(())
}
