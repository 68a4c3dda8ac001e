//! The experiment of Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST
//! 2018). Three members have four committed entries. Each of the twelve copies is damaged or not.
//!
//! If each entry has a good copy, all members must recover. Otherwise no member may lead, and the
//! members must report that entries may be lost.
//!
//! `cargo test` runs a sample. `DAMAGE_CASES=0..4096` selects all cases.
//!
//! Worked example: in case 0b0100_0010_0001, each member has lost a different entry. No log is complete.

use std::time::Duration;

use holdfast_storage::disk::Disk;

use super::{CONFIRMED, MEMBERS, range_from};
use crate::hardware::disk::damage::Damage;
use crate::world::scenario::{Scenario, Verdict, bare};

const KEYS: [&str; 4] = ["first entry", "second entry", "third entry", "fourth entry"];

fn is_damaged(case: u64, member: usize, entry: usize) -> bool {
    case >> (member * KEYS.len() + entry) & 1 == 1
}

fn is_recoverable(case: u64) -> bool {
    (0..KEYS.len()).all(|entry| (0..MEMBERS).any(|member| !is_damaged(case, member, entry)))
}

impl Scenario {
    /// Flips a bit wherever the member's log has this key.
    pub(super) fn damage_entry(&self, member: usize, key: &str) {
        let (disk, mut copies) = (&self.world.cluster[member].disk, 0);
        for (file, _) in disk.list("wal").expect("is listed") {
            let content = disk.content(&file);
            let places = content.windows(key.len()).enumerate();
            for (at, _) in places.filter(|(_, bytes)| *bytes == key.as_bytes()) {
                disk.damage(&file, at, Damage::Bit);
                copies += 1;
            }
        }
        assert!(copies > 0, "the log of m{member} has {key}");
    }
}

fn run(case: u64) -> Verdict {
    let mut config = bare(case, MEMBERS, 0);
    // Avoids checkpoints, because they would hold another copy of the entries' data.
    (config.limits.checkpoint_entries, config.limits.checkpoint_bytes) = (1 << 20, 1 << 30);
    config.limits.unsaved_bytes_max = 1 << 30;
    let mut scenario = Scenario::with_damage(config);
    scenario.know_births(0..MEMBERS)?;
    KEYS.iter().try_for_each(|key| scenario.write(0, key))?;
    scenario.run_for(CONFIRMED);
    for member in 0..MEMBERS {
        scenario.crash(member, false, Duration::from_millis(100 + 300 * member as u64));
        let damaged = KEYS.iter().enumerate().filter(|(entry, _)| is_damaged(case, member, *entry));
        damaged.for_each(|(_, key)| scenario.damage_entry(member, key));
    }
    if is_recoverable(case) {
        scenario.write(0, "after")?;
        scenario.must_heal()?;
        return KEYS.iter().try_for_each(|key| scenario.must_continue(0..MEMBERS, key));
    }
    let elections = scenario.world.cx.counts.elections;
    scenario.run_for(Duration::from_secs(20));
    scenario.laws_hold()?;
    match &scenario.world.cx.counts {
        counts if counts.elections > elections => Err("a member leads without an entry".into()),
        counts if counts.damage_unrepaired == 0 => Err("nobody says what is missing".into()),
        _ => Ok(()),
    }
}

#[test]
fn the_cluster_recovers_if_each_entry_has_one_good_copy() {
    assert_eq!((0..4096).filter(|case| is_recoverable(*case)).count(), 2401);
    let step = holdfast_storage::test_aids::repetitions(149, 37);
    let cases =
        range_from("DAMAGE_CASES").map_or((0..4096).step_by(step), |cases| cases.step_by(1));
    let failures: Vec<_> =
        cases.filter_map(|case| Some(format!("case {case}: {}", run(case).err()?))).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
