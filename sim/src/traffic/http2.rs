//! Simulates clients that use HTTP/2, honest and hostile ones.
//!
//! Honest clients send requests, open watch streams, and do other things that the protocol allows.
//! At the end of a run, this module ends all connections.
//!
//! Leaves out the encoding ([`crate::clients::http2`]) and the transport of bytes ([`super::connections`]).

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::watch::WatchRequest;
use holdfast_member::auth::Credential;

use super::TrafficHandler;
use super::connections::ClientKind;
use crate::clients::history::{OpId, Record};
use crate::clients::http2::{End, Heard, Http2Client, Kind, Note, Probe, Purpose, timeout};
use crate::clients::wire::{answer, multi_step, request};
use crate::cluster::shutdown::{STOP_LOOKS, stopped_within};
use crate::config::{CLUSTER, member_id};
use crate::context::connection_event::ConnectionEvent;
use crate::context::event::{Event, Phase};
use crate::hardware::clock::Moment;
use crate::laws::Seen;

/// The call of a watch stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watching {
    connection: u64,
    call: u32,
    /// Whether the client has ended its side, and can only receive.
    is_half_closed: bool,
}

/// A connection's number, its member, and the number of the process that serves it.
type Named = (u64, usize, u64);

impl TrafficHandler<'_> {
    /// The client process that hosts a client. Watching clients are numbered after the other clients.
    fn host_of(&self, client: usize) -> usize {
        let mix = self.cx.transport();
        let watches = client >= self.traffic.clients.len();
        if mix.apart && watches { mix.hosts } else { client % mix.hosts }
    }

    /// The connection for a client's next call.
    fn connection_for(&mut self, client: usize, member: usize) -> u64 {
        let host = self.host_of(client);
        if let Some(connection) = self.traffic.connections.current.get(&(host, member)).copied()
            && self.traffic.connections.caller(connection).is_some_and(|caller| caller.may_call())
        {
            return connection;
        }
        let connection = self.traffic.connections.open_connection(host, member, false, self.cx);
        self.traffic.connections.current.insert((host, member), connection);
        connection
    }

    /// A client sends its request over HTTP/2.
    pub(super) fn call(&mut self, op: OpId, by: &Credential) {
        let record = self.cx.history().record(op);
        let (client, member, query) = (record.client, record.member, record.query.clone());
        let multi_step = multi_step::path(&query).filter(|_| record.multi_step);
        let connection = self.connection_for(client, member);
        let (mix, patience) = (self.cx.transport(), self.cx.config.work.patience);
        let (deadline, slow) = (mix.deadline, mix.slow);
        let rng = &mut self.traffic.connections.rng;
        let own =
            rng.chance(deadline).then(|| timeout(patience * rng.between(1, 150) as u32 / 100));
        let idle = rng.chance(50);
        let is_unusual = self.cx.phase() < Phase::Settle && rng.chance(8);
        let rests = self.cx.phase() == Phase::Chaos && rng.chance(slow / 8);
        let asking = matches!(query, Query::LeaseKeepAlive { .. });
        let Some(caller) = self.traffic.connections.caller(connection) else { return };
        let mut more: Vec<(&str, &str)> =
            own.iter().map(|own| ("grpc-timeout", &own[..])).collect();
        more.extend(token_of(by));
        let kind = if asking { Kind::Asking } else { Kind::Unary };
        let (path, kind, message) = match multi_step {
            Some(path) => (path, multi_step::kind(&query), multi_step::message(&query, op)),
            None => (request::path(&query), kind, request::message(&query, op)),
        };
        let call = caller.call(path, kind, Purpose::Op(op), &more);
        // A client that renews a lease repeatedly keeps its side of the stream open.
        caller.say(call, &message, !asking || idle);
        self.traffic.connections.ops.insert(op, (connection, call));
        if is_unusual {
            self.send_unusual_frames(connection);
        }
        if rests {
            self.pause_reading(connection);
        }
        self.flush_client(connection);
    }

    /// A client gives up a request. It cancels the call, or leaves it open.
    pub(super) fn abandon(&mut self, op: OpId) {
        let cancel = self.cx.transport().cancel;
        let Some((connection, call)) = self.traffic.connections.ops.get(&op).copied() else {
            return;
        };
        if self.cx.phase() == Phase::Chaos && self.traffic.connections.rng.chance(cancel) {
            self.traffic.connections.ops.remove(&op);
            if let Some(caller) = self.traffic.connections.caller(connection) {
                caller.reset(call);
            }
            self.flush_client(connection);
        }
    }

    /// Sends something unusual that an honest client may send.
    fn send_unusual_frames(&mut self, connection: u64) {
        let choice = self.traffic.connections.rng.below(8);
        let mut many = self.traffic.connections.rng.between(1, 30);
        let window =
            [0, 100, 5_000, 65_535, 1 << 20][self.traffic.connections.rng.below(5) as usize];
        let calm = self.cx.phase() > Phase::Chaos;
        if let (0 | 2..=4, Some(connection)) =
            (choice, self.traffic.connections.all.get_mut(&connection))
        {
            many = many.min(connection.useless_frames);
            connection.useless_frames -= many;
        }
        let Some(caller) = self.traffic.connections.caller(connection) else { return };
        match choice {
            0 => (0..many).for_each(|_| caller.send_empty_settings()),
            1 => caller.resize(if calm { 65_535 } else { window }),
            2..=4 => (0..many).for_each(|_| probe(caller, Probe::Unknown)),
            5 => probe(caller, Probe::Health),
            6 => probe(caller, Probe::HealthUnknown),
            _ => probe(caller, Probe::HealthWatch),
        }
    }

    fn break_connection(&mut self, connection: u64) {
        self.traffic.connections.break_connection(connection, self.cluster, self.cx);
    }

    fn pause_reading(&mut self, connection: u64) {
        let lasts = Duration::from_millis(self.traffic.connections.rng.between(5, 2_500));
        let until = self.cx.now().after(lasts);
        if let Some(connection) = self.traffic.connections.all.get_mut(&connection) {
            connection.rests_until = connection.rests_until.max(until);
        }
        self.cx.after(lasts, ConnectionEvent::ResumeReading { connection });
    }

    /// A slow client reads again, and enlarges its windows.
    pub(super) fn resume_reading(&mut self, connection: u64) {
        if let Some(caller) = self.traffic.connections.caller(connection) {
            caller.ease();
        }
        self.flush_client(connection);
        self.read_at_client(connection);
    }

    /// Shows the checkers the new events of a client, and sends its bytes.
    fn flush_client(&mut self, connection: u64) {
        let Some(of) = self.traffic.connections.all.get_mut(&connection) else { return };
        let named = (connection, of.member, of.process);
        let ClientKind::Honest(caller) = &mut of.who else {
            return self.traffic.connections.flush_connection(connection, self.cluster, self.cx);
        };
        let notes = caller.take_notes();
        self.report_events(named, &notes, Vec::new());
        self.traffic.connections.flush_connection(connection, self.cluster, self.cx);
    }

    pub(crate) fn receive(&mut self, connection: u64, bytes: &[u8]) {
        let Some(of) = self.traffic.connections.all.get_mut(&connection) else { return };
        let named = (connection, of.member, of.process);
        let ClientKind::Honest(caller) = &mut of.who else { return };
        let heard = caller.receive(bytes);
        let notes = caller.take_notes();
        let (sparing, done) =
            (caller.is_sparing(), caller.is_leaving() && caller.calls_open() == 0);
        match heard {
            Ok(heard) => self.report_events(named, &notes, heard),
            Err(breach) => {
                self.report_events(named, &notes, Vec::new());
                self.cx.broke(
                    "H2",
                    format!("connection {connection} to member {}: {breach}", named.1),
                );
                return self.break_connection(connection);
            }
        }
        if sparing {
            let pause = Duration::from_millis(self.traffic.connections.rng.between(1, 400));
            self.cx.after(pause, ConnectionEvent::ResumeReading { connection });
        }
        if done {
            // The server has sent GOAWAY, and no call is open.
            self.traffic.connections.current.retain(|_, current| *current != connection);
        }
        self.flush_client(connection);
    }

    /// Shows events to the checkers, and handles received messages.
    pub(super) fn report_events(&mut self, named: Named, notes: &[Note], heard: Vec<Heard>) {
        let (connection, member, _) = named;
        for note in notes {
            self.cx.say(|| format!("connection {connection} to m{member}: {note:?}"));
            self.cx.see(&Seen::Line { connection, member, note });
        }
        for heard in heard {
            match heard {
                Heard::Message(Purpose::Op(op), message) => {
                    self.answered(named, op, &message);
                    self.end_renewal(op);
                }
                Heard::Message(Purpose::Watch { client, stream }, message) => {
                    self.watch_message(named, client, stream, &message);
                }
                Heard::Message(Purpose::Probe(_), message) => {
                    // The health status must be SERVING, or NOT_SERVING if the server is stopping.
                    if ![&b"\x08\x01"[..], b"\x08\x02"].contains(&&message[..]) {
                        self.cx
                            .broke("H1", format!("connection {connection} is told of bad health"));
                    }
                }
                Heard::Ended(purpose, message, end) => self.ended(named, purpose, message, &end),
            }
        }
    }

    fn ended(&mut self, named: Named, purpose: Purpose, message: Option<Bytes>, end: &End) {
        match purpose {
            Purpose::Op(op) => {
                self.traffic.connections.ops.remove(&op);
                self.cx.counts.calls += u64::from(matches!(end, End::Status(..)));
                match (message, end) {
                    (Some(message), End::Status(0, _)) => self.answered(named, op, &message),
                    (_, End::Status(code, text)) => {
                        let record = self.cx.history().record(op);
                        let rejection = match record.multi_step {
                            true => multi_step::rejection(&record.query, text),
                            false => answer::rejection(text),
                        };
                        let wants_login =
                            self.cx.config.work.users && (*code, &text[..]) == answer::LOGIN_NEEDED;
                        if rejection.is_none() && ![0, 4, 8].contains(code) && !wants_login {
                            let what = format!("request {} ends with {code}: {text}", op.0);
                            self.cx.broke("H1", what);
                        }
                        // If the error text comes from the transport, the outcome is unknown.
                        self.answer_arrives(
                            op,
                            named.2,
                            Err(rejection.unwrap_or(Rejection::Timeout)),
                        );
                    }
                    _ => self.answer_arrives(op, named.2, Err(Rejection::Stopped)),
                }
            }
            Purpose::Watch { client, stream } => {
                self.traffic.connections.watches.remove(&client);
                self.traffic.watch_broken(client, stream);
            }
            Purpose::Probe(probe) => {
                let right = match (probe, message, end) {
                    (_, _, End::Reset(7) | End::Ignored | End::Lost) => true,
                    (Probe::Unknown, None, End::Status(12, text)) => {
                        text == "unknown method Nope for service etcdserverpb.KV"
                    }
                    (Probe::Health, Some(message), End::Status(0, _)) => {
                        &message[..] == b"\x08\x01"
                    }
                    (Probe::HealthUnknown, None, End::Status(5, text)) => text == "unknown service",
                    (_, None, End::Status(9, text)) => {
                        answer::rejection(text) == Some(Rejection::NotSupportedForLearner)
                            && self.may_learn(named.1)
                    }
                    (_, _, End::Status(8, _)) => true,
                    (_, _, End::Status(14, text)) => matches!(
                        answer::rejection(text),
                        Some(Rejection::Stopped | Rejection::Withdrawn)
                    ),
                    _ => false,
                };
                if !right {
                    self.cx.broke(
                        "H1",
                        format!("connection {}: {probe:?} ends with {end:?}", named.0),
                    );
                }
            }
        }
    }

    /// Whether a member may have been a learner, or may have been removed, when it got the request.
    fn may_learn(&self, member: usize) -> bool {
        member >= self.cx.config.members || self.cx.model().removed().contains(&member_id(member))
    }

    /// Decodes the answer to a request. An answer that cannot be decoded breaks H1.
    fn answered(&mut self, (connection, member, run): Named, op: OpId, message: &[u8]) {
        let Record { query, multi_step, .. } = self.cx.history().record(op);
        let read = if *multi_step { multi_step::answer } else { answer::answer };
        match read(query, (CLUSTER, member_id(member)), message) {
            Ok(answer) => self.answer_arrives(op, run, Ok(answer)),
            Err(breach) => {
                let what = format!("connection {connection}: the answer to {query:?}: {breach}");
                self.cx.broke("H1", what);
            }
        }
    }

    /// Ends the stream of a lease renewal after its answer, by a half-close or a reset.
    fn end_renewal(&mut self, op: OpId) {
        let Some((connection, call)) = self.traffic.connections.ops.get(&op).copied() else {
            return;
        };
        let politely = self.traffic.connections.rng.chance(60);
        let Some(caller) = self.traffic.connections.caller(connection) else { return };
        if politely {
            caller.half_close(call);
        } else {
            caller.reset(call);
        }
    }

    /// A watching client opens its stream, or sends requests on it.
    pub(super) fn watch_send_http2(
        &mut self,
        client: usize,
        open: bool,
        stream: u64,
        requests: &[WatchRequest],
    ) {
        if open {
            let (member, of) =
                (self.traffic.watchers[client].member, self.traffic.clients.len() + client);
            let by = self.traffic.watchers[client].by.clone();
            let connection = self.connection_for(of, member);
            let leader = self.traffic.connections.rng.chance(20);
            let Some(caller) = self.traffic.connections.caller(connection) else { return };
            let mut more = Vec::new();
            more.extend(leader.then_some(("hasleader", "true")));
            more.extend(token_of(&by));
            let purpose = Purpose::Watch { client, stream };
            let call = caller.call("/etcdserverpb.Watch/Watch", Kind::Lasting, purpose, &more);
            self.traffic
                .connections
                .watches
                .insert(client, Watching { connection, call, is_half_closed: false });
        }
        let Some(Watching { connection, call, is_half_closed: false }) =
            self.traffic.connections.watches.get(&client).copied()
        else {
            return;
        };
        let ends = self.cx.phase() == Phase::Chaos && self.traffic.connections.rng.chance(2);
        let Some(caller) = self.traffic.connections.caller(connection) else { return };
        for request in requests {
            caller.say(call, &request::watch(request), false);
        }
        if ends {
            caller.half_close(call);
            self.traffic
                .connections
                .watches
                .insert(client, Watching { connection, call, is_half_closed: true });
        }
        self.flush_client(connection);
    }

    pub(super) fn is_half_closed(&self, client: usize) -> bool {
        self.traffic
            .connections
            .watches
            .get(&client)
            .is_some_and(|watching| watching.is_half_closed)
    }

    /// A watching client cancels its stream.
    pub(super) fn leave_watch(&mut self, client: usize) {
        let Some(Watching { connection, call, .. }) =
            self.traffic.connections.watches.remove(&client)
        else {
            return;
        };
        if let Some(caller) = self.traffic.connections.caller(connection) {
            caller.reset(call);
        }
        self.flush_client(connection);
    }

    fn watch_message(&mut self, named: Named, client: usize, stream: u64, message: &[u8]) {
        let (connection, member, _) = named;
        match answer::watch((CLUSTER, member_id(member)), message) {
            Ok(response) => {
                self.cx.counts.watch_events_http2 += response.events.len() as u64;
                self.receive_watch_response(client, stream, &response);
            }
            Err(breach) => {
                let what = format!("connection {connection}, watching client {client}: {breach}");
                self.cx.broke("V6", what);
            }
        }
    }

    /// Sends the periodic pings of honest clients with open calls.
    pub(super) fn keep_alive(&mut self) {
        if self.cx.phase() > Phase::Heal {
            return;
        }
        self.cx.after(Duration::from_secs(11), ConnectionEvent::KeepAlive);
        for connection in self.traffic.connections.all.keys().copied().collect::<Vec<_>>() {
            if let Some(caller) = self.traffic.connections.caller(connection)
                && caller.calls_open() > 0
            {
                caller.ping();
                self.flush_client(connection);
            }
        }
    }

    pub(super) fn connect_hostile(&mut self) {
        let Some(every) = self.cx.transport().hostile.filter(|_| self.cx.phase() < Phase::Settle)
        else {
            return;
        };
        let pause = every * self.traffic.connections.rng.between(20, 180) as u32 / 100;
        self.cx.after(pause, ConnectionEvent::HostileConnect);
        let member = self.traffic.connections.rng.below(self.cluster.len() as u64) as usize;
        let connection = self.traffic.connections.open_connection(0, member, true, self.cx);
        self.cx.after(
            Duration::from_millis(1),
            ConnectionEvent::HostileStep { connection, first: true },
        );
        self.cx.counts.hostile += 1;
    }

    pub(super) fn step_hostile(&mut self, connection: u64, first: bool) {
        let pause = Duration::from_millis(self.traffic.connections.rng.between(1, 300));
        let Some(of) = self.traffic.connections.all.get_mut(&connection) else { return };
        let ClientKind::Hostile(hostile) = &mut of.who else { return };
        match hostile.step(first) {
            Some(bytes) => {
                of.push(&bytes);
                self.traffic.connections.flush_connection(connection, self.cluster, self.cx);
                self.cx.after(pause, ConnectionEvent::HostileStep { connection, first: false });
            }
            None => self.break_connection(connection),
        }
    }

    /// After the faults have ended, clients read and enlarge their windows without delay.
    pub(crate) fn calm_connections(&mut self) {
        for connection in self.traffic.connections.all.keys().copied().collect::<Vec<_>>() {
            if let Some(of) = self.traffic.connections.all.get_mut(&connection) {
                of.rests_until = Moment(0);
            }
            if let Some(caller) = self.traffic.connections.caller(connection) {
                caller.calm();
            }
            self.flush_client(connection);
            self.read_at_client(connection);
        }
    }

    /// Closes all connections in three stages: clients send a last ping and health check, then all
    /// calls are cancelled, and finally all members stop.
    pub(crate) fn end_connections(&mut self, stage: u8) {
        match stage {
            0 => {
                for connection in self.traffic.connections.all.keys().copied().collect::<Vec<_>>() {
                    if let Some(caller) = self.traffic.connections.caller(connection) {
                        caller.ping();
                        probe(caller, Probe::Health);
                    }
                    self.flush_client(connection);
                }
            }
            1 => {
                for connection in self.traffic.connections.all.keys().copied().collect::<Vec<_>>() {
                    match self.traffic.connections.caller(connection) {
                        Some(caller) => caller.reset_all(),
                        None => self.break_connection(connection),
                    }
                    self.flush_client(connection);
                }
                self.cx.after(Duration::from_secs(3), ConnectionEvent::EndAll { stage: 2 });
            }
            _ => {
                for member in 0..self.cluster.len() {
                    self.cluster.show_held_resources(member, false, self.cx);
                    self.cluster.begin_shutdown(member, Duration::ZERO, self.cx);
                }
                let over = stopped_within(self.cx) + STOP_LOOKS * 2;
                self.cx.after(over, Event::Phase(Phase::Over));
            }
        }
    }
}

/// The header that contains a token.
pub fn token_of(by: &Credential) -> Option<(&str, &str)> {
    match by {
        Credential::Token(token) => Some(("token", &token.0)),
        _ => None,
    }
}

fn probe(caller: &mut Http2Client, probe: Probe) {
    if !caller.may_call() {
        return;
    }
    let (path, kind, message): (_, _, &[u8]) = match probe {
        Probe::Unknown => ("/etcdserverpb.KV/Nope", Kind::Unary, b""),
        Probe::Health => ("/grpc.health.v1.Health/Check", Kind::Unary, b""),
        Probe::HealthUnknown => ("/grpc.health.v1.Health/Check", Kind::Unary, b"\x0a\x01x"),
        Probe::HealthWatch => ("/grpc.health.v1.Health/Watch", Kind::Lasting, b""),
    };
    let call = caller.call(path, kind, Purpose::Probe(probe), &[]);
    caller.say(call, message, true);
}
