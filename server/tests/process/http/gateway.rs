//! Tests of the JSON gateway and of a member's other HTTP services, with the requests of curl,
//! Patroni and browsers.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use holdfast_net::gateway::Route;
use serde_json::{Value, json};

use crate::http::web::{self, post, post_with, send};
use crate::rig::{Server, free_port, get, http_get, put, until_page};

const PATIENCE: Duration = Duration::from_secs(20);

/// Sends a request that must succeed. Returns the JSON of the answer.
#[track_caller]
pub(super) fn ask(port: u16, path: &str, body: &Value) -> Value {
    post(port, path, &body.to_string()).success()
}

/// Adds a user with the password `pw`, and a new role for it.
pub(super) fn add_user(port: u16, user: &str, role: &str) {
    ask(port, "/v3/auth/user/add", &json!({"name": user, "password": "pw"}));
    ask(port, "/v3/auth/role/add", &json!({"name": role}));
    ask(port, "/v3/auth/user/grant", &json!({"user": user, "role": role}));
}

/// Logs in with the password `pw`, and returns the token.
pub(super) fn log_in(port: u16, user: &str) -> String {
    let login = ask(port, "/v3/auth/authenticate", &json!({"name": user, "password": "pw"}));
    login["token"].as_str().expect("a token is text").to_owned()
}

