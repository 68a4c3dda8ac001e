//! The forgetful operator's commands, and its way back to three members after each episode.
//!
//! A command that may give up writes begins a new side (`laws.rs`). What the side owes follows from
//! the flags, and from the copies that the simulator knows to be reachable. It never depends on
//! what the product decides.

mod episodes;

use std::cell::{RefCell, RefMut};
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, Revision};
use holdfast_core::support::rng::Rng;
use madsim::time::sleep;

use super::HOSTS;
use super::clients::{CALL, write};
use super::laws::{HostData, Ledger, Side};
use crate::site::Site;
use crate::site::backup::Source;
use crate::site::clients::{Key, Keys, ask, connect};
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

struct Backup {
    source: Source,
    /// The acknowledged keys that it has. A restore of it gives up all others.
    keys: Keys,
}

struct Operator<'a> {
    world: &'a World,
    site: &'a Site,
    ledger: &'a RefCell<Ledger>,
    rng: Rng,
    has_archive: bool,
    /// The side and the id of the cluster that the last episode has left.
    side: Side,
    cluster: ClusterId,
    /// A snapshot from an earlier episode.
    snapshot: Option<Backup>,
}

pub(super) async fn play(site: &Site, ledger: &RefCell<Ledger>, mut rng: Rng) -> Outcome {
    let has_archive = rng.chance(70);
    let side = ledger.borrow_mut().begin_side(None, Keys::new());
    let (world, cluster) = (&*site.world, ClusterId(0));
    let mut operator =
        Operator { world, site, ledger, rng, has_archive, side, cluster, snapshot: None };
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
    fn data(&self, host: usize) -> RefMut<'_, HostData> {
        RefMut::map(self.ledger.borrow_mut(), |ledger| &mut ledger.hosts[host])
    }

    async fn pause(&mut self, most_ms: u64) {
        sleep(Duration::from_millis(self.rng.below(most_ms))).await;
    }

    /// Starts a host with the flags in its unit.
    async fn start(&self, host: usize) {
        let side = self.side_at_start(host);
        self.data(host).side = side;
        self.site.start(host).await;
    }

    /// `--force-new-cluster` gives up what only stopped peers hold. With one running peer, two of
    /// three members can elect a leader, so the flag gives up nothing.
    fn side_at_start(&self, host: usize) -> Side {
        let (unit, side) = (self.site.unit(host), self.data(host).side);
        let answers = |peer| {
            let has_started = truth().since(self.site.unit(peer).started) >= STARTING;
            self.site.runs(peer) && self.data(peer).side == side && has_started
        };
        if !unit.forces || others(host).any(answers) {
            return side;
        }
        let mut held = self.data(host).holds.clone();
        if unit.archives && !unit.accepts_loss {
            held.extend(self.site.archived(self.cluster));
        }
        let mut ledger = self.ledger.borrow_mut();
        let owed = &ledger.owed(side) & &held;
        ledger.begin_side(Some(side), owed)
    }

    /// Kills a process, or cuts its power.
    async fn stop(&mut self, host: usize) {
        self.site.stop(host, self.rng.chance(30)).await;
    }

    async fn stop_all(&mut self) {
        for host in 0..HOSTS {
            self.stop(host).await;
        }
    }

    async fn wipe(&mut self, host: usize) {
        self.stop(host).await;
        self.site.say(format_args!("has wiped h{host}"));
        self.world.hosts[host].empty(&self.world.config);
        self.data(host).holds.clear();
    }

    /// Repeats `attempt` until it succeeds.
    async fn wait<T>(&self, what: &str, attempt: impl AsyncFnMut() -> Option<T>) -> Outcome<T> {
        within(PATIENCE, attempt).await.ok_or_else(|| {
            let end = |host| Some(format!("; h{host}: {}", self.site.unit(host).end.as_ref()?));
            let ends: String = (0..HOSTS).filter_map(end).collect();
            format!("the operator {}, and waits in vain for {what}{ends}", self.site.doing())
        })
    }

    async fn put(&self, host: usize) -> Option<(Key, Revision)> {
        write(self.site, self.ledger, &connect(self.world, host).await?).await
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
        let side = self.data(main).side;
        self.side = side;
        let member = self.world.hosts[main].state.borrow().member.clone();
        self.cluster = member.expect("it serves").1.cluster;
        let lacks = |host: &usize| !self.data(*host).holds.contains(&key);
        let is_idle = |host: usize| !self.site.runs(host) || !lacks(&host);
        within(FOLLOWING, async || others(main).all(is_idle).then_some(())).await;
        let strays =
            Vec::from_iter(others(main).filter(|host| lacks(host) || !self.site.runs(*host)));
        for host in &strays {
            self.wipe(*host).await;
        }
        others(main).for_each(|host| self.data(host).side = self.side);
        for host in strays {
            self.replace(host, main).await?;
        }
        let (key, _) = self.wait("a write", async || self.put(main).await).await?;
        let have =
            async || (0..HOSTS).all(|host| self.data(host).holds.contains(&key)).then_some(());
        self.wait("all members", have).await?;
        self.await_archive(key).await
    }

    async fn await_archive(&self, key: Key) -> Outcome {
        let has_key = || !self.has_archive || self.site.archived(self.cluster).contains(&key);
        self.wait("the archive", async || has_key().then_some(())).await
    }

    async fn members(&self, main: usize) -> Option<Vec<Member>> {
        let list = Query::MemberList { linearizable: false };
        match ask(self.world, &connect(self.world, main).await?, &list, CALL).await?.body {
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
            ask(world, &connect(world, main).await?, &Query::Write(change), CALL).await;
            None
        };
        let members = self.wait("a new member", add).await?;
        let hosts = (0..HOSTS).filter(|host| members.iter().any(|member| is_at(*host, member)));
        self.site.unit(host).initial = InitialCluster { hosts: hosts.collect(), is_new: false };
        self.site.unit(host).archives = self.has_archive;
        let join = async || {
            if !self.site.runs(host) {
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
