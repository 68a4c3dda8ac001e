//! What members do to their process. The test runs in a process of its own, because other tests
//! start threads and open files at any time.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::seccomp::{IO_URING, RESOURCES, SYNCS, under_filter};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_server::{Cluster, Config, Member, Tls};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::{ALONE, FREE_PORT, Outcome, block_on, channel, flags};

/// The lines printed before and after the members run, to delimit their output.
const BEGIN: &str = "members begin\n";
const END: &str = "members end\n";

#[test]
fn members_leave_their_process_as_it_was() -> Outcome {
    if std::env::var_os(ALONE).is_some() {
        return block_on(alone());
    }
    let [folder, temporary] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let socket = folder.path().join("notify");
    let service_manager = UnixDatagram::bind(&socket).expect("it is free");
    let output = Command::new(std::env::current_exe().expect("it runs"))
        .args(["--exact", "process::members_leave_their_process_as_it_was", "--nocapture"])
        .env(ALONE, "1")
        .env("NOTIFY_SOCKET", &socket)
        .env("TMPDIR", temporary.path())
        .output()
        .expect("it runs");
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success() && errors.is_empty(), "{out}{errors}");
    assert!(out.contains(&format!("{BEGIN}{END}")), "the members have printed: {out}");
    assert_eq!(fs::read_dir(temporary.path()).expect("it is there").count(), 0);
    service_manager.set_nonblocking(true).expect("it is a socket");
    assert!(service_manager.recv(&mut [0; 64]).is_err(), "a member has notified systemd");
    Ok(())
}

#[test]
fn a_member_survives_a_seccomp_filter_that_kills_for_optional_system_calls() -> Outcome {
    let serve = || {
        block_on(async {
            let member = Member::start(Config::temporary()).await?;
            member.client().put("a", "1").await?;
            member.stop().await
        })
    };
    match under_filter(&[RESOURCES, IO_URING].concat(), serve) {
        Ok(served) => served?,
        Err(error) => holdfast_storage::test_aids::skipped(format!("no seccomp filter: {error}")),
    }
    Ok(())
}

/// Each case runs in a process that dies at its first sync. Without io_uring, a sync is a system call.
#[test]
fn only_temporary_data_go_without_syncs_unasked() -> Outcome {
    if let Ok(case) = std::env::var(ALONE) {
        setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).expect("lower");
        return block_on(write_in(&case));
    }
    for (case, syncs) in [
        ("temporary", false),
        ("kept", true),
        ("unsafe, then kept", false),
        ("kept, then unsafe", false),
        ("temporary cluster", false),
        ("cluster of kept", true),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let mut child = Command::new(std::env::current_exe().expect("it runs"));
        child.args(["--exact", "process::only_temporary_data_go_without_syncs_unasked"]);
        child.env(ALONE, case).env("TMPDIR", folder.path());
        let Ok(output) = under_filter(&[SYNCS, IO_URING].concat(), || child.output()) else {
            holdfast_storage::test_aids::skipped("no seccomp filter");
            break;
        };
        let status = output.expect("it runs").status;
        let has_synced = status.signal() == Some(Signal::SYS.as_raw());
        assert_eq!((has_synced, status.success()), (syncs, !syncs), "{case}");
    }
    Ok(())
}

async fn write_in(case: &str) -> Outcome {
    let (temporary, path) = (Config::temporary(), std::env::temp_dir().join("data"));
    let config = match case {
        "temporary" | "temporary cluster" => temporary,
        "unsafe, then kept" => temporary.unsafe_no_fsync().data_dir(path),
        "kept, then unsafe" => temporary.data_dir(path).unsafe_no_fsync(),
        _ => temporary.data_dir(path),
    };
    match case.contains("cluster") {
        true => Cluster::start_with(1, config).await?.client().put("a", "1").await.map(drop),
        false => Member::start(config).await?.client().put("a", "1").await.map(drop),
    }
}

async fn alone() -> Outcome {
    // Lower the limit of open files, so that the test notices if a member raises it.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(900), ..limit }).expect("it is lower");
    // The C library installs a signal handler of its own when the first thread starts.
    std::thread::spawn(|| {}).join().expect("it does not panic");
    let threads = 1 + usize::from(std::thread::current().name() != Some("main"));
    await_threads(threads);
    let before = state();
    print!("{BEGIN}");
    for (driver, end) in [("auto", "stop"), ("pool", "kill"), ("auto", "drop")] {
        with_every_thread(driver, end).await?;
        await_threads(threads);
        // The test's own connections close in tasks.
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(state(), before, "after {end}");
    }
    changes_directory().await?;
    let mut cluster = Cluster::start().await?;
    cluster.client().put("a", "1").await?;
    cluster.restart(0).await?;
    drop(cluster);
    drop(Member::spawn(Config::temporary())?);
    let config = Config::temporary().listen_clients(FREE_PORT).client_tls(Tls::self_signed());
    let config = config.listen_peers(FREE_PORT).peer_tls(Tls::new("missing", "missing"));
    Member::start(config).await.expect_err("the files for peers are missing");
    assert_eq!(state(), before);
    await_threads(threads);
    print!("{END}");
    assert!(!tracing::dispatcher::has_been_set());
    Ok(())
}

