//! The events of client connections, in seeds over HTTP/2.

use super::event::Event;
use crate::hardware::pipe::Piece;

#[derive(Debug)]
pub(crate) enum ConnectionEvent {
    /// The first packet of a connection arrives at a member.
    Connect {
        connection: u64,
    },
    /// Bytes arrive at the member or at the client.
    Arrive {
        connection: u64,
        up: bool,
        encrypted: bool,
        piece: Piece,
    },
    /// A client learns that its connection has broken.
    Closed {
        connection: u64,
    },
    ResumeReading {
        connection: u64,
    },
    KeepAlive,
    HostileConnect,
    HostileStep {
        connection: u64,
        first: bool,
    },

    /// The next stage of closing all connections at the end of a run.
    EndAll {
        stage: u8,
    },
}

impl From<ConnectionEvent> for Event {
    fn from(event: ConnectionEvent) -> Event {
        Event::Connection(event)
    }
}

impl ConnectionEvent {
    /// The numbers that represent the event in the trace.
    pub(crate) fn key(&self) -> (u64, u64, u64) {
        match self {
            ConnectionEvent::Connect { connection } => (22, *connection, 0),
            ConnectionEvent::Arrive { connection, up, encrypted, piece } => {
                let digest = match piece {
                    // Encrypted bytes differ between runs of a seed, so the trace has only their
                    // length. See [`crate::clients::tls`].
                    Piece::Bytes(bytes) if *encrypted => bytes.len() as u64,
                    Piece::Bytes(bytes) => u64::from(crc32fast::hash(bytes)),
                    Piece::End => 1 << 32,
                };
                (23, *connection << 1 | u64::from(*up), digest)
            }
            ConnectionEvent::Closed { connection } => (24, *connection, 0),
            ConnectionEvent::ResumeReading { connection } => (25, *connection, 0),
            ConnectionEvent::KeepAlive => (26, 0, 0),
            ConnectionEvent::HostileConnect => (27, 0, 0),
            ConnectionEvent::HostileStep { connection, first } => {
                (28, *connection, u64::from(*first))
            }

            ConnectionEvent::EndAll { stage } => (30, u64::from(*stage), 0),
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            ConnectionEvent::Arrive { connection, up, piece: Piece::Bytes(bytes), .. } => {
                format!(
                    "connection {connection} {} {} bytes",
                    if *up { "up" } else { "down" },
                    bytes.len()
                )
            }
            other => format!("{other:?}"),
        }
    }
}
