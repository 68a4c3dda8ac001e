//! Tests the JSON gateway with the requests of APISIX, whose Lua client, lua-resty-etcd, reads all
//! routes and then watches for changes.
//!
//! The requests have the client's form: many on one connection, slashes written as `\/`, the token
//! in `Authorization`, and a request without a body and without a length. The client decodes each
//! chunk of a watch separately, so each chunk must be one whole JSON object.

use std::io::Write;
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::http::gateway::{add_user, ask};
use crate::http::web::{Response, read};
use crate::rig::{Server, http_get};

/// `/apisix/`, and the end of its key range.
const FOLDER: [&str; 2] = ["L2FwaXNpeC8=", "L2FwaXNpeDA="];
/// `/apisix/routes/1`, `/apisix/routes/2`
const ROUTES: [&str; 2] = ["L2FwaXNpeC9yb3V0ZXMvMQ==", "L2FwaXNpeC9yb3V0ZXMvMg=="];
/// `{"uri":"/a"}`
const VALUE: &str = "eyJ1cmkiOiIvYSJ9";

struct Worker {
    port: u16,
    stream: TcpStream,
    token: Option<String>,
}

impl Worker {
    fn connect(port: u16) -> Worker {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        Worker { port, stream, token: None }
    }

    /// Sends a request on the connection, and reads the head of the response.
    fn request(&mut self, path: &str, body: &Value) -> Response {
        let mut request = format!("POST {path} HTTP/1.1\r\nHost: 127.0.0.1:{}\r\n", self.port);
        request += "User-Agent: lua-resty-http/0.17.2 (Lua) ngx_lua/10026\r\n";
        request.extend(self.token.iter().map(|token| format!("Authorization: {token}\r\n")));
        if !body.is_null() {
            let body = body.to_string().replace('/', "\\/");
            request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        } else {
            request += "\r\n";
        }
        self.stream.write_all(request.as_bytes()).expect("it reads on");
        read(self.stream.try_clone().expect("a second handle"))
    }

    #[track_caller]
    fn ask(&mut self, path: &str, body: &Value) -> Value {
        self.request(path, body).success()
    }

    /// Logs in with the password `pw`.
    fn log_in(&mut self, name: &str) {
        let login = self.ask("/v3/auth/authenticate", &json!({"name": name, "password": "pw"}));
        self.token = Some(login["token"].as_str().expect("a token is text").to_owned());
    }

    /// Watches the folder on a connection of its own.
    fn watch(&self, from: u64) -> Response {
        let mut worker = Worker { token: self.token.clone(), ..Worker::connect(self.port) };
        let [key, range_end] = FOLDER;
        let create = json!({"key": key, "range_end": range_end, "start_revision": from});
        let mut watch = worker.request("/v3/watch", &json!({"create_request": create}));
        assert_eq!((watch.status, watch.field("transfer-encoding")), (200, Some("chunked")));
        assert_eq!(watch.line().expect("it is created")["result"]["created"], true);
        watch
    }
}

fn revision(answer: &Value) -> u64 {
    let revision = answer["header"]["revision"].as_str().expect("a revision is text");
    revision.parse().expect("it is a number")
}

#[tokio::test]
async fn apisix_reads_its_routes_and_follows_them() {
    let server = Server::start("apisix", &[]).await;
    let port = server.port();
    add_user(port, "root", "root");
    add_user(port, "apisix", "apisix");
    let [key, range_end] = FOLDER;
    let permission = json!({"permType": "READWRITE", "key": key, "range_end": range_end});
    ask(port, "/v3/auth/role/grant", &json!({"name": "apisix", "perm": permission}));
    ask(port, "/v3/auth/enable", &json!({}));

    let version = http_get(port, "/version");
    assert!(version.contains(r#""etcdserver":"3."#), "it asks for 3.4 at least: {version}");
    let mut worker = Worker::connect(port);
    worker.log_in("apisix");

    let routes = json!({"key": key, "range_end": range_end});
    assert_eq!(worker.ask("/v3/kv/range", &routes).get("kvs"), None);
    let create = json!({
        "compare": [{"target": "CREATE", "key": ROUTES[0], "createRevision": 0}],
        "success": [{"requestPut": {"key": ROUTES[0], "value": VALUE}}],
    });
    assert_eq!(worker.ask("/v3/kv/txn", &create)["succeeded"], true);
    let read = worker.ask("/v3/kv/range", &routes);
    assert_eq!((&read["kvs"][0]["value"], &read["count"]), (&json!(VALUE), &json!("1")));

    let mut watch = worker.watch(revision(&read) + 1);
    let put = json!({"key": ROUTES[1], "value": VALUE, "prev_kv": true});
    assert_eq!(worker.ask("/v3/kv/put", &put).get("prev_kv"), None);
    assert_eq!(worker.ask("/v3/kv/deleterange", &json!({"key": ROUTES[0]}))["deleted"], "1");
    let event = watch.line().expect("a chunk")["result"]["events"][0].clone();
    assert_eq!((&event["kv"]["key"], &event["kv"]["value"]), (&put["key"], &put["value"]));
    let deleted = watch.line().expect("a chunk")["result"].clone();
    assert_eq!(deleted["events"][0]["type"], "DELETE");
    drop(watch);

    // After a pause the client continues its watch. If those revisions are compacted, it reads
    // everything again.
    let last = revision(&deleted);
    let compacted = worker.ask("/v3/kv/put", &put);
    let mut watch = worker.watch(last + 1);
    let missed = watch.line().expect("a chunk")["result"]["events"].clone();
    assert_eq!(missed.as_array().map(Vec::len), Some(1), "{missed}");
    worker.log_in("root");
    worker.ask("/v3/kv/compaction", &json!({"revision": revision(&compacted)}));
    let mut watch = worker.watch(last);
    let end = watch.line().expect("a chunk")["result"].clone();
    assert_eq!(end["compact_revision"], json!(revision(&compacted).to_string()), "{end}");
    assert_eq!(end["canceled"], true);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn apisix_registers_itself_with_a_lease() {
    let server = Server::start("apisix-lease", &[]).await;
    let mut worker = Worker::connect(server.port());
    let lease = worker.ask("/v3/lease/grant", &json!({"TTL": 60, "ID": 0}))["ID"].clone();
    worker.ask("/v3/kv/put", &json!({"key": ROUTES[0], "value": VALUE, "lease": lease}));
    let mut renewed = worker.request("/v3/lease/keepalive", &json!({"ID": lease}));
    assert_eq!(renewed.line().expect("a chunk")["result"]["TTL"], "60");
    assert_eq!(renewed.line(), None);
    let left = worker.ask("/v3/kv/lease/timetolive", &json!({"ID": lease, "keys": true}));
    assert_eq!(left["keys"], json!([ROUTES[0]]));
    assert_eq!(worker.ask("/v3/lease/leases", &Value::Null)["leases"], json!([{"ID": lease}]));
    worker.ask("/v3/kv/lease/revoke", &json!({"ID": lease}));
    assert_eq!(worker.ask("/v3/kv/range", &json!({"key": ROUTES[0]})).get("kvs"), None);
}
