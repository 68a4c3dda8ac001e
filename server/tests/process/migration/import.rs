//! Tests that start a member in the data directory of a stopped etcd.
//!
//! `storage/etcdfile/tests/fixtures/make-member` made the directories, and describes their content. etcd
//! 3.5 and 3.7 were killed before they had written much to their databases.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_etcdfile::wal::Entry;
use holdfast_etcdfile::{Database, Log, Member as EtcdMember, Plan, RecordKey, State, Writer};
use holdfast_jepsen::harness::gunzip;
use holdfast_storage::disk::rename_file;
use prost::Message;
use rustix::fs::{FlockOperation, flock};

use crate::rig::{Server, ctl_at, has_all, listing, revision, run, text, util, util_fails};
use crate::storage::member_folder::unpack;

const ROOT: [&str; 2] = ["--user", "root:secret"];
const DATABASE: &str = "member/snap/db";
const LOG: &str = "member/wal/0000000000000000-0000000000000000.wal";

fn fixtures(version: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/etcdfile/tests/fixtures");
    folder.join(format!("member-{version}"))
}

fn fixture(version: &str, file: &str) -> Vec<u8> {
    gunzip(&fixtures(version).join(file))
}

fn write(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().expect("it is in a folder")).expect("is made");
    fs::write(path, bytes).expect("is written");
}

/// The data directory of an etcd, and a member that will use it.
fn etcd(name: &str, version: &str) -> (Server, PathBuf) {
    let server = Server::prepare(name, &[]);
    let data_dir = server.layout.data_dir(0).to_owned();
    write(&data_dir.join(DATABASE), &fixture(version, "db.gz"));
    write(&data_dir.join(LOG), &fixture(version, "wal.gz"));
    (server, data_dir)
}

fn ctl(server: &Server, user: [&str; 2], args: &[&str]) -> String {
    ctl_at(&server.client_url(0), &[&user, args].concat()).1
}

