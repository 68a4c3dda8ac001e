//! Lets connections and calls wait until the member serves clients.
//!
//! Law: the waiting tasks wake in the order of their arrival. tokio's `watch` wakes them in a random
//! order, so simulated runs could not be repeated with it.

use std::cell::Cell;
use std::rc::Rc;

use holdfast_core::api::status::Status;
use tokio::sync::Notify;

/// Whether a member serves client calls. All clones share this state.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    is_ready: Rc<Cell<bool>>,
    is_withdrawn: Rc<Cell<bool>>,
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

    /// Updates the readiness from the status after a turn. A member that is fenced or cannot follow
    /// the log stops greeting new connections, so that clients choose another member. It still
    /// answers calls with a refusal, so that its operator learns the reason.
    pub fn follow(&self, status: &Status) {
        let is_withdrawn = status.refusal().is_some();
        if self.is_withdrawn.replace(is_withdrawn) != is_withdrawn {
            self.changed.notify_waiters();
        }
    }

    /// Whether a new connection gets the server's HTTP/2 preface before it has sent a call.
    pub(crate) fn greets(&self) -> bool {
        self.is_ready() && !self.is_withdrawn.get()
    }

    pub(crate) async fn wait_until_it_greets(&self) {
        while !self.greets() {
            self.changed().await;
        }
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
