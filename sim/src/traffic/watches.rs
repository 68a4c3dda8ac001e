//! Simulates watch streams between clients and edges.

use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchResponse, WatchStreamId};
use holdfast_member::auth::Credential;

use super::{Traffic, TrafficHandler};
use crate::clients::workload::KnownRevisions;
use crate::cluster::Cluster;
use crate::cluster::endpoint::{Direct, Endpoint};
use crate::context::Context;
use crate::context::event::{Event, Phase};
use crate::hardware::clock::Moment;
use crate::laws::Seen;

/// The most responses in flight on one stream. At this limit the member waits, as it does for a
/// slow client.
const WINDOW: u32 = 4;

/// The network state of a watching client's present stream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamState {
    opened: Moment,
    in_flight: u32,
    latest: Moment,
    /// The arrival time of the client's last request.
    latest_up: Moment,
    /// The number of the stream, if it has lost a message.
    dead: Option<u64>,
    /// When the client last received events.
    last_events: Option<Moment>,
}

impl TrafficHandler<'_> {
    /// A watching client opens a stream, sends requests, or leaves its member.
    pub(crate) fn watch_act(&mut self, client: usize) {
        if self.cx.phase() > Phase::Settle {
            return;
        }
        if self.cx.phase() > Phase::Chaos && self.is_half_closed(client) {
            self.leave_watch(client);
            self.traffic.watchers[client].lost();
        }
        if self.cx.phase() > Phase::Heal && self.traffic.watchers[client].stream.is_some() {
            self.cx.after(Duration::from_secs(1), Event::WatchAct { client });
            let mut requests = self.traffic.watchers[client].revive();
            requests.push(WatchRequest::Progress);
            self.traffic.watchers[client].unheard += 1;
            self.watch_send(client, false, requests);
            return;
        }
        let pause = Duration::from_millis(100 + self.cx.chance.below(900));
        self.cx.after(pause, Event::WatchAct { client });
        if self.traffic.watchers[client].stream.is_none() {
            let requests = self.traffic.watchers[client].open(self.cluster.len());
            self.traffic.borrow_account(client);
            self.traffic.watchers[client].member =
                self.cluster.for_watches(self.traffic.watchers[client].member);
            self.traffic.streams[client] =
                StreamState { opened: self.cx.now(), ..StreamState::default() };
            return self.watch_send(client, true, requests);
        }
        let known = KnownRevisions::of(self.cx.model());
        match self.traffic.watchers[client].act(known) {
            Some(requests) => self.watch_send(client, false, requests),
            None => {
                self.leave_watch(client);
                self.traffic.watchers[client].lost();
            }
        }
    }

    fn watch_send(&mut self, client: usize, open: bool, requests: Vec<WatchRequest>) {
        let Some(stream) = self.traffic.watchers[client].stream else { return };
        for request in &requests {
            if let WatchRequest::Create(create) = request {
                let watcher = &self.traffic.watchers[client];
                let (spec, member) = (watcher.spec(create.id).clone(), watcher.member);
                let (user, login) = (watcher.user.clone(), watcher.login);
                let user = user.as_deref();
                self.cx.see(&Seen::WatchAsked { spec: &spec, stream, member, user, login });
            }
        }
        if self.cx.config.transport.is_some() {
            return self.watch_send_http2(client, open, stream, &requests);
        }
        let member = self.traffic.watchers[client].member;
        let (now, link) = (self.cx.now(), self.traffic.clients.len() + client);
        let [first, _] = self.traffic.links.get(link, member, false).send(now, 100);
        let state = &mut self.traffic.streams[client];
        match first.filter(|_| state.dead != Some(stream)) {
            Some(when) => {
                let when = when.max(state.latest_up.after(Duration::from_nanos(1)));
                state.latest_up = when;
                self.cx.at(when, Event::WatchRequests { client, stream, open, requests });
            }
            // A lost message breaks the stream. Nothing after it arrives.
            None => {
                state.dead = Some(stream);
                self.cx.after(Duration::from_secs(1), Event::WatchBroken { client, stream });
            }
        }
    }

    pub(crate) fn watch_requests_arrive(
        &mut self,
        client: usize,
        stream: u64,
        open: bool,
        requests: Vec<WatchRequest>,
    ) {
        if self.traffic.watchers[client].stream != Some(stream) {
            return;
        }
        let member = self.traffic.watchers[client].member;
        let id = WatchStreamId((client as u64) << 32 | stream);
        let process = self.cluster[member]
            .process
            .as_mut()
            .filter(|process| !process.is_learner() && process.has_state());
        let place =
            process.as_ref().map_or(0, |process| process.edges.place_of(client + stream as usize));
        match process.map(|process| process.edges.endpoint(place)) {
            Some(Endpoint::Direct(direct)) if open || direct.streams.contains_key(&id) => {
                direct.streams.insert(id, (client, stream));
                direct.watch_asks.push((id, open, requests));
                self.cluster.wake_edge(member, place, self.cx);
            }
            // The member has restarted, or does not know the stream. It resets the stream.
            _ => self.cx.after(Duration::from_millis(2), Event::WatchBroken { client, stream }),
        }
    }

    pub(crate) fn watch_response_arrives(
        &mut self,
        client: usize,
        stream: u64,
        response: &WatchResponse,
    ) {
        if self.traffic.watchers[client].stream != Some(stream)
            || self.traffic.has_stopped_reading(client, self.cx)
        {
            return;
        }
        self.traffic.streams[client].in_flight -= 1;
        if self.traffic.streams[client].in_flight + 1 == WINDOW {
            let member = self.traffic.watchers[client].member;
            let process = self.cluster[member].process.as_ref();
            let place =
                process.map_or(0, |process| process.edges.place_of(client + stream as usize));
            self.cluster.wake_edge(member, place, self.cx);
        }
        if self.traffic.streams[client].dead != Some(stream) {
            self.receive_watch_response(client, stream, response);
        }
    }

    pub(super) fn receive_watch_response(
        &mut self,
        client: usize,
        stream: u64,
        response: &WatchResponse,
    ) {
        if self.traffic.watchers[client].stream != Some(stream) {
            return;
        }
        if !response.events.is_empty() {
            self.traffic.streams[client].last_events = Some(self.cx.now());
        }
        let member = self.traffic.watchers[client].member;
        let opened = self.traffic.streams[client].opened;
        if let Err(breach) = self.cx.verifier.check_watch_end(member, opened, response) {
            self.cx.broke("W0", breach);
        }
        let mut notices = Vec::new();
        if let Err(breach) = self.traffic.watchers[client].receive(response, &mut notices) {
            self.cx.broke("W0", breach);
        }
        for (spec, notice) in &notices {
            self.cx.see(&Seen::Noticed { spec, notice });
        }
        self.cx.counts.watch_events += response.events.len() as u64;
        let highest = notices.iter().filter_map(|(_, notice)| match notice {
            crate::clients::workload::watch::Notice::Events(events) => {
                events.iter().map(|event| event.revision).max()
            }
            _ => None,
        });
        if let Some(revision) = highest.max() {
            self.cx.verifier.raise_floor(revision);
        }
    }
}

