//! Records the roles of the members and the faults over time, for the HTML page of a run.

use std::time::Duration;

use holdfast_core::api::status;
use holdfast_core::node::fact::Fact;
use holdfast_report::{Fault, Member, Role};

use super::Seen;
use crate::hardware::clock::Moment;

/// What has happened to the members of a run.
#[derive(Default)]
pub(crate) struct Timeline {
    pub members: Vec<Member>,
    pub faults: Vec<Fault>,
    /// The time from which the clients send no more requests.
    pub quiet: Option<Moment>,
}

impl Timeline {
    pub(super) fn see(&mut self, seen: &Seen<'_>, now: Moment) {
        let (member, role, term) = match seen {
            Seen::Booted { member, term, .. } => (member, Role::Follower, Some(term.0)),
            Seen::Stopped { member } => (member, Role::Down, None),
            Seen::Fact { member, fact: Fact::BecameRole { role, term } } => {
                let role = match role {
                    status::Role::Follower => Role::Follower,
                    status::Role::PreCandidate | status::Role::Candidate => Role::Candidate,
                    status::Role::Leader => Role::Leader,
                    status::Role::Learner => Role::Learner,
                };
                (member, role, Some(term.0))
            }
            // A follower can enter a new term without changing its role, so this fact updates the term.
            Seen::Fact { member, fact: Fact::LeaderChanged { term, .. } } => {
                let last = self.members.get(*member).and_then(|member| member.roles.last());
                (member, last.map_or(Role::Follower, |span| span.role), Some(term.0))
            }
            Seen::Quiet => return self.quiet = Some(now),
            _ => return,
        };
        for number in self.members.len()..=*member {
            self.members.push(Member { name: format!("m{number}"), roles: Vec::new() });
        }
        self.members[*member].observe(now.since(Moment(0)), role, term);
    }

    /// The part of `text` before the first colon is the label of the fault.
    pub(super) fn add_fault(&mut self, text: String, now: Moment, lasts: Duration) {
        let kind = text.split(':').next().unwrap_or_default().to_owned();
        let begin = now.since(Moment(0));
        self.faults.push(Fault { begin, end: begin + lasts, kind, text });
    }
}
