//! Tests of both disk drivers: they serve the same data, and the log names the chosen one with the
//! reason.

use holdfast_storage::test_aids::skipped;

use crate::rig::{Server, get, put, read};

fn choose(server: &mut Server, driver: &str) {
    server.layout.flags = vec![format!("--disk-driver={driver}")];
}

fn line(said: &str) -> String {
    said.lines().rfind(|line| line.contains("disk driver")).unwrap_or_default().to_owned()
}

#[tokio::test]
async fn each_driver_goes_on_where_the_other_stopped() {
    let mut server = Server::prepare("drivers", &[]);
    let rounds = ["pool", "auto", "pool", "auto"];
    for (round, driver) in rounds.iter().enumerate() {
        choose(&mut server, driver);
        server.restart().await;
        let said = line(&server.says("disk driver").await);
        assert_eq!(*driver == "pool", said.contains("chosen by"), "{said}");
        if said.contains("io_uring is not to be had") {
            skipped(format!("round {round}, with io_uring: {said}"));
        }
        server.put_all((0..30).map(|key| put(&format!("{round}-{key}"), "v"))).await;
        server.kill();
        drop(std::fs::remove_file(server.layout.log(0)));
    }
    server.restart().await;
    let kv = server.kv().await;
    for round in 0..rounds.len() {
        for key in (0..30).map(|key| format!("{round}-{key}")) {
            assert_eq!(read(&kv, get(&key)).await.count, 1, "{key} was acknowledged");
        }
    }
}

/// The start's probe of io_uring fails, because the file for the probe cannot be created.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn without_a_working_io_uring_the_thread_pool_is_used() {
    let mut server = Server::start("no-ring", &[]).await;
    server.kill();
    let in_the_way = server.layout.member_dir(0).join("probe");
    std::fs::write(&in_the_way, "").expect("is written");
    choose(&mut server, "io_uring");
    server.refuses(&["cannot start the disk driver", "choose auto or pool"]);
    choose(&mut server, "auto");
    server.restart().await;
    let said = line(&server.says("disk driver").await);
    assert!(said.contains("pool") && said.contains("io_uring is not to be had"), "{said}");
    server.kv().await.put(put("a", "1")).await.expect("is written");
}
