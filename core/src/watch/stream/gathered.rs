//! Gathers the events of one response for a watcher, with their previous pairs.
//!
//! Law: on a stream that sends in pieces, the previous pairs of a revision exceed the size limit by
//! one pair at most. A revision with more is *long*: the response drops its events, and takes no
//! further revision.
//!
//! Worked example: r7 puts a key, and r8 deletes 400 values of 1 MB. The watcher gets a response with
//! r7, and one that only names r8.0 to r8.399.

use super::PollContext;
use crate::api::response::Event;
use crate::id::{RevSub, Revision};
use crate::store::Fault;
use crate::watch::watcher::Watcher;
use crate::watch::{WatchEvent, WatchResponse, send};

#[derive(Debug, Default)]
pub(super) struct Gathered {
    events: Vec<WatchEvent>,
    /// The first and the last change that were added for the newest revision.
    newest: Option<(RevSub, RevSub)>,
    /// The number of events before the newest revision, and the bytes of that revision's previous pairs.
    before: usize,
    previous_bytes: usize,
    is_long: bool,
}

impl Gathered {
    /// Whether `event` is the first one of a further revision.
    pub(crate) fn would_begin_another(&self, event: &Event) -> bool {
        self.newest.is_some_and(|(first, _)| first.main != event.at.main)
    }

    /// Whether the newest revision exceeds the size limit, so that no other revision may follow.
    pub(super) fn is_long(&self) -> bool {
        self.is_long
    }

    /// Adds the watcher's next event. `logged` is its sequence number in the event log, if it has one.
    pub(super) fn add(
        &mut self,
        watcher: &Watcher,
        event: &Event,
        logged: Option<u64>,
        turn: &mut PollContext<'_>,
    ) -> Result<(), Fault> {
        match &mut self.newest {
            Some((first, last)) if first.main == event.at.main => *last = event.at,
            newest => {
                *newest = Some((event.at, event.at));
                (self.before, self.previous_bytes) = (self.events.len(), 0);
            }
        }
        if self.previous_bytes > turn.whole_bytes_max {
            self.events.truncate(self.before);
            self.is_long = true;
            return Ok(());
        }
        let logged = logged.map(|seq| (turn.log, seq));
        let event = send::event(watcher.prev_kv, event, logged, turn.view, turn.budget)?;
        self.previous_bytes += event.prev_kv.as_ref().map_or(0, |previous| previous.len());
        self.events.push(event);
        Ok(())
    }

    /// Sends the events, in fragments if the watcher allows them.
    pub(super) fn send(
        self,
        id: i64,
        watcher: &mut Watcher,
        header: Revision,
        turn: &mut PollContext<'_>,
    ) {
        if !self.events.is_empty() {
            watcher.quiet = false;
            let response = WatchResponse { events: self.events, ..send::control(header, id) };
            match watcher.fragment {
                true => send::fragments(response, turn.options.fragment_bytes, turn.out),
                false => turn.out.push(response),
            }
        }
        if let Some(changes) = self.newest.filter(|_| self.is_long) {
            turn.send_long(id, watcher, header, changes);
        }
    }
}
