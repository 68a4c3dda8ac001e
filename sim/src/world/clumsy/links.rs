//! Connections between the processes of a site. As in the server, each process dials the addresses of its
//! peers, and sends only over the connections that it has dialled. The shipped [`Admission`] decides who is
//! refused, and which address a process names.
//!
//! [`Admission`]: holdfast_core::history::Admission

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::membership::PeerRefusal;
use holdfast_core::api::response::Member;
use holdfast_core::history::Introduction;
use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::message::Message;
use holdfast_member::driver::DriverInput;

use super::site::{Event, Process, Site, peer_url};

/// A machine, and the run of its process.
type End = (usize, Incarnation);

/// What a process knows of the addresses of its peers.
#[derive(Default)]
pub(super) struct Links {
    open: BTreeMap<MemberId, End>,
    /// The URLs that peers have named.
    told: BTreeMap<MemberId, Vec<String>>,
    /// The URL of the last connection to each peer.
    reached: BTreeMap<MemberId, String>,
}

impl Links {
    pub fn new(reported: &[Member]) -> Links {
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
    pub fn reaches(&self, a: usize, b: usize) -> bool {
        self.machines[a].side == self.machines[b].side
    }

    pub fn machine_at(&self, url: &str) -> Option<usize> {
        (0..self.machines.len()).find(|at| peer_url(*at) == url)
    }

    pub fn dial_peers(&mut self, at: usize) {
        let Some(process) = &mut self.machines[at].process else { return };
        process.links.open.keys().for_each(|peer| process.admission.note_answer(*peer));
        for (peer, urls) in process.unconnected() {
            let mut machines: Vec<usize> =
                urls.iter().filter_map(|url| self.machine_at(url)).collect();
            machines.dedup();
            for other in machines {
                let is_peer = self.process(other).is_some_and(|other| other.id == peer);
                if is_peer && self.reaches(at, other) && self.shake_hands(at, other) {
                    break;
                }
            }
        }
    }

    /// Returns whether both processes accept the connection.
    fn shake_hands(&mut self, dialler: usize, acceptor: usize) -> bool {
        self.note_contact(dialler, acceptor);
        let refusals = [(acceptor, dialler), (dialler, acceptor)].map(|(at, other)| {
            let peer = self.process(other).expect("it runs");
            let (intro, run) = (peer.introduction(), peer.run);
            let admission = &mut self.machines[at].process.as_mut().expect("it runs").admission;
            let twin = admission.is_twin(intro.peer, run).then_some(PeerRefusal::Twin);
            let why = admission.objection(&intro).or(twin);
            let is_told = why != twin || admission.is_proven_twin(intro.peer, run);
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
        let (Some(own), Some(other)) = (&mut own.process, &mut other.process) else { return false };
        let urls = own.admission.listed_urls().map_or(vec![peer_url(dialler)], <[_]>::to_vec);
        other.links.told.insert(own.id, urls);
        own.links.open.insert(other.id, (acceptor, other.run));
        own.admission.set_reached(other.id, Some(other.run));
        let connected = DriverInput::Connected { peer: other.id, hello: other.driver.hello() };
        self.tell(dialler, connected);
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
    pub fn close_broken_links(&mut self) {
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

    fn hang_up(&mut self, at: usize, peer: MemberId) {
        let process = self.machines[at].process.as_mut().expect("it runs");
        if let Some((other, _)) = process.links.open.remove(&peer) {
            process.links.reached.insert(peer, peer_url(other));
            process.admission.set_reached(peer, None);
            self.tell(at, DriverInput::Disconnected { peer });
        }
    }

    pub fn send(&mut self, at: usize, to: MemberId, message: Message) {
        let process = self.process(at).expect("it runs");
        let Some(&to) = process.links.open.get(&to) else { return };
        let from = (at, process.run);
        self.observe_message(at, to.0, &message);
        // One delay for each direction keeps its messages in order.
        let delay = Duration::from_micros(200 + 90 * at as u64 + 130 * to.0 as u64);
        self.after(delay, Event::Arrive { from, to, message: Box::new(message) });
    }

    pub fn arrive(&mut self, from: End, to: End, message: Message) {
        if !self.runs(from) || !self.runs(to) || !self.reaches(from.0, to.0) {
            return;
        }
        let peer = self.process(from.0).expect("it runs").id;
        let Process { id, admission, .. } = self.process(to.0).expect("it runs");
        let (id, is_removed) = (*id, admission.membership().removed.contains(&peer));
        if is_removed || admission.is_twin(peer, from.1) {
            return self.hang_up(from.0, id);
        }
        self.tell(to.0, DriverInput::Message { from: peer, message });
    }
}
