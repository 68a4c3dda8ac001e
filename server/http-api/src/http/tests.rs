//! Tests of the answers over HTTP, with connections in memory.

use std::cell::RefCell;
use std::io::Read;

use holdfast_http::access::Allowed;
use holdfast_net::call::FromClient;
use holdfast_net::grpc::{GrpcOptions, Services, Streams};
use holdfast_net::runtime::RuntimeTimer;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::http::json_gateway::{MemberServices, MemoryBudget};

#[derive(Clone, Default)]
struct Fake {
    leaderless: bool,
    learner: bool,
    spared: bool,
    auth_enabled: bool,
    alarms: Vec<AlarmKind>,
    local_error: Option<&'static str>,
    linear_error: Option<&'static str>,
    versions: Versions,
    checks: Rc<RefCell<Vec<(Check, bool)>>>,
}

impl Probe for Fake {
    async fn range(&self, serializable: bool) -> Result<(), String> {
        tokio::task::yield_now().await;
        let error = if serializable { self.local_error } else { self.linear_error };
        error.map_or(Ok(()), |error| Err(error.to_owned()))
    }

    fn has_leader(&self) -> bool {
        !self.leaderless
    }

    fn is_spared(&self) -> bool {
        self.spared
    }

    fn is_learner(&self) -> bool {
        self.learner
    }

    fn alarms(&self) -> Vec<AlarmKind> {
        self.alarms.clone()
    }

    fn is_auth_enabled(&self) -> bool {
        self.auth_enabled
    }

    fn versions(&self) -> Versions {
        self.versions.clone()
    }

    async fn metrics(&self, _: Surface) -> String {
        "etcd_server_has_leader 1\n".to_owned()
    }

    fn checked(&self, check: Check, failure: Option<&str>) {
        self.checks.borrow_mut().push((check, failure.is_none()));
    }
}

struct Nobody;

impl Services for Nobody {
    fn handle(&mut self, _: FromClient) {}

    fn batch_end(&mut self) {}
}

/// A gateway for requests that are refused before they become calls.
fn closed_gateway() -> Rc<Gateway> {
    let inside = MemberServices {
        services: Rc::new(RefCell::new(Nobody)),
        streams: Rc::new(Streams::new(0, 1 << 20)),
        options: GrpcOptions::new(Rc::new(RuntimeTimer(TokioRuntime::new()))),
    };
    let room = MemoryBudget::new(1 << 20);
    Rc::new(Gateway { inside, room, json_bytes_max: 1 << 20 })
}

/// Runs a test on this thread, with real time.
fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime can be made");
    tokio::task::LocalSet::new().block_on(&runtime, test)
}

fn connect(fake: &Fake, first: &str, options: HttpOptions) -> DuplexStream {
    connect_as(Visitor::default(), first, fake, options)
}

fn connect_as(visitor: Visitor, first: &str, fake: &Fake, options: HttpOptions) -> DuplexStream {
    let (client, server) = duplex(1 << 20);
    let first = Bytes::copy_from_slice(first.as_bytes());
    tokio::task::spawn_local(serve(
        server,
        first,
        visitor,
        Rc::new(fake.clone()),
        Rc::new(options),
    ));
    client
}

/// The response status for a GET of `path` with the host `db.local`.
fn status_for(visitor: Visitor, fake: &Fake, options: HttpOptions, path: &str) -> u16 {
    run(async {
        let request = format!("GET {path} HTTP/1.1\r\nhost: db.local\r\nconnection: close\r\n\r\n");
        let mut client = connect_as(visitor, "", fake, options);
        client.write_all(request.as_bytes()).await.expect("the server reads");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("the server closes");
        answer[9..12].parse().expect("a status")
    })
}

