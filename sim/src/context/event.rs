//! The events of a run, and the numbers and the text that represent each in the trace.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::Answered;
use holdfast_core::message::{Message, PeerHello, Transfer};
use holdfast_core::watch::{WatchRequest, WatchResponse};
use holdfast_member::auth::Credential;
use holdfast_net::peer::codec;
use holdfast_net::peer::frame::FrameReader;
use holdfast_storage::disk::Token;

use super::answer_hash;
use super::connection_event::ConnectionEvent;
use crate::clients::history::OpId;
use crate::hardware::clock::Moment;

#[derive(Debug)]
pub(crate) enum Event {
    Turn {
        member: usize,
        ticket: u64,
    },
    Disk {
        member: usize,
        process: u64,
        token: Token,
    },
    Arrive {
        from: usize,
        to: usize,
        connection: u64,
        frame: Bytes,
    },
    ArrivePart {
        from: usize,
        to: usize,
        connection: u64,
    },
    Dial {
        a: usize,
        b: usize,
    },
    /// A member learns of a new connection.
    Greet {
        at: usize,
        peer: usize,
        connection: u64,
        hello: PeerHello,
    },
    /// A member learns that a connection has broken.
    Broken {
        at: usize,
        peer: usize,
        connection: u64,
    },
    /// A member dials a peer whose connection has broken.
    DialLost {
        at: usize,
        peer: usize,
    },
    Boot {
        member: usize,
        process: u64,
    },
    /// A crash that a fault has scheduled earlier.
    Crash {
        member: usize,
        process: u64,
        power: bool,
        lasts: Duration,
    },
    /// Checks whether a member that was told to stop at the time `asked` has stopped.
    CheckShutdown {
        member: usize,
        process: u64,
        asked: Moment,
        lasts: Duration,
    },
    BeginFault(usize),
    EndFault(usize),
    /// The next step of a fault that has several steps.
    FaultStep {
        fault: usize,
        on: bool,
    },
    Request {
        op: OpId,
        by: Credential,
    },
    Answer {
        op: OpId,
        run: u64,
        answered: Box<Answered>,
    },
    NextRequest {
        client: usize,
    },
    /// A client gives up a request, if it has no answer yet.
    Timeout {
        op: OpId,
    },
    /// Requests of a watch stream arrive at the member.
    WatchRequests {
        client: usize,
        stream: u64,
        open: bool,
        requests: Vec<WatchRequest>,
    },
    WatchResponse {
        client: usize,
        stream: u64,
        response: Box<WatchResponse>,
    },
    WatchBroken {
        client: usize,
        stream: u64,
    },
    WatchAct {
        client: usize,
    },
    Phase(Phase),
    /// Checks whether the cluster has recovered from the faults.
    Probe,
    /// An event on a client's HTTP/2 connection.
    Connection(ConnectionEvent),
    Operate,
    /// An event of a take-over run. That run stores the event's content under this number.
    Scripted(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Faults begin and end.
    Chaos,
    /// All faults have ended, and clients continue.
    Heal,
    /// Clients send no new requests.
    Settle,
    /// All requests have ended, and client connections end.
    Closing,
    Over,
}

impl Event {
    /// The numbers that represent the event in the trace.
    pub(crate) fn key(&self) -> (u64, u64, u64) {
        let pair = |a: usize, b: usize| (a as u64) << 32 | b as u64;
        match self {
            Event::Turn { member, ticket } => (1, *member as u64, *ticket),
            Event::Disk { member, token, .. } => (2, *member as u64, token.number),
            Event::Arrive { from, to, frame, .. } => {
                (3, pair(*from, *to), u64::from(crc32fast::hash(frame)))
            }
            Event::ArrivePart { from, to, .. } => (3, pair(*from, *to), u64::MAX),
            Event::Dial { a, b } => (4, pair(*a, *b), 0),
            Event::Greet { at, peer, hello, .. } => (5, pair(*at, *peer), hello.last.index.0),
            Event::Broken { at, peer, connection } => (6, pair(*at, *peer), *connection),
            Event::DialLost { at, peer } => (6, pair(*at, *peer), u64::MAX),
            Event::Boot { member, process } => (7, *member as u64, *process),
            Event::Crash { member, process, .. } => (8, *member as u64, *process),
            Event::BeginFault(fault) => (9, *fault as u64, 0),
            Event::EndFault(fault) => (10, *fault as u64, 0),
            Event::FaultStep { fault, on } => (11, *fault as u64, u64::from(*on)),
            Event::Request { op, .. } => (12, op.0 as u64, 0),
            Event::Answer { op, answered, .. } => {
                (13, op.0 as u64, answer_hash::of_answer(answered))
            }
            Event::NextRequest { client } => (14, *client as u64, 0),
            Event::Timeout { op } => (15, op.0 as u64, 0),
            Event::WatchRequests { client, stream, requests, .. } => {
                (16, pair(*client, requests.len()), *stream)
            }
            Event::WatchResponse { client, response, .. } => {
                (17, *client as u64, answer_hash::of_response(response))
            }
            Event::WatchBroken { client, stream } => (18, *client as u64, *stream),
            Event::WatchAct { client } => (19, *client as u64, 0),
            Event::Phase(phase) => (20, *phase as u64, 0),
            Event::Probe => (21, 0, 0),
            Event::Connection(event) => event.key(),
            Event::CheckShutdown { member, process, .. } => (29, *member as u64, *process),
            Event::Operate => (40, 0, 0),
            Event::Scripted(number) => (41, *number, 0),
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Event::Arrive { from, to, frame, .. } => {
                format!("m{from} → m{to}: {}", describe_message(frame))
            }
            Event::Connection(event) => event.describe(),
            other => format!("{other:?}"),
        }
    }
}

fn describe_message(frame: &[u8]) -> String {
    match decode(frame) {
        Some(Message::Raft(m)) => format!(
            "{:?} {} log {} +{} commit {} {}",
            m.kind,
            m.term,
            m.lost_entry().unwrap_or(m.log),
            m.entries.len(),
            m.commit,
            if m.reject { "no" } else { "" }
        ),
        Some(Message::Transfer(Transfer::Chunk { number, file, offset, data })) => {
            format!("Chunk {number} file {file} {offset}+{}", data.len())
        }
        Some(other) => format!("{other:?}"),
        None => format!("{} bytes that cannot be read", frame.len()),
    }
}

pub(crate) fn decode(frame: &[u8]) -> Option<Message> {
    let mut reader = FrameReader::new(FRAME_MAX);
    reader.push(frame);
    let frame = reader.pop().ok()??;
    codec::decode(&frame).ok()
}

/// The largest frame that a member accepts.
const FRAME_MAX: usize = 64 << 20;
