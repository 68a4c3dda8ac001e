//! Tests of `--enable-pprof`: profiles of a busy member, requested as `go tool pprof` does it.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::proto::etcdserverpb::request_op::Request;
use crate::rig::{Server, has_all, http_get, lossy, offset_of, put, txn};

/// The whole response. Its body need not be text.
async fn ask(port: u16, path: &str) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("it answers and closes");
    answer
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_profile_names_what_a_member_is_busy_with() {
    let server = Server::start("profile", &["--enable-pprof"]).await;
    let port = server.port();
    let kv = server.kv().await;
    // A profile samples CPU time, so large transactions keep the driver busy.
    let txn = txn((0..128).map(|key: u32| Request::RequestPut(put(&key.to_string(), "1"))));
    let writers = (0..16).map(|_| {
        let (mut kv, txn) = (kv.clone(), txn.clone());
        tokio::spawn(async move {
            loop {
                // A call that times out must not end the load.
                let _ = kv.txn(txn.clone()).await;
            }
        })
    });
    let writers: Vec<_> = writers.collect();
    let path = "/debug/pprof/profile?seconds=1";
    // Retry, because on a busy machine the member may get no CPU time for a whole second.
    for left in (0..20).rev() {
        let (one, other) = tokio::join!(ask(port, path), ask(port, path));
        let is_first = one.starts_with(b"HTTP/1.1 200");
        let (profile, second) = if is_first { (one, other) } else { (other, one) };
        has_all(&lossy(&second), &["another profile is being made"]);
        for part in ["HTTP/1.1 200", "application/octet-stream", "nanoseconds"] {
            assert!(offset_of(&profile, part).is_some(), "{part}: {}", lossy(&profile));
        }
        if offset_of(&profile, "holdfast_member::driver").is_some() {
            break;
        }
        assert!(left > 0, "{}", String::from_utf8_lossy(&profile));
    }
    writers.iter().for_each(tokio::task::JoinHandle::abort);
    assert!(!server.said().contains("panicked"), "{}", server.said());
}

#[tokio::test]
async fn profiles_are_served_only_if_they_are_enabled() {
    let server = Server::start("profile-pages", &["--enable-pprof"]).await;
    let port = server.port();
    for (path, status, text) in [
        ("", 200, "href=\"profile?seconds=10\""),
        ("/", 200, "goroutine: the process has no goroutines"),
        ("/cmdline", 200, "--enable-pprof"),
        ("/symbol", 200, "num_symbols: 1"),
        ("/heap", 501, "There is no profile \"heap\""),
        ("/profile?seconds=0", 400, "is not a number from 1 to 600"),
        ("/nope", 404, "Unknown profile"),
    ] {
        let answer = http_get(port, &format!("/debug/pprof{path}"));
        let head = format!("HTTP/1.1 {status}");
        assert!(answer.starts_with(&head) && answer.contains(text), "{path}: {answer}");
    }
    let usual = Server::start("profile-none", &[]).await;
    assert!(usual.page("/debug/pprof/").starts_with("HTTP/1.1 404"));
}
