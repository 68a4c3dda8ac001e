//! Decides what a process without data does, if it runs with `--auto-replace`. The
//! server and the simulator both ask this code.
//!
//! The process asks all peers that it knows, again and again. Meanwhile it listens at its peer URLs,
//! and notes which member the peers try to reach there.
//!
//! Leaves out what the leader does with a claim (a request to replace a member): see
//! `node/members/replacements.rs`.
//!
//! Laws:
//!  1. A cluster is founded only if every other initial member answers that it is empty, and nobody
//!     has ever shown this process that a cluster exists.
//!  2. The process takes an id only if no answer shows that the id was used or removed. For the id
//!     of an initial member, all other initial members must answer, because a member that was down
//!     may not know that the id was used.
//!  3. The process asks to replace a member only if the peers dial this process for that member. So
//!     a second process with the same flags asks for nothing while the peer URLs lead to the first.
//!  4. The process never asks to replace a removed member.
//!
//! Worked example: member b has lost its disk. Member a lists b as n2, knows that n2 has run, and
//! dials b's URL for n2. So b asks to replace n2. Later a lists the unused learner n7 at b's URL,
//! and b starts as n7.

use crate::api::response::Member;
use crate::id::{ClusterId, MemberId};

/// A process without data asks to replace a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The member that has lost its data.
    pub member: MemberId,
    /// Whether the process has shown a peer certificate that was verified.
    pub has_certificate: bool,
}

/// What a member that has data knows of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub cluster: ClusterId,
    /// The members in the sender's state. Empty if that state does not list the sender itself.
    pub members: Vec<Member>,
    /// The members that the cluster began with.
    pub genesis: Vec<Member>,
    /// The members whose births (ids of data directories) the sender knows.
    pub born: Vec<MemberId>,
    /// The removed members.
    pub removed: Vec<MemberId>,
}

/// What a process has found out in one round of questions.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The answers of the peers that have data.
    pub listings: Vec<Listing>,
    /// Whether every other initial member has answered that it is empty.
    pub are_all_empty: bool,
    /// Whether every other initial member has answered, with or without data.
    pub have_all_answered: bool,
    /// The member ids that peers expected when they recently dialled this process.
    pub dialled: Vec<(ClusterId, MemberId)>,
}

/// A process without usable data.
#[derive(Clone, Copy, Debug)]
pub struct Newcomer {
    /// Whether it may found a cluster: its disk is empty, and its flags say that the cluster is new.
    pub may_found: bool,
    /// Its files show that it has run before. It may have voted under an id that looks unused.
    pub has_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next<'a> {
    /// The process founds the cluster that its flags describe.
    Found,
    /// The process starts as this member.
    Join(MemberId, &'a Listing),
    /// The process asks to replace this member in its next round of questions.
    Claim(ClusterId, MemberId),
    /// The process asks again. The text is the reason, for the log.
    Wait(&'static str),
}

impl Newcomer {
    /// Decides the next step. `is_own` tells whether a member has the name and the peer URLs of
    /// this process.
    pub fn next<'a>(&mut self, survey: &'a Survey, is_own: impl Fn(&Member) -> bool) -> Next<'a> {
        let Survey { listings, are_all_empty, have_all_answered, dialled } = survey;
        self.may_found &= listings.is_empty() && dialled.is_empty();
        if listings.is_empty() {
            return match self.may_found {
                true if *are_all_empty => Next::Found,
                true => Next::Wait(NOT_ALL_EMPTY),
                false => Next::Wait(NO_CLUSTER),
            };
        }
        let is_removed = |id| listings.iter().any(|listing| listing.removed.contains(&id));
        let mut next = Next::Wait(NOT_LISTED);
        for listing in listings {
            for own in listing.members.iter().filter(|one| !is_removed(one.id) && is_own(one)) {
                let is_unused = !listings.iter().any(|listing| listing.shows_use_of(own.id));
                let is_founder = listing.genesis.iter().any(|founder| founder.id == own.id);
                let may_vote = !self.has_run && (*have_all_answered || !is_founder);
                if is_unused && (own.is_learner || may_vote) && !listing.genesis.is_empty() {
                    return Next::Join(own.id, listing);
                } else if dialled.contains(&(listing.cluster, own.id)) {
                    next = Next::Claim(listing.cluster, own.id);
                } else if next == Next::Wait(NOT_LISTED) {
                    next = Next::Wait(NOT_DIALLED);
                }
            }
        }
        next
    }
}

