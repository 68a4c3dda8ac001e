//! Metrics of the reasons for a change of the leader. The elected member and the former leader each
//! count theirs.
//!
//! Worked example: m1 leads and is killed. m2 gets no heartbeat for an election timeout, and has no
//! connection to m1 either. So its `holdfast_elections_won_total{reason="leader_disconnected"}`
//! goes up by 1. If m1 had only been stalled, the connection would still exist, and the reason
//! would be `leader_silent`.

use std::cell::Cell;

use holdfast_core::api::status::Role;
use holdfast_core::id::{MemberId, Term};
use holdfast_core::node::fact::Fact;
use holdfast_member::telemetry::series::{Counter, Exposition};
use serde_json::json;

use super::recent::Recent;

/// Why a member became a candidate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Why {
    /// It has known no leader since it started.
    #[default]
    Start,
    /// The leader asked it to take over, because the leader stops, a client requested a transfer,
    /// or the leader's disk is slow.
    HandedOver,
    /// The leader asked it to take over, because it is nearer to a majority.
    Nearer,
    /// The leader was silent, and there was no connection to it.
    Disconnected,
    /// The leader was silent, although the connection to it existed.
    Silent,
    /// The member was the leader itself, and had lost the majority.
    OwnLoss,
}

const REASONS: [(&str, Why); 6] = [
    ("start", Why::Start),
    ("handed_over", Why::HandedOver),
    ("nearer_to_majority", Why::Nearer),
    ("leader_disconnected", Why::Disconnected),
    ("leader_silent", Why::Silent),
    ("majority_lost", Why::OwnLoss),
];

#[derive(Debug, Default)]
pub struct Leadership {
    leader: Cell<Option<MemberId>>,
    role: Cell<Role>,
    term: Cell<Term>,
    why: Cell<Why>,
    /// The last term whose leader has chosen this member because of its distance.
    chosen_in: Cell<Option<Term>>,
    won: [Counter; REASONS.len()],
    /// How often this member was the leader and lost the majority, or was replaced by another
    /// leader.
    lost_majority: Counter,
    followed: Counter,
    /// How often this member offered its leadership because its disk was slow.
    offers: Counter,
    pub elections: Recent,
    elected_in: Cell<Term>,
}

impl Leadership {
    /// Counts an event that the core has reported. `is_connected` says whether a peer is connected.
    pub fn record(&self, own: MemberId, fact: &Fact, is_connected: &dyn Fn(MemberId) -> bool) {
        match fact {
            Fact::LeaderChanged { leader: Some(leader), term } => {
                let former = self.leader.replace(Some(*leader));
                if self.elected_in.replace(*term) != *term {
                    // Only the elected member knows the reason. Other members only know whether the
                    // former leader is disconnected.
                    let reason =
                        REASONS.iter().find(|(_, why)| *leader == own && *why == self.why.get());
                    let is_gone =
                        former.is_some_and(|former| former != own && !is_connected(former));
                    self.elections.add(json!({
                        "term": term.0, "leader": format!("{:x}", leader.0),
                        "reason": reason.map(|(name, _)| name), "was_former_gone": is_gone,
                    }));
                }
            }
            Fact::LeadershipOffered { .. } => self.offers.add(1),
            Fact::ChosenAsNearer { term } => self.chosen_in.set(Some(*term)),
            Fact::BecameRole { role, term } => {
                let (before, old_term) = (self.role.replace(*role), self.term.replace(*term));
                if before == Role::Leader {
                    let lost = if *term == old_term { &self.lost_majority } else { &self.followed };
                    lost.add(1);
                }
                self.record_cause(own, (before, *role), is_connected);
            }
            _ => {}
        }
    }