impl Traffic {
    /// Gives a watching client the present token of another client.
    fn borrow_account(&mut self, client: usize) {
        let lender = (client + 1) % self.clients.len();
        let Some(account) = &self.clients[lender].account else { return };
        let (by, login) = (account.credential(), account.login);
        let watcher = &mut self.watchers[client];
        watcher.user = (by != Credential::None).then(|| account.name.clone());
        (watcher.by, watcher.login) = (by, login);
    }

    /// Sends watch responses, until the edge has used its share of the turn. A stream with more
    /// responses gets another chance later.
    pub(super) fn serve_watches(
        &mut self,
        member: usize,
        direct: &mut Direct,
        now: Instant,
        cx: &mut Context,
    ) {
        self.take_watch_asks(direct, now);
        for (id, _) in direct.edge.take_watches_without_login() {
            if let Some((client, stream)) = direct.streams.remove(&id) {
                cx.after(Duration::from_millis(2), Event::WatchBroken { client, stream });
            }
        }
        while let Some(id) = direct.edge.next_watch() {
            let Some((client, stream)) = direct.streams.get(&id).copied() else { continue };
            if self.streams[client].in_flight >= WINDOW {
                direct.blocked.insert(id);
                continue;
            }
            let mut responses = Vec::new();
            if let Err(fault) = direct.edge.poll_watch_within(id, usize::MAX, &mut responses) {
                let violation = format!("member {member} cannot read for a watcher: {fault}");
                return cx.broke("P1", violation);
            }
            self.send_watch_responses(member, client, stream, responses, cx);
        }
    }

