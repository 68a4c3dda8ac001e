//! Finds the objects of a timeline that a secret key opens, without trying each of them.
//!
//! Every snapshot is tried. A month of log has tens of thousands of objects, so it is cut at each
//! snapshot and each key record. The keys change at most once within such a part, and a binary
//! search finds that place. If they change more often, a restore fails at the first object that the
//! key does not open.
//!
//! Worked example: the key opens the first and the last of 700 log objects between two snapshots.
//! The other 698 are not tried.

use super::{Inventory, Object};

/// Each log object of a part with at most this many is tried.
const TRIED_MAX: usize = 8;

impl Inventory {
    /// The timeline without the snapshots and log objects that `opens` rejects.
    pub fn readable(&self, opens: &dyn Fn(&Object) -> bool) -> Inventory {
        let index = |object: &Object| object.name.end().at.index;
        let mut cuts: Vec<_> = self.bases.iter().chain(&self.key_records).map(index).collect();
        cuts.sort();
        let part = |log: &Object| cuts.partition_point(|cut| *cut <= index(log));
        let mut logs = Vec::new();
        for part in self.logs.chunk_by(|one, next| part(one) == part(next)) {
            search(part, opens, &mut logs);
        }
        let bases = self.bases.iter().copied().filter(opens).collect();
        let (completions, key_records) = (self.completions.clone(), self.key_records.clone());
        Inventory { bases, logs, completions, key_records }
    }
}

fn search(logs: &[Object], opens: &dyn Fn(&Object) -> bool, readable: &mut Vec<Object>) {
    if logs.len() <= TRIED_MAX {
        return readable.extend(logs.iter().copied().filter(opens));
    }
    match (opens(&logs[0]), opens(&logs[logs.len() - 1])) {
        (true, true) => readable.extend(logs),
        (false, false) => {}
        _ => logs.chunks(logs.len().div_ceil(2)).for_each(|half| search(half, opens, readable)),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use holdfast_core::id::{Index, Position};

    use super::*;
    use crate::name::{Content, Moment, Name, Timeline};
    use crate::time::Time;

    #[test]
    fn few_tries_find_the_same_objects_as_trying_all() {
        let end = |index| Moment { at: Position::new(index, 1), ..Moment::default() };
        for (from, to) in [(1, 1), (1, 700), (300, 301), (120, 480), (650, 2_000)] {
            let logs = (1..1_000).map(|last| Content::Log { first: Index(last), end: end(last) });
            // A writer records its keys at its newest entry, and then writes the waiting ones.
            let records = [from + 20, to + 20].map(|index| index.min(to));
            let records = records.map(|index| Content::Keys { from: end(index), fingerprint: 1 });
            let all = logs.chain([0, 500].map(|index| Content::Base(end(index)))).chain(records);
            let all = Inventory::new(all.map(|content| {
                let name = Name { timeline: Timeline::FIRST, content };
                Object { name, bytes: 1, written: Time(0) }
            }));
            let opens = |object: &Object| (from..=to).contains(&object.name.end().at.index.0);
            let tries = Cell::new(0);
            let found = all.readable(&|object| {
                tries.set(tries.get() + 1);
                opens(object)
            });
            assert!(found.objects().eq(all.objects().filter(|one| opens(one))), "{from} to {to}");
            assert!(tries.get() < 100, "{} tries", tries.get());
        }
    }
}
