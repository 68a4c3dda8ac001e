//! Tests of watches, leases and the calls for operators, through gRPC.

use std::time::{Duration, Instant};

use pb::watch_request::RequestUnion;
use pb::{ClusterClient, LeaseClient, MaintenanceClient, WatchClient};
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::proto::mvccpb::event::EventType;
use crate::proto::stub::Streaming;
use crate::proto::{etcdserverpb as pb, health as hpb};
use crate::rig::{
    Server, compact_to, delete, delete_range, get, lossy, next_message, put, put_all, range, read,
    refused, within,
};
use crate::security::users::with;

const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) struct Watching {
    requests: mpsc::Sender<pb::WatchRequest>,
    pub responses: Streaming<pb::WatchResponse>,
}

impl Watching {
    /// Opens a stream with its first watcher. As in etcd, the response begins with the first
    /// message, so a client that waits for the response must have asked for something.
    pub(crate) async fn open(
        channel: Channel,
        request: pb::WatchCreateRequest,
    ) -> (Watching, pb::WatchResponse) {
        Watching::open_as(channel, request, Request::new).await
    }

    /// Like `open`, but `call` adds metadata to the request.
    pub(crate) async fn open_as(
        channel: Channel,
        request: pb::WatchCreateRequest,
        call: fn(ReceiverStream<pb::WatchRequest>) -> Request<ReceiverStream<pb::WatchRequest>>,
    ) -> (Watching, pb::WatchResponse) {
        let (requests, receiver) = mpsc::channel(16);
        requests.send(create(request)).await.expect("there is room");
        let stream = WatchClient::new(channel).watch(call(ReceiverStream::new(receiver))).await;
        let mut watching = Watching { requests, responses: stream.expect("opens").into_inner() };
        let created = watching.next().await;
        assert!(created.created, "{created:?}");
        (watching, created)
    }

    pub(crate) async fn ask(&self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.requests.send(request).await.expect("the stream is open");
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.ask(RequestUnion::CreateRequest(request)).await;
        let response = self.next().await;
        assert!(response.created, "{response:?}");
        response
    }

    pub(crate) async fn next(&mut self) -> pb::WatchResponse {
        let message = next_message(&mut self.responses);
        tokio::time::timeout(Duration::from_secs(60), message).await.expect("in time")
    }

    /// Waits for the status with which a stopping member ends the stream.
    pub(crate) async fn is_stopped(&mut self) {
        let ended = tokio::time::timeout(PATIENCE, self.responses.message()).await;
        refused(ended.expect("in time"), Code::Unavailable, "etcdserver: server stopped");
    }

    /// The next events, as revision, kind, key, value and previous value.
    pub(crate) async fn events(&mut self, count: usize) -> Vec<String> {
        let mut events = Vec::new();
        while events.len() < count {
            let response = self.next().await;
            assert!(!response.canceled && !response.created, "{response:?}");
            events.extend(response.events.iter().map(|event| {
                let pair = event.kv.clone().unwrap_or_default();
                let kind = if event.r#type() == EventType::Put { "put" } else { "del" };
                let before = event.prev_kv.as_ref().map(|pair| lossy(&pair.value));
                let before = before.map_or(String::new(), |value| format!(" was {value}"));
                let (key, value) = (lossy(&pair.key), lossy(&pair.value));
                format!("r{} {kind} {key}={value}{before}", pair.mod_revision)
            }));
        }
        events
    }
}

/// A call that renews leases. It stays open until it is dropped.
pub(crate) struct Renewing {
    requests: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    pub answers: Streaming<pb::LeaseKeepAliveResponse>,
}

impl Renewing {
    /// Opens the call with its first renewal. An empty token is left out.
    pub(crate) async fn open(channel: &Channel, token: &str, id: i64) -> Renewing {
        let (requests, receiver) = mpsc::channel(4);
        requests.try_send(pb::LeaseKeepAliveRequest { id }).expect("there is room");
        let call = with(token, ReceiverStream::new(receiver));
        let answers = LeaseClient::new(channel.clone()).lease_keep_alive(call).await;
        Renewing { requests, answers: answers.expect("opens").into_inner() }
    }

