//! The clients in the runs with a clumsy operator, and the checks of the laws O2 and O5.
//!
//! Clients put new keys and read all keys, at any process. No request waits for another one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::support::rng::Rng;
use holdfast_sim::hardware::clock::Moment;
use madsim::task::spawn_local;
use madsim::time::sleep;

use crate::clients::Channel;
use crate::site::Site;
use crate::site::clients::{Key, Keys, ask, connect, is_current, put_key, read_keys};
use crate::world::settings::address;
use crate::world::truth;

/// The interval at which clients may send requests.
const ROUND: Duration = Duration::from_millis(100);

/// The time in which a process must have acted on what a peer has told it.
const NOTICE: Duration = Duration::from_secs(1);

pub(super) struct Clients {
    site: Rc<Site>,
    /// The last key that was put.
    pub last_key: Cell<Key>,
    channels: RefCell<BTreeMap<usize, Rc<Channel>>>,
    /// The writes that later reads must see (O2). `None` while the operator changes disks.
    kept: RefCell<Option<Vec<KeptWrite>>>,
    /// The times of the first and the last dial between a member and a peer that has keys.
    contacts: RefCell<BTreeMap<(Incarnation, Incarnation), (Moment, Moment)>>,
}

struct KeptWrite {
    key: Key,
    host: usize,
    /// The voters of that host's cluster.
    voters: Vec<MemberId>,
}

impl Clients {
    /// With `may_spare`, half of the runs give no puts to a member that is empty after five seconds.
    pub(super) fn start(site: Rc<Site>, rng: Rng, may_spare: bool) -> Rc<Clients> {
        let (last_key, channels, kept, contacts) = Default::default();
        let clients = Rc::new(Clients { site, last_key, channels, kept, contacts });
        spawn_local(clients.clone().run(rng, may_spare));
        clients
    }

    async fn run(self: Rc<Self>, mut rng: Rng, may_spare: bool) {
        let spares_empty = rng.chance(50) && may_spare;
        loop {
            sleep(ROUND).await;
            for host in self.site.running() {
                self.note_contacts(host);
                let is_empty = self.site.member(host).is_some_and(|it| it.history.is_empty());
                let is_spared = spares_empty && is_empty && truth().since(Moment(0)).as_secs() > 5;
                if rng.chance(8) && !is_spared {
                    self.put(host);
                }
                if rng.chance(8) {
                    self.send(host, async move |own, channel| own.read(host, channel).await);
                }
            }
        }
    }

    fn patience(&self) -> Duration {
        self.site.world.config.limits.request_timeout
    }

    pub(super) fn keep_writes(&self) {
        self.kept.replace(Some(Vec::new()));
    }

    /// Forgets the acknowledged writes, because the operator changes a disk or begins a new cluster.
    pub(super) fn forget_writes(&self) {
        self.kept.take();
        self.site.traffic.borrow_mut().joined.clear();
    }

    /// Makes a request in a task of its own. A failed request gives up its connection.
    fn send(
        self: &Rc<Self>,
        host: usize,
        request: impl AsyncFnOnce(&Clients, &Channel) -> Option<()> + 'static,
    ) {
        let own = self.clone();
        spawn_local(async move {
            let (world, open) = (&own.site.world, own.channels.borrow().get(&host).cloned());
            let channel = match open.filter(|channel| is_current(world, channel)) {
                Some(channel) => channel,
                None => Rc::new(connect(world, host).await?),
            };
            own.channels.borrow_mut().insert(host, channel.clone());
            let outcome = request(&own, &channel).await;
            outcome.or_else(|| own.channels.borrow_mut().remove(&host).map(drop))
        });
    }

    pub(super) fn put(self: &Rc<Self>, host: usize) {
        self.last_key.update(|last| last + 1);
        let key = self.last_key.get();
        self.send(host, async move |own, channel| {
            let run = own.site.member(host)?.run;
            put_key(&own.site.world, channel, key, own.patience()).await?;
            let mut member = own.site.member_mut(host).filter(|it| it.run == run)?;
            member.served_at = Some(truth());
            let write = KeptWrite { key, host, voters: member.voters() };
            if let Some(kept) = &mut *own.kept.borrow_mut() {
                kept.push(write);
            }
            Some(())
        });
    }

