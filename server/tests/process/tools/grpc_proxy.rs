//! Tests of `holdfast grpc-proxy` with the binary: keys, watches, leases, users and certificates.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_cli::ctl::client::Client;
use holdfast_cli::ctl::from_flags;
use holdfast_client::keeper::{Keeper, Renewal};
use holdfast_client::watches::Watches;
use holdfast_jepsen::harness::Signal;
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use pb::{AuthClient, KvClient, LeaseClient, MaintenanceClient};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic::codegen::tokio_stream;
use tonic::transport::Endpoint;

use crate::api::streams::{self, Renewing, Watching, watch};
use crate::cluster::members::requiring;
use crate::proto::{etcdserverpb as pb, v3electionpb as epb, v3lockpb as lpb};
use crate::rig::{
    self, Server, blocking_poll, ctl_at, ctl_lines, fails, get, has_all, http_get, put, put_all,
    range, refused, succeeds, until_page,
};
use crate::security::users::{as_root, log_in, populate, with};
use crate::tools::proxies::Proxy;

const PATIENCE: Duration = Duration::from_secs(40);

async fn started(name: &str, endpoint: &str, flags: &[&str]) -> Proxy {
    let mut proxy = Proxy::prepare(name);
    proxy.start("grpc-proxy", &[&["--endpoints", endpoint], flags].concat(), None);
    proxy.cluster.says(0, "started gRPC proxy").await;
    proxy
}

/// Starts a member, and a proxy with these flags in front of it.
async fn fronted(name: &str, flags: &[&str]) -> (Server, Proxy) {
    let server = Server::start(name, &["--bcrypt-cost=4"]).await;
    let proxy = started(&format!("{name}-front"), &server.client_url(0), flags).await;
    (server, proxy)
}

/// Runs `holdfast ctl` through a proxy. Returns whether it succeeded, and its output.
fn ctl(proxy: &Proxy, args: &[&str]) -> (bool, String) {
    ctl_at(&proxy.address(), args)
}

/// The client of `holdfast ctl` for a user with the password `pw`.
async fn client_of(proxy: &Proxy, user: &str) -> Client {
    let flags = [format!("--endpoints={}", proxy.address()), format!("--user={user}:pw")];
    from_flags::client(flags.map(String::into_bytes).to_vec()).await.expect("they fit")
}

