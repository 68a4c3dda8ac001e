//! Simulates client connections: they are opened, carry bytes in pieces, and can break at any byte.
//!
//! Leaves out the content ([`super::http2`]) and the member's side ([`crate::cluster::grpc_server`]).
//!
//! Laws:
//!  1. The bytes of one direction arrive in order, whatever the link does to single messages. If
//!     the link loses a piece, it is sent again later.
//!  2. Each side notices a break at its own time. Bytes that have arrived before can still be read.
//!
//! Worked example: `dial` opens connection 7. Its first packet reaches the member after 300 µs, and
//! the client's first bytes follow. The connection breaks at byte 4,312. The member's task notices
//! that at its next read, and the client 40 ms later.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Query;
use holdfast_core::support::rng::Rng;
use holdfast_net::sniff::{Sniffed, sniff};

use super::TrafficHandler;
use super::links::ClientLinks;
use crate::clients::history::OpId;
use crate::clients::http2::{Habits, Http2Client};
use crate::clients::tls::ClientSession;
use crate::clients::wire::multi_step;
use crate::clients::workload::hostile::Hostile;
use crate::cluster::Cluster;
use crate::cluster::endpoint::Endpoint;
use crate::config::{RngPurpose, SeedConfig};
use crate::context::Context;
use crate::context::connection_event::ConnectionEvent;
use crate::context::event::Phase;
use crate::hardware::clock::Moment;
use crate::hardware::pipe::{Found, Piece, Pipe, Shared, Socket};

pub(super) enum ClientKind {
    Honest(Box<Http2Client>),
    Hostile(Box<Hostile>),
}

pub(super) struct Connection {
    pub host: usize,
    pub member: usize,
    /// The number of the member's process that has accepted the connection.
    pub process: u64,
    /// The index of the edge that serves it.
    place: usize,
    pub who: ClientKind,
    tls: Option<Box<ClientSession>>,
    up: Shared,
    down: Shared,
    rng: Rng,
    latest: [Moment; 2],
    phase: Acceptance,
    /// The client reads nothing until this time.
    pub rests_until: Moment,
    /// The number of bytes after which the connection breaks.
    cut_after: Option<usize>,
    /// The number of useless frames and calls that its client may still send.
    pub useless_frames: u64,
}

/// The most useless frames and calls that an honest client sends on one connection. The server
/// tolerates at least twice as many.
const USELESS_FRAMES_MAX: u64 = 500;

/// The state of a connection on the member's side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Acceptance {
    /// The member does not know the connection yet.
    No,
    /// The operating system has accepted the connection. The process reads the first bytes to
    /// detect the protocol.
    Sniffed,
    Served,
}

pub(super) struct Connections {
    pub all: BTreeMap<u64, Connection>,
    /// The connection for the next call, by client process and member.
    pub current: BTreeMap<(usize, usize), u64>,
    /// The connection and the call of each open request.
    pub ops: BTreeMap<OpId, (u64, u32)>,
    /// The watch stream of each watching client.
    pub watches: BTreeMap<usize, super::http2::Watching>,
    next: u64,
    pub rng: Rng,
    /// The random generator that decides which requests use a multi-step call.
    multi_step: Rng,
    links: ClientLinks,
}

impl Connection {
    /// Sends bytes of a hostile client, as far as there is room for them.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.up.borrow_mut().write(bytes);
    }
}

impl Connections {
    pub(super) fn new(config: &SeedConfig) -> Connections {
        let seed = config.seed;
        Connections {
            links: ClientLinks::new(config),
            all: BTreeMap::new(),
            current: BTreeMap::new(),
            ops: BTreeMap::new(),
            watches: BTreeMap::new(),
            next: 0,
            rng: RngPurpose::Transport.rng(seed).fork(1),
            multi_step: RngPurpose::Transport.rng(seed).fork(2),
        }
    }

    /// Ends all losses and long delays.
    pub(super) fn calm_links(&mut self) {
        self.links.calm();
    }

