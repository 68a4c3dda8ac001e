//! The start of a process on an empty disk.
//!
//! With `--auto-replace`, the shipped [`Newcomer`] decides. Without the flag, this file follows
//! `server/host/src/start/join.rs`, which needs real connections.

use holdfast_core::api::response::Member;
use holdfast_core::fencing::newcomer::{Claim, Listing, Newcomer, Next, Survey};
use holdfast_core::node;
use holdfast_core::node::input::Input;

use super::site::{Site, peer_url};
use crate::config::{CLUSTER, member_id};

/// A process that has no id yet.
pub(super) struct Waiting(Newcomer);

impl Site {
    pub(crate) fn wait_for_identity(&mut self, at: usize) {
        let may_found = at < self.founders();
        self.machines[at].waiting = Some(Waiting(Newcomer { may_found, has_run: false }));
    }

    /// Lets a process without a member id query its peers once.
    pub(crate) fn seek_identity(&mut self, at: usize) {
        let Some(Waiting(mut newcomer)) = self.machines[at].waiting else { return };
        let is_own = |member: &Member| member.peer_urls == [peer_url(at)];
        let survey = self.survey(at, is_own);
        if !self.config.limits.auto_replace {
            return self.start_by_flags(at, &survey.listings, is_own);
        }
        let next = newcomer.next(&survey, is_own);
        self.machines[at].waiting = Some(Waiting(newcomer));
        match next {
            Next::Found => self.start_as(at, member_id(at), &[]),
            Next::Join(id, listing) => self.start_as(at, id, &listing.members),
            Next::Claim(_, member) => {
                let now = self.instant();
                for other in self.answering(at) {
                    let process = self.machines[other].process.as_mut().expect("it runs");
                    process
                        .driver
                        .step(now, Input::Claimed(Claim { member, has_certificate: false }));
                }
            }
            Next::Wait(_) => {}
        }
    }

    fn answering(&self, at: usize) -> Vec<usize> {
        self.running().into_iter().filter(|other| self.reaches(at, *other)).collect()
    }

    fn survey(&self, at: usize, is_own: impl Fn(&Member) -> bool) -> Survey {
        let asked = self.answering(at).into_iter().filter_map(|other| self.process(other));
        let listings: Vec<Listing> =
            asked.map(|other| other.admission.listing(CLUSTER, self.genesis.clone())).collect();
        let listed = listings.iter().flat_map(|listing| &listing.members);
        let others = || (0..self.founders()).filter(|other| *other != at);
        let is_empty =
            |other: usize| self.machines[other].waiting.is_some() && self.reaches(at, other);
        Survey {
            dialled: listed.filter(|one| is_own(one)).map(|one| (CLUSTER, one.id)).collect(),
            are_all_empty: others().all(is_empty),
            have_all_answered: others().all(|it| is_empty(it) || self.answering(at).contains(&it)),
            listings,
        }
    }

    fn start_by_flags(
        &mut self,
        at: usize,
        listings: &[Listing],
        is_own: impl Fn(&Member) -> bool,
    ) {
        let own = || {
            listings.iter().flat_map(|it| {
                it.members.iter().filter(|one| is_own(one)).map(move |one| (one, it))
            })
        };
        // The operator passes the flags that `member add` has printed.
        let added = own().filter(|(one, _)| one.name.is_empty()).max_by_key(|(one, _)| one.id);
        if let Some((member, listing)) = added {
            self.start_as(at, member.id, &listing.members);
        } else if at >= self.founders() || own().any(|(one, _)| !one.client_urls.is_empty()) {
            self.exit(at, &node::reborn(member_id(at)));
        } else {
            self.start_as(at, member_id(at), &[]);
        }
    }
}
