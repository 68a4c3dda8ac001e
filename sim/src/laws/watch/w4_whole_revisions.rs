//! W4: all events of a revision arrive in one response, or in fragments marked as such.
//!
//! The simulated client joins fragments before this checker gets them.

use std::collections::BTreeMap;

use holdfast_core::id::Revision;

use crate::clients::workload::watch::{Notice, WatcherId};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The last revision of the last response of each watcher.
#[derive(Default)]
pub(in crate::laws) struct WholeRevisions(BTreeMap<WatcherId, Revision>);

impl Checker for WholeRevisions {
    const ID: &'static str = "W4";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice: Notice::Events(events) } = seen else { return Ok(()) };
        let (Some(first), Some(last)) = (events.first(), events.last()) else { return Ok(()) };
        let Some(before) = self.0.insert(spec.id, last.revision) else { return Ok(()) };
        scene.compared();
        match before == first.revision {
            true => Err(format!("{:?} is told of {before} in two responses", spec.id)),
            false => Ok(()),
        }
    }
}