    pub(super) fn open_connection(
        &mut self,
        host: usize,
        member: usize,
        hostile: bool,
        cx: &mut Context,
    ) -> u64 {
        self.next += 1;
        let number = self.next;
        let mut rng = self.rng.fork(number);
        let mix = cx.transport();
        let calm = cx.phase() > Phase::Chaos;
        let habits = Habits {
            window: mix.window,
            connection: mix.connection,
            slow: !calm && rng.chance(mix.slow),
            irregular_percent: mix.odd,
        };
        let cut = !calm && rng.chance(mix.cut);
        let tls = (!hostile && mix.tls).then(Box::default);
        let pipe = || Rc::new(RefCell::new(Pipe::new(mix.pipe_bytes, mix.piece_max)));
        let connection = Connection {
            host,
            member,
            process: 0,
            place: 0,
            tls,
            up: pipe(),
            down: pipe(),
            latest: [cx.now(); 2],
            phase: Acceptance::No,
            rests_until: Moment(0),
            cut_after: cut.then(|| rng.between(50, 60_000) as usize),
            useless_frames: USELESS_FRAMES_MAX,
            who: match hostile {
                true => ClientKind::Hostile(Box::new(Hostile::new(rng.fork(1)))),
                false => ClientKind::Honest(Box::new(Http2Client::new(rng.fork(1), habits))),
            },
            rng: rng.fork(2),
        };
        self.all.insert(number, connection);
        cx.counts.connections += 1;
        let when = self.arrival_time(number, true, 60, cx);
        cx.at(when, ConnectionEvent::Connect { connection: number });
        number
    }

    /// The arrival time of bytes that are sent now. They arrive in order.
    fn arrival_time(&mut self, number: u64, up: bool, bytes: usize, cx: &Context) -> Moment {
        let connection = &self.all[&number];
        let (host, member, now) = (connection.host, connection.member, cx.now());
        let [first, _] = self.links.get(host, member, !up).send(now, bytes);
        let connection = self.all.get_mut(&number).expect("it is looked up above");
        let again = Duration::from_millis(200 + connection.rng.below(400));
        let latest = &mut connection.latest[usize::from(up)];
        let when = first.unwrap_or(now.after(again)).max(latest.after(Duration::from_nanos(1)));
        *latest = when;
        when
    }

    /// The first packet of a connection arrives at a member's machine.
    fn accept_connection(&mut self, number: u64, cluster: &mut Cluster, cx: &mut Context) {
        let Some(connection) = self.all.get_mut(&number) else { return };
        let slot = &mut cluster[connection.member];
        let open =
            matches!(&slot.process, Some(process) if !process.is_stopping() && process.has_state());
        if !open || connection.phase != Acceptance::No {
            // No process is listening. The client's library tries for some time before it reports
            // that.
            let patience = Duration::from_millis(connection.rng.between(20, 300));
            return cx.after(patience, ConnectionEvent::Closed { connection: number });
        }
        connection.process = slot.process_number;
        // Half of the hostile clients skip protocol detection, to test the transport's timeout.
        let silent = matches!(connection.who, ClientKind::Hostile(_)) && connection.rng.chance(50);
        connection.phase = Acceptance::Sniffed;
        if silent {
            self.serve_connection(number, Bytes::new(), cluster, cx);
        }
        self.flush_connection(number, cluster, cx);
    }

    /// A member begins to serve a connection, from which it has already read `first`.
    fn serve_connection(
        &mut self,
        number: u64,
        first: Bytes,
        cluster: &mut Cluster,
        cx: &mut Context,
    ) {
        let Some(connection) = self.all.get_mut(&number) else { return };
        connection.phase = Acceptance::Served;
        let member = connection.member;
        let socket = Socket { up: connection.up.clone(), down: connection.down.clone() };
        let secure = connection.tls.is_some();
        let Some(process) = &mut cluster[member].process else { return };
        let place = process.edges.place_of_connection();
        connection.place = place;
        if let Endpoint::Grpc(server) = process.edges.endpoint(place) {
            match secure {
                true => server.accept_securely(number, socket),
                false => server.accept(number, socket, first),
            }
            cluster.wake_edge(member, place, cx);
        }
    }

