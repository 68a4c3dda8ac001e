//! Tests of members on small file systems, and on full ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_core::support::rng::Rng;
use holdfast_storage::test_aids::skipped;
use tonic::Code;

use super::salvage::pairs_of;
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::KvClient;
use crate::rig::{
    Cluster, Server, compact_to, ctl, delete, delete_range, get, has_all, poll, put, put_all,
    random_bytes, range, read, run, text, util, within,
};

pub(super) const MAY_NOT_MOUNT: &str = "this user may not mount a small file system";

/// A small file system, which is unmounted when it is dropped.
pub(super) struct Small(PathBuf);

impl Small {
    /// Mounts the file system. `None` if this user may not.
    pub(super) fn mount(at: &Path, mebibytes: u32) -> Option<Small> {
        fs::create_dir_all(at).expect("is made");
        let size = format!("size={mebibytes}m,mode=0700");
        let flags = ["-t", "tmpfs", "-o", &size, "tmpfs"];
        works(Command::new("mount").args(flags).arg(at)).then(|| Small(at.to_owned()))
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("-l").arg(&self.0).output());
    }
}

fn works(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// A put whose value cannot be compressed.
pub(super) fn noise(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { value: random_bytes(&mut Rng::new(1), bytes), ..put(key, "") }
}

pub(super) async fn compact(kv: &mut KvClient) {
    let header = read(kv, get("none")).await.header;
    compact_to(kv, header.expect("it has one").revision).await;
}

/// Overwrites up to 2 MB of data with values that are `bytes` long, and compacts after each 6 MB.
async fn churn(kv: &mut KvClient, bytes: usize, compactions: usize) {
    let value = noise("", bytes);
    for _ in 0..compactions {
        for nth in 0..6_000_000 / bytes {
            let key = format!("key-{}", nth % (2_000_000 / bytes)).into();
            kv.put(pb::PutRequest { key, ..value.clone() }).await.expect("there is room");
        }
        compact(kv).await;
    }
}

/// Waits until member `at` has applied everything that the member behind `kv` has.
pub(super) async fn catches_up(cluster: &Cluster, at: usize, kv: &mut KvClient) {
    kv.put(put("last", "")).await.expect("is put");
    let mut own = cluster.kv(at).await;
    let count = async || own.range(get("last")).await.map(|answer| answer.into_inner().count);
    let what = format!("member {at} catches up");
    poll(&what, count, |count| matches!(count, Ok(1))).await.expect("it has the key");
}

fn was_never_full(cluster: &Cluster) {
    for at in 0..cluster.size() {
        let said = cluster.layout.log_text(at);
        assert!(!said.contains("disk is full") && !said.contains("no checkpoint"), "{said}");
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_cluster_on_64_mib_takes_writes_across_kills() {
    let mut cluster = Cluster::with_flags("small-cluster", 3, &[]);
    let mount = |at| Small::mount(&cluster.layout.data_dir(at), 64);
    let Some(_small) = (0..3).map(mount).collect::<Option<Vec<_>>>() else {
        return skipped(MAY_NOT_MOUNT);
    };
    cluster.run_missing().await;
    let leader = cluster.leader().await.expect("one leads");
    let (mut kv, follower) = (cluster.kv(leader).await, (leader + 1) % 3);
    // Between two kills, the follower gets less log than it is allowed to keep.
    for bytes in [1_500_000, 100_000].repeat(7) {
        churn(&mut kv, bytes, 1).await;
        cluster.kill(follower);
        cluster.run_missing().await;
    }
    catches_up(&cluster, follower, &mut kv).await;
    was_never_full(&cluster);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_snapshot_from_a_large_volume_fits_on_a_small_one() {
    let flags = ["--snapshot-count=4", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::with_flags("small-follower", 3, &flags);
    let Some(_small) = Small::mount(&cluster.layout.data_dir(2), 24) else {
        return skipped(MAY_NOT_MOUNT);
    };
    (0..2).for_each(|at| cluster.start(at));
    cluster.wait_until_ready().await.expect("they answer");
    let mut kv = cluster.kv(0).await;
    put_all(&mut kv, vec![noise("key", 1_500_000); 24]).await;
    compact(&mut kv).await;
    // Wait for checkpoints after the compaction: an older one would not fit the small volume.
    let status = cluster.status(0).await;
    let begun = Instant::now();
    while (0..2).any(|at| checkpoint_index(&cluster, at) <= status.raft_applied_index) {
        assert!(begun.elapsed() < cluster.patience, "{}", cluster.log_excerpt(0));
        kv.put(put("small", "")).await.expect("is put");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.start(2);
    catches_up(&cluster, 2, &mut kv).await;
}

/// The log index of a member's newest checkpoint.
fn checkpoint_index(cluster: &Cluster, at: usize) -> u64 {
    let said = cluster.layout.log_text(at);
    let newest = said.rsplit_once(r#""saved snapshot to disk","snapshot-index":"#);
    newest.and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok()).unwrap_or(0)
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_small_store_takes_large_puts_on_a_nearly_full_volume() {
    let mut server = Server::prepare("nearly-full", &[]);
    let volume = server.layout.data_dir(0);
    let Some(_small) = Small::mount(&volume, 1024) else { return skipped(MAY_NOT_MOUNT) };
    assert!(works(Command::new("fallocate").args(["-l", "880M"]).arg(volume.join("other"))));
    server.restart().await;
    churn(&mut server.kv().await, 1_500_000, 2).await;
    was_never_full(&server);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_replaced_member_shortens_its_former_log_and_a_salvage_still_gets_every_key() {
    let mut cluster = Cluster::with_flags("small-successor", 3, &["--auto-replace"]);
    let (volume, member) = (cluster.layout.data_dir(2), cluster.layout.member_dir(2));
    let Some(_small) = Small::mount(&volume, 160) else { return skipped(MAY_NOT_MOUNT) };
    cluster.run_missing().await;
    let mut kv = cluster.kv(0).await;
    put_all(&mut kv, (0..40).map(|nth| noise(&format!("key-{nth}"), 1_000_000))).await;
    cluster.says(2, "saved snapshot").await;
    catches_up(&cluster, 2, &mut kv).await;
    cluster.kill(2);
    for name in ["snap/db/superblock", "wal/end"] {
        fs::remove_file(member.join(name)).expect("is removed");
    }
    // The volume is one MiB too small for a second copy of the files.
    let mebibytes = (2 * (bytes_in(&member.join("snap/db")) + bytes_in(&member.join("wal")))) >> 20;
    let size = format!("remount,size={}m", mebibytes - 1);
    assert!(works(Command::new("mount").args(["-o", &size]).arg(&volume)));

    cluster.start(2);
    cluster.says(2, "too small for two copies").await;
    catches_up(&cluster, 2, &mut kv).await;
    let salvaged = cluster.layout.dir.join("salvaged.db");
    let (_, said) = run("util", &["salvage", &text(&member.join("lost")), "-o", &text(&salvaged)]);
    assert!(salvaged.exists(), "{said}");
    assert_eq!(pairs_of(&salvaged).len(), 41, "{said}");
}

fn bytes_in(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).expect("is listed");
    files.map(|file| file.and_then(|file| file.metadata()).expect("is read").len()).sum()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_log_adapts_to_the_size_of_its_own_volume() {
    let mut server = Server::prepare("small-log", &[]);
    let log = server.layout.data_dir(0).with_extension("wal");
    let Some(_small) = Small::mount(&log, 64) else { return skipped(MAY_NOT_MOUNT) };
    server.layout.flags.push(format!("--wal-dir={}", log.display()));
    server.restart().await;
    churn(&mut server.kv().await, 500_000, 12).await;
    was_never_full(&server);
}

#[tokio::test]
async fn a_restore_fits_its_volume_and_a_tiny_one_is_refused() {
    let mut server = Server::start("small-restore", &[]).await;
    let data = server.layout.data_dir(0);
    let backup = data.with_extension("db").display().to_string();
    server.kv().await.put(put("a", "1")).await.expect("is put");
    ctl(&server, &["snapshot", "save", &backup]);
    server.kill();
    let restore = ["snapshot", "restore", &backup, "--data-dir", data.to_str().expect("UTF-8")];
    let Some(tiny) = Small::mount(&data, 6) else { return skipped(MAY_NOT_MOUNT) };
    let advice = ["is too small", "at least 64 MiB"];
    has_all(&run("util", &restore).1, &advice);
    std::fs::remove_dir_all(data.join("member")).expect("it has the mark of the restore");
    server.refuses(&advice);
    drop(tiny);
    let _small = Small::mount(&data, 64).expect("it has worked before");
    util(&restore);
    server.layout.flags.push("--name=default".into());
    server.restart().await;
    let mut kv = server.kv().await;
    assert_eq!(read(&kv, get("a")).await.count, 1);
    churn(&mut kv, 500_000, 2).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_full_disk_refuses_puts_until_keys_are_deleted() {
    let mut server = Server::prepare("full", &["--quota-backend-bytes=1000000000"]);
    let Some(_small) = Small::mount(&server.layout.data_dir(0), 64) else {
        return skipped(MAY_NOT_MOUNT);
    };
    server.restart().await;
    let (mut kv, large, mut acknowledged) = (server.kv().await, noise("", 1 << 18), 0);
    let status = loop {
        let key = format!("large-{acknowledged:03}").into();
        match kv.put(pb::PutRequest { key, ..large.clone() }).await {
            Ok(_) => acknowledged += 1,
            Err(status) => break status,
        }
        assert!(acknowledged < 256, "64 MiB do not fit");
    };
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    assert_eq!(status.message(), "etcdserver: mvcc: database space exceeded");
    assert!(acknowledged > 100, "only {acknowledged} values fit");
    let counted = pb::RangeRequest { count_only: true, ..range("large-", "large.") };
    assert_eq!(read(&kv, counted.clone()).await.count, acknowledged, "reads go on");
    for _ in 0..20 {
        let answer = kv.delete_range(delete("large-000")).await.expect("deletes go on");
        assert!(answer.into_inner().deleted <= 1);
    }
    server.kill_and_restart().await;
    let mut kv = server.kv().await;
    assert_eq!(read(&kv, counted).await.count, acknowledged - 1, "nothing acknowledged is lost");
    assert_eq!(read(&kv, get("large-001")).await.kvs[0].value, large.value);
    kv.delete_range(delete_range("large-", "large.")).await.expect("deletes go on");
    compact(&mut kv).await;
    within(server.patience, "there is room", async || kv.put(put("a", "1")).await.is_ok()).await;
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn root_writes_into_the_reserved_blocks_of_ext4() {
    let mut server = Server::prepare("reserved-blocks", &[]);
    let (image, at) = (server.layout.dir.join("image"), server.layout.data_dir(0));
    fs::create_dir_all(&at).expect("is made");
    fs::File::create(&image).and_then(|file| file.set_len(256 << 20)).expect("is made");
    if !works(Command::new("mkfs.ext4").args(["-q", "-b", "4096", "-m", "45"]).arg(&image))
        || !works(Command::new("mount").args(["-o", "loop"]).args([&image, &at]))
    {
        return skipped("this user may not make and mount an ext4 file system");
    }
    let _volume = Small(at.clone());
    let available = || rustix::fs::statvfs(&at).expect("is known").f_bavail * 4096;
    let other = fs::File::create(at.join("other")).expect("is made");
    rustix::fs::fallocate(other, rustix::fs::FallocateFlags::empty(), 0, available())
        .expect("it fits");
    assert_eq!(available(), 0);
    server.restart().await;
    churn(&mut server.kv().await, 200_000, 1).await;
    assert_eq!(ctl(&server, &["alarm", "list"]).trim(), "");
}
