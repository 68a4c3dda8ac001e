//! Limits the files and the memory that long messages keep for their clients.
//!
//! Laws:
//!  1. A message moves to the newest state at each check. After a compaction of its revision it must stay
//!     with its state, which is then *old*.
//!  2. A call with an old state ends when its client takes nothing for [`STALL_MAX`], and at the latest
//!     after [`OLD_MAX`].
//!  3. Old states hold in memory the values that no checkpoint had saved at their time. While these
//!     exceed a limit, the calls of one old state after the other are ended. The state whose
//!     clients have read most recently is exempt.
//!  4. While the process is far above its memory budget, the limit of law 3 shrinks to an eighth,
//!     and no state is exempt.
//!
//! Worked example: a client stops reading a list at r8. The list keeps no old file until the store is
//! compacted at r9. A minute later the call ends with a timeout.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::RevSub;
use holdfast_core::time::Instant;
use holdfast_core::watch::SharedView;
use holdfast_net::call::StreamId;
use holdfast_net::wire;
use tracing::warn;

use super::{CallContext, Item, State};

pub(in crate::services) const STALL_MAX: Duration = Duration::from_secs(60);
const OLD_MAX: Duration = Duration::from_secs(15 * 60);

/// Maximum number of old states. Besides memory, each pins files and pages of the key index.
const STATES_MAX: usize = 16;

/// A group of old states from between the same two checkpoints. They share their unsaved values.
#[derive(Default)]
struct OldState {
    bytes: u64,
    /// When any stream that uses these states last had room.
    moved_at: Instant,
    streams: Vec<StreamId>,
}

impl CallContext {
    /// Moves messages to the newest state, and ends the calls that exceed a limit. Call it once a second.
    pub(super) fn leave_old_states(&mut self, now: Instant) {
        let newest: SharedView = Arc::new(self.edge.snapshot().clone());
        let (mark, mut ended) = (newest.mark(), Vec::new());
        let mut old = BTreeMap::<RevSub, OldState>::new();
        for (stream, outflow) in &mut self.long.streams {
            let moved_at = if let State::WaitsForRoom(since) = outflow.state { since } else { now };
            for source in outflow.items.iter_mut().filter_map(Item::source) {
                let view = &mut source.view;
                if mark.compacted < source.revision && mark.revision >= view.mark().revision {
                    *view = newest.clone();
                } else if now.since(moved_at) >= STALL_MAX
                    || now.since(*source.old_since.get_or_insert(now)) >= OLD_MAX
                {
                    ended.push(*stream);
                } else if view.resident() != newest.resident() {
                    let state = old.entry(view.resident()).or_default();
                    state.bytes = state.bytes.max(view.resident_bytes());
                    state.moved_at = state.moved_at.max(moved_at);
                    state.streams.push(*stream);
                }
            }
        }
        let (bytes_max, is_over) =
            (self.edge.old_states_bytes_max(), self.calls.streams().is_over_budget());
        ended.extend(beyond(old.into_values().collect(), bytes_max, is_over));
        ended.sort_unstable();
        ended.dedup();
        self.end_stalled(&ended);
    }

    /// Ends calls whose clients keep an old state for too long.
    pub(in crate::services) fn end_stalled(&mut self, stalled: &[StreamId]) {
        if let Some(first) = stalled.first() {
            let remote = self.calls.streams().remote(*first).map(|remote| remote.to_string());
            warn!(
                calls = stalled.len(),
                remote, "ended calls whose clients read a large answer too slowly"
            );
        }
        for stream in stalled {
            self.break_off(*stream, wire::status_of(Rejection::Timeout));
        }
    }
}

/// The streams that must end, because their old states exceed the limits (laws 3 and 4).
fn beyond(mut states: Vec<OldState>, bytes_max: u64, is_over_budget: bool) -> Vec<StreamId> {
    let (bytes_max, states_min) = if is_over_budget { (bytes_max / 8, 0) } else { (bytes_max, 1) };
    states.sort_by_key(|state| Reverse(state.moved_at));
    let mut bytes = 0;
    let fitting = states.iter().take_while(|state| {
        bytes += state.bytes;
        bytes <= bytes_max
    });
    let kept = fitting.count().clamp(states_min, STATES_MAX);
    states.into_iter().skip(kept).flat_map(|state| state.streams).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_recently_read_old_states_are_kept_within_the_limits() {
        let ended = |count: u64, bytes: u64, is_over_budget| {
            let state =
                |nth| OldState { bytes, moved_at: Instant(nth), streams: vec![StreamId(nth)] };
            let ended = beyond((0..count).map(state).collect(), 100, is_over_budget);
            ended.into_iter().map(|stream| stream.0).collect::<Vec<_>>()
        };
        assert_eq!(ended(4, 40, false), [1, 0]);
        assert_eq!(ended(2, 400, false), [0], "one state may have any size");
        assert_eq!(ended(17, 0, false), [0]);
        assert_eq!([ended(2, 10, true), ended(1, 40, true)], [[0], [0]], "law 4");
    }
}
