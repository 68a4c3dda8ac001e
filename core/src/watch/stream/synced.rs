//! Sends the queued events of a stream's synced watchers, one response for each watcher in turn.
//!
//! Law: every synced watcher with queued events is *listed*. It is *held* instead while the
//! previous pair of its next event is being loaded.

use super::PollContext;
use super::gathered::Gathered;
use super::unsynced::Unsynced;
use crate::id::Revision;
use crate::store::Fault;
use crate::watch::inline_queue::InlineQueue;
use crate::watch::watcher::{Phase, Queue, Watcher};
use crate::watch::watchers::Watchers;

/// The synced watchers of a stream that have events to send.
#[derive(Debug, Default)]
pub(super) struct Synced {
    /// The watcher that has waited longest is first. Some listed watchers may have no events left.
    listed: InlineQueue<i64>,
    held: Vec<i64>,
}

impl Synced {
    /// Lists a watcher that has a new event, unless it is listed already or waits for a load.
    pub(super) fn list(&mut self, id: i64, watcher: &mut Watcher) {
        if !watcher.listed {
            watcher.listed = true;
            self.listed.push(id);
        }
    }

    /// Puts the watchers that waited for a load back on the list.
    pub(super) fn release(&mut self) {
        self.held.drain(..).for_each(|id| self.listed.push(id));
    }

    pub(crate) fn has_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn first(&self) -> Option<i64> {
        self.held.first().or(self.listed.front()).copied()
    }

    /// The watchers whose queues are not empty.
    pub(crate) fn with_events(&self, watchers: &Watchers) -> impl Iterator<Item = i64> {
        self.listed.iter().chain(&self.held).copied().filter(move |id| {
            let phase = watchers.get(*id).map(|watcher| &watcher.phase);
            matches!(phase, Some(Phase::Synced(queue)) if !queue.is_empty())
        })
    }

    /// Sends queued events. A watcher whose events the log has dropped moves to `unsynced`.
    pub(super) fn poll(
        &mut self,
        watchers: &mut Watchers,
        unsynced: &mut Unsynced,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        let mut bytes = turn.options.catchup_bytes;
        while turn.room() > 0 && bytes > 0 {
            let Some(id) = self.listed.pop() else { return Ok(()) };
            turn.budget.spend(1, 0);
            if let Some(watcher) = watchers.get_mut(id) {
                let sent = self.send_front(id, watcher, bytes, unsynced, turn)?;
                bytes = bytes.saturating_sub(sent);
            }
            if turn.budget.is_spent() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends whole revisions from the front of a watcher's queue, up to about `bytes`. Returns
    /// their size.
    fn send_front(
        &mut self,
        id: i64,
        watcher: &mut Watcher,
        bytes: usize,
        unsynced: &mut Unsynced,
        turn: &mut PollContext<'_>,
    ) -> Result<usize, Fault> {
        watcher.listed = false;
        let Phase::Synced(queue) = &mut watcher.phase else { return Ok(0) };
        let Some(front) = queue.front() else { return Ok(0) };
        if !turn.log.holds(front) {
            unsynced.add_slow(id, watcher, turn.routes);
            return Ok(0);
        }
        let (main, mut queue) = (turn.log.get(front).at.main, std::mem::take(queue));
        if must_hold(watcher, main, turn) {
            (watcher.listed, watcher.phase) = (true, Phase::Synced(queue));
            self.held.push(id);
            return Ok(0);
        }
        // After a fault the queue has lost events, so the watcher reads them again as past events.
        let (events, newest, taken) = take_front(&mut queue, watcher, bytes, turn)
            .inspect_err(|_| unsynced.add(id, watcher, main, turn.routes))?;
        if !queue.is_empty() {
            self.list(id, watcher);
        }
        watcher.phase = Phase::Synced(queue);
        events.send(id, watcher, newest, turn);
        Ok(taken)
    }
}

/// Whether a watcher must wait for previous pairs before it gets the events of a revision.
fn must_hold(watcher: &Watcher, main: Revision, turn: &PollContext<'_>) -> bool {
    watcher.prev_kv && turn.loading.is_some_and(|loading| loading <= main)
}

/// Takes whole revisions from the front of a queue, whose first event must be in the event log. Takes at
/// least one revision and at most the configured number, and stops once `bytes` are reached or the budget
/// is spent. Returns the events for the watcher, their newest revision, and their bytes.
fn take_front(
    queue: &mut Queue,
    watcher: &Watcher,
    bytes: usize,
    turn: &mut PollContext<'_>,
) -> Result<(Gathered, Revision, usize), Fault> {
    let (mut events, mut newest, mut taken, mut seen) =
        (Gathered::default(), Revision::EMPTY, 0, 0);
    while let Some(seq) = queue.front() {
        let event = turn.log.get(seq);
        if seen == 0 || events.would_begin_another(event) {
            let full = seen >= turn.options.catchup_revisions || taken >= bytes || events.is_long();
            let waits = turn.budget.is_spent() || must_hold(watcher, event.at.main, turn);
            if seen > 0 && (full || waits) {
                queue.owe(event.at.main);
                break;
            }
            seen += 1;
            newest = event.at.main;
        }
        taken += event.kv.len();
        turn.budget.spend(1, event.kv.len());
        events.add(watcher, event, Some(seq), turn)?;
        queue.pop();
    }
    Ok((events, newest, taken))
}