    pub(crate) fn renew(&self, id: i64) {
        self.requests.try_send(pb::LeaseKeepAliveRequest { id }).expect("the call is open");
    }

    /// The id and the TTL in the next answer.
    pub(crate) async fn next(&mut self) -> (i64, i64) {
        let answer = next_message(&mut self.answers).await;
        (answer.id, answer.ttl)
    }
}

/// The ids of all leases, in the member's order.
pub(crate) async fn leases(client: &mut LeaseClient) -> Vec<i64> {
    let answer = client.lease_leases(pb::LeaseLeasesRequest {}).await.expect("is told");
    answer.into_inner().leases.iter().map(|lease| lease.id).collect()
}

pub(crate) fn create(watch: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) }
}

pub(crate) fn watch(key: &str, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.to_owned().into(), start_revision, ..Default::default() }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_watch_sends_past_events_and_then_new_ones() {
    let server = Server::start("watch", &[]).await;
    let mut kv = server.kv().await;
    put_all(&mut kv, [put("a", "1"), put("a", "2")]).await;
    kv.delete_range(delete("a")).await.expect("is removed");
    let request = pb::WatchCreateRequest { prev_kv: true, range_end: "b".into(), ..watch("a", 2) };
    let (mut watching, created) = Watching::open(server.channel().await, request).await;
    assert_eq!(created.watch_id, 0);
    let history = ["r2 put a=1", "r3 put a=2 was 1", "r4 del a= was 2"];
    assert_eq!(watching.events(3).await, history);
    put_all(&mut kv, [put("aa", "3"), put("c", "elsewhere"), put("a", "4")]).await;
    assert_eq!(watching.events(2).await, ["r5 put aa=3", "r7 put a=4"]);

    watching.ask(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
    let progress = watching.next().await;
    let at = progress.header.map_or(0, |header| header.revision);
    assert_eq!((progress.watch_id, progress.events.len(), at), (-1, 0, 7), "{progress:?}");

    let filters = vec![pb::watch_create_request::FilterType::Noput.into()];
    let request = pb::WatchCreateRequest { filters, watch_id: 9, ..watch("a", 2) };
    assert_eq!(watching.create(request).await.watch_id, 9);
    assert_eq!(watching.events(1).await, ["r4 del a="]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_watch_is_cancelled_when_invalid_on_request_or_after_a_compaction() {
    let server = Server::start("watch-ends", &[]).await;
    let mut kv = server.kv().await;
    let chosen = |key| pb::WatchCreateRequest { watch_id: 5, ..watch(key, 0) };
    let (mut watching, created) = Watching::open(server.channel().await, chosen("a")).await;
    assert_eq!(created.watch_id, 5);
    let twice = watching.create(chosen("b")).await;
    assert!(twice.canceled, "{twice:?}");
    let reason = "mvcc: duplicate watch ID provided on the WatchStream";
    assert_eq!((twice.watch_id, &*twice.cancel_reason), (-1, reason));
    let request = pb::WatchCreateRequest { range_end: "a".into(), ..watch("b", 0) };
    let empty = watching.create(request).await;
    assert_eq!((empty.canceled, &*empty.cancel_reason), (true, "mvcc: watcher range is empty"));

    let cancel = pb::WatchCancelRequest { watch_id: 5 };
    watching.ask(RequestUnion::CancelRequest(cancel)).await;
    let ended = watching.next().await;
    assert!(ended.canceled && ended.watch_id == 5, "{ended:?}");

    put_all(&mut kv, (0..5).map(|value| put("a", &value.to_string()))).await;
    compact_to(&mut kv, 5).await;
    let created = watching.create(watch("a", 2)).await;
    assert!(!created.canceled, "{created:?}");
    let ended = watching.next().await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, 5), "{ended:?}");
    assert_eq!(ended.watch_id, created.watch_id);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_lease_keeps_its_keys_for_as_long_as_it_is_kept_alive() {
    let flags = ["--heartbeat-interval=20", "--election-timeout=200"];
    let server = Server::start("lease", &flags).await;
    let channel = server.channel().await;
    let (mut kv, mut lease) = (server.kv().await, LeaseClient::new(channel.clone()));
    let grant = |id, ttl| pb::LeaseGrantRequest { id, ttl };
    let granted = lease.lease_grant(grant(7, 2)).await.expect("is granted").into_inner();
    assert_eq!((granted.id, granted.ttl), (7, 2));
    let text = "etcdserver: lease already exists";
    refused(lease.lease_grant(grant(7, 2)).await, Code::FailedPrecondition, text);
    let text = "etcdserver: too large lease TTL";
    refused(lease.lease_grant(grant(8, 9_000_000_001)).await, Code::OutOfRange, text);
    let attached = pb::PutRequest { lease: 7, ..put("leased", "1") };
    kv.put(attached).await.expect("is put");

    let mut renewing = Renewing::open(&channel, "", 7).await;
    let start = Instant::now();
    while start.elapsed() < Duration::from_millis(2_600) {
        assert_eq!(renewing.next().await, (7, 2));
        tokio::time::sleep(Duration::from_millis(400)).await;
        renewing.renew(7);
    }
    assert_eq!(renewing.next().await, (7, 2));

    let request = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let left = lease.lease_time_to_live(request).await.expect("is told").into_inner();
    assert!(left.granted_ttl == 2 && left.ttl >= 0, "{left:?}");
    assert_eq!(left.keys, ["leased"]);
    assert_eq!(leases(&mut lease).await, [7]);

    renewing.renew(99);
    assert_eq!(renewing.next().await, (99, 0), "there is no such lease");

    assert_eq!(read(&kv, get("leased")).await.count, 1);
    within(PATIENCE, "the lease ends", async || read(&kv, get("leased")).await.count == 0).await;
    let text = "etcdserver: requested lease not found";
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    refused(lease.lease_revoke(revoke).await, Code::NotFound, text);
    let request = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let unknown = lease.lease_time_to_live(request).await.expect("is told").into_inner();
    assert_eq!((unknown.id, unknown.ttl, unknown.granted_ttl), (7, -1, 0), "as etcd says it");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn leases_are_listed_by_the_time_that_they_have_left() {
    let server = Server::start("lease-order", &[]).await;
    let mut lease = LeaseClient::new(server.channel().await);
    for (id, ttl) in [(9, 600), (4, 600), (7, 300), (1, 600)] {
        lease.lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("is granted");
    }
    assert_eq!(leases(&mut lease).await, [7, 9, 4, 1]);
    Renewing::open(&server.channel().await, "", 9).await.next().await;
    assert_eq!(leases(&mut lease).await, [7, 4, 1, 9]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn revoking_a_lease_removes_its_keys_at_once() {
    let server = Server::start("revoke", &[]).await;
    let (mut kv, mut lease) = (server.kv().await, LeaseClient::new(server.channel().await));
    let granted = lease.lease_grant(pb::LeaseGrantRequest { id: 0, ttl: 600 }).await;
    let granted = granted.expect("is granted").into_inner();
    assert!(granted.id > 0, "the server has chosen: {granted:?}");
    let attached = |key| pb::PutRequest { lease: granted.id, ..put(key, "1") };
    put_all(&mut kv, ["a", "b"].map(attached)).await;
    lease.lease_revoke(pb::LeaseRevokeRequest { id: granted.id }).await.expect("is revoked");
    let answer = read(&kv, range("a", "\0")).await;
    assert_eq!((answer.count, answer.header.unwrap_or_default().revision), (0, 4));
}

#[tokio::test]
async fn maintenance_calls_report_a_members_status_and_alarms() {
    let server = Server::start("operators", &[]).await;
    let channel = server.channel().await;
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let status = maintenance.status(pb::StatusRequest {}).await.expect("is told").into_inner();
    let me = status.header.unwrap_or_default().member_id;
    assert_eq!(status.leader, me, "{status:?}");
    assert!(status.version.starts_with("3.7."), "{status:?}");
    assert!(status.raft_index >= status.raft_applied_index && status.raft_term > 0, "{status:?}");
    assert!(status.errors.is_empty() && !status.is_learner, "{status:?}");
    let get = pb::AlarmRequest::default();
    let alarms = maintenance.alarm(get).await.expect("is told").into_inner();
    assert_eq!(alarms.alarms, []);

    let mut cluster = ClusterClient::new(channel.clone());
    let request = pb::MemberListRequest { linearizable: true };
    let members = cluster.member_list(request).await.expect("is told").into_inner().members;
    assert_eq!(members.len(), 1, "{members:?}");
    assert_eq!((members[0].id, &*members[0].name), (me, "m1"));
    assert_eq!(members[0].client_ur_ls, [server.layout.client_url(0)]);
    let peer = server.peer_url(0);
    assert_eq!(members[0].peer_ur_ls, [peer]);

    let mut health = hpb::HealthClient::new(channel.clone());
    let answer = health.check(hpb::HealthCheckRequest::default()).await.expect("is told");
    let serving = hpb::health_check_response::ServingStatus::Serving;
    assert_eq!(answer.into_inner().status(), serving);
    let unknown = hpb::HealthCheckRequest { service: "no such".into() };
    assert_eq!(health.check(unknown).await.expect_err("is unknown").code(), Code::NotFound);
    let status = maintenance.downgrade(pb::DowngradeRequest::default()).await;
    assert_eq!(status.expect_err("names no version").code(), Code::InvalidArgument);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_stopping_member_notifies_its_watchers() {
    let mut server = Server::start("watch-stop", &[]).await;
    let (mut watching, _) = Watching::open(server.channel().await, watch("a", 0)).await;
    let mut health = hpb::HealthClient::new(server.channel().await);
    let mut told = Vec::new();
    for service in ["", "no such"] {
        let request = hpb::HealthCheckRequest { service: service.into() };
        let mut stream = health.watch(request).await.expect("opens").into_inner();
        told.push((next_message(&mut stream).await, stream));
    }
    server.terminate();
    use hpb::health_check_response::ServingStatus::{NotServing, ServiceUnknown, Serving};
    for ((first, mut stream), expected) in told.into_iter().zip([Serving, ServiceUnknown]) {
        assert_eq!(first.status(), expected);
        if expected == Serving {
            assert_eq!(next_message(&mut stream).await.status(), NotServing);
        }
        // The health watch of an unknown service gets no NOT_SERVING message.
        assert_eq!(stream.message().await.expect_err("ends").code(), Code::Unavailable);
    }
    watching.is_stopped().await;
    drop(watching);
    within(PATIENCE, "it ends", async || server.exit_status(0).is_some()).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn one_revision_of_many_mebibytes_reaches_a_watcher_whole() {
    let server = Server::start("watch-large", &[]).await;
    let mut kv = server.kv().await;
    let value = "v".repeat(1 << 20);
    put_all(&mut kv, (0..24).map(|at| put(&format!("a{at:02}"), &value))).await;
    let request = pb::WatchCreateRequest { prev_kv: true, range_end: "b".into(), ..watch("a", 26) };
    let (mut watching, created) = Watching::open(server.channel().await, request).await;
    assert!(!created.canceled, "{}", created.cancel_reason);
    kv.delete_range(delete_range("a", "b")).await.expect("are removed");
    let mut events = 0;
    while events < 24 {
        let response = watching.next().await;
        assert!(!response.canceled, "{}", response.cancel_reason);
        let whole = |event: &crate::proto::mvccpb::Event| {
            event.prev_kv.as_ref().is_some_and(|pair| pair.value.len() == 1 << 20)
        };
        assert!(response.events.iter().all(whole));
        events += response.events.len();
    }
}