    fn record_cause(
        &self,
        own: MemberId,
        roles: (Role, Role),
        is_connected: &dyn Fn(MemberId) -> bool,
    ) {
        match (roles, self.leader.get()) {
            ((_, Role::PreCandidate | Role::Candidate), None) => self.why.set(Why::Start),
            ((_, Role::PreCandidate), Some(leader)) if leader == own => self.why.set(Why::OwnLoss),
            ((_, Role::PreCandidate), Some(leader)) => {
                let connected = is_connected(leader);
                self.why.set(if connected { Why::Silent } else { Why::Disconnected });
            }
            // A member that is asked to take over skips the pre-vote.
            ((Role::Follower, Role::Candidate), Some(_)) => {
                let is_nearer =
                    self.chosen_in.get().is_some_and(|it| it.0 + 1 == self.term.get().0);
                self.why.set(if is_nearer { Why::Nearer } else { Why::HandedOver });
            }
            ((_, Role::Leader), _) => {
                let place = REASONS.iter().position(|(_, why)| *why == self.why.get());
                self.won[place.expect("every reason is in the table")].add(1);
            }
            _ => {}
        }
    }

    pub fn render(&self, exposition: &mut Exposition<'_>) {
        let help = "Elections that this member has won, by what was wrong with the leader before.";
        let mut family = exposition.counter("holdfast_elections_won_total", help);
        for ((reason, _), won) in REASONS.iter().zip(&self.won) {
            family.labelled(&format!("{{reason=\"{reason}\"}}"), won.get());
        }
        let help = "Times that this member led and ceased to, because it lost the majority or another took over.";
        let mut family = exposition.counter("holdfast_leaderships_lost_total", help);
        family.labelled("{reason=\"majority_lost\"}", self.lost_majority.get());
        family.labelled("{reason=\"other_leader\"}", self.followed.get());
        let help = "Times that this member offered its leadership because its disk was slow.";
        exposition.counter("holdfast_slow_disk_offers_total", help).value(self.offers.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: MemberId = MemberId(1);

    fn role(role: Role, term: u64) -> Fact {
        Fact::BecameRole { role, term: Term(term) }
    }

    fn leader(leader: u64) -> Fact {
        Fact::LeaderChanged { leader: Some(MemberId(leader)), term: Term(1) }
    }

    #[test]
    fn a_new_leader_counts_the_reason_for_its_election() {
        let asked = [role(Role::PreCandidate, 1), role(Role::Candidate, 2), role(Role::Leader, 2)];
        let election = [role(Role::Candidate, 2), role(Role::Leader, 2)];
        let chosen = |term| [&[Fact::ChosenAsNearer { term: Term(term) }], &election[..]].concat();
        let (chosen_now, chosen_before) = (chosen(1), chosen(0));
        let alone = [role(Role::Leader, 1)];
        let cases: [(&str, Option<u64>, bool, &[Fact]); 8] = [
            ("start", None, true, &asked),
            ("start", None, true, &alone),
            ("leader_silent", Some(2), true, &asked),
            ("leader_disconnected", Some(2), false, &asked),
            ("majority_lost", Some(1), true, &asked),
            ("handed_over", Some(2), true, &election),
            ("nearer_to_majority", Some(2), true, &chosen_now),
            ("handed_over", Some(2), true, &chosen_before),
        ];
        for (reason, before, connected, facts) in cases {
            let leadership = Leadership::default();
            before.iter().for_each(|before| leadership.record(OWN, &leader(*before), &|_| true));
            facts.iter().for_each(|fact| leadership.record(OWN, fact, &|_| connected));
            let mut text = String::new();
            leadership.render(&mut Exposition::new(&mut text));
            let counted = text.lines().filter(|line| line.starts_with("holdfast_elections"));
            let counted: Vec<&str> = counted.filter(|line| !line.ends_with(" 0")).collect();
            assert_eq!(counted, [format!("holdfast_elections_won_total{{reason=\"{reason}\"}} 1")]);
        }
    }

    #[test]
    fn a_former_leader_counts_why_it_lost_the_leadership() {
        let leadership = Leadership::default();
        let facts = [
            role(Role::Leader, 2),
            role(Role::Follower, 2),
            role(Role::Leader, 3),
            role(Role::Follower, 4),
            Fact::LeadershipOffered { to: MemberId(2), term: Term(4) },
        ];
        facts.iter().for_each(|fact| leadership.record(OWN, fact, &|_| true));
        let counts = [&leadership.lost_majority, &leadership.followed, &leadership.offers];
        assert_eq!(counts.map(Counter::get), [1, 1, 1]);
    }
}
