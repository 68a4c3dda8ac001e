//! Tests that `--force-new-cluster` gives up no archived write, unless a flag says so.

use std::fs;
use std::process::Command;
use std::time::Duration;

use holdfast_storage::disk::rename_file;

use super::SECRET;
use super::queue::Place;
use crate::proto::etcdserverpb::KvClient;
use crate::rig::{Cluster, copy_all, get, printed, put, read, strs, util};

const FORCE: &str = "--force-new-cluster";
const ACCEPT: &str = "--archive-accept-loss=";

/// The flag with which the last refusal in a log can be overruled.
pub(super) fn accepting_flag(said: &str) -> String {
    let (_, rest) = said.rsplit_once(ACCEPT).expect("the refusal names the flag");
    ACCEPT.chars().chain(rest.chars().take_while(char::is_ascii_digit)).collect()
}

/// Starts three members with an encrypted archive. Returns them, their leader, and the key's file.
async fn three_members(name: &str, place: &Place) -> (Cluster, usize, String) {
    let key = place.key_file("key", &[SECRET]);
    let flags = ["--archive-url", &place.url, "--archive-keys", &key];
    let cluster = Cluster::running(name, 3, &flags).await;
    place.awaits(1);
    let leader = cluster.leader().await.expect("one leads");
    (cluster, leader, key)
}

/// Forces a member whose start must be refused, with these parts in its log. Returns the log.
fn refusal(cluster: &mut Cluster, at: usize, parts: &[&str]) -> String {
    cluster.start_with(at, &[FORCE]);
    cluster.ends(at, 1, parts)
}

async fn client(cluster: &mut Cluster, at: usize) -> KvClient {
    cluster.wait_until_ready().await.expect("the members start");
    cluster.kv(at).await
}

async fn has_order(cluster: &mut Cluster, at: usize) -> bool {
    read(&client(cluster, at).await, get("order")).await.count == 1
}

/// Puts a key, waits until the archive has it, and kills all members.
async fn archive_order(cluster: &mut Cluster, at: usize, place: &Place) {
    client(cluster, at).await.put(put("order", "paid")).await.expect("it is stored");
    place.awaits(2);
    cluster.kill_together(&[0, 1, 2]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_longer_log_of_a_losing_term_is_refused_and_the_printed_restore_has_the_writes() {
    let place = Place::new("archive-losing");
    let (mut cluster, survivor, key) = three_members("archive-losing-members", &place).await;
    let others = [(survivor + 1) % 3, (survivor + 2) % 3];
    let kv = client(&mut cluster, survivor).await;
    cluster.kill_together(&others);
    for _ in 0..25 {
        let mut kv = kv.clone();
        tokio::spawn(async move { kv.put(put("never", "acknowledged")).await });
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.kill(survivor);
    others.into_iter().for_each(|at| cluster.start(at));
    archive_order(&mut cluster, others[0], &place).await;

    let (data_dir, copy) = (cluster.layout.data_dir(survivor), place.scratch.path().join("copy"));
    copy_all(&data_dir, &copy);
    let lacks = "the archive has writes that this member lacks, up to revision 2 ";
    let said = refusal(&mut cluster, survivor, &[lacks, ACCEPT]);
    let (code, differences) = printed(Command::new("diff").arg("-r").args([&data_dir, &copy]));
    assert_eq!(code, Some(0), "a file has changed: {differences}");

    let printed = said.split('`').find_map(|part| part.strip_prefix("holdfast util "));
    let printed = printed.expect("it prints a command").replace("SECRET-KEY-FILE", &key);
    rename_file(&data_dir, &place.scratch.path().join("aside")).expect("it is ours");
    util(&strs(&shlex::split(&printed).expect("its quotes are closed")));
    cluster.start(survivor);
    assert!(has_order(&mut cluster, survivor).await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_is_forced_if_it_has_all_archived_writes_or_the_flag_gives_them_up() {
    let place = Place::new("archive-survivors");
    let (mut cluster, leader, _) = three_members("archive-survivors-members", &place).await;
    let lagging = (leader + 1) % 3;
    cluster.kill(lagging);
    archive_order(&mut cluster, leader, &place).await;

    let said = refusal(&mut cluster, lagging, &["the archive has writes that this member lacks"]);
    place.leave();
    refusal(&mut cluster, leader, &["it cannot be read", ACCEPT]);
    fs::remove_file(&place.url).expect("it is ours");
    fs::create_dir(&place.url).expect("is a mount point");
    refusal(&mut cluster, leader, &["the archive has nothing of this cluster", ACCEPT]);
    fs::remove_dir(&place.url).and_then(|()| fs::write(&place.url, "")).expect("is still empty");
    place.come_back();
    let flags = std::mem::take(&mut cluster.layout.flags);
    refusal(&mut cluster, lagging, &["Add --archive-url", "member/archived"]);
    cluster.layout.flags = flags;

    cluster.start_with(leader, &[FORCE]);
    assert!(has_order(&mut cluster, leader).await);
    cluster.kill(leader);
    let accept = accepting_flag(&said);
    cluster.start_with(lagging, &[FORCE, &accept]);
    assert!(!has_order(&mut cluster, lagging).await);

    cluster.kill(lagging);
    place.leave();
    cluster.start_with(lagging, &[FORCE, &accept]);
    assert_ne!(accepting_flag(&cluster.ends(lagging, 1, &[])), accept, "the value holds only once");
}
