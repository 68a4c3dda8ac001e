//! An operator who follows the advice in error messages. Law O4 says that this keeps the chosen data.
//!
//! The operator first chooses the member whose data are to be kept. Then it reads one message at a
//! time, and applies the message's remedy if its condition holds. Otherwise it applies the first
//! remedy in the manual whose condition holds. It knows no other way to repair a cluster.
//!
//! Worked example: h2 says that it contradicts the majority, and the operator has chosen h2. The others do not
//! serve its data, so the operator forces a new cluster on h2, and adds h0 and h1.

use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::Write;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::advice::{Case, Step};
use holdfast_core::id::MemberId;

use super::operator::Operator;
use crate::site::Site;
use crate::site::clients::Key;
use crate::world::{TICK, truth};

/// The most remedies that may be needed until the cluster works again.
const REMEDIES_MAX: usize = 12;

/// The longest wait for a command.
const PATIENCE: Duration = Duration::from_secs(20);

struct Repair<'a> {
    operator: &'a mut Operator,
    site: &'a Site,
    chosen: usize,
    /// The keys of the member whose data the operator wants to keep.
    wanted: Rc<[Key]>,
}

pub(super) async fn follow_advice(operator: &mut Operator) {
    let site = &*operator.site.clone();
    operator.clients.forget_writes();
    operator.run_for(Duration::from_secs(1)).await;
    // A removed member cannot lead a cluster again. Only a restore could recover its data.
    let data = |at: usize| {
        let (id, history) = site.unit(at).last_seen.clone()?;
        (!history.is_empty() && !site.traffic.borrow().removed.contains(&id))
            .then_some((at, history))
    };
    let copies = Vec::from_iter(site.hosts().filter_map(data));
    let drawn = copies.get(operator.rng.below(copies.len().max(1) as u64) as usize);
    let Some((chosen, wanted)) = drawn.cloned() else { return };
    site.say(format_args!("chooses h{chosen}"));
    if let Err(what) = (Repair { operator, site, chosen, wanted }).run().await {
        site.broke("O4", format!("h{chosen} is chosen: {what}"));
    }
}

