//! Tests that a member's memory stays bounded if clients request much, read little, or write fast.

use std::future::poll_fn;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::streams::{Watching, watch};
use crate::proto::etcdserverpb as pb;
use crate::rig::{Server, ctl, get, put, put_all, range, refused, txn};

/// Number of lists that are requested at the same time.
const LISTS: usize = 48;

/// The sum of the values in each list.
const LIST_BYTES: usize = VALUES * VALUE_BYTES;

/// The number of values in a list. A longer list would be sent in pieces.
const VALUES: usize = 400;
const VALUE_BYTES: usize = 8 << 10;

const BUDGET_BYTES: u64 = 16 << 20;

/// Other memory that the member may take meanwhile: socket buffers, small calls, pages of the
/// allocator.
const SLACK_BYTES: u64 = 40 << 20;

/// The longest wait for a small call.
const PATIENCE: Duration = Duration::from_secs(4);

fn metric(server: &Server, name: &str) -> u64 {
    let metrics = server.page("/metrics");
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.trim().parse::<f64>().ok()).expect("it is measured") as u64
}

fn resident(server: &Server) -> u64 {
    metric(server, "process_resident_memory_bytes")
}

/// Requests the list on a connection of its own, with small flow-control windows. Returns the
/// response with its headers. Nothing of its body is read.
async fn ask(url: String) -> http::Response<Body> {
    let endpoint = Endpoint::from_shared(url.clone()).expect("a URL");
    let endpoint = endpoint.initial_stream_window_size(16 << 10);
    let mut channel = endpoint.connect().await.expect("it listens");
    let message = range("fill/", "fill0").encode_to_vec();
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let request = http::Request::post(format!("{url}/etcdserverpb.KV/Range"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::<Bytes>::new(frame.into())))
        .expect("a request");
    poll_fn(|context| channel.poll_ready(context)).await.expect("it is connected");
    channel.call(request).await.expect("it is answered")
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn unread_lists_make_further_lists_wait_or_fail_while_small_calls_succeed() {
    let budget = format!("--answer-memory-bytes={BUDGET_BYTES}");
    let flags = [&budget, "--heartbeat-interval=50", "--election-timeout=500"];
    let server = Server::start("memory", &flags).await;
    let mut kv = server.kv().await;
    let value = "v".repeat(VALUE_BYTES);
    put_all(&mut kv, (0..VALUES).map(|number| put(&format!("fill/{number:05}"), &value))).await;
    kv.range(range("fill/", "fill0")).await.expect("one list is served");
    let before = resident(&server);
    let mut asked = JoinSet::new();
    for _ in 0..LISTS {
        asked.spawn(ask(server.layout.client_url(0)));
    }
    let (mut answers, mut grown) = (Vec::new(), 0);
    let start = Instant::now();
    while answers.len() < LISTS {
        assert!(start.elapsed() < Duration::from_secs(60), "{} are answered", answers.len());
        timeout(PATIENCE, kv.put(put("a", "1"))).await.expect("at once").expect("is put");
        timeout(PATIENCE, kv.range(get("a"))).await.expect("at once").expect("is read");
        assert!(server.page("/health").contains(r#""health":"true""#));
        grown = grown.max(resident(&server).saturating_sub(before));
        let pause = Duration::from_millis(50);
        while let Ok(Some(answer)) = timeout(pause, asked.join_next()).await {
            answers.push(answer.expect("the task does not fail"));
        }
    }
    assert!(grown <= BUDGET_BYTES + SLACK_BYTES, "{grown} bytes for {LISTS} lists");
    let status = |answer: &http::Response<Body>| answer.headers().get("grpc-status").cloned();
    let (refused, served): (Vec<_>, Vec<_>) =
        answers.into_iter().partition(|answer| status(answer).is_some());
    assert!(!served.is_empty() && refused.len() > LISTS / 2, "{} are refused", refused.len());
    for answer in &refused {
        let (code, text) = (status(answer), answer.headers().get("grpc-message"));
        assert!(code.is_some_and(|code| code == "8"), "{code:?} {text:?}", code = status(answer));
    }
    for answer in served {
        let body = answer.into_body().collect().await.expect("all of it comes").to_bytes();
        assert!(body.len() > LIST_BYTES);
    }
    let whole = kv.range(range("fill/", "fill0")).await.expect("there is memory again");
    assert_eq!(whole.into_inner().kvs.len(), VALUES);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_store_of_twice_the_budget_is_read_within_the_budget() {
    // The restart needs up to 136 MiB with the smallest cache: the process starts with 40 MiB, and
    // recovery reads a log file of 64 MiB into memory.
    const BUDGET: u64 = 192 << 20;
    const PAGES: usize = 384;
    let budget = format!("--memory-bytes={BUDGET}");
    let mut server = Server::start("memory-budget", &[&budget]).await;
    let value = "v".repeat(32 << 10);
    let key = |number| format!("{:03}/{number}", number % PAGES);
    server.put_all((0..PAGES * 32).map(|number| put(&key(number), &value))).await;
    // The restart empties the cache.
    server.stop().await;
    server.restart().await;
    let (mut kv, mut most) = (server.kv().await, 0);
    for page in (0..PAGES).chain(0..PAGES) {
        let listed = kv.range(range(&format!("{page:03}/"), &format!("{page:03}0"))).await;
        assert_eq!(listed.expect("is listed").into_inner().kvs.len(), 32);
        most = most.max(if page % 16 == 15 { resident(&server) } else { 0 });
    }
    assert!(most <= BUDGET, "{most} bytes are resident");
    assert_eq!(metric(&server, "holdfast_memory_budget_bytes"), BUDGET);
    let cached = metric(&server, r#"holdfast_memory_used_bytes{use="cache"}"#);
    assert!(cached >= BUDGET / 16, "{cached} bytes are cached");
    assert!(metric(&server, "holdfast_cache_disk_reads_total") > (PAGES * 32) as u64);
}

/// The peak memory of the member's process, in bytes.
pub(super) fn peak(server: &Server) -> u64 {
    server.process_status("VmHWM") << 10
}

/// Sends all puts at once.
fn at_once(
    kv: &pb::KvClient,
    puts: impl Iterator<Item = pb::PutRequest>,
) -> JoinSet<Result<(), Status>> {
    let calls = puts.map(|put| (kv.clone(), put));
    calls.map(|(mut kv, put)| async move { kv.put(put).await.map(drop) }).collect()
}

/// Sends `count` puts, `together` of them at a time. Each must succeed.
async fn load(
    server: &Server,
    together: usize,
    count: usize,
    put: impl Fn(usize) -> pb::PutRequest,
) {
    // The member may hold a put for 45 s, and the usual client gives up after 6 s.
    let endpoint = server.endpoint().timeout(Duration::from_secs(60));
    let kv = pb::KvClient::new(endpoint.connect().await.expect("it listens"));
    let mut sent = JoinSet::new();
    for number in 0..count {
        let (mut kv, request) = (kv.clone(), put(number));
        sent.spawn(async move { kv.put(request).await.map(drop) });
        while sent.len() >= together || (number + 1 == count && !sent.is_empty()) {
            sent.join_next().await.expect("one is sent").expect("no panic").expect("is put");
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn writers_wait_for_checkpoints_and_stay_within_the_budget() {
    const BUDGET: u64 = 192 << 20;
    // A request times out after about two election timeouts, so use a long one for a busy machine.
    let flags = [&format!("--memory-bytes={BUDGET}"), "--election-timeout=20000"];
    let mut server = Server::start("memory-writes", &flags).await;
    let value = "v".repeat(1 << 20);
    load(&server, 1, 1, |_| put("kept", &value)).await;
    // These arrive together, and would all fit into one log entry.
    let keep = |_| pb::PutRequest { ignore_value: true, ..put("kept", "") };
    load(&server, 300, 300, keep).await;
    assert!(peak(&server) <= BUDGET, "{} bytes for puts that keep a value", peak(&server));

    server.kill_and_restart().await;
    let kept = server.read(get("kept")).await;
    assert!(kept.kvs[0].version == 301 && kept.kvs[0].value == value.as_bytes());
    load(&server, 32, 2400, |number| put(&format!("bulk/{number}"), &value[..128 << 10])).await;
    assert!(peak(&server) <= BUDGET, "{} bytes for a restart and a bulk load", peak(&server));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_whose_index_exceeds_the_budget_takes_writes() {
    const BUDGET: u64 = 16 << 20;
    let flags = [&format!("--memory-bytes={BUDGET}"), "--election-timeout=20000"];
    let server = Server::start("memory-index", &flags).await;
    let key = |number: usize| format!("{number:05}{}", "k".repeat(16 << 10));
    load(&server, 32, 2000, |number| put(&key(number), "v")).await;
    let index = metric(&server, r#"holdfast_memory_used_bytes{use="index"}"#);
    assert!(index > BUDGET, "the index has only {index} bytes");
    load(&server, 32, 500, |number| put(&key(number), "w")).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_flood_of_large_puts_waits_and_is_not_refused() {
    const BUDGET: u64 = 128 << 20;
    let budget = format!("--memory-bytes={BUDGET}");
    let server = Server::start("flood", &[&budget, "--metrics-key-names"]).await;
    let value = "v".repeat(1_000_000);
    // The usual channel gives each call 6 s, and the last put of the flood may wait longer.
    let mut kv = pb::KvClient::new(server.endpoint().connect().await.expect("it listens"));
    let event = |number| put(&format!("/registry/events/{}", number % 4), &value);
    let mut flood = at_once(&kv, (0..200).map(event));
    let (mut quiet, mut most, mut is_named) = (0, 0, false);
    while !flood.is_empty() {
        kv.put(put("/registry/leases/a", "1")).await.expect("the same connection is served");
        quiet += 1;
        most = most.max(resident(&server));
        is_named |= server.page("/metrics").lines().any(|line| {
            line.starts_with("holdfast_waiting_writes{client=\"127.")
                && line.contains("prefix=\"/registry/events/\"")
        });
        while let Some(put) = flood.try_join_next() {
            put.expect("the task does not fail").expect("no put of the flood is refused");
        }
    }
    assert!(quiet > 3 && is_named, "{quiet} puts have passed the flood");
    assert!(most <= BUDGET * 6 / 5, "{most} bytes are resident");
    assert!(metric(&server, r#"holdfast_delays_total{reason="large_request"}"#) > 0);
    assert_eq!(metric(&server, "holdfast_refused_writes_total"), 0);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_burst_of_puts_that_fit_their_windows_is_not_refused() {
    let server = Server::start("burst", &["--memory-bytes=536870912"]).await;
    let kv = pb::KvClient::new(server.endpoint().connect().await.expect("it listens"));
    let value = "v".repeat(60_000);
    let burst =
        at_once(&kv, (0..3_000).map(|number| put(&format!("key-{}", number % 100), &value)));
    for put in burst.join_all().await {
        put.expect("no put is refused");
    }
}

/// A member that has lost its quorum, and keeps calls waiting for longer than a test takes.
async fn without_quorum(name: &str) -> (Server, Channel) {
    let flags = ["--memory-bytes=67108864", "--election-timeout=50000"];
    let server = Server::start(name, &flags).await;
    let endpoint = server.endpoint().initial_connection_window_size(8 << 20);
    let channel = endpoint.connect().await.expect("it listens");
    // Use the member's own client port: no peer answers there, and no other test uses it.
    let absent = server.layout.client_url(0);
    ctl(&server, &["member", "add", "absent", "--peer-urls", &absent]);
    (server, channel)
}

/// Waits until this many calls of a flood are refused for overload.
async fn expect_refusals(flood: &mut JoinSet<Result<(), Status>>, count: usize) {
    for _ in 0..count {
        let ended =
            timeout(10 * PATIENCE, flood.join_next()).await.expect("the connection is read");
        let result = ended.expect("there are more").expect("the task does not fail");
        refused(result, Code::Unknown, "etcdserver: too many requests");
    }
}

#[tokio::test]
async fn a_connection_whose_writes_fill_the_memory_still_serves_its_other_calls() {
    let (server, channel) = without_quorum("busy-writes").await;
    let puts = std::iter::repeat_n(put("batch", &"v".repeat(15_000)), 1_400);
    let mut flood = at_once(&pb::KvClient::new(channel.clone()), puts);
    expect_refusals(&mut flood, 600).await;
    Watching::open(channel, watch("a", 0)).await;
    assert!(metric(&server, "holdfast_refused_writes_total") >= 600);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn waiting_reads_with_long_keys_are_limited_by_their_total_bytes() {
    let (_server, channel) = without_quorum("busy-reads").await;
    let (mut flood, key) = (JoinSet::new(), "k".repeat(60_000));
    for _ in 0..1_200 {
        let (mut kv, get) = (pb::KvClient::new(channel.clone()), get(&key));
        flood.spawn(async move { kv.range(get).await.map(drop) });
    }
    expect_refusals(&mut flood, 300).await;
    let short = pb::RangeRequest { serializable: true, ..get("a") };
    pb::KvClient::new(channel).range(short).await.expect("a short read is served");
}

/// The answers exceed the memory for answers. The member must go on reading the connection, because
/// only the client's window updates free that memory.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn many_transactions_with_large_answers_on_one_connection_are_all_served() {
    let flags = ["--memory-bytes=67108864", "--answer-memory-bytes=1048576"];
    let server = Server::start("backlog-and-answers", &flags).await;
    let endpoint = server.endpoint().initial_connection_window_size(64 << 10);
    let mut kv = pb::KvClient::new(endpoint.connect().await.expect("it listens"));
    kv.put(put("a", &"v".repeat(80_000))).await.expect("is put");
    let txn = txn([get("a"), get(&"k".repeat(15_000))].map(pb::request_op::Request::RequestRange));
    let mut calls = JoinSet::new();
    for _ in 0..600 {
        let (mut kv, txn) = (kv.clone(), txn.clone());
        calls.spawn(async move { kv.txn(txn).await.map(drop) });
    }
    for answer in calls.join_all().await {
        answer.expect("no transaction is refused");
    }
}
