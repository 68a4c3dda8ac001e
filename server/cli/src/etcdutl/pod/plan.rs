//! Chooses the next step of `pod scale` from the list of members. Sends no request.
//!
//! Laws:
//!  1. A member is added as a learner, and only when all wanted members in the list have a vote.
//!  2. A voter is removed only while all voters that stay are healthy, and at least one stays.
//!  3. Unhealthy voters are removed before healthy ones, which the majority may still need.
//!  4. No restart begins while a member before the last voter is being replaced.
//!
//! Worked example: the list has a, b and the learner c, and a to d are wanted. The steps are to
//! promote c, to add d, and to promote d.

use std::collections::BTreeSet;

use holdfast_core::api::membership::PeerUrl;
use holdfast_net::proto::etcdserverpb::Member;

/// One half of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Only {
    /// Removes no member
    Add,
    /// Adds no member
    Remove,
}

/// The wanted state of the cluster.
#[derive(Clone, Debug)]
pub(super) struct Goal {
    /// The peer URL of each wanted member. All other members are removed
    pub peer_urls: Vec<String>,
    /// Does only one half of the work
    pub only: Option<Only>,
    /// Also waits until all voters but the last are healthy. A rolling update restarts the last one first
    pub before_restart: bool,
}

#[derive(Debug)]
pub(super) enum Step<'a> {
    Add(&'a str),
    Promote(&'a Member),
    Remove(&'a Member),
    Wait(String),
    Refuse(&'static str),
    Done,
}

impl Goal {
    /// Applies the laws. `healthy` has the ids of the members that serve linearizable reads.
    pub(super) fn next<'a>(&'a self, members: &'a [Member], healthy: &BTreeSet<u64>) -> Step<'a> {
        let at = |url: &'a String| members.iter().filter(move |member| url_of(member) == url);
        let wanted: Vec<&Member> = self.peer_urls.iter().flat_map(at).collect();
        let voters: Vec<&Member> = wanted.iter().copied().filter(|one| !one.is_learner).collect();
        let Some((last, all_but_last)) = voters.split_last() else { return Step::Refuse(NO_VOTER) };
        let surplus = members.iter().filter(|member| !wanted.contains(member));
        let surplus = surplus.max_by_key(|it| (it.is_learner, !healthy.contains(&it.id), &it.name));
        let surplus = surplus.filter(|_| self.only != Some(Only::Add));
        // With this surplus learner in the list, `--max-learners` would refuse a new member.
        if let Some(learner) = surplus.filter(|member| member.is_learner) {
            return Step::Remove(learner);
        }
        if self.only != Some(Only::Remove) {
            if let Some(member) = wanted.iter().find(|member| member.client_ur_ls.is_empty()) {
                return Step::Wait(format!("the member at {} has not started", url_of(member)));
            } else if let Some(learner) = wanted.iter().find(|member| member.is_learner) {
                return Step::Promote(learner);
            } else if let Some(url) = self.peer_urls.iter().find(|url| at(url).next().is_none()) {
                return Step::Add(url);
            }
        }
        let mut before_last = wanted.iter().take_while(|member| *member != last);
        if self.before_restart
            && let Some(learner) = before_last.find(|member| member.is_learner)
        {
            return match learner.client_ur_ls.is_empty() {
                true => Step::Wait(format!("the member at {} has not started", url_of(learner))),
                false => Step::Promote(learner),
            };
        }
        let needed = match surplus {
            Some(_) => &voters[..],
            None if self.before_restart => all_but_last,
            None => &[],
        };
        match needed.iter().find(|member| !healthy.contains(&member.id)) {
            Some(member) => Step::Wait(format!("the member at {} is not healthy", url_of(member))),
            None => surplus.map_or(Step::Done, Step::Remove),
        }
    }
}

/// The first peer URL of a member, without the mark of an unfinished automatic replacement.
pub(super) fn url_of(member: &Member) -> &str {
    member.peer_ur_ls.first().map_or("", |url| PeerUrl::decode(url).url())
}

const NO_VOTER: &str = "no voter has one of --peer-urls: check the flag and the endpoints";