fn refused(port: u16, path: &str, body: &str) -> (u16, Value) {
    let response = post(port, path, body);
    (response.status, response.json())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn every_route_leads_to_a_call() {
    let server = Server::start("routes", &[]).await;
    let port = server.port();
    // Calls on these paths wait for events.
    let waiting = ["/v3/watch", "/v3/election/observe"];
    let paths: Vec<String> = Route::paths().collect();
    assert_eq!(paths.len(), 51);
    for path in paths.iter().filter(|path| !waiting.contains(&path.as_str())) {
        // Without a name, the lock would use the same keys as the elections.
        let body = if path == "/v3/lock/lock" { r#"{"name":"bG9jaw=="}"# } else { "" };
        let response = post(port, path, body);
        assert!([200, 400, 404, 500].contains(&response.status), "{path}: {}", response.head);
        assert_eq!(response.field("content-type"), Some("application/json"), "{path}");
        if response.field("transfer-encoding") != Some("chunked") {
            assert_ne!(response.json()["message"], "Not Found", "{path}");
        }
        let get = send(port, format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes());
        assert_eq!(get.status, 501, "{path}");
        assert_eq!(get.json(), json!({"code": 12, "message": "Method Not Allowed"}));
    }
    for path in ["/v3/kv/range/", "/v3/nope", "/v3/", "/v3/kv/rangestream"] {
        assert_eq!(refused(port, path, "{}"), (404, json!({"code": 5, "message": "Not Found"})));
    }
    assert_eq!(post(port, "/v3alpha/kv/range", "{}").text(), "404 page not found\n");
    ask(port, "/v3/kv/%72ange", &json!({"key": "YQ"}));
    let doubled = post(port, "/v3//kv/range", "{}");
    assert_eq!((doubled.status, doubled.field("location")), (307, Some("/v3/kv/range")));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn answers_and_errors_have_etcds_form() {
    let server = Server::start("json", &[]).await;
    let port = server.port();
    let response = post(port, "/v3beta/kv/put", r#"{"key":"Zm9v","value":"YmFy"} and more"#);
    assert_eq!(response.status, 200);
    assert_eq!(response.field("grpc-metadata-content-type"), Some("application/grpc"));
    let answer = response.json();
    assert_eq!(answer["header"]["revision"], "2");
    assert!(answer["header"]["member_id"].as_str().is_some_and(|id| id.parse::<u64>().is_ok()));
    let answer =
        ask(port, "/v3/kv/range", &json!({"key": "Zm9v", "limit": "5", "keysOnly": false}));
    let pair = json!({"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"});
    assert_eq!((&answer["kvs"], &answer["count"]), (&json!([pair]), &json!("1")));
    let txn = json!({
        "compare": [{"target": "VERSION", "result": "GREATER", "key": "Zm9v", "version": 0}],
        "success": [{"requestPut": {"key": "Zm9v", "value": ""}}, {"request_delete_range": {"key": "eA=="}}],
    });
    let answer = ask(port, "/v3/kv/txn", &txn);
    assert_eq!(answer["succeeded"], true);
    let responses = json!([
        {"response_put": {"header": {"revision": "3"}}},
        {"response_delete_range": {"header": {"revision": "3"}}},
    ]);
    assert_eq!(answer["responses"], responses);
    assert_eq!(ask(port, "/v3/maintenance/defragment", &json!({})), json!({}));
    let not_bytes = "proto: (line 1:8): invalid value for bytes field key: 5";
    for (path, body, status, code, message) in [
        ("kv/range", "", 400, 3, "etcdserver: key is not provided"),
        ("kv/range", r#"{"key":"#, 400, 3, "unexpected EOF"),
        ("kv/range", r#"{"key":5}"#, 400, 3, not_bytes),
        ("lease/revoke", r#"{"ID":5}"#, 404, 5, "etcdserver: requested lease not found"),
        ("election/leader", r#"{"name":"YQ"}"#, 500, 2, "election: no leader"),
        ("auth/authenticate", "{}", 400, 9, "etcdserver: authentication is not enabled"),
    ] {
        let error = json!({"code": code, "message": message});
        assert_eq!(refused(port, &format!("/v3/{path}"), body), (status, error), "{path} {body}");
    }
    ask(port, "/v3/lock/lock", &json!({"name": "YQ=="}));
    let late = post_with(port, "/v3/lock/lock", "grpc-timeout: 50m\r\n", r#"{"name":"YQ=="}"#);
    let expected = json!({"code": 4, "message": "context deadline exceeded"});
    assert_eq!((late.status, late.json()), (504, expected));
}

/// Patroni first reads the version, splits it at the dots, and gives up if a part is not a number.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_new_cluster_has_its_version_when_it_serves() {
    let mut server = Server::prepare("version", &[]);
    let port = server.port();
    server.launch();
    let start = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(start.elapsed() < PATIENCE, "it does not listen: {}", server.said());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let answer = http_get(port, "/version");
    let versions = r#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
    assert!(answer.ends_with(versions), "{answer}");
}

/// A key with a lease that is renewed as Patroni does it.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn leases_are_granted_and_renewed() {
    let server = Server::start("patroni", &[]).await;
    let port = server.port();
    let lease = ask(port, "/v3/lease/grant", &json!({"TTL": 30}))["ID"].clone();
    assert!(lease.is_string());
    let key = json!({"key": "L3NlcnZpY2UvbGVhZGVy", "value": "bm9kZTE=", "lease": lease});
    let create = json!({
        "compare": [{"target": "CREATE", "create_revision": "0", "key": key["key"]}],
        "success": [{"request_put": key}],
    });
    assert_eq!(ask(port, "/v3/kv/txn", &create)["succeeded"], true);
    assert!(ask(port, "/v3/kv/txn", &create).get("succeeded").is_none(), "it is taken");
    let mut renewed = post(port, "/v3/lease/keepalive", &json!({"ID": lease}).to_string());
    let line = renewed.line().expect("it is answered");
    assert_eq!((&line["result"]["TTL"], &line["result"]["ID"]), (&json!("30"), &lease));
    assert_eq!(renewed.line(), None, "the call ends with its requests");
    let two = format!("{{\"ID\":{lease}}}{{\"ID\":\"77\"}}");
    let mut renewed = post(port, "/v3/lease/keepalive", &two);
    assert_eq!(renewed.line().expect("one")["result"]["TTL"], "30");
    assert_eq!(renewed.line().expect("two")["result"].get("TTL"), None, "there is no such lease");
    ask(port, "/v3/lease/revoke", &json!({"ID": lease}));
    assert_eq!(ask(port, "/v3/kv/range", &json!({"key": key["key"]})).get("kvs"), None);
}

fn watch(port: u16, key: &str) -> web::Response {
    let mut watch = post(port, "/v3/watch", &json!({"create_request": {"key": key}}).to_string());
    assert_eq!((watch.status, watch.field("transfer-encoding")), (200, Some("chunked")));
    assert_eq!(watch.line().expect("it is created")["result"]["created"], true);
    watch
}

/// Large requests may use a quarter of `--answer-memory-bytes`. Each watch request here needs half
/// of that quarter, but only until the watch is created.
#[tokio::test]
async fn an_open_watch_holds_no_memory_for_its_request() {
    let server = Server::start("room", &["--answer-memory-bytes=4194304"]).await;
    let key = "QUFB".repeat(100_000);
    let _watches = [(); 4].map(|()| watch(server.port(), &key));
}

pub(super) async fn until_watches(port: u16, count: usize) {
    let wanted = format!("\netcd_debugging_mvcc_watch_stream_total {count}\n");
    until_page(port, "/metrics", &wanted).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_watch_goes_on_until_its_client_disconnects() {
    let mut server = Server::start("watch", &[]).await;
    let port = server.port();
    let mut kv = server.kv().await;
    let mut first = watch(port, "YQ==");
    let second = watch(port, "YQ==");
    for value in ["1", "2"] {
        kv.put(put("a", value)).await.expect("is put");
        let line = first.line().expect("it goes on");
        let events = line["result"]["events"].as_array().expect("there are events");
        assert_eq!(events[0]["kv"]["key"], "YQ==");
        assert_eq!(events[0].get("type"), None, "a put is the default");
    }
    until_watches(port, 2).await;
    drop(second);
    until_watches(port, 1).await;
    first.stream().shutdown(Shutdown::Write).expect("it is open");
    until_watches(port, 0).await;
    let mut last = watch(port, "YQ==");
    server.stop().await;
    let line = last.line().expect("the end is told");
    assert_eq!(line["error"]["code"], 14, "{line}");
}

/// The request's body stays open as long as the client has more to ask.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn requests_may_follow_each_other_on_one_stream() {
    let server = Server::start("chunks", &[]).await;
    let port = server.port();
    let head = "POST /v3/watch HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    let create = |id: u8| json!({"create_request": {"key": "YQ", "watch_id": id}}).to_string();
    let first = create(1);
    let (before, after) = first.split_at(20);
    let mut watch = send(port, format!("{head}{}{}", chunk(before), chunk(after)).as_bytes());
    assert_eq!(watch.line().expect("one")["result"]["watch_id"], "1");
    watch.stream().write_all(chunk(&create(2)).as_bytes()).expect("it reads on");
    assert_eq!(watch.line().expect("two")["result"]["watch_id"], "2");
    let cancel = json!({"cancel_request": {"watch_id": 1}}).to_string();
    watch.stream().write_all(chunk(&cancel).as_bytes()).expect("it reads on");
    assert_eq!(watch.line().expect("three")["result"]["canceled"], true);
    watch.stream().write_all(chunk("{\"create_request\":7}").as_bytes()).expect("it reads on");
    let line = watch.line().expect("the error is told");
    assert_eq!(line["error"]["code"], 3, "{line}");
    assert_eq!(watch.line(), None);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_snapshot_comes_in_pieces() {
    let server = Server::start("pieces", &[]).await;
    let mut snapshot = post(server.port(), "/v3/maintenance/snapshot", "");
    let last = std::iter::from_fn(|| snapshot.line()).last().expect("it has lines");
    // The 32 bytes of a SHA-256 hash are 44 characters in base64.
    assert_eq!(last["result"]["blob"].as_str().map(str::len), Some(44), "{last}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_gateway_checks_permissions_as_grpc_does() {
    let server = Server::start("rights", &[]).await;
    let port = server.port();
    let ask = |path: &str, body: Value| ask(port, path, &body);
    add_user(port, "root", "root");
    add_user(port, "ann", "reader");
    let permission = json!({"permType": "READ", "key": "YQ=="});
    ask("/v3/auth/role/grant", json!({"name": "reader", "perm": permission}));
    ask("/v3/auth/enable", json!({}));
    let token = log_in(port, "ann");
    let with = |token: &str, path: &str, key: &str| {
        let fields = format!("authorization: {token}\r\n");
        let response = post_with(port, path, &fields, &json!({"key": key}).to_string());
        (response.status, response.json()["message"].clone())
    };
    assert_eq!(with(&token, "/v3/kv/range", "YQ=="), (200, Value::Null));
    assert_eq!(with(&format!("Bearer {token}"), "/v3/kv/range", "YQ=="), (200, Value::Null));
    let denied = json!("etcdserver: permission denied");
    assert_eq!(with(&token, "/v3/kv/range", "Yg=="), (403, denied.clone()));
    assert_eq!(with(&token, "/v3/kv/put", "YQ=="), (403, denied));
    let invalid = json!("etcdserver: invalid auth token");
    assert_eq!(with("nonsense", "/v3/kv/range", "YQ=="), (401, invalid));
    let empty = json!({"code": 3, "message": "etcdserver: user name is empty"});
    assert_eq!(refused(port, "/v3/kv/range", r#"{"key":"YQ=="}"#), (400, empty));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn oversized_and_malformed_requests_are_refused_without_harm() {
    let server = Server::start("odd", &[]).await;
    let port = server.port();
    let value =
        |bytes: usize| format!("{{\"key\":\"YQ\",\"value\":\"{}\"}}", "QUFB".repeat(bytes / 3));
    assert_eq!(post(port, "/v3/kv/put", &value(1_500_000)).status, 200);
    let (status, error) = refused(port, "/v3/kv/put", &value(1_700_000));
    assert_eq!((status, &error["message"]), (400, &json!("etcdserver: request is too large")));
    let (status, error) = refused(port, "/v3/kv/put", &value(2_400_000));
    assert_eq!(status, 429);
    let text = error["message"].as_str().expect("it is text").to_owned();
    assert!(text.starts_with("grpc: received message larger than max ("), "{text}");
    let (status, error) = refused(port, "/v3/kv/put", &value(9_000_000));
    assert_eq!(status, 429, "{error}");
    for body in ["{\"success\":[{\"request_txn\":".repeat(100_000), "[".repeat(1_000_000)] {
        assert_eq!(refused(port, "/v3/kv/txn", &body).0, 400);
    }
    let mut half = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    half.write_all(b"POST /v3/kv/put HTTP/1.1\r\nhost: x\r\ncontent-length: 99\r\n\r\n{")
        .expect("it reads");
    assert_eq!(server.read(get("a")).await.kvs[0].value.len(), 1_500_000, "others are served");
    assert_eq!(ask(port, "/v3/kv/range", &json!({"key": "YQ"}))["count"], "1");
    half.shutdown(Shutdown::Both).expect("it is open");
    assert!(!server.said().contains("panicked"), "{}", server.said());
}

/// The results are those of etcd 3.7.1. A log entry holds at most 64 levels of nesting.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn transactions_are_nested_as_deep_as_over_grpc() {
    let server = Server::start("deep", &[]).await;
    let nested = |levels: usize| {
        let (open, close) = (r#"{"success":[{"request_txn":"#, "}]}");
        let body = format!("{}{{}}{}", open.repeat(levels), close.repeat(levels));
        let response = post(server.port(), "/v3/kv/txn", &body);
        (response.status, response.text())
    };
    let (status, answer) = nested(63);
    assert_eq!((status, answer.matches("response_txn").count()), (200, 63));
    let refusal = r#"{"code":3,"message":"etcdserver: too many operations in txn request"}"#;
    for levels in [129, 161, 3000] {
        assert_eq!(nested(levels), (400, refusal.to_owned()), "{levels}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn hosts_and_origins_can_be_limited() {
    let flags = ["--host-whitelist=127.0.0.1,db", "--cors=http://page:80"];
    let server = Server::start("access", &flags).await;
    let port = server.port();
    let get = |path: &str, host: &str, origin: &str| {
        let head = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\norigin: {origin}\r\n\r\n");
        let response = send(port, head.as_bytes());
        let allowed = response.field("access-control-allow-origin").map(str::to_owned);
        (response.status, allowed)
    };
    assert_eq!(get("/version", "db:2379", "http://page:80"), (200, Some("http://page:80".into())));
    assert_eq!(get("/version", "127.0.0.1", "http://other:80"), (403, None));
    for path in ["/version", "/health", "/metrics", "/v3/kv/range"] {
        assert_eq!(get(path, "evil:2379", "http://page:80"), (421, None), "{path}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn http_may_have_ports_of_its_own_and_no_gateway() {
    let mut server = Server::prepare("split", &[]);
    let (client, http) = (server.port(), free_port());
    server.layout.flags = vec![format!("--listen-client-http-urls=http://127.0.0.1:{http}")];
    server.restart().await;
    server.says(&format!("127.0.0.1:{http}")).await;
    assert_eq!(ask(http, "/v3/kv/range", &json!({"key": "YQ"})).get("count"), None);
    assert!(http_get(http, "/health").contains(r#"{"health":"true","reason":""}"#));
    assert_eq!(http_get(client, "/health"), "", "gRPC alone is served here");
    server.layout.flags = vec!["--enable-grpc-gateway=false".into()];
    server.restart().await;
    assert_eq!(post(client, "/v3/kv/range", "{}").text(), "404 page not found\n");
    let variables = http_get(client, "/debug/vars");
    let (_, body) = variables.split_once("\r\n\r\n").expect("there is a body");
    let variables: Value = serde_json::from_str(body).expect("it is JSON");
    assert!(variables["cmdline"][0].as_str().is_some_and(|name| name.ends_with("holdfast")));
    assert!(variables["file_descriptor_limit"].as_u64() > Some(0));
}
