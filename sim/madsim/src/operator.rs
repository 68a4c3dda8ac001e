//! The operator: changes the membership, and installs and retires the members' machines.
//!
//! The operator repeats a request until the committed log shows its effect. Each member in the
//! committed membership gets a machine with an empty disk. The machine of a removed member is
//! retired some seconds later.
//!
//! Worked example: h1 has lost its disk. The operator removes its member, and adds a learner with the
//! same URL. h1 starts with the flags that it had as a founder, and its peers tell it its new id.

use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::response::Member;
use holdfast_core::api::status::Role;
use holdfast_core::id::MemberId;
use holdfast_core::support::rng::Rng;
use holdfast_sim::config::RngPurpose;
use madsim::time::sleep;

use crate::clients::{Call, Channel, User};
use crate::host::{crash, lose_disk};
use crate::world::host_state::Host;
use crate::world::settings::InitialCluster;
use crate::world::{TICK, World};

/// The time for which a removed member may go on running.
const GRACE: Duration = Duration::from_secs(3);

/// The time after which the operator gives up a request.
const PATIENCE: Duration = Duration::from_secs(8);

/// Installs and retires the machine of one host, for ever.
pub(crate) async fn operate(world: &World, host: &Host) {
    let is_removed = || host.id().is_some_and(|id| world.model().removed().contains(&id));
    loop {
        sleep(TICK * 10).await;
        if is_removed() {
            sleep(GRACE).await;
            if is_removed() {
                retire(world, host);
            }
        }
        let listed = listed_at(world, host).filter(|_| world.forced.get().is_none());
        if let Some(member) = listed.filter(|_| !host.is_in_use()) {
            install(world, host, &member);
        }
    }
}

/// The member of the committed log that has the URL of this host.
fn listed_at(world: &World, host: &Host) -> Option<Member> {
    let mut members = world.members().into_iter();
    members.find(|(its, _)| its.number == host.number).map(|(_, member)| member)
}

fn install(world: &World, host: &Host, member: &Member) {
    let hosts: Vec<usize> = world.members().iter().map(|(host, _)| host.number).collect();
    let founders: Vec<usize> = (0..world.config.members).collect();
    // The host's own random generator is not used: its state depends on earlier faults, which
    // shrinking leaves out.
    let mut rng = RngPurpose::Members.rng(world.config.seed).fork(1_000 + host.number as u64);
    // After `ctl member replace`, a founder may keep its flags.
    let is_founder = founders.contains(&host.number) && founders.iter().all(|n| hosts.contains(n));
    let is_new = is_founder && founders.len() > 1 && member.is_learner && rng.chance(60);
    let initial = InitialCluster { hosts: if is_new { founders } else { hosts }, is_new };
    host.state.borrow_mut().config = Some(world.settings.config(host.number, &initial));
    world.note(format_args!(
        "h{} is installed for {}, as founder: {is_new}",
        host.number, member.id
    ));
}

/// Switches a machine off, and empties its disk.
pub(crate) fn retire(world: &World, host: &Host) {
    world.note(format_args!("h{} is retired", host.number));
    crash(world, host, false, Duration::ZERO);
    lose_disk(world, host, Duration::ZERO);
    host.state.borrow_mut().config = None;
}

pub(crate) struct Operator<'a> {
    pub world: &'a World,
    pub rng: Rng,
}

impl Operator<'_> {
    /// Adds a member on a host that is not in use, as a voter or through a learner.
    pub(crate) async fn add(&mut self, host: &Host, is_learner: bool) {
        let world = self.world;
        let add = Write::MemberAdd { peer_urls: vec![world.peer_url(host.number)], is_learner };
        self.insist(add, || listed_at(world, host).is_some()).await;
        let Some(Member { id, .. }) = listed_at(world, host) else { return };
        let is_voter = || world.model().members().get(&id).is_none_or(|member| !member.is_learner);
        self.insist(Write::MemberChange(MemberChange::Promote { id }), is_voter).await;
    }

    pub(crate) async fn remove(&mut self, id: MemberId) {
        let world = self.world;
        let is_removed = || world.model().removed().contains(&id);
        self.insist(Write::MemberChange(MemberChange::Remove { id }), is_removed).await;
    }

    /// Sends a request to one member after the other, until `is_done`.
    async fn insist(&mut self, write: Write, is_done: impl Fn() -> bool) {
        let world = self.world;
        let attempt = async || {
            if is_done() {
                return Ok(());
            }
            let may_serve = |host: &&Host| {
                host.is_serving()
                    && host.status().is_some_and(|status| status.role != Role::Learner)
            };
            let hosts: Vec<&Host> = world.hosts.iter().filter(may_serve).collect();
            let host = hosts.get(self.rng.below(hosts.len().max(1) as u64) as usize);
            let failed = |why: &str| format!("the operator's {write:?} fails: {why}");
            let host = host.ok_or_else(|| failed("no member serves"))?;
            let channel = Channel::open(world, host.number).await;
            let channel = channel.ok_or_else(|| failed("there is no connection"))?;
            let client = world.config.work.clients + world.config.work.watchers;
            let call =
                Call { client, user: User::of(world, 0), multi_step: false, patience: PATIENCE };
            let (_, answered) = call.make(world, &channel, Query::Write(write.clone())).await;
            world.count(|counts| counts.members_changed += u64::from(answered.is_ok()));
            if let Err(why) = answered {
                sleep(Duration::from_millis(self.rng.between(100, 700))).await;
                return Err(failed(why.text()));
            }
            Ok(())
        };
        world.eventually("V2", attempt).await;
    }
}
