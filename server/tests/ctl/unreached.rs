//! Tests of what `holdfast ctl` prints when it gets no connection.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::thread;

use holdfast_jepsen::harness::free_port;
use tokio::net::TcpSocket;

use crate::world::{Cluster, Ended, ctl_with_proxy, folder};

/// A socket that holds a port but does not listen, and its address.
fn refusing() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket is free");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let address = socket.local_addr().expect("it is bound").to_string();
    (socket, address)
}

fn run(endpoints: &str, words: &str) -> Ended {
    let flags = ["--command-timeout=2s", "--endpoints", endpoints];
    ctl_with_proxy(&[], &flags.into_iter().chain(words.split(' ')).collect::<Vec<_>>())
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn commands_name_why_connecting_failed_and_keep_their_error_and_exit_code() {
    let (_socket, address) = &refusing();
    let cause = &format!("{address}: no connection: connection refused\n");
    thread::scope(|scope| {
        for (words, code) in [
            ("put a 1", 1),
            ("get a --stream", 1),
            ("--user=ann:word get a", 2),
            ("lease keep-alive 1", 1),
            ("lock door", 1),
            ("member remove 1f", 1),
            ("move-leader 1f", 1),
            ("endpoint health", 1),
            ("endpoint status --cluster", 1),
            ("defrag", 1),
            ("snapshot save unused.db", 5),
            ("takeover status", 1),
            ("takeover status --wait=1s", 9),
        ] {
            scope.spawn(move || {
                let ended = run(address, words);
                let rest = ended.err.strip_prefix(cause).unwrap_or_default();
                assert!(rest.contains("context deadline exceeded"), "{words}: {ended:?}");
                assert_eq!((ended.code, ended.text()), (code, ""), "{words}");
            });
        }
    });
}

#[test]
fn each_unreachable_endpoint_gets_its_own_error_line() {
    let (_socket, address) = refusing();
    // The resolver refuses a name with an empty label, and asks no name server.
    let ended = run(&format!("{address},unix://missing.sock,ann:hunter2@a..b:1"), "get a");
    let expected = [
        &format!("{address}: no connection: connection refused"),
        "missing.sock: no connection: no such file or directory",
        "a..b:1: no connection: failed to lookup address",
        "Error: context deadline exceeded",
    ];
    assert_eq!(ended.err.lines().count(), expected.len(), "{ended:?}");
    assert!(ended.err.lines().zip(expected).all(|(is, head)| is.starts_with(head)), "{ended:?}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_watch_names_the_cause_while_it_waits() {
    let (_socket, address) = refusing();
    let mut watch = Command::new("timeout");
    watch.args(["60", env!("CARGO_BIN_EXE_holdfast")]);
    watch.args(["ctl", "watch", "a", "--endpoints", &address]);
    let mut watch = watch.stderr(Stdio::piped()).spawn().expect("the binary runs");
    let line = BufReader::new(watch.stderr.take().expect("it was asked for")).lines().next();
    let pid = rustix::process::Pid::from_child(&watch);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
    watch.wait().expect("it ends");
    let cause = format!("{address}: no connection: connection refused");
    assert_eq!(line.and_then(Result::ok), Some(cause));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn mistakes_with_tls_are_named_unless_another_endpoint_serves() {
    let (mut cluster, files) = (Cluster::start("unreached", 1), folder("unreached-files"));
    let made = rcgen::generate_simple_self_signed(["other".to_owned()]).expect("it is made");
    let [cert, key] = ["cert", "key"].map(|name| files.path().join(name).display().to_string());
    std::fs::write(&cert, made.cert.pem()).expect("it is written");
    std::fs::write(&key, made.signing_key.serialize_pem()).expect("it is written");
    let plain = &cluster.members.layout.client_address(0).to_string();
    let secure = &format!("127.0.0.1:{}", free_port().expect("a port is free"));
    cluster.restart(&[
        format!("--listen-client-urls=http://{plain},https://{secure}"),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={cert}"),
    ]);
    let trusting = "get a --insecure-skip-tls-verify";
    let checking = format!("get a --cacert={cert}");
    thread::scope(|scope| {
        for (scheme, address, words, cause) in [
            ("https", secure, trusting, "certificate"),
            ("https", secure, &checking, "invalid peer certificate"),
            ("https", plain, trusting, "tls"),
            ("http", secure, "get a", "https://"),
        ] {
            scope.spawn(move || {
                let ended = run(&format!("{scheme}://{address}"), words);
                let said = ended.err.to_lowercase();
                assert!(said.starts_with(address) && said.contains(cause), "{cause}: {ended:?}");
                assert_eq!(ended.code, 1);
            });
        }
    });
    let (_socket, address) = refusing();
    let served = run(&format!("{address},{plain}"), "put a 1 --command-timeout=30s");
    assert_eq!((served.text(), served.err.as_str()), ("OK\n", ""));
}
