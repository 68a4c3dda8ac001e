//! What the kit says about a test that fails, hangs or does not repeat.

use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use holdfast_testkit::{Cluster, Get, Put, Txn, simulate};
use tokio::time::sleep;

#[test]
#[should_panic = "The fewest faults that cause it"]
fn a_late_put_fails() {
    simulate(0..200, |cluster| async move {
        let client = cluster.client();
        let _may_fail = client.put("<key>", "1").await;
        sleep(Duration::from_secs(30)).await;
        client.put("<key>", "2").await.unwrap();
    });
}

/// The output of the test above, with these variables.
fn output(variables: &str) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "reports::a_late_put_fails", "--nocapture"])
        .env("RUST_BACKTRACE", "0");
    command.envs(variables.split(' ').filter_map(|word| word.split_once('=')));
    String::from_utf8(command.output().unwrap().stderr).unwrap()
}

#[test]
fn a_failure_is_shrunk_and_its_command_repeats_it() {
    let first = output("HOLDFAST_TEST_SEEDS=100..200");
    let after =
        |start: &str| first.lines().find_map(|line| line.strip_prefix(start)).expect(&first);
    assert_eq!(first.matches(" s  ").count(), 1, "one fault is enough: {first}");
    let (page, _) = after("See the run: ").split_once(" (all").unwrap();
    assert!(std::fs::read_to_string(page).unwrap().contains("Put &lt;key&gt;=1"));

    let command = after("Repeat it: ");
    assert!(command.ends_with("--exact reports::a_late_put_fails"), "{command}");
    assert!(output(command).ends_with(&first[first.find("\nseed ").unwrap()..]));
    assert!(!output(&format!("{command} HOLDFAST_TEST_FAULTS=none")).contains("fails after"));
    assert!(output("HOLDFAST_TEST_SEEDS=1-5").contains("write it like 17 or 0..5000"));
}

#[test]
#[should_panic = "It fails without any fault"]
fn the_panic_of_a_forgotten_task_counts() {
    simulate([0], |_| async {
        tokio::spawn(async { panic!("nobody waits for this task") });
        sleep(Duration::from_secs(1)).await;
    });
}

#[test]
fn a_panic_after_the_end_does_not_count() {
    simulate([0], |_| async {
        let (_sender, receiver) = tokio::sync::oneshot::channel::<()>();
        tokio::spawn(async { receiver.await.unwrap() });
        sleep(Duration::from_secs(1)).await;
    });
}

#[test]
fn the_waiters_of_one_session_wake_in_the_same_order() {
    simulate([0], |cluster| async move {
        cluster.stop_faults().await;
        let process = cluster.process();
        let session = Rc::new(process.client().session(Duration::from_secs(2)).await.unwrap());
        for (number, session) in std::iter::repeat_n(session, 20).enumerate() {
            process.spawn(async move {
                session.lost().await;
                cluster.note(number);
            });
        }
        process.cut_off(Duration::from_secs(3)).await;
    });
}

#[test]
#[should_panic = "has not ended after 20s"]
fn a_hang_is_a_failure() {
    simulate([0], |cluster| {
        cluster.set_time_limit(Duration::from_secs(20));
        std::future::pending()
    });
}

#[test]
fn long_faults_do_not_use_up_the_time_limit() {
    simulate(0..20, |cluster| async move {
        cluster.set_time_limit(Duration::from_secs(120));
        let client = cluster.client();
        while client.grant(Duration::from_secs(600)).await.is_err() {}
        sleep(Duration::from_secs(10)).await;
        cluster.stop_faults().await;
    });
}

#[test]
#[should_panic = "a test cannot open sockets"]
fn code_that_connects_by_url_gets_advice() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    simulate([0], move |_| {
        let endpoint = tonic::transport::Endpoint::from_shared(url.clone()).unwrap();
        async move { drop(endpoint.connect().await) }
    });
}

#[test]
fn a_report_shows_reads_and_the_moment_at_which_an_answer_is_lost() {
    let test = |cluster: Cluster| async move {
        cluster.stop_faults().await;
        let process = cluster.process();
        let client = process.client();
        client.txn(Txn::new().then(Put::new("a", "1")).then(Get::new("a"))).await.unwrap();
        process.lose_answer();
        for _ in 0..100 {
            client.range(Get::new("a").serializable()).await.unwrap();
        }
        sleep(Duration::from_secs(100)).await;
        client.put("a", "2").await.unwrap();
    };
    let report = std::panic::catch_unwind(|| simulate([0], test)).unwrap_err();
    let report = report.downcast_ref::<String>().unwrap();
    let (moment, _) = report.lines().find_map(|line| line.split_once(" s  lose_answer")).unwrap();
    assert!(moment.trim().parse::<f64>().unwrap() > 100.0, "{report}");
    let (page, _) = report.split_once("See the run: ").unwrap().1.split_once(" (all").unwrap();
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("Range a serializable") && page.contains("true, read [a=1]"));
}

#[test]
#[should_panic = "range of seeds is empty"]
fn a_simulation_without_seeds_fails() {
    simulate([], |_| async {});
}

async fn toss_coins(cluster: Cluster) {
    for _ in 0..64 {
        tokio::select! {
            () = async {} => cluster.note("heads"),
            () = async {} => cluster.note("tails"),
        }
    }
}

#[test]
#[should_panic = "select! without `biased;`"]
fn nondeterministic_code_is_noticed() {
    simulate([0], toss_coins);
}

#[test]
#[should_panic = "seed 1 fails"]
fn nondeterministic_code_can_be_allowed_and_its_failures_still_count() {
    simulate(0..2, |cluster| async move {
        cluster.allow_nondeterminism();
        toss_coins(cluster).await;
        assert_eq!(cluster.seed(), 0);
    });
}
