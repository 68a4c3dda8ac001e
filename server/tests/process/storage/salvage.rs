//! Tests of `util check` and `util salvage` on the files of a real member, with each kind of damage.
//!
//! Each case checks that no file changes, that every key in the snapshot has its newest value, and that
//! every other key is listed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_etcdfile::Database;
use holdfast_storage::disk::rename_file;

use super::member_folder::{files, unpack};
use crate::proto::etcdserverpb as pb;
use crate::rig::{
    Server, ctl, ctl_lines, delete, has_all, holdfast, lossy, offset_of, printed, put, put_all,
    range, scratch, text, txn, util,
};

mod archive;

type Pairs = BTreeMap<String, String>;

/// Runs `holdfast util`. Returns the exit code, and the output in both streams.
fn run_util(args: &[&str]) -> (i32, String) {
    let (code, said) = printed(holdfast(&["util"]).args(args));
    (code.expect("it has no signal"), said)
}

/// A lone member, and the keys that it has acknowledged.
struct Lone {
    server: Server,
    pairs: Pairs,
}

/// A key that would break the lines of a report, and change the colours of a terminal.
const HOSTILE: &str = "evil\n\"\u{1b}[31m";

impl Lone {
    async fn start(name: &str, flags: &[&str]) -> Lone {
        Lone { server: Server::start(name, flags).await, pairs: Pairs::new() }
    }

    /// Records and returns a put of a noisy value, which can be found even in a compressed block.
    fn note(&mut self, key: &str, tag: &str) -> pb::PutRequest {
        let noise =
            (0..8).map(|nth| crc32c::crc32c(format!("{key}{tag}{nth}").repeat(3).as_bytes()));
        let noise: String = noise.map(|one| format!("{:08x}", one.wrapping_mul(one | 1))).collect();
        self.pairs.insert(key.to_owned(), format!("{tag}:{noise}"));
        put(key, &self.pairs[key])
    }

    async fn put(&mut self, keys: impl IntoIterator<Item = String>, tag: &str) {
        let mut kv = self.server.kv().await;
        put_all(&mut kv, keys.into_iter().map(|key| self.note(&key, tag))).await;
    }

    async fn delete(&mut self, key: &str) {
        self.pairs.remove(key);
        self.server.kv().await.delete_range(delete(key)).await.expect("is deleted");
    }

    /// Puts the keys in one revision.
    async fn put_many(&mut self, keys: impl Iterator<Item = String>) {
        let puts =
            txn(keys.map(|key| pb::request_op::Request::RequestPut(self.note(&key, "bulk"))));
        self.server.kv().await.txn(puts).await.expect("is put");
    }

    /// Stops the member with a checkpoint of all its writes, and starts it again.
    async fn checkpoint(&mut self) {
        self.server.stop().await;
        self.server.restart().await;
    }

    /// Kills the member after it has recorded that its last write is durable, so that damage is not
    /// taken for a torn write.
    async fn kill(&mut self) {
        tokio::time::sleep(Duration::from_millis(1_200)).await;
        self.server.kill();
    }

    /// A member with a page file of the key index, change files, several value files, and entries
    /// after the checkpoint. It was restored, so its log does not begin with the first entry.
    async fn with_history(name: &str) -> Lone {
        let mut lone = Lone::start(name, &[]).await;
        let empty = lone.server.path("empty.db");
        ctl(&lone.server, &["snapshot", "save", &empty]);
        lone.server.lose_data(0);
        lone.server.restore(&[&empty, "--bump-revision=0"]);
        lone.server.restart().await;
        for hundred in 0..40 {
            lone.put_many((0..100).map(|nth| format!("bulk-{hundred:02}{nth:02}"))).await;
        }
        lone.put(["long-".repeat(300), HOSTILE.to_owned()], "odd").await;
        ctl(&lone.server, &["user", "add", "alice:secret"]);
        lone.checkpoint().await;
        lone.put(keys("second", 0..20), "second").await;
        lone.delete("bulk-0007").await;
        lone.checkpoint().await;
        lone.put(keys("second", 0..5).chain(keys("third", 0..20)), "third").await;
        lone.checkpoint().await;
        lone.put(keys("log", 0..5), "early").await;
        lone.put(["second-019".to_owned()], "victim").await;
        lone.put(keys("log", 5..10), "late").await;
        ctl(&lone.server, &["put", "log-000", "--ignore-value"]);
        lone.kill().await;
        // Removes the unused segment and the reserve file for speed, because each case reads all
        // files four times.
        let mut segments = lone.server.segments();
        for file in segments.split_off(1).into_iter().chain(lone.files("reserve")) {
            fs::remove_file(file).expect("is removed");
        }
        lone
    }

