//! A write that has timed out can land after a newer one. etcd's report 13433 has this case.

use std::time::Duration;

use holdfast_testkit::{Cluster, Compare, Put, Relation, Txn, simulate};
use tokio::time::sleep;

use super::crash::write;

const STEPS: u8 = 20;

/// The bug: writing the same value again looks harmless, but an earlier attempt may still be on its way.
fn plain(step: u8) -> Txn {
    Txn::new().then(Put::new("progress", [step]))
}

/// The fix: each attempt is valid only until a later step is written.
fn only_forward(step: u8) -> Txn {
    plain(step).when(Compare::value("progress", Relation::Less, [step]))
}

async fn report_progress(cluster: Cluster, report: fn(u8) -> Txn) {
    let client = cluster.client().with_timeout(Duration::from_secs(1));
    write(&client, plain(0).when(Compare::missing("progress"))).await;
    for step in 1..=STEPS {
        write(&client, report(step)).await;
        sleep(Duration::from_millis(200)).await;
    }
    cluster.stop_faults().await;
    let progress = client.get("progress").await.unwrap().unwrap();
    assert_eq!(progress.value[0], STEPS, "an old step has replaced a newer one");
}

#[test]
fn bug_a_timed_out_write_overwrites_a_newer_one() {
    crate::finds("an old step has replaced", |cluster| report_progress(cluster, plain));
}

#[test]
fn mended_a_conditional_write_never_overwrites_a_newer_one() {
    simulate(0..40, |cluster| report_progress(cluster, only_forward));
}
