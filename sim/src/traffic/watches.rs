//! Simulates watch streams between clients and edges.

use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchResponse, WatchStreamId};
use holdfast_member::auth::Credential;

use crate::clients::workload::KnownRevisions;
use crate::cluster::endpoint::{Direct, Endpoint};
use crate::hardware::clock::Moment;
use crate::laws::Seen;
use crate::world::{Event, Phase, World};

/// The most responses on their way on one stream. With more, the member must wait, as it does for a
/// slow client.
const WINDOW: u32 = 4;

/// The network state of a watching client's present stream.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StreamState {
    in_flight: u32,
    latest: Moment,
    /// The arrival time of the client's last request.
    latest_up: Moment,
    /// The number of the stream, if it has lost a message.
    dead: Option<u64>,
    /// When the client last received events.
    pub(crate) last_events: Option<Moment>,
}

impl World {
    /// A watching client opens a stream, sends requests, or leaves its member.
    pub(crate) fn watch_act(&mut self, client: usize) {
        if self.phase > Phase::Settle {
            return;
        }
        if self.phase > Phase::Chaos && self.is_half_closed(client) {
            self.leave_watch(client);
            self.watchers[client].lost();
        }
        if self.phase > Phase::Heal && self.watchers[client].stream.is_some() {
            self.after(Duration::from_secs(1), Event::WatchAct { client });
            let mut requests = self.watchers[client].revive();
            requests.push(WatchRequest::Progress);
            self.watchers[client].unheard += 1;
            self.watch_send(client, false, requests);
            return;
        }
        let pause = Duration::from_millis(100 + self.chance.below(900));
        self.after(pause, Event::WatchAct { client });
        if self.watchers[client].stream.is_none() {
            let requests = self.watchers[client].open(self.members.len());
            self.borrow_account(client);
            self.watchers[client].member = self.in_use(self.watchers[client].member);
            self.streams[client] = StreamState::default();
            return self.watch_send(client, true, requests);
        }
        let known = KnownRevisions {
            revision: self.model.revision().0,
            compacted: self.model.compacted().0,
        };
        match self.watchers[client].act(known) {
            Some(requests) => self.watch_send(client, false, requests),
            None => {
                self.leave_watch(client);
                self.watchers[client].lost();
            }
        }
    }

    fn watch_send(&mut self, client: usize, open: bool, requests: Vec<WatchRequest>) {
        let Some(stream) = self.watchers[client].stream else { return };
        for request in &requests {
            if let WatchRequest::Create(create) = request {
                let watcher = &self.watchers[client];
                let (spec, member) = (watcher.spec(create.id).clone(), watcher.member);
                let (user, login) = (watcher.user.clone(), watcher.login);
                let user = user.as_deref();
                self.see(&Seen::WatchAsked { spec: &spec, stream, member, user, login });
            }
        }
        if self.swarm.transport.is_some() {
            return self.watch_send_http2(client, (open, stream), &requests);
        }
        let member = self.watchers[client].member;
        let (now, link) = (self.now, self.clients.len() + client);
        let [first, _] = self.client_link(link, member, false).send(now, 100);
        let state = &mut self.streams[client];
        match first.filter(|_| state.dead != Some(stream)) {
            Some(when) => {
                let when = when.max(state.latest_up.after(Duration::from_nanos(1)));
                state.latest_up = when;
                self.at(when, Event::WatchRequests { client, stream, open, requests });
            }
            // A lost message breaks the stream. Nothing after it arrives.
            None => {
                state.dead = Some(stream);
                self.after(Duration::from_secs(1), Event::WatchBroken { client, stream });
            }
        }
    }

    /// Gives a watching client the present token of another client.
    fn borrow_account(&mut self, client: usize) {
        let lender = (client + 1) % self.clients.len();
        let Some(account) = &self.clients[lender].account else { return };
        let (by, login) = (account.credential(), account.login);
        let watcher = &mut self.watchers[client];
        watcher.user = (by != Credential::None).then(|| account.name.clone());
        (watcher.by, watcher.login) = (by, login);
    }

    pub(crate) fn watch_requests_arrive(
        &mut self,
        client: usize,
        stream: u64,
        open: bool,
        requests: Vec<WatchRequest>,
    ) {
        if self.watchers[client].stream != Some(stream) {
            return;
        }
        let member = self.watchers[client].member;
        let id = WatchStreamId((client as u64) << 32 | stream);
        let process = self.members[member].process.as_mut().filter(|process| !process.is_learner());
        let place =
            process.as_ref().map_or(0, |process| process.edges.place_of(client + stream as usize));
        match process.map(|process| process.edges.endpoint(place)) {
            Some(Endpoint::Direct(direct)) if open || direct.streams.contains_key(&id) => {
                direct.streams.insert(id, (client, stream));
                direct.watch_asks.push((id, open, requests));
                self.wake_edge(member, place);
            }
            // The member has restarted, or does not know the stream. It resets the stream.
            _ => self.after(Duration::from_millis(2), Event::WatchBroken { client, stream }),
        }
    }

