//! A member that knows that it has lost entries never helps to elect a leader that lacks a committed
//! entry (`raft/older_copy.rs`, `node/repair/log.rs`).
//!
//! A member with a damaged log learns of the loss from its disk. A member whose disk is an older
//! copy learns of it from the leader. The model itself decides whether the leader could have
//! noticed the copy, so a leader that fails to tell the member breaks the property, too.
//!
//! The guarantee has one exception: an older copy first contacts a peer that has no acknowledgement
//! from it in its last term, and the other members have committed no entry since. The model shows
//! that a committed entry can be lost then.

use stateright::Property;

use super::cluster::{Budget, Cluster, Rules};
use super::ledger::{Breach, Exception, Sight};
use super::step::{FOUNDING, Step};
use super::{Bounds, Scenario, Search, chosen};

const COMPLETE: &str = "a new leader has every committed entry";

const DAMAGE: Bounds = Bounds {
    openings: &[&[Step::Put(1), Step::replicate(1, 2)]],
    budget: Budget { campaigns: 1, damages: 1, repairs: 1, ..Budget::NONE },
};
const COPY: Bounds = Bounds {
    openings: &[&[Step::Copy(2), Step::Put(1)]],
    budget: Budget { campaigns: 1, cuts: 1, ..Budget::NONE },
};
const LARGE: [Bounds; 5] = [
    Bounds { budget: Budget { restarts: 1, ..COPY.budget }, ..COPY },
    Bounds { budget: Budget { campaigns: 2, ..DAMAGE.budget }, ..DAMAGE },
    Bounds { openings: &[&[]], budget: Budget { puts: 1, copies: 1, ..COPY.budget } },
    Bounds { budget: Budget { campaigns: 2, ..COPY.budget }, ..COPY },
    Bounds { budget: Budget { damages: 2, repairs: 2, ..DAMAGE.budget }, ..DAMAGE },
];

fn scenario(bounds: Bounds) -> Scenario {
    let Bounds { openings, budget } = bounds;
    let mut properties = vec![
        Property::always(COMPLETE, |_, cluster: &Cluster| cluster.avoids(Breach::IncompleteLeader)),
        Property::always("members commit the same entries", |_, cluster: &Cluster| {
            cluster.avoids(Breach::CommitsDiffer)
        }),
        Property::always("a member votes once in a term", |_, cluster: &Cluster| {
            cluster.avoids(Breach::VotedTwice)
        }),
        Property::sometimes("a vote is withheld because of a loss", |_, cluster: &Cluster| {
            cluster.shows(Sight::VoteWithheld)
        }),
        Property::sometimes("a member with a loss elects a leader", |_, cluster: &Cluster| {
            cluster.shows(Sight::VoteDespiteLoss)
        }),
    ];
    if budget.damages > 0 {
        properties.push(Property::sometimes("a follower repairs a log", |_, cluster: &Cluster| {
            cluster.shows(Sight::RepairedByPeer)
        }));
    }
    if budget.copies > 0 || openings.concat().iter().any(|step| matches!(step, Step::Copy(_))) {
        properties.extend(of_older_copies(budget));
    }
    Scenario { rules: Rules::LostEntries, foundings: vec![FOUNDING.to_vec()], bounds, properties }
}

fn of_older_copies(budget: Budget) -> Vec<Property<Search>> {
    let mut properties = vec![
        Property::sometimes("the leader tells a member of its loss", |_, cluster: &Cluster| {
            cluster.shows(Sight::LossTold)
        }),
        Property::sometimes("limit: a copy votes before it is noticed", |_, cluster: &Cluster| {
            loses_entry(cluster, Exception::CopyUnnoticed)
        }),
    ];
    if budget.campaigns > 1 {
        properties.push(Property::sometimes(
            "limit: a new leader does not notice a copy",
            |_, cluster: &Cluster| loses_entry(cluster, Exception::CopyUnnoticedByLeader),
        ));
    }
    properties
}

fn loses_entry(cluster: &Cluster, exception: Exception) -> bool {
    let ledger = &cluster.ledger;
    ledger.exception == Some(exception) && ledger.breaches.contains(&Breach::IncompleteLeader)
}

#[test]
fn a_member_with_a_known_loss_elects_only_leaders_with_all_committed_entries() {
    chosen(&[DAMAGE, COPY], &LARGE).into_iter().for_each(|bounds| scenario(bounds).check());
}

#[cfg(feature = "mutants")]
#[test]
fn the_model_catches_its_mutants() {
    for (bug, bounds) in [(261, DAMAGE), (122, COPY), (120, COPY)] {
        scenario(bounds).catch(bug, COMPLETE);
    }
}
