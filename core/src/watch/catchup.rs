//! Reads past events for the watchers of one stream that are behind, a bounded batch at a time.
//!
//! One pass serves all these watchers. It starts at the smallest revision that one of them needs, and
//! finds the interested watchers for each change. Recent events come from the shared event log, older ones
//! from the records of the store. If the changes of the watched keys are known, the pass reads only these.
//!
//! Laws:
//!  1. A batch ends between two revisions. If its first revision alone is too large, the batch ends
//!     within that revision, and says where the next batch continues. No watcher gets a part of a
//!     revision before all of it was read.
//!  2. A batch has limits on revisions, on changes examined and handed out, on their bytes, and on
//!     watchers served. The exception: a batch from the event log, which has no large revisions,
//!     always takes its first revision whole.
//!
//! Worked example: at r90 watchers 1 and 2 need r10 and r40. With a bound of 50 revisions the first
//! pass reads r10 to r59, and both then need r60. The second pass brings both up to date.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::log::EventLog;
use super::own_changes::OwnChanges;
use crate::api::kv::KeyValue;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::store::{Fault, Record, View};

/// How much one pass may do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Revisions read.
    pub revisions: usize,
    /// Changes examined, plus one for each watcher that they may concern.
    pub changes: usize,
    /// Bytes read. An event's bytes count again for each watcher that gets it.
    pub bytes: usize,
    /// A separate byte limit for the first revision. It keeps a small budget from splitting a
    /// revision, because a stream must buffer a partly read revision.
    pub first_bytes: usize,
    /// Watchers that get events.
    pub watchers: usize,
}

/// The past events that one pass has read.
#[derive(Debug)]
pub(super) struct EventBatch {
    /// Everything up to here was read.
    pub upto: Revision,
    /// The first unread change, if the pass has stopped within its first revision.
    pub resume_at: Option<RevSub>,
    /// The events for each watcher, in order.
    pub found: BTreeMap<i64, Vec<Event>>,
    /// The changes that this pass has used, as [`Bounds`] counts them.
    pub changes: usize,
    /// The bytes that this pass has used, as [`Bounds`] counts them.
    pub bytes: usize,
}

/// Finds the watchers that want a change, given its key, its revision and whether it is a deletion,
/// and appends their ids. Returns how many watchers were asked.
pub(super) type Wanted<'a> = dyn Fn(&[u8], Revision, bool, &mut Vec<i64>) -> usize + 'a;

/// Reads past events from `from` up to `to`. `to` is one of: the newest revision that watchers may
/// get, the last loaded revision, or the large revision that contains `from`.
pub(super) fn read(
    from: RevSub,
    to: Revision,
    source: (&EventLog, &dyn View),
    bounds: Bounds,
    wanted: &Wanted<'_>,
) -> Result<EventBatch, Fault> {
    let mut pass = Pass::new(from, to, bounds);
    let (log, view) = source;
    if log.has_all_from(from) {
        for seq in log.since(from.main) {
            let event = log.get(seq);
            if event.at.main > to || pass.current != Some(event.at.main) && !pass.admits(event.at) {
                break;
            }
            pass.take(&event.key, event.at.main, event.delete, wanted);
            pass.hand_out(event.kv.len(), || event.clone());
        }
        return Ok(pass.finish());
    }
    let mut fault = None;
    view.records(from, &mut |record| {
        if record.at.main > to || !pass.admits(record.at) {
            return ControlFlow::Break(());
        }
        let Some(kv) = KeyValue::decode(&record.kv) else {
            fault = Some(unreadable(record));
            return ControlFlow::Break(());
        };
        pass.take(kv.key, record.at.main, record.tombstone, wanted);
        pass.hand_out(record.kv.len(), || event_of(record, &kv));
        ControlFlow::Continue(())
    })?;
    match fault {
        Some(fault) => Err(fault),
        None => Ok(pass.finish()),
    }
}

/// The changes that a search has found, and the state that has their records.
pub(super) struct OwnSource<'a> {
    pub own: &'a OwnChanges,
    pub view: &'a dyn View,
    /// Whether this thread may wait for the disk.
    pub may_wait: bool,
    /// Whether the watcher with this id gets previous pairs.
    pub wants_previous: &'a dyn Fn(i64) -> bool,
}