    /// Sends the waiting bytes of both ends.
    pub(super) fn flush_connection(
        &mut self,
        number: u64,
        cluster: &mut Cluster,
        cx: &mut Context,
    ) {
        let Some(connection) = self.all.get_mut(&number) else { return };
        if connection.phase == Acceptance::No {
            return;
        }
        if let ClientKind::Honest(caller) = &mut connection.who {
            let mut up = connection.up.borrow_mut();
            if let Some(session) = &mut connection.tls {
                session.send(caller.out(), &mut up);
            } else {
                let taken = up.write(caller.out());
                caller.out().drain(..taken);
            }
        }
        for up in [true, false] {
            loop {
                let Some(connection) = self.all.get_mut(&number) else { return };
                let pipe = if up { &connection.up } else { &connection.down };
                let Some(piece) = pipe.borrow_mut().depart(&mut connection.rng) else { break };
                let bytes = match &piece {
                    Piece::Bytes(bytes) => bytes.len(),
                    Piece::End => 0,
                };
                let chaos = cx.phase() == Phase::Chaos;
                let breaks = match &mut connection.cut_after {
                    Some(left) if chaos && *left < bytes => true,
                    Some(left) => {
                        *left -= bytes.min(*left);
                        false
                    }
                    None => false,
                };
                let left = connection.cut_after.unwrap_or(0);
                let encrypted = connection.tls.is_some();
                let when = self.arrival_time(number, up, bytes.max(40), cx);
                // The connection may break within this piece.
                let piece = match piece {
                    Piece::Bytes(bytes) if breaks => Piece::Bytes(bytes.slice(..left)),
                    whole => whole,
                };
                cx.at(when, ConnectionEvent::Arrive { connection: number, up, encrypted, piece });
                if breaks {
                    return self.break_connection(number, cluster, cx);
                }
            }
        }
    }

    /// Breaks a connection. Its ends notice that at different times.
    pub(super) fn break_connection(
        &mut self,
        number: u64,
        cluster: &mut Cluster,
        cx: &mut Context,
    ) {
        let Some(connection) = self.all.get_mut(&number) else { return };
        connection.up.borrow_mut().break_off();
        connection.down.borrow_mut().break_off();
        let member = connection.member;
        let delay = Duration::from_micros(1 + connection.rng.below(200_000));
        cluster.wake_ready_edges(member, cx);
        cx.after(delay, ConnectionEvent::Closed { connection: number });
        cx.counts.connections_broken += 1;
    }

    pub(crate) fn break_connections(
        &mut self,
        member: usize,
        cluster: &mut Cluster,
        cx: &mut Context,
    ) {
        let connections = self.all.iter().filter(|(_, connection)| connection.member == member);
        for number in connections.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.break_connection(number, cluster, cx);
        }
    }

    pub(super) fn caller(&mut self, connection: u64) -> Option<&mut Http2Client> {
        match &mut self.all.get_mut(&connection)?.who {
            ClientKind::Honest(caller) => Some(caller),
            ClientKind::Hostile(_) => None,
        }
    }

    /// Draws whether a request is sent as a multi-step call (RangeStream, Lock or Election).
    pub(super) fn is_multi_step(&mut self, query: &Query, cx: &Context) -> bool {
        cx.config.transport.is_some()
            && multi_step::path(query).is_some()
            && self.multi_step.chance(40)
    }
}

