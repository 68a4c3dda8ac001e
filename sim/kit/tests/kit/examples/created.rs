//! The bug: a watch resumes at the revision of its "created" answer. That answer names the newest
//! revision, but older events still follow it. etcd's report 7795 has this case.
//!
//! Holdfast's client resumes by itself, so this example uses a plain channel.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_testkit::{Cluster, simulate};
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::Channel;

use super::silent_watch::{pinging, watch};

/// The last change that the program has handled.
#[derive(Default)]
struct Last {
    revision: i64,
    version: i64,
}

/// The bug: each answer counts as progress.
fn from_the_header(last: &mut Last, answer: &pb::WatchResponse) {
    last.revision = last.revision.max(answer.header.as_ref().map_or(0, |header| header.revision));
}

/// The fix: only events count.
fn from_the_events(_: &mut Last, _: &pb::WatchResponse) {}

type Note = fn(&mut Last, &pb::WatchResponse);

async fn follow(channel: Channel, last: &mut Last, note: Note) -> Result<(), Status> {
    let mut changes = watch(channel.clone(), "orders", last.revision + 1).await?;
    while let Some(answer) = changes.message().await? {
        if answer.compact_revision > 0 {
            let read = pb::RangeRequest { key: "orders".into(), ..Default::default() };
            let read = pb::KvClient::new(channel).range(read).await?.into_inner();
            let version = read.kvs.first().map_or(0, |entry| entry.version);
            *last = Last { revision: read.header.unwrap().revision, version };
            break;
        }
        for entry in answer.events.iter().filter_map(|event| event.kv.as_ref()) {
            assert_eq!(entry.version, last.version + 1, "the watch has skipped an order");
            *last = Last { revision: entry.mod_revision, version: entry.version };
        }
        note(last, &answer);
    }
    Ok(())
}

async fn handle_each_order(cluster: Cluster, note: Note) {
    let process = cluster.process();
    process.spawn(async move {
        let (channel, mut last) = (process.channel_with(pinging()), Last::default());
        loop {
            let _may_fail = follow(channel.clone(), &mut last, note).await;
            sleep(Duration::from_millis(100)).await;
        }
    });
    let writer = cluster.client();
    for _ in 0..40 {
        let _may_fail = writer.put("orders", "").await;
        sleep(Duration::from_millis(200)).await;
    }
}

#[test]
fn bug_a_watch_that_resumes_at_the_headers_revision_loses_events() {
    crate::finds("has skipped an order", |cluster| handle_each_order(cluster, from_the_header));
}

#[test]
fn mended_a_watch_that_resumes_after_its_last_event_loses_none() {
    simulate(0..40, |cluster| handle_each_order(cluster, from_the_events));
}
