//! One direction of a simulated client connection. Two of them form the server's [`Socket`].
//!
//! Its faults, and why a server must survive them:
//!  - *Pieces*: a byte stream has no frames, so a read can end anywhere.
//!  - *Backpressure*: bytes that the other side does not read fill the pipe. Then a write accepts
//!    only a part of its bytes, or none.
//!  - *An end at any byte*: the last bytes before a crash or a broken cable may arrive or not.
//!
//! The pipe wakes a task only if the task has received `Pending`, and only once, like a kernel. A
//! task that does not ask again is never woken.
//!
//! Leaves out when pieces arrive, which `traffic/connections.rs` decides.
//!
//! Laws:
//!  1. Bytes arrive in order, and once.
//!  2. The pipe contains at most `room` bytes.
//!
//! Worked example: with room for 10 bytes, a write of 16 bytes accepts 10. A piece of 4 bytes
//! departs and arrives. The reader takes it, and the pipe wakes the writer, which had to wait.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use holdfast_core::support::rng::Rng;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    Bytes(Bytes),
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Bytes(usize),
    /// No bytes have arrived.
    Nothing,
    End,
    Broken,
}

#[derive(Debug, Default)]
pub(crate) struct Pipe {
    room: usize,
    piece_max: usize,
    written: VecDeque<u8>,
    on_way: usize,
    arrived: VecDeque<u8>,
    ending: bool,
    end_departed: bool,
    ended: bool,
    broken: bool,
    /// The reader has closed its end, so arriving bytes are dropped.
    deaf: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    /// A pipe for at most `room` bytes, which travel in pieces of at most `piece_max`.
    pub(crate) fn new(room: usize, piece_max: usize) -> Pipe {
        Pipe { room, piece_max, ..Pipe::default() }
    }

    pub(crate) fn room(&self) -> usize {
        if self.broken || self.ending || self.deaf {
            return 0;
        }
        self.room.saturating_sub(self.written.len() + self.on_way + self.arrived.len())
    }

    /// Writes as many bytes as there is room for, and returns their number.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.room());
        self.written.extend(&bytes[..count]);
        count
    }

    /// Ends the stream after the written bytes.
    pub(crate) fn end(&mut self) {
        self.ending = true;
    }

    /// Sends the next piece on its way. Its length is random.
    pub(crate) fn depart(&mut self, rng: &mut Rng) -> Option<Piece> {
        if self.broken {
            return None;
        }
        if !self.written.is_empty() {
            let most = self.written.len().min(self.piece_max) as u64;
            let count = if rng.chance(60) { most } else { rng.between(1, most) };
            self.on_way += count as usize;
            return Some(Piece::Bytes(self.written.drain(..count as usize).collect()));
        }
        let ends = self.ending && !std::mem::replace(&mut self.end_departed, true);
        ends.then_some(Piece::End)
    }

    pub(crate) fn arrive(&mut self, piece: &Piece) {
        match piece {
            Piece::Bytes(bytes) => {
                self.on_way -= bytes.len();
                if !self.deaf {
                    self.arrived.extend(bytes);
                }
            }
            Piece::End => self.ended = true,
        }
        wake(&mut self.reader);
    }

    /// Lets all written bytes arrive. Returns whether there were any.
    pub(crate) fn carry(&mut self, rng: &mut Rng) -> bool {
        let mut has_moved = false;
        while let Some(piece) = self.depart(rng) {
            self.arrive(&piece);
            has_moved = true;
        }
        has_moved
    }

    /// Breaks the connection. Bytes that have arrived can still be read.
    pub(crate) fn break_off(&mut self) {
        self.broken = true;
        wake(&mut self.reader);
        wake(&mut self.writer);
    }

    pub(crate) fn stop_reading(&mut self) {
        self.deaf = true;
        self.arrived.clear();
    }

    /// Whether the connection has broken, or the stream has ended and was read completely.
    pub(crate) fn is_over(&self) -> bool {
        self.broken || self.ended && self.arrived.is_empty()
    }

    pub(crate) fn read_all(&mut self) -> Vec<u8> {
        if !self.arrived.is_empty() {
            wake(&mut self.writer);
        }
        std::mem::take(&mut self.arrived).into()
    }

    /// Reads the bytes that have arrived, as far as they fit.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> Found {
        let count = into.len().min(self.arrived.len());
        if count > 0 {
            let (front, back) = self.arrived.as_slices();
            let of_front = count.min(front.len());
            into[..of_front].copy_from_slice(&front[..of_front]);
            into[of_front..count].copy_from_slice(&back[..count - of_front]);
            self.arrived.drain(..count);
            wake(&mut self.writer);
            return Found::Bytes(count);
        }
        match (self.ended, self.broken) {
            (true, _) => Found::End,
            (false, true) => Found::Broken,
            (false, false) => Found::Nothing,
        }
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

pub(crate) type Shared = Rc<RefCell<Pipe>>;

/// The server's end of a connection.
#[derive(Debug)]
pub(crate) struct Socket {
    /// From the client.
    pub up: Shared,
    /// To the client.
    pub down: Shared,
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut up = self.up.borrow_mut();
        match up.read(buffer.initialize_unfilled()) {
            Found::Bytes(count) => buffer.advance(count),
            Found::End => {}
            Found::Broken => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Found::Nothing => {
                up.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut down = self.down.borrow_mut();
        if down.broken {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let count = down.write(bytes);
        if count == 0 && !bytes.is_empty() {
            down.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.down.borrow_mut().end();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.down.borrow_mut().end();
        self.up.borrow_mut().stop_reading();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_arrive_in_order_and_never_more_than_there_is_room_for() {
        let mut rng = Rng::new(1);
        let (mut pipe, mut written, mut read) = (Pipe::new(100, 30), 0_u8, Vec::new());
        let mut on_way = VecDeque::new();
        for _ in 0..5_000 {
            match rng.below(4) {
                0 => {
                    let bytes: Vec<u8> = (0..rng.below(60)).map(|n| written + n as u8).collect();
                    let room = pipe.room();
                    let taken = pipe.write(&bytes);
                    assert_eq!(taken, bytes.len().min(room));
                    written = (written + taken as u8) % 128;
                }
                1 => on_way.extend(pipe.depart(&mut rng)),
                2 => {
                    if let Some(piece) = on_way.pop_front() {
                        pipe.arrive(&piece);
                    }
                }
                _ => {
                    let mut into = [0; 40];
                    if let Found::Bytes(count) = pipe.read(&mut into) {
                        read.extend(into[..count].iter().map(|byte| byte % 128));
                    }
                }
            }
            assert!(pipe.written.len() + pipe.on_way + pipe.arrived.len() <= 100);
        }
        assert!(read.len() > 5_000);
        for (place, byte) in read.iter().enumerate() {
            assert_eq!(usize::from(*byte), place % 128);
        }
    }

    #[test]
    fn an_end_of_stream_follows_the_written_bytes_but_a_break_is_immediate() {
        let mut rng = Rng::new(1);
        let mut pipe = Pipe::new(10, 10);
        assert_eq!(pipe.write(b"abc"), 3);
        pipe.end();
        let mut into = [0; 10];
        pipe.carry(&mut rng);
        let mut count = 0;
        while let Found::Bytes(more) = pipe.read(&mut into) {
            count += more;
        }
        assert_eq!((count, pipe.read(&mut into), pipe.is_over()), (3, Found::End, true));
        let mut pipe = Pipe::new(10, 10);
        pipe.write(b"abc");
        pipe.break_off();
        assert_eq!((pipe.depart(&mut rng), pipe.read(&mut into)), (None, Found::Broken));
    }
}
