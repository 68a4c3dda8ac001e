//! Lets connections and calls wait until the member serves clients.
//!
//! Law: the waiting tasks wake in the order of their arrival. tokio's `watch` wakes them in a random
//! order, so simulated runs could not be repeated with it.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Notify;

/// Whether a member serves the calls of clients. All clones share the answer.
#[derive(Clone, Debug, Default)]
pub struct Readiness {
    is_ready: Rc<Cell<bool>>,
    changed: Rc<Notify>,
}

impl Readiness {
    /// For a server that is ready from its start.
    pub fn at_once() -> Readiness {
        Readiness { is_ready: Rc::new(Cell::new(true)), changed: Rc::default() }
    }

    /// The member is ready from now on.
    pub fn set_ready(&self) {
        self.is_ready.set(true);
        self.changed.notify_waiters();
    }

    /// Whether the member is ready.
    pub fn is_ready(&self) -> bool {
        self.is_ready.get()
    }

    /// Returns when the member is ready.
    pub async fn wait(&self) {
        if !self.is_ready() {
            self.changed.notified().await;
        }
    }
}
