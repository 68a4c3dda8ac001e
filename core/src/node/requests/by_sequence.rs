//! Finds the open requests of this member by their sequence numbers, and by their deadlines.
//!
//! Each edge of a member numbers its requests in ascending order, so each edge has a ring buffer.
//! The number of a request also identifies its edge ([`RequestId::edge`]).
//!
//! Laws: (1) the numbers and the deadlines of one edge ascend; (2) there are no more rings than
//! [`EDGES_MAX`].
//!
//! Worked example: edge 1 sends the requests 1·5 and 1·6, then edge 0 sends 0·9. After 0·9 is
//! answered, 1·5 is the next one to reach its deadline.

use crate::id::{EDGES_MAX, RequestId};
use crate::support::ascending::Ascending;
use crate::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct OpenRequest {
    pub deadline: Instant,
    pub is_proposal: bool,
}

#[derive(Default)]
pub(in crate::node) struct BySequence {
    rings: Vec<Ascending<OpenRequest>>,
    len: usize,
}

impl BySequence {
    /// How many requests wait, of all edges together.
    pub(in crate::node) fn len(&self) -> usize {
        self.len
    }

    /// Adds a request. Panics if its edge has already sent this number or a later one (law 1).
    pub(in crate::node) fn push(&mut self, sequence: u64, waiting: OpenRequest) {
        let edge = RequestId::edge_of(sequence);
        assert!(edge < EDGES_MAX, "edge {edge} is none of this member's (law 2)");
        if self.rings.len() <= edge {
            self.rings.resize_with(edge + 1, Ascending::default);
        }
        self.rings[edge].push(sequence, waiting);
        self.len += 1;
    }

    pub(in crate::node) fn contains(&self, sequence: u64) -> bool {
        let ring = self.rings.get(RequestId::edge_of(sequence));
        ring.is_some_and(|ring| ring.contains(sequence))
    }

    pub(in crate::node) fn remove(&mut self, sequence: u64) -> Option<OpenRequest> {
        let waiting = self.rings.get_mut(RequestId::edge_of(sequence))?.remove(sequence)?;
        self.len -= 1;
        Some(waiting)
    }

    /// The request with the earliest deadline, if `now` has reached it. With equal deadlines, the
    /// lower edge comes first.
    pub(in crate::node) fn first_late(&self, now: Instant) -> Option<(u64, OpenRequest)> {
        let firsts = self.rings.iter().filter_map(Ascending::first);
        let first = firsts.min_by_key(|(_, waiting)| waiting.deadline);
        let late = first.filter(|(_, waiting)| waiting.deadline <= now);
        late.map(|(sequence, waiting)| (sequence, *waiting))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;

    proptest! {
        /// Compares with a model that keeps all requests in one map.
        #[test]
        fn edges_do_not_disturb_each_other(
            steps in vec((0..4u64, 0..4u64, 0..40usize), 0..300),
        ) {
            let (mut requests, mut model) = (BySequence::default(), BTreeMap::new());
            let (mut asked, mut now) = ([0; 4], 0);
            for (kind, edge, pick) in steps {
                let count = &mut asked[edge as usize];
                match kind {
                    0 | 1 => {
                        *count += 1;
                        let sequence = RequestId::first_of(edge as usize) + *count;
                        let deadline = Instant(now + 20);
                        requests.push(sequence, OpenRequest { deadline, is_proposal: kind == 0 });
                        model.insert(sequence, deadline);
                    }
                    2 => {
                        let known: Vec<u64> = model.keys().copied().collect();
                        let sequence = *known.get(pick).unwrap_or(&(edge << 60));
                        prop_assert_eq!(requests.contains(sequence), model.contains_key(&sequence));
                        let removed = requests.remove(sequence).map(|waiting| waiting.deadline);
                        prop_assert_eq!(removed, model.remove(&sequence));
                    }
                    _ => now += pick as u64,
                }
                while let Some((sequence, waiting)) = requests.first_late(Instant(now)) {
                    let earliest = model.values().min().copied();
                    prop_assert_eq!(Some(waiting.deadline), earliest);
                    requests.remove(sequence);
                    prop_assert_eq!(model.remove(&sequence), earliest);
                }
                let late = model.values().filter(|deadline| **deadline <= Instant(now)).count();
                prop_assert_eq!((requests.len(), late), (model.len(), 0));
            }
        }
    }
}
