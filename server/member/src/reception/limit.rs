//! Accepts connections, and closes those for which the member has no file descriptor.
//!
//! Laws:
//!  1. A connection is closed at once if its kind has reached its limit. Its client can then try
//!     another member, instead of waiting in the listener's queue.
//!  2. The disk has priority: while it cannot fill its reserve of file descriptors, every new
//!     connection is closed.
//!  3. The log gets at most one line in [`WARNING_PAUSE`] for each listener.
//!
//! Worked example: 900 clients may be connected, and 1,000 connect. The last 100 are closed, and the
//! log has one warning.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_net::runtime::Runtime;
use holdfast_storage::disk::{Disk, lacks_descriptors};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

const WARNING_PAUSE: Duration = Duration::from_secs(30);

const RETRY: Duration = Duration::from_millis(50);

const AT_LIMIT: &str = "the limit of connections is reached";
const NO_DESCRIPTOR: &str = "no file descriptor is left";

#[derive(Clone)]
pub struct ConnectionLimit {
    /// The kind of connections, for the log.
    kind: &'static str,
    disk: Option<Arc<dyn Disk>>,
    places: Arc<Semaphore>,
    /// The connections that were closed since the last warning.
    refused: u64,
    next_warning: Instant,
}

impl ConnectionLimit {
    /// Each connection takes one permit of `places`. `disk` is the member's disk.
    pub fn new(
        kind: &'static str,
        places: Arc<Semaphore>,
        disk: Option<Arc<dyn Disk>>,
    ) -> ConnectionLimit {
        ConnectionLimit { kind, disk, places, refused: 0, next_warning: Instant(0) }
    }

    /// Returns the next connection within the limit. Keep its permit as long as it is open.
    pub async fn accept<R: Runtime>(
        &mut self,
        runtime: &R,
        listener: &mut R::Listener,
    ) -> (R::Stream, OwnedSemaphorePermit) {
        loop {
            let disk = self.disk.as_ref();
            let reason = match runtime.accept(listener).await {
                Ok(_stream) if disk.is_some_and(|disk| !disk.reserve_descriptors()) => {
                    NO_DESCRIPTOR
                }
                Ok(stream) => match self.places.clone().try_acquire_owned() {
                    Ok(place) => return (stream, place),
                    Err(_) => AT_LIMIT,
                },
                Err(error) => {
                    // Accepting a connection needs a descriptor, even if it is closed at once.
                    let is_short = lacks_descriptors(&error);
                    if is_short && disk.is_some_and(|disk| disk.lend_descriptor()) {
                        continue;
                    }
                    if is_short {
                        self.warn(runtime.now(), NO_DESCRIPTOR);
                    }
                    runtime.sleep(RETRY).await;
                    continue;
                }
            };
            self.refused += 1;
            self.warn(runtime.now(), reason);
        }
    }

    fn warn(&mut self, now: Instant, reason: &str) {
        if now >= self.next_warning {
            self.next_warning = now + WARNING_PAUSE;
            warn!(
                kind = self.kind,
                reason,
                refused = std::mem::take(&mut self.refused),
                "refusing new connections; close some, or raise the limit of open files (ulimit -n) \
                 and the memory budget (--memory-bytes)"
            );
        }
    }
}
