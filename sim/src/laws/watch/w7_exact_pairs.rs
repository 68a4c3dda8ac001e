//! W7: an event contains the right key-value pair and the right previous pair.
//!
//! The previous pair is there if the watch asks for it and compaction has not removed it.

use crate::clients::workload::watch::Notice;
use crate::laws::{Checker, Scene, Seen, Verdict};

pub(in crate::laws) struct ExactPairs;

impl Checker for ExactPairs {
    const ID: &'static str = "W7";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice: Notice::Events(events) } = seen else { return Ok(()) };
        scene.compared();
        for event in events {
            let mut at_revision = scene.model.changes_from(event.revision).iter();
            let Some(change) = at_revision.find(|change| change.key == event.key) else {
                return Err(format!("{:?} is told of {event:?}, which nobody did", spec.id));
            };
            if (change.at.main, &change.kv) != (event.revision, &event.kv) {
                return Err(format!("{:?} hears {event:?}, the oracle {change:?}", spec.id));
            }
            let readable = event.revision.0 > scene.model.compacted().0;
            let wanted = change.prev.as_ref().filter(|_| spec.prev_kv);
            let fits = match &event.prev {
                Some(prev) => wanted == Some(prev),
                None => wanted.is_none() || !readable,
            };
            if !fits {
                return Err(format!(
                    "{:?} hears {:?} before {:?} at {}, the oracle {wanted:?}",
                    spec.id, event.prev, event.key, event.revision
                ));
            }
        }
        Ok(())
    }
}
