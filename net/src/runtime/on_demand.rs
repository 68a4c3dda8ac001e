//! A thread that exists only while it has work, so that an idle member has few threads.
//!
//! Laws:
//!  1. One thread at a time takes the orders (jobs), in the sequence in which they were sent.
//!  2. No order is lost. If no thread can be created, the sender does the work itself.
//!
//! Price: the first order after a pause waits for the start of a thread.
//!
//! Worked example: a user logs in, and a thread starts and compares the password. No further login
//! comes for ten seconds, so the thread ends.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::thread::OwnedThread;

/// The thread ends after this long without a job.
const LINGER: Duration = Duration::from_secs(10);

type Work<T> = Box<dyn FnMut(T, &Receiver<T>) + Send>;

pub struct OnDemandThread<T> {
    name: &'static str,
    linger: Duration,
    orders: Sender<T>,
    shared: Arc<Shared<T>>,
    /// Whether the last attempt to start the thread has failed.
    was_refused: bool,
    /// Must be the last field: dropping it joins the thread, which ends only after `orders` is dropped.
    thread: Option<OwnedThread>,
}

struct Shared<T> {
    /// The thread holds this lock for its whole life.
    worker: Mutex<(Receiver<T>, Work<T>)>,
    /// The thread checks for a last job and clears this flag under one lock, so no job is lost (law 2).
    is_running: Mutex<bool>,
}

impl<T: Send + 'static> OnDemandThread<T> {
    /// `work` gets one job, and may take further ones that have arrived. It must not wait for jobs.
    pub fn new(
        name: &'static str,
        work: impl FnMut(T, &Receiver<T>) + Send + 'static,
    ) -> OnDemandThread<T> {
        let (orders, taken) = channel();
        let worker = Mutex::new((taken, Box::new(work) as Work<T>));
        let shared = Arc::new(Shared { worker, is_running: Mutex::new(false) });
        OnDemandThread { name, linger: LINGER, orders, shared, was_refused: false, thread: None }
    }

    /// # Errors
    /// No thread could be created, so this call has done the work. Of consecutive failures, only
    /// the first is reported.
    pub fn send(&mut self, order: T) -> io::Result<()> {
        assert!(!self.shared.worker.is_poisoned(), "the thread {} has panicked", self.name);
        self.orders.send(order).expect("this value holds the receiver, too");
        let started = self.start();
        if started.is_err() {
            self.shared.run(Duration::ZERO);
        }
        if std::mem::replace(&mut self.was_refused, started.is_err()) { Ok(()) } else { started }
    }

    /// Waits without a time limit until the thread has ended. No job may be sent afterwards.
    pub fn finish(&mut self) {
        self.orders = channel().0;
        self.thread.take().into_iter().for_each(OwnedThread::join);
    }

    fn start(&mut self) -> io::Result<()> {
        let mut is_running = lock(&self.shared.is_running);
        if !*is_running {
            let (shared, linger) = (self.shared.clone(), self.linger);
            let thread = OwnedThread::spawn(self.name, move || shared.run(linger))?;
            (self.thread, *is_running) = (Some(thread), true);
        }
        Ok(())
    }
}

impl<T> Shared<T> {
    fn run(&self, linger: Duration) {
        let (orders, work) = &mut *lock(&self.worker);
        let last_order = || {
            let mut is_running = lock(&self.is_running);
            let order = orders.try_recv().ok();
            *is_running = order.is_some();
            order
        };
        while let Some(order) = orders.recv_timeout(linger).ok().or_else(last_order) {
            work(order, orders);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread starts after a panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_order_is_lost_while_threads_end_and_start() {
        let (done, results) = channel();
        let work = move |order: u32, _: &Receiver<u32>| done.send(order).expect("the test waits");
        let mut thread = OnDemandThread::new("test", work);
        thread.linger = Duration::ZERO;
        assert!(thread.thread.is_none());
        for order in 0..500 {
            thread.send(order).expect("the system gives a thread");
            assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok(order));
        }
        // The thread ends although the channel is still open.
        thread.thread.take().expect("a thread has started").join();
        assert!(!*lock(&thread.shared.is_running));
    }
}
