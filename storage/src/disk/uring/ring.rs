//! The io_uring, and the operations whose buffers the kernel reads.
//!
//! Only this module passes addresses to the kernel.
//!
//! Laws:
//!  1. An operation leaves `flights` only when the kernel has none of its pieces. If waiting for
//!     that fails, the operation is leaked.
//!  2. Once the kernel has refused pieces for good, it gets no more. Pieces that it has not taken
//!     fail. Pieces that it has taken are waited for.
//!
//! Law 1 makes it sound to pass the addresses: while an operation is in `flights`, its buffers,
//! which are anonymous maps, are neither moved nor written, and its handle keeps the file
//! descriptors open.
#![expect(unsafe_code, reason = "hands the kernel addresses of buffers; proofs below")]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Duration;

use io_uring::types::{Fd, FsyncFlags};
use io_uring::{IoUring, Probe, opcode, squeue};
use rustix::io::{Errno, ReadWriteFlags};

use super::flight::{Flight, Piece, Rest};
use crate::disk::Completion;
use crate::disk::file::FileDisk;

/// The size of the submission queue. The log has only a few pieces in flight.
const ENTRIES: u32 = 64;

/// How many times a waiting caller retries a refused submission, and the pause between attempts.
const REFUSALS_MAX: u32 = 5_000;
const REFUSAL_PAUSE: Duration = Duration::from_millis(1);

/// The flag of `io_uring_enter` that waits for completions.
const ENTER_GETEVENTS: u32 = 1;

pub(super) struct Ring {
    uring: IoUring,
    /// The operations in flight, by slot. The number of slots is the peak number of such operations.
    flights: Vec<Option<Flight>>,
    /// Pieces in the submission queue that the kernel has not taken yet.
    unsent: VecDeque<Tag>,
    /// The error after which the kernel gets no more pieces.
    broken: Option<Errno>,
}

/// Identifies a piece in the kernel's requests and completions.
#[derive(Clone, Copy)]
struct Tag {
    slot: usize,
    piece: Piece,
}

impl Ring {
    /// A ring that signals the eventfd `event` at each completion.
    ///
    /// # Errors
    /// If the kernel has no io_uring, forbids it, or lacks an operation that the log needs.
    pub(super) fn new(event: BorrowedFd<'_>) -> io::Result<Ring> {
        let uring = IoUring::new(ENTRIES)?;
        let mut probe = Probe::new();
        uring.submitter().register_probe(&mut probe)?;
        let known = [opcode::Write::CODE, opcode::Fsync::CODE];
        if !known.iter().all(|code| probe.is_supported(*code))
            || !uring.params().is_feature_nodrop()
        {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the kernel is too old for it"));
        }
        uring.submitter().register_eventfd(event.as_raw_fd())?;
        Ok(Ring { uring, flights: Vec::new(), unsent: VecDeque::new(), broken: None })
    }

    /// Takes an operation. The next [`Ring::send`] passes it to the kernel.
    pub(super) fn take(
        &mut self,
        (flight, pieces): (Flight, Vec<Piece>),
        ended: &mut Vec<Completion>,
    ) {
        let slot = self.flights.iter().position(Option::is_none).unwrap_or(self.flights.len());
        if slot == self.flights.len() {
            self.flights.push(None);
        }
        self.flights[slot] = Some(flight);
        for piece in pieces {
            self.push(Tag { slot, piece });
        }
        self.end_if_done(slot, ended);
    }

    /// Passes all waiting pieces to the kernel, in one system call.
    pub(super) fn send(&mut self, ended: &mut Vec<Completion>) {
        while !self.unsent.is_empty() && self.broken.is_none() {
            match self.uring.submit() {
                Ok(count) => drop(self.unsent.drain(..count)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => match Errno::from_io_error(&error) {
                    // The kernel lacks memory, or room for completions. The next call may succeed.
                    Some(Errno::AGAIN | Errno::BUSY) => return,
                    errno => self.break_off(errno.unwrap_or(Errno::IO), ended),
                },
            }
        }
    }

    /// Collects completions without a system call, and sends the pieces that follow from them.
    pub(super) fn collect(&mut self, disk: &FileDisk, ended: &mut Vec<Completion>) {
        loop {
            if self.uring.submission().cq_overflow() {
                // The ring had no room for all completions. If this call fails, the next `collect`
                // repeats it.
                let _ = self.enter(0);
            }
            let entry = self.uring.completion().next();
            let Some(entry) = entry else { break };
            let tag = Tag::from_number(entry.user_data());
            let flight = self.flights[tag.slot].as_mut().expect("a piece keeps its flight (law 1)");
            if let Some(piece) = flight.returned(tag.piece, entry.result(), disk) {
                self.push(Tag { slot: tag.slot, piece });
            }
            self.spread_doubt(tag.slot);
            self.end_if_done(tag.slot, ended);
        }
        self.send(ended);
    }

    /// If the operation in `slot` has found the disk full, marks all other operations in flight as
    /// not written.
    fn spread_doubt(&mut self, slot: usize) {
        let Some(kind) = self.flights[slot].as_ref().and_then(Flight::full) else { return };
        self.flights.iter_mut().flatten().for_each(|flight| flight.doubt(kind));
    }

    /// Waits for a completion, if any piece is pending in the kernel.
    pub(super) fn wait(&mut self, ended: &mut Vec<Completion>) -> io::Result<()> {
        for _ in 0..REFUSALS_MAX {
            self.send(ended);
            if self.unsent.is_empty() {
                break;
            }
            std::thread::sleep(REFUSAL_PAUSE);
        }
        if !self.unsent.is_empty() {
            self.break_off(Errno::AGAIN, ended);
        }
        if self.is_busy() { self.enter(1) } else { Ok(()) }
    }

    /// Whether any operation is still in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.flights.iter().any(Option::is_some)
    }

