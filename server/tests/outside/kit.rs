//! Tests of a project that uses the test kit with the crate `etcd-client`.

use std::time::Duration;

use holdfast_testkit::etcd_client::{Client, Error, WatchOptions};
use holdfast_testkit::{Cluster, simulate};
use tokio::time::sleep;

/// Follows the key until its watch ends. `last` has the revision and the version of the last change.
async fn follow(client: &mut Client, last: &mut (i64, i64), resumes: bool) -> Result<(), Error> {
    let start = if resumes || last.1 == 0 { last.0 + 1 } else { 0 };
    let mut watch = client.watch("a", Some(WatchOptions::new().with_start_revision(start))).await?;
    while let Some(answer) = watch.message().await? {
        if answer.compact_revision() > 0 {
            let read = client.get("a", None).await?;
            *last = (read.kvs()[0].mod_revision(), read.kvs()[0].version());
            break;
        }
        for kv in answer.events().iter().filter_map(|event| event.kv()) {
            assert_eq!(kv.version(), last.1 + 1, "the watch has a gap");
            *last = (kv.mod_revision(), kv.version());
        }
    }
    Ok(())
}

async fn write_and_watch(cluster: Cluster, resumes: bool) {
    let (mut writer, mut watcher) = (cluster.etcd_client().await, cluster.etcd_client().await);
    tokio::spawn(async move {
        let mut last = (1, 0);
        loop {
            let _may_fail = follow(&mut watcher, &mut last, resumes).await;
            sleep(Duration::from_millis(100)).await;
        }
    });
    for _ in 0..50 {
        let _may_fail = writer.put("a", "", None).await;
        sleep(Duration::from_millis(200)).await;
    }
    cluster.stop_faults().await;
    writer.put("a", "", None).await.unwrap();
}

#[test]
fn a_watch_that_resumes_at_its_revision_has_no_gap() {
    simulate(0..200, |cluster| write_and_watch(cluster, true));
}

#[test]
#[should_panic = "the watch has a gap"]
fn a_watch_that_begins_anew_has_one() {
    simulate(0..200, |cluster| write_and_watch(cluster, false));
}