impl Repair<'_> {
    async fn run(&mut self) -> Result<(), String> {
        let (site, chosen) = (self.site, self.chosen);
        let mut tries = vec![0; site.hosts().len()];
        for _ in 0..REMEDIES_MAX {
            self.let_settle().await;
            site.count("O4", 1);
            // The message of the chosen member comes first, unless that member serves. A message that
            // has stayed after its remedy waits for the others.
            let (mut all, serves) = (Vec::from_iter(site.hosts()), self.serves(chosen));
            all.sort_by_key(|at| ((*at == chosen) == serves, tries[*at]));
            let Some((at, (finding, logged, peers))) =
                all.into_iter().find_map(|at| Some((at, site.unit(at).message.clone()?)))
            else {
                let silent = "it does not serve all its writes, and no member says what to do";
                return serves.then_some(()).ok_or(silent.into());
            };
            // The logged remedy is skipped if it assumes a lost majority although the chosen member
            // serves. A member cannot know whether the others have a majority.
            let logged = Some(&logged).filter(|(case, _)| *case != Case::MajorityIsLost || !serves);
            let remedy = logged
                .into_iter()
                .chain(finding.remedies())
                .find(|(case, _)| self.holds(*case, at));
            let (case, steps) = remedy.ok_or(format!("no remedy of {finding:?} fits h{at}"))?;
            site.say(format_args!("follows {finding:?}, {case:?} of h{at}"));
            let old_name = self.listed_name(at);
            tries[at] += 1;
            for step in *steps {
                self.carry_out(*step, at, &peers, old_name.clone()).await;
            }
        }
        Err(format!("{REMEDIES_MAX} remedies do not end the messages"))
    }

    /// Waits until each member serves or has had time to log why it does not.
    async fn let_settle(&self) {
        let (began, timeout) = (Some(truth()), self.operator.election_timeout());
        let is_fine = |site: &Site, at| {
            !site.runs(at) || site.member(at).is_some_and(|it| it.served_at > began)
        };
        let most = timeout * 12 + super::MEETING;
        self.operator.wait(most, |site| site.hosts().all(|at| is_fine(site, at))).await;
        self.operator.clients.put(self.chosen);
        self.operator.run_for(timeout * 2).await;
    }

    fn serves(&self, at: usize) -> bool {
        // The put of `let_settle` may be answered at once, and its sleep may end a moment late.
        let recent = self.operator.election_timeout() * 2 + TICK;
        self.site.member(at).is_some_and(|member| {
            member.served_at.is_some_and(|at| truth().since(at) <= recent)
                && member.history.starts_with(&self.wanted)
        })
    }

    fn id(&self, at: usize) -> Option<MemberId> {
        self.site.member(at).map(|member| member.id)
    }

    /// The member that the chosen one lists at the address of a machine.
    fn listed_at(&self, at: usize) -> Option<Member> {
        self.operator.members(self.chosen).into_iter().find(|it| self.operator.is_at(it, at))
    }

    fn lists(&self, id: MemberId) -> bool {
        self.operator.members(self.chosen).iter().any(|it| it.id == id)
    }

    /// The name under which a running member lists itself.
    fn listed_name(&self, at: usize) -> Option<String> {
        let own = self.operator.members(at).into_iter().find(|it| Some(it.id) == self.id(at))?;
        Some(own.name).filter(|name| !name.is_empty())
    }

    fn holds(&self, case: Case, at: usize) -> bool {
        let (site, operator) = (self.site, &*self.operator);
        let others_serve = at != self.chosen && self.serves(self.chosen);
        let has_twin =
            site.running().into_iter().any(|other| other != at && self.id(other) == self.id(at));
        match case {
            Case::OthersServe => others_serve,
            Case::ThisServes => self.serves(at),
            Case::DataAreElsewhere => others_serve && operator.machines[at].unmounted.is_some(),
            Case::HasMoved => {
                let is_listed = self.id(at).is_some_and(|id| self.lists(id));
                others_serve && is_listed && self.listed_at(at).is_none()
            }
            Case::IsCopy => at != self.chosen && has_twin,
            Case::WasRenamed => {
                let name = site.unit(at).name.clone().unwrap_or(format!("h{at}"));
                site.member(at).is_some_and(|own| own.history.starts_with(&self.wanted))
                    && self.listed_name(at).is_some_and(|listed| listed != name)
                    && !operator.members(at).iter().any(|it| operator.is_at(it, at))
                    && !others_serve
                    && !has_twin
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

    async fn carry_out(&mut self, step: Step, at: usize, peers: &[MemberId], name: Option<String>) {
        let (site, chosen) = (self.site, self.chosen);
        match step {
            Step::Stop => self.retire(at).await,
            Step::Start => self.operator.start(at).await,
            Step::StartWithListedName => {
                site.unit(at).name = name;
                self.operator.start(at).await;
                self.let_settle().await;
            }
            Step::MoveAside => drop(self.operator.change_disk(at, None).await),
            Step::PutDataBack => {
                let own = self.operator.machines[at].unmounted.take();
                self.operator.change_disk(at, own).await;
            }
            Step::Replace => self.replace(at).await,
            Step::UpdateUrls => self.update_urls(at).await,
            Step::CorrectUrls => self.update_urls(chosen).await,
            Step::ReplacePeers => self.replace_peers(at, peers).await,
            Step::StopAll => {
                for at in site.hosts() {
                    self.retire(at).await;
                }
            }
            Step::Force => {
                site.unit(chosen).forces = true;
                self.operator.start(chosen).await;
                site.unit(chosen).forces = false;
                self.operator.wait(PATIENCE, |_| self.operator.members(chosen).len() == 1).await;
                self.operator.run_for(self.operator.election_timeout() * 3).await;
            }
            Step::RejoinOthers => {
                for other in (0..self.operator.founders()).filter(|other| *other != chosen) {
                    self.operator.change_disk(other, None).await;
                    self.add(other, false).await;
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

    async fn retire(&mut self, at: usize) {
        self.operator.stop(at).await;
        (self.operator.machines[at].is_in_use, self.site.unit(at).message) = (false, None);
    }

    /// Replaces the peers that the message of `at` names, whether they run or not.
    async fn replace_peers(&mut self, at: usize, peers: &[MemberId]) {
        for other in self.site.running() {
            if let Some(id) = self.id(other).filter(|id| other != at && peers.contains(id)) {
                self.operator.change_disk(other, None).await;
                self.replace(other).await;
                // Also removed by id: the peer may be listed with another machine's URLs.
                if self.id(self.chosen) != Some(id) {
                    self.remove(id).await;
                }
            }
        }
        for other in self.site.hosts() {
            let is_named = self.listed_at(other).is_some_and(|it| peers.contains(&it.id));
            if self.id(other).is_none() && is_named {
                self.operator.change_disk(other, None).await;
                self.replace(other).await;
            }
        }
    }

    /// Imitates `ctl member replace`. The operator starts the machine even if the command fails.
    async fn replace(&mut self, at: usize) {
        let is_chosen = |it: &Member| Some(it.id) == self.id(self.chosen);
        if self.listed_at(at).as_ref().is_some_and(is_chosen) {
            // The real command refuses in this case. It tells the operator to remove the member to whose
            // URLs the chosen one has moved, and to update the URLs first.
            if let Some(displaced) = self.listed_at(self.chosen) {
                self.remove(displaced.id).await;
            }
            self.update_urls(self.chosen).await;
        }
        match self.listed_at(at) {
            Some(old) if is_chosen(&old) || !self.remove(old.id).await => {
                self.operator.start(at).await
            }
            _ => self.add(at, true).await,
        }
    }

    async fn remove(&self, id: MemberId) -> bool {
        self.change(Write::MemberChange(MemberChange::Remove { id }), || !self.lists(id)).await
    }

    async fn add(&mut self, at: usize, is_learner: bool) {
        let add = Write::MemberAdd { peer_urls: vec![self.site.world.peer_url(at)], is_learner };
        let is_new = || self.listed_at(at).is_some_and(|it| it.name.is_empty());
        let is_added = self.change(add, is_new).await;
        self.operator.start(at).await;
        let started = || self.listed_at(at).filter(|it| !it.name.is_empty());
        if is_added
            && self.operator.wait(PATIENCE, |_| started().is_some()).await
            && let Some(Member { id, .. }) = started()
        {
            let promote = Write::MemberChange(MemberChange::Promote { id });
            self.change(promote, || started().is_some_and(|it| !it.is_learner)).await;
        }
    }

    async fn update_urls(&self, at: usize) {
        let Some(id) = self.id(at) else { return };
        let update = MemberChange::Update { id, peer_urls: vec![self.site.world.peer_url(at)] };
        let has_url = || self.listed_at(at).is_some_and(|it| it.id == id);
        self.change(Write::MemberChange(update), has_url).await;
    }

    /// Retries a membership change at the chosen member. Returns whether it has taken effect.
    async fn change(&self, change: Write, is_done: impl Fn() -> bool) -> bool {
        let pause = Duration::from_secs(2);
        for _ in 0..PATIENCE.as_secs() / pause.as_secs() {
            if !is_done() {
                self.operator.clients.command(self.chosen, change.clone());
                self.operator.wait(pause, |_| is_done()).await;
            }
        }
        is_done()
    }
}
