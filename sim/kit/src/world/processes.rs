//! The processes of the test: their tasks, which a pause stops, and their programs, which a crash ends.
//!
//! Law: no task of a program is polled after its crash. So no task notices that the program's other
//! tasks are dropped.
//!
//! Worked example: a program holds a lock, and crashes. The dropped lock tries to revoke its lease. The
//! client of the lock has died with the program, so the lease stays until it expires.

use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::time::Duration;

use holdfast_fault_relay::relay::Relay;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinHandle, spawn_local};
use tokio::time::{Instant, sleep_until};

use super::{after, world};

pub(crate) struct ProcessState {
    pub relay: Relay,
    /// The tasks that restart the programs of this process.
    programs: RefCell<Vec<AbortHandle>>,
    crashes: Cell<u32>,
    crashed: Notify,
    down_until: Cell<Instant>,
    polled: Notify,
}

/// The process, and perhaps the program, that a task or a client belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner {
    pub process: usize,
    /// For a program, the number of crashes before its start. `None` for the test's own tasks and
    /// clients, which survive a crash.
    pub life: Option<u32>,
}

impl ProcessState {
    pub(crate) fn new() -> ProcessState {
        ProcessState {
            relay: Relay::default(),
            programs: RefCell::default(),
            crashes: Cell::new(0),
            crashed: Notify::new(),
            down_until: Cell::new(Instant::now()),
            polled: Notify::new(),
        }
    }

    pub(crate) fn has_had_program(&self) -> bool {
        !self.programs.borrow().is_empty()
    }

    pub(crate) fn has_program(&self) -> bool {
        self.programs.borrow().iter().any(|program| !program.is_finished())
    }

    /// Ends the programs, which start again after this time.
    pub(crate) async fn crash(&self, lasts: Duration) {
        self.crashes.update(|crashes| crashes + 1);
        self.down_until.update(|until| until.max(after(lasts)));
        self.crashed.notify_waiters();
        sleep_until(after(lasts)).await;
    }

    /// Waits until a task of this process has reached its next `await`.
    pub(crate) async fn next_await(&self) {
        self.polled.notified().await;
    }
}

impl Owner {
    pub(crate) fn spawn<T: 'static>(
        self,
        task: impl Future<Output = T> + 'static,
    ) -> JoinHandle<T> {
        spawn_local(async move {
            let Some(done) = self.poll(task).await else { return pending().await };
            done
        })
    }

    /// Runs a program until it ends, and starts it again after each crash.
    pub(crate) fn run<F: Future + 'static>(
        self,
        mut start: impl FnMut(Owner) -> F + 'static,
    ) -> JoinHandle<F::Output> {
        if self.life.is_some() {
            // A nested program needs no restart, because the restarted outer program starts it again.
            return self.spawn(async move { start(self).await });
        }
        let state = world().process(self.process);
        let program = spawn_local(async move {
            let state = world().process(self.process);
            loop {
                while Instant::now() < state.down_until.get() {
                    sleep_until(state.down_until.get()).await;
                }
                let owner = Owner { life: Some(state.crashes.get()), ..self };
                if let Some(done) = owner.poll(async { start(owner).await }).await {
                    return done;
                }
            }
        });
        state.programs.borrow_mut().push(program.abort_handle());
        program
    }

    /// Polls `work`, except while the process is paused. `None` if the process crashes first.
    async fn poll<T>(self, work: impl Future<Output = T>) -> Option<T> {
        let (state, mut work) = (world().process(self.process), pin!(work));
        let work = poll_fn(|context| {
            state.polled.notify_waiters();
            work.as_mut().poll(context)
        });
        self.until_crash(state.relay.between_pauses(work)).await
    }

    pub(crate) async fn until_crash<T>(self, work: impl Future<Output = T>) -> Option<T> {
        let state = world().process(self.process);
        let crash = async {
            while self.life.is_none_or(|life| life == state.crashes.get()) {
                state.crashed.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = crash => None,
            done = work => Some(done),
        }
    }
}
