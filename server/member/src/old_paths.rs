//! Earlier signatures of public methods, so that programs that use them keep compiling.

use holdfast_archive::time::Time;
use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;

use crate::driver::Driver;

#[doc(hidden)]
impl Driver {
    pub fn set_wall_clock(&mut self, now: Time) {
        // This input does not read the monotonic clock.
        self.step(Instant(0), Input::WallClock { unix_ms: now.0 });
    }
}
