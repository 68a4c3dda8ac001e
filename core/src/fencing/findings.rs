//! Fences a member while an assumption is broken, and reports what the member has found.
//!
//! A fenced member does not vote, acknowledge, lead, serve or archive, and makes no checkpoint
//! ([`crate::raft::duties`]). It stays up, and still compares itself with its peers. It may have the last copy of
//! the data, so root can still save a snapshot of it.
//!
//! Leaves out the findings (detected problems) that end the process (`disputes.rs`), and the steps
//! of the remedies ([`crate::fencing::advice`]).
//!
//! Laws:
//!  1. A member that has data is fenced only on evidence from its own files or from a majority.
//!  2. A fence ends when its cause is gone.
//!  3. A finding (a detected problem) is reported when it begins, when its remedy changes, and
//!     periodically while it lasts. Only the gravest one counts.
//!
//! Worked example: an operator renames the folder `member` of the leader. The leader hands over, and
//! refuses its clients. When the folder has its name again, the member follows the new leader.

use super::Fencing;
use crate::fencing::advice::{self, Consequence, Finding, Remedy};
use crate::fencing::proofs::Relation;
use crate::id::{MemberId, Term};
use crate::message::Route;
use crate::raft::duties::Condition;
use crate::raft::{NodeContext, Raft};
use crate::store::Mark;
use crate::time::Instant;

/// Election timeouts between two reports of the same problem.
const REPORT_TIMEOUTS: u32 = 30;

/// Election timeouts without a leader after which a member reports that.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// A leader that lasts this many election timeouts has a majority, or it would have resigned.
const CONFIRMING_TIMEOUTS: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub finding: Finding,
    pub peers: Vec<MemberId>,
    /// What the member has seen, as a sentence.
    pub seen: String,
    pub remedy: Remedy,
    /// The name by which the cluster knows this member, if the remedy needs it.
    pub listed_name: Option<String>,
}

impl Found {
    pub(crate) fn new(finding: Finding, seen: String) -> Found {
        let remedy = finding.usual_remedy();
        Found { finding, peers: Vec::new(), seen, remedy, listed_name: None }
    }
}

/// The gravest problem that the member has found, and the state of the reviews that look for problems.
#[derive(Debug)]
pub(crate) struct Findings {
    /// Describes the problem if the data directory's path no longer leads to the opened folder.
    misplacement: Option<String>,
    present: Option<Found>,
    next_report: Instant,
    /// Whether a new review is needed, because a cause may have changed.
    pub is_due: bool,
    /// When this member has last had a leader.
    led_at: Instant,
    /// The last term in which this member has followed a leader, and when it began to follow.
    followed: Option<(Term, Instant)>,
    reviewed_at: Instant,
}

impl Findings {
    pub(crate) fn new(now: Instant) -> Findings {
        Findings {
            misplacement: None,
            present: None,
            next_report: now,
            is_due: false,
            led_at: now,
            followed: None,
            reviewed_at: now,
        }
    }

    pub(crate) fn set_misplacement(&mut self, seen: Option<String>) {
        (self.misplacement, self.is_due) = (seen, true);
    }

    /// The gravest current problem.
    pub(crate) fn present(&self) -> Option<Finding> {
        self.present.as_ref().map(|found| found.finding)
    }

    /// The current problem, if it has this consequence.
    pub(crate) fn with(&self, consequence: Consequence) -> Option<Finding> {
        self.present().filter(|finding| finding.consequence() == consequence)
    }
}

/// One search for the member's gravest problem, with the parts of the node that it needs.
pub(crate) struct Review<'a> {
    pub node: NodeContext<'a>,
    pub fencing: &'a mut Fencing,
    pub raft: &'a mut Raft,
    pub state: Mark,
    pub is_connected: &'a dyn Fn(MemberId) -> bool,
    /// Do not report a missing leader: a repair has its own reports, and a removed member needs none.
    pub may_lack_leader: bool,
    /// The problem for which a member in a cluster with etcd members serves no clients.
    pub reason_to_withdraw: Option<Found>,
}

pub(crate) struct News {
    pub resolved: Option<Finding>,
    pub found: Option<Found>,
}

