//! L3: when a lease ends, all its keys are deleted at one revision, on every member.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::api::request::Op;
use holdfast_core::id::{LeaseId, Revision};
use holdfast_core::store::View;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// The end of a lease: the revision that it creates, and the keys that it deletes.
struct Revocation {
    id: LeaseId,
    revision: Revision,
    keys: Vec<Bytes>,
}

/// Tracks the revocations of leases with keys, by log index, and the last entry that was checked on
/// each member.
#[derive(Default)]
pub(in crate::laws) struct KeysTogether {
    revocations: BTreeMap<u64, Vec<Revocation>>,
    checked: BTreeMap<usize, u64>,
}

impl Checker for KeysTogether {
    const ID: &'static str = "L3";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Committed {
                op: Op::LeaseRevoke { id } | Op::LeaseExpire { id, .. },
                step,
                ..
            } => {
                self.note(scene, *id, *step);
            }
            Seen::Stopped { member } => {
                self.checked.remove(member);
            }
            Seen::Published { member, view, .. } => self.check(scene, *member, *view)?,
            _ => {}
        }
        Ok(())
    }
}

impl KeysTogether {
    fn note(&mut self, scene: &Scene<'_>, id: LeaseId, step: usize) {
        let after = &scene.model.steps()[step];
        let before =
            step.checked_sub(1).map_or(Revision::EMPTY, |n| scene.model.steps()[n].revision);
        if after.verdict.is_err() || after.revision == before {
            return;
        }
        let changes = scene.model.changes_from(after.revision).iter();
        let keys = changes.filter(|c| c.at.main == after.revision).map(|c| c.key.clone()).collect();
        // The command belongs to the last entry of the log.
        let index = scene.log.len() as u64;
        let revocation = Revocation { id, revision: after.revision, keys };
        self.revocations.entry(index).or_default().push(revocation);
    }

    fn check(&mut self, scene: &Scene<'_>, member: usize, view: &dyn View) -> Verdict {
        let applied = view.mark().applied.index.0;
        let checked = self.checked.insert(member, applied).unwrap_or(0);
        if applied <= checked {
            return Ok(());
        }
        for revocation in self.revocations.range(checked + 1..=applied).flat_map(|(_, all)| all) {
            revocation.check(scene, member, view)?;
        }
        Ok(())
    }
}

impl Revocation {
    fn check(&self, scene: &Scene<'_>, member: usize, view: &dyn View) -> Verdict {
        for key in &self.keys {
            // Compaction may have removed the key, and a later command may have changed it again.
            let Some(row) = view.row(key) else { continue };
            let mut later = scene.model.changes_from(self.revision.next()).iter();
            if later.any(|change| change.key == *key) {
                continue;
            }
            scene.compared();
            if !row.is_tombstone() || row.modified.main != self.revision {
                return Err(format!(
                    "lease {} took its keys at {}, but on member {member} {key:?} was last changed \
                     at {}",
                    self.id, self.revision, row.modified
                ));
            }
        }
        Ok(())
    }
}
