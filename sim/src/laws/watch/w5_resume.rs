//! W5: a watcher can resume on any member, after the last revision that it received.
//!
//! It receives no earlier event, and is refused only if its start revision is really compacted or
//! skipped, or lies before a change whose revision is skipped.

use std::collections::BTreeMap;

use holdfast_core::id::Revision;

use crate::clients::workload::watch::{Notice, WatcherId};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The revision at which each watcher last started or resumed.
#[derive(Default)]
pub(in crate::laws) struct Resume(BTreeMap<WatcherId, Revision>);

impl Checker for Resume {
    const ID: &'static str = "W5";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice } = seen else { return Ok(()) };
        match notice {
            Notice::Created { from, .. } => {
                self.0.insert(spec.id, *from);
            }
            Notice::Events(events) => {
                scene.compared();
                let from = self.0.get(&spec.id).copied().unwrap_or_default();
                if let Some(early) = events.iter().find(|event| event.revision < from) {
                    let revision = early.revision;
                    return Err(format!("{:?} began at {from} and hears {revision}", spec.id));
                }
            }
            Notice::Compacted { begins, owed } => {
                scene.compared();
                let compacted = scene.model.compacted();
                let first = scene.model.watchable_from(*owed).unwrap_or(compacted).max(compacted);
                if *begins > first || *owed >= *begins {
                    return Err(format!(
                        "{:?} wants {owed} and is told that history begins at {begins}; compacted \
                         is {compacted}",
                        spec.id
                    ));
                }
            }
            Notice::Progress(_) | Notice::Refused(_) | Notice::Denied => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::request::Op;

    use super::*;
    use crate::clients::workload::watch::ReceivedEvent;
    use crate::laws::trial::{Trial, all, key, put, watch};

    /// The checker's verdict if a watcher that starts at revision 5 gets this notice. Revision 4 is
    /// the compacted revision.
    fn receive(notice: &Notice) -> Verdict {
        let (mut trial, mut checker) = (Trial::after(vec![put("a", "x"); 5]), Resume::default());
        trial.commit(Op::Compact { revision: Revision(4) });
        let spec = &watch(all());
        let created = Notice::Created { from: Revision(5), resumed: true, chosen: true };
        trial.see(&mut checker, &Seen::Noticed { spec, notice: &created }).expect("it begins");
        trial.see(&mut checker, &Seen::Noticed { spec, notice })
    }

    #[test]
    fn a_resumed_watcher_gets_no_earlier_event_and_no_refusal_without_a_compaction() {
        let event = |revision| {
            let (key, kv) = (key("a"), key("unread"));
            let revision = Revision(revision);
            Notice::Events(vec![ReceivedEvent { revision, key, delete: false, kv, prev: None }])
        };
        receive(&event(5)).expect("that is owed");
        assert!(receive(&event(4)).is_err(), "it had that before");
        let compacted = |begins, owed| {
            receive(&Notice::Compacted { begins: Revision(begins), owed: Revision(owed) })
        };
        compacted(4, 3).expect("that is gone");
        assert!(compacted(4, 4).is_err(), "that is there");
        assert!(compacted(5, 3).is_err(), "history begins before");
    }
}
