//! Lets the leader replace a member that has lost its data (`--auto-replace`).
//!
//! A process without data sends a [`Claim`] (a request to take a member's place) for the member
//! whose name and peer URLs it has ([`crate::fencing::newcomer`]). The leader then proposes four
//! ordinary membership changes:
//!
//! | change | when |
//! |---|---|
//! | add the *successor* as a learner, with [pending](PeerUrl::Pending) peer URLs | laws 1 to 4 hold |
//! | remove the old member | laws 1 to 3 still hold; otherwise the successor is removed |
//! | give the successor the peer URLs | at once; the process finds its new id by them |
//! | promote the successor | it has caught up, and the old member had a vote |
//!
//! The id of a successor is derived from the old id. So the table of members shows the progress of
//! a replacement, and the next leader continues it. The successor is added first, because a removal
//! alone would look like an operator's removal, which must be final.
//!
//! Laws:
//!  1. A member is removed only while a process claims its place. Silence alone removes nobody.
//!  2. The process has repeated its claim for two election timeouts. In that time the old member
//!     was not connected, and has sent nothing.
//!  3. A majority of the voters works, not counting the old member (`raft/fitness.rs`).
//!  4. One replacement ends before the next one begins. Only an unfinished successor may itself be
//!     replaced.
//!  5. If a peer URL has TLS, a claim counts only with a peer certificate.
//!
//! Price: `--max-learners` does not count the successor. A successor that never starts blocks
//! further replacements until an operator removes it.
//!
//! Worked example: a process claims the place of n3. The leader n1 adds n8, removes n3, and crashes. The
//! next leader finds the learner n8, whose predecessor n3 is removed. It updates and promotes n8.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Members;
use crate::api::membership::{MemberChange, Membership, PeerUrl};
use crate::api::request::Op;
use crate::api::response::Member;
use crate::api::status::Role;
use crate::fencing::newcomer::Claim;
use crate::id::{Index, MemberId};
use crate::limits::Limits;
use crate::machine;
use crate::node::NodeContext;
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::node::proposer::Proposer;
use crate::raft::Raft;
use crate::store::View;
use crate::time::Instant;

/// Election timeouts for which a member must be silent while a process claims its place (law 2).
const SILENT_TIMEOUTS: u32 = 2;

/// The leader acts only on a claim (a request to replace a member) that is younger than this.
const CLAIM_FRESH: Duration = Duration::from_secs(1);

/// A longer pause between two claims restarts the wait before a replacement (law 2).
const CLAIM_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pause between two reports that a replacement is postponed.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// An event of a replacement, for the log and the metrics of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// A process asks to replace a member, but that is not possible now.
    Postponed {
        old: MemberId,
        reason: &'static str,
    },
    Begun {
        old: MemberId,
        new: MemberId,
    },
    /// The successor was removed again.
    Cancelled {
        new: MemberId,
        reason: &'static str,
    },
    /// The successor has taken over the old member's peer URLs, and its vote if it was a voter.
    Finished {
        new: MemberId,
    },
}

/// The times of the first and the last request to replace a member, since that member was last heard.
#[derive(Clone, Copy, Debug)]
struct Claimed {
    first: Instant,
    last: Instant,
}

/// A learner whose replacement is not finished.
#[derive(Clone, Copy, Debug)]
struct Successor<'a> {
    member: &'a Member,
    /// The member that it replaces, until that is removed.
    old: Option<MemberId>,
    gets_vote: bool,
    pending_urls: Option<&'a Vec<String>>,
}

/// A change, and the event to report when it is applied.
type Step = (MemberChange, Option<Replacement>);

/// The inputs of the leader's decision.
struct Situation<'a> {
    node: &'a NodeContext<'a>,
    known: &'a Membership,
    members: &'a Members,
    raft: &'a Raft,
}

