//! Runs the built binary through the harness of `holdfast-jepsen`, and has the helpers that most
//! tests use.
//!
//! Worked example: `Server::start("puts", &[]).await` makes an empty directory, starts a member on
//! free ports, and waits until it answers. Dropping the server ends the process. It also removes
//! the directory, unless the test has failed.

mod cluster;
pub(crate) mod name_server;
mod server;
mod wait;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_jepsen::harness::Folder;
use tonic::{Code, Status};

use crate::proto::etcdserverpb as pb;
use crate::proto::stub::Streaming;
pub(crate) use cluster::Cluster;
pub(crate) use server::Server;
pub(crate) use wait::{blocking_poll, poll, until, until_count, until_page, within};

/// The longest wait for a member, on a machine that is busy with other tests.
const START_MAX: Duration = Duration::from_secs(30);

/// A new folder. It is removed when it is dropped, unless the test has failed.
pub(crate) fn scratch(name: &str) -> Folder {
    let (parent, name) = (env!("CARGO_TARGET_TMPDIR"), format!("holdfast-test-{name}"));
    Folder::in_memory_or_within(parent.as_ref(), &name).expect("the folder can be made")
}

pub(crate) fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_holdfast"))
}

pub(crate) fn holdfast(args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(args);
    command
}

/// Runs a command. Returns its exit code, and its output in both streams.
pub(crate) fn printed(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("the program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs a tool of the binary. Returns whether it succeeded, and its output in both streams.
pub(crate) fn run(tool: &str, args: &[&str]) -> (bool, String) {
    let (code, text) = printed(holdfast(&[tool]).args(args));
    (code == Some(0), text)
}

/// Runs `holdfast util`, which must succeed.
pub(crate) fn util(args: &[&str]) -> String {
    let (succeeded, text) = run("util", args);
    assert!(succeeded, "{args:?}: {text}");
    text
}

/// Runs `holdfast util`, which must fail with `why` in its output. Returns the output.
pub(crate) fn util_fails(args: &[&str], why: &str) -> String {
    let (succeeded, text) = run("util", args);
    assert!(!succeeded && text.contains(why), "{args:?} does not fail with {why:?}: {text}");
    text
}

/// Runs `holdfast ctl` on a member. It must succeed.
pub(crate) fn ctl(server: &Server, args: &[&str]) -> String {
    let url = server.layout.client_url(0);
    let (succeeded, text) = run("ctl", &[&["--endpoints", &url], args].concat());
    assert!(succeeded, "{args:?}: {text}");
    text
}

/// Calls [`ctl`] with the words of each line.
pub(crate) fn ctl_lines(server: &Server, lines: &[&str]) {
    for line in lines {
        ctl(server, &Vec::from_iter(line.split(' ')));
    }
}

pub(crate) fn copy_all(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

pub(crate) fn free_port() -> u16 {
    holdfast_jepsen::harness::free_port().expect("a port is free")
}

/// A value that cannot be compressed. `len` is a multiple of 8.
pub(crate) fn random_bytes(rng: &mut Rng, len: usize) -> bytes::Bytes {
    (0..len / 8).flat_map(|_| rng.next().to_le_bytes()).collect()
}

pub(crate) fn has_all(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "no {part:?} in {said}");
    }
}

/// The response to an HTTP/1.1 GET, with headers and body.
pub(crate) fn http_get(port: u16, path: &str) -> String {
    try_http_get(port, path).expect("it listens and answers")
}

pub(crate) fn try_http_get(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(START_MAX))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

pub(crate) fn revision(server: &Server) -> i64 {
    let answer: serde_json::Value =
        serde_json::from_str(&ctl(server, &["get", "x", "-w", "json"])).expect("is JSON");
    answer["header"]["revision"].as_i64().expect("is a number")
}

pub(crate) fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

/// A linearizable read of one key.
pub(crate) fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// A linearizable read from `from` up to, not including, `to`.
pub(crate) fn range(from: &str, to: &str) -> pb::RangeRequest {
    pb::RangeRequest { range_end: to.to_owned().into(), ..get(from) }
}

pub(crate) fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// A transaction without conditions.
pub(crate) fn txn(requests: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
    pb::TxnRequest { success: success.collect(), ..Default::default() }
}

pub(crate) async fn read(kv: &pb::KvClient, keys: pb::RangeRequest) -> pb::RangeResponse {
    kv.clone().range(keys).await.expect("is read").into_inner()
}

/// Sends a put up to five times, because a request is lost if its leader fails.
pub(crate) async fn put_patiently(kv: &mut pb::KvClient, put: pb::PutRequest) {
    let mut failures = 0;
    while let Err(status) = kv.put(put.clone()).await {
        failures += 1;
        assert!(failures < 5, "{status}");
    }
}

pub(crate) async fn next_message<T: prost::Message + Default>(stream: &mut Streaming<T>) -> T {
    stream.message().await.expect("no error").expect("the stream goes on")
}

pub(crate) fn refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.expect_err("it is refused");
    assert_eq!((status.code(), status.message()), (code, text));
}