#[test]
fn the_host_whitelist_applies_only_to_connections_without_tls() {
    for (host, is_secure, status) in
        [("other", false, 421), ("other", true, 200), ("db.local", false, 200)]
    {
        let access = Access { hosts: Allowed::of([host]), ..Access::default() };
        let options = HttpOptions { access, ..HttpOptions::new(Surface::Client) };
        let visitor = Visitor { transport: Transport::of(is_secure, false), ..Visitor::default() };
        let got = status_for(visitor, &Fake::default(), options, "/version");
        assert_eq!(got, status, "{host}, TLS: {is_secure}");
    }
}

/// The whole answer to `request`. The connection is closed after it.
fn ask(fake: &Fake, surface: Surface, request: &str) -> String {
    run(async {
        let request = format!("{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        let (first, rest) = request.split_at(2);
        let mut client = connect(fake, first, HttpOptions::new(surface));
        client.write_all(rest.as_bytes()).await.expect("the server reads");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("the server closes");
        answer
    })
}

fn get(fake: &Fake, path: &str) -> (u16, String) {
    let answer = ask(fake, Surface::Client, &format!("GET {path}"));
    let (head, body) = answer.split_once("\r\n\r\n").expect("has a body");
    (head[9..12].parse().expect("a status"), body.to_owned())
}

fn header<'a>(answer: &'a str, name: &str) -> Option<&'a str> {
    answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// The gateway does not pass on the common name, which is a user name for gRPC. So it must refuse
/// such a client, instead of treating it as a client without a user.
#[test]
fn the_gateway_refuses_a_client_whose_certificate_names_a_user() {
    let status = |is_named: bool, auth_enabled, path| {
        let (transport, certified_user) =
            (Transport::of(true, is_named), is_named.then(|| "alice".into()));
        let visitor = Visitor { transport, certified_user, ..Visitor::default() };
        let fake = Fake { auth_enabled, ..Fake::default() };
        let options =
            HttpOptions { gateway: Some(closed_gateway()), ..HttpOptions::new(Surface::Client) };
        status_for(visitor, &fake, options, path)
    };
    assert_eq!(status(true, true, "/v3/kv/range"), 400);
    assert_eq!(status(true, true, "/v3beta/kv/range"), 400);
    assert_eq!(status(true, true, "/%763/kv/range"), 400);
    assert_eq!(status(true, true, "/version"), 200);
    // These requests reach the gateway, which refuses GET.
    assert_eq!(status(false, true, "/v3/kv/range"), 501);
    assert_eq!(status(true, false, "/v3/kv/range"), 501);
}

#[test]
fn metrics_are_compressed_for_clients_that_accept_gzip() {
    let get = |accepted: &str| {
        run(async {
            let request = format!(
                "GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\naccept-encoding: {accepted}\r\n\r\n"
            );
            let mut client =
                connect(&Fake::default(), &request, HttpOptions::new(Surface::Metrics));
            let mut answer = Vec::new();
            client.read_to_end(&mut answer).await.expect("the server closes");
            let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").expect("a head") + 4;
            let body = answer.split_off(end);
            (String::from_utf8(answer).expect("a head is text"), body)
        })
    };
    for accepted in ["gzip", "br, GZIP;q=0.5", "identity;q=0.1, gzip"] {
        let (head, body) = get(accepted);
        assert_eq!(header(&head, "content-encoding"), Some("gzip"), "{accepted}");
        let mut page = String::new();
        flate2::read::GzDecoder::new(&*body).read_to_string(&mut page).expect("it is gzip");
        assert_eq!(page, "etcd_server_has_leader 1\n");
    }
    for accepted in ["", "br", "gzip;q=0", "gzip;q=x"] {
        let (head, body) = get(accepted);
        assert_eq!(header(&head, "content-encoding"), None, "{accepted}");
        assert_eq!(body, b"etcd_server_has_leader 1\n");
    }
}

#[test]
fn a_client_that_half_closes_its_connection_gets_its_answer() {
    for path in ["/version", "/health"] {
        let answer = run(async {
            let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n");
            let mut client = connect(&Fake::default(), &request, HttpOptions::new(Surface::Client));
            client.shutdown().await.expect("a pipe can be half closed");
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("the server closes");
            answer
        });
        assert!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }
}

