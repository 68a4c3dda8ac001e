//! Repeats a step until it has the wanted outcome.
//!
//! `what` says what the test waits for. A wait that takes too long fails the test with that text
//! and with the last outcome.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use super::{http_get, pb, read};

/// The longest wait, on a machine that is busy with other tests.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) async fn until(what: &str, holds: impl AsyncFnMut() -> bool) {
    within(PATIENCE, what, holds).await;
}

/// Like [`until`], for a test that claims a bound for the time.
pub(crate) async fn within(patience: Duration, what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !holds().await {
        assert!(start.elapsed() < patience, "waited in vain until {what}");
        tokio::time::sleep(pause(start)).await;
    }
}

/// Returns the first outcome that is wanted.
pub(crate) async fn poll<T: Debug>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let start = Instant::now();
    loop {
        let outcome = attempt().await;
        if is_wanted(&outcome) {
            return outcome;
        }
        assert!(start.elapsed() < PATIENCE, "waited in vain until {what}: {outcome:?}");
        tokio::time::sleep(pause(start)).await;
    }
}

/// Repeats a command until it returns true, and returns what it has printed then.
pub(crate) fn blocking_poll(what: &str, mut command: impl FnMut() -> (bool, String)) -> String {
    let start = Instant::now();
    loop {
        match command() {
            (true, said) => return said,
            (_, said) => assert!(start.elapsed() < PATIENCE, "waited in vain until {what}: {said}"),
        }
        std::thread::sleep(pause(start));
    }
}

pub(crate) async fn until_page(port: u16, path: &str, text: &str) {
    until(&format!("{path} has {text:?}"), async || http_get(port, path).contains(text)).await;
}

pub(crate) async fn until_count(kv: &pb::KvClient, keys: pb::RangeRequest, count: i64) {
    let what = format!("there are {count} keys at {:?}", keys.key);
    until(&what, async || read(kv, keys.clone()).await.count == count).await;
}

/// The pauses grow, so that a short wait stays short, and a long one costs little.
fn pause(start: Instant) -> Duration {
    (start.elapsed() / 8).clamp(Duration::from_millis(5), Duration::from_millis(100))
}
