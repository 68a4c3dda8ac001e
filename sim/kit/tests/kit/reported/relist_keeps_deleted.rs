//! cilium/cilium#24740: when the connection to etcd is restarted, the agent lists and watches anew.
//! The list adds and updates entries, but those that were deleted in between stay for ever.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::event::EventType;
use holdfast_testkit::{Bytes, Cluster, Keys, Process, simulate};
use tokio::time::sleep;
use tonic::codegen::tokio_stream::{StreamExt, once, pending};
use tonic::transport::{Channel, Endpoint};

type Nodes = BTreeSet<Bytes>;
type Load = fn(&mut Nodes, Nodes);
const SECOND: Duration = Duration::from_secs(1);

fn buggy(cache: &mut Nodes, listed: Nodes) {
    cache.extend(listed);
}

fn careful(cache: &mut Nodes, listed: Nodes) {
    *cache = listed;
}

/// Lists, and then watches until anything goes wrong.
async fn follow(channel: Channel, cache: &RefCell<Nodes>, load: Load) -> Option<()> {
    let (key, range_end) = (Bytes::from("nodes/"), Bytes::from("nodes0"));
    let (from, to) = (key.clone(), range_end.clone());
    let list = pb::RangeRequest { key: from, range_end: to, ..Default::default() };
    let listed = pb::KvClient::new(channel.clone()).range(list).await.ok()?.into_inner();
    let start_revision = listed.header?.revision + 1;
    load(&mut cache.borrow_mut(), listed.kvs.into_iter().map(|kv| kv.key).collect());

    let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let requests = once(pb::WatchRequest { request_union }).chain(pending());
    let mut answers = pb::WatchClient::new(channel).watch(requests).await.ok()?.into_inner();
    loop {
        for event in answers.message().await.ok()?.filter(|answer| !answer.canceled)?.events {
            match event.r#type() {
                EventType::Put => cache.borrow_mut().insert(event.kv?.key),
                EventType::Delete => cache.borrow_mut().remove(&event.kv?.key),
            };
        }
    }
}

async fn agent(process: Process, cache: Rc<RefCell<Nodes>>, load: Load) {
    cache.borrow_mut().clear(); // The cache is in the agent's memory.
    loop {
        let endpoint = Endpoint::from_static("http://etcd").timeout(10 * SECOND);
        let pinged = endpoint.http2_keep_alive_interval(10 * SECOND).keep_alive_timeout(5 * SECOND);
        follow(process.channel_with(pinged), &cache, load).await;
        sleep(SECOND).await;
    }
}

async fn scenario(cluster: Cluster, load: Load) {
    let cache = Rc::new(RefCell::new(Nodes::new()));
    let shared = cache.clone();
    let _agent = cluster.process().run(move |it: Process| agent(it, shared.clone(), load));
    // Nodes come and go. Whatever becomes of these writes, the cache must end up equal to etcd.
    let client = cluster.client();
    for node in 0..60 {
        let _ = client.put(format!("nodes/{}", node + 5), "up").await;
        let _ = client.delete(format!("nodes/{node}")).await;
        sleep(2 * SECOND).await;
    }

    cluster.stop_faults().await;
    sleep(120 * SECOND).await;
    let stored = cluster.client().range(Keys::prefix("nodes/")).await.expect("it has recovered");
    let stored: Nodes = stored.entries.into_iter().map(|entry| entry.key).collect();
    assert_eq!(*cache.borrow(), stored, "the cache differs from etcd");
}

#[test]
#[should_panic = "the cache differs from etcd"]
fn bug_a_new_list_leaves_deleted_entries_in_the_cache() {
    simulate(0..200, |cluster| scenario(cluster, buggy));
}

#[test]
fn mended_a_new_list_removes_deleted_entries_from_the_cache() {
    simulate(0..10, |cluster| scenario(cluster, careful));
}
