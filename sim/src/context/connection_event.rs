//! The events of client connections, in seeds over HTTP/2.

use std::time::Duration;

use crate::hardware::clock::Moment;
use crate::hardware::pipe::Piece;
use crate::world::{Happening, World};

/// A future event of a client connection.
#[derive(Debug)]
pub(crate) enum ConnectionEvent {
    /// The first packet of a connection arrives at a member.
    Knock { line: u64 },
    /// Bytes arrive at the member or at the client.
    Carry { line: u64, up: bool, encrypted: bool, piece: Piece },
    /// A client learns that its connection has broken.
    Severed { line: u64 },
    /// A slow client reads again.
    Sip { line: u64 },
    /// Clients send pings.
    KeepAlive,
    /// A hostile client connects.
    Provoke,
    /// A hostile client makes its next step.
    Prank { line: u64, first: bool },
    /// Checks whether a stopping member has stopped.
    Left { member: usize, life: u64, asked: Moment, lasts: Duration },
    /// The next stage in ending all connections.
    Farewell { stage: u8 },
}

impl From<ConnectionEvent> for Happening {
    fn from(doing: ConnectionEvent) -> Happening {
        Happening::Line(doing)
    }
}

impl ConnectionEvent {
    /// The numbers that represent the event in the trace.
    pub(crate) fn key(&self) -> (u64, u64, u64) {
        match self {
            ConnectionEvent::Knock { line } => (22, *line, 0),
            ConnectionEvent::Carry { line, up, encrypted, piece } => {
                let digest = match piece {
                    // The seed does not determine the bytes, see [`crate::clients::tls`].
                    Piece::Bytes(bytes) if *encrypted => bytes.len() as u64,
                    Piece::Bytes(bytes) => u64::from(crc32fast::hash(bytes)),
                    Piece::End => 1 << 32,
                };
                (23, *line << 1 | u64::from(*up), digest)
            }
            ConnectionEvent::Severed { line } => (24, *line, 0),
            ConnectionEvent::Sip { line } => (25, *line, 0),
            ConnectionEvent::KeepAlive => (26, 0, 0),
            ConnectionEvent::Provoke => (27, 0, 0),
            ConnectionEvent::Prank { line, first } => (28, *line, u64::from(*first)),
            ConnectionEvent::Left { member, life, .. } => (29, *member as u64, *life),
            ConnectionEvent::Farewell { stage } => (30, u64::from(*stage), 0),
        }
    }

    /// A readable description in one line.
    pub(crate) fn line(&self) -> String {
        match self {
            ConnectionEvent::Carry { line, up, piece: Piece::Bytes(bytes), .. } => {
                format!("line {line} {} {} bytes", if *up { "up" } else { "down" }, bytes.len())
            }
            other => format!("{other:?}"),
        }
    }
}

impl World {
    pub(crate) fn do_on_line(&mut self, doing: ConnectionEvent) {
        match doing {
            ConnectionEvent::Knock { line } => self.knock(line),
            ConnectionEvent::Carry { line, up, piece, .. } => self.carry(line, up, &piece),
            ConnectionEvent::Severed { line } => self.severed(line),
            ConnectionEvent::Sip { line } => self.sip(line),
            ConnectionEvent::KeepAlive => self.keep_alive(),
            ConnectionEvent::Provoke => self.provoke(),
            ConnectionEvent::Prank { line, first } => self.prank(line, first),
            ConnectionEvent::Left { member, life, asked, lasts } => {
                self.left(member, life, asked, lasts)
            }
            ConnectionEvent::Farewell { stage } => self.farewell(stage),
        }
    }
}