/// The replacements that this member carries out while it leads.
#[derive(Debug, Default)]
pub(in crate::node) struct Replacements {
    claims: BTreeMap<MemberId, Claimed>,
    /// The member named in the last claim that lacked a certificate, although peers use TLS.
    uncertified: Option<MemberId>,
    /// The last proposed step, until it is applied.
    proposed: Option<(Step, Instant)>,
    /// Since when a successor waits for the removal of the old member.
    stalled_since: Option<Instant>,
    /// The commit index that the successor must reach, and the deadline for that (thesis 4.2.1).
    goal: Option<(Index, Instant)>,
    next_report: Instant,
    reports: Vec<Replacement>,
}

impl Replacements {
    /// Records a request to replace a member. With TLS, the request needs a peer certificate (law 5).
    pub(crate) fn claimed(&mut self, node: &NodeContext<'_>, claim: Claim, view: &dyn View) {
        if node.role != Role::Leader || claim.member == node.member {
            return;
        }
        let members = machine::members(view);
        if members.iter().all(|member| member.id != claim.member) {
            return;
        }
        let has_tls = |url: &String| url.starts_with("https:") || url.starts_with("unixs:");
        if !claim.has_certificate && members.iter().flat_map(|one| &one.peer_urls).any(has_tls) {
            self.uncertified = Some(claim.member);
            return;
        }
        let first = Claimed { first: node.now, last: node.now };
        self.claims.entry(claim.member).or_insert(first).last = node.now;
    }

    /// Records that a peer is alive, so that it is not replaced (law 2).
    pub(crate) fn heard(&mut self, peer: MemberId) {
        self.claims.remove(&peer);
    }

    pub(crate) fn applied(&mut self, change: &MemberChange) {
        if let Some(((_, Some(event)), _)) = self.proposed.take_if(|((own, _), _)| own == change) {
            self.reports.push(event);
        }
    }

    pub(crate) fn report(&mut self, out: &mut Output) {
        out.facts.extend(self.reports.drain(..).map(Fact::Replacement));
    }

    /// Once per heartbeat: proposes the next change, if one is due.
    pub(crate) fn propose_next_change(
        &mut self,
        node: &NodeContext<'_>,
        members: &Members,
        view: &dyn View,
        proposer: &mut Proposer,
        raft: &mut Raft,
    ) {
        if node.role != Role::Leader {
            self.claims.clear();
            (self.uncertified, self.stalled_since, self.goal) = (None, None, None);
            return;
        }
        self.claims.retain(|_, claimed| node.now.since(claimed.last) <= CLAIM_PAUSE_MAX);
        if let Some(old) = self.uncertified.take() {
            self.postpone(node.now, old, NO_CERTIFICATE);
        }
        if !node.limits.auto_replace {
            if let Some((old, _)) = self.claims.pop_first() {
                self.postpone(node.now, old, NOT_ALLOWED);
            }
            return;
        }
        // Limits retries, so that a change that is refused when applied does not fill the log.
        let is_recent =
            |(_, at): &(Step, Instant)| node.now.since(*at) < node.limits.election_timeout;
        // Wait for any pending change, so that the decision sees the members that the next change
        // will find.
        if raft.change_pending()
            || raft.is_handing_over()
            || self.proposed.as_ref().is_some_and(is_recent)
        {
            return;
        }
        let known = machine::membership(view);
        let Some(step) = self.next_step(&Situation { node, known: &known, members, raft }) else {
            return;
        };
        if proposer.propose_change(&proposer.own(Op::Member(step.0.clone())), raft) {
            self.proposed = Some((step, node.now));
        }
    }

