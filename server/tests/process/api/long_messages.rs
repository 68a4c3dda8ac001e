//! Tests that answers and revisions of many times the memory budget arrive whole, and cost no memory.

use serde_json::json;
use tonic::Code;

use super::memory::peak;
use super::streams::{Watching, watch};
use crate::http::web::post;
use crate::proto::etcdserverpb as pb;
use crate::rig::{Server, compact_to, delete_range, put, put_all, range, txn};

const KEYS: usize = 1500;
const VALUE_BYTES: usize = 64 << 10;

/// The allowed memory growth: half of the store's size. Building a whole answer would exceed it.
const GROWTH_MAX: u64 = (KEYS * VALUE_BYTES / 2) as u64;

/// A member whose store is three times its memory budget, and its peak memory after the writes.
struct Filled {
    server: Server,
    kv: pb::KvClient,
    before: u64,
}

fn key(number: usize) -> String {
    format!("k/{number:05}")
}

fn value(number: usize) -> String {
    format!("{number:08}").repeat(VALUE_BYTES / 8)
}

fn all() -> pb::RangeRequest {
    range("k/", "k0")
}

/// Checks that these are the first versions of the keys with these numbers.
fn check<'a>(
    pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    numbers: impl IntoIterator<Item = usize>,
) {
    let mut pairs = pairs.into_iter();
    for number in numbers {
        let (found_key, found_value) = pairs.next().expect("no pair is missing");
        assert!(found_key == key(number).as_bytes() && found_value == value(number).as_bytes());
    }
    assert!(pairs.next().is_none());
}

macro_rules! pairs {
    ($kvs:expr) => {
        $kvs.into_iter().map(|kv| (&kv.key[..], &kv.value[..]))
    };
}

impl Filled {
    async fn start(name: &str) -> Filled {
        let server =
            Server::start(name, &["--memory-bytes=32MiB", "--election-timeout=20000"]).await;
        let mut kv = pb::KvClient::new(server.endpoint().connect().await.expect("it listens"));
        put_all(&mut kv, (0..KEYS).map(|number| put(&key(number), &value(number)))).await;
        Filled { before: peak(&server), server, kv }
    }

    async fn watch(&self, fragment: bool) -> Watching {
        let all = pb::WatchCreateRequest { range_end: "k0".into(), ..watch("k/", 0) };
        // An unread stream must not use up the flow-control window of another stream.
        let channel = self.server.endpoint().connect().await.expect("it listens");
        Watching::open(channel, pb::WatchCreateRequest { prev_kv: true, fragment, ..all }).await.0
    }

    fn check_memory(&self) {
        let grown = peak(&self.server) - self.before;
        assert!(grown < GROWTH_MAX, "the member has grown by {grown} bytes");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn lists_and_transactions_of_three_times_the_budget_arrive_whole() {
    use pb::request_op::Request;
    use pb::response_op::Response;

    let filled = Filled::start("long-lists").await;
    let mut kv = filled.kv.clone();
    let list = kv.range(all()).await.expect("is listed").into_inner();
    check(pairs!(&list.kvs), 0..KEYS);
    let revision = list.header.expect("it has one").revision;
    let descending = pb::RangeRequest { sort_order: 2, limit: 1000, ..all() };
    let list = kv.range(descending).await.expect("is listed").into_inner();
    check(pairs!(&list.kvs), (500..KEYS).rev());
    assert!(list.more && list.count == KEYS as i64);

    let replace =
        |number| Request::RequestPut(pb::PutRequest { prev_kv: true, ..put(&key(number), "") });
    let rest = pb::DeleteRangeRequest { prev_kv: true, ..delete_range(&key(100), "k0") };
    let old = Request::RequestRange(pb::RangeRequest { revision, ..all() });
    let ops = (0..100).map(replace).chain([Request::RequestDeleteRange(rest), old]);
    let responses = kv.txn(txn(ops)).await.expect("is done").into_inner().responses;
    assert_eq!(responses.len(), 102);
    for (number, op) in responses.into_iter().enumerate() {
        match op.response.expect("it has one") {
            Response::ResponsePut(put) => check(pairs!(&put.prev_kv), [number]),
            Response::ResponseDeleteRange(deleted) => check(pairs!(&deleted.prev_kvs), 100..KEYS),
            Response::ResponseRange(list) => check(pairs!(&list.kvs), 0..KEYS),
            Response::ResponseTxn(_) => panic!("none was asked for"),
        }
    }
    filled.check_memory();

    let by_value = pb::RangeRequest { sort_order: 1, sort_target: 4, revision, ..all() };
    let refusal = kv.range(by_value).await.expect_err("sorting needs all values at once");
    assert!(refusal.code() == Code::ResourceExhausted, "{refusal}");
    assert!(refusal.message().contains("too little memory for the answer"), "{refusal}");
    filled.check_memory();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_large_delete_reaches_its_watchers_whole_even_if_a_compaction_follows() {
    let filled = Filled::start("long-revision").await;
    let (mut whole, mut fragmented) = (filled.watch(false).await, filled.watch(true).await);
    let mut kv = filled.kv.clone();
    kv.delete_range(delete_range("k/", "k0")).await.expect("is deleted");
    let header = kv.put(put("k/after", "")).await.expect("is put").into_inner().header;

    let events = whole.next().await.events;
    check(pairs!(events.iter().flat_map(|event| &event.prev_kv)), 0..KEYS);
    assert_eq!(whole.next().await.events.len(), 1, "the put follows");
    let (mut response, mut events) = (fragmented.next().await, Vec::new());
    // Compact the values off the disk before the watchers have read the rest of the revision.
    compact_to(&mut kv, header.expect("it has one").revision).await;
    loop {
        assert!(prost::Message::encoded_len(&response) <= 2 << 20);
        events.append(&mut response.events);
        if !response.fragment {
            break;
        }
        response = fragmented.next().await;
    }
    check(pairs!(events.iter().flat_map(|event| &event.prev_kv)), 0..KEYS);
    assert_eq!(fragmented.next().await.events.len(), 1, "the put follows");
    filled.check_memory();
}

#[tokio::test]
async fn the_gateway_sends_a_long_list_in_pieces() {
    let filled = Filled::start("long-json").await;
    let request = json!({"key": "ay8=", "range_end": "azA=", "limit": 600});
    let answer = post(filled.server.port(), "/v3/kv/range", &request.to_string()).chunked_json();
    let kvs = answer["kvs"].as_array().expect("it is a list");
    assert_eq!((kvs.len(), &answer["count"], &answer["more"]), (600, &json!("1500"), &json!(true)));
    let base64_len = VALUE_BYTES.div_ceil(3) * 4;
    assert!(kvs.iter().all(|kv| kv["value"].as_str().is_some_and(|text| text.len() == base64_len)));
    filled.check_memory();
}
