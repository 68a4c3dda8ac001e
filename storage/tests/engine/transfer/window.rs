//! Tests of transfers with several chunks in flight.

use std::collections::VecDeque;

use holdfast_core::message::Transfer;
use holdfast_core::support::rng::Rng;

use super::{Pair, RECEIVER};

/// With so many round trips per period, a transfer ends before its first tick.
const NO_TICK: u32 = 100_000;

/// A pair whose sender has begun to send a file of many chunks.
fn sending(rng: &mut Rng) -> Pair {
    let mut pair = Pair::new(rng);
    pair.rigs[0].advance(600, rng);
    pair.ship(5);
    pair
}

fn complete_all(pair: &mut Pair) {
    while let Some(which) = pair.rigs.iter().position(|rig| !rig.ops.is_empty()) {
        pair.complete(which);
    }
}

/// Completes the transfer over a link with a fixed round-trip time and unlimited bandwidth. Returns
/// the most chunks that were in flight.
fn widest_window(pair: &mut Pair, round_trips_per_period: u32, rng: &mut Rng) -> u64 {
    let mut widest = 0;
    for step in 1..100_000 {
        let (mut arrived, before) = (std::mem::take(&mut pair.link), pair.chunks);
        while !arrived.is_empty() {
            let (to, message) = arrived.swap_remove(rng.below(arrived.len() as u64) as usize);
            let copies =
                usize::from(!rng.chance(pair.faults.0)) + usize::from(rng.chance(pair.faults.1));
            (0..copies).for_each(|_| pair.deliver(to, message.clone()));
        }
        widest = widest.max(pair.chunks - before);
        complete_all(pair);
        if step % (2 * round_trips_per_period) == 0 {
            pair.tick(0);
        }
        if pair.shipped.is_some() {
            break;
        }
    }
    assert_eq!(pair.shipped, Some(true));
    pair.install();
    widest
}

#[test]
fn only_a_fast_link_gets_a_wide_window() {
    for (round_trips, expected) in [(25, 16), (2, 2), (NO_TICK, 16)] {
        let rng = &mut Rng::new(1);
        let mut pair = sending(rng);
        assert_eq!(widest_window(&mut pair, round_trips, rng), expected, "{} chunks", pair.chunks);
        assert_eq!(pair.chunks, pair.places.len() as u64, "no chunk is sent twice");
    }
}

#[test]
fn a_window_survives_lost_and_repeated_messages() {
    let widths = (0..8).map(|seed| {
        let rng = &mut Rng::new(seed);
        let mut pair = sending(rng);
        pair.faults = (1 + seed / 2, 10);
        widest_window(&mut pair, 15, rng)
    });
    assert!(widths.max() > Some(4));
}

#[test]
fn a_slow_link_carries_each_chunk_once_unless_it_loses_one() {
    // The ticks for which a chunk occupies the link, the delay of each message, and the lost chunk.
    for (busy, delay, lost) in [(3, 0, None), (9, 1, None), (0, 4, None), (3, 1, Some(5))] {
        let rng = &mut Rng::new(1);
        let mut pair = Pair::new(rng);
        pair.ship(5);
        let (mut queues, mut free, mut sent) = ([VecDeque::new(), VecDeque::new()], [0, 0], 0);
        for period in 0..10_000 {
            for (to, message) in std::mem::take(&mut pair.link) {
                let (way, is_chunk) =
                    (usize::from(to == RECEIVER), matches!(message, Transfer::Chunk { .. }));
                free[way] = free[way].max(period) + if is_chunk { busy } else { 0 };
                sent += u64::from(is_chunk);
                if !is_chunk || Some(sent) != lost {
                    queues[way].push_back((free[way] + delay, to, message));
                }
            }
            for queue in &mut queues {
                while let Some((_, to, message)) = queue.pop_front_if(|(at, ..)| *at <= period) {
                    pair.deliver(to, message);
                    complete_all(&mut pair);
                }
            }
            pair.tick(0);
            if pair.shipped.is_some() {
                break;
            }
        }
        assert_eq!(pair.shipped, Some(true), "{busy} {delay}");
        // The chunk after a lost one may be sent again, too.
        let repeated = pair.chunks - pair.places.len() as u64;
        assert!(sent > 8 && repeated <= u64::from(lost.is_some()), "{busy} {delay}: {repeated}");
        pair.install();
    }
}
