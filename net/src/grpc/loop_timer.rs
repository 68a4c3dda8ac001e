//! A timer for a loop that waits again and again for nearly the same instant.
//!
//! The loop keeps one timer for many waits. A new timer for each wait would be set and cancelled
//! every time. With tokio this costs even more: if a new timer is the earliest one, the thread
//! wakes itself up, which costs a write and a useless pass of its event loop.
//!
//! Law: a wait ends at its deadline at the latest. It may end earlier, once for each deadline that
//! was postponed.
//!
//! Worked example: a loop waits until 100 ms, is woken by a request, and waits until 100 ms again.
//! Both waits share one timer. If the loop then waits until 200 ms, this wait ends at 100 ms, and
//! the next one at 200 ms.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use holdfast_core::time::Instant;

use super::Sleep;

#[derive(Default)]
pub struct LoopTimer(Option<(Instant, Sleep)>);

impl LoopTimer {
    /// Waits until `deadline`, or until an earlier timer that is still set fires. Without such a
    /// timer, `set` creates one for `deadline`. The timer stays set if this future is dropped.
    pub async fn until(&mut self, deadline: Instant, set: impl Fn() -> Sleep) {
        poll_fn(|cx| self.poll(cx, deadline, &set)).await;
    }

    /// Like `until`, for callers that poll.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        deadline: Instant,
        set: impl FnOnce() -> Sleep,
    ) -> Poll<()> {
        let earlier = self.0.take_if(|(rings, _)| *rings <= deadline);
        let (_, timer) = self.0.insert(earlier.unwrap_or_else(|| (deadline, set())));
        ready!(timer.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_timer_is_reused_for_waits_with_the_same_or_a_later_deadline() {
        let (mut timer, timers) = (LoopTimer::default(), Cell::new(0));
        let mut wait = |deadline, set: fn() -> Sleep| {
            let set = || {
                timers.set(timers.get() + 1);
                set()
            };
            let waited =
                timer.poll(&mut Context::from_waker(Waker::noop()), Instant(deadline), set);
            (waited.is_ready(), timers.get())
        };
        // `wait` returns whether the wait has ended, and how many timers were set so far.
        for (deadline, set) in [(100, 1), (100, 1), (200, 1), (50, 2), (70, 2)] {
            assert_eq!(wait(deadline, || Box::pin(pending())), (false, set), "at {deadline}");
        }
        assert_eq!(wait(40, || Box::pin(ready(()))), (true, 3));
        assert_eq!(wait(70, || Box::pin(pending())), (false, 4), "one that has rung is gone");
    }
}