/// A member with a relative data directory keeps all its files there when the process changes its
/// directory.
async fn changes_directory() -> Outcome {
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    std::env::set_current_dir(&first).expect("it is there");
    let member = Member::start(Config::new("data")).await?;
    std::env::set_current_dir(&second).expect("it is there");
    // These values fill several files of the log.
    for key in 1..=6 {
        member.client().put([key], vec![key; 1 << 20]).await?;
    }
    member.stop().await?;
    assert_eq!(fs::read_dir(&second).expect("it is there").count(), 0);
    let member = Member::start(Config::new(first.path().join("data"))).await?;
    assert!(member.client().get([6]).await?.is_some());
    member.stop().await?;
    std::env::set_current_dir("/").expect("it is there");
    Ok(())
}

/// Runs a member with all features that have a thread, and ends it during a snapshot.
async fn with_every_thread(driver: &str, end: &str) -> Outcome {
    let folder = tempfile::tempdir().expect("a folder");
    let collector = TcpListener::bind(FREE_PORT).expect("a free port");
    // In one run a file blocks the archive's path, so the archive's thread is still waiting to open it.
    // Only a member with data starts then.
    let archive = folder.path().join("archive");
    if end == "kill" {
        fs::write(&archive, "").expect("it is written");
        Member::start(flags(&[]).data_dir(folder.path().join("data"))).await?.stop().await?;
    }
    let config = flags(&[
        &format!("--disk-driver={driver}"),
        &format!("--archive-url={}", archive.display()),
        &format!("--distributed-tracing-address={}", collector.local_addr().expect("it is bound")),
        "--enable-distributed-tracing",
        "--edge-threads=2",
        "--heartbeat-interval=10",
        "--peer-auto-tls",
        "--bcrypt-cost=4",
    ]);
    let member = Member::start(config.data_dir(folder.path().join("data"))).await?;
    let client = member.client();
    for key in 0..16 {
        client.put([key + 1], vec![key; 1 << 20]).await?;
    }
    // Client-serving threads start at their first connection, and helpers at their first job.
    let mut channels = Vec::new();
    for name in ["a", "b", "c"].map(String::from) {
        let channel = channel(&member.client_urls()[0]).await;
        let user = pb::AuthUserAddRequest { name, password: "word".into(), ..Default::default() };
        pb::AuthClient::new(channel.clone()).user_add(user).await.expect("it is added");
        channels.push(channel);
    }
    let mut maintenance = pb::MaintenanceClient::new(channel(&member.client_urls()[0]).await);
    maintenance.hash(pb::HashRequest {}).await.expect("it is computed");
    let mut snapshot = maintenance.snapshot(pb::SnapshotRequest {}).await.expect("it begins");
    snapshot.get_mut().message().await.expect("the first piece");
    let running = thread_names();
    for name in ["member", "tls", "vault", "reader", "edge2", "spans", "archive", "snapshot"] {
        assert!(running.iter().any(|thread| thread.ends_with(name)), "{name} in {running:?}");
    }
    match end {
        "stop" => {
            // An orderly stop would wait for a client that does not read.
            drop((snapshot, maintenance, channels));
            member.stop().await?;
        }
        "kill" => member.kill().await?,
        _ => drop(member),
    }
    let open = descriptors();
    let folder = folder.path().to_string_lossy();
    assert!(!open.iter().any(|file| file.contains(&*folder)), "{open:?}");
    Ok(())
}

/// The open descriptors, the signals that are caught or ignored, and the limit of open files.
fn state() -> (Vec<String>, Vec<String>, Option<u64>) {
    let status = fs::read_to_string("/proc/self/status").expect("Linux has it");
    let signals =
        status.lines().filter(|line| line.starts_with("SigCgt") || line.starts_with("SigIgn"));
    (descriptors(), signals.map(str::to_owned).collect(), getrlimit(Resource::Nofile).current)
}

fn descriptors() -> Vec<String> {
    let all = fs::read_dir("/proc/self/fd").expect("Linux has it").flatten();
    let files = all.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
    files.map(|file| file.display().to_string()).collect()
}

fn thread_names() -> Vec<String> {
    let all = fs::read_dir("/proc/self/task").expect("Linux has it").flatten();
    let names = all.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
    names.map(|name| name.trim().to_owned()).collect()
}

/// Waits until `count` threads are left. Linux lists joined threads and io_uring's workers a little
/// longer. The timeout is shorter than the periods of the TLS and archive threads.
fn await_threads(count: usize) {
    let start = Instant::now();
    while thread_names().len() != count {
        assert!(start.elapsed() < Duration::from_secs(4), "{:?}", thread_names());
        std::thread::sleep(Duration::from_millis(1));
    }
}
