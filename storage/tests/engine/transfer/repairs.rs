//! Tests that a damaged value file is still repaired if an arriving snapshot reuses that file.

use super::*;

impl Pair {
    /// Lets the sender answer the receiver's requests for records, until the repairs must wait.
    fn exchange_repairs(&mut self) {
        while self.rigs.iter().any(|rig| rig.engine.must_mend()) {
            for (own, id) in [(0, SENDER), (1, RECEIVER)] {
                let rig = &mut self.rigs[own];
                let Some(out) = rig.engine.continue_repairs(&mut rig.ops) else { continue };
                rig.perform_all();
                for (_, message) in out.messages {
                    self.rigs[1 - own].engine.repair_message(id, message);
                }
            }
        }
    }

    /// Writes a checkpoint at the receiver, which rewrites a damaged file once its records are fetched.
    fn save_receiver(&mut self, rng: &mut Rng) {
        self.rigs[1].absorb(rng);
        self.rigs[1].save(Reclaim::SmallFiles);
        self.exchange_repairs();
    }
}

#[test]
fn a_damaged_value_file_that_a_snapshot_brings_back_is_repaired_again() {
    for is_rewritten_first in [false, true] {
        let rng = &mut Rng::new(1);
        let mut pair = Pair::new(rng);
        pair.transfer(rng);
        let shared = pair.rigs[1].disk.find(".values");
        (0..60).for_each(|_| pair.rigs[0].absorb(rng));
        pair.rigs[0].save(Reclaim::Nothing);
        assert!(pair.rigs[0].engine.needed_files().contains(&shared));
        pair.shipped = None;
        pair.stage(rng);

        let receiver = &mut pair.rigs[1];
        receiver.disk.damage(&shared, |bytes| bytes[40] ^= 1);
        receiver.engine.set_peers(vec![SENDER]);
        receiver.engine.begin_scrub();
        receiver.engine.allow_scrub(u64::MAX);
        pair.exchange_repairs();
        if is_rewritten_first {
            pair.save_receiver(rng);
        }
        assert_eq!(pair.rigs[1].engine.damage().places, usize::from(!is_rewritten_first));

        // `Pair::install` would compare the sizes, but the sender has left out compacted records.
        let (meta, [sender, receiver]) = (pair.meta(), &mut pair.rigs);
        receiver.engine.install(&meta, &mut receiver.ops);
        receiver.perform_all();
        receiver.model = sender.durable.clone();
        pair.exchange_repairs();
        assert_eq!(pair.rigs[1].engine.damage().places, 1);
        pair.save_receiver(rng);
        assert_eq!(pair.rigs[1].engine.damage().places, 0);
        assert!(!pair.rigs[1].engine.needed_files().contains(&shared));
        pair.rigs[1].crash(rng);
        pair.rigs[1].assert_equal();
    }
}
