//! Performs disk operations on four threads, for machines without io_uring.
//!
//! One thread performs only the log's writes, so that a commit never waits for a checkpoint or for
//! the zeroing of a segment. One reads old log entries and the values that commands wait for. One fills
//! the cache and checks files. The fourth performs everything else. The log's thread takes all
//! waiting writes to the same file together, and syncs once for them. Each thread works in the
//! order of submission. Left out: a limit on waiting operations; the log and the engine limit
//! theirs.
//!
//! Laws:
//!  1. Every operation gets exactly one completion, unless the pool is dropped first.
//!  2. `wake` is called after the completions that it announces can be reaped.
//!  3. An operation that shared a failed write or sync has failed, too. On a full disk, the writes
//!     before the refused one are synced, and those after it are returned as [`NoRoom`], like the
//!     refused one.
//!  4. Dropping the pool performs all submitted operations, and joins the threads.
//!
//! Worked example: `submit(w1, Write)` and `submit(w2, Write)` to one file, while the thread is
//! busy, become two unsynced writes and one sync. Both complete together.

use std::io;
use std::sync::Arc;

use holdfast_core::store::SystemError;

use super::{Completion, Disk, DiskOp, DiskQueue, FileName, NoRoom, Owner, Token};

mod disk_thread;
mod thread_queue;

use disk_thread::{DiskThread, Shared};
pub(super) use disk_thread::{SideThreads, Wake};
use thread_queue::Queue;

/// How many times the log's thread polls its empty queue before it sleeps. This takes some tens of
/// microseconds: less than a wake-up costs, and too short to starve the other threads of a small machine.
const SPINS: usize = 2_000;

/// Four threads in front of a [`Disk`].
pub struct Pool {
    log: DiskThread,
    others: SideThreads,
}

impl Pool {
    /// Starts the threads. They call `wake` when there are completions to reap.
    pub fn new(disk: Arc<dyn Disk>, wake: Box<dyn Fn() + Send + Sync>) -> Pool {
        let wake: Wake = wake.into();
        let log = DiskThread::run("disk-log", disk.clone(), wake.clone(), run_log);
        Pool { log, others: SideThreads::new(disk, &wake) }
    }
}

impl DiskQueue for Pool {
    fn submit(&self, token: Token, op: DiskOp) {
        match (token.owner, &op) {
            (Owner::Wal, DiskOp::Write { .. }) => self.log.submit(token, op),
            _ => self.others.submit(token, op),
        }
    }

    fn reap(&self, into: &mut Vec<Completion>) {
        self.log.reap(into);
        self.others.reap(into);
    }
}

fn run_log(shared: &Shared) {
    let mut completions = Vec::new();
    while let Some(run) = shared.queue.next(SPINS, take_run) {
        perform_run(&*shared.disk, run, &mut completions);
        shared.complete(&mut completions);
    }
}

/// Performs writes to one file, and syncs only after the last of them. That sync covers all of
/// them, because [`Disk::perform`] syncs the whole file and the others have completed before it.
fn perform_run(disk: &dyn Disk, mut run: Vec<(Token, DiskOp)>, into: &mut Vec<Completion>) {
    let (file, last) = (run[0].1.file().cloned(), run.len() - 1);
    let mut failure: Option<Failure> = None;
    for (at, (token, mut op)) in run.drain(..).enumerate() {
        if let DiskOp::Write { sync, .. } = &mut op {
            *sync = *sync && at == last;
        }
        let result = match &failure {
            Some(failure) => Err(failure.shared_by(op)),
            None => disk.perform(op),
        };
        if let (Err(error), None) = (&result, &failure) {
            failure = Some(Failure::new(error));
        }
        into.push(Completion { token, result });
    }
    let mut written = into.iter_mut().filter(|completion| completion.result.is_ok()).peekable();
    let (Some(mut failure), Some(_), Some(file)) = (failure, written.peek(), file) else { return };
    if failure.is_for_room {
        // The writes before the refused one still need their sync.
        match disk.perform(DiskOp::sync(file)) {
            Ok(_) => return,
            Err(error) => failure = Failure::new(&error),
        }
    }
    written.for_each(|completion| completion.result = Err(failure.error()));
}

/// The failure of an operation that shares a sync with other operations.
struct Failure {
    error: SystemError,
    cause: String,
    /// Whether the disk was full. The error then contains the write, for a retry.
    is_for_room: bool,
}

impl Failure {
    fn new(error: &io::Error) -> Failure {
        let (cause, is_for_room) = (error.to_string(), NoRoom::is_in(error));
        Failure { error: SystemError::of(error), cause, is_for_room }
    }

    fn error(&self) -> io::Error {
        super::explained(self.error, self.cause.clone())
    }

    /// Makes the error for `op`, which was queued behind the failed operation and is not performed.
    fn shared_by(&self, op: DiskOp) -> io::Error {
        match op {
            DiskOp::Write { file, parts, .. } if self.is_for_room => {
                NoRoom::error(self.error(), file, parts)
            }
            _ => self.error(),
        }
    }
}

/// Takes the operations at the front of the queue that can share one sync; at least one operation.
fn take_run(queue: &mut Queue) -> Vec<(Token, DiskOp)> {
    let synced = |op: &DiskOp| match op {
        DiskOp::Write { file, sync: true, .. } => Some(file.clone()),
        _ => None,
    };
    let first: Option<FileName> = queue.orders.front().and_then(|(_, op)| synced(op));
    let same = |(_, op): &&(Token, DiskOp)| first.is_some() && synced(op) == first;
    let count = queue.orders.iter().take_while(same).count().max(1);
    queue.orders.drain(..count).collect()
}

#[cfg(test)]
mod tests;
