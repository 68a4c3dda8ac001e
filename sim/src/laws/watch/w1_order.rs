//! W1: a watcher receives revisions in ascending order, also across several streams.

use std::collections::BTreeMap;

use holdfast_core::id::Revision;

use crate::clients::workload::watch::{Notice, WatcherId};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The last revision that each watcher has received.
#[derive(Default)]
pub(in crate::laws) struct Order(BTreeMap<WatcherId, Revision>);

impl Checker for Order {
    const ID: &'static str = "W1";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice: Notice::Events(events) } = seen else { return Ok(()) };
        scene.compared();
        let last = self.0.entry(spec.id).or_default();
        for event in events {
            if event.revision < *last {
                return Err(format!("{:?} is told {} after {last}", spec.id, event.revision));
            }
            *last = event.revision;
        }
        Ok(())
    }
}
