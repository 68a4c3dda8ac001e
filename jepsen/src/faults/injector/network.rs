//! The faults of the network between the members. Clients reach every member all the time, so a
//! member that is cut off can give wrong answers.

use std::time::Duration;

use super::{Injector, members};
use crate::faults::kinds::Fault;
use crate::faults::testbed::Link;

impl Injector<'_> {
    pub(super) fn partition(&mut self, fault: Fault, order: &[usize]) -> Result<String, String> {
        if fault == Fault::PartitionOneWay {
            return self.cut_one_way(order);
        }
        let groups = groups(fault, order);
        self.testbed.change_links(|links| links.cut.extend(between(&groups)))?;
        let mut text = Vec::from_iter(groups.iter().map(|group| members(group))).join(" | ");
        if fault == Fault::PartitionBridge {
            text += &format!("; {} reaches all", members(&order[order.len() - 1..]));
        }
        Ok(text)
    }

    fn cut_one_way(&mut self, order: &[usize]) -> Result<String, String> {
        let (one, others, is_outward) = (order[0], &order[1..], self.dice.once_in(2));
        let cut = others.iter().map(|other| if is_outward { (one, *other) } else { (*other, one) });
        // Sometimes acts like a stateful firewall, which blocks only connections dialled in one
        // direction.
        let is_by_dialler = !self.testbed.plan.has_namespaces && self.dice.once_in(2);
        self.testbed.change_links(|links| match is_by_dialler {
            true => links.cut_dials.extend(cut),
            false => links.cut.extend(cut),
        })?;
        let what = if is_by_dialler { "connections" } else { "packets" };
        Ok(format!("no {what} {} {}", if is_outward { "from" } else { "to" }, members(&[one])))
    }

    pub(super) fn delay(&mut self, victims: &[usize]) -> Result<String, String> {
        let delay = Duration::from_millis(10 << self.dice.below(6));
        let late = self.links_of(victims).into_iter().map(|link| (link, delay));
        self.testbed.change_links(|links| links.delays.extend(late))?;
        Ok(format!("the traffic of {} is {delay:?} late", members(victims)))
    }

    pub(super) fn lose(&mut self, victims: &[usize]) -> Result<String, String> {
        let lossy = self.links_of(victims);
        self.testbed.change_links(|links| links.lossy.extend(lossy))?;
        Ok(format!("the connections of {} stall and break", members(victims)))
    }

    /// The links from and to these members.
    fn links_of(&self, victims: &[usize]) -> Vec<Link> {
        let all = 0..self.testbed.plan.members;
        let pairs = victims.iter().flat_map(|victim| all.clone().map(|other| (*victim, other)));
        pairs.flat_map(|(victim, other)| [(victim, other), (other, victim)]).collect()
    }
}

/// The groups that cannot reach each other. A member that is in no group reaches all.
fn groups(fault: Fault, order: &[usize]) -> Vec<&[usize]> {
    let minority = (order.len() - 1) / 2;
    match fault {
        Fault::PartitionMajority => order.chunks(minority).collect(),
        Fault::PartitionBridge => vec![&order[..minority], &order[minority..order.len() - 1]],
        _ => vec![&order[..minority], &order[minority..]],
    }
}

fn between(groups: &[&[usize]]) -> Vec<Link> {
    let mut links = Vec::new();
    for (at, group) in groups.iter().enumerate() {
        for other in groups[..at].concat() {
            links.extend(group.iter().flat_map(|own| [(*own, other), (other, *own)]));
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_has_its_shape() {
        let reached = |fault| {
            let cut = between(&groups(fault, &[0, 1, 2, 3, 4]));
            [0, 1, 2, 3, 4].map(|from| (0..5).filter(|to| !cut.contains(&(from, *to))).count())
        };
        assert_eq!(reached(Fault::PartitionMajority), [2, 2, 2, 2, 1]);
        assert_eq!(reached(Fault::PartitionMinority), [2, 2, 3, 3, 3]);
        assert_eq!(reached(Fault::PartitionBridge), [3, 3, 3, 3, 5]);
    }
}
