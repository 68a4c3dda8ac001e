//! Tests that a cluster of real processes repairs a damaged file of one member, without an operator.
//!
//! The long tests run a sample of the matrix. With `DAMAGE_MATRIX=1` they run all of it: each kind of
//! file and of damage, on a leader and a follower, stopped and running.

mod entries;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_storage::test_aids::{repetitions, skipped};

use crate::proto::etcdserverpb as pb;
use crate::rig::{
    Cluster, Server, has_all, listing, offset_of, poll, put, put_patiently, range, try_http_get,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Damage {
    Bit,
    Zeroes,
    Cut,
    Deleted,
}

/// A part of the file's name, the damage, whether the member leads, and whether it is stopped.
type Case = (&'static str, Damage, bool, bool);

struct Damaged {
    cluster: Cluster,
    expected: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Damaged {
    async fn start(name: &str) -> Damaged {
        let flags = [
            "--snapshot-count=40",
            "--scrub-interval=500ms",
            "--scrub-bytes-per-second=1000000000",
        ];
        Damaged { cluster: Cluster::running(name, 3, &flags).await, expected: BTreeMap::new() }
    }

    /// Writes enough for some checkpoints, and leaves entries after the last one.
    async fn write(&mut self) {
        let mut kv = self.cluster.kv(0).await;
        for _ in 0..130 {
            let key = format!("key-{:05}", self.expected.len());
            let value = key.repeat(100);
            put_patiently(&mut kv, put(&key, &value)).await;
            self.expected.insert(key.into(), value.into());
        }
    }

    async fn metric(&self, at: usize, name: &str) -> u64 {
        // A member that waits for a snapshot closes its client port.
        let port = self.cluster.layout.client_address(at).port();
        let page = poll("the port opens", async || try_http_get(port, "/metrics"), Result::is_ok);
        let page = page.await.expect("it is open");
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect("is a metric").parse().expect("is a number")
    }

    /// Whether the member serves all keys. It must never serve anything else.
    async fn serves(&self, at: usize) -> bool {
        let answer = self.cluster.kv(at).await.range(range("key-", "key.")).await;
        let Ok(answer) = answer else { return false };
        let pairs = answer.into_inner().kvs.into_iter();
        let pairs = pairs.map(|pair| (pair.key.to_vec(), pair.value.to_vec()));
        assert!(pairs.eq(self.expected.clone()), "member {at} serves wrong data");
        true
    }

    /// Damages a file, and returns whether the member noticed. It may not, if a checkpoint replaces
    /// the file first. `None` if the member has no file of this kind.
    async fn survives(&mut self, case: Case) -> Option<bool> {
        let (kind, damage, leads, stops) = case;
        self.write().await;
        // Gives the member time to record that its last write is durable, so that damage is not
        // taken for a torn write.
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        let at = (self.cluster.leader().await.expect("one leads") + usize::from(!leads)) % 3;
        let seen = self.cluster.layout.log_text(at).len();
        if stops {
            self.cluster.kill(at);
        }
        let newest = self.expected.keys().nth_back(1).expect("are written");
        let Some((file, offset)) = place(&self.cluster.layout.member_dir(at), kind, newest) else {
            self.cluster.start_missing();
            return None;
        };
        inflict(&file, offset, damage);
        self.cluster.start_missing();
        self.cluster.channel(at).await;
        let passes = self.metric(at, "holdfast_scrub_passes_total").await;
        for round in 0.. {
            assert!(round < 300, "{case:?} is not repaired: {}", self.cluster.log_excerpt(at));
            self.cluster.check_alive().expect("no member ends");
            let is_scrubbed = self.metric(at, "holdfast_scrub_passes_total").await >= passes + 2;
            if self.serves(at).await
                && is_scrubbed
                && self.metric(at, "holdfast_damaged_places").await == 0
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let mut hashes = Vec::new();
        for member in 0..3 {
            assert!(self.serves(member).await, "{case:?}: member {member} does not serve");
            let mut maintenance = self.cluster.maintenance(member).await;
            let hashed = maintenance.hash_kv(pb::HashKvRequest::default()).await;
            hashes.push(hashed.expect("is hashed").into_inner().hash);
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{case:?}: {hashes:?}");
        has_all(&self.cluster.page(at, "/readyz"), &["200 OK"]);
        let said = self.cluster.layout.log_text(at).split_off(seen);
        let has_noticed = said.contains("found damage in a file");
        assert_eq!(said.contains("repaired damage"), has_noticed, "{case:?}: {said}");
        Some(has_noticed)
    }
}

/// Finds a file whose name contains `kind`, and a used byte in it: in the log, a byte of `key`.
pub(super) fn place(member: &Path, kind: &str, key: &[u8]) -> Option<(PathBuf, usize)> {
    let mut files = ["snap/db", "wal"].map(|folder| listing(member.join(folder))).concat();
    files.retain(|file| file.file_name().is_some_and(|name| name.to_string_lossy().contains(kind)));
    files.into_iter().rev().find_map(|file| {
        let bytes = fs::read(&file).ok()?;
        let offset = match kind {
            ".seg" => offset_of(&bytes, key)?,
            _ => (0..=bytes.len() / 3).rfind(|at| bytes.get(*at).is_some_and(|byte| *byte != 0))?,
        };
        Some((file, offset))
    })
}

pub(super) fn inflict(path: &Path, offset: usize, damage: Damage) {
    let file = File::options().read(true).write(true).open(path).expect("is opened");
    let (offset, mut byte) = (offset as u64, [0]);
    file.read_exact_at(&mut byte, offset).expect("is read");
    let done = match damage {
        Damage::Bit => file.write_all_at(&[byte[0] ^ 4], offset),
        Damage::Zeroes => file.write_all_at(&[0; 4096], offset / 4096 * 4096),
        Damage::Cut => file.set_len(offset),
        Damage::Deleted => fs::remove_file(path),
    };
    done.and_then(|()| file.sync_all()).expect("is damaged");
}

#[tokio::test]
async fn a_lone_member_starts_with_a_damaged_entry_that_its_checkpoint_includes() {
    let mut server = Server::start("repair-alone", &["--snapshot-count=20"]).await;
    let keys = ["key-old"].into_iter().chain(["key-new"; 30]);
    server.put_all(keys.map(|key| put(key, "value"))).await;
    server.says("saved snapshot").await;
    server.stop().await;
    let member = server.layout.member_dir(0);
    let (file, offset) = place(&member, ".seg", b"key-old").expect("the log has the entry");
    inflict(&file, offset, Damage::Bit);
    server.restart().await;
    assert_eq!(server.read(range("key-", "key.")).await.count, 2);
    has_all(&server.says("repaired damage").await, &["found damage in a file", "wal/"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_lone_member_saves_its_data_when_its_log_is_removed_while_it_runs() {
    let mut server = Server::start("repair-unlinked", &[]).await;
    let mut kv = server.kv().await;
    kv.put(put("key-before", "value")).await.expect("is put");
    let folder = server.segments()[0].parent().expect("is in `wal`").to_path_buf();
    for file in server.segments().into_iter().chain([folder.join("end")]) {
        fs::remove_file(file).expect("is there");
    }
    has_all(&server.says("a checkpoint includes the entries").await, &["the file is gone"]);
    kv.put(put("key-after", "value")).await.expect("is put");
    server.kill_and_restart().await;
    assert_eq!(server.read(range("key-", "key.")).await.count, 2);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_with_a_damaged_file_is_repaired_by_its_peers() {
    let mut damaged = Damaged::start("repair").await;
    let sample = [
        (".values", Damage::Bit, true, false),
        (".seg", Damage::Bit, true, true),
        (".values", Damage::Deleted, false, true),
        (".manifest", Damage::Zeroes, false, true),
        (".seg", Damage::Deleted, true, true),
        ("superblock", Damage::Deleted, false, true),
    ];
    for case in sample.into_iter().take(repetitions(2, sample.len())) {
        assert_eq!(damaged.survives(case).await, Some(true), "{case:?} is not noticed");
    }
    if std::env::var_os("DAMAGE_MATRIX").is_none() {
        return skipped("the whole matrix of damage needs DAMAGE_MATRIX=1");
    }
    for kind in [".values", ".pages", ".changes", ".manifest", "superblock", ".seg", "end"] {
        for damage in [Damage::Bit, Damage::Zeroes, Damage::Cut, Damage::Deleted] {
            for (leads, stops) in [(true, true), (true, false), (false, true), (false, false)] {
                let (case, began) = ((kind, damage, leads, stops), std::time::Instant::now());
                // A full checkpoint leaves no change file to damage, so retry with more keys.
                let mut attempts = 1..20;
                let outcome = loop {
                    match damaged.survives(case).await {
                        Some(true) => break "repaired",
                        Some(false) => break "survived unnoticed",
                        None => {
                            assert!(attempts.next().is_some(), "{case:?}: there is no such file")
                        }
                    }
                };
                println!("{case:?}: {outcome}, {:?}", began.elapsed());
            }
        }
    }
}