impl Listing {
    /// Whether a process has ever run as `id`. It would have published its client URLs and the id
    /// of its data directory.
    pub fn shows_use_of(&self, id: MemberId) -> bool {
        self.born.contains(&id)
            || self.members.iter().any(|member| member.id == id && !member.client_urls.is_empty())
    }
}

const NOT_ALL_EMPTY: &str = "a new cluster is created only when every member of --initial-cluster \
                             answers that it is empty: start all of them";
const NO_CLUSTER: &str = "no member of the cluster answers";
const NOT_LISTED: &str = "the cluster has no member with this name and these peer URLs: if this \
                          member was removed, add it again with `ctl member add`";
const NOT_DIALLED: &str = "the peers do not reach this process at its peer URLs: check that no \
                           other process runs as this member";

#[cfg(test)]
mod tests {
    use super::*;

    fn fresh() -> Newcomer {
        Newcomer { may_found: true, has_run: false }
    }

    /// A cluster that lists this process as `id`, without client URLs.
    fn listing(id: u64, is_learner: bool) -> Listing {
        let members = vec![Member { id: MemberId(id), is_learner, ..Member::default() }];
        Listing { genesis: members.clone(), members, ..Listing::default() }
    }

    #[test]
    fn any_sign_of_an_existing_cluster_prevents_founding_a_new_one() {
        let empty = Survey { are_all_empty: true, ..Survey::default() };
        assert_eq!(fresh().next(&empty, |_| true), Next::Found);
        let dialled = Survey { dialled: vec![Default::default()], ..empty.clone() };
        let without_state = Survey { listings: vec![Listing::default()], ..empty.clone() };
        for sign in [&dialled, &without_state] {
            let mut process = fresh();
            process.next(sign, |_| true);
            assert_ne!(process.next(&empty, |_| true), Next::Found, "the peers have fallen silent");
        }
        for survey in [Survey::default(), dialled, without_state] {
            assert!(matches!(fresh().next(&survey, |_| true), Next::Wait(_)), "{survey:?}");
        }
    }

    #[test]
    fn one_answer_that_shows_an_id_as_used_or_removed_outweighs_a_stale_answer() {
        let (stale, id) = (listing(2, false), MemberId(2));
        let mut survey = Survey { listings: vec![stale.clone()], ..Survey::default() };
        assert_eq!(fresh().next(&survey, |_| true), Next::Wait(NOT_DIALLED), "a peer is silent");
        survey.have_all_answered = true;
        assert_eq!(fresh().next(&survey, |_| true), Next::Join(id, &stale));
        survey.listings.push(Listing { born: vec![id], ..stale });
        assert_eq!(fresh().next(&survey, |_| true), Next::Wait(NOT_DIALLED));
        survey.dialled.push((ClusterId::default(), id));
        assert_eq!(fresh().next(&survey, |_| true), Next::Claim(ClusterId::default(), id));
        survey.listings.push(Listing { removed: vec![id], ..Listing::default() });
        assert_eq!(fresh().next(&survey, |_| true), Next::Wait(NOT_LISTED));
    }

    #[test]
    fn a_process_that_has_run_before_joins_only_as_a_learner() {
        let mut lost = Newcomer { may_found: false, has_run: true };
        for is_learner in [false, true] {
            let survey = Survey { listings: vec![listing(2, is_learner)], ..Survey::default() };
            assert_eq!(matches!(lost.next(&survey, |_| true), Next::Join(..)), is_learner);
        }
    }
}
