//! R5: members that have applied the same entries have the same state, in every table.
//!
//! This also holds after a restart, and after a snapshot was installed.

use std::collections::BTreeMap;

use holdfast_core::id::Position;
use holdfast_core::store::View;

use crate::laws::{Checker, Scene, Seen, Verdict};

/// For some log positions: the digest of the state there, and the first member that had it.
#[derive(Default)]
pub(in crate::laws) struct EqualStates(BTreeMap<Position, (u32, usize)>);

/// States are compared at each index that is a multiple of this. They are also compared after
/// restarts and snapshots, and wherever the digest is known already.
const EVERY: u64 = 32;

impl Checker for EqualStates {
    const ID: &'static str = "R5";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Published { member, view, restored } => {
                let applied = view.mark().applied;
                let known = self.0.contains_key(&applied);
                if *restored || known || applied.index.0.is_multiple_of(EVERY) {
                    return self.compare(scene, *member, *view);
                }
                Ok(())
            }
            Seen::Booted { member, view, .. } => self.compare(scene, *member, *view),
            _ => Ok(()),
        }
    }
}

impl EqualStates {
    fn compare(&mut self, scene: &Scene<'_>, member: usize, view: &dyn View) -> Verdict {
        let applied = view.mark().applied;
        let digest = scene.digest(view)?;
        let (first, other) = *self.0.entry(applied).or_insert((digest, member));
        if other != member {
            scene.compared();
        }
        if first != digest {
            return Err(format!(
                "after {applied} member {member} has digest {digest:08x}, member {other} had \
                 {first:08x}"
            ));
        }
        Ok(())
    }
}
