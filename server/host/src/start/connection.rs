//! A blocking connection to a peer, for the questions before a member's first start.
//!
//! Law: each wait ends after its time limit, or soon after an order to stop the member.
//!
//! Worked example: a peer accepts the connection and stays silent. The read would fail after five
//! seconds. The member is stopped after one, and the read fails then.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use holdfast_net::runtime::socket::file_of;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

use super::control::Control;

/// The time between two checks for an order to stop.
const CHECK_EVERY: Timespec = Timespec { tv_sec: 0, tv_nsec: 10_000_000 };

/// What ends a wait without success.
#[derive(Clone, Copy)]
pub(super) struct Wait<'a> {
    /// The time limit of the connect, and of each read and write.
    pub patience: Duration,
    pub control: &'a Control,
}

/// A connection over TCP or a unix socket.
pub(super) struct Connection<'a> {
    socket: Socket,
    wait: Wait<'a>,
}

impl<'a> Connection<'a> {
    /// Connects to `host:port`, or to `//` and the path of a socket's file.
    pub fn open(address: &str, wait: Wait<'a>) -> io::Result<Connection<'a>> {
        if let Some(file) = file_of(address) {
            let socket = Socket::from(UnixStream::connect(file)?);
            socket.set_nonblocking(true)?;
            return Ok(Connection { socket, wait });
        }
        let mut places = address.to_socket_addrs()?;
        let connection = places.find_map(|place| Connection::open_tcp(place, wait).ok());
        connection.ok_or(io::ErrorKind::NotConnected.into())
    }

    fn open_tcp(place: SocketAddr, wait: Wait<'a>) -> io::Result<Connection<'a>> {
        let socket = Socket::new(Domain::for_address(place), Type::STREAM.nonblocking(), None)?;
        match socket.connect(&place.into()) {
            Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => Err(error),
            _ => {
                let connection = Connection { socket, wait };
                connection.wait_for(PollFlags::OUT)?;
                connection.socket.take_error()?.map_or(Ok(connection), Err)
            }
        }
    }

    fn wait_for(&self, events: PollFlags) -> io::Result<()> {
        let start = Instant::now();
        while start.elapsed() < self.wait.patience && !self.wait.control.is_stopping() {
            match poll(&mut [PollFd::new(&self.socket, events)], Some(&CHECK_EVERY)) {
                Ok(0) | Err(Errno::INTR) => {}
                Ok(_) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

impl Read for Connection<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait_for(PollFlags::IN)?;
        self.socket.read(buffer)
    }
}

impl Write for Connection<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait_for(PollFlags::OUT)?;
        self.socket.write(bytes)
    }

    fn write_vectored(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.wait_for(PollFlags::OUT)?;
        self.socket.write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
