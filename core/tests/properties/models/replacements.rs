//! A replaced member never votes twice in a term (`fencing/standing.rs`, `node/members/replacements.rs`).
//!
//! A machine loses its data directory. Then an operator starts it again, before or after replacing
//! its member. Or the process and the leader replace the member by themselves. Votes are counted by
//! machine, so a member and its successor count as one.
//!
//! The guarantee needs a peer that remembers the member's birth (random id of its data directory). If an
//! operator starts an empty disk under a used id, each peer that the process reaches must remember the
//! birth. With automatic replacement one such peer is enough. The model shows a second vote without such a
//! peer. It also shows that an operator can promote a learner whose birth is not recorded yet.

use stateright::Property;

use super::cluster::{Budget, Cluster, Rules};
use super::ledger::{Breach, Exception, Sight};
use super::member::SUCCESSOR_STEP;
use super::step::Step;
use super::{Bounds, Scenario, Search, chosen};

const ONE_VOTE: &str = "a machine votes once in a term";

/// Steps that connect the members without casting any vote.
const MEETING: [Step; 2] =
    [Step::Repair { machine: 1, peer: 3 }, Step::Repair { machine: 2, peer: 3 }];

/// An empty disk returns under its old id. The limit on entries is too low for a replacement.
const REBIRTH: Bounds = Bounds {
    openings: &[&[Step::elect(1, 3)]],
    budget: Budget { wipes: 1, campaigns: 1, entries: 6, ..Budget::NONE },
};
const LARGE_REBIRTH: Bounds =
    Bounds { openings: &[&[]], budget: Budget { campaigns: 2, ..REBIRTH.budget } };
const REBIRTH_WITH_RESTART: Bounds =
    Bounds { budget: Budget { restarts: 1, ..REBIRTH.budget }, ..REBIRTH };
const REPLACEMENT: Bounds = Bounds {
    openings: &[&[Step::Wipe(3)]],
    budget: Budget { campaigns: 1, entries: 12, ..Budget::NONE },
};
const ANY_MACHINE: Bounds =
    Bounds { openings: &[&[]], budget: Budget { wipes: 1, ..REPLACEMENT.budget } };
const LARGE_AUTOMATIC: [Bounds; 3] = [
    ANY_MACHINE,
    Bounds { budget: Budget { campaigns: 0, wipes: 1, ..REPLACEMENT.budget }, ..REPLACEMENT },
    Bounds { budget: Budget { campaigns: 2, ..REPLACEMENT.budget }, ..REPLACEMENT },
];

fn scenario(rules: Rules, bounds: Bounds, mut properties: Vec<Property<Search>>) -> Scenario {
    properties.extend([
        Property::always(ONE_VOTE, |_, cluster: &Cluster| cluster.avoids(Breach::VotedTwice)),
        Property::always("committed entries stay", |_, cluster: &Cluster| {
            cluster.avoids(Breach::IncompleteLeader) && cluster.avoids(Breach::CommitsDiffer)
        }),
    ]);
    let (second, third) = ([Step::replicate(1, 2); 5], [Step::replicate(1, 3); 5]);
    // With automatic replacement, the initial members hold their first election only when all have met.
    let (meeting, forgetting): (&[Step], &[Step]) = match rules {
        Rules::AutomaticReplacement => (&MEETING, &[Step::Restart(2)]),
        _ => (&[], &[]),
    };
    let all_births = [meeting, &[Step::elect(1, 2)], &second[..], &third, &second].concat();
    // n2 does not know the birth (data directory id) of n3.
    let one_is_behind = [meeting, &[Step::elect(1, 2)], &second[..], forgetting, &third].concat();
    Scenario { rules, foundings: vec![all_births, one_is_behind], bounds, properties }
}

fn rebirth(bounds: Bounds) -> Scenario {
    let properties = vec![
        Property::sometimes("an empty disk is refused", |_, cluster: &Cluster| {
            cluster.shows(Sight::RefusedAsReborn)
        }),
        Property::sometimes("limit: a peer does not know the birth", |_, cluster: &Cluster| {
            cluster.ledger.exception == Some(Exception::BirthForgotten)
                && cluster.ledger.breaches.contains(&Breach::VotedTwice)
        }),
    ];
    scenario(Rules::ManualReplacement, bounds, properties)
}

fn replacement(rules: Rules, bounds: Bounds) -> Scenario {
    let mut properties =
        vec![Property::sometimes("a successor gets its vote", |_, cluster: &Cluster| {
            successors_with_vote(cluster).any(|has_birth| has_birth)
        })];
    properties.push(match rules {
        Rules::AutomaticReplacement => {
            Property::always("a successor's birth precedes its vote", |_, cluster: &Cluster| {
                successors_with_vote(cluster).all(|has_birth| has_birth)
            })
        }
        _ => Property::sometimes("limit: a vote precedes the birth", |_, cluster: &Cluster| {
            successors_with_vote(cluster).any(|has_birth| !has_birth)
        }),
    });
    if bounds.budget.campaigns > 0 {
        properties.push(Property::sometimes("a successor leads", |_, cluster: &Cluster| {
            cluster.running().any(|(_, one)| one.leads() && one.disk.id.0 > SUCCESSOR_STEP)
        }));
    }
    scenario(rules, bounds, properties)
}

/// For each successor that a member lists as a voter: whether that member's log has the successor's
/// birth (data directory id).
fn successors_with_vote(cluster: &Cluster) -> impl Iterator<Item = bool> {
    cluster.running().flat_map(|(_, process)| {
        let successors = process.known.voters().filter(|voter| voter.id.0 > SUCCESSOR_STEP);
        successors.map(|voter| process.disk.records_birth(voter.id, process.status.commit))
    })
}

#[test]
fn an_empty_disk_under_a_used_id_gets_no_second_vote() {
    chosen(&[REBIRTH], &[LARGE_REBIRTH, REBIRTH_WITH_RESTART])
        .into_iter()
        .for_each(|bounds| rebirth(bounds).check());
}

#[test]
fn a_member_that_an_operator_replaces_votes_once_in_a_term() {
    let small = Bounds { budget: Budget { campaigns: 0, ..REPLACEMENT.budget }, ..REPLACEMENT };
    for bounds in chosen(&[small], &[ANY_MACHINE]) {
        replacement(Rules::ManualReplacement, bounds).check();
    }
}

#[test]
fn a_member_that_the_leader_replaces_votes_once_in_a_term() {
    for bounds in chosen(&[REPLACEMENT], &LARGE_AUTOMATIC) {
        replacement(Rules::AutomaticReplacement, bounds).check();
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_model_catches_its_mutant() {
    rebirth(REBIRTH).catch(93, ONE_VOTE);
}
