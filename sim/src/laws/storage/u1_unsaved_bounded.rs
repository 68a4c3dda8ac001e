//! U1: the records that a member has applied and not saved stay within their limit.
//!
//! A member may begin an entry only while the changes since its durable checkpoint are smaller than
//! `unsaved_bytes_max`. That holds for leaders, for followers, and in the replay after a start. The
//! sizes come from the model's changes, not from the member's own count.
//!
//! A process whose disk has been full is exempt. It must go on without checkpoints, or the deletes
//! that make room would wait for ever.
//!
//! Worked example, a limit of 5,000 bytes: the checkpoint is at entry 10, and the entries 11 and 12
//! each keep a value of 3,000 bytes. The member may apply both, but entry 13 only after another
//! checkpoint.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::id::Index;
use holdfast_core::node::fact::Fact;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The minimum memory overhead of a record beyond its encoded pair, in bytes.
const RECORD_BYTES: u64 = 32;

#[derive(Default)]
pub(in crate::laws) struct UnsavedBounded {
    /// For each change in the model: the total bytes of all changes up to that one.
    sums: Vec<u64>,
    checkpoints: BTreeMap<usize, Index>,
    exempt: BTreeSet<usize>,
}

impl Checker for UnsavedBounded {
    const ID: &'static str = "U1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Booted { member, terms, .. } => {
                self.checkpoints.insert(*member, terms.checkpoint());
                self.exempt.remove(member);
            }
            Seen::Full { member } => {
                self.exempt.insert(*member);
            }
            Seen::Fact {
                member,
                fact: Fact::CheckpointSaved { at } | Fact::SnapshotInstalled { at },
            } => {
                self.checkpoints.insert(*member, at.index);
            }
            Seen::Fact { member, fact: Fact::Applied { at, .. } }
                if !self.exempt.contains(member) =>
            {
                return self.applied(scene, *member, at.index);
            }
            _ => {}
        }
        Ok(())
    }
}

impl UnsavedBounded {
    fn applied(&mut self, scene: &Scene<'_>, member: usize, entry: Index) -> Verdict {
        let Some(&saved) = self.checkpoints.get(&member) else { return Ok(()) };
        for change in &scene.model.changes()[self.sums.len()..] {
            let before = self.sums.last().copied().unwrap_or(0);
            self.sums.push(before + change.kv.len() as u64 + RECORD_BYTES);
        }
        let before = self.bytes_up_to(scene, Index(entry.0.saturating_sub(1)));
        let unsaved = before.saturating_sub(self.bytes_up_to(scene, saved));
        let limit = scene.swarm.limits.unsaved_bytes_max;
        scene.compared();
        match unsaved < limit {
            true => Ok(()),
            false => Err(format!(
                "member {member} applies entry {entry} with {unsaved} bytes after its checkpoint at {saved}; the limit is {limit}"
            )),
        }
    }

    /// The bytes of the changes of all entries up to this one.
    fn bytes_up_to(&self, scene: &Scene<'_>, entry: Index) -> u64 {
        let entries = &scene.log[..scene.log.len().min(entry.0 as usize)];
        let steps = &scene.model.steps()[..entries.last().map_or(0, |last| last.steps_after)];
        let Some(last) = steps.last() else { return 0 };
        let changes = scene.model.changes().partition_point(|one| one.at.main <= last.revision);
        self.sums[..changes].last().copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::{Op, Put};
    use holdfast_core::id::{Position, Revision};

    use super::*;
    use crate::laws::trial::{Trial, plain};

    #[test]
    fn puts_with_ignore_value_count_as_unsaved_until_a_checkpoint_has_them() {
        let (mut trial, mut checker) = (Trial::default(), UnsavedBounded::default());
        for bytes in [3_000, 0, 0, 0] {
            let put =
                Put { value: vec![7; bytes].into(), ignore_value: bytes == 0, ..plain("a", "") };
            trial.commit(Op::Put(put));
        }
        let mut see = |fact| trial.see(&mut checker, &Seen::Fact { member: 0, fact: &fact });
        let at = |index| Position::new(index, 1);
        let applied = |index| Fact::Applied { at: at(index), digest: 0, revision: Revision(0) };
        see(Fact::CheckpointSaved { at: at(1) }).expect("a checkpoint breaks no law");
        see(applied(3)).expect("one value is unsaved before it");
        assert!(see(applied(4)).is_err(), "two values are unsaved before it");
        see(Fact::CheckpointSaved { at: at(2) }).expect("a checkpoint breaks no law");
        see(applied(4)).expect("the checkpoint has saved one of them");
    }
}
