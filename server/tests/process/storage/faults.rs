//! Tests of damaged directories. A member refuses to start and gives helpful advice,
//! or it starts and reports what it had to cut off. It never cuts off acknowledged
//! writes.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_jepsen::harness::Signal;
use holdfast_storage::disk::rename_file;

use super::repair::{Damage, inflict};
use crate::rig::{Cluster, Server, get, has_all, offset_of, put, range};

/// The size of a block of the log. Batches begin at its multiples.
const BLOCK: usize = 4096;

/// The first bytes of every batch.
const BATCH: &[u8] = b"HFWB";

/// A member that was killed after 40 acknowledged puts. It had time to write a seal (a batch that
/// proves the earlier ones durable).
async fn killed(name: &str) -> Server {
    let mut server = Server::start(name, &[]).await;
    server.put_all((0..40).map(|number| put(&format!("key-{number:02}"), "value"))).await;
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    server.kill();
    server
}

/// The segment of the log that has batches, and the offsets of the batches.
fn batches(server: &Server) -> (PathBuf, Vec<usize>) {
    for segment in server.segments() {
        let bytes = fs::read(&segment).expect("is read");
        // The segment begins with copies of batch headers. The real headers begin later blocks.
        let blocks = bytes.chunks(BLOCK).enumerate();
        let found = blocks.filter(|(_, block)| block.starts_with(BATCH)).map(|(at, _)| at * BLOCK);
        let found: Vec<usize> = found.filter(|at| is_header(&bytes, *at)).collect();
        if !found.is_empty() {
            return (segment, found);
        }
    }
    panic!("no segment has batches");
}

/// Whether a real batch header is at `at`, and not a copy of one. A header contains the number of
/// its own block (FORMAT.md).
fn is_header(bytes: &[u8], at: usize) -> bool {
    let block = bytes[at + 28..at + 32].try_into().expect("4 bytes");
    u32::from_le_bytes(block) as usize * BLOCK == at
}

