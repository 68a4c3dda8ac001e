//! A queue that serves groups equally by the cost of their items, and the flows of a group equally
//! among themselves. A group is usually a client's connection.
//!
//! This is self-clocked fair queueing (Golestani, 1994). The first item of each flow gets a virtual
//! time at which it would be finished, and the item with the earliest time leaves first. An item's
//! cost counts once for each waiting flow of its group, so a group gains nothing by using more flows.
//!
//! Laws:
//!  1. The items of a flow leave in the order of their arrival.
//!  2. A flow without waiting items has neither credit nor debt.
//!  3. An item that is removed out of turn costs its flow nothing. So a flow gets its share even if
//!     most of its items expire.
//!
//! Worked example: flow A has 100 items of cost 10. An item of cost 25 arrives in a flow of another
//! group. It leaves after two more items of A.

use std::collections::{BTreeMap, BTreeSet};

/// Identifies an item while it waits. Later items have higher tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// Items of type `T`, each in a flow `F` of a group `G`.
#[derive(Debug)]
pub struct FairQueue<G, F, T> {
    items: BTreeMap<Ticket, Item<G, F, T>>,
    /// The first item of each flow, ordered by its virtual finish time.
    order: BTreeSet<(u128, Ticket)>,
    groups: BTreeMap<G, BTreeMap<F, Flow>>,
    /// The virtual time of the item that has left last.
    clock: u128,
    last_ticket: u64,
}

#[derive(Debug)]
struct Item<G, F, T> {
    group: G,
    flow: F,
    cost: u64,
    value: T,
}

#[derive(Debug)]
struct Flow {
    tickets: BTreeSet<Ticket>,
    /// The virtual start and finish times of the flow's first item.
    begun: u128,
    finished: u128,
}

impl<G, F, T> Default for FairQueue<G, F, T> {
    fn default() -> FairQueue<G, F, T> {
        FairQueue {
            items: BTreeMap::new(),
            order: BTreeSet::new(),
            groups: BTreeMap::new(),
            clock: 0,
            last_ticket: 0,
        }
    }
}

impl<G: Ord + Clone, F: Ord + Clone, T> FairQueue<G, F, T> {
    /// Adds an item at the end of its flow.
    pub fn push(&mut self, (group, flow): (G, F), cost: u64, value: T) -> Ticket {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        let flows = self.groups.entry(group.clone()).or_default();
        let finished = self.clock + u128::from(cost) * (flows.len() as u128 + 1);
        let state = flows.entry(flow.clone()).or_insert_with(|| {
            self.order.insert((finished, ticket));
            Flow { tickets: BTreeSet::new(), begun: self.clock, finished }
        });
        state.tickets.insert(ticket);
        self.items.insert(ticket, Item { group, flow, cost, value });
        ticket
    }

