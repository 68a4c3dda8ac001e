//! Performs the log's writes through io_uring, and all other disk operations on three threads.
//!
//! The writes need no thread of their own, unlike in the [`Pool`](super::Pool). The owner's thread
//! passes all writes of a turn to the kernel in one system call ([`DiskQueue::kick`]), and finds
//! the completions in shared memory. An eventfd announces them ([`Uring::event`]). The owner waits
//! for it together with its sockets, and then calls [`Uring::look`]. Left out: that waiting, and a
//! limit on waiting operations; the log and the engine limit theirs.
//!
//! Comparison with the pool, on two cores shared with the clients and other work, as medians of ten
//! alternating runs: a put of a single client took 246 us instead of 356 us, and 145 us of the
//! server's CPU time instead of 254 us (without the kernel's own threads). With 64 and 256 clients
//! the difference was smaller than the variation between runs. Registered buffers, files and rings,
//! and deferred and cooperative completion, brought no measurable gain. So this code uses none of
//! them, and locks no memory.
//!
//! Laws:
//!  1. Every operation gets exactly one completion, unless the queue is dropped first.
//!  2. The eventfd is signalled after each completion of the ring. `wake` is called after each
//!     completion of a thread, and after an operation that ended during its submission.
//!  3. Writes to one file that are in flight together become durable independently, in any order.
//!  4. Dropping the queue performs all submitted operations, and waits for them.
//!  5. A synced write makes only its own parts durable, not those of earlier writes. The log syncs
//!     all its writes.
//!
//! Worked example: `submit(w1, Write)`, `submit(w2, Write)`, `kick()` is one system call. The
//! eventfd is signalled, `look()` returns true, and `reap` returns `w2` and then `w1`.

use std::cell::RefCell;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{EventfdFlags, eventfd};

use super::file::{FileDisk, check_aligned, length_of};
use super::pool::{SideThreads, Wake};
use super::{BLOCK, Buffer, Completion, Disk, DiskOp, DiskQueue, FileName, Owner, Token};

mod flight;
mod ring;

use flight::Flight;
use ring::Ring;

/// A ring for the log's writes and three threads for the rest, in front of a [`FileDisk`].
pub struct Uring {
    disk: Arc<FileDisk>,
    state: RefCell<State>,
    others: SideThreads,
    wake: Wake,
    event: OwnedFd,
}

struct State {
    ring: Ring,
    ended: Vec<Completion>,
}

impl Uring {
    /// Makes a ring, and tests it with one durable write to a temporary file. `wake` is called,
    /// from any thread, when there are completions that the eventfd does not announce.
    ///
    /// # Errors
    /// The kernel forbids or lacks io_uring, or the write fails.
    pub fn new(disk: Arc<FileDisk>, wake: Box<dyn Fn() + Send + Sync>) -> io::Result<Uring> {
        if !crate::seccomp::survivable().io_uring {
            let cause = "the seccomp filter of this process may kill it for these calls";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, cause));
        }
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let ring = Ring::new(event.as_fd())?;
        let wake: Wake = wake.into();
        let others = SideThreads::new(disk.clone(), &wake);
        let state = RefCell::new(State { ring, ended: Vec::new() });
        let uring = Uring { disk, state, others, wake, event };
        uring.prove()?;
        Ok(uring)
    }

    /// The eventfd that announces completions of the ring. An edge-triggered waiter need not read
    /// it.
    pub fn event(&self) -> io::Result<OwnedFd> {
        self.event.try_clone()
    }

    /// Collects the kernel's completions. Returns whether any operation has ended and can be
    /// reaped.
    pub fn look(&self) -> bool {
        let State { ring, ended } = &mut *self.state.borrow_mut();
        ring.collect(&self.disk, ended);
        !ended.is_empty()
    }

    fn write(&self, token: Token, op: DiskOp) {
        let DiskOp::Write { file, parts, sync } = op else { unreachable!("it is a write") };
        let State { ring, ended } = &mut *self.state.borrow_mut();
        check_aligned(&file, &parts);
        self.disk.pace.log_writes(length_of(&parts));
        let before = ended.len();
        // The first write to a file opens its O_DIRECT descriptor.
        let handle = self.disk.handle(&file);
        let opened =
            handle.and_then(|handle| self.disk.direct(&handle, &file).map(|_| handle.clone()));
        match opened {
            Ok(handle) => {
                let sync = sync && !self.disk.options().no_fsync;
                ring.take(Flight::new(token, file, handle, parts, sync), ended);
            }
            Err(error) => ended.push(Completion { token, result: Err(error) }),
        }
        if ended.len() > before {
            (self.wake)();
        }
    }

    fn wait(&self) -> io::Result<()> {
        let State { ring, ended } = &mut *self.state.borrow_mut();
        while ended.is_empty() && ring.is_busy() {
            ring.wait(ended)?;
            ring.collect(&self.disk, ended);
        }
        Ok(())
    }

    /// Tests the ring with one block, written like those of the log.
    fn prove(&self) -> io::Result<()> {
        let file = FileName::new("probe", "io-uring");
        self.disk.perform(DiskOp::Remove { file: file.clone() })?;
        self.disk.perform(DiskOp::Create { file: file.clone(), len: BLOCK as u64 })?;
        let parts = vec![(0, Buffer::from_slice(&[0x5a; BLOCK]))];
        let token = Token { owner: Owner::Wal, number: 0 };
        self.submit(token, DiskOp::Write { file: file.clone(), parts, sync: true });
        self.wait()?;
        let mut completions = Vec::new();
        self.reap(&mut completions);
        self.disk.perform(DiskOp::Remove { file })?;
        self.disk.remove_folder("probe");
        let completion = completions.pop().expect("it has ended");
        completion.result.map(|_| ())
    }
}

impl DiskQueue for Uring {
    fn submit(&self, token: Token, op: DiskOp) {
        match (token.owner, &op) {
            (Owner::Wal, DiskOp::Write { .. }) => self.write(token, op),
            _ => self.others.submit(token, op),
        }
    }

    fn kick(&self) {
        let State { ring, ended } = &mut *self.state.borrow_mut();
        let before = ended.len();
        ring.send(ended);
        if ended.len() > before {
            (self.wake)();
        }
    }

    fn reap(&self, into: &mut Vec<Completion>) {
        let State { ring, ended } = &mut *self.state.borrow_mut();
        ring.collect(&self.disk, ended);
        into.append(ended);
        self.others.reap(into);
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        let State { ring, ended } = self.state.get_mut();
        while ring.is_busy() {
            // If waiting fails, the ring leaks its buffers, because the kernel may still read them
            // (law 1 of the ring).
            if ring.wait(ended).is_err() {
                return;
            }
            ring.collect(&self.disk, ended);
        }
    }
}

#[cfg(test)]
mod tests;
