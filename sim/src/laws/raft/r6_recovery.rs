//! R6: a member recovers from every crash, with the state that the log describes.
//!
//! The log must continue the checkpoint. Together they must give the same state as the model, which
//! applies the whole log from its beginning.

use holdfast_core::store::View;

use crate::laws::{Checker, Scene, Seen, Verdict, state_comparison};

/// Counts the states that the members have published.
#[derive(Default)]
pub(in crate::laws) struct Recovery {
    published: u64,
}

/// One in this many published states is compared with the model.
const EVERY: u64 = 8;

impl Checker for Recovery {
    const ID: &'static str = "R6";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::BootFailed { member, why } => {
                Err(format!("member {member} cannot recover: {why}"))
            }
            Seen::Published { member, view, restored } => {
                self.published += 1;
                if !restored && !self.published.is_multiple_of(EVERY) {
                    return Ok(());
                }
                compare(scene, *member, *view)
            }
            Seen::Booted { member, view, .. } => compare(scene, *member, *view),
            _ => Ok(()),
        }
    }
}

/// Compares all data if the member has applied the whole log. The model keeps only its newest
/// state, so for a member that lags only the revision and the compacted revision are compared.
fn compare(scene: &Scene<'_>, member: usize, view: &dyn View) -> Verdict {
    let mark = view.mark();
    let index = mark.applied.index.0 as usize;
    if index == scene.log.len() {
        scene.compared();
        return state_comparison::equals_model(view, scene.model).map_err(|what| {
            format!("the state of member {member} after {} is wrong: {what}", mark.applied)
        });
    }
    let Some(place) = index.checked_sub(1) else { return Ok(()) };
    let Some(entry) = scene.log.get(place) else {
        return Err(format!("member {member} has applied {}, beyond the log", mark.applied));
    };
    let Some(step) = entry.steps_after.checked_sub(1) else { return Ok(()) };
    let step = &scene.model.steps()[step];
    if (step.revision, step.compacted) != (mark.revision, mark.compacted) {
        return Err(format!(
            "member {member} after {} is at {} compacted {}, replay says {} compacted {}",
            mark.applied, mark.revision, mark.compacted, step.revision, step.compacted
        ));
    }
    Ok(())
}
