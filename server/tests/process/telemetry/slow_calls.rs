//! Tests of the log lines about slow calls. The limits are a nanosecond, so every call is slow.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::proto::etcdserverpb::request_op::Request;
use crate::rig::{Server, delete, get, put, put_all, range, read, txn};

/// Returns the first log line with this message and this text. The call is repeated until there is
/// one, because a starting member may have reached its limit of such lines per second.
async fn line(server: &Server, message: &str, text: &str, call: impl AsyncFn()) -> Value {
    let message = format!(r#""msg":"{message}""#);
    let start = Instant::now();
    loop {
        call().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        let said = server.said();
        let mut lines = said.lines();
        if let Some(line) = lines.find(|line| line.contains(&message) && line.contains(text)) {
            return serde_json::from_str(line).expect("lines are JSON");
        }
        assert!(start.elapsed().as_secs() < 30, "no {message} with {text}: {said}");
    }
}

/// The keys of a log line, except for those that every line has.
fn keys(line: &Value) -> Vec<&str> {
    let others = ["level", "ts", "caller", "msg", "left_out"];
    let keys = line.as_object().expect("an object").keys().map(String::as_str);
    let mut keys: Vec<&str> = keys.filter(|key| !others.contains(key)).collect();
    keys.sort_unstable();
    keys
}

#[tokio::test]
async fn slow_calls_are_logged_in_etcd_s_words() {
    let flags =
        ["--warning-unary-request-duration=1ns", "--experimental-warning-apply-duration=1ns"];
    let server = Server::start("slow-calls", &flags).await;
    assert!(!server.said().contains("no effect"), "{}", server.said());
    let kv = server.kv().await;
    let write = async || put_all(&mut kv.clone(), [put("of \"put\"\n", "secret")]).await;
    let list = async || drop(read(&kv, range("of ", "of!")).await);

    let stats = line(&server, "request stats", "KV/Put", &write).await;
    let mut wanted = [
        "start time",
        "time spent",
        "remote",
        "response type",
        "request count",
        "request size",
        "response count",
        "response size",
        "request content",
    ];
    wanted.sort_unstable();
    assert_eq!(keys(&stats), wanted);
    assert_eq!(stats["level"], "warn");
    assert_eq!(stats["response type"], "/etcdserverpb.KV/Put");
    assert_eq!(stats["request content"], r#"key:"of \"put\"\n" value_size:6"#);
    assert_eq!([&stats["request count"], &stats["request size"]], [&json!(1), &json!(19)]);
    assert!(stats["remote"].as_str().is_some_and(|remote| remote.starts_with("127.0.0.1:")));
    let stats = line(&server, "request stats", "range_end", &list).await;
    assert_eq!([&stats["request count"], &stats["response count"]], [&json!(0), &json!(1)]);

    let apply = line(&server, "apply request took too long", "put:<", &write).await;
    assert_eq!(keys(&apply), ["expected-duration", "prefix", "request", "response", "took"]);
    assert_eq!(apply["request"], r#"put:<key:"of \"put\"\n">"#);
    let apply = line(&server, "apply request took too long", "range_end", &list).await;
    assert_eq!([&apply["expected-duration"], &apply["prefix"]], ["1ns", "read-only range "]);
    assert_eq!(apply["request"], r#"key:"of " range_end:"of!""#);
    let response = apply["response"].as_str().expect("a text");
    assert!(response.starts_with("range_response_count:1 size:"), "{response}");
    let apply = line(&server, "apply request took too long", "read-only txn ", async || {
        kv.clone().txn(txn([Request::RequestRange(get("of txn"))])).await.expect("is read");
    });
    assert_eq!(apply.await["request"], r#"success:<request_range:<key:"of txn">>"#);
    assert!(!server.said().contains("secret"), "values are not logged");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn every_call_is_logged_at_the_level_debug() {
    let server = Server::start("debug-calls", &["--log-level=debug"]).await;
    let kv = server.kv().await;
    let stats = line(&server, "request stats", "KV/DeleteRange", async || {
        kv.clone().delete_range(delete("a")).await.expect("is done");
    });
    assert_eq!(stats.await["request content"], r#"key:"a""#);
}
