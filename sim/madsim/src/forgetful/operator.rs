//! The forgetful operator's commands, and its way back to three members after each episode.
//!
//! A command that may give up writes begins a new side (`laws.rs`). What the side owes follows from
//! the flags, and from the copies that the simulator knows to be reachable. It never depends on
//! what the product decides.

mod episodes;

use std::fmt::Display;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, Revision};
use holdfast_core::support::rng::Rng;
use madsim::time::sleep;

use super::HOSTS;
use super::backup::Backup;
use super::clients::{ask, connect, write};
use super::laws::{Key, Keys, Side};
use super::site::Site;
use crate::host::{crash, start_if_due};
use crate::world::settings::InitialCluster;
use crate::world::{World, truth};

const EPISODES: usize = 4;

/// The longest wait for something that a healthy cluster does.
const PATIENCE: Duration = Duration::from_secs(30);

/// The time after which a process answers its peers.
const STARTING: Duration = Duration::from_secs(1);

/// The time in which a member of the same cluster shows a write.
const FOLLOWING: Duration = Duration::from_secs(4);

const STEP: Duration = Duration::from_millis(100);

/// `Err` says what the operator has waited for in vain.
type Outcome<T = ()> = Result<T, String>;

struct Operator<'a> {
    world: &'a World,
    site: &'a Site,
    rng: Rng,
    has_archive: bool,
    /// The side and the id of the cluster that the last episode has left.
    side: Side,
    cluster: ClusterId,
    /// A snapshot from an earlier episode.
    snapshot: Option<Backup>,
}

pub(super) async fn play(world: &World, site: &Site, mut rng: Rng) -> Outcome {
    let has_archive = rng.chance(70);
    let side = site.ledger.borrow_mut().begin_side(None, Keys::new());
    let cluster = ClusterId(0);
    let mut operator = Operator { world, site, rng, has_archive, side, cluster, snapshot: None };
    for host in 0..HOSTS {
        (site.unit(host).initial, site.unit(host).archives) = (founders(), has_archive);
        operator.start(host).await;
    }
    operator.complete_cluster().await?;
    for _ in 0..EPISODES {
        operator.play_episode().await?;
        operator.complete_cluster().await?;
    }
    Ok(())
}

fn founders() -> InitialCluster {
    InitialCluster { hosts: (0..HOSTS).collect(), is_new: true }
}

fn others(host: usize) -> impl Iterator<Item = usize> + Clone {
    (0..HOSTS).filter(move |other| *other != host)
}

