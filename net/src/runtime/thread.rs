//! Threads that end with their owner, so that a stopped member leaves no thread in its process.
//!
//! Law: dropping a handle waits for its thread, but for at most [`PATIENCE`]. A thread can hang in
//! a system call, and the process must still be able to exit.
//!
//! Worked example: a struct has the sender of a thread's queue, and an [`OwnedThread`] as its last
//! field. Dropping the struct closes the queue, the thread's loop ends, and the drop returns.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The longest wait for the end of a thread.
const PATIENCE: Duration = Duration::from_secs(5);

/// A thread that is joined when this value is dropped. The owner must first make the thread end.
pub struct OwnedThread {
    handle: Option<JoinHandle<()>>,
    /// This channel disconnects when the work is done. The mutex only makes the owner `Sync`.
    done: Mutex<Receiver<()>>,
}

impl OwnedThread {
    /// Starts a thread.
    pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<OwnedThread> {
        let (working, done) = channel();
        let handle = thread::Builder::new().name(name.to_owned()).spawn(move || {
            let _working = working;
            work();
        })?;
        Ok(OwnedThread { handle: Some(handle), done: Mutex::new(done) })
    }

    /// Waits for the thread without a limit.
    pub(crate) fn join(mut self) {
        // The panic hook has already reported a panic of the thread.
        drop(self.handle.take().map(JoinHandle::join));
    }

    /// Whether the work is done, so that a drop does not wait for it.
    pub fn is_finished(&self) -> bool {
        self.handle.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl Drop for OwnedThread {
    fn drop(&mut self) {
        let done = self.done.get_mut().unwrap_or_else(PoisonError::into_inner);
        // The thread may hold the last reference to its owner, and must not join itself.
        if let Some(handle) = self.handle.take()
            && handle.thread().id() != thread::current().id()
            && done.recv_timeout(PATIENCE) == Err(RecvTimeoutError::Disconnected)
        {
            // The panic hook has already reported a panic of the thread.
            drop(handle.join());
        }
    }
}

/// A thread that repeats some work until this value is dropped.
pub struct PeriodicThread {
    _stop: Sender<()>,
    _thread: OwnedThread,
}

impl PeriodicThread {
    /// Starts a thread that calls `work` after each `period`.
    pub fn spawn(
        name: &str,
        period: Duration,
        mut work: impl FnMut() + Send + 'static,
    ) -> io::Result<PeriodicThread> {
        PeriodicThread::with_pauses(name, period, move || {
            work();
            period
        })
    }

    /// Starts a thread that calls `work` after `pause`. Each call returns the next pause.
    pub fn with_pauses(
        name: &str,
        mut pause: Duration,
        mut work: impl FnMut() -> Duration + Send + 'static,
    ) -> io::Result<PeriodicThread> {
        let (stop, stopped) = channel();
        let thread = OwnedThread::spawn(name, move || {
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                pause = work();
            }
        })?;
        Ok(PeriodicThread { _stop: stop, _thread: thread })
    }
}
