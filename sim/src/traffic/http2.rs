//! Simulates clients that use HTTP/2, honest and hostile ones.
//!
//! Honest clients send requests, open watch streams, and do other things that the protocol allows.
//! At the end of a run, this module ends all connections.
//!
//! Leaves out the encoding ([`crate::clients::http2`]) and the transport of bytes ([`super::connections`]).

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::watch::WatchRequest;
use holdfast_member::auth::Credential;

use super::connections::ClientKind;
use crate::clients::history::{OpId, Record};
use crate::clients::http2::{Caller, End, Heard, Kind, Note, Probe, Purpose, timeout};
use crate::clients::wire::{Breach, answer, multi_step, request};
use crate::cluster::endpoint::Endpoint;
use crate::context::connection_event::ConnectionEvent;
use crate::hardware::clock::Moment;
use crate::laws::Seen;
use crate::world::{CLUSTER, Event, Phase, World, member_id};

/// The call of a watch stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watching {
    connection: u64,
    call: u32,
    /// Whether the client has ended its side, and can only receive.
    is_half_closed: bool,
}

/// The interval between two checks whether a stopping member has stopped.
const STOP_LOOKS: Duration = Duration::from_millis(150);

/// A connection, its member, and the process of the member that serves it.
type Named = (u64, usize, u64);

impl World {
    /// The process of a client. Watching clients have numbers after those of the others.
    fn host_of(&self, client: usize) -> usize {
        let mix = self.mix();
        let watches = client >= self.clients.len();
        if mix.apart && watches { mix.hosts } else { client % mix.hosts }
    }

    fn caller(&mut self, connection: u64) -> Option<&mut Caller> {
        match &mut self.connections.all.get_mut(&connection)?.who {
            ClientKind::Honest(caller) => Some(caller),
            ClientKind::Hostile(_) => None,
        }
    }

    /// The connection for a client's next call.
    fn connection_for(&mut self, client: usize, member: usize) -> u64 {
        let host = self.host_of(client);
        if let Some(connection) = self.connections.current.get(&(host, member)).copied()
            && self.caller(connection).is_some_and(|caller| caller.may_call())
        {
            return connection;
        }
        let connection = self.open_connection(host, member, false);
        self.connections.current.insert((host, member), connection);
        connection
    }

    /// Draws whether a request uses a call that the member carries out with several requests.
    pub(crate) fn is_multi_step(&mut self, query: &Query) -> bool {
        self.swarm.transport.is_some()
            && multi_step::path(query).is_some()
            && self.connections.multi_step.chance(40)
    }

    /// A client sends its request over HTTP/2.
    pub(crate) fn call(&mut self, op: OpId, by: &Credential) {
        let record = self.history.record(op);
        let (client, member, query) = (record.client, record.member, record.query.clone());
        let multi_step = multi_step::path(&query).filter(|_| record.multi_step);
        let connection = self.connection_for(client, member);
        let (mix, patience) = (self.mix(), self.swarm.work.patience);
        let (deadline, slow) = (mix.deadline, mix.slow);
        let rng = &mut self.connections.rng;
        let own =
            rng.chance(deadline).then(|| timeout(patience * rng.between(1, 150) as u32 / 100));
        let idle = rng.chance(50);
        let is_unusual = self.phase < Phase::Settle && rng.chance(8);
        let rests = self.phase == Phase::Chaos && rng.chance(slow / 8);
        let asking = matches!(query, Query::LeaseKeepAlive { .. });
        let Some(caller) = self.caller(connection) else { return };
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
        self.connections.ops.insert(op, (connection, call));
        if is_unusual {
            self.send_unusual_frames(connection);
        }
        if rests {
            self.pause_reading(connection);
        }
        self.flush_client(connection);
    }