/// Like [`read`], but reads only the changes that the watchers may want. `to` must lie within the
/// revisions of the search. Returns `None` if the batch needs the disk, and must not wait for it.
pub(super) fn read_own(
    from: RevSub,
    to: Revision,
    &OwnSource { own, view, may_wait, wants_previous }: &OwnSource<'_>,
    bounds: Bounds,
    wanted: &Wanted<'_>,
) -> Result<Option<EventBatch>, Fault> {
    let mut pass = Pass::new(from, to, bounds);
    let is_out_of_reach = |at: RevSub| !may_wait && !view.is_in_memory(at);
    for at in own.since(from) {
        if at.main > to || !pass.admits(*at) {
            break;
        }
        if is_out_of_reach(*at) {
            return Ok(None);
        }
        let record = view.record(*at)?;
        let kv = KeyValue::decode(&record.kv).ok_or_else(|| unreadable(&record))?;
        pass.take(kv.key, at.main, record.tombstone, wanted);
        let event = event_of(&record, &kv);
        if pass.ids.iter().any(|id| wants_previous(*id)) && event.prev.is_some_and(is_out_of_reach)
        {
            return Ok(None);
        }
        pass.hand_out(record.kv.len(), || event);
    }
    Ok(Some(pass.finish()))
}

struct Pass {
    batch: EventBatch,
    bounds: Bounds,
    /// The revision being read.
    current: Option<Revision>,
    to: Revision,
    stopped: bool,
    revisions: usize,
    /// The watchers that want the present change.
    ids: Vec<i64>,
}

impl Pass {
    fn new(from: RevSub, to: Revision, bounds: Bounds) -> Pass {
        let upto = Revision(from.main.0 - 1);
        let batch =
            EventBatch { upto, resume_at: None, found: BTreeMap::new(), changes: 0, bytes: 0 };
        let is_resumed = from.sub > 0;
        let current = is_resumed.then_some(from.main);
        let revisions = usize::from(is_resumed);
        Pass { batch, bounds, current, to, stopped: false, revisions, ids: Vec::new() }
    }

    /// Whether a change still fits into this batch of events (laws 1 and 2).
    fn admits(&mut self, at: RevSub) -> bool {
        let (batch, bounds) = (&self.batch, &self.bounds);
        let spent = batch.changes >= bounds.changes || batch.bytes >= bounds.bytes;
        if self.current == Some(at.main) {
            if spent && self.revisions > 1 {
                self.drop_revision(at.main);
                return false;
            }
            self.stopped = batch.changes >= bounds.changes || batch.bytes >= bounds.first_bytes;
            self.batch.resume_at = self.stopped.then_some(at);
            return !self.stopped;
        }
        let main = at.main;
        let over =
            spent || self.revisions >= bounds.revisions || batch.found.len() >= bounds.watchers;
        self.batch.upto = self.current.unwrap_or(self.batch.upto);
        self.stopped = self.revisions > 0 && over;
        if !self.stopped {
            self.current = Some(main);
            self.revisions += 1;
        }
        !self.stopped
    }

    /// Drops the events of a revision that turns out to be long. The next batch begins with that
    /// revision, and may read it in parts.
    fn drop_revision(&mut self, main: Revision) {
        self.batch.found.retain(|_, events| {
            events.truncate(events.partition_point(|event| event.at.main < main));
            !events.is_empty()
        });
        self.stopped = true;
    }

    fn take(&mut self, key: &[u8], main: Revision, delete: bool, wanted: &Wanted<'_>) {
        self.ids.clear();
        self.batch.changes += 1 + wanted(key, main, delete, &mut self.ids);
    }

    /// Gives the present change to the watchers that want it. The event is made only if there are
    /// any.
    fn hand_out(&mut self, len: usize, make: impl FnOnce() -> Event) {
        let bytes = len.saturating_mul(1 + self.ids.len());
        self.batch.bytes = self.batch.bytes.saturating_add(bytes);
        if self.ids.is_empty() {
            return;
        }
        let event = make();
        for id in &self.ids {
            self.batch.found.entry(*id).or_default().push(event.clone());
        }
    }

    fn finish(mut self) -> EventBatch {
        if !self.stopped {
            self.batch.upto = self.to;
        }
        self.batch
    }
}

/// The event of a record. A key's first version has no previous pair, even if the record names a
/// tombstone before it.
pub(super) fn event_of(record: &Record, kv: &KeyValue<'_>) -> Event {
    let key = record.kv.slice_ref(kv.key);
    if record.tombstone {
        let sent = KeyValue { key: kv.key, mod_revision: record.at.main, ..KeyValue::default() };
        return Event { at: record.at, prev: record.prev, delete: true, key, kv: sent.encode() };
    }
    let prev = record.prev.filter(|_| kv.version != 1);
    Event { at: record.at, prev, delete: false, key, kv: record.kv.clone() }
}

fn unreadable(record: &Record) -> Fault {
    Fault::new(
        "cannot read history for a watcher",
        format!("record {}", record.at),
        "its bytes are not an encoded pair; restore this member from its peers",
    )
}
