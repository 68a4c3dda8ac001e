//! A timer of the kernel for the driver's long waits.
//!
//! tokio's timer wheel wakes its thread once more for each wait that crosses a multiple of 64 ms. So an
//! idle member would wake twice for each tick. A timerfd wakes it once.
//!
//! Law: there is one timerfd, so only the newest sleep may be awaited.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::time::Instant;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::Runtime;
use super::tokio_runtime::TokioRuntime;
use crate::grpc::{Sleep, Timer};

/// Waits shorter than this use tokio's timer: a busy driver has many, and they seldom cause an
/// extra wake-up.
const WAIT_MIN: Duration = Duration::from_millis(5);

pub(super) struct KernelTimer {
    runtime: TokioRuntime,
    timer: Rc<AsyncFd<OwnedFd>>,
}

impl KernelTimer {
    pub(super) fn new(runtime: TokioRuntime) -> io::Result<KernelTimer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(
            deprecated,
            reason = "its successor wants a proof that an OwnedFd gives by its type"
        )]
        let timer = Rc::new(AsyncFd::with_interest(timer, Interest::READABLE)?);
        Ok(KernelTimer { runtime, timer })
    }

    /// Setting the timer also discards an expiry that nobody has read.
    fn set(&self, duration: Duration) -> Option<()> {
        let once =
            Itimerspec { it_interval: Timespec::default(), it_value: duration.try_into().ok()? };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once).ok().map(drop)
    }
}

impl Timer for KernelTimer {
    fn now(&self) -> Instant {
        self.runtime.now()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        if duration < WAIT_MIN || self.set(duration).is_none() {
            return Box::pin(self.runtime.sleep(duration));
        }
        let timer = self.timer.clone();
        Box::pin(async move {
            // The wait fails only while the event loop shuts down.
            while let Ok(mut ready) = timer.readable().await {
                ready.clear_ready();
                if rustix::io::read(timer.get_ref(), &mut [0; 8]).is_ok() {
                    return;
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn each_sleep_replaces_the_one_before() {
        let timer = KernelTimer::new(TokioRuntime::new()).expect("Linux has timers");
        drop(timer.sleep(WAIT_MIN));
        tokio::time::sleep(2 * WAIT_MIN).await;
        assert_eq!(timer.sleep(Duration::from_secs(3600)).now_or_never(), None);
        for duration in [WAIT_MIN, Duration::ZERO, WAIT_MIN] {
            let sleep = tokio::time::timeout(Duration::from_secs(60), timer.sleep(duration));
            sleep.await.expect("the sleep ends");
        }
    }
}
