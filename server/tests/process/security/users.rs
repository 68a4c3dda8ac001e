//! Tests of users, roles, tokens and permissions through gRPC, with real processes.

use std::process::Stdio;

use holdfast_etcd_peer::report::{Addition, Question};
use holdfast_net::proto::stub::Raw;
use pb::{AuthClient, KvClient, LeaseClient, MaintenanceClient, WatchClient};
use prost::Message;
use rustix::process::{Pid, Signal, kill_process};
use tonic::codegen::tokio_stream::{self, Stream, StreamExt};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::api::streams::{Renewing, create, watch};
use crate::proto::{authpb, etcdserverpb as pb};
use crate::rig::{
    Cluster, READY, Server, ctl, ctl_at, ctl_lines, fails, free_port, get, holdfast, http_get,
    lossy, next_message, offset_of, poll, printed, put, refused, until,
};

/// The cheapest password hashes.
const CHEAP: &[&str] = &["--bcrypt-cost=4"];

pub(super) const DENIED: &str = "etcdserver: permission denied";
pub(super) const NAMELESS: &str = "etcdserver: user name is empty";

/// A request with a token. An empty token is left out.
pub(crate) fn with<T>(token: &str, request: T) -> Request<T> {
    let mut request = Request::new(request);
    if !token.is_empty() {
        request.metadata_mut().insert("authorization", token.parse().expect("tokens are text"));
    }
    request
}

/// Runs `holdfast ctl` with the words of each line, as the root of [`populate`].
pub(crate) fn as_root(server: &Server, lines: &[&str]) {
    lines.iter().for_each(|line| ctl_lines(server, &[&format!("--user=root:r {line}")]));
}

async fn add_user(auth: &mut AuthClient, name: &str, password: &str) -> Result<(), Status> {
    let (name, password) = (name.to_owned(), password.to_owned());
    let request = pb::AuthUserAddRequest { name, password, ..Default::default() };
    auth.user_add(request).await.map(drop)
}

async fn grant_role(auth: &mut AuthClient, user: &str, role: &str) -> Result<(), Status> {
    let (user, role) = (user.to_owned(), role.to_owned());
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.map(drop)
}

pub(crate) async fn log_in(
    channel: &Channel,
    name: &str,
    password: &str,
) -> Result<String, Status> {
    let mut auth = AuthClient::new(channel.clone());
    let (name, password) = (name.to_owned(), password.to_owned());
    let answer = auth.authenticate(pb::AuthenticateRequest { name, password }).await?;
    Ok(answer.into_inner().token)
}

