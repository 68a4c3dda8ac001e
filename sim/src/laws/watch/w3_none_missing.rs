//! W3: a watcher misses no event.
//!
//! When it receives a revision, it has received all earlier changes that match its watch, from its
//! start on.

use std::collections::BTreeMap;

use holdfast_core::id::Revision;

use crate::clients::workload::watch::{Notice, ReceivedEvent, WatchSpec, WatcherId};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The first revision that each watcher has not received yet.
#[derive(Default)]
pub(in crate::laws) struct NoneMissing(BTreeMap<WatcherId, Revision>);

impl Checker for NoneMissing {
    const ID: &'static str = "W3";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice } = seen else { return Ok(()) };
        match notice {
            Notice::Created { from, .. } => {
                self.0.entry(spec.id).or_insert(*from);
            }
            Notice::Events(events) => return self.events(scene, spec, events),
            Notice::Compacted { begins, .. } => {
                let next = self.0.entry(spec.id).or_default();
                *next = (*next).max(*begins);
            }
            Notice::Refused(_) | Notice::Denied => {}
            // W6 checks the progress notification itself.
            Notice::Progress(revision) => {
                let next = self.0.entry(spec.id).or_default();
                *next = (*next).max(revision.next());
            }
        }
        Ok(())
    }
}

impl NoneMissing {
    fn events(&mut self, scene: &Scene<'_>, spec: &WatchSpec, events: &[ReceivedEvent]) -> Verdict {
        scene.compared();
        let next = self.0.entry(spec.id).or_default();
        let Some(last) = events.iter().map(|event| event.revision).max() else { return Ok(()) };
        let mut received = events.iter();
        let owed = scene.model.changes_from(*next).iter().take_while(|c| c.at.main <= last);
        for change in owed.filter(|change| spec.wants(&change.key, change.delete)) {
            let heard = received.next().map(|event| (event.revision, &event.key, event.delete));
            if heard != Some((change.at.main, &change.key, change.delete)) {
                return Err(format!(
                    "{:?} should be told of {:?} at {}, and hears {heard:?}",
                    spec.id, change.key, change.at
                ));
            }
        }
        *next = last.next();
        match received.next() {
            Some(event) => Err(format!("{:?} is told of {event:?}, which nobody did", spec.id)),
            None => Ok(()),
        }
    }
}