impl Review<'_> {
    /// Fences or unfences the member, and returns what to log. Called before a turn votes or
    /// proposes, if the review is [due](Findings::is_due).
    pub(crate) fn run(mut self) -> News {
        let now = self.node.now;
        // A restarted member replays earlier configurations. So leading alone proves nothing while
        // a membership change is pending.
        if self.raft.leads_alone() && !self.raft.change_pending() {
            self.fencing.placement.confirm();
        }
        self.fencing.disputes.name_urls(self.fencing.placement.urls_in_doubt());
        let (found, was_fenced) = (self.gravest_finding(now), self.fencing.fence().is_some());
        let before = std::mem::replace(&mut self.fencing.findings.present, found.clone());
        let finding = |found: &Option<Found>| found.as_ref().map(|found| found.finding);
        let is_new = finding(&before) != finding(&found);
        let remedy = |found: &Option<Found>| found.as_ref().map(|found| found.remedy);
        let is_news = is_new || remedy(&before) != remedy(&found);
        let found = found.filter(|_| is_news || now >= self.fencing.findings.next_report);
        if found.is_some() {
            self.fencing.findings.next_report =
                now + self.node.limits.election_timeout * REPORT_TIMEOUTS;
        }
        self.raft.set(Condition::Fenced, self.fencing.fence().is_some());
        if self.fencing.fence().is_some() && !was_fenced {
            self.raft.resign(self.raft.commit());
        }
        News { resolved: finding(&before).filter(|_| is_new), found }
    }

    fn gravest_finding(&mut self, now: Instant) -> Option<Found> {
        let term = self.raft.term();
        if self.follows_a_peer()
            && self.fencing.findings.followed.is_none_or(|(before, _)| before != term)
        {
            self.fencing.findings.followed = Some((term, now));
        }
        let pause = now.since(std::mem::replace(&mut self.fencing.findings.reviewed_at, now));
        // The time without a leader begins again when a fence ends, and after a pause of the process.
        if self.is_led(now)
            || self.fencing.fence().is_some()
            || pause > self.node.limits.election_timeout
        {
            self.fencing.findings.led_at = now;
        }
        let misplaced = self
            .fencing
            .findings
            .misplacement
            .clone()
            .map(|seen| Found::new(Finding::Misplaced, seen));
        misplaced
            .or_else(|| self.fencing.placement.evidence(now).map(|seen| self.found_elsewhere(seen)))
            .or_else(|| match self.finding_about_peers(now) {
                Some(found) if found.finding.consequence() == Consequence::Fenced => Some(found),
                milder => self.reason_to_withdraw.clone().or(milder),
            })
            .or_else(|| self.lack_of_leader(now))
    }

    /// Whether the leader has committed an entry of its term, or has stayed in office for a while. The
    /// second test is for followers that see no commit while they receive a snapshot or old entries.
    fn is_led(&self, now: Instant) -> bool {
        let (term, timeout) = (self.raft.term(), self.node.limits.election_timeout);
        let has_lasted = |(then, since): (Term, Instant)| {
            then == term && now.since(since) >= timeout * CONFIRMING_TIMEOUTS
        };
        self.raft.leader().is_some() && self.raft.last_committed().term == term
            || self.follows_a_peer() && self.fencing.findings.followed.is_some_and(has_lasted)
    }

    fn follows_a_peer(&self) -> bool {
        self.raft.leader().is_some_and(|leader| leader != self.node.member)
    }

    fn holds_for_majority(&self, counts: impl Fn(&MemberId) -> bool) -> bool {
        let voters = self.raft.voters();
        voters.iter().filter(|voter| counts(voter)).count() > voters.len() / 2
    }

    /// Chooses the remedy for a process that peers cannot reach. `member update` works only if the
    /// other members are a majority. Otherwise the advice is to go back to the old name.
    fn found_elsewhere(&self, seen: String) -> Found {
        let found = Found::new(Finding::Elsewhere, seen);
        let moved = Found { remedy: advice::UPDATE_URLS, ..found.clone() };
        match self.fencing.placement.has_clone() {
            true => Found { remedy: advice::STOP_COPY, ..found },
            false if self.holds_for_majority(|voter| (self.is_connected)(*voter)) => moved,
            false => self.with_old_name(moved),
        }
    }

    /// Advises going back to the name in the member list, if only the new name keeps the peers from
    /// dialling this process.
    fn with_old_name(&self, found: Found) -> Found {
        match self.fencing.placement.name_without_doubt().cloned() {
            None => found,
            listed_name => Found { remedy: advice::RENAME_BACK, listed_name, ..found },
        }
    }

    /// The remedy for a member that keeps running beside `peers` of another history. It discards data
    /// only if a majority serves without `peers`, or if the other voters cannot form a majority.
    fn remedy_against(&self, now: Instant, peers: &[MemberId]) -> Remedy {
        match self.is_led(now) {
            true => advice::REPLACE_PEERS,
            false if self.holds_for_majority(|voter| !peers.contains(voter)) => {
                advice::START_OTHERS
            }
            false => advice::REBUILD,
        }
    }

    fn finding_about_peers(&self, now: Instant) -> Option<Found> {
        let compared = || self.fencing.comparisons.peers.iter();
        let contradicting = |is_wanted: &dyn Fn(Option<bool>) -> bool| -> Vec<MemberId> {
            let all = compared().filter(|(peer, it)| {
                self.fencing.comparisons.is_contradicted_by(**peer) && is_wanted(it.has_keys)
            });
            all.map(|(peer, _)| *peer).collect()
        };
        let about = |finding: Finding, peers: Vec<MemberId>, seen: &str| {
            let names: Vec<String> = peers.iter().map(|peer| format!("{:x}", peer.0)).collect();
            (!peers.is_empty()).then(|| {
                let found = Found::new(finding, format!("{seen}: {}", names.join(", ")));
                let remedy = match finding.consequence() {
                    Consequence::GoesOn => self.remedy_against(now, &peers),
                    _ => found.remedy,
                };
                Found { peers, remedy, ..found }
            })
        };
        let has_keys_nearby =
            compared().any(|(_, it)| it.relation == Relation::Agrees && it.has_keys == Some(true));
        if self.fencing.disputes.is_empty(self.state) && !has_keys_nearby {
            let mut peers = self.fencing.disputes.foreign_peers(&self.node, true);
            peers.extend(contradicting(&|has_keys| has_keys == Some(true)));
            if let Some(found) =
                about(Finding::Empty, peers, "these peers have keys, in another history")
            {
                return Some(found);
            }
        }
        let is_outweighed = |has_keys| has_keys == Some(false) && self.fencing.disputes.has_keys();
        let against = contradicting(&|has_keys| !is_outweighed(has_keys));
        let at = compared().find_map(|(_, it)| match it.relation {
            Relation::Contradicts(at) => Some(at),
            _ => None,
        });
        if let Some(at) = at.filter(|_| !against.is_empty()) {
            let is_majority = self.holds_for_majority(|voter| against.contains(voter));
            let finding =
                if is_majority { Finding::Contradicted } else { Finding::PeerContradicts };
            let seen = format!(
                "disks were rolled back or copied, and these peers have other entries up to index {at}"
            );
            return about(finding, against, &seen);
        }
        let mut empty = self.fencing.disputes.foreign_peers(&self.node, false);
        empty.extend(contradicting(&is_outweighed));
        about(Finding::PeersAreEmpty, empty, "these peers have no keys, and another history")
    }

    fn lack_of_leader(&self, now: Instant) -> Option<Found> {
        let patience = self.node.limits.election_timeout * LEADERLESS_TIMEOUTS;
        if now.since(self.fencing.findings.led_at) < patience || self.may_lack_leader {
            return None;
        }
        let voters = self.raft.voters();
        let is_two_way =
            |id| (self.is_connected)(id) && self.fencing.routes.of(id) != Route::OnlyOut;
        let is_up = |id: &&MemberId| **id == self.node.member || is_two_way(**id);
        let mut seen = format!(
            "{} of {} voters are connected",
            voters.iter().filter(is_up).count(),
            voters.len()
        );
        let troubled = voters.iter().filter(|id| self.raft.trouble(**id).is_some());
        troubled.for_each(|id| seen += &format!(", but {}", self.raft.why_idle(*id)));
        if self
            .fencing
            .comparisons
            .peers
            .values()
            .any(|compared| compared.relation == Relation::Conflicts)
        {
            seen += ", and one of them has other entries where another has committed ones";
        }
        seen += &self.fencing.routes.missing();
        let awaits_data = self.fencing.disputes.awaits_data(false) && self.raft.last().index.0 == 0;
        Some(match awaits_data {
            true => Found::new(Finding::AwaitsData, seen),
            false => self.with_old_name(Found::new(Finding::NoLeader, seen)),
        })
    }
}
