//! Tests of `ctl console`, without a browser. `server/console/test` has the tests with one.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Stdio};

use serde_json::json;

use super::origins::mutual_tls;
use super::web::{Response, request, send};
use crate::rig::{Cluster, Server, ctl, free_port, has_all, holdfast, run, succeeds};
use crate::security::users::{as_root, populate};
use crate::tools::proxies::Proxy;

const OWN: &str = "host: localhost:1\r\norigin: http://localhost:1\r\nx-holdfast-console: 1\r\n";

struct Console {
    process: Child,
    port: u16,
    token: String,
}

impl Console {
    fn start(flags: &[&str]) -> Console {
        let mut command = holdfast(&["ctl", "console", "--command-timeout=20s"]);
        let process = command.args(flags).stdout(Stdio::piped()).spawn().expect("the binary runs");
        let mut console = Console { process, port: 0, token: String::new() };
        let mut line = String::new();
        let output = console.process.stdout.as_mut().expect("it is piped");
        BufReader::new(output).read_line(&mut line).expect("it prints text");
        let address = line.strip_prefix("The console is at http://127.0.0.1:");
        let parts: Vec<&str> = address.expect("it prints its address").split('/').collect();
        (console.port, console.token) = (parts[0].parse().expect("a port"), parts[1].to_owned());
        console
    }

    fn request(&self, line: &str, fields: &str, body: &str) -> Response {
        request(self.port, &line.replace("TOKEN", &self.token), fields, body)
    }

