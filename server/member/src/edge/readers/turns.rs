//! The order in which one thread does the pieces of long reads.
//!
//! Laws:
//!  1. A round begins with the first pieces of all new reads, so a short read waits for no long one.
//!  2. Loads for watchers have a queue of their own. Otherwise each load would wait for all lists, and a
//!     watcher that has fallen behind would never catch up beside them.
//!  3. In each round, each queue gets one piece for every new read, up to four. So new reads starve
//!     neither queue.
//!
//! Worked example: 500 lists are under way, and a load of five pieces arrives. It ends in its third round.

use std::collections::VecDeque;

/// A read counts as new for this many pieces. A read of a few values on the disk requests them in
/// its first piece, and takes them in the second.
const NEW_PIECES: usize = 2;

/// The most pieces that a queue gets in a round. Newly arriving reads wait for these pieces.
const ROUND_PIECES_MAX: usize = 4;

/// The number of consecutive pieces that an old read gets, so that the pages of lists complete one
/// after the other. With one piece each, all reads would hold their memory until the last one ends.
const PIECES_IN_A_ROW: usize = 32;

/// Does a piece of a read. Returns the read if it goes on.
type Step<'a, T> = dyn FnMut(T) -> Option<T> + 'a;

pub(super) struct Turns<T> {
    /// The new reads, each with the number of its queue.
    new: Vec<(usize, T)>,
    /// Two queues of old reads: for calls, and for watchers. Each read has its count of consecutive
    /// pieces.
    queues: [VecDeque<(usize, T)>; 2],
}

impl<T> Default for Turns<T> {
    fn default() -> Turns<T> {
        Turns { new: Vec::new(), queues: Default::default() }
    }
}

impl<T> Turns<T> {
    pub(super) fn push(&mut self, is_for_watchers: bool, read: T) {
        self.new.push((usize::from(is_for_watchers), read));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.queues.iter().all(VecDeque::is_empty)
    }

    pub(super) fn round(&mut self, step: &mut Step<'_, T>) {
        let pieces = self.new.len().clamp(1, ROUND_PIECES_MAX);
        for _ in 0..NEW_PIECES {
            let new = std::mem::take(&mut self.new).into_iter();
            self.new = new.filter_map(|(queue, read)| Some((queue, step(read)?))).collect();
        }
        self.new.drain(..).for_each(|(queue, read)| self.queues[queue].push_back((0, read)));
        for queue in &mut self.queues {
            (0..pieces).for_each(|_| step_first(queue, step));
        }
    }
}

fn step_first<T>(queue: &mut VecDeque<(usize, T)>, step: &mut Step<'_, T>) {
    match queue.pop_front().and_then(|(pieces, read)| Some((pieces + 1, step(read)?))) {
        Some((PIECES_IN_A_ROW, read)) => queue.push_back((0, read)),
        Some(going) => queue.push_front(going),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_read_and_a_load_for_watchers_overtake_long_lists() {
        let (mut turns, mut ended) = (Turns::default(), Vec::new());
        turns.push(false, ("huge list", 100_000));
        (0..500).for_each(|_| turns.push(false, ("page", 12)));
        turns.push(true, ("load", 9));
        turns.push(false, ("get", 2));
        while !turns.is_empty() {
            turns.round(&mut |(name, pieces)| {
                ended.extend((pieces == 1).then_some(name));
                (pieces > 1).then_some((name, pieces - 1))
            });
        }
        assert_eq!(ended.len(), 503);
        ended.dedup();
        assert_eq!(ended, ["get", "load", "page", "huge list"]);
    }
}
