//! Each fault that a test orders has the effect that its method promises.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_testkit::{Cluster, Error, Get, Process, Rejection, simulate};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Endpoint;

use crate::examples::silent_watch::{pinging, watch};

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
fn a_lock_holder_that_is_cut_off_gives_up_before_the_next_holder_begins() {
    calm(|cluster, victim| async move {
        // After the first cut, the network returns while the holder ends its work.
        for (name, lasts) in [("door", SECOND * 21 / 5), ("gate", Duration::MAX)] {
            let lock = victim.client().lock(name, 5 * SECOND).await.unwrap();
            tokio::spawn(victim.cut_off(lasts));
            let ended = victim.spawn(async move {
                lock.lost().await;
                sleep(SECOND * 9 / 10).await;
            });
            let next = timeout(60 * SECOND, cluster.client().lock(name, 5 * SECOND)).await;
            assert!(next.unwrap().is_ok() && ended.is_finished());
        }
    });
}

#[test]
fn a_lock_and_its_queue_outlast_an_outage_within_the_ttl() {
    calm(|cluster, victim| async move {
        let (ttl, outage) = (20 * SECOND, 14 * SECOND);
        let lock = victim.client().lock("door", ttl).await.unwrap();
        let next = tokio::spawn(async move { cluster.client().lock("door", ttl).await });
        let faults = async {
            sleep(6 * SECOND).await;
            cluster.restart_all(outage).await;
            sleep(ttl).await;
            tokio::join!(cluster.isolate_member(0, outage), cluster.isolate_member(1, outage));
            sleep(ttl).await;
        };
        tokio::select! {
            biased;
            () = lock.lost() => panic!("the holder has given up"),
            () = faults => lock.unlock().await.unwrap(),
        }
        next.await.unwrap().map(drop).unwrap();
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
        let quick = plain.clone().http2_keep_alive_interval(6 * SECOND).keep_alive_timeout(SECOND);
        for (settings, waits) in [(plain.timeout(SECOND), 1), (quick, 7)] {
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
fn a_frozen_member_carries_out_a_write_that_its_client_has_given_up() {
    calm(|cluster, process| async move {
        let client = process.client().with_timeout(3 * SECOND);
        client.put("a", "0").await.unwrap();
        let meanwhile = async {
            sleep(SECOND / 10).await;
            assert_eq!(client.put("a", "old").await, Err(Error::Timeout));
            client.put("a", "new").await.expect("the client has left the silent member");
        };
        // Make member 0 a follower: a leader would learn it was replaced, and drop the write.
        while cluster.leader().await == Some(0) {
            cluster.restart_member(0, SECOND).await;
        }
        client.get("a").await.unwrap();
        tokio::join!(cluster.freeze_member(0, 9 * SECOND), meanwhile);
        sleep(SECOND).await;
        assert_eq!(client.get("a").await.unwrap().unwrap().value, "old");
    });
}

#[test]
fn an_isolated_member_answers_from_its_old_state_and_the_client_leaves_it() {
    calm(|cluster, process| async move {
        let (client, other) = (process.client(), cluster.client());
        client.put("a", "old").await.unwrap();
        tokio::spawn(cluster.isolate_member(0, Duration::MAX));
        sleep(5 * SECOND).await;
        other.put("a", "new").await.unwrap();
        assert_eq!(
            client.range(Get::new("a").serializable()).await.unwrap().entries[0].value,
            "old"
        );
        client.put("b", "1").await.expect_err("its member has no majority");
        client.put("b", "2").await.expect("the client has left that member");
    });
}

#[test]
fn the_client_changes_its_member_after_a_renewal_has_timed_out() {
    calm(|cluster, process| async move {
        let client = process.client().with_timeout(SECOND);
        let lease = client.grant(60 * SECOND).await.unwrap().id;
        tokio::spawn(cluster.freeze_member(0, Duration::MAX));
        sleep(5 * SECOND).await;
        assert_eq!(client.renew(lease).await, Err(Error::Timeout));
        client.renew(lease).await.unwrap();
    });
}

#[test]
fn a_write_takes_effect_while_its_answer_is_delayed() {
    calm(|cluster, victim| async move {
        let client = victim.client().with_timeout(SECOND);
        client.put("a", "1").await.unwrap();
        tokio::spawn(victim.delay_answers(Duration::MAX));
        assert_eq!(client.put("a", "2").await, Err(Error::Timeout));
        assert_eq!(cluster.client().get("a").await.unwrap().unwrap().value, "2");
    });
}

#[test]
fn only_a_client_with_keep_alives_notices_a_half_open_connection() {
    calm(|_, victim| async move {
        let plain = Endpoint::from_static("http://etcd");
        let probing = plain.clone().tcp_keepalive(Some(30 * SECOND));
        for (settings, notices) in [(pinging(), true), (probing, true), (plain, false)] {
            let channel = victim.channel_with(settings);
            let mut stream = watch(channel.clone(), "a", 0).await.unwrap();
            assert!(stream.message().await.unwrap().unwrap().created);
            let (idle, mut resuming) = (victim.client(), victim.client().watch("a").await.unwrap());
            idle.put("b", "").await.unwrap();
            sleep(SECOND).await;
            victim.leave_half_open(Duration::ZERO).await;
            sleep(SECOND).await;
            idle.put("a", "").await.expect("an idle connection has broken");
            assert_eq!(timeout(60 * SECOND, stream.message()).await.is_ok(), notices);
            resuming.next().await.unwrap();
        }
    });
}

#[test]
fn a_stream_breaks_after_the_given_number_of_messages() {
    calm(|_, victim| async move {
        let first = victim.client().put("a", "").await.unwrap();
        for after in 0..2 {
            victim.break_stream(after);
            let mut arrived = 0;
            if let Ok(mut stream) = watch(victim.channel(), "a", first.0).await {
                while stream.message().await.is_ok() {
                    arrived += 1;
                }
            }
            assert_eq!(arrived, after);
        }
    });
}

#[test]
fn a_crash_ends_the_tasks_of_a_program_and_leaves_its_lease() {
    calm(|cluster, victim| async move {
        let (starts, ticks) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        let counted = ticks.clone();
        let program = victim.run(move |process| {
            let (start, ticks) = (starts.replace(starts.get() + 1), counted.clone());
            async move {
                let _lock = process.client().lock("door", 20 * SECOND).await.unwrap();
                process.run(move |_| {
                    let ticks = ticks.clone();
                    async move {
                        sleep(2 * SECOND).await;
                        ticks.update(|ticks| ticks + 1);
                    }
                });
                let mut changes = watch(process.channel(), "quiet", 0).await.unwrap();
                tokio::spawn(async move {
                    while changes.message().await.expect("a survivor sees no break").is_some() {}
                });
                sleep(3 * SECOND).await;
                start
            }
        });
        let (began, own) = (Instant::now(), victim.client());
        sleep(SECOND).await;
        victim.crash(SECOND).await;
        assert_eq!((program.await.unwrap(), ticks.get()), (1, 1));
        assert!(began.elapsed() > 20 * SECOND, "the second run has waited for the old lease");
        own.put("a", "").await.expect("the test's own client has outlived the crash");
        cluster.client().lock("door", SECOND).await.map(drop).unwrap();
    });
}

#[test]
#[should_panic = "only if Process::run"]
fn a_process_without_a_program_cannot_crash() {
    calm(|_, victim| victim.crash(SECOND));
}

#[test]
fn a_long_pause_breaks_no_connection() {
    calm(|_, victim| async move {
        let channel = victim.channel_with(pinging());
        let mut stream = watch(channel.clone(), "a", 0).await.unwrap();
        stream.message().await.unwrap();
        victim.pause(60 * SECOND).await;
        victim.client().put("a", "").await.unwrap();
        assert_eq!(stream.message().await.unwrap().unwrap().events.len(), 1);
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

#[test]
fn a_watch_goes_on_after_its_connections_were_left_half_open_during_a_cut() {
    for (cut, strikes) in
        [(4, 1), (12, 3), (12, 11), (20, 2), (20, 12), (20, 17), (40, 18), (40, 37)]
    {
        simulate(0..1, move |cluster| async move {
            cluster.stop_faults().await;
            let victim = cluster.process();
            let mut watch = victim.client().watch("a").await.unwrap();
            let seen = victim.spawn(async move { watch.next().await.unwrap().entry.value });
            let strike = async {
                sleep(strikes * SECOND).await;
                victim.leave_half_open(SECOND).await;
            };
            tokio::join!(victim.cut_off(cut * SECOND), strike);
            cluster.client().put("a", "1").await.unwrap();
            let seen = timeout(40 * SECOND, seen).await;
            assert!(seen.is_ok(), "the watch is silent: {cut} s, {strikes} s");
        });
    }
}
