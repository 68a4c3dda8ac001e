//! The order in which the hub's streams are polled.
//!
//! Streams take turns. A poll that reads history can use up the budget of a whole turn. So when many
//! streams wait, those that read history form a second queue, and do not delay new events.
//!
//! Law: the second queue gets at least one poll in [`PERIOD`].
//!
//! Worked example: 10,000 streams read history, and a put concerns one other stream. That stream is
//! the next or the second next to be polled.

use std::collections::VecDeque;

use super::WatchStreamId;

/// The number of waiting streams from which on those that read history wait apart.
const MANY: usize = 16;
const PERIOD: usize = 16;

/// The streams that have something to send.
#[derive(Debug, Default)]
pub(super) struct ReadyStreams {
    first: VecDeque<WatchStreamId>,
    kept_states: VecDeque<WatchStreamId>,
    /// Streams that were taken from `first` since the last one from `kept_states`.
    in_a_row: usize,
}

impl ReadyStreams {
    pub fn push(&mut self, stream: WatchStreamId, reads_past_events: bool) {
        match reads_past_events && (!self.kept_states.is_empty() || self.first.len() >= MANY) {
            true => self.kept_states.push_back(stream),
            false => self.first.push_back(stream),
        }
    }

    pub fn pop(&mut self) -> Option<WatchStreamId> {
        self.in_a_row = self.in_a_row.saturating_add(1);
        if self.kept_states.is_empty() || (!self.first.is_empty() && self.in_a_row < PERIOD) {
            return self.first.pop_front();
        }
        self.in_a_row = 0;
        self.kept_states.pop_front()
    }

    pub fn is_empty(&self) -> bool {
        self.first.is_empty() && self.kept_states.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_readers_of_history_neither_delay_new_events_nor_starve() {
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
