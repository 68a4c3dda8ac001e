//! An operator who follows the advice in error messages. Law O4 says that this keeps the chosen data.
//!
//! The operator first chooses the member whose data are to be kept. Then it reads one message at a
//! time, and applies the message's remedy if its condition holds. Otherwise it applies the first
//! remedy in the manual whose condition holds. It knows no other way to repair a cluster.
//!
//! Worked example: m2 says that it contradicts the majority, and the operator has chosen m2. The others do not
//! serve its data, so the operator forces a new cluster on m2, and adds m0 and m1.

use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::advice::{Case, Step};
use holdfast_core::id::MemberId;

use super::site::{Site, peer_url};

/// The most remedies that may be needed until the cluster works again.
const REMEDIES_MAX: usize = 12;

/// The longest wait for a command.
const PATIENCE: Duration = Duration::from_secs(20);

struct Operator<'a> {
    site: &'a mut Site,
    chosen: usize,
    /// The keys of the member whose data the operator wants to keep.
    wanted: Vec<u32>,
    /// The number of members that the operator has added.
    added: u64,
}

pub(super) fn follow_advice(site: &mut Site) {
    site.clients.forget_writes();
    site.run_for(Duration::from_secs(1));
    // A removed member cannot lead a cluster again. Only a restore could recover its data.
    let has_data = |at: &usize| {
        let seen = site.machines[*at].last_seen.as_ref();
        seen.is_some_and(|(id, history)| !history.is_empty() && !site.removed.contains(id))
    };
    let copies: Vec<usize> = (0..site.machines.len()).filter(has_data).collect();
    let Some(&chosen) = copies.get(site.rng.below(copies.len().max(1) as u64) as usize) else {
        return;
    };
    let (_, wanted) = site.machines[chosen].last_seen.clone().expect("it has data");
    site.say(|| format!("the operator chooses m{chosen}"));
    if let Err(what) = (Operator { site, chosen, wanted, added: 0 }).repair() {
        site.broke("O4", format!("the operator has chosen m{chosen}: {what}"));
    }
}

