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
use std::path::{Path, PathBuf};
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

/// The log line of a member that has begun to serve.
pub(crate) const READY: &str = "ready to serve client requests";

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
    (output.status.code(), lossy(&[output.stdout, output.stderr].concat()))
}

/// Runs a tool of the binary. Returns whether it succeeded, and its output in both streams.
pub(crate) fn run(tool: &str, args: &[&str]) -> (bool, String) {
    let (code, text) = printed(holdfast(&[tool]).args(args));
    (code == Some(0), text)
}

/// Runs `holdfast ctl` with these endpoints, as [`run`] does.
pub(crate) fn ctl_at(endpoints: &str, args: &[&str]) -> (bool, String) {
    run("ctl", &[&["--endpoints", endpoints], args].concat())
}

/// The output of a tool that must have succeeded.
#[track_caller]
pub(crate) fn succeeds((has_succeeded, said): (bool, String)) -> String {
    assert!(has_succeeded, "{said}");
    said
}

/// The output of a tool that must have failed with `why` in its output.
#[track_caller]
pub(crate) fn fails((has_succeeded, said): (bool, String), why: &str) -> String {
    assert!(!has_succeeded && said.contains(why), "it does not fail with {why:?}: {said}");
    said
}

/// Runs `holdfast util`, which must succeed.
#[track_caller]
pub(crate) fn util(args: &[&str]) -> String {
    succeeds(run("util", args))
}

/// Runs `holdfast util`, which must fail with `why` in its output. Returns the output.
#[track_caller]
pub(crate) fn util_fails(args: &[&str], why: &str) -> String {
    fails(run("util", args), why)
}

/// Runs `holdfast ctl` on a member. It must succeed.
#[track_caller]
pub(crate) fn ctl(server: &Server, args: &[&str]) -> String {
    succeeds(ctl_at(&server.layout.client_url(0), args))
}

/// Calls [`ctl`] with the words of each line.
#[track_caller]
pub(crate) fn ctl_lines(server: &Server, lines: &[&str]) {
    for line in lines {
        ctl(server, &Vec::from_iter(line.split(' ')));
    }
}

/// Like [`ctl`], with the output in JSON.
pub(crate) fn ctl_json(server: &Server, args: &[&str]) -> serde_json::Value {
    parsed(&ctl(server, &[args, &["-w", "json"]].concat()))
}

pub(crate) fn parsed(json: &str) -> serde_json::Value {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"))
}

pub(crate) fn strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

pub(crate) fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

pub(crate) fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The offset of the first occurrence of `part`.
pub(crate) fn offset_of(bytes: &[u8], part: impl AsRef<[u8]>) -> Option<usize> {
    bytes.windows(part.as_ref().len()).position(|window| window == part.as_ref())
}

/// The paths in a folder, in the order of their names.
pub(crate) fn listing(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("the folder is there");
    let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("is listed").path()));
    paths.sort();
    paths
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
    ctl_json(server, &["get", "x"])["header"]["revision"].as_i64().expect("is a number")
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

/// A deletion from `from` up to, not including, `to`.
pub(crate) fn delete_range(from: &str, to: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { range_end: to.to_owned().into(), ..delete(from) }
}

/// A transaction without conditions.
pub(crate) fn txn(requests: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
    pb::TxnRequest { success: success.collect(), ..Default::default() }
}

pub(crate) async fn read(kv: &pb::KvClient, keys: pb::RangeRequest) -> pb::RangeResponse {
    kv.clone().range(keys).await.expect("is read").into_inner()
}

/// Sends the puts one after the other. Each must succeed.
pub(crate) async fn put_all(kv: &mut pb::KvClient, puts: impl IntoIterator<Item = pb::PutRequest>) {
    for put in puts {
        kv.put(put).await.expect("is put");
    }
}

/// Compacts, and waits until the old revisions are removed.
pub(crate) async fn compact_to(kv: &mut pb::KvClient, revision: i64) {
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.expect("is compacted");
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