fn place(server: &Server, segment: &Path) -> String {
    let name = segment.file_name().expect("a file").to_string_lossy();
    assert!(server.segments().iter().any(|other| other == segment));
    format!("wal/{name}")
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_log_with_a_flipped_bit_in_a_durable_batch_is_refused() {
    let mut server = killed("rot").await;
    let (segment, batches) = batches(&server);
    let at = batches[batches.len() / 2];
    inflict(&segment, at + 140, Damage::Bit);
    let place = place(&server, &segment);
    server.refuses(&[&place, &at.to_string(), "is damaged now", "lost", "restore"]);
    inflict(&segment, at + 140, Damage::Bit);
    server.restart().await;
    assert_eq!(server.read(range("key-", "key.")).await.count, 40, "refusing has changed nothing");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_truncated_log_is_refused() {
    let mut server = killed("truncated").await;
    let (segment, batches) = batches(&server);
    let at = batches[batches.len() / 2];
    inflict(&segment, at, Damage::Cut);
    let place = place(&server, &segment);
    server.refuses(&[&place, "lost", "restore"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_log_that_has_lost_its_file_or_its_end_is_refused() {
    let mut server = killed("lost").await;
    let (segment, batches) = batches(&server);
    let (place, whole) = (place(&server, &segment), fs::read(&segment).expect("is read"));
    // The last batch is the seal, which only marks earlier batches as durable. The one before it
    // has the last put.
    for kept in [0, batches[batches.len() - 2]] {
        let mut bytes = whole.clone();
        bytes[kept..].fill(0);
        fs::write(&segment, bytes).expect("is written");
        server.refuses(&[&place, "is missing now", "lost", "a backup"]);
    }
    let folder = segment.parent().expect("it is in a folder");
    fs::remove_file(&segment).expect("is removed");
    server.refuses(&[&place, "is missing now", "Put the file back"]);
    fs::remove_dir_all(folder).expect("is removed");
    server.refuses(&["the log is missing", "put the files back"]);
    fs::create_dir_all(folder).expect("is made");
    fs::write(&segment, whole).expect("is written");
    server.restart().await;
    assert_eq!(server.read(range("key-", "key.")).await.count, 40, "refusing has changed nothing");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn after_an_orderly_stop_the_loss_of_the_last_write_is_noticed() {
    let mut server = Server::start("stopped-last", &[]).await;
    server.kv().await.put(put("key", "the very last value")).await.expect("is put");
    server.stop().await;
    let (segment, _) = batches(&server);
    let mut bytes = fs::read(&segment).expect("is read");
    let at = offset_of(&bytes, "the very last value");
    bytes[at.expect("the log has the value") / BLOCK * BLOCK..].fill(0);
    fs::write(&segment, bytes).expect("is written");
    server.refuses(&["is missing now", "lost"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_torn_last_batch_is_cut_off_and_reported() {
    let mut server = killed("torn").await;
    let (segment, batches) = batches(&server);
    let last = *batches.last().expect("there are batches");
    inflict(&segment, last + 64, Damage::Bit);
    server.restart().await;
    let line = server.line("the log was cut before batch").await;
    has_all(&line, &[r#""level":"warn""#, &place(&server, &segment)]);
    let found = server.read(range("key-", "key.")).await;
    assert_eq!(found.count, 40, "what was acknowledged lies before the last batch");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_second_process_waits_for_a_data_directory_that_is_in_use() {
    let mut server = Server::start("one-user", &[]).await;
    let data = server.layout.data_dir(0).display().to_string();
    let mut second = Cluster::with_flags("one-user-second", 1, &["--data-dir", &data]);
    second.start(0);
    let said = second.says(0, "waiting for the data directory").await;
    has_all(&said, &[&data, "in use by another process"]);
    second.signal(0, Signal::TERM).expect("it runs");
    second.patience = Duration::from_secs(20);
    let status = second.wait_for_end(0).await.expect("whoever waits can be stopped");
    assert_eq!(status.signal(), Some(15), "{}", second.log_excerpt(0));
    server.kv().await.put(put("a", "1")).await.expect("the first goes on");
    server.assert_running();
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_can_restart_right_after_a_kill() {
    let mut server = Server::start("at-once", &[]).await;
    for round in 0..10 {
        server.kv().await.put(put("a", &round.to_string())).await.expect("is put");
        let killed = server.take(0).expect("it runs");
        killed.signal_kill();
        // The killed process may still be ending.
        server.restart().await;
        drop(killed);
        assert_eq!(server.read(get("a")).await.kvs[0].value, round.to_string());
    }
}

#[tokio::test]
async fn a_directory_of_another_member_is_refused() {
    let mut cluster = Cluster::with_flags("swapped", 2, &[]);
    cluster.start_missing();
    cluster.all_serve().await;
    cluster.kill_together(&[0, 1]);
    let layout = cluster.layout.clone();
    fs::remove_dir_all(layout.data_dir(0)).expect("is removed");
    rename_file(&layout.data_dir(1), &layout.data_dir(0)).expect("is moved");
    fs::remove_file(layout.log(0)).expect("is removed");
    cluster.start(0);
    let data = layout.data_dir(0).display().to_string();
    let wrong =
        format!("--data-dir {data} holds the data of another member, m2, and this one is m1");
    let remedy = "start it with --name m2 or give m1 the --data-dir that is its own";
    cluster.ends(0, 1, &[&wrong, remedy]);
    assert!(layout.member_dir(0).join("wal").exists(), "it is left as it was");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_empty_member_with_the_cluster_state_existing_founds_no_cluster() {
    let mut server = Server::prepare("existing", &["--initial-cluster-state=existing"]);
    let data = server.layout.data_dir(0).display().to_string();
    server.refuses(&[&data, "cannot fetch cluster info from peer urls", "check that a member"]);
    server.layout.flags.clear();
    server.restart().await;
    server.kv().await.put(put("a", "1")).await.expect("is put");
    server.kill();
    let other = "--initial-cluster=other=http://127.0.0.1:1";
    server.layout.flags = ["--initial-cluster-state=existing", other].map(String::from).to_vec();
    server.restart().await;
    assert_eq!(server.read(get("a")).await.count, 1, "with data, etcd ignores these flags, too");
}
