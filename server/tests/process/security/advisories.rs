//! One test for each of etcd's advisories that `SECURITY.md` lists.
//!
//! The requests go through the JSON gateway, which makes them as gRPC calls. Root repeats each refused
//! request, which shows that only the permission was missing.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use holdfast_jepsen::harness::Scheme;
use holdfast_jepsen::harness::etcd::gateway::base64;
use serde_json::{Value, json};

use super::users::{DENIED, NAMELESS, log_in, populated};
use crate::http::web::send;
use crate::rig::{Cluster, Server, ctl, ctl_at, free_port, has_all};

/// A member with users. Bob may read and write `[a, c)`, and only write `w`. The keys `w` and `x` hold
/// secrets, and `x` has the lease 7.
struct Guarded {
    server: Server,
    root: String,
    bob: String,
}

impl Guarded {
    async fn start(name: &str) -> Guarded {
        let (server, channel) = populated(name, &[]).await;
        ctl(&server, &["--user=root:r", "role", "grant-permission", "ab", "write", "w"]);
        let root = log_in(&channel, "root", "r").await.expect("the right password");
        let bob = log_in(&channel, "bob", "b").await.expect("the right password");
        let guarded = Guarded { server, root, bob };
        guarded.allows(&guarded.root, "lease/grant", &json!({"ID": 7, "TTL": 3600}));
        for (name, lease) in [("w", 0), ("x", 7)] {
            let put = json!({"key": base64(name), "value": base64("secret"), "lease": lease});
            guarded.allows(&guarded.root, "kv/put", &put);
        }
        guarded
    }

    /// The answer, or the first line of a stream.
    fn call(&self, token: &str, path: &str, request: &Value) -> Value {
        let login =
            if token.is_empty() { String::new() } else { format!("authorization: {token}\r\n") };
        // The answer to HTTP/1.0 has no chunks.
        let body = request.to_string();
        let head = format!("POST /v3/{path} HTTP/1.0\r\n{login}content-length: {}", body.len());
        send(self.server.port(), format!("{head}\r\n\r\n{body}").as_bytes()).first_value()
    }

    fn allows(&self, token: &str, path: &str, request: &Value) {
        has_all(&self.call(token, path, request).to_string(), &["\"header\""]);
    }

    fn refuses(&self, token: &str, path: &str, request: &Value, why: &str) {
        let answer = self.call(token, path, request);
        assert_eq!(answer.get("error").unwrap_or(&answer)["message"], why, "{path} {request}");
    }

    /// Asserts that bob may not make a transaction at any depth or in any branch, and that root may.
    fn needs_permission(&self, txn: &Value) {
        let nested = |branch: &str, txn: &Value| json!({branch: [{"request_txn": txn}]});
        let deep = nested("success", &nested("failure", txn));
        for txn in [txn, &nested("success", txn), &nested("failure", txn), &deep] {
            self.refuses(&self.bob, "kv/txn", txn, DENIED);
            self.allows(&self.root, "kv/txn", txn);
        }
    }
}

#[tokio::test]
async fn cve_2026_33413_members_alarms_leases_and_compaction_need_a_user() {
    let member = Guarded::start("advisory-calls").await;
    let alarm = |action| json!({"action": action, "memberID": 1, "alarm": "NOSPACE"});
    for (path, request, bob_may) in [
        ("cluster/member/list", json!({}), true),
        ("maintenance/status", json!({}), true),
        ("maintenance/alarm", json!({"action": "GET"}), true),
        ("lease/grant", json!({"TTL": 3600}), true),
        ("lease/timetolive", json!({"ID": 7}), true),
        ("lease/timetolive", json!({"ID": 7, "keys": true}), false),
        ("lease/leases", json!({}), false),
        ("lease/keepalive", json!({"ID": 7}), false),
        ("lease/revoke", json!({"ID": 7}), false),
        ("kv/compaction", json!({"revision": 2}), false),
        ("maintenance/alarm", alarm("ACTIVATE"), false),
        ("maintenance/alarm", alarm("DEACTIVATE"), false),
    ] {
        member.refuses("", path, &request, NAMELESS);
        match bob_may {
            true => member.allows(&member.bob, path, &request),
            false => member.refuses(&member.bob, path, &request, DENIED),
        }
        member.allows(&member.root, path, &request);
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn cve_2026_33343_nested_transactions_need_the_permissions_for_their_keys() {
    let member = Guarded::start("advisory-nested").await;
    let inner = json!({"success": [{"request_put": {"key": base64("a")}}]});
    member.allows(&member.bob, "kv/txn", &json!({"success": [{"request_txn": inner}]}));
    member.needs_permission(&json!({"compare": [{"key": base64("x"), "target": "VALUE"}]}));
    for operation in ["request_range", "request_put", "request_delete_range"] {
        for branch in ["success", "failure"] {
            member.needs_permission(&json!({branch: [{operation: {"key": base64("x")}}]}));
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn cve_2026_44283_a_put_in_a_transaction_needs_permissions_for_old_values_and_leases() {
    let member = Guarded::start("advisory-puts").await;
    let txn = |put: Value| json!({"success": [{"request_put": put}]});
    member.allows(&member.bob, "kv/txn", &txn(json!({"key": base64("w")})));
    member.needs_permission(&txn(json!({"key": base64("w"), "prev_kv": true})));
    member.needs_permission(&txn(json!({"key": base64("a"), "lease": 7})));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn cve_2026_73500_no_port_waits_for_a_handshake_for_ever() {
    let mut cluster = Cluster::prepare("advisory-handshakes", 1);
    cluster.scheme = Scheme::Https;
    let [http, metrics] = [(); 2].map(|()| free_port());
    cluster.layout.flags.extend([
        "--auto-tls".to_owned(),
        "--peer-auto-tls".to_owned(),
        format!("--listen-client-http-urls=https://127.0.0.1:{http}"),
        format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"),
    ]);
    cluster.start(0);
    cluster.says(0, "serving client traffic securely").await;
    let (client, peer) = cluster.layout.ports[0];
    let mut waiting = Vec::new();
    for port in [client, peer, http, metrics] {
        // One client sends nothing, and one sends only the beginning of a ClientHello.
        for bytes in [&[][..], &[0x16, 3, 1, 2, 0, 1]] {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
            stream.write_all(bytes).expect("it reads");
            waiting.push(stream);
        }
    }
    let put = ["put", "a", "1", "--insecure-skip-tls-verify", "--command-timeout=30s"];
    assert_eq!(ctl_at(&cluster.client_url(0), &put).1, "OK\n");
    for mut stream in waiting {
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout above 0");
        let ended = stream.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_ne!(ended, Err(ErrorKind::WouldBlock), "{stream:?} stays open");
    }
}