    /// Handles all that has happened to watch streams since the last turn: new requests, due
    /// progress notifications, closed streams, and clients that can receive more.
    fn take_watch_asks(&mut self, direct: &mut Direct, now: Instant) {
        for (id, open, requests) in direct.watch_asks.drain(..) {
            let by = &self.watchers[direct.streams[&id].0].by;
            if open {
                direct.edge.open_watch(now, id, by);
            }
            for request in requests {
                direct.edge.watch(now, id, request, by).expect("a client asks little");
            }
        }
        direct.edge.watches().0.tick(now);
        let watchers = &self.watchers;
        direct.streams.retain(|id, (client, stream)| {
            let alive = watchers[*client].stream == Some(*stream);
            if !alive {
                direct.edge.close_watch(*id);
            }
            alive
        });
        for id in std::mem::take(&mut direct.blocked) {
            direct.edge.watches().0.resume(id);
        }
    }

    fn send_watch_responses(
        &mut self,
        member: usize,
        client: usize,
        stream: u64,
        responses: Vec<WatchResponse>,
        cx: &mut Context,
    ) {
        let (now, link) = (cx.now(), self.clients.len() + client);
        for response in responses {
            let [first, _] = self.links.get(link, member, true).send(now, 200);
            let state = &mut self.streams[client];
            let Some(when) = first.filter(|_| state.dead != Some(stream)) else {
                // A lost message breaks the stream. The client must not see later ones.
                state.dead = Some(stream);
                let delay = Duration::from_millis(5);
                return cx.after(delay, Event::WatchBroken { client, stream });
            };
            // Messages of a stream arrive in order, whatever the link does.
            let when = when.max(state.latest.after(Duration::from_nanos(1)));
            state.latest = when;
            state.in_flight += 1;
            cx.at(when, Event::WatchResponse { client, stream, response: Box::new(response) });
        }
    }

    /// Whether a client has stopped reading. After the faults have ended, one of several watching
    /// clients stops, and the others must still catch up.
    fn has_stopped_reading(&self, client: usize, cx: &Context) -> bool {
        let several = self.watchers.len() > 1 && cx.config.transport.is_none();
        several && client == 0 && cx.phase() > Phase::Chaos
    }

    pub(crate) fn watch_broken(&mut self, client: usize, stream: u64) {
        if self.watchers[client].stream == Some(stream) {
            self.watchers[client].lost();
        }
    }

    pub(crate) fn watched_member(&self, client: usize) -> usize {
        self.watchers[client].member
    }

    /// The watching clients that read and still wait for something, each with a description.
    pub(crate) fn waiting_watchers(&self, cx: &Context) -> Vec<(usize, String)> {
        let reading =
            (0..self.watchers.len()).filter(|client| !self.has_stopped_reading(*client, cx));
        reading
            .filter_map(|client| Some((client, self.watchers[client].missing_events(cx.model())?)))
            .collect()
    }

    /// The last time at which a watching client lagged for a reason of its own. With a small
    /// window, it receives many past events slowly. Or it picks members at random, and has picked a
    /// learner, which refuses watches.
    pub(crate) fn last_watcher_progress(&self, cluster: &Cluster, cx: &Context) -> Option<Moment> {
        let progress = self.waiting_watchers(cx).into_iter().filter_map(|(client, _)| {
            let process = cluster[self.watchers[client].member].process.as_ref();
            let refused = process.is_some_and(|process| process.is_learner()).then_some(cx.now());
            refused.or(self.streams[client].last_events)
        });
        progress.max()
    }
}
