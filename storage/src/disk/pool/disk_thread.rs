//! A thread that performs disk operations, with its queue and its completions.
//!
//! The creator passes the function that the thread runs: one operation at a time in general,
//! several writes together for the log. Left out: which operation goes to which thread.
//!
//! Laws:
//!  1. Every operation gets exactly one completion, unless the [`DiskThread`] is dropped first.
//!  2. `wake` is called after the completions that it announces can be reaped.
//!  3. Dropping the [`DiskThread`] performs all submitted operations, and joins the thread.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::thread_queue::ThreadQueue;
use crate::disk::{Completion, Disk, DiskOp, Owner, Token, held};

/// The thread calls this when there are completions to reap.
pub(in crate::disk) type Wake = Arc<dyn Fn() + Send + Sync>;

/// The threads for all operations but the log's writes.
pub(in crate::disk) struct SideThreads {
    /// Reads only old log entries, and the values that commands wait for.
    fetches: DiskThread,
    /// Fills the cache and checks files, so that neither waits behind a checkpoint.
    reads: DiskThread,
    rest: DiskThread,
}

impl SideThreads {
    pub(crate) fn new(disk: Arc<dyn Disk>, wake: &Wake) -> SideThreads {
        let start = |name| DiskThread::run(name, disk.clone(), wake.clone(), one_by_one);
        let [fetches, reads, rest] = ["disk-fetch", "disk-read", "disk-rest"].map(start);
        SideThreads { fetches, reads, rest }
    }

    pub(crate) fn submit(&self, token: Token, op: DiskOp) {
        match token.owner {
            Owner::Fetch => self.fetches.submit(token, op),
            Owner::Cache | Owner::Check => self.reads.submit(token, op),
            Owner::Wal | Owner::Engine => self.rest.submit(token, op),
        }
    }

    pub(crate) fn reap(&self, into: &mut Vec<Completion>) {
        self.fetches.reap(into);
        self.reads.reap(into);
        self.rest.reap(into);
    }
}

pub(super) struct DiskThread {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

pub(super) struct Shared {
    pub disk: Arc<dyn Disk>,
    pub queue: ThreadQueue,
    wake: Wake,
    done: Mutex<Vec<Completion>>,
}

impl DiskThread {
    /// Starts a thread that runs `work`, which returns when the queue is closed.
    pub(super) fn run(
        name: &str,
        disk: Arc<dyn Disk>,
        wake: Wake,
        work: fn(&Shared),
    ) -> DiskThread {
        let (queue, done) = (ThreadQueue::default(), Mutex::default());
        let shared = Arc::new(Shared { disk, queue, wake, done });
        let own = shared.clone();
        let thread = std::thread::Builder::new().name(name.to_owned());
        let thread = thread.spawn(move || work(&own)).expect("a thread can be started");
        DiskThread { shared, thread: Some(thread) }
    }

    pub(crate) fn submit(&self, token: Token, op: DiskOp) {
        self.shared.queue.push(token, op);
    }

    pub(crate) fn reap(&self, into: &mut Vec<Completion>) {
        into.append(&mut held(&self.shared.done));
    }

    #[cfg(test)]
    pub(super) fn is_idle(&self) -> bool {
        self.shared.queue.is_empty()
    }
}

impl Drop for DiskThread {
    fn drop(&mut self) {
        self.shared.queue.close();
        if let Some(thread) = self.thread.take() {
            // A thread that panicked has already printed why.
            let _ = thread.join();
        }
    }
}

impl Shared {
    pub(super) fn complete(&self, completions: &mut Vec<Completion>) {
        held(&self.done).append(completions);
        (self.wake)();
    }
}

fn one_by_one(shared: &Shared) {
    let mut completions = Vec::new();
    while let Some((token, op)) = shared.queue.next(0, |queue| queue.orders.pop_front()).flatten() {
        let result = shared.disk.perform(op);
        completions.push(Completion { token, result });
        shared.complete(&mut completions);
    }
}
