//! Tests an encrypted archive whose members lose or change their keys.

use std::fs;

use serde_json::json;

use super::queue::Place;
use super::{SECRET, await_status, json_of, restored};
use crate::rig::{Server, ctl, has_all, listing, text, util, util_fails};

const NEW_SECRET: &str =
    "AGE-SECRET-KEY-1734R55DUG05VEF3WLDF9EEAKGL7TUF7KKRZX2YW9J30TD350UQTQHNS7ES";

/// Runs a member that archives revision 2 for the key in `file`, and stops it.
async fn stopped_member(name: &str, place: &Place, file: &str) -> Server {
    let mut server =
        Server::start(name, &["--archive-url", &place.url, "--archive-keys", file]).await;
    place.awaits(1);
    ctl(&server, &["put", "a", "old"]);
    server.stop().await;
    server
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_without_keys_leaves_an_encrypted_archive_alone() {
    let place = Place::new("archive-keyless");
    let key = place.key_file("key", &[SECRET]);
    let mut server = stopped_member("archive-lost-keys", &place, &key).await;
    // Earlier releases write no key record.
    for object in listing(place.folder("member")) {
        if object.file_name().is_some_and(|name| name.to_string_lossy().contains("keys")) {
            fs::remove_file(object).expect("it is ours");
        }
    }
    let (before, flags) = (place.list(), server.layout.flags.clone());
    server.layout.flags.retain(|flag| flag != "--archive-keys" && *flag != key);
    server.restart().await;
    ctl(&server, &["put", "a", "confidential"]);
    await_status(&server, |status| status.contains("start it with --archive-keys"));
    server.stop().await;
    assert_eq!(place.list(), before);

    server.layout.flags = flags;
    server.restart().await;
    place.awaits(3);
    has_all(&place.list(), &["revisions 1 to 3, "]);

    server.stop().await;
    let mut restored = Server::prepare("archive-new-id", &["--archive-url", &place.url]);
    restored.restore(&[&text(&server.layout.data_dir(0)), "--initial-cluster-token=new"]);
    restored.restart().await;
    await_status(&restored, |status| status.contains("start it with --archive-keys"));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn each_key_restores_what_the_list_shows_for_it() {
    let place = Place::new("archive-rekeyed");
    let [old, new, both] =
        [("old", &[SECRET][..]), ("new", &[NEW_SECRET]), ("both", &[SECRET, NEW_SECRET])]
            .map(|(name, keys)| place.key_file(name, keys));
    let with = |keys| ["--from", &place.url, "--archive-keys", keys];
    let mut server = stopped_member("archive-new-keys", &place, &old).await;
    util_fails(&[&["snapshot", "list"], &with(&new)[..]].concat(), "encrypted for other keys");
    server.layout.flags.push(format!("--archive-keys={new}"));
    server.restart().await;
    let has_second = || place.list().contains("snapshots: 2").then_some(());
    server.blocking_wait_until(0, has_second).expect("a snapshot");
    ctl(&server, &["put", "a", "new"]);
    server.stop().await;

    for (keys, first, last) in [(&old, 1, 2), (&new, 2, 3), (&both, 1, 3)] {
        let listed = json_of(&[&["list"], &with(keys)[..]].concat());
        let range = &listed["timelines"][0]["ranges"][0];
        assert_eq!([&range["firstRevision"], &range["lastRevision"]], [first, last], "{listed}");
        let verified = json_of(&[&["verify"], &with(keys)[..]].concat());
        assert_eq!(verified["whole"], json!(last == 3), "{verified}");
    }
    for (moment, value) in [(&[][..], "new"), (&["--to-revision=2"], "old")] {
        let member = restored("archive-reopened", &with(&new), moment).await;
        assert_eq!(ctl(&member, &["get", "a"]), format!("a\n{value}\n"));
    }
    let data_dir = format!("--data-dir={}", place.scratch.path().join("stale").display());
    let restore = [&["snapshot", "restore", &data_dir], &with(&old)[..]].concat();
    util_fails(&restore, "encrypted for other keys");
    util(&[&restore[..], &["--to-revision=2"]].concat());
}
