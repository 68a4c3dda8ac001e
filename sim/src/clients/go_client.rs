//! A client that chooses its members as etcd's Go client does.
//!
//! Laws:
//!  1. The client keeps a connection to each endpoint. It redials at once after a GOAWAY, or when a
//!     connection ends on which the server has sent SETTINGS. After other failures it backs off.
//!  2. Calls and new watch streams go round robin over the connections on which the server has sent
//!     SETTINGS, and no GOAWAY. They wait if there is none. No error takes a connection out of the
//!     rotation.
//!  3. The client retries a call that the server has not processed, and a read after `Unavailable`.
//!     It never retries a write that the server may have seen.
//!  4. A watch stays on its stream until that ends. Then it resumes after its last event.
//!
//! Leaves out keep-alive pings, which every running member answers. Bytes travel in [`GoClient::step`],
//! without loss.
//!
//! Worked example: m2 sends GOAWAY, and ends a watch. The watch resumes on m0. The new connection to m2
//! gets no SETTINGS, so calls alternate between m0 and m1.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_core::api::request::KeyRange;
use holdfast_core::support::rng::Rng;
use holdfast_core::watch::{WatchCreate, WatchRequest};

use super::history::OpId;
use super::http2::{End, Habits, Heard, Http2Client, Kind, Note, Purpose};
use super::pair::Pair;
use super::wire::frame::Frame;
use super::wire::{Breach, answer, request};
use crate::config::{CLUSTER, member_id};
use crate::hardware::clock::Moment;
use crate::hardware::pipe::{Pipe, Shared, Socket};

/// The timeout for the server's first SETTINGS, and the first backoff after a failed dial. Both are
/// those of Go's gRPC.
const GREETING_PATIENCE: Duration = Duration::from_secs(20);
const FIRST_DIAL_PAUSE: Duration = Duration::from_secs(1);

/// The pause before a read or a watch is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The status `Unavailable` of gRPC, and the error `REFUSED_STREAM` of HTTP/2.
const UNAVAILABLE: u32 = 14;
const REFUSED_STREAM: u32 = 7;

const BUFFER_BYTES: usize = 1 << 20;

pub(crate) struct Finished {
    pub query: Query,
    pub asked: Moment,
    /// The revision in the answer, or the error that the application gets.
    pub result: Result<i64, String>,
}

pub(crate) struct GoClient {
    rng: Rng,
    endpoints: Vec<Endpoint>,
    connections: BTreeMap<usize, Connection>,
    calls: BTreeMap<usize, Call>,
    watches: Vec<Watch>,
    /// The last number assigned to a connection or a call.
    numbered: usize,
    /// The round-robin counter: how often a connection was picked.
    picks: usize,
    /// The server's ends of new connections, each with its member. Dropping one refuses the connection.
    pub dialled: Vec<(usize, Socket)>,
    pub finished: Vec<Finished>,
}

struct Endpoint {
    member: usize,
    next_dial: Moment,
    pause: Duration,
}

struct Connection {
    member: usize,
    http2: Http2Client,
    up: Shared,
    down: Shared,
    opened: Moment,
    has_greeted: bool,
}

#[derive(Clone, Copy)]
enum Attempt {
    Due(Moment),
    Sent { connection: usize, stream: u32 },
}

struct Call {
    query: Query,
    asked: Moment,
    deadline: Moment,
    attempt: Attempt,
}

struct Watch {
    create: WatchCreate,
    requires_leader: bool,
    attempt: Attempt,
}

impl GoClient {
    pub(crate) fn new(members: impl IntoIterator<Item = usize>, mut rng: Rng) -> GoClient {
        let endpoint = |member| Endpoint { member, next_dial: Moment(0), pause: FIRST_DIAL_PAUSE };
        GoClient {
            endpoints: members.into_iter().map(endpoint).collect(),
            connections: BTreeMap::new(),
            calls: BTreeMap::new(),
            watches: Vec::new(),
            numbered: 0,
            picks: rng.below(60) as usize,
            dialled: Vec::new(),
            finished: Vec::new(),
            rng,
        }
    }

    /// Begins a call. Its result appears in [`GoClient::finished`] within `patience`.
    pub(crate) fn call(&mut self, query: Query, now: Moment, patience: Duration) {
        self.numbered += 1;
        let (deadline, attempt) = (now.after(patience), Attempt::Due(now));
        self.calls.insert(self.numbered, Call { query, asked: now, deadline, attempt });
    }

