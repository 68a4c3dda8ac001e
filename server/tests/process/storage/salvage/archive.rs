//! Tests that a lone member repairs its log and its values from its archive, and from no other history.

use std::fs;
use std::path::Path;

use super::{Damage, Lone, files, keys, run_util, served};
use crate::rig::{ctl, has_all, poll, scratch, text, util};

const FLAG: &str = "--archive-url";

/// Waits until the archive's listing has this text.
async fn archived(url: &str, wanted: &str) {
    let list = async || run_util(&["snapshot", "list", "--from", url]).1;
    poll(&format!("the archive has {wanted:?}"), list, |said| said.contains(wanted)).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_archive_repairs_entries_and_values() {
    let place = scratch("repair-archive");
    let url = text(place.path());
    let mut lone = Lone::start("repair-from-archive", &[FLAG, &url]).await;
    archived(&url, "revisions ").await;
    lone.put(keys("old", 0..20), "old").await;
    lone.delete("old-003").await;
    ctl(&lone.server, &["compact", "15"]);
    lone.checkpoint().await;
    lone.put(keys("new", 0..5), "new").await;
    archived(&url, " to 27, ").await;
    lone.kill().await;

    // Damage the last entry too: no later entry can vouch for its archived copy.
    Damage::Bit(lone.value(".seg", "new-004")).inflict();
    Damage::Zeroes(lone.value(".seg", "new-001")).inflict();
    Damage::Deleted(lone.value(".values", "old-000").0).inflict();
    lone.server.restart().await;
    let said = lone.server.says("the archive has given the damaged values").await;
    has_all(&said, &["timeline 1 of the archive has given the lost entries: 2"]);
    assert_eq!(served(&lone.server).await.expect("is read"), lone.pairs);
    has_all(&ctl(&lone.server, &["get", "old-003", "--rev", "21"]), &["old:"]);
    lone.server.says("the file is written again").await;
    has_all(&lone.server.page("/metrics"), &["holdfast_damage_found_total 2\n"]);
    lone.server.stop().await;
    util(&["check", &lone.data_dir()]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_archive_of_another_history_repairs_nothing() {
    let place = scratch("repair-other-archive");
    let url = text(place.path());
    let mut lone = Lone::start("repair-other-history", &[FLAG, &url]).await;
    archived(&url, "revisions ").await;
    lone.server.stop().await;
    let (dir, flags) = (lone.server.layout.member_dir(0), lone.server.layout.flags.clone());
    let copy = files(&dir);
    lone.server.restart().await;
    lone.put(keys("key", 0..5), "theirs").await;
    lone.server.stop().await;

    // The copy has the same birth (random id of the data directory), and writes the same keys with
    // the same indexes and terms.
    fs::remove_dir_all(dir.join("snap/db")).expect("is removed");
    fs::create_dir(dir.join("snap/db")).expect("is made");
    copy.iter().for_each(|(file, bytes)| fs::write(file, bytes).expect("is put back"));
    lone.server.layout.flags.retain(|flag| flag != FLAG && *flag != url);
    lone.server.restart().await;
    lone.put(keys("key", 0..5), "honest").await;
    lone.kill().await;
    lone.server.layout.flags = flags.clone();
    let damage = Damage::Bit(lone.value(".seg", "key-002"));
    let whole = damage.inflict();
    let before = files(Path::new(&lone.data_dir()));
    lone.server.refuses(&["The archive cannot repair the log", "another history", "util salvage"]);
    assert!(files(Path::new(&lone.data_dir())) == before, "a file has changed");

    fs::write(damage.file(), whole).expect("is undone");
    lone.server.layout.flags.retain(|flag| flag != FLAG && *flag != url);
    lone.server.restart().await;
    lone.server.stop().await;
    lone.server.layout.flags = flags;
    Damage::Deleted(lone.value(".values", "key-002").0).inflict();
    lone.server.restart().await;
    let line = lone.server.line("the archive cannot repair the damaged values").await;
    has_all(&line, &["another history"]);
}
