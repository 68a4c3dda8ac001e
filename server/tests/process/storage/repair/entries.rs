//! A sample of the experiment of Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage"
//! (FAST 2018), with real processes. The simulator runs all 4,096 cases.
//!
//! Three members have four committed entries. The bits of a case say which of the twelve copies are
//! damaged. The long tests run one case. `DAMAGE_SAMPLE=40` runs 40, and `DAMAGE_PROGRAM=etcd` runs
//! them with another program. Only Holdfast must recover, and no program may serve a wrong answer.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::proto::etcdserverpb::KvClient;
use crate::rig::{Cluster, listing, offset_of, put, put_all, range};

const KEYS: [&str; 4] = ["entry-one", "entry-two", "entry-three", "entry-four"];

/// The case in which each member has lost a different entry, and the first member has also lost the
/// last entry.
const NO_LOG_IS_WHOLE: u64 = 0b0100_0010_1001;

fn is_damaged(case: u64, member: usize, entry: usize) -> bool {
    case >> (member * KEYS.len() + entry) & 1 == 1
}

fn is_recoverable(case: u64) -> bool {
    (0..KEYS.len()).all(|entry| (0..3).any(|member| !is_damaged(case, member, entry)))
}

/// Flips a bit of a key in the log of a stopped member.
fn damage(cluster: &Cluster, member: usize, key: &str) {
    let mut copies = 0;
    for path in listing(cluster.layout.member_dir(member).join("wal")) {
        let file = fs::File::options().read(true).write(true).open(path).expect("is opened");
        let mut bytes = vec![0; file.metadata().expect("is a file").len().min(4 << 20) as usize];
        file.read_exact_at(&mut bytes, 0).expect("is read");
        if let Some(at) = offset_of(&bytes, key) {
            file.write_all_at(&[bytes[at] ^ 4], at as u64).expect("is damaged");
            copies += 1;
        }
    }
    assert_eq!(copies, 1, "the log of member {member} has {key}");
}

/// Whether a member serves the keys within `patience`.
async fn serves(cluster: &Cluster, member: usize, patience: Duration) -> bool {
    let end = Instant::now() + patience;
    let read = async || {
        let channel = cluster.connect(member).await.ok()?;
        KvClient::new(channel).range(range("entry-", "entry.")).await.ok()
    };
    while Instant::now() < end {
        if let Ok(Some(answer)) = tokio::time::timeout(Duration::from_secs(1), read()).await {
            assert_eq!(answer.into_inner().count, 4, "member {member} has lost keys");
            return true;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    false
}

/// The number of members that serve all keys after the damage.
async fn run(case: u64, program: Option<&PathBuf>) -> usize {
    let mut cluster = Cluster::with_flags("repair-entries", 3, &[]);
    if let Some(program) = program {
        cluster.layout.binary = program.clone();
    }
    cluster.run_missing().await;
    put_all(&mut cluster.kv(0).await, KEYS.map(|key| put(key, "value"))).await;
    // Gives the members time to record that their last write is durable, so that damage is not
    // taken for a torn write.
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    cluster.kill_together(&[0, 1, 2]);
    for (member, entry) in (0..3).flat_map(|member| (0..4).map(move |entry| (member, entry))) {
        if is_damaged(case, member, entry) {
            damage(&cluster, member, KEYS[entry]);
        }
    }
    cluster.start_missing();
    let must_recover = program.is_none() && is_recoverable(case);
    let patience = Duration::from_secs(if must_recover { 30 } else { 5 });
    let serves = |member| serves(&cluster, member, patience);
    let (first, second, third) = tokio::join!(serves(0), serves(1), serves(2));
    [first, second, third].into_iter().filter(|serves| *serves).count()
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn one_good_copy_of_each_entry_is_enough() {
    let program = std::env::var_os("DAMAGE_PROGRAM").map(PathBuf::from);
    let count = std::env::var("DAMAGE_SAMPLE").map_or(1, |text| text.parse().expect("is a number"));
    // The step is odd, and so coprime to 4,096: no case comes twice.
    for case in (0..count).map(|nth: u64| (NO_LOG_IS_WHOLE + nth * 2_531) % 4_096) {
        let (serving, is_recoverable) = (run(case, program.as_ref()).await, is_recoverable(case));
        println!("case {case}: recoverable: {is_recoverable}, members that serve: {serving}");
        assert!(program.is_some() || serving == 3 * usize::from(is_recoverable), "case {case}");
    }
}
