//! Tests of the console's answers, without a browser. `server/console/test` has the tests with one.

use serde_json::{Value, json};

use super::web::{self, Response};
use crate::rig::{Server, ctl, ctl_lines, has_all, put, put_all};

const OWN: &str = "host: localhost\r\nx-holdfast-console: 1\r\n";

fn request(server: &Server, line: &str, fields: &str, body: &str) -> Response {
    web::request(server.port(), line, fields, body)
}

fn ask(server: &Server, token: &str, name: &str, body: &str) -> Response {
    let token =
        if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    request(server, &format!("POST /ui/api/{name}"), &format!("{OWN}{token}"), body)
}

fn column(page: &Value, name: &str) -> Value {
    let rows = page["rows"].as_array().unwrap_or_else(|| panic!("{page}"));
    rows.iter().map(|row| row[name].clone()).collect()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_console_is_on_for_loopback_and_behind_its_flag_elsewhere() {
    for (host, flag, status) in [
        ("127.0.0.1", None, 200),
        ("127.0.0.1", Some("false"), 404),
        ("0.0.0.0", None, 404),
        ("0.0.0.0", Some("true"), 200),
    ] {
        let mut server = Server::prepare("console-flag", &[]);
        let port = server.port();
        server.layout.flags.push(format!("--listen-client-urls=http://{host}:{port}"));
        server.layout.flags.extend(flag.map(|value| format!("--enable-console={value}")));
        server.restart().await;
        let page = request(&server, "GET /ui/", OWN, "");
        let load = ask(&server, "", "load", "");
        assert_eq!([page.status, load.status], [status; 2], "{host} {flag:?}");
        match status {
            200 => drop(server.says(&format!("http://127.0.0.1:{port}/ui/")).await),
            _ => has_all(&page.text(), &["--enable-console"]),
        }
    }
}

#[tokio::test]
async fn the_console_refuses_other_origins_and_invalid_requests() {
    let mut server = Server::start("console-origins", &[]).await;
    for (line, fields, status) in [
        ("GET /", "host: localhost\r\naccept: text/html\r\n", 307),
        ("GET /ui/main.js", "host: [::1]:1\r\n", 200),
        ("GET /ui/", "host: rebound.example\r\n", 421),
        ("POST /ui/api/load", "host: rebound.example\r\nx-holdfast-console: 1\r\n", 421),
        ("POST /ui/api/load", "host: localhost\r\n", 403),
        ("POST /ui/api/load", &format!("{OWN}sec-fetch-site: same-site\r\n"), 403),
        ("OPTIONS /ui/api/load", &format!("{OWN}origin: http://other.example\r\n"), 403),
        ("POST /ui/api/put", OWN, 404),
    ] {
        let answer = request(&server, line, fields, "");
        assert_eq!(answer.status, status, "{line}");
        assert_eq!(answer.field("access-control-allow-origin"), None, "{line}");
        has_all(&answer.head, &["default-src 'none'", "frame-ancestors 'none'", "no-store"]);
    }
    assert_eq!(request(&server, "GET /", OWN, "").status, 404);

    ctl_lines(&server, &["put a/b 1", "put a 2"]);
    let values = ["", "a", "a/", r"\xff", r"\x00", r"\x", "-1", "9223372036854775807", "=\n\n"];
    let mut rng = holdfast_core::support::rng::Rng::new(1);
    for name in
        "folder treemap versions value history leases lease login".split(' ').cycle().take(400)
    {
        let fields = ["key", "prefix", "from", "revision", "after", "id"];
        let body: String = (0..4)
            .map(|_| {
                format!("{}={}\n", fields[rng.below(6) as usize], values[rng.below(9) as usize])
            })
            .collect();
        let status = ask(&server, "", name, &body).status;
        assert!([200, 400].contains(&status), "{name} {body:?}: {status}");
    }
    server.assert_running();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_user_sees_only_what_the_user_may_read() {
    let server = Server::start("console-users", &["--bcrypt-cost=4"]).await;
    ctl_lines(
        &server,
        &[
            "put /app/a/1 one",
            "put /app/b/1 hidden",
            "put /db value",
            "put /db2 hidden",
            "put /w hidden",
            "user add root:r",
            "user add bob:b",
            "role add app",
            "user grant-role bob app",
            "role grant-permission app read /app/a/ --prefix",
            "role grant-permission app readwrite /db",
            "role grant-permission app write /w",
            "auth enable",
        ],
    );
    assert_eq!(ask(&server, "", "login", "name=bob\npassword=x").status, 400);
    let login = ask(&server, "", "login", "name=bob\npassword=b").json();
    let bob = login["token"].as_str().expect("the password is right");
    for name in "cluster history archive load leases lease ttl value versions watch".split(' ') {
        let statuses = ["", "stolen.1", bob]
            .map(|token| ask(&server, token, name, "key=/w\nprefix=/w").status);
        assert_eq!(statuses, [401, 401, 403], "{name}");
    }
    assert_eq!(ask(&server, "", "folder", "").status, 401);
    let page = ask(&server, bob, "folder", "").json();
    assert_eq!(column(&page, "name"), json!(["/app/", "/db"]));
    assert_eq!(column(&page, "bytes"), json!([11, 8]));
    assert_eq!(ask(&server, bob, "treemap", "").json()["keys"], 2);
    assert_eq!(ask(&server, bob, "folder", "prefix=/app/b/").json()["rows"], json!([]));

    let mut watch = ask(&server, bob, "watch", "prefix=/app/");
    assert_eq!(watch.line().expect("it is created")["events"], json!([]));
    ctl_lines(&server, &["--user=root:r put /app/b/2 hidden", "--user=root:r put /app/a/2 two"]);
    let mut lines = std::iter::from_fn(|| watch.line()).filter(|line| line["events"] != json!([]));
    assert_eq!(lines.next().expect("it goes on")["events"][0]["key"], "/app/a/2");
    ctl_lines(&server, &["--user=root:r user revoke-role bob app", "--user=root:r put /app/a/3 x"]);
    let last = lines.next().expect("it says why it ends");
    assert_eq!(last["error"]["message"], "your permissions have changed");
    assert_eq!(watch.line(), None);

    let other = ask(&server, "", "login", "name=bob\npassword=b").json();
    assert_eq!(ask(&server, bob, "logout", "").json()["has_ended"], true);
    assert_eq!(ask(&server, bob, "session", "").status, 401);
    assert_eq!(ask(&server, other["token"].as_str().expect("right"), "session", "").status, 200);
    assert_eq!(ask(&server, "a.signed.token", "logout", "").json()["has_ended"], false);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_version_list_ends_at_a_compaction_and_too_many_events_end_a_watch() {
    let server = Server::start("console-versions", &[]).await;
    let mut kv = server.kv().await;
    put_all(&mut kv, (1..=14).flat_map(|nth| [put("a", &nth.to_string()), put("b", "")])).await;
    ctl(&server, &["compaction", "7"]);
    let first = ask(&server, "", "versions", "key=a").json();
    assert_eq!(column(&first, "version"), Value::from_iter((5..=14).rev()));
    let last = ask(&server, "", "versions", &format!("key=a\nfrom={}", first["next"])).json();
    assert_eq!((column(&last, "revision"), &last["is_compacted"]), (json!([8, 6]), &json!(true)));
    let oldest = format!("key=a\nrevision={}", last["rows"][1]["read_at"]);
    assert_eq!(ask(&server, "", "value", &oldest).json()["content"], "3");

    put_all(&mut kv, (0..300).map(|at| put(&format!("many/{at}"), ""))).await;
    let mut watch = ask(&server, "", "watch", "from=30");
    let lines = Vec::from_iter(std::iter::from_fn(|| watch.line()));
    let events = lines.iter().filter_map(|line| line["events"].as_array()).flatten();
    assert!(events.map(|event| event["revision"].as_i64()).eq((30..230).map(Some)));
    let last = lines.last().expect("it has lines");
    assert_eq!([&last["is_overrun"], &last["revision"]], [&json!(true), &json!(329)]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_treemap_explains_each_stored_byte_and_samples_many_old_revisions() {
    let server = Server::start("console-treemap", &[]).await;
    let (mut kv, large) = (server.kv().await, "x".repeat(20_000));
    let treemap = || ask(&server, "", "treemap", "").json();
    let keys = ["/a/kept", "/b/gone", "/b/gone-too", "/a/replaced"];
    put_all(&mut kv, keys.map(|key| put(key, &large))).await;
    ctl_lines(&server, &["compaction 5", "del /b/ --prefix", "put /a/replaced 1", "put /b/gone 2"]);
    ctl_lines(&server, &["del /b/gone", "put /a/replaced 3"]);
    let all = treemap();
    assert_eq!(all["stored_bytes"], ask(&server, "", "cluster", "").json()["bytes"], "{all}");
    let deleted = &all["children"][0];
    assert_eq!([&deleted["name"], &deleted["keys"]], [&json!("/b/"), &json!(0)], "{all}");
    assert_eq!(all["is_estimated"], false);

    let huge = "x".repeat(1_000_000);
    let key = |nth| if nth % 4 == 0 { "/cool" } else { "/hot" };
    put_all(&mut kv, (0..100).map(|nth| put(key(nth), &huge))).await;
    let hot = &treemap()["children"][0];
    assert_eq!([&hot["name"], &hot["is_estimated"]], [&json!("/hot"), &json!(true)]);
    assert!((55e6..95e6).contains(&hot["old_bytes"].as_f64().expect("a number")), "{hot}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn searches_old_versions_and_downloads_keep_permissions_and_secrets() {
    let server = Server::start("console-search", &["--bcrypt-cost=4"]).await;
    let secret = "key=/registry/secrets/a";
    ctl_lines(&server, &["put /app/a 1", "put /registry/secrets/a 1", "put /registry/secrets/a 2"]);
    assert_eq!(ask(&server, "", "bytes", secret).json(), Value::Null);
    assert_eq!(ask(&server, "", "bytes", &format!("{secret}\nreveal=true")).json(), "Mg==");
    let metrics = request(&server, "GET /metrics", OWN, "").text();
    assert!(metrics.contains("holdfast_fenced") && !metrics.contains("/registry/"), "{metrics}");
    ctl_lines(
        &server,
        &["user add root:r", "user add bob:b", "role add app", "user grant-role bob app"],
    );
    assert!(!ask(&server, "", "users", "").text().contains("$2"));
    ctl_lines(&server, &["role grant-permission app read /app/ --prefix", "auth enable"]);
    let login = ask(&server, "", "login", "name=bob\npassword=b").json();
    let bob = |name, body| ask(&server, login["token"].as_str().expect("a token"), name, body);
    assert_eq!(column(&bob("search", "text=/A").json(), "name"), json!(["/app/a"]));
    assert_eq!(bob("treemap", "").json()["old_bytes"], 0);
    assert_eq!(bob("freshness", "").json(), Value::Null);
    for name in ["bytes", "users", "roles"] {
        assert_eq!(bob(name, secret).status, 403, "{name}");
    }
}
