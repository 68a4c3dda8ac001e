//! Builds responses from events: adds previous pairs, and splits large responses.
//!
//! Laws:
//!  1. The previous pair is read when the response is made. Once a compaction has reached the
//!     event's revision, the pair is left out without notice.
//!  2. A response is split only if it has at least two events, and if the watcher allows it. Each
//!     fragment but the last says that more follows.
//!  3. The previous pair is the one from before the event's revision, as in etcd. A transaction of etcd
//!     can put a key and then delete it.
//!
//! Worked example: with a limit of 2 MiB, three events of 900 KiB are sent as two messages: two
//! events with the flag `fragment`, then one without.

use std::iter::Peekable;

use bytes::Bytes;

use super::log::EventLog;
use super::{WatchEvent, WatchResponse};
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::mvcc::{Budget, decode};
use crate::store::{Fault, View};
use crate::support::varint::{put_varint, varint_len};

/// A message without events, for a watcher or, with id -1, for the stream.
pub(super) fn control(revision: Revision, id: i64) -> WatchResponse {
    WatchResponse { revision, id, ..WatchResponse::default() }
}

/// The message that refuses the creation of a watcher.
pub(super) fn refusal(revision: Revision, reason: &str) -> WatchResponse {
    let mut response = control(revision, -1);
    (response.created, response.canceled) = (true, true);
    response.cancel_reason = reason.to_owned();
    response
}

/// The last message of a watcher whose revisions were compacted: header revision 0 and no reason,
/// as in etcd.
pub(super) fn compacted(compacted: Revision, id: i64) -> WatchResponse {
    let mut response = control(Revision(0), id);
    (response.canceled, response.compact_revision) = (true, compacted);
    response
}

/// Makes the event that a watcher gets, and charges the cost of reading it to the budget. `logged`
/// is the event's sequence number in the event log, if it has one.
pub(super) fn event(
    wants_previous: bool,
    event: &Event,
    logged: Option<(&EventLog, u64)>,
    view: &dyn View,
    budget: &mut Budget,
) -> Result<WatchEvent, Fault> {
    let readable = wants_previous && event.at.main > view.mark().compacted;
    let prev = if readable { before_revision(event, view)? } else { None };
    let prev_kv = match prev {
        Some(prev) => {
            let read = || view.record(prev).map(|record| record.kv);
            let kv = match logged {
                Some((log, seq)) => log.previous(seq, read)?,
                None => read()?,
            };
            budget.spend(1, kv.len());
            Some(kv)
        }
        None => None,
    };
    Ok(WatchEvent { delete: event.delete, kv: event.kv.clone(), prev_kv })
}

/// The version of the event's key before the event's revision, if the key existed then (law 3).
fn before_revision(event: &Event, view: &dyn View) -> Result<Option<RevSub>, Fault> {
    let (mut prev, mut has_lived) = (event.prev, true);
    while let Some(at) = prev.filter(|at| at.main == event.at.main) {
        let record = view.record(at)?;
        (prev, has_lived) = (record.prev, record.tombstone || decode(&record)?.version > 1);
    }
    Ok(prev.filter(|_| has_lived))
}

/// Takes the next events of a response, and returns them with their size. Takes all events if there
/// is no `limit`. Otherwise takes at least one and at most [`EVENTS_MAX`], and stays below `limit`
/// bytes if it can.
pub(super) fn piece(
    events: &mut Peekable<impl Iterator<Item = WatchEvent>>,
    limit: Option<usize>,
) -> (Vec<WatchEvent>, usize) {
    let (mut piece, mut bytes) = (Vec::new(), HEADER_BYTES);
    let fits = |event: &WatchEvent, so_far: usize, bytes: usize| {
        limit.is_none_or(|limit| so_far < EVENTS_MAX && bytes + event_len(event) < limit)
    };
    while let Some(event) =
        events.next_if(|event| piece.is_empty() || fits(event, piece.len(), bytes))
    {
        bytes += event_len(&event);
        piece.push(event);
    }
    (piece, bytes)
}

/// Appends a response to `out`, in fragments that have at most [`EVENTS_MAX`] events and fewer than
/// `limit` bytes. Only a fragment with a single event can be larger.
pub(super) fn fragments(mut whole: WatchResponse, limit: usize, out: &mut Vec<WatchResponse>) {
    let size = |events: &[WatchEvent]| HEADER_BYTES + events.iter().map(event_len).sum::<usize>();
    let few = whole.events.len() <= EVENTS_MAX;
    if whole.events.len() < 2 || few && size(&whole.events) < limit {
        out.push(whole);
        return;
    }
    let mut rest = std::mem::take(&mut whole.events).into_iter().peekable();
    while rest.peek().is_some() {
        let (events, _) = piece(&mut rest, Some(limit));
        let fragment = rest.peek().is_some();
        out.push(WatchResponse { events, fragment, ..control(whole.revision, whole.id) });
    }
}

/// The most events in a fragment. About 40,000 deletions would fit by size, but building that many
/// at once takes milliseconds.
const EVENTS_MAX: usize = 8192;

/// Most bytes of a response's header, watch id and flags. `net` adds ids to them, so the exact size
/// is not known here.
pub(super) const HEADER_BYTES: usize = 64;

/// The encoded length of an event within a response.
pub(super) fn event_len(event: &WatchEvent) -> usize {
    let field = |bytes: &Bytes| 1 + varint_len(bytes.len() as u64) + bytes.len();
    let kind = if event.delete { 2 } else { 0 };
    let inner = kind + field(&event.kv) + event.prev_kv.as_ref().map_or(0, field);
    1 + varint_len(inner as u64) + inner
}

/// An encoded `mvccpb.Event`.
pub(super) fn encode(event: &WatchEvent) -> Bytes {
    let mut out = Vec::with_capacity(event_len(event));
    if event.delete {
        out.extend([1 << 3, 1]);
    }
    for (field, pair) in [(2, Some(&event.kv)), (3, event.prev_kv.as_ref())] {
        let Some(pair) = pair else { continue };
        out.push(field << 3 | 2);
        put_varint(&mut out, pair.len() as u64);
        out.extend_from_slice(pair);
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(sizes: &[usize]) -> WatchResponse {
        let events = sizes.iter().map(|&size| {
            let kv = Bytes::from(vec![0; size]);
            WatchEvent { delete: false, kv, prev_kv: None }
        });
        WatchResponse { events: events.collect(), ..control(Revision(9), 4) }
    }

    fn pieces(sizes: &[usize], limit: usize) -> Vec<(usize, bool)> {
        let mut out = Vec::new();
        fragments(whole(sizes), limit, &mut out);
        assert!(out.iter().all(|piece| piece.revision == Revision(9) && piece.id == 4));
        out.iter().map(|piece| (piece.events.len(), piece.fragment)).collect()
    }

    #[test]
    fn only_large_responses_of_several_events_are_split() {
        assert_eq!(pieces(&[900 << 10; 3], 2 << 20), [(2, true), (1, false)]);
        assert_eq!(pieces(&[100; 3], 2 << 20), [(3, false)]);
        assert_eq!(pieces(&[3 << 20], 2 << 20), [(1, false)]);
        assert_eq!(pieces(&[3 << 20, 1, 1, 3 << 20], 2 << 20), [(1, true), (2, true), (1, false)]);
        assert_eq!(pieces(&[1; EVENTS_MAX], 2 << 20), [(EVENTS_MAX, false)]);
        assert_eq!(pieces(&[1; EVENTS_MAX + 1], 2 << 20), [(EVENTS_MAX, true), (1, false)]);
    }
}