/// Compares the keys at all revisions with those of the real etcd.
fn has_hashes(server: &Server, version: &str) {
    let hashes =
        fs::read_to_string(fixtures(version).join("hashes")).expect("the fixture is there");
    assert_eq!(hashes.lines().count(), 13);
    for line in hashes.lines() {
        let (revision, hash) = line.split_once(' ').expect("a line has two numbers");
        let found = ctl(server, ROOT, &["endpoint", "hashkv", "--rev", revision, "-w", "json"]);
        let wanted = format!("\"hash\":{hash}");
        assert!(found.contains(&wanted), "{version} at revision {revision}: {found}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_goes_on_with_the_data_of_etcd() {
    for version in ["3.5", "3.6", "3.7"] {
        let (mut server, data_dir) = etcd("import", version);
        server.serves().await;
        has_hashes(&server, version);
        let ann = ["--user", "ann:word"];
        assert_eq!(ctl(&server, ann, &["get", "own"]), "own\n2\n", "{version}");
        has_all(&ctl(&server, ann, &["put", "other", "1"]), &["permission denied"]);
        let leases = ctl(&server, ROOT, &["lease", "list"]);
        assert_eq!(leases, "found 1 leases\n0000000000000007\n", "{version}");
        let lease = ctl(&server, ROOT, &["lease", "timetolive", "7"]);
        assert!(lease.contains("granted with TTL(1000000s)"), "{lease}");
        let members = ctl(&server, ROOT, &["member", "list"]);
        has_all(&members, &["2e1259d415f2a040, started, ", "http://127.0.0.1:23800"]);
        let written = ctl(&server, ROOT, &["put", "new", "1", "-w", "json"]);
        let ids = ["\"cluster_id\":324952591200643719", "\"member_id\":3319814642761637952"];
        has_all(&written, &[ids[0], ids[1], "\"revision\":18"]);

        server.kill();
        server.serves().await;
        server.says("etcd-outdated are outdated").await;
        assert_eq!(ctl(&server, ROOT, &["get", "new"]), "new\n1\n");
        has_hashes(&server, version);
        for (file, packed) in [(DATABASE, "db.gz"), (LOG, "wal.gz")] {
            let left = data_dir.join(file.replace("member", "member/etcd-outdated"));
            let left = fs::read(left).expect("is there");
            assert!(left == fixture(version, packed), "{file} of {version} is as it was");
        }

        server.kill();
        fs::remove_dir_all(data_dir.join("member/etcd-outdated")).expect("they may be deleted");
        server.serves().await;
        assert_eq!(ctl(&server, ROOT, &["get", "new"]), "new\n1\n");

        server.kill();
        fs::remove_dir_all(data_dir.join("member")).expect("is there");
        server.serves().await;
        assert_eq!(crate::rig::ctl(&server, &["get", "", "--prefix"]), "", "the member is reset");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_interrupted_import_starts_over() {
    // The first files are those of an earlier release.
    for files in [["taken-over", "data/peers"], ["snap/db/superblock", "../member/migrating"]] {
        let (mut server, data_dir) = etcd("import-again", "3.7");
        for file in files.into_iter().chain(["wal/0000000000000001.seg"]) {
            write(&data_dir.join("holdfast").join(file), b"4");
        }
        server.serves().await;
        has_hashes(&server, "3.7");
    }
}

/// A directory in which an earlier release has imported etcd's data, and has put the key `new`.
async fn imported_earlier(name: &str) -> (Server, PathBuf) {
    let (mut server, data_dir) = etcd(name, "3.7");
    server.serves().await;
    assert_eq!(ctl(&server, ROOT, &["put", "new", "1"]), "OK\n");
    server.kill();
    for (from, to) in [
        (DATABASE, "holdfast/data"),
        ("member/wal", "holdfast/wal"),
        ("member/etcd-outdated", "etcd"),
        ("member", "unused"),
        ("etcd", "member"),
    ] {
        rename_file(&data_dir.join(from), &data_dir.join(to)).expect("is moved");
    }
    let database = Database::open(fixture("3.7", "db.gz")).expect("is sound");
    let index = database.consistent_index().expect("is sound");
    write(&data_dir.join("holdfast/taken-over"), index.to_string().as_bytes());
    write(&data_dir.join("holdfast/takeover-done"), b"");
    (server, data_dir)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_import_of_an_earlier_release_is_converted_unless_etcd_has_run_since() {
    let (mut server, data_dir) = imported_earlier("import-earlier").await;
    let note = data_dir.join("holdfast/taken-over");
    let noted = fs::read(&note).expect("is there");
    write(&note, b"1");
    server.refuses(&["an etcd has run in", "holdfast away"]);
    let database = data_dir.join(DATABASE).display().to_string();
    has_all(&run("util", &["hashkv", &database]).1, &["Warning: reading etcd's files"]);
    write(&note, &noted);
    server.serves().await;
    assert_eq!(ctl(&server, ROOT, &["get", "new"]), "new\n1\n");
    assert!(data_dir.join(DATABASE).is_dir() && !data_dir.join("holdfast/data").exists());
}

#[tokio::test]
async fn a_member_that_has_lost_its_superblock_does_not_go_back_to_the_data_of_etcd() {
    let (mut server, data_dir) = imported_earlier("import-lost").await;
    for file in ["holdfast/data/superblock", "holdfast/wal/end"] {
        fs::remove_file(data_dir.join(file)).expect("is there");
    }
    let target = data_dir.with_extension("rescued").display().to_string();
    for source in [data_dir.clone(), data_dir.join("member"), data_dir.join(DATABASE)] {
        let restore = ["snapshot", "restore", &text(&source), "--data-dir", &target];
        util_fails(&restore, "data/superblock is missing");
    }
    server.refuses(&["snap/db/superblock is missing"]);
}

/// kubeadm copies its backup of etcd over the directory when an upgrade has failed.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_logged_command_puts_the_files_of_etcd_back() {
    for has_wal_dir in [false, true] {
        let (mut server, data_dir) = etcd("import-back", "3.7");
        let mut log = data_dir.join(LOG);
        if has_wal_dir {
            let wal_dir = data_dir.with_extension("wal");
            rename_file(&data_dir.join("member/wal"), &wal_dir).expect("is moved");
            server.layout.flags = vec![format!("--wal-dir={}", wal_dir.display())];
            log = wal_dir.join(log.file_name().expect("has a name"));
        }
        for _ in 0..3 {
            server.serves().await;
            assert_eq!(ctl(&server, ROOT, &["get", "new"]), "");
            assert_eq!(ctl(&server, ROOT, &["put", "new", "1"]), "OK\n");
            server.kill();
            assert!(!log.exists() && data_dir.join(DATABASE).is_dir());
            let said = server.said();
            let (_, command) = said.split_once("stop Holdfast and run: ").expect("is logged");
            let command = command.split(['"', '\n']).next().expect("has an end");
            write(&log, &fixture("3.7", "wal.gz"));
            if !has_wal_dir {
                server.refuses(&["both Holdfast and etcd", command]);
            }
            assert!(Command::new("sh").args(["-c", command]).status().expect("runs").success());
            assert!(fs::read(data_dir.join(DATABASE)).expect("is back") == fixture("3.7", "db.gz"));
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_log_may_be_in_a_directory_of_its_own() {
    let (mut server, data_dir) = etcd("import-wal-dir", "3.7");
    let wal_dir = data_dir.with_extension("wal");
    rename_file(&data_dir.join("member/wal"), &wal_dir).expect("is moved");
    server.refuses(&["but no log in", "start Holdfast with the same flag"]);
    server.layout.flags = vec![format!("--wal-dir={}", wal_dir.display())];
    server.serves().await;
    has_hashes(&server, "3.7");
    server.kill();
    server.serves().await;
    has_hashes(&server, "3.7");
}

/// Encodes one protobuf field.
fn field(tag: u32, parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(tag, &parts.concat(), &mut bytes);
    bytes
}

/// Appends requests to a file of etcd's log.
fn append(file: &Path, requests: &[Vec<u8>]) {
    let mut log = fs::read(file).expect("is there");
    let (last, term) = Log::new(vec![(LOG.to_owned(), &log[..])], 0).expect("is sound").last();
    let (mut end, mut sum) = (0_usize, 0_u32);
    while let length @ 1.. = usize::from(u16::from_le_bytes([log[end], log[end + 1]])) {
        // The checksum follows the length field, the record type and its own protobuf tag.
        sum = prost::encoding::decode_varint(&mut &log[end + 11..]).expect("is sound") as u32;
        end += 8 + length.next_multiple_of(8);
    }
    log.truncate(end);
    for (request, index) in requests.iter().zip(last + 1..) {
        let entry = Entry { kind: 0, term, index, data: request.clone().into() }.encode_to_vec();
        sum = crc32c::crc32c_append(sum, &entry);
        let mut record = vec![0x08, 2];
        prost::encoding::uint32::encode(2, &sum, &mut record);
        record.extend(field(3, &[&entry]));
        let padding = record.len().wrapping_neg() % 8;
        let flags = if padding == 0 { 0 } else { 0x80 | padding as u64 };
        log.extend(((flags << 56) | record.len() as u64).to_le_bytes());
        log.extend(record.into_iter().chain(std::iter::repeat_n(0, padding)));
    }
    fs::write(file, log).expect("is written");
}

/// The user ann may only write the key "blind", and may read and write "own". She asks for the
/// previous values of both.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_transaction_that_etcd_may_have_refused_is_a_warning() {
    let by = |user: &[u8], auth_revision: u8, request: Vec<u8>| {
        [request, field(100, &[&field(2, &[user]), &[0x18, auth_revision]])].concat()
    };
    let swap = |key: &[u8]| {
        let put = field(2, &[&field(1, &[key]), &field(2, &[b"new"]), &[0x20, 1]]);
        by(b"ann", 10, field(6, &[&field(2, &[&put])]))
    };
    let permission = field(2, &[&[0x08, 1], &field(2, &[b"blind"])]);
    let grant = by(b"root", 9, field(1203, &[&field(1, &[b"reader"]), &permission]));
    let requests = [grant, swap(b"blind"), swap(b"own"), swap(b"forbidden")];
    let warning = "may have refused. Their number is 1.";
    let upgrade = [field(1300, &[&field(1, &[b"3.7.0"])])];
    let cases: [(&str, &[Vec<u8>], bool); 3] =
        [("3.5", &[], true), ("3.5", &upgrade, false), ("3.7", &[], false)];
    for (version, before, is_applied) in cases {
        let (mut server, data_dir) = etcd("import-doubtful", version);
        append(&data_dir.join(LOG), &[before, &requests[..]].concat());
        let target = server.path("restored");
        let said = util(&["snapshot", "restore", &text(&data_dir), "--data-dir", &target]);
        assert_eq!(said.contains(warning), is_applied, "{version}: {said}");
        server.serves().await;
        assert_eq!(server.said().contains(warning), is_applied, "{version}");
        assert_eq!(ctl(&server, ROOT, &["get", "own"]), "own\nnew\n", "{version}");
        let blind = ctl(&server, ROOT, &["get", "blind"]);
        assert_eq!(blind == "blind\nnew\n", is_applied, "{version}");
    }
}

/// Writes a database again with a changed state. `bump` adds the record of `--bump-revision`.
fn rewrite(file: &Path, bump: Option<i64>, change: impl FnOnce(&mut State)) {
    let bytes = fs::read(file).expect("is there");
    let database = Database::open(&bytes).expect("is sound");
    let mut state = database.state().expect("is sound");
    change(&mut state);
    let (mut records, mut all) = (database.records(0).expect("is sound"), Vec::new());
    while let Some(record) = records.next_record().expect("is sound") {
        all.push((record.key, record.value.to_vec()));
    }
    all.extend(bump.map(|main| (RecordKey { main, sub: 0, deleted: false }, Vec::new())));
    let mut plan = Plan::new(&state).expect("is possible");
    for (key, value) in &all {
        plan.record(*key, value.len()).expect("they ascend");
    }
    let layout = plan.finish().expect("is possible");
    let mut writer = Writer::new(layout, Vec::new()).expect("a Vec takes everything");
    for (key, value) in &all {
        writer.record(*key, value).expect("it is planned");
    }
    fs::write(file, writer.finish().expect("is whole")).expect("is written");
}

/// Adds the member 5 to the database, as if it had always been there.
fn add_member(file: &Path, port: u16) {
    let (name, peer_urls) = ("two".into(), vec![format!("http://127.0.0.1:{port}")]);
    let member = EtcdMember { id: 5, name, peer_urls, ..EtcdMember::default() };
    rewrite(file, None, |state| state.members.push(member));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_restore_of_etcdutl_is_raised_unless_etcdutl_has_bumped_it() {
    // The snapshot of a cluster that has just raised its revision ends with the record of a bump.
    for (bump, skipped, is_raised) in
        [(None, None, true), (Some(5000), None, false), (Some(5000), Some(3..5000), true)]
    {
        let mut server = Server::prepare("import-bumped", &[]);
        unpack("restored-by-etcd/alone", &server.layout.member_dir(0));
        let file = server.layout.data_dir(0).join(DATABASE);
        rewrite(&file, bump, |state| state.skipped.extend(skipped));
        server.restart().await;
        let found = revision(&server);
        assert!(if is_raised { found > 1_000_000_000 } else { found == 5000 }, "{bump:?}: {found}");
    }
}

#[tokio::test]
async fn the_files_of_an_etcd_whose_cluster_works_are_not_forced() {
    let (mut server, data_dir) = etcd("import-split", "3.7");
    let peer = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    add_member(&data_dir.join(DATABASE), peer.local_addr().expect("it is bound").port());
    std::thread::spawn(move || {
        let cluster = 324_952_591_200_643_719_u64;
        let page = r#"[{"id":5},{"id":3319814642761637952}]"#;
        let head = format!("X-Etcd-Cluster-Id: {cluster:x}\r\nContent-Length: {}", page.len());
        let (mut call, _) = peer.accept().expect("the member asks");
        assert!(call.read(&mut [0; 1000]).expect("it sends a request") > 0);
        write!(call, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{page}").expect("it waits");
    });
    server.layout.flags = vec!["--force-new-cluster".into()];
    server.refuses(&["still works (members 5 answer)", "holdfast ctl takeover next"]);
    assert!(data_dir.join(DATABASE).is_file(), "etcd's files stay");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn data_of_an_etcd_with_several_members_is_refused_with_migration_commands() {
    let (mut server, data_dir) = etcd("import-several", "3.7");
    add_member(&data_dir.join(DATABASE), 23801);
    let new = format!("{}.holdfast", data_dir.display());
    server.refuses(&["an etcd with 2 members", "--name one", "--name two", &new]);
    assert!(!data_dir.join("holdfast").exists(), "nothing was made");

    let mut other = Server::prepare("import-restored", &[]);
    has_all(&other.restore(&[&text(&data_dir)]), &["revision 17, ", "added member "]);
    other.serves().await;
    has_hashes(&other, "3.7");

    server.layout.flags = vec!["--force-new-cluster".into()];
    server.serves().await;
    has_hashes(&server, "3.7");
    let members = ctl(&server, ROOT, &["member", "list"]);
    assert_eq!(members.lines().count(), 1, "{members}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn data_that_is_damaged_or_in_use_is_refused_and_left_alone() {
    let (mut server, data_dir) = etcd("import-damaged", "3.7");
    let (database, log) = (data_dir.join(DATABASE), data_dir.join(LOG));
    let running = File::open(&database).expect("is there");
    flock(&running, FlockOperation::LockExclusive).expect("nobody else has it");
    server.refuses(&["an etcd is still running there", DATABASE]);
    drop(running);

    let sound = fs::read(&log).expect("is there");
    let mut damaged = sound.clone();
    damaged[1500] ^= 1;
    fs::write(&log, damaged).expect("is written");
    server.refuses(&["etcd's data is damaged", LOG, "byte 1", "snapshot restore"]);
    fs::write(&log, sound).expect("is written");

    let sound = fs::read(&database).expect("is there");
    fs::write(&database, b"bbolt").expect("is written");
    server.refuses(&["etcd's data is damaged", DATABASE, "snapshot restore"]);
    fs::remove_file(&database).expect("is there");
    server.refuses(&["there is a log of etcd in", "but not its database"]);
    fs::write(&database, sound).expect("is written");
    fs::remove_file(&log).expect("is there");
    server.refuses(&["there is etcd's database", "but no log in"]);
    assert_eq!(listing(&data_dir).len(), 1, "only what was there before");
}
