//! Connections between the processes in the runs with operator mistakes. As in the server, each
//! process dials its peers, and sends over the connections that it has dialled. If its dial fails,
//! it sends over the connection that the peer has dialled. The shipped [`Admission`] decides who is
//! refused, which address a process advertises, and whether the process may be a clone.
//!
//! [`Admission`]: holdfast_core::fencing::admission::Admission

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::membership::PeerRefusal;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::standing::Introduction;
use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::message::{Message, Route};
use holdfast_member::driver::DriverInput;

use super::firewall::Firewall;
use super::site::{Event, Process, Site, peer_url};

/// A machine, and the incarnation of its process.
type End = (usize, Incarnation);

/// What a process knows of the addresses of its peers.
#[derive(Default)]
pub(super) struct Links {
    /// For each peer id: the process that receives the messages to it.
    open: BTreeMap<MemberId, End>,
    /// For each connection in `open` that this process has dialled: whether its Hello said that it
    /// may be a clone.
    dialled: BTreeMap<MemberId, bool>,
    /// The URLs that peers have reported.
    told: BTreeMap<MemberId, Vec<String>>,
    /// The URL of the last connection to each peer.
    reached: BTreeMap<MemberId, String>,
}

impl Links {
    pub(super) fn new(reported: &[Member]) -> Links {
        let told = reported.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
        Links { told, ..Links::default() }
    }
}

impl Process {
    /// The peers without a connection, each with its URLs in the order in which they are tried.
    fn unconnected(&self) -> BTreeMap<MemberId, Vec<String>> {
        let known = self.admission.membership();
        let listed = known.members.values().map(|member| (member.id, member.peer_urls.clone()));
        let mut all: BTreeMap<MemberId, Vec<String>> = listed.collect();
        for (peer, urls) in &self.links.told {
            all.entry(*peer).or_default().extend(urls.iter().cloned());
        }
        for (peer, url) in &self.links.reached {
            all.entry(*peer).or_default().push(url.clone());
        }
        all.retain(|peer, _| {
            *peer != self.id && !known.removed.contains(peer) && !self.links.open.contains_key(peer)
        });
        all
    }

    fn introduction(&self) -> Introduction {
        let birth = self.driver.engine().birth();
        Introduction { peer: self.id, birth, standing: Some(self.admission.standing()) }
    }
}

impl Site {
    pub(super) fn reaches(&self, a: usize, b: usize) -> bool {
        self.machines[a].side == self.machines[b].side
    }

    fn can_dial(&self, from: usize, to: usize) -> bool {
        self.reaches(from, to)
            && self.machines[from].firewall != Some(Firewall::Outbound)
            && self.machines[to].firewall != Some(Firewall::Inbound)
    }

    pub(crate) fn machine_at(&self, url: &str) -> Option<usize> {
        (0..self.machines.len()).find(|at| peer_url(*at) == url)
    }

    pub(super) fn dial_peers(&mut self, at: usize) {
        let Some(process) = &mut self.machines[at].process else { return };
        process.links.open.keys().for_each(|peer| process.admission.note_answer(*peer));
        let (unconnected, may_be_clone) = (process.unconnected(), process.admission.may_be_clone());
        for (peer, said) in process.links.dialled.clone() {
            if said != may_be_clone && !self.is_dialled_by(at, peer) {
                self.hang_up(at, peer);
            }
        }
        for (peer, urls) in unconnected {
            let mut machines: Vec<usize> =
                urls.iter().filter_map(|url| self.machine_at(url)).collect();
            machines.dedup();
            machines.retain(|other| {
                self.process(*other).is_some_and(|it| it.id == peer) && self.can_dial(at, *other)
            });
            if machines.is_empty() {
                self.use_accepted(at, peer);
            }
            for other in machines {
                if self.shake_hands(at, other) {
                    break;
                }
            }
        }
    }

    /// If `from` has dialled `to`: whether its Hello said that it may be a clone.
    fn hello_of(&self, from: usize, to: usize) -> Option<bool> {
        let (links, other) = (&self.process(from)?.links, self.process(to)?);
        let is_open = links.open.get(&other.id) == Some(&(to, other.run));
        links.dialled.get(&other.id).copied().filter(|_| is_open)
    }

    fn is_dialled_by(&self, at: usize, peer: MemberId) -> bool {
        let other = self.process(at).and_then(|own| own.links.open.get(&peer));
        other.is_some_and(|(other, _)| self.hello_of(*other, at).is_some())
    }

    /// Begins to send over a connection that the peer has dialled, if there is one.
    fn use_accepted(&mut self, at: usize, peer: MemberId) {
        let listed = self.process(at).and_then(|own| own.admission.membership().members.get(&peer));
        let is_listed = |other: usize| {
            let named = &self.machines[other].flags.peer_urls;
            listed.is_none_or(|member| member.peer_urls.iter().any(|url| named.contains(url)))
        };
        let is_caller = |other: &usize| {
            self.process(*other).is_some_and(|it| it.id == peer)
                && self.hello_of(*other, at) == Some(false)
                && is_listed(*other)
        };
        if let Some(caller) = self.running().into_iter().find(is_caller) {
            self.say(|| format!("m{at} sends over the connection of m{caller}"));
            let own = self.process(at).expect("it runs").id;
            self.tell(caller, DriverInput::Routed { peer: own, route: Route::Shared });
            self.connect(at, caller);
        }
    }

