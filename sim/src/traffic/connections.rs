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
use holdfast_core::support::rng::Rng;
use holdfast_net::sniff::{Sniffed, sniff};

use crate::clients::history::OpId;
use crate::clients::http2::{Caller, Habits};
use crate::clients::tls::ClientSession;
use crate::clients::workload::hostile::Hostile;
use crate::cluster::endpoint::Front;
use crate::config::RngPurpose;
use crate::config::transport::TransportMix;
use crate::context::connection_event::ConnectionEvent;
use crate::hardware::clock::Moment;
use crate::hardware::pipe::{Found, Piece, Pipe, Shared, Socket};
use crate::world::{Phase, World};

/// The client of a connection.
pub(crate) enum Who {
    Honest(Box<Caller>),
    Hostile(Box<Hostile>),
}

/// One connection.
pub(crate) struct Line {
    pub host: usize,
    pub member: usize,
    /// The process of the member that has accepted it.
    pub life: u64,
    /// The index of the edge that serves it.
    place: usize,
    pub who: Who,
    /// The client's TLS session, if it uses TLS.
    tls: Option<Box<ClientSession>>,
    up: Shared,
    down: Shared,
    rng: Rng,
    latest: [Moment; 2],
    phase: Taken,
    /// The client reads nothing until this time.
    pub rests_until: Moment,
    /// The number of bytes after which the connection breaks.
    cut_after: Option<usize>,
    /// The number of useless frames and calls that its client may still send.
    pub trifles: u64,
}

/// The useless frames and calls that an honest client may send. The server tolerates at least twice
/// as many.
const TRIFLES_MAX: u64 = 500;

/// The state of a connection on the member's side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Taken {
    /// The member does not know the connection yet.
    No,
    /// The operating system has accepted it. The process reads the first bytes to detect the
    /// protocol.
    Sniffed,
    /// An edge serves it.
    Served,
}

/// All client connections.
pub(crate) struct Lines {
    pub all: BTreeMap<u64, Line>,
    /// The connection that a client process uses for its next call to a member.
    pub current: BTreeMap<(usize, usize), u64>,
    /// The connection and the call of each open request.
    pub ops: BTreeMap<OpId, (u64, u32)>,
    /// The watch stream of each watching client.
    pub watches: BTreeMap<usize, super::http2::Watching>,
    next: u64,
    pub rng: Rng,
    /// Draws which requests use a call that consists of several requests.
    pub multi_step: Rng,
}

impl Line {
    /// Sends bytes of a hostile client, as far as there is room for them.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.up.borrow_mut().write(bytes);
    }
}

impl Lines {
    pub(crate) fn new(seed: u64) -> Lines {
        Lines {
            all: BTreeMap::new(),
            current: BTreeMap::new(),
            ops: BTreeMap::new(),
            watches: BTreeMap::new(),
            next: 0,
            rng: RngPurpose::Transport.rng(seed).fork(1),
            multi_step: RngPurpose::Transport.rng(seed).fork(2),
        }
    }
}

impl World {
    /// The properties of the client connections. Only seeds over HTTP/2 have them.
    pub(crate) fn mix(&self) -> &TransportMix {
        self.swarm.transport.as_ref().expect("only such seeds have lines")
    }

    /// Opens a connection from a client process to a member.
    pub(crate) fn dial_line(&mut self, host: usize, member: usize, hostile: bool) -> u64 {
        self.lines.next += 1;
        let number = self.lines.next;
        let mut rng = self.lines.rng.fork(number);
        let mix = self.swarm.transport.as_ref().expect("only such seeds have lines");
        let calm = self.phase > Phase::Chaos;
        let habits = Habits {
            window: mix.window,
            connection: mix.connection,
            slow: !calm && rng.chance(mix.slow),
            irregular_percent: mix.odd,
        };
        let cut = !calm && rng.chance(mix.cut);
        let tls = (!hostile && mix.tls).then(Box::default);
        let pipe = || Rc::new(RefCell::new(Pipe::new(mix.pipe_bytes, mix.piece_max)));
        let line = Line {
            host,
            member,
            life: 0,
            place: 0,
            tls,
            up: pipe(),
            down: pipe(),
            latest: [self.now; 2],
            phase: Taken::No,
            rests_until: Moment(0),
            cut_after: cut.then(|| rng.between(50, 60_000) as usize),
            trifles: TRIFLES_MAX,
            who: match hostile {
                true => Who::Hostile(Box::new(Hostile::new(rng.fork(1)))),
                false => Who::Honest(Box::new(Caller::new(rng.fork(1), habits))),
            },
            rng: rng.fork(2),
        };
        self.lines.all.insert(number, line);
        self.counts.connections += 1;
        let when = self.travel(number, true, 60);
        self.at(when, ConnectionEvent::Knock { line: number });
        number
    }

