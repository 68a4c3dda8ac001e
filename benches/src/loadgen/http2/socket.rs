//! A socket that never blocks, with or without TLS.
//!
//! Laws:
//!  1. A read that leaves room in its buffer has taken all data that had arrived.
//!  2. A write may keep some of its data in memory. Then [`Socket::holds`] is true, and the next
//!     write sends that data first.
//!
//! Worked example: the first write sends the client's part of the handshake. The request leaves
//! when the server's part has come.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

use holdfast_net::tls::PLAIN_MAX;
use rustls::Connection;

/// The maximum bytes of one read from the socket.
const READ_BYTES: usize = 128 << 10;

pub(in crate::loadgen) struct Socket {
    tcp: TcpStream,
    records: Option<Box<Records>>,
    /// The caller sets this when the system reports room.
    pub is_writable: bool,
    /// The bytes at the beginning of the caller's output that were sent already.
    written: usize,
}

impl Socket {
    pub(crate) fn new(tcp: TcpStream, session: Option<Connection>) -> io::Result<Socket> {
        tcp.set_nodelay(true)?;
        tcp.set_nonblocking(true)?;
        let records = session.map(Records::new).map(Box::new);
        Ok(Socket { tcp, records, is_writable: true, written: 0 })
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Reads the data that has arrived. If `into` is not filled, nothing is left to read (law 1).
    pub(crate) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.records {
            Some(records) => records.read(&mut self.tcp, into),
            None => self.tcp.read(into),
        }
    }

    /// Sends as much of `output` as the system takes, and empties it when all is sent.
    pub(crate) fn send(&mut self, output: &mut Vec<u8>) -> io::Result<()> {
        while self.is_writable && (self.written < output.len() || self.holds()) {
            let written = match &mut self.records {
                Some(records) => records.write(&mut self.tcp, &output[self.written..]),
                None => self.tcp.write(&output[self.written..]),
            };
            match written {
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.written == output.len() {
            output.clear();
            self.written = 0;
        }
        Ok(())
    }

    /// Whether data waits to be sent: data of an earlier write, or messages of TLS itself.
    fn holds(&self) -> bool {
        self.records.as_ref().is_some_and(|records| records.session.wants_write())
    }
}

/// A TLS session, and data that has arrived and is not decrypted yet.
struct Records {
    session: Connection,
    arrived: Vec<u8>,
    begun: usize,
    filled: usize,
}

impl Records {
    fn new(mut session: Connection) -> Records {
        // No buffer limit is needed: each write is small, and adds nothing while earlier data waits.
        session.set_buffer_limit(None);
        Records { session, arrived: vec![0; READ_BYTES], begun: 0, filled: 0 }
    }

    fn read(&mut self, tcp: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
        let (mut count, mut is_drained) = (0, false);
        loop {
            match self.session.reader().read(&mut into[count..]) {
                Ok(more @ 1..) => count += more,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) if count > 0 => return Ok(count), // the next read reports this
                ended => return ended,
            }
            if count == into.len() {
                return Ok(count);
            }
            if self.begun == self.filled {
                if is_drained {
                    return if count > 0 { Ok(count) } else { Err(ErrorKind::WouldBlock.into()) };
                }
                let arrived = match tcp.read(&mut self.arrived) {
                    Ok(0) | Err(_) if count > 0 => return Ok(count),
                    Ok(0) => return Ok(0),
                    arrived => arrived?,
                };
                is_drained = arrived < self.arrived.len();
                (self.begun, self.filled) = (0, arrived);
            }
            self.begun += self.session.read_tls(&mut &self.arrived[self.begun..self.filled])?;
            let processed = self.session.process_new_packets();
            processed.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        }
    }

    fn write(&mut self, tcp: &mut TcpStream, bytes: &[u8]) -> io::Result<usize> {
        self.send(tcp)?;
        let count = self.session.writer().write(&bytes[..bytes.len().min(PLAIN_MAX)])?;
        // If this fails, the next write fails, too.
        let _ = self.send(tcp);
        Ok(count)
    }

    fn send(&mut self, tcp: &mut TcpStream) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(tcp)?;
        }
        Ok(())
    }
}