/// Runs `holdfast ctl` through a proxy until the output contains `text`.
fn ctl_until(proxy: &Proxy, args: &[&str], text: &str) -> String {
    blocking_poll(&format!("{args:?} says {text:?}"), || {
        let (_, said) = ctl(proxy, args);
        (said.contains(text), said)
    })
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn clients_of_a_proxy_see_only_the_keys_of_its_namespace() {
    let (server, mut proxy) = fronted("proxy-space", &["--namespace=app/"]).await;
    let ok = |args: &[&str], expected: &str| assert_eq!(succeeds(ctl(&proxy, args)), expected);
    ok(&["put", "a", "1"], "OK\n");
    ok(&["put", "b", "2"], "OK\n");
    ok(&["get", "", "--from-key"], "a\n1\nb\n2\n");
    ok(&["get", "a", "--consistency=s"], "a\n1\n");
    ok(&["put", "a", "3"], "OK\n");
    ok(&["get", "a", "--consistency=s"], "a\n3\n");
    ok(&["del", "b"], "1\n");
    ok(&["lock", "door", "echo", "in"], "in\n");
    let members = succeeds(ctl(&proxy, &["member", "list", "-w", "fields"]));
    has_all(&members, &["\"ClientURL\" : \"127.0.0.1:23790\""]);
    let found = server.read(range("\0", "\0")).await.kvs;
    let keys: Vec<&[u8]> = found.iter().map(|pair| &pair.key[..]).collect();
    assert_eq!(keys, [b"app/a"]);
    let port = proxy.cluster.layout.ports[0].0;
    for path in ["/health", "/proxy/health"] {
        has_all(&http_get(port, path), &["200 OK", "{\"health\":\"true\",\"reason\":\"\"}"]);
    }
    has_all(&http_get(port, "/metrics"), &["200 OK", "etcd_server_has_leader 1"]);
    has_all(&http_get(port, "/proxy/metrics"), &["etcd_grpc_proxy_cache_misses_total 2"]);
    has_all(&http_get(port, "/version"), &["404 Not Found"]);
    has_all(&http_get(port, "/debug/pprof/"), &["404 Not Found"]);
    let profiled = started("proxy-profile", &server.client_url(0), &["--enable-pprof"]).await;
    let port = profiled.cluster.layout.ports[0].0;
    has_all(&http_get(port, "/debug/pprof/cmdline"), &["200 OK", "grpc-proxy\0start"]);
    has_all(&http_get(port, "/debug/pprof/profile?seconds=0"), &["400 Bad Request"]);
    let said = proxy.refuses("grpc-proxy", &["--resolver-prefix=/p"], None);
    has_all(&said, &["invalid resolver-ttl 0"]);
}

/// Asserts that a namespace has refused a call, and has named the flag that allows it.
fn is_beyond<T: std::fmt::Debug>(result: Result<T, tonic::Status>, area: &str) {
    let status = result.expect_err("it reaches beyond the namespace");
    assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
    has_all(status.message(), &[&format!("--namespace-allow={area}")]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_namespace_refuses_the_calls_that_concern_the_whole_cluster() {
    let (server, proxy) = fronted("proxy-whole", &["--namespace=app/"]).await;
    server.put_all([put("other", "old"), put("other", "new")]).await;
    let file = proxy.cluster.path("copy.db");
    let save = ["snapshot", "save", &file];
    for (args, area) in [
        (&save[..], "snapshots"),
        (&["compact", "3"], "compaction"),
        (&["endpoint", "hashkv"], "maintenance"),
        (&["member", "add", "new", "--learner", "--peer-urls=http://127.0.0.1:1"], "members"),
        (&["role", "list"], "users"),
    ] {
        fails(ctl(&proxy, args), &format!("--namespace-allow={area}"));
    }
    let channel = proxy.channel().await;
    let raise = pb::AlarmRequest { action: 1, member_id: 1, alarm: 1 };
    is_beyond(MaintenanceClient::new(channel.clone()).alarm(raise).await, "maintenance");
    assert_eq!(rig::ctl(&server, &["get", "other", "--rev=2"]), "other\nold\n");
    for args in [&["endpoint", "health"], &["endpoint", "status"], &["auth", "status"]] {
        succeeds(ctl(&proxy, args));
    }

    // Kubernetes' API server announces each compaction.
    let mut kv = KvClient::new(channel);
    let to = |revision| pb::CompactionRequest { revision, physical: false };
    kv.put(put("compact_rev_key", "3")).await.expect("is put");
    is_beyond(kv.compact(to(4)).await, "compaction");
    kv.compact(to(3)).await.expect("it was announced");

    let flags = ["--namespace=app/", "--namespace-allow=snapshots,compaction"];
    let open = started("proxy-whole-open", &server.client_url(0), &flags).await;
    assert!(ctl(&open, &save).0 && ctl(&open, &["compact", "4"]).0);
    assert!(!ctl(&open, &["role", "list"]).0, "the other areas stay closed");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_lease_does_not_lead_out_of_a_namespace() {
    let (server, proxy) = fronted("proxy-leases", &["--namespace=app/"]).await;
    let channel = proxy.channel().await;
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
    let (empty, own, shared, foreign) = (1, 2, 3, 4);
    for id in [empty, own, shared, foreign] {
        leases.lease_grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.expect("is granted");
    }
    let on = |lease, key: &str| pb::PutRequest { lease, ..put(key, "1") };
    // The proxy remembers a lease of this size, and must still check its revocation.
    put_all(&mut kv, (0..70).map(|key| on(shared, &format!("k{key}"))).chain([on(own, "a")])).await;
    server.put_all([on(shared, "app"), on(foreign, "other")]).await;

    is_beyond(leases.lease_revoke(pb::LeaseRevokeRequest { id: foreign }).await, "leases");
    is_beyond(leases.lease_revoke(pb::LeaseRevokeRequest { id: shared }).await, "leases");
    is_beyond(kv.put(on(foreign, "b")).await, "leases");
    let around = |request| {
        let failure = vec![pb::RequestOp { request: Some(request) }];
        pb::TxnRequest { failure, ..Default::default() }
    };
    let nested = around(Request::RequestTxn(around(Request::RequestPut(on(foreign, "b")))));
    is_beyond(kv.txn(nested).await, "leases");
    let mut locks = lpb::LockClient::new(channel.clone());
    let lock = |lease| lpb::LockRequest { name: "door".into(), lease };
    is_beyond(locks.lock(lock(foreign)).await, "leases");
    assert_eq!(locks.lock(lock(own)).await.expect("is free").into_inner().key, "door/2");
    let mut elections = epb::ElectionClient::new(channel);
    let campaign = |lease| epb::CampaignRequest { name: "post".into(), lease, value: "me".into() };
    is_beyond(elections.campaign(campaign(foreign)).await, "leases");
    let leader = elections.campaign(campaign(own)).await.expect("is alone").into_inner().leader;
    let proclaim = |leader| epb::ProclaimRequest { leader, value: "still me".into() };
    let moved = leader.clone().map(|leader| epb::LeaderKey { lease: foreign, ..leader });
    is_beyond(elections.proclaim(proclaim(moved)).await, "leases");
    elections.proclaim(proclaim(leader)).await.expect("it leads");
    for args in [&["lease", "keep-alive", "--once"][..], &["lease", "timetolive"]] {
        let well = ["1", "2", "3", "4"].map(|id| ctl(&proxy, &[args, &[id]].concat()).0);
        assert_eq!(well, [true, true, true, false], "{args:?}");
    }
    let renewals = [foreign, own].map(|id| pb::LeaseKeepAliveRequest { id });
    let answers = leases.lease_keep_alive(tokio_stream::iter(renewals)).await;
    let (mut answers, mut alive) = (answers.expect("it opens").into_inner(), BTreeSet::new());
    while let Some(answer) = answers.message().await.expect("a foreign lease ends no call") {
        alive.insert((answer.id, answer.ttl > 0));
    }
    assert_eq!(alive, BTreeSet::from([(foreign, false), (own, true)]));
    let listed = BTreeSet::from_iter(streams::leases(&mut leases).await);
    assert_eq!(listed, BTreeSet::from([empty, own, shared]));
    for id in [empty, own] {
        leases.lease_revoke(pb::LeaseRevokeRequest { id }).await.expect("it has no foreign key");
    }
    let again = leases.lease_revoke(pb::LeaseRevokeRequest { id: own }).await;
    refused(again, Code::NotFound, "etcdserver: requested lease not found");

    let flags = ["--namespace=app/", "--namespace-allow=leases"];
    let open = started("proxy-leases-open", &server.client_url(0), &flags).await;
    assert_eq!(rig::ctl(&server, &["get", "other"]), "other\n1\n");
    assert!(ctl(&open, &["lease", "revoke", "4"]).0);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn watches_are_shared_and_outlive_a_member() {
    let (mut server, proxy) = fronted("proxy-watch", &[]).await;
    let mut kv = KvClient::new(proxy.channel().await);
    kv.put(put("a", "1")).await.expect("is put");
    let mut all = Vec::new();
    for start in [0, 2, 3] {
        let (mut watching, _) = Watching::open(proxy.channel().await, watch("a", start)).await;
        if start == 2 {
            assert_eq!(watching.events(1).await, ["r2 put a=1"]);
        }
        all.push(watching);
    }
    kv.put(put("a", "2")).await.expect("is put");
    for watching in &mut all {
        assert_eq!(watching.events(1).await, ["r3 put a=2"]);
    }
    let port = proxy.cluster.layout.ports[0].0;
    until_page(port, "/proxy/metrics", "watchers_coalescing_total 2").await;
    server.kill_and_restart().await;
    let mut direct = server.kv().await;
    direct.put(put("a", "3")).await.expect("is put");
    for watching in &mut all {
        assert_eq!(watching.events(1).await, ["r4 put a=3"]);
    }
    // A start revision that was compacted ends the watch.
    direct.compact(pb::CompactionRequest { revision: 4, physical: false }).await.expect("is done");
    let (mut watching, _) = Watching::open(proxy.channel().await, watch("a", 2)).await;
    let ended = watching.responses.message().await.expect("no error").expect("it is told");
    assert!(ended.canceled && ended.compact_revision == 4, "{ended:?}");
}

/// Forwards connections to a member, and can cut them.
struct Relay {
    address: String,
    connections: Arc<Mutex<JoinSet<()>>>,
}

impl Relay {
    async fn to(member: u16) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        let connections: Arc<Mutex<JoinSet<()>>> = Arc::default();
        let own = connections.clone();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                own.lock().expect("nobody has panicked").spawn(async move {
                    let member = TcpStream::connect(("127.0.0.1", member)).await;
                    // Either side may close the connection at any time.
                    drop(copy_bidirectional(&mut client, &mut member.expect("it listens")).await);
                });
            }
        });
        Relay { address, connections }
    }

    fn cut(&self) {
        self.connections.lock().expect("nobody has panicked").abort_all();
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_log_names_the_endpoints_that_the_members_have_told() {
    let server = Server::start("proxy-sync", &[]).await;
    let relay = Relay::to(server.port()).await;
    let flags = ["--endpoints-auto-sync-interval=50ms"];
    let proxy = started("proxy-sync-front", &relay.address, &flags).await;
    let line = format!("by autoSync\",\"endpoints\":\"{}\"", server.layout.client_url(0));
    proxy.cluster.says(0, &line).await;
}

/// Kubernetes' client asks for an error if there is no leader. The proxy must not send that error
/// when it replaces a broken connection, however long that connection was idle.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_quiet_watch_does_not_notice_a_new_connection() {
    let server = Server::start("proxy-quiet", &[]).await;
    let relay = Relay::to(server.port()).await;
    let proxy = started("proxy-quiet-front", &relay.address, &[]).await;
    let (mut watching, _) =
        Watching::open_as(proxy.channel().await, watch("a", 0), requiring).await;
    // Longer than the proxy waits for a new leader.
    sleep(Duration::from_secs(6)).await;
    relay.cut();
    server.kv().await.put(put("a", "1")).await.expect("is put");
    assert_eq!(watching.events(1).await, ["r2 put a=1"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn watches_and_renewals_go_on_after_their_token_has_become_invalid() {
    let server = Server::start("proxy-token", &["--bcrypt-cost=4"]).await;
    let add_ann = || as_root(&server, &["user add ann:pw", "user grant-role ann root"]);
    as_root(&server, &["user add root:r", "auth enable"]);
    add_ann();
    let relay = Relay::to(server.port()).await;
    let proxy = started("proxy-token-front", &relay.address, &[]).await;
    let ann = async || client_of(&proxy, "ann").await;
    let (watcher, holder, latecomer) = (ann().await, ann().await, ann().await);
    latecomer.connect().await.expect("it logs in");
    let lease = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    holder.ask(&pb::LEASE_GRANT, &lease).await.expect("is granted");
    let mut watches = Watches::new(&watcher);
    watches.add(watch("a", 0));
    watches.created().await.expect("it is permitted");

    // A user's tokens end with the user.
    as_root(&server, &["user delete ann"]);
    add_ann();
    relay.cut();
    as_root(&server, &["put a 1"]);
    let message = timeout(PATIENCE, watches.next()).await.expect("in time");
    assert_eq!((message.end, message.answer.events.len()), (None, 1));
    let mut late = Watches::new(&latecomer);
    late.add(watch("a", 0));
    assert_eq!(late.created().await, Ok(()), "a new watch with an old token");
    let renewal = Keeper::new(&holder, 7, None).next().await;
    assert!(matches!(renewal, Renewal::Done(_)), "{renewal:?}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_open_call_renews_leases_until_its_user_is_deleted() {
    let server = Server::start("proxy-expiry", &["--bcrypt-cost=4", "--auth-token-ttl=3"]).await;
    let proxy = started("proxy-expiry-front", &server.client_url(0), &[]).await;
    populate(&server.channel().await).await;
    let channel = proxy.channel().await;
    let bob = log_in(&channel, "bob", "b").await.expect("the right password");
    let mut renewing = Renewing::open(&channel, &bob, 7).await;
    renewing.next().await;
    sleep(Duration::from_millis(3_500)).await;
    let read = KvClient::new(channel).range(with(&bob, get("a"))).await;
    let invalid = "etcdserver: invalid auth token";
    refused(read, Code::Unauthenticated, invalid);
    // The call outlasts its token.
    renewing.renew(7);
    renewing.next().await;
    as_root(&server, &["user delete bob"]);
    renewing.renew(7);
    refused(renewing.answers.message().await, Code::Unauthenticated, invalid);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn clients_without_a_login_lose_their_access_when_authentication_begins() {
    let (server, proxy) = fronted("proxy-decides", &[]).await;
    ctl_lines(&server, &["user add root:pw", "user grant-role root root"]);
    let channel = proxy.channel().await;
    let (mut old, _) = Watching::open(channel.clone(), watch("a/1", 0)).await;
    // This call has no watch left, so no member can end it.
    let (mut idle, _) = Watching::open(channel.clone(), watch("b", 0)).await;
    idle.ask(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 })).await;
    assert!(idle.responses.message().await.expect("no error").is_some_and(|it| it.canceled));
    // The event shows that the proxy's own watch exists.
    server.kv().await.put(put("a/1", "1")).await.expect("is put");
    assert_eq!(old.events(1).await, ["r2 put a/1=1"]);
    let mut elections = epb::ElectionClient::new(channel.clone());
    let observed = elections.observe(epb::LeaderRequest { name: "a".into() }).await;
    let mut observed = observed.expect("it opens").into_inner();
    observed.message().await.expect("it has a leader");
    let mut kv = KvClient::new(channel.clone());
    let cached = pb::RangeRequest { serializable: true, ..get("a/1") };
    kv.range(cached.clone()).await.expect("is read");
    ctl_lines(&server, &["put other 1", "compact 3"]);

    let enabled =
        AuthClient::new(server.channel().await).auth_enable(pb::AuthEnableRequest {}).await;
    enabled.expect("there is a root");
    refused(kv.range(cached).await, Code::InvalidArgument, "etcdserver: user name is empty");
    let (_, refusal) = Watching::open(channel, watch("a/1", 0)).await;
    let reason = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    assert_eq!((refusal.canceled, &refusal.cancel_reason[..]), (true, reason));
    rig::ctl(&server, &["put", "a/1", "2", "--user=root:pw"]);
    idle.ask(RequestUnion::CreateRequest(watch("b", 0))).await;
    let progress = timeout(PATIENCE, old.responses.message()).await.expect("in time");
    let header = progress.expect("no error").and_then(|it| it.header);
    assert_eq!(header.map(|it| it.revision), Some(3), "the client can resume after the compaction");
    for mut watching in [idle, old] {
        let end = timeout(PATIENCE, watching.responses.message()).await.expect("in time");
        assert_eq!(end.map_err(|status| status.code()), Err(Code::Unavailable));
    }
    let end = timeout(PATIENCE, observed.message()).await.expect("in time");
    assert_eq!(end.map_err(|status| status.code()), Err(Code::Unavailable));
    has_all(&proxy.cluster.page(0, "/health"), &["200 OK"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_lost_permission_ends_exactly_the_watches_that_needed_it() {
    let server = Server::start("proxy-lost", &["--bcrypt-cost=4"]).await;
    let root = |line: &str| as_root(&server, &[line]);
    as_root(&server, &["user add root:r", "auth enable"]);
    let relay = Relay::to(server.port()).await;
    let proxy = started("proxy-lost-front", &relay.address, &[]).await;
    // The watches 1 and 2 of a user share a watch of the proxy. All users watch the same keys.
    let watching = async |user: &str| {
        root(&format!("user add {user}:pw"));
        root(&format!("role add {user}"));
        root(&format!("user grant-role {user} {user}"));
        root(&format!("role grant-permission {user} read a"));
        root(&format!("role grant-permission {user} read b"));
        let client = client_of(&proxy, user).await;
        let mut watches = Watches::new(&client);
        assert_eq!(["a", "a", "b"].map(|key| watches.add(watch(key, 0))), [1, 2, 3]);
        watches.created().await.expect("they are permitted");
        watches
    };
    let (mut ann, mut bob) = (watching("ann").await, watching("bob").await);
    let next = async |watches: &mut Watches| {
        let message = timeout(PATIENCE, watches.next()).await.expect("in time");
        (message.id, message.answer.events.len(), message.end)
    };
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let (event, ended) = (|id| (id, 1, None), |id| (id, 0, Some(denied.to_owned())));
    root("put a 1");
    for watches in [&mut ann, &mut bob] {
        assert_eq!([next(watches).await, next(watches).await], [event(1), event(2)]);
    }
    root("role revoke-permission ann a");
    root("put a 2");
    assert_eq!([next(&mut ann).await, next(&mut ann).await], [ended(1), ended(2)]);
    assert_eq!([next(&mut bob).await, next(&mut bob).await], [event(1), event(2)]);

    // The proxy learns of this loss only when it resumes its watch.
    proxy.cluster.signal(0, Signal::STOP).expect("it runs");
    relay.cut();
    until_page(server.port(), "/metrics", "mvcc_watcher_total 0\n").await;
    root("role revoke-permission bob a");
    root("put a 3");
    proxy.cluster.signal(0, Signal::CONT).expect("it is stopped");
    assert_eq!([next(&mut bob).await, next(&mut bob).await], [ended(1), ended(2)]);
    root("put b 1");
    assert_eq!([next(&mut ann).await, next(&mut bob).await], [event(3), event(3)]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn new_watches_skip_a_member_that_is_silent() {
    // Without transactions, the proxy checks the permission with a read.
    let server = Server::start("proxy-silent", &["--max-txn-ops=0"]).await;
    let frozen = Server::start("proxy-silent-frozen", &["--max-txn-ops=0"]).await;
    let both = ["--endpoints", &frozen.client_url(0)];
    let proxy = started("proxy-silent-front", &server.client_url(0), &both).await;
    let channel = proxy.channel().await;
    let mut members = BTreeSet::new();
    while members.len() < 2 {
        let answer = KvClient::new(channel.clone()).range(get("a")).await.expect("it serves");
        members.insert(answer.into_inner().header.expect("it has one").member_id);
    }
    frozen.signal(0, Signal::STOP).expect("it runs");
    for _ in 0..3 {
        assert!(!Watching::open(channel.clone(), watch("a", 0)).await.1.canceled);
    }
    for _ in 0..4 {
        let read =
            timeout(PATIENCE, async { KvClient::new(channel.clone()).range(get("a")).await });
        read.await.expect("it went to the frozen member").expect("it serves");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_thousand_watchers_share_one_watch_at_the_member() {
    let (server, proxy) = fronted("proxy-thousand", &[]).await;
    let channel = proxy.channel().await;
    let mut all = Vec::new();
    for _ in 0..1000 {
        all.push(Watching::open(channel.clone(), watch("a", 0)).await.0);
    }
    server.kv().await.put(put("a", "1")).await.expect("is put");
    for watching in &mut all {
        assert_eq!(watching.events(1).await, ["r2 put a=1"]);
    }
    until_page(server.port(), "/metrics", "mvcc_watcher_total 1\n").await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn clients_that_do_not_read_hold_nobody_up() {
    let (server, proxy) = fronted("proxy-slow", &[]).await;
    let value = "x".repeat(1 << 20);
    server.put_all((0..20).map(|key| put(&format!("large/{key}"), &value))).await;
    let mut unread = Vec::new();
    for _ in 0..6 {
        let mut kv = KvClient::new(proxy.channel().await);
        unread.push(kv.range_stream(range("\0", "\0")).await.expect("it begins"));
    }
    let mut kv = KvClient::new(proxy.channel().await);
    // After some of these reads, the other clients' buffers are full.
    for _ in 0..200 {
        let found = timeout(PATIENCE, kv.range(get("a"))).await;
        found.expect("it waits for clients that do not read").expect("it serves");
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn many_renewals_at_once_are_all_answered() {
    let (_server, proxy) = fronted("proxy-renewals", &[]).await;
    let endpoint = Endpoint::from_shared(proxy.cluster.layout.client_url(0)).expect("is a URL");
    // The crate h2 limits unread small frames in proportion to the window, so use a large window.
    let channel = endpoint.initial_connection_window_size(1 << 30).connect().await;
    let mut leases = LeaseClient::new(channel.expect("it listens"));
    leases.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 }).await.expect("is granted");
    let asked = vec![pb::LeaseKeepAliveRequest { id: 7 }; 20_000];
    let answers = leases.lease_keep_alive(tokio_stream::iter(asked.clone())).await;
    let (mut answers, mut count) = (answers.expect("it opens").into_inner(), 0);
    loop {
        let answer = timeout(PATIENCE, answers.message()).await.expect("in time");
        let Some(answer) = answer.expect("no error") else { break };
        assert!(answer.ttl > 500, "{answer:?}");
        count += 1;
    }
    assert_eq!(count, asked.len(), "the call ends when all are answered");
}

#[tokio::test]
async fn the_proxy_passes_logins_and_leases_through_to_the_cluster() {
    let (server, proxy) = fronted("proxy-users", &[]).await;
    let granted = succeeds(ctl(&proxy, &["lease", "grant", "100"]));
    let lease = granted.split(' ').nth(1).unwrap_or_default().to_owned();
    let kept = format!("lease {lease} keepalived with TTL(100)\n");
    assert_eq!(ctl(&proxy, &["lease", "keep-alive", "--once", &lease]), (true, kept));
    rig::ctl(&server, &["lease", "revoke", &lease]);
    fails(ctl(&proxy, &["lease", "keep-alive", "--once", &lease]), "requested lease not found");

    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        succeeds(ctl(&proxy, &Vec::from_iter(line.split(' '))));
    }
    fails(ctl(&proxy, &["put", "a", "1"]), "user name is empty");
    let user = "--user=root:pw";
    assert_eq!(succeeds(ctl(&proxy, &["put", "a", "1", user])), "OK\n");
    assert_eq!(succeeds(ctl(&proxy, &["get", "a", user, "--consistency=s"])), "a\n1\n");
    // The cached answer is not for others.
    fails(ctl(&proxy, &["get", "a", "--consistency=s"]), "user name is empty");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn proxies_know_each_other_and_speak_tls() {
    let server = Server::start("proxy-tls", &[]).await;
    let mut first = Proxy::prepare("proxy-tls-first");
    let (_, [certificate, key]) = first.cluster.certify("front");
    let url = server.layout.client_url(0);
    let register = ["--endpoints", &url, "--resolver-prefix=/proxies", "--resolver-ttl=10"];
    let named = format!("--advertise-client-url={}", first.address());
    first.start("grpc-proxy", &[&register[..], &[&certificate, &key, &named]].concat(), None);
    let mut second = Proxy::prepare("proxy-tls-second");
    let named = format!("--advertise-client-url={}", second.address());
    second.start("grpc-proxy", &[&register[..], &[&named]].concat(), None);
    ctl_until(&second, &["member", "list"], &first.address());
    let list = ctl_until(&second, &["member", "list"], &second.address());
    assert_eq!(list.lines().count(), 2, "{list}");
    let trusted = format!("--cacert={}", first.cluster.path("ca.crt"));
    ctl_until(&first, &["put", "a", "1", &trusted], "OK");
    let (well, said) = ctl(&first, &["get", "a", "--command-timeout=1s"]);
    assert!(!well, "it serves TLS alone: {said}");
    let shown = format!("--cert={}", first.cluster.path("front.crt"));
    let said = second.refuses("grpc-proxy", &["--endpoints", &url, &shown], None);
    has_all(&said, &["cert has non empty Common Name (front)"]);
}

/// etcd 3.7.1 and its proxy never send trailers in the middle of a message, which Go's client would
/// report as `unexpected EOF`. They reset a running call with CANCEL, which that client reports as
/// DeadlineExceeded.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_deadline_within_an_answer_resets_its_stream() {
    let (server, proxy) = fronted("proxy-cut", &[]).await;
    proxy.kv().await.put(put("a", &"x".repeat(200_000))).await.expect("it is stored");
    let cut = async |address| {
        let socket = TcpStream::connect(address).await.expect("it listens");
        let (mut client, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
        tokio::spawn(connection);
        // On a busy machine, the deadline can pass before the answer begins.
        for seconds in [1, 5, 30] {
            let request = ::http::Request::post("http://x/etcdserverpb.KV/Range")
                .header("content-type", "application/grpc")
                .header("grpc-timeout", format!("{seconds}S"));
            let request = request.body(()).expect("it is valid");
            let (response, mut body) = client.send_request(request, false).expect("it is open");
            body.send_data(b"\0\0\0\0\x03\x0a\x01a"[..].into(), true).expect("it is open");
            let mut answer = response.await.expect("the head comes").into_body();
            // The flow-control window is never enlarged, so only 64 KiB arrive.
            let mut has_begun = false;
            while let Some(data) = answer.data().await {
                match data {
                    Ok(_) => has_begun = true,
                    Err(error) => return error.reason(),
                }
            }
            assert!(!has_begun, "trailers follow a part of the message");
        }
        None
    };
    let (direct, proxied) = (&server.layout, &proxy.cluster.layout);
    let reasons = tokio::join!(cut(direct.client_address(0)), cut(proxied.client_address(0)));
    assert_eq!(reasons, (Some(h2::Reason::CANCEL), Some(h2::Reason::CANCEL)));
}