impl TrafficHandler<'_> {
    pub(crate) fn handle_connection_event(&mut self, event: ConnectionEvent) {
        match event {
            ConnectionEvent::Connect { connection } => {
                self.traffic.connections.accept_connection(connection, self.cluster, self.cx)
            }
            ConnectionEvent::Arrive { connection, up, piece, .. } => {
                self.piece_arrives(connection, up, &piece)
            }
            ConnectionEvent::Closed { connection } => self.close_at_client(connection),
            ConnectionEvent::ResumeReading { connection } => self.resume_reading(connection),
            ConnectionEvent::KeepAlive => self.keep_alive(),
            ConnectionEvent::HostileConnect => self.connect_hostile(),
            ConnectionEvent::HostileStep { connection, first } => {
                self.step_hostile(connection, first)
            }

            ConnectionEvent::EndAll { stage } => self.end_connections(stage),
        }
    }

    fn piece_arrives(&mut self, number: u64, up: bool, piece: &Piece) {
        let Some(connection) = self.traffic.connections.all.get_mut(&number) else { return };
        if !up {
            connection.down.borrow_mut().arrive(piece);
            return self.read_at_client(number);
        }
        let first = match piece {
            Piece::Bytes(bytes) if connection.phase == Acceptance::Sniffed => bytes.clone(),
            _ => Bytes::new(),
        };
        connection.up.borrow_mut().arrive(piece);
        let (member, process) = (connection.member, connection.process);
        if connection.phase == Acceptance::Sniffed && self.cluster[member].is_running(process) {
            // Protocol detection consumes the first piece only if it is HTTP/2. Any other piece
            // stays in the socket.
            let sniffed = !first.is_empty() && sniff(&first) == Sniffed::Http2;
            let first = if sniffed { first } else { Bytes::new() };
            if !first.is_empty() {
                let connection = &self.traffic.connections.all[&number];
                connection.up.borrow_mut().read(&mut vec![0; first.len()]);
            }
            self.traffic.connections.serve_connection(number, first, self.cluster, self.cx);
        }
        self.cluster.wake_ready_edges(member, self.cx);
        self.traffic.connections.flush_connection(number, self.cluster, self.cx);
    }

    pub(super) fn read_at_client(&mut self, number: u64) {
        let Some(connection) = self.traffic.connections.all.get_mut(&number) else { return };
        if self.cx.now() < connection.rests_until {
            return;
        }
        if let ClientKind::Hostile(hostile) = &connection.who
            && !hostile.reads()
        {
            return;
        }
        let mut all = connection.down.borrow_mut().read_all();
        if let Some(session) = &mut connection.tls {
            all = session.receive(&all);
        }
        let found = connection.down.borrow_mut().read(&mut []);
        let member = connection.member;
        if connection.tls.is_some() {
            // The trace contains only the lengths of encrypted pieces, so the decrypted bytes are
            // added here.
            self.cx.trace_number(u64::from(crc32fast::hash(&all)));
        }
        if !all.is_empty() {
            self.receive(number, &all);
        }
        if found == Found::End {
            self.close_at_client(number);
        }
        self.cluster.wake_ready_edges(member, self.cx);
        self.traffic.connections.flush_connection(number, self.cluster, self.cx);
    }

    /// The client learns that its connection is over, and forgets it.
    fn close_at_client(&mut self, number: u64) {
        let Some(mut connection) = self.traffic.connections.all.remove(&number) else { return };
        self.traffic.connections.current.retain(|_, current| *current != number);
        let mut pipes = [connection.up.borrow_mut(), connection.down.borrow_mut()];
        pipes.iter_mut().for_each(|pipe| pipe.break_off());
        drop(pipes);
        self.cluster.wake_ready_edges(connection.member, self.cx);
        if let ClientKind::Honest(caller) = &mut connection.who {
            let heard = caller.lose();
            let notes = caller.take_notes();
            self.report_events((number, connection.member, connection.process), &notes, heard);
        }
    }

    /// Sends the bytes that connections have produced in a member's turn, and notes ended
    /// connections.
    pub(crate) fn flush_member(&mut self, member: usize) {
        let Some(process) = &mut self.cluster[member].process else { return };
        let (mut ended, mut polled) = (Vec::new(), Vec::new());
        for (_, endpoint) in process.edges.endpoints_mut() {
            if let Endpoint::Grpc(server) = endpoint {
                ended.append(&mut server.take_ended());
                polled.extend(server.take_polled());
            }
        }
        for (connection, result) in ended {
            if let Err(error) = result {
                self.cx.say(|| format!("m{member} ends connection {connection}: {error}"));
            }
        }
        for number in polled {
            self.traffic.connections.flush_connection(number, self.cluster, self.cx);
        }
    }
}