    fn data_dir(&self) -> String {
        text(&self.server.layout.data_dir(0))
    }

    /// The files whose names end like this, in the member's two folders.
    fn files(&self, ending: &str) -> Vec<PathBuf> {
        let folders = ["snap/db", "wal"].map(|name| self.server.layout.member_dir(0).join(name));
        let all = folders.iter().flat_map(|folder| fs::read_dir(folder).expect("is listed"));
        let all = all.map(|entry| entry.expect("is listed").path());
        all.filter(|file| text(file).ends_with(ending)).collect()
    }

    /// The file of a kind that has these bytes, and their offset.
    fn find(&self, ending: &str, wanted: &str) -> (PathBuf, usize) {
        let found = self.files(ending).into_iter().find_map(|file| {
            let offset = offset_of(&fs::read(&file).expect("is read"), wanted)?;
            Some((file, offset))
        });
        found.unwrap_or_else(|| panic!("no {ending} has {wanted}"))
    }

    /// Like `find`, for the random part of a key's newest value.
    fn value(&self, ending: &str, key: &str) -> (PathBuf, usize) {
        let value = &self.pairs[key];
        self.find(ending, &value[value.len() - 40..value.len() - 28])
    }

    /// Runs `util check` and `util salvage` on the damaged files, and then undoes the damage.
    fn examine(&self, damages: &[Damage], flags: &[&str]) -> Outcome {
        let (dir, output) = (self.data_dir(), self.server.layout.dir.join("salvaged.db"));
        let saved: Vec<_> = damages.iter().map(|one| (one.file(), one.inflict())).collect();
        let before = files(Path::new(&dir));
        let check = run_util(&["check", &dir]);
        drop(fs::remove_file(&output));
        let salvage = run_util(&[&["salvage", &dir, "-o", &text(&output)], flags].concat());
        assert!(files(Path::new(&dir)) == before, "a file has changed");
        for (file, bytes) in saved.into_iter().rev() {
            fs::write(file, bytes).expect("is undone");
        }
        assert!(output.exists(), "{}", salvage.1);
        let kept = pairs_of(&output);
        let left_out = self.pairs.keys().filter(|key| !kept.contains_key(*key)).cloned().collect();
        let is_stale = |(key, value): &(&String, &String)| self.pairs.get(*key) != Some(value);
        let stale = kept.iter().filter(is_stale).map(|(key, _)| key.clone()).collect();
        Outcome { check, salvage, left_out, stale }
    }
}

fn keys(prefix: &str, numbers: std::ops::Range<u32>) -> impl Iterator<Item = String> {
    numbers.map(move |number| format!("{prefix}-{number:03}"))
}

/// The newest values in a snapshot.
pub(super) fn pairs_of(snapshot: &Path) -> Pairs {
    util(&["snapshot", "status", &text(snapshot)]);
    let file = File::open(snapshot).expect("is opened");
    let (database, mut pairs) = (Database::open(&file).expect("is a database"), Pairs::new());
    let mut records = database.records(0).expect("has records");
    while let Some(record) = records.next_record().expect("is read") {
        let pair = record.key_value().expect("is a pair");
        let (key, value) = (lossy(&pair.key[..]), lossy(&pair.value[..]));
        match record.key.deleted {
            true => pairs.remove(&key),
            false => pairs.insert(key, value),
        };
    }
    pairs
}

async fn served(server: &Server) -> Result<Pairs, tonic::Status> {
    let pairs = server.kv().await.range(range("\0", "\0")).await?.into_inner().kvs.into_iter();
    Ok(pairs.map(|pair| (lossy(&pair.key), lossy(&pair.value))).collect())
}

enum Damage {
    Bit((PathBuf, usize)),
    Zeroes((PathBuf, usize)),
    Cut((PathBuf, usize)),
    Deleted(PathBuf),
}

impl Damage {
    fn file(&self) -> &Path {
        match self {
            Damage::Bit((file, _)) | Damage::Zeroes((file, _)) | Damage::Cut((file, _)) => file,
            Damage::Deleted(file) => file,
        }
    }

