//! Tests of `holdfast ctl` when one of its endpoints is lost, silent or stopped.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::mock_s3;
use holdfast_net::call::Method;

use crate::deaf::Deaf;
use crate::world::{Cluster, Running, ctl};

/// Waits until a lock's lease has outlived twice its TTL. A shorter time would prove nothing, because a
/// new leader resets every lease to its full TTL.
fn is_renewed_elsewhere(cluster: &Cluster, key: &str, ttl: Duration) {
    let lease = key.rsplit('/').next().expect("a key ends with its lease").to_owned();
    let begun = Instant::now();
    while begun.elapsed() < ttl * 2 {
        let told = cluster.ctl(&["lease", "timetolive", &lease, "-w", "fields"], "");
        let ttl = told.text().lines().find_map(|line| line.strip_prefix("\"TTL\" : "));
        let ttl: i64 = ttl.and_then(|ttl| ttl.parse().ok()).unwrap_or_else(|| panic!("{told:?}"));
        assert!(ttl > 0, "the lease of {key} has expired: {told:?}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_watch_goes_on_with_another_member() {
    let mut cluster = Cluster::start("watch", 3);
    let mut watch = cluster.start_ctl(0, &["watch", "a", "--rev", "1"]);
    cluster.ctl(&["put", "a", "1"], "");
    assert_eq!(watch.lines(3), ["PUT", "a", "1"]);
    cluster.kill(0);
    cluster.wait_for_leader();
    assert_eq!(cluster.ctl(&["put", "a", "2"], "").text(), "OK\n");
    assert_eq!(watch.lines(3), ["PUT", "a", "2"]);
    assert_eq!(cluster.ctl(&["del", "a"], "").text(), "1\n");
    assert_eq!(watch.lines(3), ["DELETE", "a", ""]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_lock_survives_the_loss_of_the_member_that_its_holder_uses() {
    let mut cluster = Cluster::start("lock", 3);
    let done = cluster.members.layout.dir.join("done");
    let script = "echo held $ETCD_LOCK_KEY; \
                  while [ ! -e $0 ] && kill -0 $PPID; do sleep 0.05; done; echo done";
    let done_path = done.to_str().expect("a path of this test");
    let guarded = ["lock", "--ttl=5", "door", "--", "sh", "-c", script, done_path];
    let mut holder = cluster.start_ctl(0, &guarded);
    let held = holder.line();
    let key = held.strip_prefix("held ").expect("the first line");
    let mut rival = cluster.start_ctl(0, &["lock", "door", "cat", done_path]);
    cluster.kill(0);
    is_renewed_elsewhere(&cluster, key, Duration::from_secs(5));
    // The second command shows this file, so it must not run before the first one has ended.
    std::fs::write(&done, "mine\n").expect("the folder of this test");
    assert_eq!(holder.line(), "done");
    assert_eq!(holder.end().code, 0);
    assert_eq!(rival.line(), "mine");
    let ended = rival.end();
    assert_eq!((ended.code, ended.err.as_str()), (0, ""));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_election_goes_on_with_other_members() {
    let mut cluster = Cluster::start("elect", 3);
    let mut observer = cluster.start_ctl(0, &["elect", "-l", "post"]);
    let mut first = cluster.start_ctl(0, &["elect", "post", "one"]);
    let key = first.line();
    assert!(key.starts_with("post/") && first.line() == "one", "{key}");
    assert_eq!(observer.lines(2), [key, "one".to_owned()]);
    let mut second = cluster.start_ctl(0, &["elect", "post", "two"]);
    cluster.kill(0);
    first.terminate();
    let resigned = first.end();
    assert_eq!((resigned.code, resigned.err.as_str()), (0, ""));
    let key = second.line();
    assert_eq!(second.line(), "two");
    assert_eq!(observer.lines(2), [key, "two".to_owned()], "who led before is not told twice");
    observer.terminate();
    assert_eq!(observer.end().code, 0);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_lease_is_kept_alive_when_its_member_stops_answering() {
    let cluster = Cluster::start("lease", 3);
    let granted = cluster.ctl(&["lease", "grant", "6"], "");
    let id = granted.text().split(' ').nth(1).expect("lease ID granted").to_owned();
    let mut keeper: Running = cluster.start_ctl(0, &["lease", "keep-alive", &id]);
    let line = format!("lease {id} keepalived with TTL(6)");
    assert_eq!(keeper.line(), line);
    // The stopped member's connection stays open, and its port accepts new ones.
    cluster.members.process(0).expect("it runs").pause();
    assert_eq!(keeper.lines(4), vec![line; 4]);
    cluster.ctl(&["lease", "revoke", &id], "");
    let ended = keeper.end();
    let last = format!("lease {id} expired or revoked.\n");
    assert!(ended.code == 0 && ended.text().ends_with(&last), "{ended:?}");
}

#[test]
fn a_signal_ends_lock_and_elect_while_their_first_transaction_hangs() {
    for args in [&["lock", "door"][..], &["elect", "post", "one"]] {
        let server = Deaf::start();
        let waiting = Running::start(&[&["--endpoints", &server.url], args].concat());
        let call = server.calls.recv_timeout(Duration::from_secs(60));
        assert_eq!(call, Ok(Method::Txn), "{args:?}");
        waiting.terminate();
        let ended = waiting.end();
        assert_eq!((ended.code, ended.err.as_str()), (1, "Error: context canceled\n"), "{args:?}");
    }
}

/// A client without a token is identified by its certificate, so its retry can succeed. A token
/// from the command line stays outdated, so a retry with it cannot.
#[test]
fn a_call_is_repeated_if_users_have_changed_meanwhile() {
    let server = Deaf::start();
    let put = ["--endpoints", &server.url, "put", "a", "1"];
    assert_eq!(ctl(&put, b"").text(), "OK\n");
    let ended = ctl(&[&put[..], &["--auth-jwt-token=t"]].concat(), b"");
    assert_eq!(ended.err, "Error: etcdserver: revision of auth store is old\n");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_endpoint_that_never_answers_holds_up_nothing() {
    let cluster = Cluster::start("silent", 1);
    // The kernel accepts connections for this listener, but nobody reads from them.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let silent = silent.local_addr().expect("it is bound").to_string();
    let endpoints = format!("{silent},{}", cluster.members.client_url(0));
    let with = |args: &[&str]| ctl(&[&["--endpoints", &endpoints], args].concat(), b"");
    assert_eq!(with(&["put", "a", "1"]).text(), "OK\n");
    assert_eq!(with(&["get", "a", "--stream"]).text(), "a\n1\n");
    assert_eq!(with(&["lock", "door", "echo", "held"]).text(), "held\n");
    assert_eq!(with(&["member", "list", "-w", "json"]).code, 0);
    assert_eq!(with(&["watch", "b", "a"]).code, 5, "it is refused by the other one");
    let alone = ctl(&["--endpoints", &silent, "--command-timeout=300ms", "get", "a"], b"");
    let cause = format!("{silent}: no connection: the endpoint does not answer");
    let said = format!("{cause}\nError: context deadline exceeded\n");
    assert_eq!((alone.code, alone.err), (1, said));
}

/// A server that speaks HTTP/2 until a request is complete, and then closes the connection. Counts
/// the requests.
fn hangs_up() -> (String, Arc<AtomicUsize>) {
    let requests = Arc::new(AtomicUsize::new(0));
    let count = requests.clone();
    (mock_s3::accept(move |stream| read_request(stream, &count)), requests)
}

fn read_request(mut stream: TcpStream, count: &AtomicUsize) -> std::io::Result<()> {
    const PREFACE_BYTES: usize = 24;
    const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    stream.read_exact(&mut [0; PREFACE_BYTES])?;
    stream.write_all(&EMPTY_SETTINGS)?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head)?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        stream.read_exact(&mut vec![0; length as usize])?;
        let (is_data, is_last) = (head[3] == 0, head[4] & 1 == 1);
        if is_data && is_last {
            // Counted before the client can see the end of the connection.
            count.fetch_add(1, Ordering::SeqCst);
            return Ok(());
        }
    }
}

#[test]
fn a_write_whose_fate_is_unknown_is_not_repeated() {
    let cluster = Cluster::start("fate", 1);
    let (address, requests) = hangs_up();
    let endpoints = format!("{address},{}", cluster.members.client_url(0));
    let with = |args: &[&str]| ctl(&[&["--endpoints", &endpoints], args].concat(), b"");
    for write in [&["put", "a", "1"][..], &["del", "a"], &["compaction", "1"]] {
        requests.store(0, Ordering::SeqCst);
        let ended = with(write);
        let text = "Error: rpc error: code = Unavailable desc = error reading from server: ";
        assert!(ended.code == 1 && ended.err.starts_with(text), "{write:?}: {ended:?}");
        assert_eq!(requests.load(Ordering::SeqCst), 1, "{write:?}");
    }
    assert_eq!(cluster.ctl(&["get", "a"], "").text(), "", "nobody has written it");
    for read in [&["get", "a"][..], &["lease", "list"], &["member", "list"]] {
        requests.store(0, Ordering::SeqCst);
        let ended = with(read);
        assert_eq!((ended.code, requests.load(Ordering::SeqCst)), (0, 1), "{read:?}: {ended:?}");
    }
}
