//! Tests that a transfer continues after a restart of either side, and that its files do not stay
//! for ever.

use holdfast_core::id::RevSub;
use holdfast_core::store::{Batch, Mark};
use holdfast_storage::disk::{BLOCK, Disk, FileName};
use holdfast_storage::engine::Engine;

use super::*;
use crate::rig::{identity, options};

impl Pair {
    /// Kills the receiver or cuts its power, and opens its engine again.
    pub(super) fn restart_receiver(&mut self, loses_power: bool, rng: &mut Rng) {
        let receiver = &mut self.rigs[1];
        receiver.interrupt(loses_power, rng);
        let (disk, options) = (receiver.disk.clone(), options(rng.next()));
        receiver.engine = Engine::rescue(disk, identity(2), options, &|_| false).expect("it opens");
        self.link.clear();
        (self.staged, self.shipped) = (None, None);
    }

    /// Lets the receiver wait for an hour.
    pub(super) fn abandon(&mut self) {
        (0..7_200).for_each(|_| assert_eq!(self.rigs[1].tick(&mut Vec::new()), []));
        self.rigs[1].perform_all();
    }

    /// Completes one operation, or else delivers one message. Nothing is lost or repeated.
    fn step_in_order(&mut self) {
        if let Some(busy) = self.rigs.iter().position(|rig| !rig.ops.is_empty()) {
            return self.complete(busy);
        }
        let (to, message) = self.link.remove(0);
        self.deliver(to, message);
    }

    /// Offers the checkpoint, and stops when `is_over`. Returns the bytes that were sent.
    pub(super) fn send_until(&mut self, mut is_over: impl FnMut(&Pair) -> bool) -> usize {
        self.bytes = 0;
        self.ship(5);
        while self.shipped.is_none() && !is_over(self) {
            self.step_in_order();
        }
        self.bytes
    }

    fn send_steps(&mut self, steps: u64) -> usize {
        let mut left = 0..steps;
        self.send_until(|_| left.next().is_none())
    }

    /// Sends and installs the checkpoint. Returns the bytes that were sent.
    pub(super) fn finish(&mut self) -> usize {
        let bytes = self.send_until(|_| false);
        assert_eq!((self.shipped, self.refused), (Some(true), 0));
        self.install();
        bytes
    }

    /// The sender's files with their lengths, without the superblock.
    fn offered(&self) -> Vec<(FileName, usize)> {
        let files = self.rigs[0].disk.list("data").expect("it is listed").into_iter();
        let sealed = files.filter(|(file, _)| file.name() != "superblock");
        sealed.map(|(file, len)| (file, len as usize)).collect()
    }

    fn total(&self) -> usize {
        self.offered().iter().map(|(_, len)| len).sum()
    }

    /// The most bytes that are resent at the ends of the files: for each file one disk block, and
    /// one more if the footer begins in it.
    fn ends(&self) -> usize {
        self.offered().len() * 2 * BLOCK
    }
}

/// A sender with this many keys, and with a change file.
fn large(keys: u32, rng: &mut Rng) -> Pair {
    let mut pair = Pair::new(rng);
    pair.rigs[0] = Rig::empty(1, rng.next());
    add_keys(&mut pair.rigs[0], keys, rng);
    pair.rigs[0].reopen(KEEPS_PAGE_FILE);
    add_keys(&mut pair.rigs[0], 5, rng);
    pair
}

/// Makes a checkpoint with new random keys, which cannot be compressed. Their values are small.
fn add_keys(rig: &mut Rig, keys: u32, rng: &mut Rng) {
    let (before, model) = (rig.model.mark, &mut rig.model);
    let applied = Position::new(before.applied.index.0 + 10, 7);
    model.mark = Mark { applied, revision: before.revision.next(), ..before };
    let mut batch = Batch::new(model.mark);
    for sub in 0..keys {
        let key = (0..200).map(|_| rng.next() as u8).collect();
        batch.push(model.write(key, RevSub { main: model.mark.revision, sub }, &mut Rng::new(1)));
    }
    rig.engine.absorb(&mut batch);
    rig.save(Reclaim::Nothing);
}

/// The same sender, and a new receiver.
fn again(Pair { rigs: [sender, _], .. }: Pair, rng: &mut Rng) -> Pair {
    let mut pair = Pair::new(&mut Rng::new(0));
    pair.rigs = [sender, Rig::empty(2, rng.next())];
    pair
}

/// The most bytes that a restart may lose: the largest block of values in these tests, plus one
/// chunk in flight.
const LOST_MAX: usize = 24 << 10;

#[test]
fn a_receiver_that_is_killed_at_any_step_gets_only_the_rest() {
    let rng = &mut Rng::new(60);
    let mut pair = large(600, rng);
    let (total, mut steps) = (pair.total(), 0);
    assert!(total > 2 * (LOST_MAX + pair.ends()), "{total} bytes prove too little");
    loop {
        let mut left = steps;
        let first = pair.send_until(|pair| {
            left -= 1;
            left < 0 || pair.bytes == total
        });
        if first == total {
            return;
        }
        pair.restart_receiver(false, rng);
        let again_bytes = first + pair.finish() - total;
        assert!(again_bytes <= LOST_MAX + pair.ends(), "{again_bytes} bytes at step {steps}");
        (pair, steps) = (again(pair, rng), steps + 1);
    }
}

