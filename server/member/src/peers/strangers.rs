//! Limits the accepted connections whose other end has not identified itself.
//!
//! Law: a new connection at the limit displaces the oldest one. A member identifies itself at once, so
//! it gets through however many silent connections there are.
//!
//! Worked example: a port scanner holds 64 connections. A member connects, and the scanner's first
//! connection is closed.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use tokio::sync::Notify;

/// The connections whose other end has not identified itself, the oldest first.
pub(super) struct Strangers {
    open: RefCell<VecDeque<Rc<Notify>>>,
    pub max: Cell<usize>,
}

/// A connection whose other end has not identified itself. It counts until it is dropped.
pub(super) struct Stranger<'a> {
    all: &'a Strangers,
    displaced: Rc<Notify>,
}

impl Strangers {
    pub(super) fn new(max: usize) -> Strangers {
        Strangers { open: RefCell::default(), max: Cell::new(max) }
    }

    pub(super) fn get(&self) -> usize {
        self.open.borrow().len()
    }

    pub(super) fn enter(&self) -> Stranger<'_> {
        let (mut open, displaced) = (self.open.borrow_mut(), Rc::new(Notify::new()));
        if open.len() >= self.max.get() {
            open.pop_front().inspect(|oldest| oldest.notify_one());
        }
        open.push_back(displaced.clone());
        Stranger { all: self, displaced }
    }
}

impl Stranger<'_> {
    pub(super) async fn displaced(&self) {
        self.displaced.notified().await;
    }

    /// The other end has identified itself, so the connection does not count any more.
    pub(super) fn leave(&self) {
        self.all.open.borrow_mut().retain(|one| !Rc::ptr_eq(one, &self.displaced));
    }
}

impl Drop for Stranger<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}