    /// Sends a command of the operator, who does not wait for the answer.
    pub(super) fn command(self: &Rc<Self>, host: usize, write: Write) {
        self.send(host, async |own, channel| {
            ask(&own.site.world, channel, &Query::Write(write), own.patience()).await.map(drop)
        });
    }

    /// Checks that a read lacks no acknowledged write (O2), and is not empty while a peer has keys (O5).
    /// Members with different voters, or that have always refused each other, count as separate clusters.
    async fn read(&self, host: usize, channel: &Channel) -> Option<()> {
        let site = &self.site;
        let (kept, knows_data) =
            (self.kept.borrow().as_ref().map(Vec::len), self.peer_with_keys(host));
        let keys: Keys = read_keys(&site.world, channel, self.patience())
            .await?
            .1
            .iter()
            .map(|(_, key)| *key)
            .collect();
        let voters = site.member(host).filter(|_| is_current(&site.world, channel))?.voters();
        let is_lacking = |write: &&KeptWrite| {
            write.voters == voters
                && !keys.contains(&write.key)
                && self.are_joined(host, write.host)
        };
        let all = self.kept.borrow();
        let lacking = all.iter().flatten().take(kept.unwrap_or(0)).find(is_lacking);
        if let Some(KeptWrite { key, host: by, .. }) = lacking {
            let what =
                format!("h{by} has acknowledged the key {key}, and a read at h{host} lacks it");
            site.broke("O2", what);
        }
        if let Some(other) = knows_data.filter(|_| keys.is_empty()) {
            site.broke("O5", format!("h{host} serves an empty store, and h{other} has keys"));
        }
        site.count("O2", usize::from(kept > Some(0)));
        site.count("O5", 1);
        Some(())
    }

    /// Whether a chain of connections has ever linked two machines.
    fn are_joined(&self, a: usize, b: usize) -> bool {
        let (joined, mut seen, mut open) =
            (&self.site.traffic.borrow().joined, BTreeSet::from([a]), vec![a]);
        while let Some(next) = open.pop() {
            let others = joined.range((next, 0)..(next + 1, 0)).map(|pair| pair.1);
            open.extend(others.filter(|other| seen.insert(*other)));
        }
        seen.contains(&b)
    }

    /// Records which peers a member has just dialled, for O5. A dial counts if the member list has the
    /// peer at that address, or if the member has last reached the peer there.
    fn note_contacts(&self, host: usize) {
        let (site, world, now) = (&self.site, &self.site.world, truth());
        for other in site.running() {
            let [own, peer] = [host, other].map(|at| site.member(at).expect("it runs"));
            let is_meant = || {
                let listed = own.membership.members.get(&peer.id);
                listed.is_some_and(|it| it.peer_urls == [world.peer_url(other)])
                    || own.reached.get(&peer.id) == Some(&other)
            };
            if world.network.has_dialled(address(host), address(other), ROUND) && is_meant() {
                for (a, b) in [(&own, &peer), (&peer, &own)] {
                    if !b.history.is_empty() {
                        self.contacts.borrow_mut().entry((a.run, b.run)).or_insert((now, now)).1 =
                            now;
                    }
                }
            }
        }
    }

    /// Finds a peer with keys that the member on a host has been in contact with for a while.
    fn peer_with_keys(&self, host: usize) -> Option<usize> {
        let (own, contacts, now) = (self.site.member(host)?, self.contacts.borrow(), truth());
        self.site.running().into_iter().find(|other| {
            let peer = self.site.member(*other).expect("it runs");
            contacts.get(&(own.run, peer.run)).is_some_and(|(first, last)| {
                now.since(*first) > NOTICE
                    && now.since(*last) < NOTICE
                    && own.membership.members.contains_key(&peer.id)
                    && peer.membership.members.contains_key(&own.id)
            })
        })
    }
}