    fn next_step(&mut self, now: &Situation<'_>) -> Option<Step> {
        let successors = now.known.members.values();
        let successors: Vec<Successor<'_>> =
            successors.filter_map(|one| as_successor(one, now.known, now.node.limits)).collect();
        if let Some(pending) = successors.iter().find(|one| one.pending_urls.is_some()) {
            return self.hand_over(pending, now);
        }
        self.stalled_since = None;
        let unfinished = successors.first().map(|successor| successor.member.id);
        for old in self.claims.keys().copied().collect::<Vec<_>>() {
            let Some(member) = now.known.members.get(&old) else { continue };
            let is_other = unfinished.is_some_and(|id| id != old);
            match self.is_replaceable(old, now) {
                Ok(true) if is_other => self.postpone(now.node.now, old, ONE_AT_A_TIME),
                Ok(true) => {
                    return Some(begin(member, !member.is_learner || unfinished.is_some(), now));
                }
                Ok(false) => {}
                Err(reason) => self.postpone(now.node.now, old, reason),
            }
        }
        let id = unfinished.filter(|id| self.has_caught_up(*id, now))?;
        Some((MemberChange::Promote { id }, Some(Replacement::Finished { new: id })))
    }

    /// Whether `old` may be replaced (laws 1 to 3). `Ok(false)` if it has not been silent for long enough.
    fn is_replaceable(&mut self, old: MemberId, now: &Situation<'_>) -> Result<bool, &'static str> {
        if old == now.node.member || now.members.is_connected(old) {
            self.heard(old);
            return Err(CONNECTED);
        }
        if !now.raft.has_working_majority() {
            return Err(NO_MAJORITY);
        }
        Ok(self.claims.get(&old).is_some_and(|Claimed { first, last }| {
            last.since(*first) >= now.node.limits.election_timeout * SILENT_TIMEOUTS
                && now.node.now.since(*last) < CLAIM_FRESH
        }))
    }

    /// Removes the old member, and then gives its peer URLs to the successor.
    fn hand_over(&mut self, successor: &Successor<'_>, now: &Situation<'_>) -> Option<Step> {
        let new = successor.member.id;
        let cancel = |reason| {
            Some((MemberChange::Remove { id: new }, Some(Replacement::Cancelled { new, reason })))
        };
        let Some(old) = successor.old else {
            let peer_urls = successor.pending_urls?.clone();
            let mut taken = now.known.members.values().flat_map(|member| &member.peer_urls);
            if taken.any(|url| peer_urls.contains(url)) {
                return cancel(URLS_TAKEN);
            }
            let event = (!successor.gets_vote).then_some(Replacement::Finished { new });
            return Some((MemberChange::Update { id: new, peer_urls }, event));
        };
        let waited = now.node.now.since(*self.stalled_since.get_or_insert(now.node.now));
        let patience = CLAIM_PAUSE_MAX + now.node.limits.election_timeout * SILENT_TIMEOUTS;
        match self.is_replaceable(old, now) {
            Ok(true) => Some((MemberChange::Remove { id: old }, None)),
            Err(CONNECTED) => cancel(CONNECTED),
            _ if waited > patience => cancel(CLAIMS_ENDED),
            _ => None,
        }
    }

    /// Whether a learner has recorded its birth (data directory id), and is less than an election
    /// timeout behind.
    fn has_caught_up(&mut self, id: MemberId, now: &Situation<'_>) -> bool {
        let runs = now.raft.works(id) && now.known.births.contains_key(&id);
        self.goal.take_if(|(_, until)| *until < now.node.now);
        let until = now.node.now + now.node.limits.election_timeout;
        let (goal, _) = *self.goal.get_or_insert((now.raft.commit(), until));
        runs && now.raft.matched(id) >= Some(goal)
    }

    fn postpone(&mut self, now: Instant, old: MemberId, reason: &'static str) {
        if now >= self.next_report {
            self.next_report = now + REPORT_EVERY;
            self.reports.push(Replacement::Postponed { old, reason });
        }
    }
}

/// Adds the successor of a member.
fn begin(old: &Member, gets_vote: bool, now: &Situation<'_>) -> Step {
    let step = id_step(gets_vote, now.node.limits);
    let mut new = MemberId(old.id.0.wrapping_add(step));
    // Skip the ids that cancelled replacements have used up.
    while now.known.removed.contains(&new) {
        new.0 = new.0.wrapping_add(step);
    }
    let peer_urls = old.peer_urls.iter().map(|url| PeerUrl::Pending(url).encode()).collect();
    let add = MemberChange::Add { id: new, peer_urls, is_learner: true, learners_max: u64::MAX };
    (add, Some(Replacement::Begun { old: old.id, new }))
}

/// The unfinished replacement in which this member is the successor, if there is one.
fn as_successor<'a>(
    member: &'a Member,
    known: &'a Membership,
    limits: &Limits,
) -> Option<Successor<'a>> {
    let pending_urls = known.pending_urls.get(&member.id);
    let found = [true, false].into_iter().find_map(|gets_vote| {
        let step = id_step(gets_vote, limits);
        let nearest = MemberId(member.id.0.wrapping_sub(step));
        let mut earlier = nearest;
        while known.removed.contains(&earlier) {
            earlier.0 = earlier.0.wrapping_sub(step);
        }
        let old = known.members.contains_key(&earlier).then_some(earlier);
        (old.is_some() || earlier != nearest).then_some(Successor {
            member,
            old,
            gets_vote,
            pending_urls,
        })
    });
    found.filter(|found| member.is_learner && (found.gets_vote || pending_urls.is_some()))
}

