//! Carries messages and snapshots to and from the etcds, in place of the server's HTTP.
//!
//! They use the simulated links, with all their faults. A snapshot is slower than the messages around it.
//! An etcd that has taken a snapshot closes all its connections.
//!
//! Worked example: m0 sends its database to m3. m3 imports it on a disk in memory, and offers the files to
//! its own driver. m0 learns of the end when the driver has verified them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::MemberId;
use holdfast_core::limits::Limits;
use holdfast_core::message::{LeaseAnswer, LeaseAsk, Message, Transfer};
use holdfast_core::mvcc::Budget;
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_etcd_peer::entry::Flags;
use holdfast_etcd_peer::message::{Inbound, hello_of_etcd, to_etcd};
use holdfast_etcd_peer::raftpb;
use holdfast_member::takeover::{Imported, Shipment};
use holdfast_storage::disk::MemoryDisk;
use holdfast_storage::engine::{EngineIdentity, Import};

use super::clients::Waiter;
use super::raft::{APP, APP_RESP, PROP, SNAP};
use super::{Planned, RELEASE, TakeOver, Verdict, World};
use crate::config::{CLUSTER, member_id, place_of};
use crate::laws::Seen;

const OFFER_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Links {
    inbound: Inbound,
    /// For each member: the imported etcd snapshot that is being fed to its driver.
    feeds: BTreeMap<usize, Feed>,
}

struct Feed {
    imported: Imported,
    number: u64,
    route: Route,
}

#[derive(Clone)]
pub(super) enum Packet {
    Raft(raftpb::Message),
    Snapshot(raftpb::Message, Vec<u8>),
    LeaseAsk(LeaseAsk),
    LeaseAnswer(LeaseAnswer),
}

#[derive(Clone, Copy)]
struct Route {
    from: usize,
    to: usize,
    /// The number of the sender's process.
    process: u64,
    /// `None` if the packet is lost.
    connection: Option<u64>,
}

pub(super) struct Delivery(Route, Packet);

impl Links {
    pub(super) fn new(limits: &Limits) -> Links {
        Links { inbound: Inbound::new(Flags::of(limits)), feeds: BTreeMap::new() }
    }
}

impl TakeOver {
    /// Connects two members if one is an etcd. A removed member gets etcd's HTTP status 410 instead.
    pub(super) fn dial(&mut self, a: usize, b: usize) {
        let cluster = &self.world.cluster;
        let has_etcd = cluster[a].is_etcd || cluster[b].is_etcd;
        if !has_etcd || !self.is_awake(a) || !self.is_awake(b) || cluster.network.is_cut(a, b) {
            return;
        }
        let ends = [(a, b), (b, a)];
        if let Some((_, removed)) = ends.iter().find(|(at, of)| self.knows_removal(*at, *of)) {
            return self.expel(*removed);
        }
        let World { cluster, cx, .. } = &mut self.world;
        // A member that has joined after the switch to Holdfast's log does not talk to etcd.
        let is_late = |n: usize| cluster[n].founders.as_ref().is_some_and(|all| !all.is_empty());
        if !cluster.is_connected(a, b) && !is_late(a) && !is_late(b) {
            let connection = cluster.network.set_connection(a, b, true).number;
            ends.into_iter().for_each(|end| cluster.greet(end, connection, hello_of_etcd(), cx));
        }
    }

    pub(super) fn knows_removal(&self, at: usize, of: usize) -> bool {
        let id = member_id(of);
        match self.etcds.get(&at) {
            Some(etcd) => self.replay.at(etcd.raft.applied).tables.members_removed.contains(&id.0),
            None => self.world.cluster[at].admission.membership().removed.contains(&id),
        }
    }

    pub(super) fn expel(&mut self, member: usize) {
        let World { cluster, cx, .. } = &mut self.world;
        if !cluster[member].is_etcd {
            return cluster.hand_over(member, Input::Removed, cx);
        }
        cluster[member].over = true;
        self.stop_etcd(member, Duration::ZERO);
    }