    /// A client gives up a request. It cancels the call, or leaves it open.
    pub(crate) fn abandon(&mut self, op: OpId) {
        let cancel = self.mix().cancel;
        let Some((connection, call)) = self.connections.ops.get(&op).copied() else { return };
        if self.phase == Phase::Chaos && self.connections.rng.chance(cancel) {
            self.connections.ops.remove(&op);
            if let Some(caller) = self.caller(connection) {
                caller.reset(call);
            }
            self.flush_client(connection);
        }
    }

    /// Sends something unusual that an honest client may send.
    fn send_unusual_frames(&mut self, connection: u64) {
        let choice = self.connections.rng.below(8);
        let mut many = self.connections.rng.between(1, 30);
        let window = [0, 100, 5_000, 65_535, 1 << 20][self.connections.rng.below(5) as usize];
        let calm = self.phase > Phase::Chaos;
        if let (0 | 2..=4, Some(connection)) = (choice, self.connections.all.get_mut(&connection)) {
            many = many.min(connection.useless_frames);
            connection.useless_frames -= many;
        }
        let Some(caller) = self.caller(connection) else { return };
        match choice {
            0 => (0..many).for_each(|_| caller.send_empty_settings()),
            1 => caller.resize(if calm { 65_535 } else { window }),
            2..=4 => (0..many).for_each(|_| probe(caller, Probe::Unknown)),
            5 => probe(caller, Probe::Health),
            6 => probe(caller, Probe::HealthUnknown),
            _ => probe(caller, Probe::HealthWatch),
        }
    }

    /// A slow client reads nothing for some time.
    fn pause_reading(&mut self, connection: u64) {
        let lasts = Duration::from_millis(self.connections.rng.between(5, 2_500));
        let until = self.now.after(lasts);
        if let Some(connection) = self.connections.all.get_mut(&connection) {
            connection.rests_until = connection.rests_until.max(until);
        }
        self.after(lasts, ConnectionEvent::ResumeReading { connection });
    }

    /// A slow client reads again, and enlarges its windows.
    pub(crate) fn resume_reading(&mut self, connection: u64) {
        if let Some(caller) = self.caller(connection) {
            caller.ease();
        }
        self.flush_client(connection);
        self.read_at_client(connection);
    }

    /// Shows the checkers the new events of a client, and sends its bytes.
    fn flush_client(&mut self, connection: u64) {
        let Some(of) = self.connections.all.get_mut(&connection) else { return };
        let named = (connection, of.member, of.process);
        let ClientKind::Honest(caller) = &mut of.who else {
            return self.flush_connection(connection);
        };
        let notes = caller.take_notes();
        self.report_events(named, &notes, Vec::new());
        self.flush_connection(connection);
    }

