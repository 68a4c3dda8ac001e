//! Tests that restore snapshots into new members, which must continue with the same keys,
//! revisions, leases and users.

use std::fs;
use std::path::Path;

use holdfast_jepsen::harness::gunzip;
use serde_json::Value;

use crate::rig::{
    Cluster, Server, blocking_poll, ctl, ctl_at, ctl_json, ctl_lines, has_all, parsed, run, text,
    util,
};

/// A member's answer about its keys, without the member's id.
fn keys(server: &Server, args: &[&str]) -> Value {
    let mut answer = ctl_json(server, &[&["get", "", "--prefix"], args].concat());
    let revision = answer["header"]["revision"].take();
    answer["header"] = revision;
    answer
}

fn hash(server: &Server, args: &[&str]) -> Value {
    ctl_json(server, &[&["endpoint", "hashkv"], args].concat())[0]["HashKV"]["hash"].take()
}

fn unpacked(server: &Server, fixture: &str) -> String {
    let bytes = gunzip(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(fixture));
    let file = server.path("unpacked.db");
    fs::write(&file, bytes).expect("is written");
    file
}

#[tokio::test]
async fn a_restored_member_goes_on_where_the_snapshot_was_made() {
    let server = Server::start("restore-source", &[]).await;
    ctl_lines(&server, &["put a 1", "put a 2", "put a 3", "put gone x", "del gone"]);
    ctl(&server, &["lease", "grant", "5000"]);
    let leases = ctl(&server, &["lease", "list"]);
    let lease = leases.lines().last().expect("there is one").to_owned();
    ctl_lines(&server, &[&format!("put --lease {lease} held 1"), "compaction 3"]);
    let snapshot = server.path("saved.db");
    ctl(&server, &["snapshot", "save", &snapshot]);

    let status = util(&["snapshot", "status", &snapshot]);
    assert!(status.contains(", 7, 2, ") && status.ends_with(", 3.7.0\n"), "{status}");
    assert_eq!(parsed(&util(&["hashkv", &snapshot, "-w", "json"]))["hash"], hash(&server, &[]));

    let mut new = Server::prepare("restore-target", &[]);
    let data_dir = text(&new.layout.data_dir(0));
    let said = new.restore(&[&snapshot, "--bump-revision=0"]);
    has_all(&said, &["revision 7, ", "added member ", "\trestored snapshot\t"]);
    has_all(&util(&["defrag", "--data-dir", &data_dir]), &["\tfinished defragmenting directory\t"]);
    new.restart().await;
    for revision in ["3", "4", "5", "6", "7"] {
        let at = ["--rev", revision];
        assert_eq!(keys(&new, &at)["kvs"], keys(&server, &at)["kvs"], "at revision {revision}");
        // Skip the compacted revision: only the original remembers its pre-compaction hash.
        if revision != "3" {
            assert_eq!(hash(&new, &at), hash(&server, &at), "at revision {revision}");
        }
    }
    assert_eq!(ctl(&new, &["lease", "list"]), leases);
    ctl(&new, &["lease", "revoke", &lease]);
    assert_eq!(keys(&new, &[])["header"], 8);
    new.kill_and_restart().await;
    assert_eq!(keys(&new, &[])["header"], 8);

    let (_, text) = run("util", &["snapshot", "restore", &snapshot, "--data-dir", &data_dir]);
    assert_eq!(text, format!("Error: data-dir \"{data_dir}\" not empty or could not be read\n"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_damaged_snapshot_is_refused_and_leaves_only_the_mark() {
    let place = Server::prepare("restore-damaged", &[]);
    let file = unpacked(&place, "storage/etcdfile/tests/fixtures/3.7.db.gz");
    let whole = fs::read(&file).expect("it is there");
    let data_dir = place.layout.data_dir(0);
    let args = ["snapshot", "restore", &file, "--data-dir", &text(&data_dir)];
    let refused = |more: &[&str]| {
        let (succeeded, text) = run("util", &[&args[..], more].concat());
        assert!(!succeeded && text.starts_with("Error: "), "{text}");
        let left = fs::read_dir(data_dir.join("member")).expect("is there").count();
        assert!(left == 2 && data_dir.join("member/restored").exists(), "{text}");
        text
    };
    // A byte in the middle of a large value. Only the checksum can reveal the change.
    let at = whole.windows(100).position(|part| part == [b'x'; 100]).expect("there is one");
    let mut changed = whole.clone();
    changed[at] = b'y';
    fs::write(&file, &changed).expect("is written");
    let stored = format!("{:?}", &whole[whole.len() - 32..]).replace(',', "");
    let text = refused(&[]);
    assert!(text.starts_with(&format!("Error: expected sha256 {stored}, got [")), "{text}");
    assert!(text.contains(&format!("{file}: the snapshot is damaged")), "{text}");
    // The checksum of a long file is verified in parallel with the import, which succeeds here.
    let (database, sum) = whole.split_at(whole.len() - 32);
    fs::write(&file, [database, &vec![0; 9 << 20], sum].concat()).expect("is written");
    assert!(refused(&[]).starts_with(&format!("Error: expected sha256 {stored}, got [")));
    // A byte in the key of a record.
    let at = whole.windows(9).position(|part| part == b"\0\0\0\0\0\0\0\x07_").expect("r7");
    changed[at + 8] = b'-';
    fs::write(&file, &changed).expect("is written");
    has_all(&refused(&["--skip-hash-check"]), &["damaged"]);
    for lost in [1, 32] {
        fs::write(&file, &whole[..whole.len() - lost]).expect("is written");
        let parts = ["snapshot missing hash but --skip-hash-check=false", "copy it again"];
        has_all(&refused(&[]), &parts);
    }
    for bytes in [0, 100, 9000, whole.len() / 2] {
        fs::write(&file, &whole[..bytes]).expect("is written");
        let text = refused(&[]);
        assert!(text.contains("is truncated") && !text.contains("--skip-hash-check"), "{text}");
    }
    refused(&["--skip-hash-check"]);
    fs::write(&file, b"not a snapshot").expect("is written");
    refused(&["--skip-hash-check"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn three_restored_members_form_a_cluster() {
    let source = Server::start("restore-three-source", &[]).await;
    ctl_lines(&source, &["put a 1", "put b 1", "put c 1"]);
    let snapshot = source.path("saved.db");
    ctl(&source, &["snapshot", "save", &snapshot]);

    let mut cluster = Cluster::prepare("restore-three", 3);
    for at in 0..3 {
        cluster.restore_as_founder(at, &[&snapshot, "--bump-revision=1000", "--mark-compacted"]);
        cluster.start(at);
    }
    let urls = [0, 1, 2].map(|at| cluster.client_url(at)).join(",");
    let ask = |args: &[&str]| ctl_at(&urls, args);
    blocking_poll("a member leads", || ask(&["put", "d", "1"]));
    let hashes = parsed(&ask(&["endpoint", "hashkv", "-w", "json"]).1);
    let of = |at: usize| &hashes[at]["HashKV"];
    let revisions = ["hash_revision", "compact_revision"].map(|name| of(0)[name].as_i64());
    assert_eq!(revisions, [Some(1005), Some(1004)]);
    assert!(of(0)["hash"] == of(1)["hash"] && of(1)["hash"] == of(2)["hash"], "{hashes}");
    let (_, old) = ask(&["get", "a", "--rev=4"]);
    assert_eq!(old, "Error: etcdserver: mvcc: required revision has been compacted\n");
    assert_eq!(ask(&["get", "a"]), (true, "a\n1\n".to_owned()));
}

/// Restores snapshots of real servers. `storage/etcdfile/tests/fixtures/make` describes the content of
/// those from etcd.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn snapshots_of_all_versions_are_restored() {
    let mut new = Server::prepare("restore-dump", &[]);
    new.restore(&[&unpacked(&new, "server/tests/fixtures/dump1.db.gz"), "--bump-revision=0"]);
    new.serves().await;
    let user = ["--user", "root:secret"];
    assert_eq!(hash(&new, &user), 3_717_378_749_u64);
    let found = keys(&new, &user);
    assert_eq!((&found["header"], &found["count"]), (&11.into(), &4.into()));
    assert_eq!(ctl(&new, &["--user", "bob:pw", "get", "a"]), "a\n4\n");
}

/// The expected hashes are those of etcd 3.7.1 after it has restored the same files.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn snapshots_of_etcd_have_the_hashes_that_etcd_gives_them() {
    for (version, stored) in [("3.4", ""), ("3.5", ""), ("3.6", "3.6.0"), ("3.7", "3.7.0")] {
        let mut new = Server::prepare("restore-etcd", &[]);
        let file = unpacked(&new, &format!("storage/etcdfile/tests/fixtures/{version}.db.gz"));
        let status = util(&["snapshot", "status", &file]);
        assert!(status.ends_with(&format!(", {stored}\n")), "{version}: {status}");
        new.restore(&[&file]);
        new.serves().await;
        for (revision, wanted) in HASHES {
            let found = hash(&new, &["--user", "root:secret", "--rev", revision]);
            assert_eq!(found, wanted, "{version} at revision {revision}");
            let told = util(&["hashkv", &file, "--rev", revision]);
            assert!(told.starts_with(&format!("{wanted}, ")), "{version}: {told}");
        }
        let leases = ctl(&new, &["--user", "root:secret", "lease", "list"]);
        assert_eq!(leases, "found 1 leases\n0000000000000007\n");
    }
}

const HASHES: [(&str, u64); 5] = [
    ("6", 333_993_591),
    ("7", 3_565_254_092),
    ("8", 2_483_026_953),
    ("9", 2_880_679_121),
    ("0", 779_041_359),
];
