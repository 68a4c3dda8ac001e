//! Runs the built binary through the harness of `holdfast-jepsen`, and has the helpers that most
//! tests use.
//!
//! Worked example: `Server::start("puts", &[]).await` makes an empty directory, starts a member on
//! free ports, and waits until it answers. Dropping the server ends the process. It also removes
//! the directory, unless the test has failed.

mod cluster;
pub(crate) mod name_server;
mod server;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use holdfast_jepsen::harness::Folder;
use tonic::{Code, Status};

use crate::proto::etcdserverpb as pb;
pub(crate) use cluster::Cluster;
pub(crate) use server::Server;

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

/// Runs a command. Returns whether it succeeded, and its output in both streams.
pub(crate) fn run(tool: &str, args: &[&str]) -> (bool, String) {
    let output = Command::new(binary()).arg(tool).args(args).output().expect("the binary runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs `holdfast util`, which must succeed.
pub(crate) fn util(args: &[&str]) -> String {
    let (succeeded, text) = run("util", args);
    assert!(succeeded, "{args:?}: {text}");
    text
}

/// Runs `holdfast ctl` on a member. It must succeed.
pub(crate) fn ctl(server: &Server, args: &[&str]) -> String {
    let url = server.layout.client_url(0);
    let (succeeded, text) = run("ctl", &[&["--endpoints", &url], args].concat());
    assert!(succeeded, "{args:?}: {text}");
    text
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

pub(crate) fn refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.expect_err("it is refused");
    assert_eq!((status.code(), status.message()), (code, text));
}