    /// Sends watch responses, until the edge has used its share of the turn. A stream with more
    /// responses gets another chance later.
    pub(crate) fn serve_watches(&mut self, member: usize, direct: &mut Direct, now: Instant) {
        self.take_watch_asks(direct, now);
        while let Some(id) = direct.edge.next_watch() {
            let Some((client, stream)) = direct.streams.get(&id).copied() else { continue };
            if self.streams[client].in_flight >= WINDOW {
                direct.blocked.insert(id);
                continue;
            }
            let mut responses = Vec::new();
            if let Err(fault) = direct.edge.poll_watch(id, &mut responses) {
                let violation = format!("member {member} cannot read for a watcher: {fault}");
                return self.broke("P1", violation);
            }
            self.send_watch_responses(member, client, stream, responses);
        }
    }

    /// Handles all that has happened to watch streams since the last turn: new requests, due
    /// progress notifications, closed streams, and clients that can receive more.
    fn take_watch_asks(&mut self, direct: &mut Direct, now: Instant) {
        for (id, open, requests) in direct.watch_asks.drain(..) {
            if open {
                direct.edge.watches().0.open(id, now);
            }
            let by = &self.watchers[direct.streams[&id].0].by;
            for request in requests {
                direct.edge.watch(now, id, request, by).expect("a client asks little");
            }
        }
        let hub = direct.edge.watches().0;
        hub.tick(now);
        let watchers = &self.watchers;
        direct.streams.retain(|id, (client, stream)| {
            let alive = watchers[*client].stream == Some(*stream);
            if !alive {
                hub.close(*id);
            }
            alive
        });
        for id in std::mem::take(&mut direct.blocked) {
            hub.resume(id);
        }
    }

    fn send_watch_responses(
        &mut self,
        member: usize,
        client: usize,
        stream: u64,
        responses: Vec<WatchResponse>,
    ) {
        let (now, link) = (self.now, self.clients.len() + client);
        for response in responses {
            let [first, _] = self.client_link(link, member, true).send(now, 200);
            let state = &mut self.streams[client];
            let Some(when) = first.filter(|_| state.dead != Some(stream)) else {
                // A lost message breaks the stream. The client must not see later ones.
                state.dead = Some(stream);
                let delay = Duration::from_millis(5);
                return self.after(delay, Event::WatchBroken { client, stream });
            };
            // Messages of a stream arrive in order, whatever the link does.
            let when = when.max(state.latest.after(Duration::from_nanos(1)));
            state.latest = when;
            state.in_flight += 1;
            self.at(when, Event::WatchResponse { client, stream, response: Box::new(response) });
        }
    }

    pub(crate) fn watch_response_arrives(
        &mut self,
        client: usize,
        stream: u64,
        response: &WatchResponse,
    ) {
        if self.watchers[client].stream != Some(stream) || self.has_stopped_reading(client) {
            return;
        }
        self.streams[client].in_flight -= 1;
        if self.streams[client].in_flight + 1 == WINDOW {
            let member = self.watchers[client].member;
            let process = self.members[member].process.as_ref();
            let place =
                process.map_or(0, |process| process.edges.place_of(client + stream as usize));
            self.wake_edge(member, place);
        }
        if self.streams[client].dead != Some(stream) {
            self.receive_watch_response(client, stream, response);
        }
    }

    /// Whether a client receives nothing. After the faults have ended, this is so for one of
    /// several watching clients, and the others must catch up in spite of it.
    pub(crate) fn has_stopped_reading(&self, client: usize) -> bool {
        let several = self.watchers.len() > 1 && self.swarm.transport.is_none();
        several && client == 0 && self.phase > Phase::Chaos
    }

    /// A client receives a response of its stream.
    pub(crate) fn receive_watch_response(
        &mut self,
        client: usize,
        stream: u64,
        response: &WatchResponse,
    ) {
        if self.watchers[client].stream != Some(stream) {
            return;
        }
        if !response.events.is_empty() {
            self.streams[client].last_events = Some(self.now);
        }
        let mut notices = Vec::new();
        if let Err(breach) = self.watchers[client].receive(response, &mut notices) {
            self.broke("W0", breach);
        }
        for (spec, notice) in &notices {
            self.see(&Seen::Noticed { spec, notice });
        }
        self.counts.watch_events += response.events.len() as u64;
        let highest = notices.iter().filter_map(|(_, notice)| match notice {
            crate::clients::workload::watch::Notice::Events(events) => {
                events.iter().map(|event| event.revision).max()
            }
            _ => None,
        });
        if let Some(revision) = highest.max() {
            self.history.raise_floor(revision);
        }
    }

    pub(crate) fn watch_broken(&mut self, client: usize, stream: u64) {
        if self.watchers[client].stream == Some(stream) {
            self.watchers[client].lost();
        }
    }
}
