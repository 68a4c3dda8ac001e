//! Lets connections and calls wait until the member serves clients.
//!
//! Law: the waiting tasks wake in the order of their arrival. tokio's `watch` wakes them in a random
//! order, so simulated runs could not be repeated with it.

use std::cell::Cell;
use std::rc::Rc;

use holdfast_core::api::status::Status;
use holdfast_core::api::withdrawal::Withdrawal;
use tokio::sync::Notify;

/// Whether a member serves client calls. All clones share this state.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    is_ready: Rc<Cell<bool>>,
    is_withdrawn: Rc<Cell<bool>>,
    is_closed: Rc<Cell<bool>>,
    changed: Rc<Notify>,
}

impl Readiness {
    /// For a server that is ready from its start.
    pub fn at_once() -> Readiness {
        Readiness { is_ready: Rc::new(Cell::new(true)), ..Readiness::default() }
    }

    pub fn set_ready(&self) {
        self.is_ready.set(true);
        self.changed.notify_waiters();
    }

    pub fn is_ready(&self) -> bool {
        self.is_ready.get()
    }

    /// Updates the readiness from the status after a turn.
    pub fn follow(&self, status: &Status) {
        let is_withdrawn = status.refusal().is_some();
        let is_closed = matches!(status.withdrawal, Some(Withdrawal::Trouble(_)))
            || status.fence.is_some() && !status.offers_rescue;
        let before = (self.is_withdrawn.replace(is_withdrawn), self.is_closed.replace(is_closed));
        if before != (is_withdrawn, is_closed) {
            self.changed.notify_waiters();
        }
    }

    /// Whether the client ports are open. A member that cannot follow the log closes them, because
    /// only a refused connection makes all clients choose another member. A fenced member keeps them
    /// open if its operator can save its data. So does a member that `ctl takeover` must ask.
    pub fn listens(&self) -> bool {
        !self.is_closed.get()
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.get()
    }

    pub(crate) async fn wait_until(&self, holds: impl Fn(&Readiness) -> bool) {
        while !holds(self) {
            self.changed().await;
        }
    }

    /// Whether a new connection gets the server's HTTP/2 preface before it has sent a call.
    pub(crate) fn greets(&self) -> bool {
        self.is_ready() && !self.is_withdrawn.get()
    }

    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn answers(&self) -> bool {
        self.is_ready() || self.is_withdrawn.get()
    }

    pub async fn wait(&self) {
        if !self.answers() {
            self.changed.notified().await;
        }
    }
}
