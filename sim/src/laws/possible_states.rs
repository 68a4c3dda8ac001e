//! The states that a member had between a request and its answer.
//!
//! A member that answers locally uses one of these states, and the laws A4, A5, A7 and K9 accept
//! any of them. Usually there is only one.
//!
//! Worked example: m2 has applied entry 40 when it gets a request, and entry 44 when the answer
//! arrives. The answer may come from any state between 40 and 44. If m2 restarted with entry 38 in
//! between, it may come from any state between 38 and 44.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use holdfast_core::id::Index;
use holdfast_core::store::View;

use super::{Scene, Seen};

/// The states from which the answer to an open request may come.
#[derive(Clone, Copy, Debug)]
pub(super) struct PossibleStates {
    member: usize,
    /// The last entry of the oldest possible state.
    since: Index,
    /// The newest entry that the member had applied before its last restart. The answer may come
    /// from before the restart.
    before: Index,
}

/// The newest state that each member has published.
#[derive(Default)]
pub(super) struct Newest(BTreeMap<usize, Index>);

impl Newest {
    pub(super) fn of(&self, member: usize) -> Index {
        self.0.get(&member).copied().unwrap_or_default()
    }

    /// The number of commands in the entries up to `index`.
    pub(super) fn steps(scene: &Scene<'_>, index: Index) -> usize {
        let entry = scene.log.get((index.0 as usize).wrapping_sub(1));
        entry.map_or(0, |entry| entry.steps_after)
    }

    /// Begins to track the states from which a member may answer a new request.
    pub(super) fn open(&self, member: usize) -> PossibleStates {
        PossibleStates { member, since: self.of(member), before: Index(0) }
    }

    /// Follows the members' states. `open` contains the requests that have no answer yet.
    pub(super) fn see<'a>(
        &mut self,
        seen: &Seen<'_>,
        open: impl Iterator<Item = &'a mut PossibleStates>,
    ) {
        match seen {
            Seen::Published { member, view, .. } => {
                self.0.insert(*member, view.mark().applied.index);
            }
            Seen::Booted { member, view, .. } => self.booted(*member, *view, open),
            _ => {}
        }
    }

    /// Adjusts the open requests after a restart, because a member may restart with an older state.
    fn booted<'a>(
        &mut self,
        member: usize,
        view: &dyn View,
        open: impl Iterator<Item = &'a mut PossibleStates>,
    ) {
        let index = view.mark().applied.index;
        let before = self.0.insert(member, index).unwrap_or_default();
        for span in open.filter(|span| span.member == member) {
            span.since = span.since.min(index);
            span.before = span.before.max(before);
        }
    }

    /// Ends a request. Returns the number of commands in the oldest and in the newest state from
    /// which the answer may come.
    pub(super) fn close(&self, scene: &Scene<'_>, span: PossibleStates) -> RangeInclusive<usize> {
        let until = self.of(span.member).max(span.before);
        Newest::steps(scene, span.since)..=Newest::steps(scene, until)
    }
}