/// The difference between the ids of a member and its successor. Its value encodes whether the
/// successor gets a vote. It is never 0, so stepping through the removed ids always ends.
fn id_step(gets_vote: bool, limits: &Limits) -> u64 {
    let step = limits.successor_id_step;
    (if gets_vote { step } else { step.rotate_left(32) }) | 1
}

const CONNECTED: &str = "the old member is still connected";
const NO_MAJORITY: &str = "no majority of the voters can acknowledge a put";
const ONE_AT_A_TIME: &str = "the learner of an earlier replacement has no vote yet: start that \
                             member, or remove it";
const CLAIMS_ENDED: &str = "the process without data has stopped asking";
const URLS_TAKEN: &str = "another member has the peer URLs now";
const NOT_ALLOWED: &str = "the leader runs without --auto-replace: set the flag on \
                           all members, or run `ctl member replace ID`";
const NO_CERTIFICATE: &str = "the request came without a peer certificate: set \
                              --peer-trusted-ca-file on all members, or run `ctl member replace ID`";

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the member that `id` replaces, and whether `id` gets a vote.
    fn found(id: u64, others: &[u64], removed: &[u64]) -> Option<(Option<u64>, bool)> {
        let peer_urls = vec![PeerUrl::Pending("http://a:1").encode()];
        let learner = Member { id: MemberId(id), peer_urls, is_learner: true, ..Member::default() };
        let others = others.iter().map(|id| Member { id: MemberId(*id), ..Member::default() });
        let members = others.chain([learner.clone()]).collect();
        let known = Membership::decode(members, removed.iter().copied().map(MemberId).collect());
        let limits = Limits { successor_id_step: 5, ..Limits::default() };
        as_successor(&learner, &known, &limits).map(|one| (one.old.map(|id| id.0), one.gets_vote))
    }

    #[test]
    fn a_pending_url_has_a_fixed_text() {
        assert_eq!(PeerUrl::Pending("http://a:1").encode(), "http://a:1#pending");
        for text in ["http://a:1#pending", "http://a:1#pending#pending"] {
            assert_eq!(PeerUrl::decode(text), PeerUrl::Pending("http://a:1"));
        }
        assert_eq!(PeerUrl::decode("unix://a#b"), PeerUrl::Own("unix://a#b"));
    }

    #[test]
    fn the_table_of_members_shows_how_far_a_replacement_is() {
        assert_eq!(found(8, &[1, 3], &[]), Some((Some(3), true)));
        assert_eq!(found(8, &[1], &[3]), Some((None, true)));
        assert_eq!(found(13, &[1, 3], &[8]), Some((Some(3), true)), "after a cancelled one");
        assert_eq!(found((5 << 32) + 4, &[1], &[3]), Some((None, false)), "3 was a learner");
        assert_eq!(found(9, &[1, 2], &[3]), None, "an operator has added it");
    }
}
