//! Tests of `history` and `undo`. `past/drawn.rs` compares them with a model.

mod drawn;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::Folder;
use serde_json::json;

use crate::world::{Cluster, Ended, ctl, folder, holdfast};

/// A member with an archive.
struct Archived {
    cluster: Cluster,
    folder: Folder,
}

impl Archived {
    fn start(name: &str, flags: &[&str]) -> Archived {
        let folder = folder(&format!("{name}-archive"));
        let url = format!("--archive-url={}/archive", folder.path().display());
        let flags = Vec::from_iter(flags.iter().map(|flag| flag.to_string()).chain([url]));
        let archived = Archived { cluster: Cluster::start_with(name, 1, &flags), folder };
        archived.wait_for(1);
        archived
    }

    fn from(&self) -> String {
        format!("--from {}/archive", self.folder.path().display())
    }

    /// Waits until the archive has a revision.
    fn wait_for(&self, revision: i64) {
        until(&format!("util snapshot list {}", self.from()), &format!(" to {revision}"));
    }
}

/// Repeats a command of the program until it prints `text`.
fn until(line: &str, text: &str) {
    let start = Instant::now();
    while let Some(ended) = Some(holdfast(line)).filter(|ended| !ended.text().contains(text)) {
        assert!(start.elapsed() < Duration::from_secs(60), "{text}: {ended:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Runs lines that must succeed.
fn write(cluster: &Cluster, lines: &[&str]) {
    for line in lines {
        let ended = cluster.run(line);
        assert_eq!(ended.code, 0, "{line}: {ended:?}");
    }
}

#[track_caller]
fn assert_has(ended: &Ended, code: i32, parts: &[&str]) {
    let said = format!("{}{}", ended.text(), ended.err);
    assert!(
        ended.code == code && parts.iter().all(|part| said.contains(part)),
        "{parts:?}: {ended:?}"
    );
}

#[test]
fn an_archive_tells_an_expiry_from_a_delete_and_names_what_it_lacks() {
    let archived = Archived::start("past-reasons", &[]);
    let (cluster, from) = (&archived.cluster, archived.from());
    let granted = cluster.run("lease grant 3");
    let lease = granted.text().split(' ').nth(1).expect("it names the lease");
    write(cluster, &[&format!("put /a/lock me --lease {lease}")]);
    cluster.until(&["get", "/a/lock"], "");
    write(cluster, &["put /a/x 1", "put /a/\x1b[2J 2", "del /a/ --prefix"]);
    archived.wait_for(6);
    let lines = [
        &format!("(cluster)     deleted /a/lock (lease {lease} has expired)\n"),
        "(unknown)     put /a/\\x1b[2J\n",
        "(unknown)     deleted 2 keys below /a/\n",
        "7-              unknown: the archive ends at ",
        "authentication was off",
    ];
    assert_has(&cluster.run(&format!("history --prefix /a/ --since 1d {from}")), 0, &lines);
    assert_has(&cluster.run(&format!("history --until 1h {from}")), 0, &["No change was found"]);
    let lines =
        ["deleted /a/lock (by a client, or by the end of a lease)\n", "deleted 2 keys below /a/\n"];
    assert_has(&cluster.run("history --deletes"), 0, &lines);
    assert_has(&cluster.run("undo 3 --yes"), 8, &["its lease has ended: 1 key\n  /a/lock\n"]);
}

#[test]
fn an_undo_can_be_undone_and_splits_itself_for_the_limits_of_the_member() {
    let cluster = Cluster::start_with("past-twice", 1, &["--max-request-bytes=3000".to_owned()]);
    let large = "x".repeat(2000);
    write(&cluster, &[&format!("put /a {large}"), &format!("put /b {large}"), "del / --prefix"]);
    assert_has(&cluster.run("undo 4"), 0, &["To bring back: 2 keys\n  /a\n  /b\n", "Add --yes"]);
    assert_has(&cluster.run("undo 4 --yes"), 0, &["not atomic", "this run, undo 5-6\n"]);
    assert_has(
        &cluster.run("undo 4 --yes"),
        0,
        &["Already as before: 2 keys", "Nothing was changed"],
    );
    assert_has(&cluster.run("undo 5-6 --yes"), 0, &["did not exist before: 2 keys"]);
    assert_has(&cluster.run("undo 4 --yes"), 8, &["written since: 2 keys"]);
    assert_eq!(cluster.run("get / --prefix").text(), "");
}

#[test]
fn the_archive_of_another_cluster_with_the_same_id_is_refused() {
    let mut archived = Archived::start("past-stranger", &[]);
    write(&archived.cluster, &["put other 1", "put /a 1", "del /a"]);
    archived.wait_for(4);
    let undo = format!("undo 4 --prefix / --yes {}", archived.from());
    let other = Cluster::start("past-other", 1);
    write(&other, &["put other 1", "put /a 1", "del /a"]);
    assert_has(&other.run(&undo), 1, &["another cluster: its cluster is"]);

    let empty = format!("--data-dir={}/empty", archived.folder.path().display());
    archived.cluster.restart(&[empty, "--archive-url=".to_owned()]);
    write(&archived.cluster, &["put other 2", "put /a 2", "del /a"]);
    assert_has(
        &archived.cluster.run(&undo),
        1,
        &["another cluster: it has other keys", "--snapshot"],
    );
}

#[test]
fn a_snapshot_gives_only_the_missing_keys() {
    let (cluster, folder) = (Cluster::start("past-snapshot", 1), folder("past-file"));
    let file = format!("{}/backup.db", folder.path().display());
    write(&cluster, &["put /a/1 old", "put /a/2 old", "put /a/3 old", "del /a/3", "put /b old"]);
    write(
        &cluster,
        &[&format!("snapshot save {file}"), "del / --prefix", "put /a/2 new", "compact 8"],
    );
    assert_has(&cluster.run("undo 7"), 1, &["compacted at revision 8", "--from", "--snapshot"]);
    let undo =
        format!("undo --snapshot {file} --prefix /a/ --yes --work-dir {}", folder.path().display());
    assert_has(&cluster.run(&undo), 0, &["Brought back: 1 key\n  /a/1\n"]);
    assert_eq!(cluster.run("get / --prefix").text(), "/a/1\nold\n/a/2\nnew\n");
    assert_eq!(
        fs::read_dir(folder.path()).expect("it exists").count(),
        1,
        "only the snapshot stays"
    );
}

#[test]
fn a_full_store_and_a_mistaken_operand_get_their_own_advice() {
    let cluster = Cluster::start_with("past-full", 1, &["--quota-backend-bytes=150000".to_owned()]);
    write(&cluster, &[&format!("put /a {}", "x".repeat(100_000)), "del /a"]);
    assert_has(&cluster.run("undo 2 3 --yes"), 8, &["for the key \"3\" (without --prefix)"]);
    assert_has(&cluster.run("undo 3 --yes"), 1, &["not finished", "Do not compact"]);
}

#[test]
fn the_history_of_a_quiet_key_ends_on_a_compacted_cluster() {
    let cluster = Cluster::start("past-quiet", 1);
    write(&cluster, &["put /a 1", "put /b 1", "put /b 2", "compact 3"]);
    assert_has(
        &cluster.run("history /a"),
        0,
        &["1-2             unknown: the cluster is compacted"],
    );
}

#[test]
fn an_encrypted_archive_is_read_across_a_gap() {
    let mut archived = Archived::start("past-gap", &[]);
    write(&archived.cluster, &["put /a 1", "put /b 1"]);
    archived.wait_for(3);
    let folder = archived.folder.path().to_owned();
    let only =
        |path: &Path| fs::read_dir(path).expect("it exists").flatten().map(|entry| entry.path());
    let lost = Vec::from_iter(
        only(&folder.join("archive")).flat_map(|cluster| only(&cluster.join("log"))),
    );
    // A change of the keys begins with a snapshot.
    fs::write(folder.join("key"), SECRET_KEY).expect("the folder is ours");
    let keys = format!("--archive-keys={}/key", folder.display());
    archived.cluster.restart(std::slice::from_ref(&keys));
    let from = format!("{} {keys}", archived.from());
    until(&format!("util snapshot list {from}"), "snapshots: 2");
    write(&archived.cluster, &["del /a", "put /b 2", "compact 5"]);
    archived.wait_for(5);
    lost.iter().for_each(|object| drop(fs::remove_file(object)));
    let run = |line: &str| archived.cluster.run(&format!("{line} {from}"));
    assert_has(
        &run("history"),
        0,
        &["\n2-3             unknown: the archive lacks", "deleted /a\n", "put /b\n"],
    );
    assert_has(&run("history --revisions 2"), 0, &["unknown: the archive lacks"]);
    assert_has(&run("undo 3-4 --yes"), 1, &["revision 2-3 is missing"]);
    assert_has(
        &archived.cluster.run(&format!("undo 4 {}", archived.from())),
        1,
        &["--archive-keys"],
    );
    assert_has(&run("undo 4 --yes"), 0, &["Brought back: 1 key"]);
}

const SECRET_KEY: &str =
    "AGE-SECRET-KEY-1734R55DUG05VEF3WLDF9EEAKGL7TUF7KKRZX2YW9J30TD350UQTQHNS7ES";

#[test]
fn a_restored_cluster_undoes_only_the_changes_that_it_has_kept() {
    let mut archived = Archived::start("past-timelines", &[]);
    write(&archived.cluster, &["put /a 1", "put /b 1", "del /a", "del /b"]);
    archived.wait_for(5);
    let (from, data) =
        (archived.from(), format!("--data-dir={}/restored", archived.folder.path().display()));
    let peer = archived
        .cluster
        .run("member list")
        .text()
        .split(", ")
        .map(String::from)
        .collect::<Vec<_>>();
    let member = format!(
        "--name {0} --initial-advertise-peer-urls {1} --initial-cluster {0}={1} --initial-cluster-token kill",
        peer[2], peer[3]
    );
    let restore = format!("util snapshot restore {from} --to-revision 4 {data} {member}");
    assert_has(&holdfast(&restore), 0, &[]);
    archived.cluster.restart(&[data]);
    until(&format!("util snapshot list {from}"), "timeline 2");
    let run = |line: &str| archived.cluster.run(&format!("{line} {from}"));
    assert_has(&run("history --revisions 5"), 0, &["deleted /b"]);
    assert_has(&run("history"), 0, &["unknown: --timeline 2 of the archive lacks"]);
    assert_has(&run("undo 5 --yes"), 1, &["a restore has dropped it"]);
    assert_has(&run("undo 4 --yes"), 0, &["Brought back: 1 key\n  /a\n"]);
}

#[test]
fn a_namespace_comes_back_with_each_owner_before_its_children() {
    let cluster = Cluster::start("past-owners", 1);
    let objects = [
        ("/r/namespaces/shop", "", ""),
        ("/r/z/shop/owner", "shop", ""),
        ("/r/y/shop/child", "shop", "/r/z/shop/owner"),
        ("/r/x/shop/grandchild", "shop", "/r/y/shop/child"),
        ("/r/x/other/shop", "other", ""),
        ("/r/shop/of-a-kind-without-namespaces", "", ""),
    ];
    for (key, namespace, owner) in objects {
        let metadata =
            json!({"uid": key, "namespace": namespace, "ownerReferences": [{"uid": owner}]});
        let object = json!({"apiVersion": "v1", "kind": "Thing", "metadata": metadata});
        write(&cluster, &[&format!("put {key} {object}")]);
    }
    write(&cluster, &["del /r/ --prefix", "undo 8 --namespace shop --yes"]);
    let puts = String::from_iter(objects[..4].iter().map(|(key, ..)| format!("  put {key}\n")));
    assert_has(
        &cluster.run("history --revisions 9- --keys"),
        0,
        &["put 4 keys below /r/\n", &puts],
    );
}

#[test]
fn differences_hide_secrets_in_text_and_in_json() {
    let cluster = Cluster::start("past-secrets", 1);
    let secret = include_bytes!("../../kubernetes-yaml/tests/fixtures/secret.bin");
    assert_eq!(ctl(&["--endpoints", &cluster.endpoints_from(0), "put", "/secret"], secret).code, 0);
    write(&cluster, &["put /text a\nb", "put /text a\nc\x07"]);
    assert_has(
        &cluster.run("history --diff"),
        0,
        &["+  password: <hidden>\n", "     a\n    -b\n    +c\\x07\n"],
    );
    let hidden = cluster.run("history /secret -w json");
    assert!(
        hidden.text().contains("\"hidden\":true") && !hidden.text().contains("\"value\""),
        "{hidden:?}"
    );
    assert_has(&cluster.run("history /secret -w json --show-secrets"), 0, &["\"value\":\"azhzA"]);
}

#[test]
fn a_line_that_may_select_too_much_is_refused_before_any_call() {
    for (line, advice) in [
        ("undo --yes", "name the revisions"),
        ("undo 5- --yes", "name the last revision"),
        ("undo 5 --prefix --yes", "one prefix after --prefix"),
        ("undo 5 --prefix  --yes", "an operand is empty"),
        ("undo 5 --namespace= --yes", "--namespace is empty"),
        ("undo 5 --by alice --yes", "needs an archive"),
        ("undo --snapshot a.db --yes", "name a file and the keys"),
        ("history --since 2h", "needs an archive"),
        ("history --since yesterday --from a", "such as 2h"),
    ] {
        assert_has(&holdfast(&format!("ctl --endpoints 127.0.0.1:1 {line}")), 128, &[advice]);
    }
}