    /// Takes the item whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        let &(finished, ticket) = self.order.first()?;
        self.clock = self.clock.max(finished);
        self.take(ticket, Some(self.clock))
    }

    /// Takes an item out of turn. `None` if it has left already.
    pub fn remove(&mut self, ticket: Ticket) -> Option<T> {
        self.take(ticket, None)
    }

    /// Removes an item. If it was served, the next item of its flow begins at the virtual time
    /// `served_at`.
    fn take(&mut self, ticket: Ticket, served_at: Option<u128>) -> Option<T> {
        let Item { group, flow, value, .. } = self.items.remove(&ticket)?;
        let flows = self.groups.get_mut(&group).expect("a group exists while it has items");
        let sharers = flows.len() as u128;
        let state = flows.get_mut(&flow).expect("a flow exists while it has items");
        state.tickets.remove(&ticket);
        let was_first = self.order.remove(&(state.finished, ticket));
        match state.tickets.first() {
            Some(next) if was_first => {
                state.begun = served_at.unwrap_or(state.begun);
                state.finished = state.begun + u128::from(self.items[next].cost) * sharers;
                self.order.insert((state.finished, *next));
            }
            Some(_) => {}
            None if sharers == 1 => drop(self.groups.remove(&group)),
            None => drop(flows.remove(&flow)),
        }
        Some(value)
    }

    pub fn oldest(&self) -> Option<(Ticket, &T)> {
        self.items.first_key_value().map(|(ticket, item)| (*ticket, &item.value))
    }

    pub fn has_flow(&self, group: &G, flow: &F) -> bool {
        self.groups.get(group).is_some_and(|flows| flows.contains_key(flow))
    }

    /// The flows that wait, each with the number of its items.
    pub fn flows(&self) -> impl Iterator<Item = (&G, &F, usize)> {
        self.groups.iter().flat_map(|(group, flows)| {
            flows.iter().map(move |(flow, state)| (group, flow, state.tickets.len()))
        })
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::rng::Rng;

    type Queue = FairQueue<u64, u64, (u64, u64)>;

    fn push(queue: &mut Queue, flow: (u64, u64), cost: u64) -> Ticket {
        queue.push(flow, cost, flow)
    }

    #[test]
    fn a_new_flow_waits_only_for_its_own_cost() {
        let mut queue = Queue::default();
        for _ in 0..100 {
            push(&mut queue, (1, 0), 10);
        }
        push(&mut queue, (2, 0), 25);
        assert_eq!([(); 3].map(|()| queue.pop()), [Some((1, 0)), Some((1, 0)), Some((2, 0))]);
    }

    #[test]
    fn a_group_gains_nothing_by_many_flows_or_by_large_items() {
        let mut queue = Queue::default();
        for item in 0..10_000 {
            push(&mut queue, (0, item % 50), 10);
            push(&mut queue, (1, 0), 10);
            push(&mut queue, (2, 0), 1_000);
        }
        let mut served = [0; 3];
        for _ in 0..8_000 {
            let (group, _) = queue.pop().expect("all groups have more");
            served[group as usize] += [10, 10, 1_000][group as usize];
        }
        assert!(served.iter().all(|cost| (39_000..=41_000).contains(cost)), "{served:?}");
    }

    #[test]
    fn a_flow_whose_items_mostly_expire_still_gets_its_share() {
        let (mut queue, mut tickets, mut served) = (Queue::default(), Vec::new(), 0);
        for _ in 0..1_000 {
            push(&mut queue, (1, 0), 10);
            tickets.extend([(); 3].map(|()| push(&mut queue, (2, 0), 10)));
            for expired in tickets.drain(..tickets.len().saturating_sub(60)) {
                queue.remove(expired);
            }
            served += u32::from(queue.pop() == Some((2, 0)));
        }
        assert!((490..=510).contains(&served), "{served}");
    }

    #[test]
    fn each_item_leaves_once_and_in_the_order_of_its_flow() {
        for seed in 0..50 {
            let (mut rng, mut queue) = (Rng::new(seed), FairQueue::default());
            let mut waiting: Vec<(Ticket, (u64, u64), u64)> = Vec::new();
            for item in 0..400 {
                match rng.below(5) {
                    0..=2 => {
                        let flow = (rng.below(3), rng.below(3));
                        waiting.push((queue.push(flow, rng.below(100), (flow, item)), flow, item));
                    }
                    3 => {
                        let Some((flow, item)) = queue.pop() else { continue };
                        let first = waiting.iter().position(|(_, of, _)| *of == flow);
                        assert_eq!(waiting.remove(first.expect("it was waiting")).2, item);
                    }
                    _ if waiting.is_empty() => assert!(queue.is_empty()),
                    _ => {
                        let (ticket, flow, item) =
                            waiting.remove(rng.below(waiting.len() as u64) as usize);
                        assert_eq!(queue.remove(ticket), Some((flow, item)));
                        assert_eq!(queue.remove(ticket), None);
                    }
                }
                assert_eq!(queue.oldest().map(|(ticket, _)| ticket), waiting.first().map(|w| w.0));
                assert_eq!(queue.flows().map(|(.., items)| items).sum::<usize>(), waiting.len());
            }
            while queue.pop().is_some() {}
            assert_eq!((queue.order.len(), queue.groups.len()), (0, 0));
        }
    }
}
