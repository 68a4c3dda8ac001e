//! A short run in which many connections begin requests and never complete them, for law H4.
//!
//! Each connection stays within its own limits. The
//! clients count the bytes that the member has accepted, so the check needs no counter inside the member.
//!
//! Worked example: the ceiling is 2 MiB, and 40 connections offer 25 MB. The member may hold 3 MiB, and
//! 32 KiB for each connection. The put of a further connection succeeds.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::support::rng::Rng;
use holdfast_net::http2::Http2Options;

use crate::clients::history::OpId;
use crate::clients::http2::{End, Habits, Heard, Http2Client, Kind, Purpose};
use crate::cluster::endpoint::Endpoint;
use crate::config::SeedConfig;
use crate::config::transport::TransportMix;
use crate::hardware::pipe::{Pipe, Socket};
use crate::world::RunOptions;
use crate::world::report::Report;
use crate::world::scenario::{Scenario, Verdict, bare};

pub(in crate::world) const LAW: &str = "H4";

const CEILING_BYTES: usize = 2 << 20;
const CONNECTIONS: usize = 40;
const HELD_BYTES_MAX: usize = CEILING_BYTES * 3 / 2 + CONNECTIONS * (32 << 10);

/// In each round, each connection begins requests of about this many bytes.
const ROUND_BYTES: usize = 64 << 10;
const ROUNDS: usize = 10;

const PUT: &str = "/etcdserverpb.KV/Put";
const PURPOSE: Purpose = Purpose::Op(OpId(0));

/// A client, and both directions of its connection.
struct Line {
    client: Http2Client,
    socket: Socket,
    request_bytes: usize,
}

pub(in crate::world) fn play(options: &RunOptions, report: &mut Report) {
    let transport = SeedConfig::draw_over_http2(options.seed).transport.map(|mix| TransportMix {
        hostile: None,
        ceiling_bytes: Some(CEILING_BYTES),
        options: Http2Options::default(),
        ..mix
    });
    let config = SeedConfig { transport, ..bare(options.seed, 1, 0) };
    let scenario = Scenario::play(LAW, options, config, Scenario::hoard);
    scenario.finish("the run with incomplete requests", report);
}

impl Scenario {
    fn hoard(&mut self) -> Verdict {
        let mut rng = self.world.cx.chance.fork(1);
        self.write(0, "before")?;
        let lines = (0..=CONNECTIONS).map(|number| self.dial(number, &mut rng));
        let mut lines = lines.collect::<Result<Vec<_>, _>>()?;
        for _ in 0..ROUNDS {
            lines[..CONNECTIONS].iter_mut().for_each(Line::begin_requests);
            self.exchange(&mut lines, &mut rng)?;
            let held: usize = lines.iter().map(Line::held_bytes).sum();
            if held > HELD_BYTES_MAX {
                return Err(format!("m0 holds {held} bytes under a ceiling of {CEILING_BYTES}"));
            }
            self.run_for(Duration::from_millis(rng.between(1, 700)));
        }
        let client = &mut lines[CONNECTIONS].client;
        let stream = client.call(PUT, Kind::Unary, PURPOSE, &[]);
        client.say(stream, b"\x0a\x05quiet\x12\x01v", true);
        for _ in 0..100 {
            match self.exchange(&mut lines[CONNECTIONS..], &mut rng)?.pop() {
                Some(Heard::Ended(_, _, End::Status(0, _))) => return Ok(()),
                Some(heard) => return Err(format!("the put of a quiet client gets {heard:?}")),
                None => self.run_for(Duration::from_millis(50)),
            }
        }
        Err("the put of a quiet client gets no answer".to_owned())
    }

    fn dial(&mut self, number: usize, rng: &mut Rng) -> Result<Line, String> {
        let process = self.world.cluster[0].process.as_mut().ok_or("m0 has ended")?;
        let Endpoint::Grpc(server) = &mut process.edges.first else {
            unreachable!("this run uses HTTP/2")
        };
        let pipe = || Rc::new(RefCell::new(Pipe::new(64 << 10, 16 << 10)));
        let (up, down) = (pipe(), pipe());
        server.accept(number as u64, Socket { up: up.clone(), down: down.clone() }, Bytes::new());
        let habits =
            Habits { window: 65_535, connection: 65_535, slow: false, irregular_percent: 0 };
        Ok(Line {
            client: Http2Client::new(rng.fork(number as u64), habits),
            socket: Socket { up, down },
            request_bytes: [5_000, 30_000, ROUND_BYTES][rng.below(3) as usize],
        })
    }

    /// Carries bytes in both directions until none are left. Returns what the clients have heard.
    fn exchange(&mut self, lines: &mut [Line], rng: &mut Rng) -> Result<Vec<Heard>, String> {
        let (mut heard, mut idle_turns) = (Vec::new(), 0);
        while idle_turns < 3 {
            idle_turns += 1;
            for line in lines.iter_mut() {
                if line.carry(rng) {
                    idle_turns = 0;
                }
                let arrived = line.socket.down.borrow_mut().read_all();
                heard.extend(line.client.receive(&arrived)?);
                line.client.take_notes();
            }
            self.world.cluster.wake_soon(0, &mut self.world.cx);
            self.run_for(Duration::from_millis(5));
        }
        Ok(heard)
    }
}

impl Line {
    fn begin_requests(&mut self) {
        for _ in 0..ROUND_BYTES / self.request_bytes {
            let stream = self.client.call(PUT, Kind::Unary, PURPOSE, &[]);
            self.client.say_beginning(stream, self.request_bytes);
        }
    }

    /// The bytes that have left the client for calls that are still open.
    fn held_bytes(&self) -> usize {
        self.client.calls_open() * self.request_bytes - self.client.unsent_bytes()
    }

    /// Lets all written bytes arrive. Returns whether there were any.
    fn carry(&mut self, rng: &mut Rng) -> bool {
        let taken = self.socket.up.borrow_mut().write(self.client.out());
        self.client.out().drain(..taken);
        self.socket.up.borrow_mut().carry(rng) | self.socket.down.borrow_mut().carry(rng)
    }
}