    /// A client receives bytes.
    pub(crate) fn receive(&mut self, connection: u64, bytes: &[u8]) {
        let Some(of) = self.connections.all.get_mut(&connection) else { return };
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
                self.broke(
                    "H2",
                    format!("connection {connection} to member {}: {breach}", named.1),
                );
                return self.break_connection(connection);
            }
        }
        if sparing {
            let pause = Duration::from_millis(self.connections.rng.between(1, 400));
            self.after(pause, ConnectionEvent::ResumeReading { connection });
        }
        if done {
            // The server has sent GOAWAY, and no call is open.
            self.connections.current.retain(|_, current| *current != connection);
        }
        self.flush_client(connection);
    }

    /// Shows events to the checkers, and handles received messages.
    pub(crate) fn report_events(&mut self, named: Named, notes: &[Note], heard: Vec<Heard>) {
        let (connection, member, _) = named;
        for note in notes {
            self.say(|| format!("connection {connection} to m{member}: {note:?}"));
            self.see(&Seen::Line { connection, member, note });
        }
        for heard in heard {
            match heard {
                Heard::Message(Purpose::Op(op), message) => {
                    self.answered(named, op, &message);
                    self.end_renewal(op);
                }
                Heard::Message(Purpose::Watch { client, stream }, message) => {
                    self.watch_message(named, (client, stream), &message);
                }
                Heard::Message(Purpose::Probe(_), message) => {
                    // SERVING, or NOT_SERVING if the server is stopping.
                    if ![&b"\x08\x01"[..], b"\x08\x02"].contains(&&message[..]) {
                        self.broke("H1", format!("connection {connection} is told of bad health"));
                    }
                }
                Heard::Ended(purpose, message, end) => self.ended(named, purpose, message, &end),
            }
        }
    }

    fn ended(&mut self, named: Named, purpose: Purpose, message: Option<Bytes>, end: &End) {
        match purpose {
            Purpose::Op(op) => {
                self.connections.ops.remove(&op);
                self.counts.calls += u64::from(matches!(end, End::Status(..)));
                match (message, end) {
                    (Some(message), End::Status(0, _)) => self.answered(named, op, &message),
                    (_, End::Status(code, text)) => {
                        let record = self.history.record(op);
                        let rejection = match record.multi_step {
                            true => multi_step::rejection(&record.query, text),
                            false => answer::rejection(text),
                        };
                        if rejection.is_none() && ![0, 4, 8].contains(code) {
                            let what = format!("request {} ends with {code}: {text}", op.0);
                            self.broke("H1", what);
                        }
                        // If the text comes from the transport, the outcome is unknown.
                        self.refused(named, op, rejection.unwrap_or(Rejection::Timeout));
                    }
                    _ => self.refused(named, op, Rejection::Stopped),
                }
            }
            Purpose::Watch { client, stream } => {
                self.connections.watches.remove(&client);
                self.watch_broken(client, stream);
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
                    (_, _, End::Status(14, text)) => text == "etcdserver: server stopped",
                    _ => false,
                };
                if !right {
                    self.broke(
                        "H1",
                        format!("connection {}: {probe:?} ends with {end:?}", named.0),
                    );
                }
            }
        }
    }

    /// Whether a member may have been a learner, or may have been removed, when it got the request.
    fn may_learn(&self, member: usize) -> bool {
        member >= self.swarm.members || self.model.removed().contains(&member_id(member))
    }

    /// Decodes the answer to a request. An answer that cannot be decoded breaks H1.
    fn answered(&mut self, (connection, member, run): Named, op: OpId, message: &[u8]) {
        let Record { query, multi_step, .. } = self.history.record(op);
        let read = if *multi_step { multi_step::answer } else { answer::answer };
        match read(query, (CLUSTER, member_id(member)), message) {
            Ok(answer) => self.answer_arrives(op, run, Ok(answer)),
            Err(breach) => {
                let what = format!("connection {connection}: the answer to {query:?}: {breach}");
                self.broke("H1", what);
            }
        }
    }

    fn refused(&mut self, (_, _, run): Named, op: OpId, rejection: Rejection) {
        let answered: Answered = Err(rejection);
        self.answer_arrives(op, run, answered);
    }

    /// Ends the stream of a lease renewal after its answer, by a half-close or a reset.
    fn end_renewal(&mut self, op: OpId) {
        let Some((connection, call)) = self.connections.ops.get(&op).copied() else { return };
        let politely = self.connections.rng.chance(60);
        let Some(caller) = self.caller(connection) else { return };
        if politely {
            caller.half_close(call);
        } else {
            caller.reset(call);
        }
    }

    /// A watching client opens its stream, or sends requests on it.
    pub(crate) fn watch_send_http2(
        &mut self,
        client: usize,
        (open, stream): (bool, u64),
        requests: &[WatchRequest],
    ) {
        if open {
            let (member, of) = (self.watchers[client].member, self.clients.len() + client);
            let by = self.watchers[client].by.clone();
            let connection = self.connection_for(of, member);
            let leader = self.connections.rng.chance(20);
            let Some(caller) = self.caller(connection) else { return };
            let mut more = Vec::new();
            more.extend(leader.then_some(("hasleader", "true")));
            more.extend(token_of(&by));
            let purpose = Purpose::Watch { client, stream };
            let call = caller.call("/etcdserverpb.Watch/Watch", Kind::Lasting, purpose, &more);
            self.connections
                .watches
                .insert(client, Watching { connection, call, is_half_closed: false });
        }
        let Some(Watching { connection, call, is_half_closed: false }) =
            self.connections.watches.get(&client).copied()
        else {
            return;
        };
        let ends = self.phase == Phase::Chaos && self.connections.rng.chance(2);
        let Some(caller) = self.caller(connection) else { return };
        for request in requests {
            caller.say(call, &request::watch(request), false);
        }
        if ends {
            caller.half_close(call);
            self.connections
                .watches
                .insert(client, Watching { connection, call, is_half_closed: true });
        }
        self.flush_client(connection);
    }

    /// Whether a watching client can only receive.
    pub(crate) fn is_half_closed(&self, client: usize) -> bool {
        self.connections.watches.get(&client).is_some_and(|watching| watching.is_half_closed)
    }

    /// A watching client cancels its stream.
    pub(crate) fn leave_watch(&mut self, client: usize) {
        let Some(Watching { connection, call, .. }) = self.connections.watches.remove(&client)
        else {
            return;
        };
        if let Some(caller) = self.caller(connection) {
            caller.reset(call);
        }
        self.flush_client(connection);
    }

    fn watch_message(&mut self, named: Named, (client, stream): (usize, u64), message: &[u8]) {
        let (connection, member, _) = named;
        match answer::watch((CLUSTER, member_id(member)), message) {
            Ok(response) => {
                self.counts.watch_events_http2 += response.events.len() as u64;
                self.receive_watch_response(client, stream, &response);
            }
            Err(breach) => self.unreadable(connection, client, &breach),
        }
    }

    fn unreadable(&mut self, connection: u64, client: usize, breach: &Breach) {
        self.broke("V6", format!("connection {connection}, watching client {client}: {breach}"));
    }

    /// Honest clients with open calls send pings from time to time.
    pub(crate) fn keep_alive(&mut self) {
        if self.phase > Phase::Heal {
            return;
        }
        self.after(Duration::from_secs(11), ConnectionEvent::KeepAlive);
        for connection in self.connections.all.keys().copied().collect::<Vec<_>>() {
            if let Some(caller) = self.caller(connection)
                && caller.calls_open() > 0
            {
                caller.ping();
                self.flush_client(connection);
            }
        }
    }

    /// A hostile client connects.
    pub(crate) fn connect_hostile(&mut self) {
        let Some(every) = self.mix().hostile.filter(|_| self.phase < Phase::Settle) else { return };
        let pause = every * self.connections.rng.between(20, 180) as u32 / 100;
        self.after(pause, ConnectionEvent::HostileConnect);
        let member = self.connections.rng.below(self.members.len() as u64) as usize;
        let connection = self.open_connection(0, member, true);
        self.after(
            Duration::from_millis(1),
            ConnectionEvent::HostileStep { connection, first: true },
        );
        self.counts.hostile += 1;
    }

    /// A hostile client makes its next step.
    pub(crate) fn step_hostile(&mut self, connection: u64, first: bool) {
        let pause = Duration::from_millis(self.connections.rng.between(1, 300));
        let Some(of) = self.connections.all.get_mut(&connection) else { return };
        let ClientKind::Hostile(hostile) = &mut of.who else { return };
        match hostile.step(first) {
            Some(bytes) => {
                of.push(&bytes);
                self.flush_connection(connection);
                self.after(pause, ConnectionEvent::HostileStep { connection, first: false });
            }
            None => self.break_connection(connection),
        }
    }

    /// After the faults have ended, clients read and enlarge their windows without delay.
    pub(crate) fn calm_connections(&mut self) {
        for connection in self.connections.all.keys().copied().collect::<Vec<_>>() {
            if let Some(of) = self.connections.all.get_mut(&connection) {
                of.rests_until = Moment(0);
            }
            if let Some(caller) = self.caller(connection) {
                caller.calm();
            }
            self.flush_client(connection);
            self.read_at_client(connection);
        }
    }

    /// Tells a member to stop, as an operator does.
    pub(crate) fn begin_shutdown(&mut self, member: usize, lasts: Duration) {
        let slot = &mut self.members[member];
        let (now, process, asked) = (slot.clock.read(self.now), slot.process_number, self.now);
        let Some(running) = &mut slot.process else { return };
        for (_, endpoint) in running.edges.endpoints_mut() {
            let Endpoint::Grpc(server) = endpoint else { return };
            server.stop(now);
        }
        let edges = running.edges.endpoints().count();
        self.counts.stops += 1;
        (0..edges).for_each(|place| self.wake_edge(member, place));
        self.after(STOP_LOOKS, ConnectionEvent::CheckShutdown { member, process, asked, lasts });
    }

    /// The longest time until a member has stopped, on the slowest clock. It includes the drain
    /// timeout, the remaining writes, and the clients' last frames.
    fn stopped_within(&self) -> Duration {
        (self.mix().options.drain_timeout + Duration::from_secs(3)) * 2
    }

    /// A stopping member ends when all its connections have ended, or when its time is over.
    pub(crate) fn check_shutdown(
        &mut self,
        member: usize,
        process: u64,
        asked: Moment,
        lasts: Duration,
    ) {
        let slot = &self.members[member];
        let Some((_, _, connections)) = slot.held() else { return };
        if !slot.is_running(process) {
            return;
        }
        let paused = slot.paused_until > asked;
        let over = self.now >= asked.after(self.stopped_within());
        if connections > 0 && !over {
            return self.after(
                STOP_LOOKS,
                ConnectionEvent::CheckShutdown { member, process, asked, lasts },
            );
        }
        if !paused {
            self.show_held_resources(member, true);
        }
        if self.phase < Phase::Closing {
            self.crash(member, false, lasts);
        }
    }

    fn show_held_resources(&mut self, member: usize, stopped: bool) {
        let Some((calls, watches, connections)) = self.members[member].held() else { return };
        let connections = if stopped { connections } else { 0 };
        self.see(&Seen::Emptied { member, calls, watches, connections });
    }

    /// Ends all connections in three stages. First, clients send a last ping and health check. Then
    /// all calls are cancelled. At last, all members stop.
    pub(crate) fn end_connections(&mut self, stage: u8) {
        match stage {
            0 => {
                for connection in self.connections.all.keys().copied().collect::<Vec<_>>() {
                    if let Some(caller) = self.caller(connection) {
                        caller.ping();
                        probe(caller, Probe::Health);
                    }
                    self.flush_client(connection);
                }
            }
            1 => {
                for connection in self.connections.all.keys().copied().collect::<Vec<_>>() {
                    match self.caller(connection) {
                        Some(caller) => caller.reset_all(),
                        None => self.break_connection(connection),
                    }
                    self.flush_client(connection);
                }
                self.after(Duration::from_secs(3), ConnectionEvent::EndAll { stage: 2 });
            }
            _ => {
                for member in 0..self.members.len() {
                    self.show_held_resources(member, false);
                    self.begin_shutdown(member, Duration::ZERO);
                }
                let over = self.stopped_within() + STOP_LOOKS * 2;
                self.after(over, Event::Phase(Phase::Over));
            }
        }
    }
}

/// The header that contains a token.
fn token_of(by: &Credential) -> Option<(&str, &str)> {
    match by {
        Credential::Token(token) => Some(("token", &token.0)),
        Credential::None | Credential::Certificate(_) | Credential::System => None,
    }
}

fn probe(caller: &mut Caller, probe: Probe) {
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