    /// Watches a key from the revision `start` on, with a stream of its own.
    pub(crate) fn watch(&mut self, key: &'static str, start: i64, requires_leader: bool) {
        let create = WatchCreate {
            id: 0,
            keys: KeyRange::single(key),
            start,
            progress_notify: false,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            fragment: false,
        };
        self.watches.push(Watch { create, requires_leader, attempt: Attempt::Due(Moment(0)) });
    }

    /// Whether calls go to this member.
    pub(crate) fn uses(&self, member: usize) -> bool {
        self.connections.values().any(|it| it.member == member && it.is_in_rotation())
    }

    /// For each watch: the first revision not yet received, and the member that serves it.
    pub(crate) fn watches(&self) -> impl Iterator<Item = (i64, Option<usize>)> {
        self.watches.iter().map(|watch| (watch.create.start, self.member_of(watch.attempt)))
    }

    /// Reads what the members have written, does all that is due, and writes.
    ///
    /// # Errors
    /// A member has broken the protocol.
    pub(crate) fn step(&mut self, now: Moment) -> Result<(), Breach> {
        for number in self.connections.keys().copied().collect::<Vec<_>>() {
            self.read(number, now)?;
        }
        self.dial(now);
        self.give_up_late_calls(now);
        self.send_calls(now);
        self.open_watches(now);
        for connection in self.connections.values_mut() {
            let mut up = connection.up.borrow_mut();
            let taken = up.write(connection.http2.out());
            connection.http2.out().drain(..taken);
            up.carry(&mut self.rng);
        }
        Ok(())
    }

    fn dial(&mut self, now: Moment) {
        for Endpoint { member, .. } in self.endpoints.iter().filter(|it| it.next_dial <= now) {
            if self.connections.values().any(|it| it.member == *member && !it.http2.is_leaving()) {
                continue;
            }
            let pipe = || Rc::new(RefCell::new(Pipe::new(BUFFER_BYTES, BUFFER_BYTES)));
            let (up, down, window) = (pipe(), pipe(), BUFFER_BYTES as u32);
            let habits = Habits { window, connection: window, slow: false, irregular_percent: 0 };
            let http2 = Http2Client::new(Rng::new(self.rng.next()), habits);
            self.dialled.push((*member, Socket { up: up.clone(), down: down.clone() }));
            self.numbered += 1;
            let connection =
                Connection { member: *member, http2, up, down, opened: now, has_greeted: false };
            self.connections.insert(self.numbered, connection);
        }
    }

    fn read(&mut self, number: usize, now: Moment) -> Result<(), Breach> {
        let connection = self.connections.get_mut(&number).expect("the caller has listed it");
        connection.down.borrow_mut().carry(&mut self.rng);
        let bytes = connection.down.borrow_mut().read_all();
        let mut heard = connection.http2.receive(&bytes)?;
        let is_greeting = |note: &Note| matches!(note, Note::Heard(Frame::Settings(_)));
        connection.has_greeted |= connection.http2.take_notes().iter().any(is_greeting);
        let (member, has_greeted) = (connection.member, connection.has_greeted);
        if connection.is_over(now) {
            heard.extend(connection.http2.lose());
            connection.up.borrow_mut().break_off();
            connection.down.borrow_mut().break_off();
            self.connections.remove(&number);
            let endpoint = self.endpoints.iter_mut().find(|it| it.member == member);
            endpoint.expect("only endpoints are dialled").connection_ended(has_greeted, now);
        }
        for heard in heard {
            match heard {
                Heard::Ended(Purpose::Op(op), message, end) => {
                    self.call_ended(op.0, member, (message, end), now)?;
                }
                Heard::Message(Purpose::Watch { client, .. }, message) => {
                    self.watches[client].receive(member, &message)?;
                }
                Heard::Ended(Purpose::Watch { client, .. }, ..) => {
                    self.watches[client].attempt = Attempt::Due(now.after(RETRY_PAUSE));
                }
                other => unreachable!("this client has no such call: {other:?}"),
            }
        }
        Ok(())
    }

    fn call_ended(
        &mut self,
        number: usize,
        member: usize,
        ending: (Option<Bytes>, End),
        now: Moment,
    ) -> Result<(), Breach> {
        let Some(call) = self.calls.get_mut(&number) else { return Ok(()) };
        let result = match ending {
            (Some(message), End::Status(0, _)) => {
                let answer = answer::answer(&call.query, (CLUSTER, member_id(member)), &message)?;
                Ok(answer.header.revision.0)
            }
            (_, End::Ignored | End::Reset(REFUSED_STREAM)) => {
                call.attempt = Attempt::Due(now);
                return Ok(());
            }
            (_, End::Lost | End::Status(UNAVAILABLE, _))
                if matches!(call.query, Query::Range(_)) =>
            {
                call.attempt = Attempt::Due(now.after(RETRY_PAUSE));
                return Ok(());
            }
            (_, end) => Err(format!("m{member} ends it with {end:?}")),
        };
        self.finish(number, result);
        Ok(())
    }

