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
    is_fenced: Rc<Cell<bool>>,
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

    /// A member that is fenced before it is ready refuses calls, so that its clients learn the reason.
    pub(crate) fn set_fenced(&self, is_fenced: bool) {
        self.is_fenced.set(is_fenced);
        if is_fenced {
            self.changed.notify_waiters();
        }
    }

    /// Whether calls get an answer now.
    pub(crate) fn answers(&self) -> bool {
        self.is_ready() || self.is_fenced.get()
    }

    /// Returns when the member is ready, or fenced.
    pub async fn wait(&self) {
        if !self.answers() {
            self.changed.notified().await;
        }
    }
}
