//! Ends the process if a seed does not end. Otherwise a livelock would look like a slow machine.
//!
//! The watchdog counts waits of one second. So it does not end a process that was suspended, or
//! whose machine has slept.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// The longest time for a seed, which usually takes a fraction of a second.
pub const PATIENCE: Duration = Duration::from_secs(120);

const LOOK: Duration = Duration::from_secs(1);

/// Runs `work`. If it takes too long, names the seed and ends the process with exit code 3.
pub(crate) fn watched<T>(seed: u64, work: impl FnOnce() -> T) -> T {
    watched_for(PATIENCE, seed, work)
}

/// Like [`watched`], with a time limit of the caller.
pub(crate) fn watched_for<T>(limit: Duration, seed: u64, work: impl FnOnce() -> T) -> T {
    let (done, waits) = channel::<()>();
    let dog = std::thread::spawn(move || {
        for _ in 0..limit.as_secs() {
            if waits.recv_timeout(LOOK) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
        eprintln!("seed {seed} has not ended after {limit:?}: livelock");
        std::process::exit(3);
    });
    let result = work();
    drop(done);
    dog.join().expect("the watchdog does not panic");
    result
}
