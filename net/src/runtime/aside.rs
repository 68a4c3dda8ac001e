//! Runs work that would block an event loop on other threads.
//!
//! Use this module instead of tokio's `spawn_blocking`, which panics if no thread can be created.
//!
//! Laws:
//!  1. A job never waits behind another job, which may hang in a system call. The exception is a
//!     caller that has [`THREADS_MAX`] busy threads.
//!  2. The threads belong to the calling thread. They end with it, or after [`LINGER`] without work.
//!
//! Worked example: the process is at its limit of threads, and a client begins a TLS handshake. No thread
//! starts, so the event loop signs the handshake itself. Its other calls wait for that millisecond.

use std::collections::VecDeque;
use std::net::{SocketAddr, ToSocketAddrs};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;

const THREADS_MAX: usize = 64;
const LINGER: Duration = Duration::from_secs(10);

/// How long a thread that exits waits for the jobs that it has started.
const PATIENCE: Duration = Duration::from_millis(100);

type Job = Box<dyn FnOnce() + Send>;

/// Runs `work` on another thread. If no thread can be created, the caller's thread runs it.
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (job, done) = job_of(work);
    if let Err((job, _)) = POOL.with(|pool| pool.0.start(job)) {
        job();
    }
    done.await
}

/// Starts work that must not run on the caller's thread, because it waits for that thread. The work goes
/// on if the result is dropped.
pub fn start_aside<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<impl Future<Output = T>> {
    let (job, done) = job_of(work);
    POOL.with(|pool| pool.0.start(job)).map(|()| done).map_err(|(_, error)| error)
}

/// The addresses of `host:port`.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(place) = address.parse() {
        return Ok(vec![place]);
    }
    let address = address.to_owned();
    aside(move || address.to_socket_addrs().map(Iterator::collect)).await
}

/// Ends the calling thread's helper threads. Waits up to `patience` for their work to finish.
pub fn finish(patience: Duration) {
    POOL.with(|pool| pool.0.close(patience));
}

/// Wraps `work` as a job, with a future for its result. A panic resumes in the awaiting task.
fn job_of<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> (Job, impl Future<Output = T>) {
    let (give, given) = oneshot::channel();
    let job = Box::new(move || drop(give.send(catch_unwind(AssertUnwindSafe(work)))));
    let done = async {
        given.await.expect("each job is run").unwrap_or_else(|panic| resume_unwind(panic))
    };
    (job, done)
}

thread_local! {
    static POOL: Owner = Owner(Arc::default());
}

/// Ends the threads of a pool when it is dropped, so that they end with the calling thread (law 2).
struct Owner(Arc<Pool>);

#[derive(Default)]
struct Pool {
    state: Mutex<State>,
    has_jobs: Condvar,
    has_shrunk: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    is_closed: bool,
}

impl Pool {
    /// Starts a job. Gives the job back if it needs a new thread, and none can be created.
    fn start(self: &Arc<Pool>, job: Job) -> Result<(), (Job, io::Error)> {
        let mut state = self.lock();
        if state.idle <= state.jobs.len() && state.threads < THREADS_MAX {
            let (pool, name) = (self.clone(), "holdfast-aside".to_owned());
            if let Err(error) = thread::Builder::new().name(name).spawn(move || pool.work()) {
                return Err((job, error));
            }
            (state.threads, state.idle) = (state.threads + 1, state.idle + 1);
        }
        state.jobs.push_back(job);
        self.has_jobs.notify_one();
        Ok(())
    }

    fn work(&self) {
        let waits = |state: &mut State| state.jobs.is_empty() && !state.is_closed;
        loop {
            let waited = self.has_jobs.wait_timeout_while(self.lock(), LINGER, waits);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            state.idle -= 1;
            let Some(job) = state.jobs.pop_front() else {
                state.threads -= 1;
                return self.has_shrunk.notify_all();
            };
            drop(state);
            job();
            self.lock().idle += 1;
        }
    }

    fn close(&self, patience: Duration) {
        let mut state = self.lock();
        state.is_closed = true;
        self.has_jobs.notify_all();
        drop(self.has_shrunk.wait_timeout_while(state, patience, |state| state.threads > 0));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.close(PATIENCE);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[tokio::test]
    async fn work_does_not_wait_behind_work_that_hangs() {
        let (release, released) = channel::<()>();
        let hanging = start_aside(move || released.recv()).expect("there is a thread");
        assert_ne!(aside(|| thread::current().id()).await, thread::current().id());
        drop(release);
        assert!(hanging.await.is_err());
    }

    #[tokio::test]
    #[should_panic(expected = "of the work")]
    async fn a_panic_reaches_the_caller() {
        aside(|| panic!("of the work")).await;
    }

    #[tokio::test]
    async fn host_names_and_ip_addresses_are_resolved() {
        assert_eq!(resolve("[::1]:7").await.expect("a number")[0].port(), 7);
        assert!(resolve("localhost:7").await.expect("a name")[0].ip().is_loopback());
        assert!(resolve("localhost").await.is_err(), "the port is missing");
    }
}