    /// Applies the damage. Returns the file's previous content.
    fn inflict(&self) -> Vec<u8> {
        let before = fs::read(self.file()).expect("is read");
        let mut bytes = before.clone();
        match self {
            Damage::Bit((_, at)) => bytes[*at] ^= 4,
            Damage::Zeroes((_, at)) => bytes[at / 4096 * 4096..][..4096].fill(0),
            Damage::Cut((_, at)) => bytes.truncate(*at),
            Damage::Deleted(file) => {
                return fs::remove_file(file).map(|()| before).expect("is removed");
            }
        }
        fs::write(self.file(), bytes).expect("is written");
        before
    }
}

struct Outcome {
    check: (i32, String),
    salvage: (i32, String),
    /// Keys that the snapshot lacks. `stale` has those that are outdated or were deleted.
    left_out: BTreeSet<String>,
    stale: BTreeSet<String>,
}

impl Outcome {
    /// Asserts the exit codes, that the snapshot has no stale value, and that the report lists
    /// every key that the snapshot lacks.
    fn is(&self, codes: (i32, i32), check: &[&str], salvage: &[&str]) -> &BTreeSet<String> {
        assert_eq!((self.check.0, self.salvage.0), codes, "{}{}", self.check.1, self.salvage.1);
        has_all(&self.check.1, check);
        has_all(&self.salvage.1, salvage);
        assert!(self.stale.is_empty(), "{:?}: {}", self.stale, self.salvage.1);
        for key in &self.left_out {
            has_all(&self.salvage.1, &[&format!(" key \"{}\": ", key.as_bytes().escape_ascii())]);
        }
        &self.left_out
    }

    /// Like `is`, for a salvage that succeeds with every key.
    fn loses_nothing(&self, check_code: i32, check: &[&str]) {
        assert!(self.is((check_code, 0), check, &["nothing is lost"]).is_empty());
    }
}

