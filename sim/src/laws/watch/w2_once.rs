//! W2: a watcher receives each event at most once.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::id::Revision;

use crate::clients::workload::watch::{Notice, WatcherId};
use crate::laws::{Checker, Scene, Seen, Verdict};

/// All events that each watcher has received. A key changes at most once in a revision.
#[derive(Default)]
pub(in crate::laws) struct Once(BTreeSet<(WatcherId, Revision, Bytes)>);

impl Checker for Once {
    const ID: &'static str = "W2";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        let Seen::Noticed { spec, notice: Notice::Events(events) } = seen else { return Ok(()) };
        scene.compared();
        for event in events {
            if !self.0.insert((spec.id, event.revision, event.key.clone())) {
                let (revision, key) = (event.revision, &event.key);
                return Err(format!("{:?} is told of {key:?} at {revision} twice", spec.id));
            }
        }
        Ok(())
    }
}
