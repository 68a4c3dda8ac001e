//! Each fault that a test orders has the effect that its method promises.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_testkit::{Cluster, Error, Process, Rejection, simulate};
use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;

const SECOND: Duration = Duration::from_secs(1);

fn calm<F: Future<Output = ()> + 'static>(test: fn(Cluster, Process) -> F) {
    simulate(0..3, move |cluster| async move {
        cluster.stop_faults().await;
        test(cluster, cluster.process()).await;
    });
}

#[test]
fn only_the_victim_loses_an_answer_and_its_write_is_committed() {
    calm(|cluster, victim| async move {
        let (client, other) = (victim.client(), cluster.client());
        victim.lose_answer();
        other.put("a", vec![7; 1 << 20]).await.unwrap();
        assert_eq!(client.get("a").await.unwrap().unwrap().value.len(), 1 << 20);
        assert!(matches!(client.put("a", "2").await, Err(Error::Unavailable { .. })));
        assert_eq!(other.get("a").await.unwrap().unwrap().value, "2");
        client.put("a", "3").await.unwrap();
    });
}

#[test]
fn a_holder_that_is_cut_off_gives_up_before_the_next_one_begins() {
    calm(|cluster, victim| async move {
        let lock = victim.client().lock("door", 5 * SECOND).await.unwrap();
        tokio::spawn(victim.cut_off(Duration::MAX));
        let lost = victim.spawn(async move { lock.lost().await });
        let _next = cluster.client().lock("door", 5 * SECOND).await.unwrap();
        assert!(lost.is_finished());
    });
}

#[test]
fn a_pause_stops_the_tasks_of_its_process() {
    calm(|cluster, victim| async move {
        let began = Instant::now();
        let nap = move || async move {
            sleep(SECOND).await;
            began.elapsed()
        };
        let (paused, other) = (victim.spawn(nap()), cluster.process().spawn(nap()));
        victim.pause(9 * SECOND).await;
        assert_eq!((paused.await.unwrap(), other.await.unwrap()), (9 * SECOND, SECOND));
    });
}

#[test]
fn a_watch_falls_behind_a_compaction() {
    calm(|_, victim| async move {
        let client = victim.client();
        let mut watch = client.watch("a").await.unwrap();
        let fault = victim.compact_during_reconnect(SECOND);
        let ((), first, second) = tokio::join!(fault, client.put("a", "1"), client.put("a", "2"));
        first.and(second).unwrap();
        assert_eq!(watch.next().await, Err(Error::Rejected(Rejection::Compacted)));
    });
}

#[test]
fn a_channel_finds_the_members_after_overlapping_restarts() {
    calm(|cluster, process| async move {
        let mut maintenance = pb::MaintenanceClient::new(process.channel());
        let mut status = async || maintenance.status(pb::StatusRequest {}).await;
        let first = status().await.unwrap().into_inner().leader;
        cluster.kill_leader(5 * SECOND).await;
        assert_ne!(status().await.unwrap().into_inner().leader, first);
        process.client().put("a", "1").await.unwrap();
        let meanwhile = async {
            cluster.restart_all(SECOND).await;
            status().await.expect_err("the longer fault keeps all members down");
        };
        tokio::join!(cluster.restart_all(9 * SECOND), meanwhile);
        status().await.unwrap();
        assert_eq!(process.client().get("a").await.unwrap().unwrap().value, "1");
    });
}

#[test]
fn a_channel_has_the_timeout_and_the_keep_alive_of_its_endpoint() {
    calm(|_, victim| async move {
        let plain = Endpoint::from_static("http://etcd");
        let pinging =
            plain.clone().http2_keep_alive_interval(6 * SECOND).keep_alive_timeout(SECOND);
        for (settings, waits) in [(plain.timeout(SECOND), 1), (pinging, 7)] {
            let mut maintenance = pb::MaintenanceClient::new(victim.channel_with(settings));
            maintenance.status(pb::StatusRequest {}).await.unwrap();
            let (fault, began) = (tokio::spawn(victim.cut_off(60 * SECOND)), Instant::now());
            sleep(SECOND / 10).await;
            maintenance.status(pb::StatusRequest {}).await.unwrap_err();
            assert_eq!(began.elapsed().as_secs(), waits, "this is simulated time");
            fault.await.unwrap();
        }
    });
}

#[test]
fn an_idle_hour_ends_a_lease() {
    simulate([0], |cluster| async move {
        cluster.stop_faults().await;
        let client = cluster.client();
        let lease = client.grant(3599 * SECOND).await.unwrap().id;
        sleep(3590 * SECOND).await;
        assert!(client.time_to_live(lease).await.unwrap().is_some());
        sleep(10 * SECOND).await;
        assert_eq!(client.time_to_live(lease).await, Ok(None));
    });
}
