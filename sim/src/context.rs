//! What all parts of a run share: the configuration, the time, the queue of future events, the
//! trace, the counts and the checkers. Each part gets it as its last argument, `cx`.
//!
//! Laws:
//!  1. A seeded random number orders simultaneous events, so that nothing relies on a certain
//!     order.
//!  2. The trace is a hash of all events. The same seed, mask and build always give the same trace.

use std::io::{self, Write};
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::support::rng::Rng;

use crate::clients::history::History;
use crate::config::transport::TransportMix;
use crate::config::{RngPurpose, SeedConfig, member_id};
use crate::hardware::clock::Moment;
use crate::laws::verifier::Verifier;
use crate::laws::{Checkers, Committed, Seen, Violation};
use crate::model::Model;
use counts::Counts;
use event::{Event, Phase};
use event_queue::EventQueue;

mod answer_hash;
pub(crate) mod connection_event;
pub(crate) mod counts;
pub(crate) mod event;
mod event_queue;
pub(crate) mod races;

pub(crate) struct Context {
    pub config: SeedConfig,
    /// The members with which the cluster begins.
    pub genesis: Vec<Member>,
    pub verifier: Verifier,
    pub counts: Counts,
    /// The random generator for the simulator's own delays and choices.
    pub chance: Rng,
    now: Moment,
    phase: Phase,
    queue: EventQueue,
    ties: Rng,
    trace: u64,
    is_verbose: bool,
}

impl Context {
    /// `slowest` is the lowest rate that any clock will have in this run.
    pub(crate) fn new(
        config: SeedConfig,
        checkers: Checkers,
        slowest: u64,
        is_verbose: bool,
    ) -> Context {
        let genesis = founders(&config);
        let ties = RngPurpose::Ties.rng(config.seed);
        Context {
            verifier: Verifier::new(checkers, &genesis, slowest),
            genesis,
            counts: Counts { over_http2: config.transport.is_some().into(), ..Counts::default() },
            config,
            chance: ties.fork(1),
            now: Moment(0),
            phase: Phase::Chaos,
            queue: EventQueue::default(),
            ties,
            trace: 0xcbf2_9ce4_8422_2325,
            is_verbose,
        }
    }

    /// The true time.
    pub(crate) fn now(&self) -> Moment {
        self.now
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    pub(crate) fn trace(&self) -> u64 {
        self.trace
    }

    pub(crate) fn is_verbose(&self) -> bool {
        self.is_verbose
    }

    /// The properties of the client connections. Only seeds over HTTP/2 have them.
    pub(crate) fn transport(&self) -> &TransportMix {
        self.config.transport.as_ref().expect("only such seeds have connections")
    }

    /// The model, which has applied the committed log.
    pub(crate) fn model(&self) -> &Model {
        self.verifier.model()
    }

    pub(crate) fn log(&self) -> &[Committed] {
        self.verifier.log()
    }

    /// The requests of all clients.
    pub(crate) fn history(&self) -> &History {
        self.verifier.history()
    }

    pub(crate) fn at(&mut self, when: Moment, event: impl Into<Event>) {
        if when != Moment::NEVER {
            self.queue.insert(when.max(self.now), self.ties.next(), event.into());
        }
    }

    pub(crate) fn after(&mut self, delay: Duration, event: impl Into<Event>) {
        self.at(self.now.after(delay), event);
    }

    /// Advances the time to the next event, and adds this event to the trace. If there is no event
    /// up to `end`, advances the time to `end`.
    pub(crate) fn next_event(&mut self, end: Moment) -> Option<Event> {
        let Some((when, event)) = self.queue.pop_until(end) else {
            self.now = end;
            return None;
        };
        self.now = when;
        let (kind, a, b) = event.key();
        for number in [when.0, kind, a, b] {
            self.trace_number(number);
        }
        self.say(|| event.describe());
        Some(event)
    }

    pub(crate) fn trace_number(&mut self, number: u64) {
        self.trace = (self.trace ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }

    /// Prints a line, if the run prints its events.
    pub(crate) fn say(&self, line: impl FnOnce() -> String) {
        if self.is_verbose {
            print_trace(self.now, &line());
        }
    }

    pub(crate) fn see(&mut self, seen: &Seen<'_>) {
        self.verifier.see(seen, false, self.now, &self.config);
    }

    pub(crate) fn see_past(&mut self, seen: &Seen<'_>) {
        self.verifier.see(seen, true, self.now, &self.config);
    }

    /// Reports a violation that the simulator itself has detected.
    pub(crate) fn broke(&mut self, checker: &'static str, what: impl Into<String>) {
        self.verifier.broke(Violation { checker, at: self.now, what: what.into() });
    }
}

pub(crate) fn founders(config: &SeedConfig) -> Vec<Member> {
    let founder = |n| Member {
        id: member_id(n),
        name: format!("m{n}"),
        peer_urls: vec![format!("http://m{n}:2380")],
        client_urls: Vec::new(),
        is_learner: false,
    };
    (0..config.members).map(founder).collect()
}

/// Prints a line of a trace. Ends the program if the reader has gone, as after `| head`.
pub fn print_trace(now: Moment, line: &str) {
    /// The code that a shell reports for a program that SIGPIPE has ended.
    const BROKEN_PIPE: i32 = 141;
    if writeln!(io::stdout(), "{now} {line}").is_err() {
        std::process::exit(BROKEN_PIPE);
    }
}