impl Operator<'_> {
    fn repair(&mut self) -> Result<(), String> {
        for _ in 0..REMEDIES_MAX {
            self.let_settle();
            self.site.count("O4");
            let others = (0..self.site.machines.len()).filter(|at| *at != self.chosen);
            let mut all = match self.serves(self.chosen) {
                true => others.chain([self.chosen]).collect::<Vec<_>>().into_iter(),
                false => [self.chosen].into_iter().chain(others).collect::<Vec<_>>().into_iter(),
            };
            let Some((at, (finding, logged, peers))) =
                all.find_map(|at| Some((at, self.site.machines[at].message.clone()?)))
            else {
                return match self.serves(self.chosen) {
                    true => Ok(()),
                    false => {
                        Err("it does not serve all its writes, and no member says what to do"
                            .into())
                    }
                };
            };
            // The logged remedy is skipped if it assumes a lost majority although the chosen member
            // serves. A member cannot know whether the others have a majority.
            let logged = Some(&logged)
                .filter(|(case, _)| *case != Case::MajorityIsLost || !self.serves(self.chosen));
            let remedy = logged
                .into_iter()
                .chain(finding.remedies())
                .find(|(case, _)| self.holds(*case, at));
            let (case, steps) = remedy.ok_or(format!("no remedy of {finding:?} fits m{at}"))?;
            self.site.say(|| format!("the operator follows {finding:?}, {case:?} of m{at}"));
            let old_name = self.listed_name(at);
            for step in *steps {
                self.carry_out(*step, at, &peers, old_name.clone());
            }
        }
        Err(format!("{REMEDIES_MAX} remedies do not end the messages"))
    }

    /// Waits until each member serves or has had time to log why it does not.
    fn let_settle(&mut self) {
        let (began, timeout) = (self.site.now, self.site.config.limits.election_timeout);
        let is_fine = |site: &Site, at: usize| {
            let served_at = site.process(at).and_then(|process| process.observed.served_at);
            served_at > Some(began)
                || site.process(at).is_none() && site.machines[at].waiting.is_none()
        };
        let all = self.site.machines.len();
        let most = timeout * 12 + super::MEETING;
        self.site.wait(most, |site| (0..all).all(|at| is_fine(site, at)));
        self.site.put(self.chosen);
        self.site.run_for(timeout * 2);
    }

    fn serves(&self, at: usize) -> bool {
        let recent = self.site.config.limits.election_timeout * 2;
        self.site.process(at).is_some_and(|process| {
            process.observed.served_at.is_some_and(|at| self.site.now.since(at) <= recent)
                && process.observed.history.starts_with(&self.wanted)
        })
    }

    /// The member list of the chosen member.
    fn members(&self) -> Vec<Member> {
        members(self.site, self.chosen)
    }

    /// The name under which a running member lists itself.
    fn listed_name(&self, at: usize) -> Option<String> {
        let id = self.site.process(at)?.id;
        let own = members(self.site, at).into_iter().find(|it| it.id == id)?;
        Some(own.name).filter(|name| !name.is_empty())
    }

    fn holds(&self, case: Case, at: usize) -> bool {
        let others_serve = at != self.chosen && self.serves(self.chosen);
        let own = self.site.process(at);
        let id = |at| self.site.process(at).map(|process| process.id);
        match case {
            Case::OthersServe => others_serve,
            Case::ThisServes => self.serves(at),
            Case::DataAreElsewhere => others_serve && self.site.machines[at].unmounted.is_some(),
            Case::HasMoved => {
                let is_listed =
                    self.members().iter().any(|it| Some(it.id) == own.map(|own| own.id));
                let is_taken = self.members().iter().any(|it| it.peer_urls == [peer_url(at)]);
                others_serve && is_listed && !is_taken
            }
            Case::IsCopy => {
                let mut running = self.site.running().into_iter();
                at != self.chosen && running.any(|other| other != at && id(other) == id(at))
            }
            Case::WasRenamed => {
                let mut others = self.site.running().into_iter().filter(|other| *other != at);
                let is_taken =
                    members(self.site, at).iter().any(|it| it.peer_urls == [peer_url(at)]);
                own.is_some_and(|own| own.observed.history.starts_with(&self.wanted))
                    && self
                        .listed_name(at)
                        .is_some_and(|it| it != self.site.machines[at].flags.name)
                    && !is_taken
                    && !others_serve
                    && others.all(|other| id(other) != id(at))
            }
            Case::MajorityIsLost => true,
            // These cases never apply: the operator has started all members, wants data, and has no
            // backups, and a simulated machine has no paths.
            Case::MembersAreDown
            | Case::NewOnPurpose
            | Case::OthersWereRestored
            | Case::DataAreWanted
            | Case::NewFolderIsWanted
            | Case::TakeoverGoesOn
            | Case::TakeoverEnds
            | Case::IsLastCopy => false,
        }
    }

    fn carry_out(&mut self, step: Step, at: usize, peers: &[MemberId], old_name: Option<String>) {
        let chosen = self.chosen;
        match step {
            Step::Stop => self.retire(at),
            Step::Start => self.site.start(at),
            Step::StartWithListedName => {
                let name = old_name.expect("the case has required it");
                self.site.machines[at].flags.name = name;
                self.site.start(at);
                self.let_settle();
            }
            Step::MoveAside => drop(self.site.change_disk(at, None)),
            Step::PutDataBack => {
                let own = self.site.machines[at].unmounted.take();
                self.site.change_disk(at, own);
            }
            Step::Replace => self.replace(at),
            Step::UpdateUrls => self.update_urls(at),
            Step::CorrectUrls => self.update_urls(chosen),
            Step::ReplacePeers => self.replace_peers(at, peers),
            Step::StopAll => (0..self.site.machines.len()).for_each(|at| self.retire(at)),
            Step::Force => {
                self.site.machines[chosen].slot.forced = true;
                self.site.start(chosen);
                self.site.machines[chosen].slot.forced = false;
                self.site.wait(PATIENCE, |site| members(site, chosen).len() == 1);
                self.site.run_for(self.site.config.limits.election_timeout * 3);
            }
            Step::RejoinOthers => {
                for other in (0..self.site.founders()).filter(|other| *other != chosen) {
                    self.site.change_disk(other, None);
                    self.add(other, false);
                }
            }
            Step::StartOthers
            | Step::SaveSnapshot
            | Step::PutFolderBack
            | Step::StopPeers
            | Step::RestoreSame
            | Step::RestoreFromThis
            | Step::FreeSpace
            | Step::JoinAsShadow
            | Step::GoBack => {
                unreachable!("the case of {step:?} never holds")
            }
        }
    }

    fn retire(&mut self, at: usize) {
        self.site.stop(at);
        (self.site.machines[at].is_in_use, self.site.machines[at].message) = (false, None);
    }

    /// Replaces the peers that the message of `at` names, whether they run or not.
    fn replace_peers(&mut self, at: usize, peers: &[MemberId]) {
        for other in self.site.running() {
            let id = self.site.process(other).map(|it| it.id);
            if let Some(id) = id.filter(|id| other != at && peers.contains(id)) {
                self.site.change_disk(other, None);
                self.replace(other);
                // Also removed by id: the peer may be listed with another machine's URLs.
                if self.site.process(self.chosen).is_none_or(|it| it.id != id) {
                    self.remove(id);
                }
            }
        }
        for other in 0..self.site.machines.len() {
            let is_named =
                |it: &Member| peers.contains(&it.id) && it.peer_urls == [peer_url(other)];
            if self.site.process(other).is_none() && self.members().iter().any(is_named) {
                self.site.change_disk(other, None);
                self.replace(other);
            }
        }
    }

    /// Imitates `ctl member replace`. The operator starts the machine even if the command fails.
    fn replace(&mut self, at: usize) {
        let chosen = self.site.process(self.chosen).map(|process| process.id);
        if self.members().iter().any(|it| Some(it.id) == chosen && it.peer_urls == [peer_url(at)]) {
            // The real command refuses in this case, and tells the operator to update the URLs first.
            self.update_urls(self.chosen);
        }
        let old =
            self.members().into_iter().find(|it| it.peer_urls == [peer_url(at)]).map(|it| it.id);
        match old.is_none_or(|id| self.remove(id)) {
            true => self.add(at, true),
            false => self.site.start(at),
        }
    }

    fn remove(&mut self, id: MemberId) -> bool {
        self.change(MemberChange::Remove { id }, |members| members.iter().all(|it| it.id != id))
    }

    fn add(&mut self, at: usize, is_learner: bool) {
        self.added += 1;
        let (id, peer_urls) = (MemberId(0x1000 + self.added), vec![peer_url(at)]);
        let has = |is_wanted: fn(&Member) -> bool| {
            move |members: &[Member]| members.iter().any(|it| it.id == id && is_wanted(it))
        };
        let add = MemberChange::Add { id, peer_urls, is_learner, learners_max: u64::MAX };
        let is_added = self.change(add, has(|_| true));
        self.site.start(at);
        let (chosen, has_started) = (self.chosen, has(|member| !member.name.is_empty()));
        if is_added && self.site.wait(PATIENCE, |site| has_started(&members(site, chosen))) {
            self.change(MemberChange::Promote { id }, has(|member| !member.is_learner));
        }
    }

    fn update_urls(&mut self, at: usize) {
        let Some(id) = self.site.process(at).map(|process| process.id) else { return };
        let has_url = |members: &[Member]| {
            members.iter().any(|it| it.id == id && it.peer_urls == [peer_url(at)])
        };
        self.change(MemberChange::Update { id, peer_urls: vec![peer_url(at)] }, has_url);
    }

    /// Retries a membership change at the chosen member. Returns whether it has taken effect.
    fn change(&mut self, change: MemberChange, is_done: impl Fn(&[Member]) -> bool) -> bool {
        let (chosen, pause) = (self.chosen, Duration::from_secs(2));
        for _ in 0..PATIENCE.as_secs() / pause.as_secs() {
            if !is_done(&self.members()) {
                self.site.propose(chosen, Op::Member(change.clone()));
                self.site.wait(pause, |site| is_done(&members(site, chosen)));
            }
        }
        is_done(&self.members())
    }
}

fn members(site: &Site, at: usize) -> Vec<Member> {
    let known = site.process(at).map(|process| process.admission.membership());
    known.iter().flat_map(|known| known.members.values().cloned()).collect()
}
