//! W9: a watch that starts at a future revision receives nothing before that revision.
//!
//! It gets no earlier event, and no progress notification at an earlier revision.
//!
//! A start is in the future when a watcher resumes on a member that lags, or when a client chooses
//! a revision that does not exist yet.

use std::collections::BTreeMap;

use holdfast_core::id::Revision;

use crate::clients::workload::watch::{Notice, WatcherId};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The start revision that each watcher has asked for, or 0 if it started at the present.
#[derive(Default)]
pub(in crate::laws) struct FutureStart(BTreeMap<WatcherId, Revision>);

impl Checker for FutureStart {
    const ID: &'static str = "W9";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice } = seen else { return Ok(()) };
        let start = self.0.entry(spec.id).or_default();
        match notice {
            Notice::Created { from, chosen, .. } => {
                *start = if *chosen { *from } else { Revision(0) };
            }
            Notice::Progress(revision) if start.0 > 0 => {
                scene.compared();
                if revision < start {
                    let id = spec.id;
                    return Err(format!("{id:?} starts at {start} and progresses to {revision}"));
                }
            }
            Notice::Events(events) if start.0 > 0 => {
                scene.compared();
                if let Some(early) = events.iter().find(|event| event.revision < *start) {
                    let (id, revision) = (spec.id, early.revision);
                    return Err(format!("{id:?} starts at {start} and hears {revision}"));
                }
            }
            Notice::Progress(_)
            | Notice::Events(_)
            | Notice::Compacted { .. }
            | Notice::Refused(_)
            | Notice::Denied => {}
        }
        Ok(())
    }
}