    /// The arrival time of bytes that are sent now. They arrive in order.
    fn travel(&mut self, number: u64, up: bool, bytes: usize) -> Moment {
        let line = &self.lines.all[&number];
        let (host, member, now) = (line.host, line.member, self.now);
        let [first, _] = self.client_link(host, member, !up).send(now, bytes);
        let line = self.lines.all.get_mut(&number).expect("it is looked up above");
        let again = Duration::from_millis(200 + line.rng.below(400));
        let latest = &mut line.latest[usize::from(up)];
        let when = first.unwrap_or(now.after(again)).max(latest.after(Duration::from_nanos(1)));
        *latest = when;
        when
    }

    /// The first packet of a connection arrives at a member's machine.
    pub(crate) fn knock(&mut self, number: u64) {
        let Some(line) = self.lines.all.get_mut(&number) else { return };
        let slot = &mut self.members[line.member];
        let open = matches!(&slot.life, Some(life) if !life.is_stopping());
        if !open || line.phase != Taken::No {
            // No process is listening. The client's library tries for some time before it reports
            // that.
            let patience = Duration::from_millis(line.rng.between(20, 300));
            return self.after(patience, ConnectionEvent::Severed { line: number });
        }
        line.life = slot.life_number;
        // The transport must detect a silent client by its own timeout.
        let silent = matches!(line.who, Who::Hostile(_)) && line.rng.chance(50);
        line.phase = Taken::Sniffed;
        if silent {
            self.take_line(number, Bytes::new());
        }
        self.pump(number);
    }

    /// A member begins to serve a connection, from which it has already read `first`.
    fn take_line(&mut self, number: u64, first: Bytes) {
        let Some(line) = self.lines.all.get_mut(&number) else { return };
        line.phase = Taken::Served;
        let member = line.member;
        let socket = Socket { up: line.up.clone(), down: line.down.clone() };
        let secure = line.tls.is_some();
        let Some(life) = &mut self.members[member].life else { return };
        let place = life.edges.place_of_connection();
        line.place = place;
        if let Front::Served(served) = life.edges.front(place) {
            match secure {
                true => served.accept_securely(number, socket),
                false => served.accept(number, socket, first),
            }
            self.poke_edge(member, place);
        }
    }

    /// Sends the waiting bytes of both ends.
    pub(crate) fn pump(&mut self, number: u64) {
        let Some(line) = self.lines.all.get_mut(&number) else { return };
        if line.phase == Taken::No {
            return;
        }
        if let Who::Honest(caller) = &mut line.who {
            let mut up = line.up.borrow_mut();
            if let Some(session) = &mut line.tls {
                session.send(caller.out(), &mut up);
            } else {
                let taken = up.write(caller.out());
                caller.out().drain(..taken);
            }
        }
        for up in [true, false] {
            loop {
                let Some(line) = self.lines.all.get_mut(&number) else { return };
                let pipe = if up { &line.up } else { &line.down };
                let Some(piece) = pipe.borrow_mut().depart(&mut line.rng) else { break };
                let bytes = match &piece {
                    Piece::Bytes(bytes) => bytes.len(),
                    Piece::End => 0,
                };
                let chaos = self.phase == Phase::Chaos;
                let breaks = match &mut line.cut_after {
                    Some(left) if chaos && *left < bytes => true,
                    Some(left) => {
                        *left -= bytes.min(*left);
                        false
                    }
                    None => false,
                };
                let left = line.cut_after.unwrap_or(0);
                let encrypted = line.tls.is_some();
                let when = self.travel(number, up, bytes.max(40));
                if !breaks {
                    self.at(when, ConnectionEvent::Carry { line: number, up, encrypted, piece });
                    continue;
                }
                // The connection breaks within this piece.
                if let Piece::Bytes(bytes) = piece {
                    let piece = Piece::Bytes(bytes.slice(..left));
                    self.at(when, ConnectionEvent::Carry { line: number, up, encrypted, piece });
                }
                return self.cut_line(number);
            }
        }
    }