    /// The process at `at` begins to send to the one at `to`.
    fn connect(&mut self, at: usize, to: usize) {
        let other = self.process(to).expect("it runs");
        let (peer, run, hello) = (other.id, other.run, other.driver.hello());
        let own = self.machines[at].process.as_mut().expect("it runs");
        own.links.open.insert(peer, (to, run));
        own.admission.set_reached(peer, Some(run));
        self.tell(at, DriverInput::Connected { peer, hello });
    }

    /// Returns whether both processes accept the connection.
    fn shake_hands(&mut self, dialler: usize, acceptor: usize) -> bool {
        self.note_contact(dialler, acceptor);
        let refusals = [(acceptor, dialler), (dialler, acceptor)].map(|(at, other)| {
            let peer = self.process(other).expect("it runs");
            let (intro, run) = (peer.introduction(), peer.run);
            let admission = &mut self.machines[at].process.as_mut().expect("it runs").admission;
            let clone = admission.is_clone(intro.peer, run).then_some(PeerRefusal::Twin);
            let why = admission.objection(&intro).or(clone);
            let is_told = why != clone || admission.is_proven_clone(intro.peer, run);
            self.tell(at, DriverInput::Met(intro));
            why.filter(|_| is_told).inspect(|why| self.refuse(at, other, *why));
            why
        });
        if refusals != [None, None] {
            return false;
        }
        let Ok([own, other]) = self.machines.get_disjoint_mut([dialler, acceptor]) else {
            return false;
        };
        let named = own.flags.peer_urls.clone();
        other.is_undialled_clone = false;
        let (Some(own), Some(other)) = (&mut own.process, &mut other.process) else { return false };
        other.links.told.insert(own.id, own.admission.listed_urls().map_or(named, <[_]>::to_vec));
        own.links.dialled.insert(other.id, own.admission.may_be_clone());
        self.connect(dialler, acceptor);
        self.clients.join(dialler, acceptor);
        true
    }

    fn refuse(&mut self, at: usize, other: usize, why: PeerRefusal) {
        let peer = self.process(at).expect("it runs").id;
        if why != PeerRefusal::Unknown {
            let admission = &mut self.machines[other].process.as_mut().expect("it runs").admission;
            if why != PeerRefusal::Twin {
                admission.refused_by(peer);
            }
            self.tell(other, DriverInput::Refused { peer, why });
        }
    }

    /// Closes the connections whose other end has stopped, or is out of reach.
    pub(crate) fn close_broken_links(&mut self) {
        for at in self.running() {
            let open = self.process(at).expect("it runs").links.open.clone();
            for (peer, end) in open {
                if !self.runs(end) || !self.reaches(at, end.0) {
                    self.hang_up(at, peer);
                }
                if !self.runs(end) && self.reaches(at, end.0) {
                    self.tell(at, DriverInput::Ended { peer });
                }
            }
        }
    }

    fn runs(&self, (at, run): End) -> bool {
        self.process(at).is_some_and(|process| process.run == run)
    }

    /// Closes the connection for sending to a peer. If the peer sends over it too, both directions end.
    fn hang_up(&mut self, at: usize, peer: MemberId) {
        let process = self.machines[at].process.as_mut().expect("it runs");
        let Some(other) = process.links.open.remove(&peer) else { return };
        let (own, end) = (process.id, (at, process.run));
        let has_dialled = process.links.dialled.remove(&peer).is_some();
        process.admission.set_reached(peer, None);
        if has_dialled {
            process.links.reached.insert(peer, peer_url(other.0));
        }
        self.tell(at, DriverInput::Disconnected { peer });
        self.tell(at, DriverInput::Routed { peer, route: Route::Usual });
        let is_shared = self.process(other.0).is_some_and(|it| {
            it.links.open.get(&own) == Some(&end)
                && !(has_dialled && it.links.dialled.contains_key(&own))
        });
        if self.runs(other) && is_shared {
            self.hang_up(other.0, own);
        }
    }

    pub(super) fn send(&mut self, at: usize, to: MemberId, message: Message) {
        let process = self.process(at).expect("it runs");
        let Some(&to) = process.links.open.get(&to) else { return };
        let from = (at, process.run);
        self.observe_message(at, to.0, &message);
        // Each direction has a constant delay, which keeps its messages in order.
        let delay = Duration::from_micros(200 + 90 * at as u64 + 130 * to.0 as u64);
        self.after(delay, Event::Arrive { from, to, message: Box::new(message) });
    }

    pub(super) fn arrive(&mut self, from: End, to: End, message: Message) {
        if !self.runs(from) || !self.runs(to) || !self.reaches(from.0, to.0) {
            return;
        }
        let sender = self.process(from.0).expect("it runs");
        let (peer, receiver) = (sender.id, self.process(to.0).expect("it runs").id);
        if sender.links.open.get(&receiver) != Some(&to) {
            return; // the message's connection has closed
        }
        let Process { id, admission, .. } = self.process(to.0).expect("it runs");
        let (id, is_removed) = (*id, admission.membership().removed.contains(&peer));
        if is_removed || admission.is_clone(peer, from.1) {
            return self.hang_up(from.0, id);
        }
        self.check_receiver(from.0, to.0);
        self.tell(to.0, DriverInput::Message { from: peer, message });
    }
}