#[test]
fn versions_are_json() {
    let mut fake = Fake::default();
    let undecided = r#"{"etcdserver":"3.7.1","etcdcluster":"not_decided","storage":"unknown"}"#;
    assert_eq!(get(&fake, "/version"), (200, undecided.to_owned()));
    fake.versions = Versions { cluster: Some("3.7.0".into()), storage: Some("3.7.0".into()) };
    let decided = r#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
    assert_eq!(get(&fake, "/version"), (200, decided.to_owned()));
    let answer = ask(&fake, Surface::Client, "GET /version");
    assert_eq!(header(&answer, "content-type"), Some("application/json"));
}

#[test]
fn health_reports_the_first_reason_for_a_failure() {
    let good = r#"{"health":"true","reason":""}"#.to_owned();
    let bad = |reason: &str| format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n");
    let mut fake = Fake::default();
    assert_eq!(get(&fake, "/health"), (200, good.clone()));
    fake.linear_error = Some("etcdserver: request timed out");
    let reason = "RANGE ERROR:etcdserver: request timed out";
    assert_eq!(get(&fake, "/health"), (503, bad(reason)));
    assert_eq!(get(&fake, "/health?serializable=true"), (200, good.clone()));
    assert_eq!(get(&fake, "/health?serializable=1"), (503, bad(reason)));
    fake.leaderless = true;
    assert_eq!(get(&fake, "/health"), (503, bad("RAFT NO LEADER")));
    assert_eq!(get(&fake, "/health?serializable=true"), (200, good.clone()));
    fake.alarms = vec![AlarmKind::NoSpace, AlarmKind::Corrupt];
    assert_eq!(get(&fake, "/health"), (503, bad("ALARM NOSPACE")));
    assert_eq!(get(&fake, "/health?exclude=NOSPACE"), (503, bad("ALARM CORRUPT")));
    assert_eq!(get(&fake, "/health?exclude=NOSPACE,CORRUPT"), (503, bad("ALARM NOSPACE")));
    let all = "/health?exclude=NOSPACE&exclude=CORRUPT&exclude=X&exclude=&serializable=true";
    assert_eq!(get(&fake, all), (200, good));
    fake.checks.borrow_mut().clear();
    get(&fake, "/health");
    get(&fake, all);
    assert_eq!(*fake.checks.borrow(), [(Check::Health, false), (Check::Health, true)]);
}