    /// Sends a message from a Holdfast driver to an etcd.
    pub(super) fn cross(&mut self, from: usize, to: usize, message: Message) -> Verdict {
        match message {
            Message::Raft(raft) => match to_etcd(&raft) {
                Ok(message) => self.send(from, to, Packet::Raft(message)),
                Err(why) if self.world.cx.model().is_mixed() => return Err(why.text),
                Err(_) => {}
            },
            Message::LeaseAsk(ask) => self.send(from, to, Packet::LeaseAsk(ask)),
            Message::LeaseAnswer(answer) => self.send(from, to, Packet::LeaseAnswer(answer)),
            Message::Transfer(transfer) => self.feed(from, &transfer)?,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn send_of_etcd(&mut self, member: usize, mut message: raftpb::Message) -> Verdict {
        let to = MemberId(message.to);
        let place = place_of(to).ok_or("an etcd was told of a member that does not exist")?;
        if message.kind == SNAP {
            let made = self.replay.snapshot(self.etcds[&member].raft.applied);
            let (snapshot, database) = made.map_err(|error| error.to_string())?;
            message.snapshot = Some(snapshot);
            self.send(member, place, Packet::Snapshot(message, database));
            return Ok(());
        }
        if message.entries.is_empty() {
            let message = &Message::Raft(self.links.inbound.translate(message.clone(), RELEASE)?);
            self.world.cx.see(&Seen::Said { member, to, message });
        }
        self.send(member, place, Packet::Raft(message));
        Ok(())
    }

    /// Sends the snapshots that a Holdfast driver has queued for etcds.
    pub(super) fn ship(&mut self, member: usize) -> Verdict {
        let Some(process) = &mut self.world.cluster[member].process else { return Ok(()) };
        for shipment in process.driver.take_shipments() {
            let to = place_of(shipment.to).expect("P2 holds");
            match packed(shipment) {
                Ok(packet) => self.send(member, to, packet),
                Err(_) if self.world.faults.is_ruined() => {}
                Err(why) => return Err(format!("m{member} cannot make a snapshot: {why}")),
            }
        }
        Ok(())
    }

    pub(super) fn send(&mut self, from: usize, to: usize, packet: Packet) {
        let World { cluster, cx, .. } = &mut self.world;
        let (now, connection) = (cx.now(), cluster.network.connection(from, to));
        let [first, again] = cluster.network.link(from, to).send(now, 200);
        let has_etcd = cluster[from].is_etcd || cluster[to].is_etcd;
        let is_sent = first.is_some() && has_etcd && (connection.up || from == to);
        let connection = is_sent.then_some(connection.number);
        let route = Route { from, to, process: cluster[from].process_number, connection };
        let mut delay = first.unwrap_or(now).since(now);
        match (&packet, again) {
            (Packet::Snapshot(..), _) => delay += Duration::from_millis(cx.chance.between(1, 300)),
            (Packet::Raft(message), Some(again)) if message.kind != PROP => {
                self.plan(again.since(now), Planned::Arrive(Delivery(route, packet.clone())));
            }
            _ => {}
        }
        self.plan(delay, Planned::Arrive(Delivery(route, packet)));
    }

    pub(super) fn arrive(&mut self, Delivery(route, packet): Delivery) -> Verdict {
        let (Route { from, to, .. }, cluster) = (route, &self.world.cluster);
        if !self.is_open(route) || self.knows_removal(to, from) {
            if let Packet::Snapshot(..) = packet {
                self.snapshot_ended(route, None);
            }
            return Ok(());
        }
        if let Packet::Raft(it) | Packet::Snapshot(it, _) = &packet {
            let raftpb::Message { kind, term, index, log_term, commit, reject, .. } = it;
            self.world.cx.say(|| {
                let log = format!("log {index}@{log_term} +{} commit {commit}", it.entries.len());
                format!("m{from} → m{to}: etcd's type {kind} t{term} {log} reject {reject}")
            });
        }
        if !cluster[to].is_etcd {
            self.arrive_at_holdfast(route, packet)
                .map_err(|why| format!("m{to} refuses what the etcd m{from} has sent: {why}"))
        } else if self.is_awake(to) {
            self.arrive_at_etcd(route, packet).map_err(|why| {
                format!("the etcd m{to} cannot take what m{from} has sent: {why}")
            })?;
            self.advance(to)
        } else {
            self.plan(OFFER_PAUSE, Planned::Arrive(Delivery(route, packet)));
            Ok(())
        }
    }

    fn is_open(&self, Route { from, to, connection, .. }: Route) -> bool {
        let cluster = &self.world.cluster;
        connection == Some(cluster.network.connection(from, to).number)
            && cluster[to].status().is_some()
    }

    fn arrive_at_etcd(&mut self, route: Route, packet: Packet) -> Verdict {
        let member = route.to;
        match packet {
            Packet::Raft(message) => self.etcd(member).raft.step(message)?,
            Packet::LeaseAsk(ask) => self.confirm(member, Waiter::Peer(route.from, ask))?,
            Packet::LeaseAnswer(answer) => self.lease_answered(member, &answer),
            Packet::Snapshot(message, database) => {
                let snapshot = message.snapshot.clone().unwrap_or_default();
                self.replay.check_snapshot(&snapshot, &database)?;
                self.snapshot_ended(route, snapshot.metadata.map(|it| it.index));
                let raft = &mut self.etcd(member).raft;
                let before = raft.applied;
                raft.step(message)?;
                if raft.applied > before {
                    let fact = Fact::SnapshotInstalled { at: raft.position(raft.applied) };
                    self.world.cx.see(&Seen::Fact { member, fact: &fact });
                    self.world.cluster.disconnect_all(member, &mut self.world.cx);
                }
            }
        }
        Ok(())
    }

    fn arrive_at_holdfast(&mut self, route: Route, packet: Packet) -> Verdict {
        let commit = self.world.cluster[route.to].status().unwrap_or_default().commit.0;
        match &packet {
            Packet::Raft(it) if it.kind == APP && it.commit < commit => {
                self.count("T:late-appends")
            }
            Packet::Raft(it) if it.kind == APP_RESP && it.reject => self.count("T:refused-appends"),
            _ => {}
        }
        let message = match packet {
            // An etcd has forwarded this message. The server treats it as coming from its original
            // sender, or drops it.
            Packet::Raft(message) if message.from != member_id(route.from).0 => {
                let author = place_of(MemberId(message.from)).filter(|author| *author != route.to);
                if let (Some(from), Ok(raft)) =
                    (author, self.links.inbound.translate(message, RELEASE))
                {
                    self.tell_driver(Route { from, ..route }, Message::Raft(raft));
                }
                return Ok(());
            }
            Packet::Raft(message) => Message::Raft(self.links.inbound.translate(message, RELEASE)?),
            Packet::LeaseAsk(ask) => Message::LeaseAsk(ask),
            Packet::LeaseAnswer(answer) => Message::LeaseAnswer(answer),
            Packet::Snapshot(message, database) => return self.import(route, &message, &database),
        };
        self.tell_driver(route, message);
        Ok(())
    }

    fn tell_driver(&mut self, route: Route, message: Message) {
        let input = Input::Message { from: member_id(route.from), message };
        if self.world.cluster[route.to].process.is_some() {
            self.world.cluster.hand_over(route.to, input, &mut self.world.cx);
        }
    }

    fn import(&mut self, route: Route, message: &raftpb::Message, database: &[u8]) -> Verdict {
        let (member, number, disk) = (route.to, self.number(), Arc::new(MemoryDisk::new()));
        let identity = EngineIdentity { cluster: CLUSTER, member: member_id(member) };
        let options = self.world.cx.config.engine_options(number);
        let store = Import::new(disk.clone(), identity, options).expect("the disk works");
        // Half of the imports use small value files, to imitate a large database that fills many.
        let store = if number.is_multiple_of(2) {
            store.with_files_of(database.len() as u64 / 8)
        } else {
            store
        };
        let imported = Imported::new(message, RELEASE, &database, store, disk)?;
        self.end_feed(member, false);
        self.links.feeds.insert(member, Feed { imported, number, route });
        self.offer(member, number);
        if self.world.cx.chance.chance(25) {
            self.crash_soon(member, Duration::from_millis(200));
        }
        Ok(())
    }

    pub(super) fn offer(&mut self, member: usize, number: u64) {
        let Some(feed) = self.links.feeds.get(&member).filter(|it| it.number == number) else {
            return;
        };
        if !self.is_open(feed.route) {
            self.tell_driver(feed.route, Message::Transfer(Transfer::Stop { number }));
            return self.end_feed(member, false);
        }
        self.tell_driver(feed.route, Message::Transfer(feed.imported.offer(number)));
        self.plan(OFFER_PAUSE, Planned::Offer { member, number });
    }

    /// Answers a driver that receives an imported snapshot.
    fn feed(&mut self, member: usize, transfer: &Transfer) -> Verdict {
        let Some(feed) = self.links.feeds.get(&member) else { return Ok(()) };
        match *transfer {
            Transfer::Stop { number } if number == feed.number => self.end_feed(member, false),
            Transfer::Have { number, file, offset } if number == feed.number => {
                if feed.imported.is_complete(file) {
                    self.end_feed(member, true);
                } else if let Some(chunk) = feed.imported.chunk(number, file, offset)? {
                    self.tell_driver(feed.route, Message::Transfer(chunk));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn end_feed(&mut self, member: usize, is_complete: bool) {
        if let Some(Feed { imported, route, .. }) = self.links.feeds.remove(&member) {
            self.snapshot_ended(route, is_complete.then_some(imported.at().index.0));
        }
    }

    /// Tells the sender that a snapshot transfer has ended. `taken` is the snapshot's last entry,
    /// if it has arrived.
    fn snapshot_ended(&mut self, Route { from, to, process, .. }: Route, taken: Option<u64>) {
        match (taken, [from, to].map(|member| self.world.cluster[member].is_etcd)) {
            (Some(_), [false, true]) => self.count("T:snapshots-to-etcd"),
            (Some(_), [true, false]) => self.count("T:snapshots-from-etcd"),
            _ => {}
        }
        let (now, to) = (self.clock(from), member_id(to));
        let slot = &mut self.world.cluster[from];
        if slot.is_etcd {
            self.etcd(from).raft.snapshot_ended(to.0, taken);
        } else if let Some(running) =
            slot.process.as_mut().filter(|_| slot.process_number == process)
        {
            running.driver.shipped_to_etcd(now, to, taken.is_some());
            self.world.cluster.wake_soon(from, &mut self.world.cx);
        }
    }
}

fn packed(shipment: Shipment) -> Result<Packet, Rejection> {
    let ((message, mut making), mut database) = (shipment.begin()?, Vec::new());
    while let Some(piece) = making.next(&mut Budget::unbounded())?.filter(|it| !it.is_last) {
        database.extend_from_slice(&piece.blob);
    }
    Ok(Packet::Snapshot(message, database))
}