    /// A piece arrives.
    pub(crate) fn carry(&mut self, number: u64, up: bool, piece: &Piece) {
        let Some(line) = self.lines.all.get_mut(&number) else { return };
        if !up {
            line.down.borrow_mut().arrive(piece);
            return self.listen(number);
        }
        let first = match piece {
            Piece::Bytes(bytes) if line.phase == Taken::Sniffed => bytes.clone(),
            _ => Bytes::new(),
        };
        line.up.borrow_mut().arrive(piece);
        let (member, life) = (line.member, line.life);
        if line.phase == Taken::Sniffed && self.members[member].lives(life) {
            // The process has read the piece from the socket if it is HTTP/2. Otherwise the piece
            // is still there.
            let sniffed = !first.is_empty() && sniff(&first) == Sniffed::Http2;
            let first = if sniffed { first } else { Bytes::new() };
            if !first.is_empty() {
                let line = &self.lines.all[&number];
                line.up.borrow_mut().read(&mut vec![0; first.len()]);
            }
            self.take_line(number, first);
        }
        self.poke_woken(member);
        self.pump(number);
    }

    /// Schedules turns for the edges that have woken tasks.
    pub(crate) fn poke_woken(&mut self, member: usize) {
        let Some(life) = &self.members[member].life else { return };
        let woken = life.edges.fronts().filter(|(_, front)| front.is_woken());
        for place in woken.map(|(place, _)| place).collect::<Vec<_>>() {
            self.poke_edge(member, place);
        }
    }

    /// A client reads the bytes that have arrived.
    pub(crate) fn listen(&mut self, number: u64) {
        let Some(line) = self.lines.all.get_mut(&number) else { return };
        if self.now < line.rests_until {
            return;
        }
        if let Who::Hostile(hostile) = &line.who
            && !hostile.reads()
        {
            return;
        }
        let mut all = line.down.borrow_mut().read_all();
        if let Some(session) = &mut line.tls {
            all = session.receive(&all);
        }
        let found = line.down.borrow_mut().read(&mut []);
        let member = line.member;
        if line.tls.is_some() {
            // The trace contains only the lengths of encrypted pieces, so the decrypted bytes are
            // added here.
            self.trace_number(u64::from(crc32fast::hash(&all)));
        }
        if !all.is_empty() {
            self.hear(number, &all);
        }
        if found == Found::End {
            self.severed(number);
        }
        self.poke_woken(member);
        self.pump(number);
    }

    /// The client learns that its connection is over, and forgets it.
    pub(crate) fn severed(&mut self, number: u64) {
        let Some(mut line) = self.lines.all.remove(&number) else { return };
        self.lines.current.retain(|_, current| *current != number);
        let mut pipes = [line.up.borrow_mut(), line.down.borrow_mut()];
        pipes.iter_mut().for_each(|pipe| pipe.break_off());
        drop(pipes);
        self.poke_woken(line.member);
        if let Who::Honest(caller) = &mut line.who {
            let heard = caller.lose();
            let notes = caller.take_notes();
            self.tell((number, line.member, line.life), &notes, heard);
        }
    }

    /// Breaks a connection. Its ends notice that at different times.
    pub(crate) fn cut_line(&mut self, number: u64) {
        let Some(line) = self.lines.all.get_mut(&number) else { return };
        line.up.borrow_mut().break_off();
        line.down.borrow_mut().break_off();
        let member = line.member;
        let delay = Duration::from_micros(1 + line.rng.below(200_000));
        self.poke_woken(member);
        self.after(delay, ConnectionEvent::Severed { line: number });
        self.counts.connections_broken += 1;
    }

    /// Breaks all client connections of a member.
    pub(crate) fn cut_lines(&mut self, member: usize) {
        let lines = self.lines.all.iter().filter(|(_, line)| line.member == member);
        for number in lines.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.cut_line(number);
        }
    }

    /// Sends the bytes that connections have produced in a member's turn, and notes ended
    /// connections.
    pub(crate) fn pump_member(&mut self, member: usize) {
        let Some(life) = &mut self.members[member].life else { return };
        let (mut ended, mut polled) = (Vec::new(), Vec::new());
        for (_, front) in life.edges.fronts_mut() {
            if let Front::Served(served) = front {
                ended.append(&mut served.take_ended());
                polled.extend(served.take_polled());
            }
        }
        for (line, result) in ended {
            if let Err(error) = result {
                self.say(|| format!("m{member} ends connection {line}: {error}"));
            }
        }
        for number in polled {
            self.pump(number);
        }
    }
}