    fn give_up_late_calls(&mut self, now: Moment) {
        let late = self.calls.iter().filter(|(_, call)| call.deadline <= now);
        for (number, attempt) in late.map(|(n, call)| (*n, call.attempt)).collect::<Vec<_>>() {
            let why = match self.member_of(attempt) {
                Some(member) => format!("m{member} does not answer in time"),
                None => "no member takes it in time".to_owned(),
            };
            if let Attempt::Sent { connection, stream } = attempt
                && let Some(connection) = self.connections.get_mut(&connection)
            {
                connection.http2.reset(stream);
            }
            self.finish(number, Err(why));
        }
    }

    fn finish(&mut self, number: usize, result: Result<i64, String>) {
        if let Some(Call { query, asked, .. }) = self.calls.remove(&number) {
            self.finished.push(Finished { query, asked, result });
        }
    }

    fn send_calls(&mut self, now: Moment) {
        for (number, call) in self.calls.iter_mut().filter(|(_, call)| call.attempt.is_due(now)) {
            let Some((connection, http2)) = pick(&mut self.connections, &mut self.picks) else {
                return;
            };
            let purpose = Purpose::Op(OpId(*number));
            let stream = http2.call(request::path(&call.query), Kind::Unary, purpose, &[]);
            http2.say(stream, &request::untagged(&call.query).0, true);
            call.attempt = Attempt::Sent { connection, stream };
        }
    }

    fn open_watches(&mut self, now: Moment) {
        let due = self.watches.iter_mut().enumerate().filter(|(_, it)| it.attempt.is_due(now));
        for (client, watch) in due {
            let Some((connection, http2)) = pick(&mut self.connections, &mut self.picks) else {
                return;
            };
            let headers = Vec::from_iter(watch.requires_leader.then_some(("hasleader", "true")));
            let purpose = Purpose::Watch { client, stream: 0 };
            let stream = http2.call("/etcdserverpb.Watch/Watch", Kind::Lasting, purpose, &headers);
            http2.say(stream, &request::watch(&WatchRequest::Create(watch.create.clone())), false);
            watch.attempt = Attempt::Sent { connection, stream };
        }
    }

    fn member_of(&self, attempt: Attempt) -> Option<usize> {
        let Attempt::Sent { connection, .. } = attempt else { return None };
        self.connections.get(&connection).map(|connection| connection.member)
    }
}

impl Endpoint {
    fn connection_ended(&mut self, has_greeted: bool, now: Moment) {
        (self.next_dial, self.pause) = match has_greeted {
            true => (now, FIRST_DIAL_PAUSE),
            false => (now.after(self.pause), self.pause * 8 / 5),
        };
    }
}

impl Connection {
    fn is_in_rotation(&self) -> bool {
        self.has_greeted && !self.http2.is_leaving()
    }

    fn is_over(&self, now: Moment) -> bool {
        self.down.borrow().is_over()
            || self.http2.is_leaving() && self.http2.calls_open() == 0
            || !self.has_greeted && now.since(self.opened) > GREETING_PATIENCE
    }
}

impl Attempt {
    fn is_due(self, now: Moment) -> bool {
        matches!(self, Attempt::Due(at) if at <= now)
    }
}

impl Watch {
    fn receive(&mut self, member: usize, message: &[u8]) -> Result<(), Breach> {
        for event in answer::watch((CLUSTER, member_id(member)), message)?.events {
            let pair = Pair::decode(&event.kv).ok_or("an event has a malformed pair")?;
            self.create.start = pair.modified + 1;
        }
        Ok(())
    }
}

/// Picks the next connection, round robin, and returns it with its number.
fn pick<'a>(
    connections: &'a mut BTreeMap<usize, Connection>,
    picks: &mut usize,
) -> Option<(usize, &'a mut Http2Client)> {
    let count = connections.values().filter(|it| it.is_in_rotation()).count();
    let place = picks.checked_rem(count)?;
    *picks += 1;
    let (number, connection) =
        connections.iter_mut().filter(|(_, it)| it.is_in_rotation()).nth(place)?;
    Some((*number, &mut connection.http2))
}