impl Operator<'_> {
    fn say(&self, what: impl Display) {
        self.world.note(format_args!("the operator {what}"));
        self.site.doing.replace(what.to_string());
    }

    async fn pause(&mut self, most_ms: u64) {
        sleep(Duration::from_millis(self.rng.below(most_ms))).await;
    }

    fn runs(&self, host: usize) -> bool {
        self.world.hosts[host].process().is_some()
    }

    /// Starts a host with the flags in its unit.
    async fn start(&self, host: usize) {
        let side = self.side_at_start(host);
        let config = {
            let unit = &mut *self.site.unit(host);
            (unit.side, unit.started, unit.end, unit.accepts_loss) = (side, truth(), None, false);
            self.say(format_args!("has started h{host} with {:?}", unit.flags()));
            unit.config(self.world, host)
        };
        {
            let mut state = self.world.hosts[host].state.borrow_mut();
            (state.config, state.down_until) = (Some(config), truth());
        }
        start_if_due(self.world, &self.world.hosts[host]);
        sleep(STEP / 100).await;
    }

    /// `--force-new-cluster` gives up what only stopped peers hold. With one running peer, two of
    /// three members can elect a leader, so the flag gives up nothing.
    fn side_at_start(&self, host: usize) -> Side {
        let unit = self.site.unit(host);
        let answers = |peer| {
            let other = self.site.unit(peer);
            self.runs(peer) && other.side == unit.side && truth().since(other.started) >= STARTING
        };
        if !unit.forces || others(host).any(answers) {
            return unit.side;
        }
        let mut held = unit.holds.clone();
        if unit.archives && !unit.accepts_loss {
            held.extend(self.site.archived(self.cluster));
        }
        let mut ledger = self.site.ledger.borrow_mut();
        let owed = &ledger.owed(unit.side) & &held;
        ledger.begin_side(Some(unit.side), owed)
    }

    /// Kills a process, or cuts its power.
    async fn stop(&mut self, host: usize) {
        self.world.hosts[host].state.borrow_mut().config = None;
        crash(self.world, &self.world.hosts[host], self.rng.chance(30), Duration::ZERO);
        // The store may still carry out the last requests of the process.
        sleep(STEP / 10).await;
    }

    async fn stop_all(&mut self) {
        for host in 0..HOSTS {
            self.stop(host).await;
        }
    }

    async fn wipe(&mut self, host: usize) {
        self.stop(host).await;
        self.say(format_args!("has wiped h{host}"));
        self.world.hosts[host].empty(&self.world.config);
        self.site.unit(host).holds.clear();
    }

    /// Repeats `attempt` until it succeeds.
    async fn wait<T>(&self, what: &str, attempt: impl AsyncFnMut() -> Option<T>) -> Outcome<T> {
        within(PATIENCE, attempt).await.ok_or_else(|| {
            let end = |host| Some(format!("; h{host}: {}", self.site.unit(host).end.as_ref()?));
            let ends: String = (0..HOSTS).filter_map(end).collect();
            format!("the operator {}, and waits in vain for {what}{ends}", self.site.doing.borrow())
        })
    }

    async fn put(&self, host: usize) -> Option<(Key, Revision)> {
        write(self.world, self.site, &connect(self.world, host).await?).await
    }

    /// Waits until a host acknowledges a write. Starts a member again if it has ended, and then
    /// without `--force-new-cluster`.
    async fn find_serving(&mut self) -> Outcome<(usize, Key)> {
        let first = self.rng.below(HOSTS as u64) as usize;
        let attempt = async || {
            for host in (first..HOSTS).chain(0..first) {
                if self.site.unit(host).end.is_some() {
                    self.site.unit(host).forces = false;
                    self.start(host).await;
                }
                if let Some((key, _)) = self.put(host).await {
                    return Some((host, key));
                }
            }
            None
        };
        self.wait("a write", attempt).await
    }

    /// Chooses a host that serves, and replaces the members that do not follow it. Then waits until
    /// the archive has caught up.
    async fn complete_cluster(&mut self) -> Outcome {
        let (main, key) = self.find_serving().await?;
        self.side = self.site.unit(main).side;
        let member = self.world.hosts[main].state.borrow().member.clone();
        self.cluster = member.expect("it serves").1.cluster;
        let site = self.site;
        let lacks = |host: &usize| !site.unit(*host).holds.contains(&key);
        let is_idle = |host: usize| !self.runs(host) || !lacks(&host);
        within(FOLLOWING, async || others(main).all(is_idle).then_some(())).await;
        let strays = Vec::from_iter(others(main).filter(|host| lacks(host) || !self.runs(*host)));
        for host in &strays {
            self.wipe(*host).await;
        }
        others(main).for_each(|host| site.unit(host).side = self.side);
        for host in strays {
            self.replace(host, main).await?;
        }
        let (key, _) = self.wait("a write", async || self.put(main).await).await?;
        let have =
            async || (0..HOSTS).all(|host| site.unit(host).holds.contains(&key)).then_some(());
        self.wait("all members", have).await?;
        self.await_archive(key).await
    }

    async fn await_archive(&self, key: Key) -> Outcome {
        let has_key = || !self.has_archive || self.site.archived(self.cluster).contains(&key);
        self.wait("the archive", async || has_key().then_some(())).await
    }

    async fn members(&self, main: usize) -> Option<Vec<Member>> {
        let list = Query::MemberList { linearizable: false };
        match ask(self.world, &connect(self.world, main).await?, &list).await?.body {
            AnswerBody::MemberList(members) => Some(members),
            _ => unreachable!("the query chooses the decoder"),
        }
    }

    /// Gives a wiped host a new member. The flags of its former member stay in its unit.
    async fn replace(&mut self, host: usize, main: usize) -> Outcome {
        let world = self.world;
        let is_at = |host, member: &Member| member.peer_urls == [world.peer_url(host)];
        let add = async || {
            let members = self.members(main).await?;
            let change = match members.iter().find(|member| is_at(host, member)) {
                Some(member) if member.name.is_empty() => return Some(members),
                Some(member) => Write::MemberChange(MemberChange::Remove { id: member.id }),
                None => {
                    Write::MemberAdd { peer_urls: vec![world.peer_url(host)], is_learner: false }
                }
            };
            ask(world, &connect(world, main).await?, &Query::Write(change)).await;
            None
        };
        let members = self.wait("a new member", add).await?;
        let hosts = (0..HOSTS).filter(|host| members.iter().any(|member| is_at(*host, member)));
        self.site.unit(host).initial = InitialCluster { hosts: hosts.collect(), is_new: false };
        self.site.unit(host).archives = self.has_archive;
        let join = async || {
            if !self.runs(host) {
                self.start(host).await;
            }
            self.put(host).await.map(drop)
        };
        self.wait("the new member's first write", join).await
    }
}

/// Repeats `attempt` until it succeeds, or the time is over.
async fn within<T>(most: Duration, mut attempt: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let end = truth().after(most);
    while truth() < end {
        if let Some(done) = attempt().await {
            return Some(done);
        }
        sleep(STEP).await;
    }
    None
}
