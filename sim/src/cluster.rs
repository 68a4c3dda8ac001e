//! The members of a run, and the network between them.
//!
//! A member has a disk, a clock and, while it runs, a process with the shipped driver and edges
//! ([`member`]). Members are named by their index, also those that the operator may add later.
//!
//! Law: when a member restarts, only its disk remains. The server's own code recreates the driver
//! and edges.
//!
//! Leaves out clients (`traffic.rs`), and the decision when something fails (`faults.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::entry::Entry;
use holdfast_core::id::{MemberId, Position};

use crate::config::{RngPurpose, SeedConfig, member_id, place_of};
use crate::context::Context;
use crate::context::event::Event;
use crate::hardware::clock::Moment;
use crate::hardware::disk::SimDisk;
use crate::hardware::network::{Network, Quality};
use slot::Slot;

pub(crate) mod asked;
pub(crate) mod edges;
pub(crate) mod endpoint;
mod grpc_server;
pub(crate) mod member_log;
pub(crate) mod open_requests;
mod peers;
pub(crate) mod reception;
pub(crate) mod shown_entries;
pub(crate) mod shutdown;
pub(crate) mod slot;
pub(crate) mod start;
pub(crate) mod takeover;

pub(crate) struct Cluster {
    members: Vec<Slot>,
    pub network: Network,
    /// Pending work for the take-over from etcd. `None` in all other runs.
    pub takeover: Option<VecDeque<takeover::TakeoverWork>>,
    /// The last time at which a chunk of a snapshot has arrived at any member.
    last_chunk: Option<Moment>,
    /// Copies of leaders' entries that no member has applied yet, in case a damaged log loses them.
    pub sent_entries: BTreeMap<Position, Entry>,
}

impl Cluster {
    /// Members with empty disks, none of which is started.
    pub(crate) fn new(config: &SeedConfig) -> Cluster {
        let (seed, places) = (config.seed, config.members + config.spares);
        let disks = RngPurpose::Disks.rng(seed);
        let clocks = RngPurpose::Clocks.rng(seed).fork(1);
        let members = (0..places).map(|n| {
            let (rng, latency) = (disks.fork(n as u64), config.latency.clone());
            let disk = SimDisk::new(rng, latency, config.storage.capacity);
            let disk = Arc::new(disk.overwriting(config.storage.overwrites));
            Slot::new(n, disk, clocks.fork(n as u64), config.rates[n], seed)
        });
        let network = Network::new(places, &RngPurpose::Links.rng(seed), &config.peers);
        Cluster {
            members: members.collect(),
            network,
            takeover: None,
            last_chunk: None,
            sent_entries: BTreeMap::new(),
        }
    }

    /// Schedules the starts of the first members, and the first attempts of all members to connect.
    pub(crate) fn prepare(&self, cx: &mut Context) {
        for member in 0..self.len() {
            if member < cx.config.members {
                let delay = Duration::from_micros(cx.chance.below(300_000));
                cx.after(delay, Event::Boot { member, process: 0 });
            }
            for b in member + 1..self.len() {
                cx.after(Duration::from_millis(5), Event::Dial { a: member, b });
            }
        }
    }

    /// The number of members, including those that were never started or have stopped for good.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Slot> {
        self.members.iter()
    }

    pub(crate) fn get(&self, member: usize) -> Option<&Slot> {
        self.members.get(member)
    }

    pub(crate) fn last_chunk(&self) -> Option<Moment> {
        self.last_chunk
    }

    pub(crate) fn is_connected(&self, a: usize, b: usize) -> bool {
        self.network.connection(a, b).up
    }

    /// Ends all losses and long delays between members.
    pub(crate) fn calm_links(&mut self) {
        self.network.set_quality(&Quality::calm());
    }

    /// The member that a client uses: the wanted one, or the next one that was started and not
    /// removed.
    pub(crate) fn in_use(&self, wanted: usize) -> usize {
        let is_used = self.get(wanted).is_some_and(|slot| slot.started && !slot.over);
        let wanted = if is_used { wanted } else { self.present(wanted) };
        let places = (0..self.members.len()).map(|n| (wanted + n) % self.members.len());
        let mut used = places.filter(|n| self.members[*n].started && !self.members[*n].over);
        used.next().unwrap_or(wanted)
    }

    /// Whether a member other than `victim` has lost a log file, and has not repaired that yet.
    pub(crate) fn other_has_lost_log_file(&self, victim: usize) -> bool {
        self.iter().any(|slot| slot.number != victim && slot.disk.has_unrepaired_log_file())
    }

    /// The index of a member that can still be added.
    pub(crate) fn spare(&self, cx: &Context) -> Option<usize> {
        (0..self.members.len())
            .find(|n| !self.members[*n].started && !cx.model().removed().contains(&member_id(*n)))
    }

    pub(crate) fn start_spare(&mut self, place: usize, cx: &mut Context) {
        let slot = &mut self.members[place];
        if !slot.started {
            slot.started = true;
            self.schedule_boot(place, Duration::from_millis(50), cx);
        }
    }

    /// Cuts links between members, each given as sender and receiver.
    pub(crate) fn cut(&mut self, links: &[(usize, usize)]) {
        for (from, to) in links {
            self.network.link(*from, *to).cut();
        }
    }

    /// Undoes one cut of each of these links.
    pub(crate) fn undo_cuts(&mut self, links: &[(usize, usize)]) {
        for (from, to) in links {
            self.network.link(*from, *to).undo_cut();
        }
    }

    pub(crate) fn set_rate(&mut self, member: usize, rate: u64, cx: &mut Context) {
        let now = cx.now();
        self.members[member].clock.set_rate(now, rate);
        // The member's timers were set for the old clock rate. A new turn sets them again.
        self.wake_soon(member, cx);
    }

    /// Checks R13 when the log says that member `id` has removed all others. That is allowed only
    /// if the operator has forced a new cluster on this member.
    pub(crate) fn check_forced(&mut self, id: MemberId, cx: &mut Context) {
        let place = place_of(id).filter(|place| *place < self.members.len());
        match place {
            Some(place) if self.members[place].forced => {
                self.members[place].forced = false;
                cx.counts.forced += 1;
            }
            _ => cx.broke("R13", format!("{id} gives all others up, and nobody has told it to")),
        }
    }
}

impl std::ops::Index<usize> for Cluster {
    type Output = Slot;

    fn index(&self, member: usize) -> &Slot {
        &self.members[member]
    }
}

impl std::ops::IndexMut<usize> for Cluster {
    fn index_mut(&mut self, member: usize) -> &mut Slot {
        &mut self.members[member]
    }
}