#[test]
fn health_answers_have_the_content_types_of_go() {
    let mut fake = Fake::default();
    let answer = ask(&fake, Surface::Client, "GET /health");
    assert_eq!(header(&answer, "content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!(header(&answer, "x-content-type-options"), None);
    fake.leaderless = true;
    let answer = ask(&fake, Surface::Client, "GET /health");
    assert_eq!(header(&answer, "content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!(header(&answer, "x-content-type-options"), Some("nosniff"));
}

#[test]
fn livez_and_readyz_have_their_checks() {
    let fake = Fake::default();
    let ok = (200, "ok\n".to_owned());
    for path in ["/livez", "/readyz", "/readyz?exclude=nonsense", "/livez/serializable_read"] {
        assert_eq!(get(&fake, path), ok, "{path}");
    }
    for name in ["data_corruption", "serializable_read", "linearizable_read", "non_learner"] {
        assert_eq!(get(&fake, &format!("/readyz/{name}")), ok, "{name}");
    }
    assert_eq!(get(&fake, "/livez?verbose").1, "[+]serializable_read ok\nok\n");
    assert_eq!(
        get(&fake, "/readyz?verbose=").1,
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n"
    );
    assert_eq!(get(&fake, "/readyz/non_learner?verbose").1, "[+]non_learner ok\nok\n");
    for path in ["/livez/linearizable_read", "/livez/", "/readyz/x", "/health/x", "/livez/x/y"] {
        assert_eq!(get(&fake, path), (404, "404 page not found\n".to_owned()), "{path}");
    }
}

#[test]
fn a_member_with_a_full_disk_is_ready_only_while_the_majority_needs_it() {
    let needed = Fake { alarms: vec![AlarmKind::NoSpace], ..Fake::default() };
    assert_eq!(get(&needed, "/readyz").0, 200, "clients must reach it to delete keys");
    let spared = Fake { spared: true, ..Fake::default() };
    let (status, lines) = get(&spared, "/readyz");
    assert!(status == 503 && lines.contains("the disk of this member is full"), "{lines}");
    assert_eq!(get(&spared, "/livez").0, 200);
}

#[test]
fn a_failed_readyz_lists_its_checks_even_without_verbose() {
    let fake = Fake {
        learner: true,
        alarms: vec![AlarmKind::NoSpace, AlarmKind::Corrupt],
        linear_error: Some("etcdserver: no leader"),
        ..Fake::default()
    };
    assert_eq!(get(&fake, "/livez"), (200, "ok\n".to_owned()));
    let lines = "[-]data_corruption failed: alarm activated: CORRUPT\n\
                 [+]serializable_read ok\n\
                 [-]linearizable_read failed: etcdserver: no leader\n\
                 [-]non_learner failed: not supported for learner\n\n";
    assert_eq!(get(&fake, "/readyz"), (503, lines.to_owned()));
    let answer = ask(&fake, Surface::Client, "GET /readyz");
    assert_eq!(header(&answer, "content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!(header(&answer, "x-content-type-options"), Some("nosniff"));
    let rest = "?exclude=data_corruption&exclude=linearizable_read&exclude=non_learner";
    assert_eq!(get(&fake, &format!("/readyz{rest}")), (200, "ok\n".to_owned()));
    assert_eq!(get(&fake, "/readyz/serializable_read"), (200, "ok\n".to_owned()));
    fake.checks.borrow_mut().clear();
    get(&fake, "/readyz/non_learner");
    assert_eq!(*fake.checks.borrow(), [(Check::Readyz("non_learner"), false)]);
    let no_space = Fake { alarms: vec![AlarmKind::NoSpace], ..Fake::default() };
    assert_eq!(get(&no_space, "/readyz"), (200, "ok\n".to_owned()));
}

#[test]
fn methods_other_than_get_are_refused() {
    let fake = Fake::default();
    for path in ["/version", "/health", "/livez", "/readyz", "/readyz/non_learner"] {
        let answer = ask(&fake, Surface::Client, &format!("POST {path}"));
        assert!(answer.starts_with("HTTP/1.1 405 Method Not Allowed\r\n"), "{path}: {answer}");
        assert_eq!(header(&answer, "allow"), Some("GET"), "{path}");
        assert!(answer.ends_with("\r\n\r\nMethod Not Allowed\n"), "{path}: {answer}");
    }
    assert!(fake.checks.borrow().is_empty());
}

#[test]
fn metrics_urls_serve_only_metrics_and_health_and_client_urls_serve_them_too() {
    let fake = Fake::default();
    for surface in [Surface::Client, Surface::Metrics] {
        let answer = ask(&fake, surface, "GET /metrics");
        let kind = header(&answer, "content-type").expect("has one");
        assert!(kind.starts_with("text/plain; version=0.0.4; charset=utf-8"), "{kind}");
        assert!(answer.ends_with("\r\n\r\netcd_server_has_leader 1\n"), "{answer}");
        for path in ["/health", "/livez", "/readyz/non_learner"] {
            assert!(ask(&fake, surface, &format!("GET {path}")).starts_with("HTTP/1.1 200"));
        }
        for path in ["/", "/v2/keys", "/metrics/", "/v3/kv/range"] {
            assert!(ask(&fake, surface, &format!("GET {path}")).starts_with("HTTP/1.1 404"));
        }
    }
    assert!(ask(&fake, Surface::Client, "GET /debug/vars").starts_with("HTTP/1.1 200"));
    assert!(ask(&fake, Surface::Metrics, "GET /debug/vars").starts_with("HTTP/1.1 404"));
    assert!(ask(&fake, Surface::Metrics, "GET /version").starts_with("HTTP/1.1 404"));
    let allowed = "access-control-allow-origin";
    assert_eq!(header(&ask(&fake, Surface::Metrics, "GET /health"), allowed), None);
    assert_eq!(header(&ask(&fake, Surface::Client, "GET /health"), allowed), None);
    let preflight = ask(&fake, Surface::Client, "OPTIONS /v3/kv/put");
    assert!(preflight.starts_with("HTTP/1.1 200"), "{preflight}");
}

#[test]
fn a_connection_serves_many_requests() {
    run(async {
        let mut client = connect(&Fake::default(), "", HttpOptions::new(Surface::Client));
        for _ in 0..3 {
            client.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.expect("is read");
            let mut answer = vec![0; 4096];
            let count = client.read(&mut answer).await.expect("is answered");
            let answer = String::from_utf8_lossy(&answer[..count]).into_owned();
            assert!(answer.ends_with("\r\n\r\nok\n"), "{answer}");
        }
    });
}

#[test]
fn a_request_head_that_exceeds_a_limit_is_refused() {
    let fake = Fake::default();
    let long = format!("GET /livez HTTP/1.1\r\nhost: x\r\nx: {}", "y".repeat(2 * HEAD_BYTES_MAX));
    let many = format!("GET /livez HTTP/1.1\r\nhost: x\r\n{}\r\n", "a: b\r\n".repeat(101));
    for request in [long, many] {
        let answer = run(async {
            let mut client = connect(&fake, "", HttpOptions::new(Surface::Client));
            client.write_all(request.as_bytes()).await.expect("fits into the pipe");
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("the server closes");
            answer
        });
        assert!(answer.starts_with("HTTP/1.1 431"), "{answer}");
    }
}

/// The number of head timeouts after which the server closes a connection that has sent only
/// `first`. The timeouts take no real time.
fn periods_until_end(first: &str, idle_head_timeouts: u32) -> u32 {
    let periods = Rc::new(Cell::new(0));
    let count = periods.clone();
    let sleep = move |_: Duration| -> Sleep {
        count.set(count.get() + 1);
        Box::pin(tokio::task::yield_now())
    };
    let options = HttpOptions {
        idle_head_timeouts,
        sleep: Box::new(sleep),
        ..HttpOptions::new(Surface::Client)
    };
    run(async {
        let mut client = connect(&Fake::default(), first, options);
        client.read_to_end(&mut Vec::new()).await.expect("the server closes");
    });
    periods.get()
}

#[test]
fn an_incomplete_request_head_times_out_sooner_than_an_idle_connection() {
    assert!(periods_until_end("GET /heal", 1000) <= 2);
    assert_eq!(periods_until_end("", 1000), 1000);
}

#[test]
fn a_request_with_a_missing_or_repeated_host_header_is_refused() {
    for (version, hosts, status) in [
        ("1.1", "host: a\r\n", "200"),
        ("1.1", "", "400"),
        ("1.1", "host: a\r\nhost: b\r\n", "400"),
        ("1.0", "", "200"),
        ("1.0", "host: a\r\nhost: a\r\n", "400"),
    ] {
        for surface in [Surface::Client, Surface::Metrics] {
            let answer = run(async {
                let request =
                    format!("GET /livez HTTP/{version}\r\n{hosts}connection: close\r\n\r\n");
                let mut client = connect(&Fake::default(), &request, HttpOptions::new(surface));
                let mut answer = String::new();
                client.read_to_string(&mut answer).await.expect("the server closes");
                answer
            });
            assert_eq!(answer.get(9..12), Some(status), "{version} {hosts:?}");
        }
    }
}

#[test]
fn garbage_is_refused() {
    let answer = run(async {
        let mut client = connect(&Fake::default(), "\u{1}\u{2}", HttpOptions::new(Surface::Client));
        client.write_all(b"\x03\x04\r\n\r\n").await.expect("is read");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("the server closes");
        answer
    });
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
}