    /// Enters the kernel, and waits for at least `completions_min` completions.
    fn enter(&self, completions_min: u32) -> io::Result<()> {
        let submitter = self.uring.submitter();
        // SAFETY: nothing is submitted, and no argument is passed.
        let entered = unsafe { submitter.enter::<()>(0, completions_min, ENTER_GETEVENTS, None) };
        match entered {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }

    fn push(&mut self, tag: Tag) {
        let flight = self.flights[tag.slot].as_mut().expect("its order has not ended");
        if let Some(errno) = self.broken {
            return flight.fail(errno.into());
        }
        let entry = entry(flight, tag.piece).user_data(tag.number());
        // SAFETY: the entry names a buffer and a descriptor of the flight, which are valid until
        // the flight leaves `flights`. `begun` below counts the piece as being with the kernel.
        // That keeps the flight there until the kernel has returned the piece (law 1), or has not
        // taken it and never will (law 2).
        let mut pushed = unsafe { self.uring.submission().push(&entry) };
        if pushed.is_err() {
            // The submission queue is full. Submit its entries to make room.
            if let Ok(count) = self.uring.submit() {
                drop(self.unsent.drain(..count));
            }
            // SAFETY: as above; the entry was not put into the queue before.
            pushed = unsafe { self.uring.submission().push(&entry) };
        }
        match pushed {
            Ok(()) => {
                flight.begun();
                self.unsent.push_back(tag);
            }
            Err(_) => flight.fail(Errno::BUSY.into()),
        }
    }

    /// Stops submitting for good, and fails the pieces that the kernel has not taken (law 2).
    fn break_off(&mut self, errno: Errno, ended: &mut Vec<Completion>) {
        self.broken = Some(errno);
        for tag in std::mem::take(&mut self.unsent) {
            let flight = self.flights[tag.slot].as_mut().expect("a piece keeps its flight (law 1)");
            flight.withdrawn(errno.into());
            self.end_if_done(tag.slot, ended);
        }
    }

    /// Ends the operation in a slot if none of its pieces is pending in the kernel.
    fn end_if_done(&mut self, slot: usize, ended: &mut Vec<Completion>) {
        ended.extend(self.flights[slot].take_if(|flight| flight.is_idle()).map(Flight::end));
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        // Leak the buffers of unfinished operations. They remain only if the owner's wait has
        // failed, and the kernel may still read them.
        self.flights.drain(..).for_each(std::mem::forget);
    }
}

fn entry(flight: &Flight, piece: Piece) -> squeue::Entry {
    let file = |direct: bool| match flight.handle.direct() {
        Some(fd) if direct => Fd(fd.as_fd().as_raw_fd()),
        _ => Fd(flight.handle.buffered.as_fd().as_raw_fd()),
    };
    match piece {
        Piece::Write(nth) => {
            let Rest { offset, bytes, direct } = flight.rest(nth);
            let len = u32::try_from(bytes.len()).unwrap_or(PIECE_MAX).min(PIECE_MAX);
            let flags = if flight.sync { ReadWriteFlags::DSYNC } else { ReadWriteFlags::empty() };
            let write = opcode::Write::new(file(direct), bytes.as_ptr(), len);
            write.offset(offset).rw_flags(flags.bits() as i32).build()
        }
        Piece::Flush => opcode::Fsync::new(file(false)).flags(FsyncFlags::DATASYNC).build(),
    }
}

/// The most bytes that one request writes. The rest is then written as after a short write.
const PIECE_MAX: u32 = 1 << 30;

impl Tag {
    fn number(self) -> u64 {
        let piece = match self.piece {
            Piece::Write(nth) => nth as u64 + 1,
            Piece::Flush => 0,
        };
        (self.slot as u64) << 32 | piece
    }

    fn from_number(number: u64) -> Tag {
        let piece = match number & u64::from(u32::MAX) {
            0 => Piece::Flush,
            nth => Piece::Write(nth as usize - 1),
        };
        Tag { slot: (number >> 32) as usize, piece }
    }
}