fn name(file: &Path) -> String {
    text(Path::new(file.file_name().expect("has a name")))
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn damaged_values_cost_only_their_keys() {
    let lone = Lone::with_history("salvage-values").await;
    lone.examine(&[], &[]).loses_nothing(0, &["damaged places: 0", "a start succeeds"]);

    let (file, offset) = lone.value(".values", HOSTILE);
    let bit = lone.examine(&[Damage::Bit((file.clone(), offset))], &[]);
    let place = format!("damage in snap/db/{} at offset ", name(&file));
    let check = [&place, "reads of these values fail", "util salvage"];
    let lost = bit.is((3, 3), &check, &["lost revisions"]);
    assert!(lost.contains(HOSTILE) && lost.len() < 3, "{lost:?}");
    let escaped = r#"lost key "evil\n\"\x1b[31m": its value of revision 43 is damaged"#;
    has_all(&bit.salvage.1, &[escaped]);

    let middle = lone.value(".values", "bulk-2050");
    let place = format!("damage in snap/db/{} at offset ", name(&middle.0));
    let zeroes = lone.examine(&[Damage::Zeroes(middle.clone())], &[]);
    assert!((1..400).contains(&zeroes.is((3, 3), &[&place], &["lost the history"]).len()));
    let cut = lone.examine(&[Damage::Cut(middle)], &[]);
    let lost = cut.is((3, 3), &[&place, "is cut"], &[]);
    assert!(lost.contains("bulk-2050") && !lost.contains("bulk-1800"), "{lost:?}");

    // `second-000` must count as lost, although an older value of it survives in another file.
    let gone = lone.examine(&[Damage::Deleted(lone.value(".values", "third-000").0)], &[]);
    let lost = gone.is((3, 3), &["the file is missing"], &["lost key \"second-000\""]);
    assert!(lost.is_subset(&keys("second", 0..5).chain(keys("third", 0..20)).collect()));

    let mut restored = Server::prepare("salvage-restored", &[]);
    restored.restore(&[&lone.server.path("salvaged.db")]);
    restored.restart().await;
    let mut expected = lone.pairs.clone();
    expected.retain(|key, _| !lost.contains(key));
    assert!(served(&restored).await.expect("is read") == expected);
    has_all(&ctl(&restored, &["user", "list"]), &["alice"]);
}

/// Follows the steps of TROUBLESHOOTING.md for a value of which no copy is left.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_member_heals_when_its_lost_keys_are_written_again() {
    let mut lone = Lone::with_history("salvage-rewrite").await;
    let damage = [Damage::Bit(lone.value(".values", "bulk-2050"))];
    let lost = lone.examine(&damage, &[]).is((3, 3), &[], &[]).clone();
    assert!((1..10).contains(&lost.len()), "the block has further keys: {lost:?}");
    damage[0].inflict();
    lone.server.restart().await;
    lone.put(lost, "again").await;
    let revision = lone.server.read(range("bulk-2050", "")).await.header.expect("has one").revision;
    ctl(&lone.server, &["compaction", &revision.to_string()]);

    assert!(served(&lone.server).await.expect("is read") == lone.pairs);
    lone.server.says("repaired damage").await;
    lone.server.stop().await;
    assert!(lone.examine(&[], &[]).is((0, 0), &["damaged places: 0"], &[]).is_empty());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_damaged_index_manifest_or_superblock_costs_no_key() {
    let mut lone = Lone::with_history("salvage-index").await;
    let [superblock, manifest, pages] =
        ["superblock", ".manifest", ".pages"].map(|kind| lone.files(kind).remove(0));
    let refused = ["a start is refused", "util salvage"];
    let copy = lone.examine(&[Damage::Bit((superblock.clone(), 16_400))], &[]);
    copy.loses_nothing(2, &["snap/db/superblock at offset 16384", "a start succeeds"]);
    let outcome = lone.examine(&[Damage::Deleted(superblock)], &[]);
    outcome.loses_nothing(2, &["snap/db/superblock", "a start succeeds"]);
    lone.examine(&[Damage::Deleted(manifest)], &[]).loses_nothing(3, &refused);
    let leaf = lone.examine(&[Damage::Zeroes((pages.clone(), 4096))], &[]);
    leaf.loses_nothing(3, &[".pages at offset 4096", refused[0]]);

    // One put in the log depends on the state. Without the tables, its outcome is uncertain.
    let unknown = ["users and roles may be missing or outdated", "authentication is OFF"];
    let changes = lone.find(".changes", "third-019");
    for damage in [Damage::Deleted(pages.clone()), Damage::Bit(changes)] {
        let outcome = lone.examine(&[damage], &["--without-auth"]);
        assert_eq!(*outcome.is((3, 3), &refused, &unknown), ["log-000".to_owned()].into());
    }

    // After a compaction, a deletion may have left no record.
    lone.server.restart().await;
    ctl(&lone.server, &["compact", "60", "--physical"]);
    lone.server.stop().await;
    let damage = [Damage::Deleted(lone.files(".pages").remove(0))];
    let careful = lone.examine(&damage, &["--without-auth"]);
    let lost = careful.is((3, 3), &[], &["lost doubtful key \"bulk-0001\"", "--keep-doubtful"]);
    assert!(!lost.contains("third-000"));
    let bold = lone.examine(&damage, &["--keep-doubtful", "--without-auth"]);
    assert!(bold.is((3, 3), &[], &["kept doubtful key \"bulk-0001\""]).is_empty());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_damaged_log_costs_its_lost_entries() {
    let mut lone = Lone::with_history("salvage-log").await;
    let covered = lone.examine(&[Damage::Bit(lone.value(".seg", "third-000"))], &[]);
    covered.loses_nothing(2, &[".seg at offset ", "a start succeeds"]);
    let witness = lone.examine(&[Damage::Zeroes((lone.files("end").remove(0), 0))], &[]);
    witness.loses_nothing(2, &["wal/end at offset 0"]);

    let victim = Damage::Bit(lone.value(".seg", "second-019"));
    let entry = lone.examine(std::slice::from_ref(&victim), &["--without-auth"]);
    let lost = entry.is((3, 3), &[".seg at offset ", "a start is refused"], &["lost log entries "]);
    assert_eq!(*lost, ["log-000", "second-019"].map(String::from).into());

    let segments: Vec<_> = lone.files(".seg").into_iter().map(Damage::Deleted).collect();
    let gone = lone.examine(&segments, &["--without-auth"]);
    assert_eq!((gone.check.0, gone.salvage.0), (3, 3));
    has_all(&gone.check.1, &["the end of the log is missing", "a start is refused"]);
    has_all(&gone.salvage.1, &["revision 89,", "lost all log entries after ", "not listed"]);
    assert_eq!(gone.left_out, keys("log", 0..10).collect());
    assert_eq!(gone.stale, ["second-019".to_owned()].into());

    victim.inflict();
    let [check, salvage] = ["check", "salvage"].map(|it| format!("util {it} {}", lone.data_dir()));
    lone.server.refuses(&[&check, &salvage, " --name m1 --peer-urls ", "util snapshot restore"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn no_snapshot_is_written_that_may_have_lost_its_authentication() {
    let mut lone = Lone::with_history("salvage-auth").await;
    let is_refused_without = |lone: &Lone, ending: &str| {
        let (dir, output) = (lone.data_dir(), lone.server.layout.dir.join("salvaged.db"));
        let files = lone.files(ending).into_iter();
        let saved: Vec<_> =
            files.map(|file| (Damage::Deleted(file.clone()).inflict(), file)).collect();
        let (code, said) = run_util(&["salvage", &dir, "-o", &text(&output)]);
        assert!(code == 1 && said.contains("--without-auth") && !output.exists(), "{said}");
        saved.into_iter().for_each(|(bytes, file)| fs::write(file, bytes).expect("is undone"));
    };
    is_refused_without(&lone, ".pages");
    lone.server.restart().await;
    ctl_lines(&lone.server, &["user add root:pw", "user grant-role root root", "auth enable"]);
    lone.kill().await;
    // Only the log knows of the user root.
    is_refused_without(&lone, ".seg");
    lone.examine(&[], &[]).loses_nothing(0, &[]);
}

#[tokio::test]
async fn a_log_with_all_entries_makes_up_for_the_whole_checkpoint() {
    let mut lone = Lone::start("salvage-young", &[]).await;
    lone.put(keys("key", 0..10), "young").await;
    lone.delete("key-003").await;
    lone.server.stop().await;
    let kinds = [".values", ".pages", ".manifest", "superblock"];
    let all: Vec<_> = kinds.iter().flat_map(|kind| lone.files(kind)).map(Damage::Deleted).collect();
    let outcome = lone.examine(&all, &[]);
    assert!(outcome.is((3, 0), &["snap/db/superblock"], &["revision 12, 9 keys"]).is_empty());
}

/// A file in place of a folder causes an I/O error that is not damage, even for root.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn an_io_error_that_is_not_damage_gets_no_advice_about_damage() {
    let mut lone = Lone::start("salvage-obstacle", &[]).await;
    lone.put(keys("key", 0..1), "kept").await;
    lone.server.stop().await;
    let (data, aside) =
        (lone.server.layout.member_dir(0).join("snap"), lone.server.layout.dir.join("snap"));
    rename_file(&data, &aside).expect("is moved");
    fs::write(&data, "").expect("is written");

    let refusal = lone.server.refuses(&["Not a directory", "Check the path"]);
    let said = refusal + &run_util(&["snapshot", "status", &lone.data_dir()]).1;
    for advice in ["restore", "util salvage", "replace"] {
        assert!(!said.contains(advice), "{said}");
    }
    fs::remove_file(&data).and_then(|()| rename_file(&aside, &data)).expect("is moved back");
    lone.server.restart().await;
    assert!(served(&lone.server).await.expect("is read") == lone.pairs);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn check_and_salvage_explain_why_a_path_is_unsuitable() {
    let (server, place) = (Server::start("salvage-paths", &[]).await, scratch("salvage-places"));
    let [etcd, earlier, half] = ["etcd", "earlier", "half"].map(|name| place.path().join(name));
    fs::create_dir_all(half.join("member/snap/db")).unwrap();
    fs::write(half.join("member/restored"), "").unwrap();
    unpack("restored-by-etcd/alone", &etcd.join("member"));
    unpack("side-folder", &earlier.join("holdfast"));
    let output = text(&place.path().join("out.db"));
    let cases = [
        (server.layout.data_dir(0), "a member is still running"),
        (etcd.clone(), "has data of etcd"),
        (etcd.join("member/snap/db"), "has data of etcd"),
        (half, "has not finished"),
        (place.path().to_owned(), "has no data of Holdfast"),
        (place.path().join("nothing"), "No such file"),
        (server.layout.log(0), "is no directory"),
    ];
    for (path, reason) in cases {
        for line in [&["check", &text(&path)][..], &["salvage", &text(&path), "-o", &output]] {
            let (code, said) = run_util(line);
            assert!(code == 1 && said.contains(reason), "{line:?}: {code}, {said}");
        }
    }
    let dir = text(&earlier);
    has_all(&util(&["check", &dir]), &["damaged places: 0"]);
    has_all(&run_util(&["salvage", &dir, "-o", &format!("{dir}/a.db")]).1, &["must not change"]);
    has_all(&util(&["salvage", &dir, "-o", &output]), &["revision 3, 2 keys", "nothing is lost"]);
    has_all(&run_util(&["salvage", &dir, "-o", &output]).1, &["exists already"]);
    // `s` must abbreviate `snapshot`, although `salvage` begins with it, too.
    has_all(&util(&["s", "status", &output]), &[", 3, 2, "]);
}
