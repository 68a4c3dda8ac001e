//! Detects connections that are idle, or that have sent only a part of a request, so that they are
//! closed.
//!
//! Worked example: a watch keeps its connection for days. A client that sends `GET /hea` and
//! nothing more loses its connection after at most twice the timeout for request headers.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

#[derive(Debug, Default)]
pub struct Activity {
    /// Whether bytes have arrived since the last request.
    pub reads: Rc<Reads>,
    /// A counter that grows with each request and each piece of an answer.
    steps: Cell<u64>,
    /// The number of requests that are being answered, and of answers that can take any time.
    busy: Cell<usize>,
    is_broken_off: Cell<bool>,
}

impl Activity {
    /// Records that the connection is in use.
    pub fn advance(&self) {
        self.steps.set(self.steps.get() + 1);
    }

    /// Records that an answer cannot be completed.
    pub(crate) fn break_off(&self) {
        self.is_broken_off.set(true);
    }

    /// Returns when an answer was aborted, so that the connection must be closed. This future
    /// registers no waker: poll it right after the connection.
    pub async fn broken_off(&self) {
        poll_fn(|_| if self.is_broken_off.get() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Returns when the connection has had no complete request for too long. Each call of `period`
    /// sleeps for one request-header timeout.
    pub async fn watch<F: Future>(&self, period: impl Fn() -> F, idle_periods_max: u32) {
        let mut idle = 0;
        loop {
            let (before, was_partial) = (self.steps.get(), self.reads.is_some());
            period().await;
            if self.steps.get() != before || self.busy.get() > 0 {
                idle = 0;
                continue;
            }
            idle += 1;
            // `was_partial`: bytes arrived before this period, and are still not a complete request.
            if was_partial || idle >= idle_periods_max {
                return;
            }
        }
    }
}

/// A flag that is set when bytes arrive.
#[derive(Debug, Default)]
pub struct Reads(Cell<bool>);

impl Reads {
    pub fn note(&self) {
        self.0.set(true);
    }

    fn is_some(&self) -> bool {
        self.0.get()
    }

    /// Clears the record, because the bytes so far were a whole request.
    fn clear(&self) {
        self.0.set(false);
    }
}

/// Marks a connection as busy while this value exists, because the client waits for an answer.
#[derive(Debug)]
pub struct Busy(Rc<Activity>);

impl Busy {
    /// Marks the connection as busy. The bytes that have arrived are a whole request.
    pub fn new(activity: &Rc<Activity>) -> Busy {
        activity.busy.set(activity.busy.get() + 1);
        activity.advance();
        activity.reads.clear();
        Busy(activity.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.busy.set(self.0.busy.get() - 1);
        self.0.advance();
        self.0.reads.clear();
    }
}
