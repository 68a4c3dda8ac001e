//! Tests of how `holdfast ctl` connects to an endpoint. etcdctl 3.7.1 does the same in each case.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use holdfast_jepsen::harness::mock_s3;

use crate::world::{Cluster, ctl, ctl_with_proxy};

/// Forwards each connection for which `admit` returns true to a member. Returns its own address.
fn relay(member: SocketAddr, admit: fn(&mut TcpStream) -> io::Result<bool>) -> String {
    mock_s3::accept(move |mut client| {
        if admit(&mut client)? {
            let member = TcpStream::connect(member).expect("it listens");
            pipe(&client, &member);
            pipe(&member, &client);
        }
        Ok(())
    })
}

fn pipe(from: &TcpStream, to: &TcpStream) {
    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("it is open"));
    // Either side may close the connection at any time.
    thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write)));
}

#[test]
fn a_timeout_of_zero_does_not_abort_connecting() {
    let cluster = Cluster::start("limits", 1);
    let slow = relay(cluster.members.layout.client_address(0), |_| {
        thread::sleep(Duration::from_millis(50));
        Ok(true)
    });
    let with = |args: &[&str]| ctl(&[&["--endpoints", &slow], args].concat(), b"");
    for limit in ["0", "-1s", "1ms"] {
        let ended = with(&[&format!("--dial-timeout={limit}"), "put", "a", "1"]);
        assert_eq!(ended.text(), "OK\n", "{limit}: {ended:?}");
    }
    assert_eq!(with(&["--command-timeout=0", "lock", "door", "echo", "in"]).text(), "in\n");
    let ended = with(&["--command-timeout=0", "get", "a"]);
    assert_eq!(ended.err, "Error: context deadline exceeded\n");
}

/// Plays an HTTP proxy that knows the host `member.test`, and the user `ann` with `p@ss`.
fn tunnel(client: &mut TcpStream) -> io::Result<bool> {
    let head = mock_s3::head(client)?;
    let is_admitted = head.starts_with("CONNECT member.test:2379 HTTP/1.1\r\n")
        && head.contains("\r\nProxy-Authorization: Basic YW5uOnBAc3M=\r\n");
    write!(client, "HTTP/1.1 {} Done\r\n\r\n", if is_admitted { 200 } else { 407 })?;
    Ok(is_admitted)
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_environment_variable_selects_an_http_proxy() {
    let cluster = Cluster::start("tunnel", 1);
    let proxy = relay(cluster.members.layout.client_address(0), tunnel);
    let [right, wrong] = ["p%40ss", "hunter2"].map(|word| format!("http://ann:{word}@{proxy}"));
    let put = |proxy: &str, endpoint: &str, flag: &str| {
        ctl_with_proxy(&[("HTTPS_PROXY", proxy)], &["--endpoints", endpoint, flag, "put", "a", "1"])
    };
    assert_eq!(put(&right, "member.test:2379", "--debug").text(), "OK\n");
    assert_eq!(put(&wrong, &cluster.members.client_url(0), "--debug").text(), "OK\n", "loopback");
    // The kernel accepts connections for this listener, but nobody reads from them.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let (first, port) =
        (silent.local_addr().expect("it is bound"), cluster.members.layout.ports[0].0);
    let both = format!("{first},0.0.0.0:{port}");
    assert_eq!(put(&wrong, &both, "--debug").text(), "OK\n", "the first endpoint decides");
    let said = format!(
        "member.test:2379: no connection through the proxy {proxy} (HTTPS_PROXY, NO_PROXY): it \
         refuses with status 407\nError: context deadline exceeded\n"
    );
    assert_eq!(put(&wrong, "member.test:2379", "--command-timeout=1s").err, said);
}
