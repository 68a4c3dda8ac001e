//! Reads one watcher's events from a revision that is too long to be kept in memory.
//!
//! The stream records only the first and the last of these changes. [`crate::pieces`] calls this
//! module for each piece of the watcher's message, on a thread that may wait for the disk.
//!
//! Worked example: r8 deletes 60,000 values of 10 KB, and a watcher wants previous pairs. A piece of
//! 2 MiB has the events of r8.0 to r8.199. The next piece begins at r8.200.

use std::ops::ControlFlow;

use super::catchup::event_of;
use super::send;
use crate::api::response::Event;
use crate::api::unread::WantedEvents;
use crate::id::RevSub;
use crate::mvcc::{Budget, Pairs, decode};
use crate::store::{Fault, Pair, View};

/// The number of the field `events` in a WatchResponse.
const EVENTS_FIELD: u8 = 11;

/// The most events whose previous pairs are read from the disk at the same time.
const TOGETHER: usize = 128;

/// Adds the next events to `out`, and advances `wanted` past them. Returns true if no event is
/// left, or if the next one would take `out` beyond `bytes_max`.
pub(crate) fn read(
    view: &dyn View,
    wanted: &mut WantedEvents,
    bytes_max: usize,
    out: &mut Pairs,
    budget: &mut Budget,
) -> Result<bool, Fault> {
    if wanted.next > wanted.last {
        return Ok(true);
    }
    if !budget.may_wait() {
        budget.pause();
        return Ok(false);
    }
    let (events, end) = next_events(view, wanted, budget)?;
    if wanted.prev_kv {
        view.prefetch(&events.iter().filter_map(|event| event.prev).collect::<Vec<_>>());
    }
    for (nth, event) in events.iter().enumerate() {
        wanted.next = event.at;
        if nth > 0 && budget.is_spent() {
            return Ok(false);
        }
        let event = send::event(wanted.prev_kv, event, None, view, budget)?;
        if !out.is_empty() && out.encoded_len().saturating_add(send::event_len(&event)) > bytes_max
        {
            return Ok(true);
        }
        out.push_as(EVENTS_FIELD, Pair::whole(&send::encode(&event)));
    }
    wanted.next = end;
    Ok(false)
}

/// Returns the next wanted events, without previous pairs, and the first unexamined change.
fn next_events(
    view: &dyn View,
    wanted: &WantedEvents,
    budget: &mut Budget,
) -> Result<(Vec<Event>, RevSub), Fault> {
    let behind = |at: RevSub| RevSub { sub: at.sub + 1, ..at };
    let (mut events, mut end, mut fault) = (Vec::new(), behind(wanted.last), None);
    // Uses half of the budget. The other half is left for the previous pairs.
    let (mut share, mut examined) = (budget.divided(2), 0);
    view.records(wanted.next, &mut |record| {
        if record.at > wanted.last {
            return ControlFlow::Break(());
        }
        if events.len() == TOGETHER || share.is_spent() {
            end = record.at;
            return ControlFlow::Break(());
        }
        let Ok(kv) = decode(record).map_err(|cause| fault = Some(cause)) else {
            return ControlFlow::Break(());
        };
        share.spend(1, record.kv.len());
        examined += 1;
        let is_filtered = if record.tombstone { wanted.no_delete } else { wanted.no_put };
        if !is_filtered && wanted.keys.contains(kv.key) {
            events.push(event_of(record, &kv));
        }
        ControlFlow::Continue(())
    })?;
    budget.spend(examined, events.iter().map(|event| event.kv.len()).sum());
    fault.map_or(Ok((events, end)), Err)
}
