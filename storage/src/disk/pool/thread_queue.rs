//! The queue of disk operations in front of one thread.
//!
//! Left out: the work of the thread, and a limit on the queue's length; submitters limit theirs.
//!
//! Laws:
//!  1. Operations are taken in the order in which they were pushed.
//!  2. A closed queue still returns the operations that it holds.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};

use crate::disk::{DiskOp, Token, held};

#[derive(Default)]
pub(super) struct ThreadQueue {
    /// The number of operations in `queue`, readable without its lock.
    waiting: AtomicUsize,
    queue: Mutex<Queue>,
    arrived: Condvar,
}

#[derive(Default)]
pub(super) struct Queue {
    pub orders: VecDeque<(Token, DiskOp)>,
    parked: bool,
    closed: bool,
}

impl ThreadQueue {
    pub(super) fn push(&self, token: Token, op: DiskOp) {
        let mut queue = held(&self.queue);
        queue.orders.push_back((token, op));
        self.waiting.store(queue.orders.len(), Ordering::Release);
        let parked = queue.parked;
        drop(queue);
        if parked {
            self.arrived.notify_one();
        }
    }

    pub(super) fn close(&self) {
        held(&self.queue).closed = true;
        self.arrived.notify_one();
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.load(Ordering::Acquire) == 0
    }

    /// Waits until the queue has an operation, then calls `take` with the queue. `None` if the
    /// queue is closed and empty. Polls `spins` times before it sleeps.
    pub(super) fn next<T>(&self, spins: usize, take: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        for _ in 0..spins {
            if self.waiting.load(Ordering::Acquire) > 0 {
                break;
            }
            std::hint::spin_loop();
        }
        let mut queue = held(&self.queue);
        while queue.orders.is_empty() {
            if queue.closed {
                return None;
            }
            queue.parked = true;
            queue = self.arrived.wait(queue).unwrap_or_else(PoisonError::into_inner);
            queue.parked = false;
        }
        let taken = take(&mut queue);
        self.waiting.store(queue.orders.len(), Ordering::Release);
        Some(taken)
    }
}
