//! The order in which an edge's watch streams are polled.
//!
//! Streams are polled round-robin. A poll that reads past events can use up the budget of a whole turn. So
//! when many streams wait, those that read past events form a second queue, and do not delay new events.
//!
//! Law: the second queue gets at least one poll in [`PERIOD`].
//!
//! Worked example: 10,000 streams read past events, and a put concerns one other stream. That
//! stream is the next or the second next to be polled.

use std::collections::VecDeque;

use super::WatchStreamId;

/// With this many waiting streams, those that read past events go into a second queue.
const MANY: usize = 16;
const PERIOD: usize = 16;

/// The streams that have something to send.
#[derive(Debug, Default)]
pub(super) struct ReadyStreams {
    first: VecDeque<WatchStreamId>,
    catching_up: VecDeque<WatchStreamId>,
    /// Streams that were taken from `first` since the last one from `catching_up`.
    in_a_row: usize,
}

impl ReadyStreams {
    pub(super) fn push(&mut self, stream: WatchStreamId, reads_past_events: bool) {
        match reads_past_events && (!self.catching_up.is_empty() || self.first.len() >= MANY) {
            true => self.catching_up.push_back(stream),
            false => self.first.push_back(stream),
        }
    }

    pub(super) fn pop(&mut self) -> Option<WatchStreamId> {
        self.in_a_row = self.in_a_row.saturating_add(1);
        if self.catching_up.is_empty() || (!self.first.is_empty() && self.in_a_row < PERIOD) {
            return self.first.pop_front();
        }
        self.in_a_row = 0;
        self.catching_up.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_empty() && self.catching_up.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_readers_of_past_events_neither_delay_new_events_nor_starve() {
        let (mut ready, current) = (ReadyStreams::default(), WatchStreamId(0));
        (1..=1_000).for_each(|stream| ready.push(WatchStreamId(stream), true));
        for _ in 0..100 {
            let stream = ready.pop().expect("all have more history");
            ready.push(stream, true);
        }
        ready.push(current, false);
        let mut polls = 0;
        for _ in 0..10 * PERIOD {
            let stream = ready.pop().expect("all have more");
            polls += usize::from(stream == current);
            ready.push(stream, stream != current);
        }
        assert_eq!(polls, 10 * (PERIOD - 1));
    }
}
