//! A command that is proposed again is applied at most once (`node/proposer/in_flight.rs`).
//!
//! Clients put keys through any member. A forwarded proposal arrives at any later time, or never.
//! Each key is put by one request, so a key with version 2 shows a command that was applied twice.
//!
//! Leaves out a network that delivers one proposal twice, because connections between members never
//! do that.

use stateright::Property;

use super::cluster::{Budget, Cluster, Rules};
use super::ledger::{Breach, Sight};
use super::step::{FOUNDING, Step};
use super::{Bounds, Scenario, chosen};

const AT_MOST_ONCE: &str = "a command is applied at most once";

const SMALL: Bounds = Bounds {
    openings: &[&[Step::Put(1)], &[Step::Put(2)]],
    budget: Budget { campaigns: 1, checkpoints: 1, ..Budget::NONE },
};
const LARGE: [Bounds; 3] = [
    Bounds { budget: Budget { campaigns: 2, checkpoints: 0, ..SMALL.budget }, ..SMALL },
    Bounds { budget: Budget { cuts: 1, ..SMALL.budget }, ..SMALL },
    Bounds { budget: Budget { puts: 1, checkpoints: 0, ..SMALL.budget }, ..SMALL },
];

fn scenario(bounds: Bounds) -> Scenario {
    let mut properties = vec![
        Property::always(AT_MOST_ONCE, |_, cluster: &Cluster| cluster.avoids(Breach::AppliedTwice)),
        Property::always("committed entries stay", |_, cluster: &Cluster| {
            cluster.avoids(Breach::IncompleteLeader) && cluster.avoids(Breach::CommitsDiffer)
        }),
        Property::sometimes("a command is proposed again and answered", |_, cluster: &Cluster| {
            cluster.running().any(|(_, process)| process.memory.has_answered_repeat)
        }),
        Property::sometimes("a proposal reaches a later term", |_, cluster: &Cluster| {
            cluster.shows(Sight::LateProposal)
        }),
    ];
    if bounds.budget.checkpoints > 0 {
        properties.push(Property::sometimes(
            "a snapshot has a waiting command",
            |_, cluster: &Cluster| {
                let mut memories = cluster.running().map(|(_, process)| &process.memory);
                memories.any(|memory| !memory.waiting.is_empty() && memory.version_max == 1)
            },
        ));
    }
    Scenario { rules: Rules::Proposals, foundings: vec![FOUNDING.to_vec()], bounds, properties }
}

#[test]
fn a_command_is_applied_at_most_once() {
    chosen(&[SMALL], &LARGE).into_iter().for_each(|bounds| scenario(bounds).check());
}

#[cfg(feature = "mutants")]
#[test]
fn the_model_catches_its_mutants() {
    [170, 171].into_iter().for_each(|bug| scenario(SMALL).catch(bug, AT_MOST_ONCE));
}