/// Adds root with the password "r", and bob with "b", who may read and write `[a, c)`. Then enables
/// authentication.
pub(crate) async fn populate(channel: &Channel) {
    let mut auth = AuthClient::new(channel.clone());
    for (name, password) in [("root", "r"), ("bob", "b")] {
        add_user(&mut auth, name, password).await.expect("is added");
    }
    grant_role(&mut auth, "root", "root").await.expect("is granted");
    auth.role_add(pb::AuthRoleAddRequest { name: "ab".into() }).await.expect("is added");
    let perm_type = authpb::permission::Type::Readwrite.into();
    let perm = authpb::Permission { perm_type, key: "a".into(), range_end: "c".into() };
    let grant = pb::AuthRoleGrantPermissionRequest { name: "ab".into(), perm: Some(perm) };
    auth.role_grant_permission(grant).await.expect("is granted");
    grant_role(&mut auth, "bob", "ab").await.expect("is granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("is enabled");
}

/// Starts a member with the users of [`populate`], and connects to it.
pub(crate) async fn populated(name: &str, flags: &[&str]) -> (Server, Channel) {
    let server = Server::start(name, &[CHEAP, flags].concat()).await;
    let channel = server.channel().await;
    populate(&channel).await;
    (server, channel)
}

#[tokio::test]
async fn a_login_is_needed_and_permissions_are_checked() {
    let server = Server::start("users", CHEAP).await;
    let channel = server.channel().await;
    let mut kv = server.kv().await;
    let text = "etcdserver: authentication is not enabled";
    refused(log_in(&channel, "root", "r").await, Code::FailedPrecondition, text);
    populate(&channel).await;
    refused(kv.put(put("a", "1")).await, Code::InvalidArgument, NAMELESS);
    refused(kv.range(get("a")).await, Code::InvalidArgument, NAMELESS);
    for token in ["x", "abcdefghijklmnop.1", "Bearer abcdefghijklmnop.1"] {
        let text = "etcdserver: invalid auth token";
        refused(kv.range(with(token, get("a"))).await, Code::Unauthenticated, text);
        refused(kv.put(with(token, put("a", "1"))).await, Code::Unauthenticated, text);
    }
    let text = "etcdserver: authentication failed, invalid user ID or password";
    refused(log_in(&channel, "bob", "x").await, Code::InvalidArgument, text);
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    let (letters, index) = bob.split_once('.').expect("a dot");
    assert!(letters.len() == 16 && letters.bytes().all(|byte| byte.is_ascii_alphabetic()), "{bob}");
    assert!(index.parse::<u64>().is_ok(), "{bob}");
    kv.put(with(&bob, put("a", "1"))).await.expect("bob may");
    kv.range(with(&format!("Bearer {bob}"), get("b"))).await.expect("bob may");
    refused(kv.put(with(&bob, put("c", "1"))).await, Code::PermissionDenied, DENIED);
    refused(kv.range(with(&bob, get("c"))).await, Code::PermissionDenied, DENIED);
    let mut maintenance = MaintenanceClient::new(channel.clone());
    maintenance.status(with(&bob, pb::StatusRequest {})).await.expect("anybody who says who");
    refused(maintenance.status(pb::StatusRequest {}).await, Code::InvalidArgument, NAMELESS);
    assert!(server.page("/health").contains(r#""health":"true""#), "health asks as root");

    // A change of a role takes effect at once, and simple tokens stay valid.
    let root = log_in(&channel, "root", "r").await.expect("the right password");
    let mut auth = AuthClient::new(channel.clone());
    let revoke = pb::AuthUserRevokeRoleRequest { name: "bob".into(), role: "ab".into() };
    let by_bob = auth.user_revoke_role(with(&bob, revoke.clone())).await;
    refused(by_bob, Code::PermissionDenied, DENIED);
    auth.user_revoke_role(with(&root, revoke)).await.expect("root may");
    refused(kv.range(with(&bob, get("a"))).await, Code::PermissionDenied, DENIED);
    let status = auth.auth_status(pb::AuthStatusRequest {}).await.expect("is open").into_inner();
    assert!(status.enabled && status.auth_revision == 8, "{status:?}");
    auth.auth_disable(with(&root, pb::AuthDisableRequest {})).await.expect("root may");
    kv.put(put("z", "1")).await.expect("nobody asks any more");
}

/// Anybody can read the metrics text, even a client that may read no key.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn with_authentication_on_metrics_show_keys_only_to_operators() {
    let spare = free_port();
    let flag = format!("--listen-metrics-urls=http://127.0.0.1:{spare}");
    let server = Server::start("usage", &[CHEAP[0], "--metrics-key-names", &flag]).await;
    let clients = server.port();
    server.kv().await.put(put("/secret/plans/1", "x")).await.expect("is put");
    let names_keys = |port| http_get(port, "/metrics").contains("secret");
    assert!(names_keys(clients) && names_keys(spare));
    populate(&server.channel().await).await;
    assert!(!names_keys(clients) && names_keys(spare));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn only_root_gets_the_report_of_a_take_over() {
    let (server, channel) = populated("users-report", &[]).await;
    for (name, password, has_report) in [("root", "r", true), ("bob", "b", false)] {
        let token = log_in(&channel, name, password).await.expect("the right password");
        let question = with(&token, Question { wants_report: true }.encode_to_vec().into());
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.expect("it is connected");
        let path = "/etcdserverpb.Maintenance/Status".parse().expect("a path");
        let answer = grpc.unary(question, path, Raw).await.expect("it is allowed").into_inner();
        assert_ne!(pb::StatusResponse::decode(&answer[..]).expect("a status").leader, 0);
        assert_eq!(Addition::decode(answer).expect("a status").report.is_some(), has_report);
    }
    ctl(&server, &["--user=root:r", "takeover", "status"]);
    let wait = |words: &str| {
        let line = format!("ctl --endpoints={} takeover status {words}", server.client_url(0));
        printed(&mut holdfast(&Vec::from_iter(line.split(' ')))).0
    };
    // Only the first wait can succeed, and no time would help the others.
    let waits = ["--user=root:r", "--user=root:r --back", "--user=root:x", "--user=bob:b"];
    assert_eq!(waits.map(|words| wait(&format!("{words} --wait=1h"))), [0, 1, 2, 1].map(Some));
    for (user, command) in
        [("--user=bob:b", "status"), ("--user=bob:b", "next"), ("--user=", "status")]
    {
        let ran = ctl_at(&server.client_url(0), &[user, "takeover", command]);
        fails(ran, "takeover needs a user with the role root");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_stream_has_the_permissions_of_the_user_who_opened_it() {
    let (server, channel) = populated("users_streams", &[]).await;
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    let root = log_in(&channel, "root", "r").await.expect("the right password");
    let requests = tokio_stream_of(vec![create(watch("a", 0)), create(watch("z", 0))]);
    let told = WatchClient::new(channel.clone()).watch(with(&bob, requests)).await;
    let mut told = told.expect("opens").into_inner();
    let first = next_message(&mut told).await;
    assert!(first.created && !first.canceled, "{first:?}");
    let second = next_message(&mut told).await;
    assert!(second.created && second.canceled && second.watch_id == -1, "{second:?}");
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!(second.cancel_reason, reason);

    let mut lease = LeaseClient::new(channel.clone());
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    lease.lease_grant(with(&bob, grant)).await.expect("anybody who says who");
    let mut kv = server.kv().await;
    let attached = |key: &str| pb::PutRequest { lease: 7, ..put(key, "1") };
    kv.put(with(&bob, attached("a"))).await.expect("bob may");
    let mut renewed = Renewing::open(&channel, &bob, 7).await;
    assert_eq!(renewed.next().await, (7, 60));
    kv.put(with(&root, attached("z"))).await.expect("root may");
    let renewal = tokio_stream_of(vec![pb::LeaseKeepAliveRequest { id: 7 }]);
    let answer = lease.lease_keep_alive(with(&bob, renewal)).await;
    let refusal = match answer {
        Ok(stream) => stream.into_inner().message().await.map(drop),
        Err(status) => Err(status),
    };
    refused(refusal, Code::PermissionDenied, DENIED);
    // Earlier renewals are answered before the stream ends.
    let renewals = [404, 7, 405].map(|id| pb::LeaseKeepAliveRequest { id });
    let both = lease.lease_keep_alive(with(&bob, tokio_stream_of(renewals.to_vec()))).await;
    let mut both = both.expect("opens").into_inner();
    let first = next_message(&mut both).await;
    assert_eq!((first.id, first.ttl), (404, 0));
    refused(both.message().await, Code::PermissionDenied, DENIED);
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    refused(lease.lease_revoke(with(&bob, revoke)).await, Code::PermissionDenied, DENIED);
}

pub(crate) fn tokio_stream_of<T: Send + 'static>(items: Vec<T>) -> impl Stream<Item = T> {
    // Keep the request stream open, or the member would end the call after its last answer.
    tokio_stream::iter(items).chain(tokio_stream::pending())
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_token_is_valid_on_every_member_until_that_member_restarts() {
    let mut cluster = Cluster::prepare("users_three", 3);
    cluster.layout.flags.extend(CHEAP.iter().map(|flag| flag.to_string()));
    cluster.start_missing();
    let mut channels = Vec::new();
    for at in 0..3 {
        cluster.says(at, READY).await;
        channels.push(cluster.channel(at).await);
    }
    populate(&channels[0]).await;
    // A token from one member is valid on all members at once.
    let bob = log_in(&channels[1], "bob", "b").await.expect("the right password");
    for channel in &channels {
        let mut kv = KvClient::new(channel.clone());
        kv.put(with(&bob, put("a", "1"))).await.expect("bob may");
        let local = pb::RangeRequest { serializable: true, ..get("a") };
        kv.range(with(&bob, local)).await.expect("bob may");
        refused(kv.range(with(&bob, get("z"))).await, Code::PermissionDenied, DENIED);
    }
    cluster.kill(2);
    cluster.start(2);
    let channel = cluster.channel(2).await;
    let mut kv = KvClient::new(channel.clone());
    let text = "etcdserver: invalid auth token";
    // Unavailable until the member knows a leader, and has caught up with the state of
    // authentication.
    let ask = async || kv.range(with(&bob, get("a"))).await;
    let is_unavailable = |status: &Status| status.code() == Code::Unavailable;
    let answer = poll("it is available", ask, |it| !it.as_ref().is_err_and(is_unavailable)).await;
    refused(answer, Code::Unauthenticated, text);
    let again = log_in(&channel, "bob", "b").await.expect("the right password");
    kv.range(with(&again, get("a"))).await.expect("bob may");
    // The other members still accept the first token.
    KvClient::new(channels[0].clone()).range(with(&bob, get("a"))).await.expect("bob may");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn signed_tokens_become_invalid_when_users_change() {
    let key = concat!(env!("CARGO_MANIFEST_DIR"), "/member/src/auth/jwt/testdata/p256.pem");
    let flag = format!("--auth-token=jwt,sign-method=ES256,priv-key={key},ttl=1h");
    let (server, channel) = populated("users_jwt", &[&flag]).await;
    let mut kv = server.kv().await;
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    assert_eq!(bob.split('.').count(), 3, "{bob}");
    let mut leases = pb::LeaseClient::new(channel.clone());
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    leases.lease_grant(with(&bob, grant)).await.expect("bob may");
    kv.put(with(&bob, pb::PutRequest { lease: 7, ..put("a", "1") })).await.expect("bob may");
    let root = log_in(&channel, "root", "r").await.expect("the right password");
    let mut auth = AuthClient::new(channel.clone());
    let add = pb::AuthRoleAddRequest { name: "other".into() };
    auth.role_add(with(&root, add)).await.expect("root may");
    let old = "etcdserver: revision of auth store is old";
    refused(kv.put(with(&bob, put("a", "1"))).await, Code::InvalidArgument, old);
    refused(kv.range(with(&bob, get("a"))).await, Code::InvalidArgument, old);
    // An outdated token may renew a missing lease. That must not let it renew a real one.
    let mut renewing = Renewing::open(&channel, &bob, 8).await;
    renewing.next().await;
    renewing.renew(7);
    refused(renewing.answers.message().await, Code::InvalidArgument, old);
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    kv.range(with(&bob, get("a"))).await.expect("bob may");
    let mut damaged = bob.into_bytes();
    let at = damaged.len() - 10;
    damaged[at] = if damaged[at] == b'x' { b'y' } else { b'x' };
    let damaged = String::from_utf8(damaged).expect("still text");
    let text = "etcdserver: invalid auth token";
    refused(kv.range(with(&damaged, get("a"))).await, Code::Unauthenticated, text);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn no_password_or_token_is_logged_and_no_password_is_stored() {
    let mut server =
        Server::start("users_secrets", &["--bcrypt-cost=4", "--log-level=debug"]).await;
    let channel = server.channel().await;
    let mut auth = AuthClient::new(channel.clone());
    let password = "correct-horse-battery-staple";
    add_user(&mut auth, "root", password).await.expect("is added");
    let long = "x".repeat(73);
    let refusal = add_user(&mut auth, "bob", &long).await;
    refused(refusal, Code::Unknown, "bcrypt: password length exceeds 72 bytes");
    grant_role(&mut auth, "root", "root").await.expect("is granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("is enabled");
    let token = log_in(&channel, "root", password).await.expect("the right password");
    let wrong = log_in(&channel, "root", "wrong-horse-battery-staple").await;
    assert!(wrong.is_err());
    let said = server.said();
    server.kill();
    let log: Vec<u8> =
        server.segments().iter().flat_map(|file| std::fs::read(file).expect("is read")).collect();
    for secret in ["horse-battery", &token] {
        assert!(!said.contains(secret), "the member's log has {secret:?}");
    }
    assert!(offset_of(&log, "horse-battery").is_none(), "the write-ahead log has the password");
    assert!(offset_of(&log, "$2a$04$").is_some(), "it has its hash");
    // Users survive a restart of the process.
    server.launch();
    let channel = server.cluster.channel(0).await;
    log_in(&channel, "root", password).await.expect("the right password");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn check_perf_logs_in_once_and_the_details_of_a_user_ignore_the_format_table() {
    // With this cost, the logins of 50 clients would outlast the command's timeout.
    let server = Server::start("users-check-perf", &["--bcrypt-cost=12"]).await;
    ctl_lines(
        &server,
        &["role add root", "user add root:r", "user grant-role root root", "auth enable"],
    );
    let endpoint = format!("--endpoints={}", server.client_url(0));
    let mut check = holdfast(&["ctl", &endpoint, "--user=root:r", "check", "perf"]);
    let mut check = check.stdout(Stdio::piped()).spawn().expect("the binary runs");
    until("the check writes", async || {
        assert_eq!(check.try_wait().expect("it is a child"), None);
        !ctl(&server, &["--user=root:r", "get", "--prefix", "/", "--keys-only", "--limit=1"])
            .is_empty()
    })
    .await;
    kill_process(Pid::from_child(&check), Signal::INT).expect("it runs");
    let said = lossy(&check.wait_with_output().expect("it ends").stdout);
    assert!(said.contains("Throughput") && !said.contains("ERROR"), "{said}");

    let details =
        |format| ctl(&server, &["--user=root:r", "user", "get", "root", "--detail", format]);
    assert_eq!(details("-wtable"), details("-wsimple"));
}
