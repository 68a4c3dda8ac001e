//! The queue of future events. Every event of a run passes through it, in order of time.
//!
//! Laws:
//!  1. Among simultaneous events, the lowest tie-breaker (`tie`) comes first. With equal
//!     tie-breakers, the event that was inserted first comes first.
//!  2. The heap moves only keys, because the events are several times as large.
//!
//! The caller draws the tie-breakers.
//!
//! Worked example: after `insert(5, tie 9, a)`, `insert(5, tie 2, b)` and `insert(4, tie 7, c)`,
//! `pop` returns c, b, a.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::event::Event;
use crate::hardware::clock::Moment;

#[derive(Default)]
pub(crate) struct EventQueue {
    /// A heap of (time, tie-breaker, insertion number, index into `places`).
    order: BinaryHeap<Reverse<(Moment, u64, u64, usize)>>,
    places: Vec<Option<Event>>,
    free: Vec<usize>,
    inserted: u64,
}

impl EventQueue {
    pub(crate) fn insert(&mut self, when: Moment, tie: u64, event: Event) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() - 1
        });
        self.places[place] = Some(event);
        self.inserted += 1;
        self.order.push(Reverse((when, tie, self.inserted, place)));
    }

    pub(crate) fn pop(&mut self) -> Option<(Moment, Event)> {
        let Reverse((when, _, _, place)) = self.order.pop()?;
        self.free.push(place);
        Some((when, self.places[place].take().expect("a key has its event")))
    }

    /// The next event, unless it is later than `end`.
    pub(crate) fn pop_until(&mut self, end: Moment) -> Option<(Moment, Event)> {
        let Reverse((when, ..)) = self.order.peek()?;
        if *when <= end { self.pop() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_tie_breaker_then_insertion() {
        let mut queue = EventQueue::default();
        let places = [(5, 9), (5, 2), (4, 7), (5, 2), (6, 0)];
        for (n, (when, tie)) in places.into_iter().enumerate() {
            queue.insert(Moment(when), tie, Event::BeginFault(n));
        }
        let mut next = || queue.pop().map(|(when, event)| (when.0, event.key().1));
        assert_eq!([next(), next(), next()], [Some((4, 2)), Some((5, 1)), Some((5, 3))]);
        queue.insert(Moment(5), 8, Event::BeginFault(7));
        let mut next = || queue.pop().map(|(when, event)| (when.0, event.key().1));
        assert_eq!([next(), next(), next()], [Some((5, 7)), Some((5, 0)), Some((6, 4))]);
        assert_eq!(next(), None);
    }
}