#[test]
fn a_transfer_completes_despite_power_cuts_and_new_checkpoints_in_any_order() {
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let mut pair = Pair::new(rng);
        for _ in 0..6 {
            pair.send_steps(rng.below(60));
            pair.restart_receiver(rng.chance(50), rng);
            if rng.chance(50) {
                pair.rigs[0].kill(rng);
                pair.rigs[0].advance(1, rng);
            }
        }
        pair.rigs[0].perform_all();
        pair.finish();
        pair.rigs[1].crash(rng);
    }
}

#[test]
fn a_newer_checkpoint_of_a_restarted_sender_continues_with_the_same_files() {
    let rng = &mut Rng::new(61);
    // The receiver is killed at each of the first steps of the new offer.
    for steps in 0..12 {
        let mut pair = large(600, rng);
        let total = pair.total();
        let first = pair.send_until(|pair| pair.bytes > total / 2);
        pair.restart_receiver(false, rng);
        pair.rigs[0].kill(rng);
        add_keys(&mut pair.rigs[0], 1, rng);
        let second = pair.send_steps(steps);
        pair.restart_receiver(false, rng);
        pair.rigs[0].perform_all();
        let sent = first + second + pair.finish();
        assert!(sent <= pair.total() + LOST_MAX + pair.ends(), "{sent} bytes at step {steps}");
    }
}

#[test]
fn a_large_snapshot_that_was_complete_is_checked_and_not_sent_again() {
    let rng = &mut Rng::new(62);
    let mut pair = large(12_000, rng);
    assert!(pair.total() > 4 << 20, "{} bytes", pair.total());
    pair.send_until(|_| false);
    pair.restart_receiver(true, rng);
    // A sender whose offer gets no answer gives up after 22 ticks.
    pair.bytes = 0;
    pair.ship(5);
    let mut periods = 0;
    while pair.shipped.is_none() {
        if !pair.rigs[1].ops.is_empty() && pair.link.is_empty() {
            periods += 1;
            pair.tick(0);
            while !pair.link.is_empty() {
                let (to, message) = pair.link.remove(0);
                pair.deliver(to, message);
            }
        }
        pair.step_in_order();
    }
    assert!(pair.shipped == Some(true) && periods > 50, "{periods} periods");
    assert!(pair.bytes < pair.total() / 20, "{} bytes", pair.bytes);
    pair.install();
}

#[test]
fn received_data_that_was_damaged_before_a_restart_is_sent_again() {
    let rng = &mut Rng::new(63);
    let mut pair = large(600, rng);
    for (file, len) in pair.offered() {
        let total = pair.total();
        pair.send_until(|pair| pair.bytes + 2 * BLOCK >= total);
        pair.rigs[1].perform_all();
        pair.rigs[1].disk.damage(&file, |bytes| {
            bytes.iter_mut().take(len / 2).step_by(1_000).for_each(|byte| *byte ^= 1);
        });
        pair.restart_receiver(true, rng);
        pair.finish();
        pair = again(pair, rng);
    }
}

#[test]
fn a_member_without_its_key_index_resumes_a_transfer_after_a_restart() {
    let rng = &mut Rng::new(64);
    let mut pair = large(600, rng);
    pair.rigs[1].advance(1, rng);
    let pages = pair.rigs[1].disk.find(".pages");
    pair.rigs[1].disk.remove(&pages);
    pair.restart_receiver(false, rng);
    assert!(pair.rigs[1].engine.lacks_state());
    let total = pair.total();
    let first = pair.send_until(|pair| pair.bytes > total / 2);
    pair.restart_receiver(false, rng);
    let sent = first + pair.finish();
    assert!(sent <= total + LOST_MAX + pair.ends(), "{sent} of {total} bytes");
}

#[test]
fn the_files_of_a_transfer_that_is_never_resumed_are_removed() {
    for is_overtaken in [false, true] {
        let rng = &mut Rng::new(65);
        let mut pair = Pair::new(rng);
        pair.send_until(|pair| pair.chunks > 4);
        pair.restart_receiver(true, rng);
        let (at, receiver) = (pair.meta().at, &mut pair.rigs[1]);
        receiver.tick(&mut Vec::new());
        receiver.perform_all();
        assert!(receiver.disk.names().len() > 4, "{:?}", receiver.disk.names());
        if is_overtaken {
            while receiver.model.mark.applied.index < at.index {
                receiver.absorb(rng);
            }
            receiver.tick(&mut Vec::new());
            receiver.perform_all();
        } else {
            pair.abandon();
        }
        assert_eq!(pair.rigs[1].disk.names().len(), 3, "{:?}", pair.rigs[1].disk.names());
    }
}
