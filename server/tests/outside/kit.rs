//! Tests of a project that uses the test kit with the crate `etcd-client`.

use std::time::Duration;

use holdfast_testkit::etcd_client::{Client, ConnectOptions, Error, WatchOptions};
use holdfast_testkit::{Cluster, simulate};
use tokio::time::{Instant, sleep};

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

async fn impatient(cluster: Cluster) -> Client {
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(1));
    cluster.process().etcd_client_with(options).await.unwrap()
}

async fn write_and_watch(cluster: Cluster, resumes: bool) {
    let (mut writer, mut watcher) = (impatient(cluster).await, cluster.etcd_client().await);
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
fn a_watch_that_restarts_without_its_revision_has_a_gap() {
    simulate(0..200, |cluster| write_and_watch(cluster, false));
}

#[test]
#[should_panic = "an old value has come back"]
fn a_put_that_has_timed_out_lands_after_a_newer_one() {
    simulate(0..200, |cluster| async move {
        let mut client = impatient(cluster).await;
        for value in 1..=20 {
            while client.put("a", [value], None).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
            sleep(Duration::from_millis(200)).await;
        }
        cluster.stop_faults().await;
        let read = client.get("a", None).await.unwrap();
        assert_eq!(read.kvs()[0].value(), [20], "an old value has come back");
    });
}

#[test]
fn the_options_set_a_timeout_and_a_keep_alive() {
    const SECOND: Duration = Duration::from_secs(1);
    simulate([0], |cluster| async move {
        cluster.stop_faults().await;
        let pinging = ConnectOptions::new().with_keep_alive(6 * SECOND, SECOND);
        for (options, waits) in [(ConnectOptions::new().with_timeout(SECOND), 1), (pinging, 7)] {
            let process = cluster.process();
            let mut client = process.etcd_client_with(options).await.unwrap();
            client.put("a", "", None).await.unwrap();
            let began = Instant::now();
            tokio::spawn(process.cut_off(60 * SECOND));
            sleep(SECOND / 10).await;
            client.put("a", "", None).await.unwrap_err();
            assert_eq!(began.elapsed().as_secs(), waits, "this is simulated time");
        }
        let user = ConnectOptions::new().with_user("root", "secret");
        let refused = cluster.process().etcd_client_with(user).await.err().unwrap().to_string();
        assert!(refused.contains("authentication is not enabled"), "{refused}");
    });
}
