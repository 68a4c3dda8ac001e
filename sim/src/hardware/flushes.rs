//! A disk whose flushes take a long, fixed time, and that does one thing at a time, like a loop device.
//!
//! A write waits for the running flush. The first write after it gets the next flush. Linux lets all others
//! share the one after that.
//!
//! Worked example: a flush takes 1 s. Writes at 0 s, 0.2 s, 0.5 s and 0.7 s end at 1 s, 2 s, 3 s and 3 s.

use std::time::Duration;

use super::clock::Moment;

#[derive(Debug, Default)]
pub(crate) struct Flushes {
    pub each: Duration,
    /// When the last flush that was ordered ends.
    ends: Moment,
}

impl Flushes {
    /// How long an operation that begins now waits for the end of its flush.
    pub(crate) fn wait(&mut self, now: Moment) -> Duration {
        if self.ends <= now.after(self.each * 2) {
            self.ends = self.ends.max(now).after(self.each);
        }
        self.ends.since(now)
    }
}