    fn ask(&self, name: &str, body: &str) -> Response {
        self.request(&format!("POST /TOKEN/api/{name}"), OWN, body)
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_console_answers_only_its_own_web_pages() {
    let server = Server::start("ctl-console", &["--enable-console=false"]).await;
    let endpoints = format!("--endpoints={}", server.layout.client_url(0));
    let [console, other] = [(); 2].map(|()| Console::start(&[&endpoints]));
    assert!(console.token.len() == 32 && console.token != other.token);
    let from = |origin| OWN.replace("http://localhost:1", origin);
    let rebound = OWN.replace("localhost", "rebound.example");
    for (line, fields, status) in [
        ("GET /TOKEN/", "host: 127.0.0.1:1\r\n", 200),
        ("GET /TOKEN/main.js", "host: [::1]:1\r\n", 200),
        ("GET /TOKEN", OWN, 307),
        ("POST /TOKEN/api/cluster", OWN, 200),
        ("GET /", OWN, 404),
        ("POST /ui/api/cluster", OWN, 404),
        ("POST /TOKENa/api/cluster", OWN, 404),
        (&format!("POST /{}/api/cluster", other.token), OWN, 404),
        ("GET /TOKEN/", &rebound, 421),
        ("POST /TOKEN/api/cluster", &rebound, 421),
        ("POST /TOKEN/api/cluster", &from("http://localhost:2"), 403),
        ("POST /TOKEN/api/cluster", &from("null"), 403),
        ("POST /TOKEN/api/cluster", &format!("{OWN}sec-fetch-site: same-site\r\n"), 403),
        ("POST /TOKEN/api/cluster", "host: localhost\r\n", 403),
        ("OPTIONS /TOKEN/api/cluster", OWN, 403),
        ("POST /TOKEN/api/../../v3/kv/put", OWN, 403),
        ("POST /TOKEN/v3/kv/put", OWN, 404),
    ] {
        let answer = console.request(line, fields, "");
        assert_eq!(answer.status, status, "{line} {fields}");
        has_all(&answer.head, &["referrer-policy: no-referrer", "frame-ancestors 'none'"]);
        assert!(!answer.head.contains("cookie") && !answer.head.contains("access-control"));
        assert!(status == 307 || !answer.text().contains(&console.token), "{line}");
    }
    let mut watch = console.ask("watch", "prefix=a");
    assert_eq!(watch.line().expect("it is created")["events"], json!([]));
    ctl(&server, &["put", "a", "1"]);
    assert_eq!(watch.line().expect("it goes on")["events"][0]["key"], "a");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_serves_ctl_console_without_a_flag_but_refuses_browsers_at_that_path() {
    let port = free_port();
    let http = format!("--listen-client-http-urls=http://127.0.0.1:{port}");
    let flags = ["--enable-console=false", "--enable-grpc-gateway=false", "--host-whitelist=db"];
    let server = Server::start("ctl-console-flags", &[&flags[..], &[&http]].concat()).await;
    let console = Console::start(&["--endpoints", &server.layout.client_url(0)]);
    assert_eq!(console.ask("session", "").json()["is_root"], true);
    let question =
        b"POST /holdfast/console/session HTTP/1.1\r\nhost: db\r\nx-holdfast-console: 1\r\n\r\n";
    assert_eq!(send(port, question).status, 404, "a port without gRPC gives no keys away");
    for fields in [OWN, "host: db\r\n"] {
        // The connection must close after the first request, without serving the second.
        let requests = format!(
            "POST /holdfast/console/session HTTP/1.1\r\n{fields}\r\nGET /version HTTP/1.1\r\nhost: db\r\n\r\n"
        );
        let mut answer = send(server.port(), requests.as_bytes());
        assert_eq!((answer.status, answer.field("connection")), (403, Some("close")), "{fields}");
        answer.stream().read_to_end(&mut Vec::new()).expect("it is closed");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_console_uses_the_certificate_of_its_command_line() {
    let mut server = Server::prepare("ctl-console-tls", &["--client-cert-auth", "--bcrypt-cost=4"]);
    let (flags, tls) = mutual_tls(&server);
    let url = format!("https://127.0.0.1:{}", server.port());
    server.layout.flags.extend(flags.into_iter().chain([format!("--listen-client-urls={url}")]));
    server.launch();
    server.says("serving client traffic securely").await;
    let flags =
        ["--endpoints", &url, "--cacert", &tls.cacert, "--cert", &tls.cert, "--key", &tls.key];
    let (_, nameless) = run("ctl", &[&["console"], &flags[..4]].concat());
    has_all(&nameless, &["Error: 127.0.0.1:", "ertificate"]);
    let plain = url.replace("https", "http");
    has_all(&run("ctl", &["console", "--endpoints", &plain]).1, &["an HTTPS server"]);
    let console = Console::start(&flags);
    assert_eq!(console.ask("cluster", "").status, 200);
    for line in ["user add root:r", "user add bob --no-password", "auth enable"] {
        succeeds(run("ctl", &[&flags[..], &Vec::from_iter(line.split(' '))].concat()));
    }
    assert_eq!(console.ask("session", "").json()["user"], "bob");
    assert_eq!(console.ask("cluster", "").status, 403);
    let console = Console::start(&[&flags[..], &["--user=root:r"]].concat());
    assert_eq!(console.ask("session", "").json()["user"], "root");
}

#[tokio::test]
async fn ctl_console_logs_in_again_and_lets_the_web_page_log_in() {
    let mut server = Server::start("ctl-console-users", &["--bcrypt-cost=4"]).await;
    populate(&server.channel().await).await;
    let endpoints = format!("--endpoints={}", server.layout.client_url(0));
    for (flag, why) in
        [("--user=root:x", "invalid user ID"), ("--auth-jwt-token=x", "invalid auth token")]
    {
        has_all(&run("ctl", &["console", &endpoints, flag]).1, &["Error: ", why]);
    }
    let (root, nobody) =
        (Console::start(&[&endpoints, "--user=root:r"]), Console::start(&[&endpoints]));
    assert_eq!(nobody.ask("folder", "").status, 401);
    let login = nobody.ask("login", "name=bob\npassword=b").json();
    let bob =
        format!("{OWN}authorization: Bearer {}\r\n", login["token"].as_str().expect("a token"));
    for console in [&root, &nobody] {
        assert_eq!(console.request("POST /TOKEN/api/session", &bob, "").json()["user"], "bob");
    }
    // Invalidate all tokens. Bob's page must not then fall back to the login of `ctl console`.
    as_root(&server, &["user delete bob", "auth disable", "auth enable"]);
    assert_eq!(root.request("POST /TOKEN/api/session", &bob, "").status, 401);
    assert_eq!(root.ask("session", "").json()["user"], "root");
    server.assert_running();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn ctl_console_fails_over_to_another_endpoint_and_says_why_none_answers() {
    let mut cluster = Cluster::prepare("ctl-console-three", 3);
    cluster.run_missing().await;
    let urls = [0, 1].map(|at| cluster.layout.client_url(at));
    let mut proxy = Proxy::prepare("ctl-console-proxy");
    proxy.start("grpc-proxy", &["--endpoints", &urls[1]], None);
    proxy.kv().await;
    has_all(&run("ctl", &["console", "--endpoints", &proxy.address()]).1, &["a gRPC proxy"]);
    let console =
        Console::start(&["--endpoints", &format!("{},{}", proxy.address(), urls.join(","))]);
    let member = || console.ask("session", "").json()["member"].clone();
    let first = member();
    cluster.kill(0);
    assert!(first.is_string() && member().is_string() && member() != first);
    cluster.kill(1);
    let answer = console.ask("session", "");
    assert_eq!(answer.status, 503);
    has_all(&answer.text(), &["connection refused"]);
    for flag in ["--port=65536", "operand", &format!("--port={}", console.port)] {
        has_all(&run("ctl", &["console", flag, "--endpoints", &urls[0]]).1, &["Error: ", "--port"]);
    }
}
